"""The instructions that one event takes, in this code and in releases. Unlike CPU time, they do not depend on the machine's load."""

import os
import pathlib

import psycopg
import release
from harness import Cluster, install_outbox
from harness.cluster import bindir
from report import Line, at_most
from stage import PARTITIONS, SETTINGS, Stage
from transactions import SMALL, USUAL, Message

MESSAGES = 300
RELEASES = os.environ.get("BENCH_RELEASES", "0.6 0.5 0.4").split()  # The target is against the first.
TARGET = 1.03


def start_under_callgrind(cluster: Cluster) -> None:
    program = cluster.folder / "counted"
    options = "--tool=callgrind --trace-children=yes --instr-atstart=no --separate-threads=yes --fair-sched=yes"
    options += f" --callgrind-out-file={cluster.folder}/count.%p"
    program.write_text(f'#!/bin/sh\nexec valgrind -q {options} {bindir(cluster.pg_config)}/postgres "$@"\n')
    program.chmod(0o755)
    cluster.run("pg_ctl", "start", "-D", cluster.data, "-p", program, "-l", cluster.log_path, "-o", f"-p {cluster.port} -k {cluster.host}")


def tell_callgrind(cluster: Cluster, pids: list[int], *command: str) -> None:
    for pid in pids:
        cluster.run("/usr/bin/vgdb", f"--pid={pid}", *command)


def send_one_by_one(session: psycopg.Connection, watcher: psycopg.Connection, topic: str, message: Message, count: int) -> None:
    for key in range(count):
        session.execute(f"SELECT outbox.enqueue(%s, repeat('x', {message.size}), %s, {message.headers}::jsonb)", [topic, str(key)])
        watcher.execute("SELECT outbox.drain('1 minute')")


def total_in(dump: pathlib.Path) -> int:
    return next(int(line.split()[1]) for line in dump.read_text().splitlines() if line.startswith("totals:"))


def count(stage: Stage, version: str | None, message: Message) -> list[float]:
    """For each message: of the session, and of the worker's main thread. The other threads are librdkafka's."""
    topic = stage.kafka.create_topic(f"bench-instructions-{version}-{message.size}", PARTITIONS)
    with Cluster(SETTINGS, pg_config=version and release.install(version)) as cluster:
        install_outbox(cluster, stage.kafka)
        cluster.stop()
        start_under_callgrind(cluster)
        session, watcher = cluster.connect(autocommit=True), cluster.connect(autocommit=True)
        pids = [session.info.backend_pid, cluster.wait_worker()]
        tell_callgrind(cluster, pids, "instrumentation", "on")
        send_one_by_one(session, watcher, topic, message, 30)
        tell_callgrind(cluster, pids, "zero")
        send_one_by_one(session, watcher, topic, message, MESSAGES)
        tell_callgrind(cluster, pids, "dump")
        return [total_in(cluster.folder / f"count.{pid}.1-01") / MESSAGES for pid in pids]


def lines_of(stage: Stage, message: Message) -> list[Line]:
    counts = [count(stage, version, message) for version in (None, *RELEASES)]
    (ours, _), (released, _) = counts[:2]
    lines = [
        Line(f"instructions of {process} for {message.name}: this code; {'; '.join(RELEASES)}", "; ".join(f"{one:,.0f}" for one in figures))
        for process, figures in zip(("the session", "the worker"), zip(*counts, strict=True), strict=True)
    ]
    what = f"instructions of an enqueue with its commit / {RELEASES[0]}'s, {message.name}"
    return [*lines, at_most(what, ours / released, f"{ours:,.0f} / {released:,.0f}", TARGET)]


def measure(stage: Stage) -> list[Line]:
    return [*lines_of(stage, SMALL), *lines_of(stage, USUAL)]
