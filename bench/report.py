"""The table, and what it was measured on."""

import dataclasses
import datetime
import os
import pathlib
import re
import subprocess
import textwrap
from collections.abc import Iterator

from harness import kafka_jars
from stage import PARTITIONS, bare_producer, median

SETTINGS = (
    "fsync", "synchronous_commit", "wal_sync_method", "full_page_writes", "shared_buffers", "max_wal_size",
    "checkpoint_timeout", "autovacuum_naptime", "outbox.segment_max_size",
)  # fmt: skip


@dataclasses.dataclass
class Line:
    measure: str
    result: str
    at_least: str = "reported"
    held: bool | None = None  # None: only reported


def ratio_of(ours: float, other: float) -> str:
    return f"{ours / other:.2f} ({ours:,.0f}/s / {other:,.0f}/s)"


def compared(what: str, turns: list[tuple[float, float]], least: float | None) -> Line:
    ours, other = map(median, zip(*turns, strict=True))
    result = ratio_of(ours, other)
    return Line(what, result) if least is None else Line(what, result, str(least), ours / other >= least)


def at_most(what: str, ratio: float, figures: str, most: float | None) -> Line:
    """A ratio that should be small, with the figures that it comes from. Without `most` it is only reported."""
    result = f"{ratio:.{3 if ratio < 1.2 else 2}f} ({figures})"
    return Line(what, result) if most is None else Line(what, result, f"≤ {most}", ratio <= most)


def table(lines: list[Line]) -> Iterator[str]:
    yield "| measure | result | target | held |"
    yield "|---|---|---|---|"
    for line in lines:
        held = {True: "yes", False: "**no**", None: ""}[line.held]
        yield f"| {line.measure} | {line.result} | {line.at_least} | {held} |"


def conditions(stage):
    """Versions, machine, settings."""
    yield from textwrap.wrap(" ".join(_conditions(stage)), 124)


def _conditions(stage):
    settings = ", ".join(f"{name} = {stage.value(f'SHOW {name}')}" for name in SETTINGS)
    postgresql = stage.value("SHOW server_version").split()[0]
    today = datetime.date.today().isoformat()
    yield f"{today}. PostgreSQL {postgresql}, librdkafka {_librdkafka()}, Kafka {_kafka()} (one broker, {_java()})."
    yield f"{_machine()}; server, broker and clients on it together."
    yield f"{settings}. Topics have {PARTITIONS} partitions and one replica, kept in the broker's page cache (its default)."


def _librdkafka():
    return bare_producer("version").strip()


def _kafka():
    names = (path.name for path in pathlib.Path(kafka_jars.jars()).iterdir())
    return next(found[1] for name in names if (found := re.fullmatch(r"kafka_[0-9.]+-([0-9.]+)\.jar", name)))


def _java():
    text = subprocess.run(["java", "-version"], capture_output=True, text=True).stderr
    found = re.search(r'version "([^"]+)"', text)
    return f"Java {found[1]}" if found else "Java"


def _machine():
    cpu = re.search(r"model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text())
    memory = int(re.search(r"MemTotal:\s*(\d+)", pathlib.Path("/proc/meminfo").read_text())[1]) / 1024 / 1024
    return f"{len(os.sched_getaffinity(0))} cores ({cpu[1] if cpu else 'unknown'}), {memory:.0f} GB memory"
