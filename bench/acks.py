"""Acknowledgements through a topic, in random order, beside a subscription that inserts one row for each of the same records."""

import time

import consuming
from consuming import ACKS
from harness import wait_until
from report import Line, compared
from stage import Stage, number

SEGMENT_MB = number("BENCH_SEGMENT_MB", 3000)
ROW_BYTES = 300
OPEN_SEGMENT = "SELECT 'outbox._message_' || max(segment) FROM outbox.segments"
FORGET_ACKS = "SET outbox.allow_data_loss = on; TRUNCATE outbox._ack"
# As another database would make them: its ids are in part those of this one, and in part larger.
UNKNOWN_IDS = f"""
SELECT (left(md5(n::text), 24) || lpad(to_hex((random() * 2 * last_value)::bigint), 8, '0'))::uuid
FROM generate_series(1, {ACKS}) n, outbox._message_id
"""


def fill_segment(stage: Stage, megabytes: int) -> tuple[str, int]:
    """Returns the table of the open segment and its size. It has at least ACKS messages."""
    table = stage.value(OPEN_SEGMENT)
    missing = (megabytes << 20) - stage.value("SELECT pg_relation_size(%s)", [table])
    stage.kafka.delete_topic(consuming.filled_topic(stage, max(ACKS, missing // ROW_BYTES)))
    stage.sql("SELECT brin_summarize_new_values(%s)", [f"{table}_id"])  # as maintenance does within seconds
    stage.sql("CHECKPOINT")
    return table, stage.value("SELECT pg_relation_size(%s) >> 20", [table])


def ack_rate(stage: Stage, topic: str) -> float:
    stage.sql("SELECT outbox.set_ack_topic(%s)", [topic])
    consuming.wait_consumed(stage, ACKS)
    stage.sql("SELECT outbox.set_ack_topic(NULL)")
    ((rows, seconds),) = stage.sql("SELECT count(*), extract(epoch FROM max(acked_at) - min(acked_at))::float8 FROM outbox._ack")
    assert rows == ACKS
    stage.cluster.psql(FORGET_ACKS)
    return float(rows / seconds)


def unknown_rate(stage: Stage, topic: str) -> float:
    """They leave no rows, so the clock runs from the first batch that is seen to the last."""
    with stage.session() as session:

        def consumed() -> int:
            return int(session.execute("SELECT consumed FROM outbox.subscriptions").fetchone()[0])

        stage.sql("SELECT outbox.set_ack_topic(%s)", [topic])
        first = wait_until(consumed, 600, interval=0.02)
        started = time.perf_counter()
        wait_until(lambda: consumed() == ACKS, 600, interval=0.02)
        seconds = time.perf_counter() - started
    stage.sql("SELECT outbox.set_ack_topic(NULL)")
    return float((ACKS - first) / seconds)


def insert_rate(stage: Stage, topic: str) -> float:
    return consuming.by_subscription(stage, topic, deduplicate=False, records=ACKS)


def in_segment(stage: Stage, megabytes: int) -> Line:
    table, size = fill_segment(stage, megabytes)
    topic = consuming.topic_of_acks(stage, f"SELECT message_id FROM {table} ORDER BY random() LIMIT {ACKS}")
    turns = [(ack_rate(stage, topic), insert_rate(stage, topic)) for _ in range(3)]
    return compared(f"acknowledgements through a topic, segment of {size:,} MB / a subscription that inserts one row", turns, 0.25)


def measure(stage: Stage) -> list[Line]:
    consuming.make_tables(stage)
    stage.cluster.psql(FORGET_ACKS)
    large = in_segment(stage, SEGMENT_MB)
    rolled = stage.value("SELECT outbox.roll() - 1")
    kept = "SELECT kept_at FROM outbox._log WHERE segment = %s"
    wait_until(lambda: stage.value(kept, [rolled]), 600, "the large segment is frozen", interval=0.5)
    small = in_segment(stage, 0)
    topic = consuming.topic_of_acks(stage, UNKNOWN_IDS)
    turns = [(unknown_rate(stage, topic), insert_rate(stage, topic)) for _ in range(3)]
    return [small, large, compared("the same for ids of another database, with both segments", turns, 0.25)]
