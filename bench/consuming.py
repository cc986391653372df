"""A subscription with a SQL function, beside a Python consumer that writes the same rows."""

import confluent_kafka
import drain
from harness import wait_until
from report import Line, compared
from stage import PARTITIONS, Stage

RECORDS = drain.MESSAGES // 2
TABLES = """
CREATE TABLE bench_got (partition integer, "offset" bigint, key bytea, payload bytea, at timestamptz DEFAULT clock_timestamp(),
                        PRIMARY KEY (partition, "offset"));
CREATE TABLE bench_position (partition integer PRIMARY KEY, next bigint);
CREATE TABLE bench_seen (id bytea PRIMARY KEY, at timestamptz DEFAULT now());
CREATE INDEX ON bench_seen (at);
CREATE FUNCTION bench_take(text, integer, bigint, bytea, bytea, jsonb, timestamptz) RETURNS void LANGUAGE plpgsql
AS 'BEGIN INSERT INTO bench_got VALUES ($2, $3, $4, $5); END';
CREATE FUNCTION bench_acked(uuid, text, jsonb) RETURNS void LANGUAGE plpgsql AS 'BEGIN END'
"""
NEW_IDS = "INSERT INTO bench_seen SELECT unnest(%b) ON CONFLICT DO NOTHING RETURNING id"
MOVE = "INSERT INTO bench_position SELECT unnest(%s::int[]), unnest(%s::int8[]) ON CONFLICT (partition) DO UPDATE SET next = excluded.next"


def make_tables(stage: Stage) -> None:
    if stage.value("SELECT to_regclass('bench_got') IS NULL"):
        stage.sql(TABLES)


def filled_topic(stage: Stage, records: int) -> str:
    """It has one record more: the first of every topic."""
    topic: str = stage.topic()
    with stage.session() as session:
        stage.fill(session, topic, records)
    stage.drain()
    return topic


def rate_of_rows(stage: Stage, expected: int = RECORDS + 1) -> float:
    ((rows, seconds),) = stage.sql("SELECT count(*), extract(epoch FROM max(at) - min(at))::float8 FROM bench_got")
    assert rows == expected
    stage.cluster.psql("TRUNCATE bench_got, bench_seen; VACUUM outbox._consumed_id; CHECKPOINT")
    return float(rows / seconds)


def by_subscription(stage: Stage, topic: str, deduplicate: bool) -> float:
    stage.sql("SELECT outbox.subscribe('bench', %s, 'bench_take', deduplicate => %s)", [topic, deduplicate])
    wait_until(lambda: stage.value("SELECT max(consumed) FROM outbox.subscriptions") > RECORDS, 600, interval=0.5)
    stage.sql("SELECT outbox.unsubscribe('bench')")
    return rate_of_rows(stage)


def by_python(stage: Stage, topic: str, deduplicate: bool) -> float:
    consumer = confluent_kafka.Consumer({"bootstrap.servers": stage.kafka.bootstrap, "group.id": "bench", "enable.auto.commit": False})
    consumer.assign([confluent_kafka.TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
    left = RECORDS + 1
    with stage.cluster.connect() as db:
        while left and (records := consumer.consume(min(left, 1000), 60)):
            left -= len(records)
            positions = {record.partition(): record.offset() + 1 for record in records}
            if deduplicate:
                by_id = {dict(record.headers())["id"]: record for record in records}
                records = [by_id[new] for (new,) in db.execute(NEW_IDS, [[*by_id]], binary=True).fetchall()]
            with db.cursor().copy('COPY bench_got (partition, "offset", key, payload) FROM STDIN (FORMAT binary)') as copy:
                copy.set_types(["int4", "int8", "bytea", "bytea"])
                for record in records:
                    copy.write_row((record.partition(), record.offset(), record.key(), record.value()))
            db.execute(MOVE, [[*positions], [*positions.values()]])
            db.commit()
    consumer.close()
    return rate_of_rows(stage)


def measure(stage: Stage) -> list[Line]:
    make_tables(stage)
    topic = filled_topic(stage, RECORDS)
    return [
        compared(what, [(by_subscription(stage, topic, once), by_python(stage, topic, once)) for _ in range(3)], least)
        for what, once, least in (
            ("a subscription / a Python consumer that writes batches", True, 0.9),
            ("the same without deduplication", False, 0.5),
        )
    ]
