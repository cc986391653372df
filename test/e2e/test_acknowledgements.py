"""Acknowledgements that come at once or in numbers, and those that are expected of some messages only."""

import concurrent.futures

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


@pytest.mark.majors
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


def test_a_look_at_some_messages_reads_only_these_and_their_acknowledgements(db, many_acked):
    with db.transaction():
        before = value(db, ROWS_READ, "^_(ack|message)")
        assert db.execute("SELECT * FROM outbox.messages LIMIT 10").fetchone()[9] == "acked"
        assert value(db, ROWS_READ, "^_(ack|message)") - before < 100


def test_a_walk_that_runs_out_of_time_goes_on_and_keeps_what_it_has_found(db, many_acked):
    # Some writer is older than all messages, so no id is left behind; each call has time for one step.
    walks = """
        WITH RECURSIVE walk (n, its) AS (
          SELECT 0, jsonb_populate_record(e, '{"from_id": 1, "settled_id": 0}') FROM outbox._expected_ack e
          UNION ALL SELECT n + 1, outbox._walk_to_unacked(its, '-infinity', '0') FROM walk WHERE n < 14)
        SELECT (its).awaited FROM walk WHERE n > 0"""
    assert db.execute(walks).fetchall() == [(None,)] * 5 + [(many_acked,)] * 9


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
