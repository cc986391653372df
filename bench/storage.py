"""The WAL and the disk that a message takes until its segment is archived, with all indexes, beside release 0.6."""

import release
import search
from harness.segments import roll
from report import Line, at_most
from stage import Stage, number

MESSAGES = number("BENCH_MESSAGES", 500_000)
TARGET = 1.1
DISK = "SELECT pg_total_relation_size('outbox._message_{0}') + pg_total_relation_size('outbox._progress_{0}')"


def once(stage: Stage, payload_bytes: int) -> tuple[float, float]:
    """Bytes of WAL and of disk for each message."""
    topic = stage.topic()
    segment = roll(stage.cluster)
    search.wait_archived(stage)
    stage.sql("CHECKPOINT")
    wal = stage.wal_position()
    search.fill(stage, [topic], range(MESSAGES), payload_bytes)
    stage.drain()
    roll(stage.cluster)
    search.wait_archived(stage)
    wal = stage.wal_position() - wal
    stage.kafka.delete_topic(topic)
    return wal / MESSAGES, stage.value(DISK.format(segment)) / MESSAGES


def measure(stage: Stage) -> list[Line]:
    with Stage(stage.kafka) as ours, Stage(stage.kafka, release.install("0.6")) as released:
        return [
            at_most(f"{what} for an archived message of {size} bytes / 0.6's", now / before, f"{now:.1f} B / {before:.1f} B", TARGET)
            for size in (20, 200)
            for what, now, before in zip(("WAL", "disk"), once(ours, size), once(released, size), strict=True)
        ]
