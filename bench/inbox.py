"""The inbox: a program beside a plain queue, a function with and without bad records, and workers that wait."""

import contextlib
import time
from typing import Any

import consuming
import usage
from harness import wait_until
from report import Line, compared
from stage import PAYLOAD, Stage, median, number

RECORDS = number("BENCH_INBOX", 100_000)
TURN, TURNS = RECORDS // 100, 9  # A turn takes so many records, and all of them take a tenth.
WAITERS = 20
TABLES = """
CREATE TABLE bench_done (key text, payload text);
CREATE TABLE bench_queue (id bigserial PRIMARY KEY, due_at timestamptz DEFAULT clock_timestamp(), attempts integer DEFAULT 0,
                          key text, payload text);
CREATE INDEX ON bench_queue (due_at)
"""
INBOX = ("SELECT lease, key, payload FROM outbox.receive('bench', 10)", "SELECT outbox.complete(%s)")
QUEUE = (
    """UPDATE bench_queue SET due_at = now() + '1 min', attempts = attempts + 1
       WHERE id = ANY (ARRAY(SELECT id FROM bench_queue WHERE due_at <= now() ORDER BY due_at LIMIT 10 FOR UPDATE SKIP LOCKED))
       RETURNING id, key, payload""",
    "DELETE FROM bench_queue WHERE id = %s",
)
PICKY = """
CREATE OR REPLACE FUNCTION bench_picky(partition integer, "offset" bigint, key bytea, payload bytea) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF abs(hashint8("offset" * 8 + partition) % 1000) < {per_mille} THEN
    RAISE 'a bad record';
  END IF;
  INSERT INTO bench_got VALUES (partition, "offset", key, payload);
END $$
"""


def wait_for(stage: Stage, condition: str) -> None:
    wait_until(lambda: stage.value(f"SELECT {condition} FROM outbox.subscriptions WHERE name = 'bench'"), 600, interval=1)


def unsubscribe(stage: Stage) -> None:
    stage.cluster.psql("""SELECT outbox.pause_subscription('bench'); SET outbox.allow_data_loss = on;
                          TRUNCATE outbox._inbox, outbox._key_note; SELECT outbox.unsubscribe('bench')""")


def work(session: Any, calls: tuple[str, str], records: int) -> float:
    """Records a second, with a transaction for each."""
    take, finish = calls
    started, done = time.perf_counter(), 0
    while done < records:
        for lease, key, payload in session.execute(take).fetchall():
            with session.transaction():
                session.execute("INSERT INTO bench_done VALUES (%s, %s)", [key, payload])
                session.execute(finish, [lease])
            done += 1
    return done / (time.perf_counter() - started)


def fill(stage: Stage, records: int, held: int = 0) -> None:
    """Each key has 20 records. The first of some keys is dead."""
    topic = stage.topic()
    key = f"CASE WHEN i < {held} THEN 'held-' || i / 20 ELSE 'key-' || i % {(records - held) // 20} END"
    stage.sql(f"SELECT count(outbox.enqueue('{topic}', {PAYLOAD}, {key})) FROM generate_series(0, {records - 2}) i")
    stage.sql("SELECT outbox.subscribe_inbox('bench', %s), outbox.set_subscription('bench', inbox_limit => %s)", [topic, 2 * records])
    wait_for(stage, f"waiting = {records}")
    if held:
        stage.sql("""SELECT CASE WHEN key ^@ 'held' THEN outbox.fail(lease, 'bad', false) ELSE outbox.snooze(lease, '0') END
                     FROM outbox.receive('bench', 10000)""")
    stage.cluster.psql(f"""TRUNCATE bench_queue, bench_done;
        INSERT INTO bench_queue (key, payload) SELECT {key}, {PAYLOAD} FROM generate_series(1, {RECORDS}) i;
        VACUUM ANALYZE bench_queue, outbox._inbox, outbox._key_note; CHECKPOINT""")


def beside_a_queue(stage: Stage, what: str, held: int) -> Line:
    fill(stage, RECORDS, held)
    with stage.session() as session:
        turns = [(work(session, INBOX, TURN), work(session, QUEUE, TURN)) for _ in range(TURNS)]
    unsubscribe(stage)
    return compared(what, turns, 0.8)


def beside_a_snapshot(stage: Stage) -> Line:
    fill(stage, RECORDS + 2 * TURN * TURNS)
    with stage.session() as session, stage.cluster.connect() as dump:
        without = work(session, INBOX, TURN * TURNS)
        dump.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT")
        for _ in range(RECORDS // 100):
            session.execute("SELECT outbox.complete(lease) FROM outbox.receive('bench', 100)")
        beside = work(session, INBOX, TURN * TURNS)
    unsubscribe(stage)
    return compared(f"its rate after {RECORDS:,} records beside an old snapshot / without one", [(beside, without)], 0.6)


def by_function(stage: Stage, topic: str, ordering: str, per_mille: int) -> float:
    """Records read in a second, whether they were finished, have failed or are held."""
    stage.sql(PICKY.format(per_mille=per_mille))
    stage.sql("SELECT outbox.subscribe('bench', %s, 'bench_picky'), outbox.set_subscription('bench', %s)", [topic, ordering])
    wait_for(stage, f"consumed + waiting > {RECORDS}")
    finished = stage.value("SELECT consumed FROM outbox.subscriptions WHERE name = 'bench'")
    unsubscribe(stage)
    return float(consuming.rate_of_rows(stage, finished) * RECORDS / finished)


def functions(stage: Stage) -> list[Line]:
    topic = consuming.filled_topic(stage, RECORDS)
    turns = [[by_function(stage, topic, *case) for case in (("partition", 0), ("key", 0), ("key", 1), ("key", 50))] for _ in range(3)]
    return [
        compared("a function with 'key' and no failure / with 'partition'", [(turn[1], turn[0]) for turn in turns], 0.9),
        compared("a function with 0.1 % bad records / with none", [(turn[2], turn[1]) for turn in turns], 0.6),
        compared("a function with 5 % bad records / with none", [(turn[3], turn[1]) for turn in turns], 0.3),
    ]


def waiting(stage: Stage) -> list[Line]:
    topic, wait = stage.topic(), b"SELECT lease FROM outbox.receive('bench', 1, '1 min')"
    stage.sql("SELECT outbox.subscribe_inbox('bench', %s)", [topic])
    with contextlib.ExitStack() as sessions:
        producer, *workers = (sessions.enter_context(contextlib.closing(stage.session())) for _ in range(1 + WAITERS))
        producer.execute(INBOX[1], producer.execute(wait).fetchone())
        delays = []
        for _ in range(200):
            workers[0].pgconn.send_query(wait)
            time.sleep(0.02)
            started = time.perf_counter()
            producer.execute("SELECT outbox.enqueue(%s, 'x', 'k')", [topic])
            (result,) = iter(workers[0].pgconn.get_result, None)
            delays.append(1000 * (time.perf_counter() - started))
            producer.execute(INBOX[1], [result.get_value(0, 0).decode()])
        for worker in workers:
            worker.pgconn.send_query(wait)
        time.sleep(2)
        pids, seconds = [worker.info.backend_pid for worker in workers], 10
        before = usage.cpu_seconds(pids)
        time.sleep(seconds)
        share = (usage.cpu_seconds(pids) - before) / seconds
    unsubscribe(stage)
    return [
        Line("from enqueue to a waiting receive", f"p50 {median(delays):.1f} ms, p99 {sorted(delays)[-3]:.1f} ms"),
        Line(f"{WAITERS} waiting workers", f"{100 * share:.1f} % of a core"),
    ]


def measure(stage: Stage) -> list[Line]:
    consuming.make_tables(stage)
    stage.sql(TABLES)
    held = RECORDS * 9 // 10
    return [
        beside_a_queue(stage, f"a program on the inbox, 10 at a time, {RECORDS:,} waiting / a SKIP LOCKED queue without order", 0),
        beside_a_queue(stage, f"the same with {held:,} of them held", held),
        beside_a_snapshot(stage),
        *functions(stage),
        *waiting(stage),
    ]
