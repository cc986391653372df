"""Answers in turns with a release, for against.py: how quickly the extension reads them, and a program at a source gives them."""

import time

import confluent_kafka
import consuming
import inbox
import source_inbox
from harness import wait_until
from harness.source import Source
from stage import PAYLOAD, Stage

ANSWERS = inbox.RECORDS // 2
SEND = f"SELECT outbox.enqueue(%s, {PAYLOAD}, 'key-' || i)::text FROM generate_series(1, %s) AS i"
WAYS = {
    "without a function": "SELECT outbox.on_ack(%(topic)s, NULL)",
    "that become outcomes": "SELECT outbox.expect_ack(%(topic)s, 'bench', '1 day'), outbox.subscribe_outcomes('bench', %(topic)s)",
    "with a function of on_ack": "SELECT outbox.on_ack(%(topic)s, 'bench_acked')",
}
IS_DONE = f"""SELECT sum(next) > {ANSWERS} AND NOT EXISTS (TABLE outbox._outcome)
              FROM outbox._position WHERE subscription = 'outbox.acks'"""


def answered(stage: Stage, ids: list[tuple[str]]) -> str:
    """A new topic with an acknowledgement of each message."""
    acks: str = stage.topic()
    producer = confluent_kafka.Producer({"bootstrap.servers": stage.kafka.bootstrap, "queue.buffering.max.messages": len(ids)})
    for (message_id,) in ids:
        producer.produce(acks, '{"paid": true}', message_id, headers={"consumer": "bench"})
    producer.flush()
    return acks


def reading_rate(stage: Stage, way: str) -> float:
    """Answers a second, from the first one until the last is recorded, or its outcome is in the inbox."""
    consuming.make_tables(stage)
    topic = stage.topic()
    stage.sql(WAYS[way], {"topic": topic})
    answers = answered(stage, stage.sql(SEND, [topic, ANSWERS]))
    stage.drain()
    with stage.session() as session:
        session.execute("CHECKPOINT")
        session.execute("SELECT outbox.set_ack_topic(%s)", [answers])
        wait_until(lambda: session.execute(IS_DONE).fetchone()[0], 600, interval=0.02)
        ended = time.time()
        began = session.execute("SELECT min(acked_at) FROM outbox._ack").fetchone()[0].timestamp()
    stage.sql("SELECT outbox.set_ack_topic(NULL), outbox.on_ack(%s, NULL)", [topic])
    if "outcomes" in way:
        stage.sql("SELECT outbox.unexpect_ack(%s, 'bench')", [topic])
        inbox.unsubscribe(stage)
    stage.cluster.psql("SET outbox.allow_data_loss = on; TRUNCATE outbox._ack")
    return float(ANSWERS / (ended - began))


def answering_rate(stage: Stage, source: Source) -> float:
    """A program finishes records ten at a time, each with a result, while the relay publishes the answers."""
    records, database = 2 * inbox.TURN, (source.cluster, source.dbname)
    source.sql("CREATE TABLE IF NOT EXISTS bench_done (key text, payload text)")
    source.add_to(stage.cluster)
    stage.sql("SELECT outbox.allow_reading(%s, '{bench-*}')", [source.dbname])
    source_inbox.fill(database, source_inbox.filled_topic(stage, 4 * records), 4 * records)
    with source_inbox.connect(database) as session:
        session.execute("SELECT outbox.set_subscription('bench', ack_topic => %s)", [stage.topic()])
        rate: float = inbox.work(session, (inbox.INBOX[0], """SELECT outbox.complete(%s, '{"paid": true}')"""), records)
    source.wait_empty()
    source_inbox.unsubscribe(database)
    stage.sql("SELECT outbox.drop_source(%s)", [source.dbname])
    return rate
