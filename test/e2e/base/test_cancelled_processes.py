"""Cancels, lock timeouts and terminations reach each of our processes at any point: nothing is lost, hangs or crashes."""

import collections
import contextlib
import itertools
import pathlib
import re
import signal
import time

import psycopg
import pytest
from harness import install_outbox, processes, seeded, segments, size, wait_until
from harness.background import InBackground
from harness.everything import Everything
from harness.load import drain
from harness.source import WITHOUT_LIBRARY, Source, wait_source
from harness.waiting import poll

pytestmark = pytest.mark.interrupts

ROLES = ("launcher", "probe", "worker", "maintenance", "archive", "webhook", "relay", "consumer", "check", "verify")
CANCEL, TERMINATE = signal.SIGINT, signal.SIGTERM  # pg_cancel_backend() and pg_terminate_backend() send these.
SETTINGS = {
    "outbox.workers_per_database": 2,
    "outbox.segment_max_age": "1s",
    "outbox.retention": "1s",
    "outbox.archive_mode": "function",
    "outbox.source_timeout": "2s",
}
TABLES = "SELECT oid::regclass::text FROM pg_class WHERE relnamespace = 'outbox'::regnamespace AND relkind IN ('r', 'p') ORDER BY 1"

# All that our processes may say at the level of a warning or above.
EXPECTED = re.compile(
    "ERROR:  canceling statement due to (user request|lock timeout)"
    "|FATAL:  terminating .* due to administrator command"
    "|WARNING:  outbox: the function of subscription .* SQLSTATE (57014|55P03)"
    "|WARNING:  outbox(: message .* is (a dead letter|parked)| alert)"
)


def read_of_process(pid, name):
    with contextlib.suppress(OSError):
        return pathlib.Path(f"/proc/{pid}/{name}").read_text()
    return ""


def our_processes(cluster):
    """(role, pid) of each. The processes of check_kafka() and verify() are not in pg_stat_activity."""
    titles = ((re.match(r"postgres: outbox (\w+)", read_of_process(pid, "cmdline")), pid) for pid in processes.processes_in(cluster.data))
    return sorted((title[1], pid) for title, pid in titles if title)


def is_in_a_turn(pid):
    """It computes, or waits for a lock."""
    return ") R " in read_of_process(pid, "stat") or "waiting" in read_of_process(pid, "cmdline")


class Signals:
    """Each call may signal one process. What a role has not had yet comes first, since some roles run only for a moment."""

    def __init__(self, cluster):
        self.cluster, self.rng = cluster, seeded("signals")
        self.missing = set(itertools.product(ROLES, (CANCEL, TERMINATE)))
        self.sent = 0

    def __call__(self, _connection):
        found = our_processes(self.cluster)
        if new := [(role, pid, number) for role, pid in found for number in (CANCEL, TERMINATE) if (role, number) in self.missing]:
            self.send(*self.rng.choice(new))
        elif found:
            role, pid = self.rng.choice(found)
            if poll(lambda: is_in_a_turn(pid), 0.1, interval=0.002):
                time.sleep(self.rng.random() ** 3 * 0.003)
                self.send(role, pid, TERMINATE if self.rng.random() < 0.15 else CANCEL)

    def send(self, role, pid, number):
        if processes.send(pid, number):
            self.missing.discard((role, number))
            self.sent += 1
        for _ in range(self.rng.randrange(4)):  # Further cancels meet a process that is recovering from the first, or is ending.
            time.sleep(self.rng.random() ** 3 * 0.005)
            processes.send(pid, CANCEL)


def lock_some_tables(connection, rng):
    """Our processes wait for a second at most. This session waits only while it holds nothing, so it causes no deadlock."""
    tables = [name for (name,) in connection.execute(TABLES)]
    with connection.transaction():
        for n, table in enumerate(rng.sample(tables, rng.choice([1, 3, 10]))):
            with contextlib.suppress(psycopg.errors.LockNotAvailable, psycopg.errors.UndefinedTable), connection.transaction():
                connection.execute(f"LOCK ONLY {table} {'NOWAIT' if n else ''}")
        time.sleep(rng.choice([0.05, 0.3, 1.2]))


def start_short_processes(connection, topic):
    """A call whose process is terminated fails with 08006. Registering the archive function ends the pause after its failure."""
    connection.execute("SELECT outbox.set_archive_function('archive(regclass)')")
    connection.execute("SELECT outbox.test_webhook('ops') FROM outbox.webhooks WHERE waiting = 0")
    for call in ("check_kafka(topic => %s)", "verify(%s)"):
        with contextlib.suppress(psycopg.errors.ConnectionFailure):
            connection.execute(f"SELECT * FROM outbox.{call}", [topic])


def unexpected_lines(log):
    ours = re.findall(r"\] outbox \w+ \w* ((?:WARNING|ERROR|FATAL): .*)", log)
    return [line for line in ours if not EXPECTED.match(line)] + re.findall(".*(?:PANIC|TRAP|terminated by signal).*", log)


@pytest.mark.long
@pytest.mark.release
def test_everything_goes_on_after_interruptions_at_random(make_cluster, kafka, unique, closing):
    cluster = make_cluster(SETTINGS)
    everything = Everything(cluster, make_cluster(WITHOUT_LIBRARY), kafka, unique, closing)
    cluster.sql("SELECT outbox.set_lanes(4)")
    signals, rng = Signals(cluster), seeded("locks")

    def is_over():
        assert not re.search("PANIC|TRAP|terminated by signal", log := cluster.log)
        return any(each.error for each in threads) or (signals.sent >= size(50, 1000) and not signals.missing and "lock timeout" in log)

    with everything.running() as writer, contextlib.ExitStack() as stack:
        wait_until(lambda: cluster.value("SELECT count(DISTINCT n % 4) = 4 FROM got"), 30, "a number has come by each way")
        # A new launcher probes each database. In this one the probe waits for its signal.
        stack.enter_context(cluster.connect(cluster.createdb("locked"))).execute("LOCK pg_extension")
        everything.receiver.answers.clear()  # So does the webhook process.
        works = [(signals, 0.03), (lambda c: lock_some_tables(c, rng), 0.3), (lambda c: start_short_processes(c, everything.items), 0.3)]
        threads = [writer, *(stack.enter_context(InBackground(cluster, work, pause_s)) for work, pause_s in works)]
        wait_until(is_over, size(60, 1800), lambda: f"a lock timeout, and {signals.missing}", interval=0.25)

    everything.receiver.answers.set()
    everything.assert_all_has_arrived(repeats=True)
    cluster.sql("SELECT outbox.set_archive_function('archive(regclass)')")
    segments.wait_only_open(cluster, timeout=60)
    cluster.stop()
    assert unexpected_lines(cluster.log) == []
    print(everything.rounds, "rounds,", signals.sent, "signals,", collections.Counter(re.findall("user request|lock timeout", cluster.log)))


@pytest.mark.versions
def test_the_relay_goes_on_after_a_lock_timeout_in_the_subtransaction_that_checks_a_row(cluster, make_cluster, kafka, unique):
    install_outbox(cluster, kafka)
    topic = kafka.create_topic(unique)
    source = Source(make_cluster(WITHOUT_LIBRARY)).add_to(cluster)
    wait_source(cluster, "state = 'running'")
    (relay,) = cluster.backends("outbox relay")
    with cluster.connect() as locker:
        locker.execute("LOCK outbox._topic_schema")  # The relay first reads it when it checks a row.
        source.sql("SELECT outbox.enqueue(%s, 'x')", [topic])
        wait_until(lambda: "lock timeout" in "".join(re.findall(rf"\[{relay['pid']}\].*", cluster.log)))
    source.wait_empty()
    assert [record.value for record in kafka.read_all(topic)] == [b"x"]
    assert [each["pid"] for each in cluster.backends("outbox relay")] == [relay["pid"]]
    assert unexpected_lines(cluster.log) == []


@pytest.mark.basic
def test_a_cancel_between_two_turns_is_no_error(cluster, kafka, unique):
    """A cancel may meet a turn by chance, so the worker gets up to ten."""
    install_outbox(cluster, kafka)
    topic = kafka.create_topic(unique)
    pid = cluster.wait_worker()

    def cancel_is_ignored():
        errors = cluster.log.count("due to user request")
        assert cluster.value("SELECT pg_cancel_backend(%s)", [pid])
        cluster.sql("SELECT outbox.enqueue(%s, 'x')", [topic])
        drain(cluster)
        return cluster.log.count("due to user request") == errors

    cluster.sql("SELECT outbox.enqueue(%s, 'x')", [topic])
    drain(cluster)
    assert any(cancel_is_ignored() for _ in range(10))
