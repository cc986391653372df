"""What an expected answer costs an order in a managed database, and how quickly answers become outcomes."""

import time
from collections.abc import Iterator

import confluent_kafka
import relay
import source_inbox
import transactions
from harness import wait_until
from harness.source import Source
from report import Line, compared
from source_inbox import Database, connect
from stage import PAYLOAD, Stage, number

ANSWERS = number("BENCH_INBOX", 100_000) // 2
OPEN = number("BENCH_MESSAGES", 500_000)
TURNS = 3
SEND = f"SELECT outbox.enqueue(%s, {PAYLOAD}, 'key-' || i)::text FROM generate_series(1, %s) AS i"
STORED = "SELECT consumed FROM outbox._subscription WHERE name = 'bench'"
HAS_READ = "SELECT coalesce(sum(next), 0) FROM outbox._position WHERE subscription = 'outbox.acks'"


def orders(stage: Stage, source: Source, message: transactions.Message) -> Line:
    def rate(topic: str) -> float:
        return relay.published_orders(source, message.enqueue(topic))

    expecting, plain = stage.topic(), stage.topic()
    source.sql("SELECT outbox.expect_ack(%s, 'bench', '1 day')", [expecting])
    turns = [(rate(expecting), rate(plain)) for _ in range(TURNS)]
    source.sql("SELECT outbox.unexpect_ack(%s, 'bench')", [expecting])
    return compared(f"an order's transaction on a source, expecting an answer / expecting none, {message.name}", turns, 0.8)


def answered(stage: Stage, ids: list[tuple[str]]) -> str:
    """A new topic with an acknowledgement of each message."""
    acks: str = stage.topic()
    producer = confluent_kafka.Producer({"bootstrap.servers": stage.kafka.bootstrap, "queue.buffering.max.messages": len(ids)})
    for (message_id,) in ids:
        producer.produce(acks, '{"paid": true}', message_id, headers={"consumer": "bench"})
    producer.flush()
    return acks


def outcome_rate(stage: Stage, source: Source, database: Database, topic: str) -> float:
    """Answers a second, from the first batch until the last outcome is in the inbox."""
    with connect(database) as session:
        acks = answered(stage, session.execute(SEND, [topic, ANSWERS]).fetchall())
        source.wait_empty(600)
        stage.drain()
        session.execute("CHECKPOINT")
        session.execute("SELECT outbox.subscribe_outcomes('bench', %s), outbox.set_ack_topic(%s)", [topic, acks])
        first = wait_until(lambda: session.execute(HAS_READ).fetchone()[0], 600, interval=0.02)
        began = time.perf_counter()
        wait_until(lambda: session.execute(STORED).fetchone()[0] == ANSWERS, 600, interval=0.02)
        rate = float(ANSWERS - first) / (time.perf_counter() - began)
        session.execute("SELECT outbox.set_ack_topic(NULL)")
    source_inbox.unsubscribe(database)
    return rate


def beside_filling(stage: Stage, source: Source, database: Database, where: str) -> Iterator[Line]:
    def turn() -> tuple[float, float]:
        filled = source_inbox.fill(database, records, ANSWERS)
        source_inbox.unsubscribe(database)
        return outcome_rate(stage, source, database, topic), filled

    records, topic = source_inbox.filled_topic(stage, ANSWERS), stage.topic()
    with connect(database) as session:
        session.execute("SELECT outbox.expect_ack(%s, 'bench', '1 day')", [topic])
        yield compared(f"{ANSWERS:,} answers become outcomes {where} / records fill an inbox", [turn() for _ in range(TURNS)], 0.4)
        session.execute(f"SELECT count(*) FROM ({SEND}) AS sent", [topic, OPEN])
        source.wait_empty(600)
        stage.drain()
        yield compared(f"the same with {OPEN:,} more open answers", [turn() for _ in range(TURNS)], 0.4)
        session.execute("SELECT outbox.unexpect_ack(%s, 'bench')", [topic])


def measure(stage: Stage) -> list[Line]:
    with relay.new_source() as source:
        source.add_to(stage.cluster)
        stage.sql("SELECT outbox.allow_reading(%s, '{bench-*}')", [source.dbname])
        lines = [orders(stage, source, message) for message in transactions.MESSAGES]
        lines += beside_filling(stage, source, (source.cluster, source.dbname), "at a source")
        stage.sql("SELECT outbox.drop_source(%s)", [source.dbname])
        return [*lines, *beside_filling(stage, source, (stage.cluster, "postgres"), "in the extension")]
