"""Acknowledgements that come at once or in numbers, and those that are expected of some messages only."""

import concurrent.futures
import itertools

import pytest
from harness import install_outbox, wait_until

ACK = "SELECT outbox.ack(%s, %s)"
ROWS_READ = "SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class WHERE relname ~ %s"


@pytest.fixture
def db(shared_cluster, database, embedded):
    """A session in autocommit."""
    install_outbox(shared_cluster, embedded, database)
    with shared_cluster.connect(database, autocommit=True) as connection:
        yield connection


def value(connection, query, *params):
    return connection.execute(query, params or None).fetchone()[0]


def test_the_function_of_the_last_acknowledgement_sees_them_all(db, shared_cluster, database):
    db.execute("""
        CREATE TABLE seen (acks bigint);
        CREATE FUNCTION count_acks(uuid, text, jsonb) RETURNS void LANGUAGE sql
        AS $$ INSERT INTO seen SELECT count(*) FROM outbox.deliveries($1) $$;
        SELECT outbox.on_ack('orders', 'count_acks')""")
    message_id, other_id = (value(db, "SELECT outbox.enqueue('orders', 'x')") for _ in range(2))
    waits = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'transactionid'"
    with concurrent.futures.ThreadPoolExecutor() as threads, shared_cluster.connect(database) as first:
        first.execute(ACK, [message_id, "payment"])
        assert value(db, ACK, other_id, "stock"), "another message does not wait"
        second = threads.submit(shared_cluster.value, ACK, [message_id, "stock"], database)
        wait_until(lambda: second.done() or value(db, waits))
    assert second.result()
    assert value(db, "SELECT array_agg(acks ORDER BY acks) FROM seen") == [1, 1, 2]


def test_only_messages_with_the_headers_are_acked_or_late(db):
    db.execute("""SELECT outbox.expect_ack('orders', 'payment', '1 ms', headers => '{"type": "Placed"}')""")
    enqueue = "SELECT outbox.enqueue('orders', %(t)s::text, headers => jsonb_build_object('type', %(t)s::text))"
    _, placed = (db.execute(enqueue, {"t": kind}).fetchone()[0] for kind in ("Shipped", "Placed"))
    assert wait_until(lambda: value(db, "SELECT oldest_unacked FROM outbox.expected_acks")) == placed
    assert value(db, ACK, placed, "payment") and value(db, "SELECT outbox.drain('2 min')")
    assert dict(db.execute("SELECT payload, state FROM outbox.messages")) == {"Shipped": "published", "Placed": "acked"}


@pytest.fixture
def many_acked(db):
    """5,000 published messages that are acknowledged, and one behind them that is not; returns its id."""
    db.execute("SELECT outbox.expect_ack('orders', 'payment'), count(outbox.enqueue('orders', n)) FROM generate_series(1, 5000) n")
    db.execute("INSERT INTO outbox._ack SELECT now(), message_id, segment, 'payment' FROM outbox._message")
    last = value(db, "SELECT outbox.enqueue('orders', 'last')")
    assert value(db, "SELECT outbox.drain('2 min')")
    db.execute("ANALYZE outbox._ack, outbox._message")
    return last


def test_among_many_a_look_reads_only_its_own_messages_and_a_walk_goes_on_in_long_steps(db, many_acked):
    with db.transaction():
        before = value(db, ROWS_READ, "^_(ack|message)")
        assert db.execute("SELECT * FROM outbox.messages LIMIT 10").fetchone()[9] == "acked"
        assert value(db, ROWS_READ, "^_(ack|message)") - before < 100

    # Some writer is older than all messages, so no id is left behind; each call has time for one step.
    walks = """
        WITH RECURSIVE walk (n, its) AS (
          SELECT 0, jsonb_populate_record(e, '{"from_id": 1, "settled_id": 0, "timeout": "1 day"}') FROM outbox._expected_ack e
          UNION ALL SELECT n + 1, outbox._walk_to_unacked(its, '-infinity', '0') FROM walk WHERE n < 4)
        SELECT (its).awaited FROM walk WHERE n > 0"""
    assert db.execute(walks).fetchall() == [(None,)] + [(many_acked,)] * 3


def test_dead_records_are_counted_once_for_all_subscriptions(db):
    db.execute("""
        CREATE FUNCTION take(text, integer, bigint, bytea, bytea, jsonb, timestamptz) RETURNS void LANGUAGE sql AS 'SELECT'""")
    with db.transaction(force_rollback=True):
        db.execute("""
            SELECT outbox.subscribe(n::text, 't', 'take') FROM generate_series(0, 9) n;
            INSERT INTO outbox._dead_record SELECT (n % 9)::text, 't', 0, n, NULL, NULL, '{}', NULL, '', '', 1, now()
            FROM generate_series(1, 900) n""")
        assert value(db, "SELECT array_agg(dead ORDER BY name) FROM outbox.subscriptions") == [100] * 9 + [0]
        assert value(db, ROWS_READ, "^_dead_record") < 2000


# ---- finding the message

ACK_RECORD = """outbox._ack_record('acks', 0, 0, convert_to(id::text, 'UTF8'), NULL, jsonb_build_object('consumer', %s::text), now())"""
PAGES_READ = "SELECT sum(pg_stat_get_xact_blocks_fetched(oid)) FROM pg_class WHERE relname ~ '^_message_[0-9]'"
FILL = "SELECT count(outbox.enqueue('orders', repeat('x', %s))) FROM generate_series(1, %s)"


def acked_by(db, consumer):
    return value(db, "SELECT count(*) FROM outbox._ack WHERE consumer = %s", consumer)


@pytest.mark.versions
def test_an_acknowledgement_reads_a_page_or_two_of_the_log(db):
    for segment in (1, 2, 3):
        db.execute(FILL, [500, 10_000])
        db.execute(f"SELECT brin_summarize_new_values('outbox._message_{segment}_id'), outbox.roll()")
    # Those of another database have ids below, among and above ours.
    others = "SELECT (left(md5(n::text), 24) || lpad(to_hex(n * 40), 8, '0'))::uuid FROM generate_series(0, 999) n"
    ours = "SELECT message_id FROM outbox._message ORDER BY md5(id::text) LIMIT 1000"
    for table, ids, found in ("others", others, 0), ("ours", ours, 1000):
        db.execute(f"CREATE TABLE {table} (id) AS {ids}")
        with db.transaction():
            before = value(db, PAGES_READ)
            db.execute(f"SELECT {ACK_RECORD} FROM {table}", ["payment"])
            assert value(db, PAGES_READ) - before < 3 * 1000, table
        assert acked_by(db, "payment") == found, table


@pytest.mark.versions
@pytest.mark.release
def test_a_session_finds_every_message_however_the_log_has_changed_since_its_last_acknowledgement(db, shared_cluster, database):
    consumers = itertools.count()

    def assert_all_are_found():
        db.execute("CREATE TEMP TABLE ids (id) AS SELECT message_id FROM outbox._message ORDER BY md5(id::text)")
        for call in (ACK_RECORD, "outbox.ack(id, %s)"):
            consumer = str(next(consumers))
            db.execute(f"SELECT {call} FROM ids", [consumer])
            assert acked_by(db, consumer) == value(db, "SELECT count(*) FROM ids")
        db.execute("DROP TABLE ids")

    with db.transaction(force_rollback=True):
        gone = value(db, "SELECT outbox.enqueue('orders', 'rolled back')")
        assert value(db, ACK, gone, "its own transaction")
    assert not value(db, ACK, gone, "payment")
    db.execute(FILL, [1700, 600])
    db.execute("SELECT brin_summarize_new_values('outbox._message_1_id')")
    assert_all_are_found()

    db.execute("VACUUM outbox._message_1")
    shared_cluster.sql(FILL, [1, 600], database)
    assert value(db, "SELECT max(id) > 600 FROM outbox._message_1 WHERE ctid < '(64,0)'"), "new rows fill the room in old pages"
    assert_all_are_found()

    db.execute("VACUUM FULL outbox._message_1")
    assert_all_are_found()

    db.execute("SELECT outbox.roll(), setval('outbox._message_id', (1::bigint << 32) - 50)")
    db.execute(FILL, [100, 2000])  # their low 32 bits are those of the first segment again
    scheduled = value(db, "SELECT outbox.enqueue('orders', 'later', publish_at => clock_timestamp() + interval '50 ms')")
    db.execute(FILL, [100, 10])
    wait_until(lambda: value(db, "SELECT count(*) FROM outbox._message WHERE message_id = %s", scheduled))
    assert_all_are_found()

    db.execute("DROP INDEX outbox._message_2_id")
    db.execute(FILL, [100, 10])
    assert_all_are_found()


def test_a_message_is_found_in_the_statement_that_enqueues_it_also_after_an_unknown_id(warm):
    both = "SELECT outbox.ack(gen_random_uuid(), 'c'), outbox.ack(outbox.enqueue('orders', n), 'c') FROM generate_series(1, 3) n"
    assert warm.execute(both).fetchall() == [(False, True)] * 3


def test_a_parked_message_whose_segment_is_gone_is_found(warm):
    ids = [f"00000000-0000-7000-8000-{n:012x}" for n in (7, 8, 9)]
    for message_id, number in zip(ids[:2], (7, (2 << 32) + 8), strict=True):
        warm.execute("INSERT INTO outbox._parked_message VALUES (%s, '1', now(), %s, 0, 0, 'orders')", [number, message_id])
    assert [value(warm, ACK, message_id, "payment") for message_id in ids] == [True, True, False]


def test_the_key_of_an_acknowledgement_is_a_message_id_in_any_letter_case_and_nothing_else(warm):
    key = str(value(warm, "SELECT outbox.enqueue('orders', 'x')"))
    keys = [key.upper(), key + "\n", key[:-1], key.replace("-", "_"), "+" + key[1:], key[:-1] + "g", ""]
    warm.execute(f"SELECT {ACK_RECORD.replace('%s', 'id')} FROM unnest(%s::text[] || NULL::text) id", [keys])
    assert warm.execute("SELECT consumer FROM outbox._ack").fetchall() == [(key.upper(),)]
