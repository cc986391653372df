"""Answers: reading them with a function, listing those that are missing, and what they cost enqueue."""

import time

import consuming
from acks import FORGET_ACKS, ack_rate
from consuming import ACKS
from harness import wait_until
from report import Line, at_most, compared
from stage import PAYLOAD, Stage, median, number

ANSWERED = number("BENCH_MESSAGES", 500_000)
FUNCTION = "CREATE FUNCTION {} RETURNS void LANGUAGE plpgsql AS $$ BEGIN INSERT INTO bench_answered VALUES ($1); END $$"
LATE = "SELECT * FROM outbox.missing_acks WHERE state <> 'waiting'"


def reading(stage: Stage) -> list[Line]:
    topic = consuming.filled_topic(stage, ACKS)
    acks = consuming.topic_of_acks(stage, f"SELECT message_id FROM outbox.messages WHERE topic = '{topic}' LIMIT {ACKS}")
    stage.sql("CREATE TABLE bench_answered (what text)")
    stage.sql(FUNCTION.format("bench_by_id(message_id uuid)"))
    stage.sql(FUNCTION.format("bench_by_key(key text)"))
    lines = []
    for what, function in (("a function", "bench_by_id"), ("a function that takes the key", "bench_by_key"), ("no function", None)):
        stage.sql("SELECT outbox.on_ack(%s, %s)", [topic, function])
        turns = [(ack_rate(stage, acks), consuming.by_subscription(stage, acks, deduplicate=True, records=ACKS)) for _ in range(3)]
        lines.append(compared(f"answers with {what} / a deduplicating subscription", turns, 0.3))
    return lines


def milliseconds(stage: Stage, query: str) -> float:
    times = []
    with stage.session() as session:
        for _ in range(5):
            started = time.perf_counter()
            session.execute(query)
            times.append(1000 * (time.perf_counter() - started))
    return float(median(times))


def listing(stage: Stage) -> list[Line]:
    topic = stage.topic()

    def for_new(count: int, call: str = "id") -> str:
        return f"SELECT count({call}) FROM (SELECT outbox.enqueue('{topic}', {PAYLOAD}, i) AS id FROM generate_series(1, {count}) i) AS new"

    plain = milliseconds(stage, f"BEGIN; {for_new(20_000)}; ROLLBACK")
    stage.sql("SELECT outbox.expect_ack(%s, 'bench', '1 day')", [topic])
    expecting = milliseconds(stage, f"BEGIN; {for_new(20_000)}; ROLLBACK")
    stage.sql(for_new(100, "outbox.nack(id, 'bench')"))
    short = milliseconds(stage, LATE)
    stage.sql(for_new(ANSWERED))
    stage.sql("""INSERT INTO outbox._ack SELECT now(), message_id, segment, 'bench' FROM outbox._message
                 WHERE topic = %s AND id NOT IN (SELECT id FROM outbox._missing_ack)""", [topic])
    stage.sql(for_new(10))
    stage.drain()
    wait_until(lambda: stage.value("SELECT outbox._newest_id() - max(from_id) < 10 FROM outbox._expected_ack"), 600, interval=1)
    long, waiting = milliseconds(stage, LATE), milliseconds(stage, LATE.replace("<>", "="))
    scan = milliseconds(stage, "SELECT count(key) FROM outbox._message")
    stage.sql("SELECT outbox.unexpect_ack(%s, 'bench')", [topic])
    stage.cluster.psql(FORGET_ACKS)
    return [
        at_most(what, ours / other, f"{ours:.1f} ms / {other:.1f} ms", most)
        for what, ours, other, most in (
            (f"listing 100 failed answers with {ANSWERED:,} more messages in the log / without them", long, short, 2),
            ("listing ten waiting answers behind them / a scan of the log", waiting, scan, 1),
            ("20,000 calls of enqueue with an expected consumer / without one", expecting, plain, None),
        )
    ]


def measure(stage: Stage) -> list[Line]:
    consuming.make_tables(stage)
    stage.cluster.psql(FORGET_ACKS)
    return reading(stage) + listing(stage)
