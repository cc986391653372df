"""dedup_key and outbox.consume_once() with many sessions."""

import concurrent.futures
import itertools

import psycopg
import pytest
from harness import install_outbox, segments, size, wait_until

WAITING = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'transactionid'"


def race(cluster, database, sessions, statement, rollbacks):
    """All sessions wait for a first one. The first `rollbacks` that get an answer roll back; returns their answers, and the others'."""
    turns = itertools.count(1)

    def call():
        with cluster.connect(database) as c:
            (answer,) = c.execute(statement).fetchone()
            if (turn := next(turns)) < rollbacks:
                c.rollback()
            return turn, answer

    with concurrent.futures.ThreadPoolExecutor(sessions) as pool, cluster.connect(database) as first:
        answers = [*first.execute(statement).fetchone()]
        calls = [pool.submit(call) for _ in range(sessions - 1)]
        wait_until(lambda: cluster.value(WAITING, dbname=database) == sessions - 1, message="all wait for the first")
        if rollbacks:
            first.rollback()
    answers += [answer for _, answer in sorted(call.result() for call in calls)]
    return answers[:rollbacks], answers[rollbacks:]


@pytest.mark.basic
def test_many_sessions_with_one_dedup_key_make_one_message_and_after_retention_a_new_one(cluster, embedded):
    install_outbox(cluster, embedded)
    cluster.sql("SELECT outbox.roll()")
    statement = "SELECT outbox.enqueue('orders', 'x', 'k', dedup_key => 'order 42')"
    rolled_back, committed = race(cluster, "postgres", size(8, 20), statement, rollbacks=5)
    (first,) = set(committed)
    assert len({first, *rolled_back}) == 6
    segments.configure(cluster, dedup_retention="1s")
    (second,) = wait_until(lambda: {cluster.value(statement)} - {first})
    assert cluster.value("SELECT outbox.drain('2 min')")
    assert [record.id for record in embedded.read_all("orders")] == [str(first), str(second)]


def test_of_many_consumers_one_acts_and_if_it_rolls_back_one_other_without_a_preloaded_library(make_cluster):
    cluster = make_cluster({"shared_preload_libraries": ""})
    cluster.create_extension()
    count, consume = size(5, 50), "SELECT outbox.consume_once('mail', '{}')"
    assert race(cluster, "postgres", count, consume.format("a"), rollbacks=0) == ([], [True] + [False] * (count - 1))
    assert race(cluster, "postgres", count, consume.format("b"), rollbacks=1) == ([True], [True] + [False] * (count - 2))
    cluster.configure(**{"outbox.inbox_retention": "1s"})
    cluster.reload()
    wait_until(lambda: cluster.value("SELECT outbox.consume_once('mail', 'b')"))
    assert cluster.sql("SELECT key FROM outbox._seen") == [("b",)]


@pytest.mark.versions
def test_only_the_same_key_is_a_conflict_while_all_delete_old_keys(make_cluster):
    cluster = make_cluster({"shared_preload_libraries": ""})  # beside maintenance, no call deletes old keys
    cluster.create_extension()
    cluster.psql("INSERT INTO outbox._seen SELECT now() - interval '1 year', 'c', 'old', n FROM generate_series(1, 12) n")
    a, b, c, late = sessions = [cluster.connect() for _ in range(4)]
    for session in sessions:
        session.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; SELECT 1")
    consume = "SELECT outbox.consume_once('mail', %s)"
    assert a.execute(consume, ["a"]).fetchone() == b.execute(consume, ["b"]).fetchone() == (True,)
    a.commit()
    assert c.execute(consume, ["c"]).fetchone() == (True,)
    b.commit()
    c.commit()
    with pytest.raises(psycopg.errors.SerializationFailure):
        late.execute(consume, ["a"])
    assert cluster.sql("SELECT key FROM outbox._seen ORDER BY key") == [("a",), ("b",), ("c",)]


def test_calls_delete_old_keys_only_while_maintenance_does_not_so_that_nobody_waits_for_an_unrelated_transaction(cluster):
    def use(key):
        return f"""SELECT outbox.enqueue('orders', 'x', dedup_key => '{key}'), outbox.consume_once('mail', '{key}');
                   INSERT INTO outbox.messages (message_id, topic) VALUES (md5('{key}')::uuid, 'orders')"""

    def wait_maintenance(*states):
        wait_until(lambda: cluster.value("SELECT state FROM outbox.workers WHERE process = 'outbox maintenance'") in states)

    expire = "UPDATE outbox._seen SET seen_at = now() - interval '1 year'"
    cluster.create_extension()
    wait_maintenance("idle", "running")
    cluster.sql(f"{use('expired')}; {expire}")
    with cluster.connect() as unrelated:
        unrelated.execute(use("other"))
        cluster.sql(f"SET lock_timeout = '1 s'; {use('expired')}")
    assert cluster.value("SELECT count(*) FROM outbox.messages") == 5  # the given id still has its message

    segments.configure(cluster, enabled="off")
    wait_maintenance("paused")
    cluster.sql(f"{expire}; {use('new')}")
    assert cluster.value("SELECT count(*) FROM outbox._seen") == 3


def test_a_call_reads_a_few_index_entries_however_many_its_transaction_has_made(make_cluster):
    cluster = make_cluster({"shared_preload_libraries": ""})  # maintenance would delete the old keys first
    old = "INSERT INTO outbox._seen SELECT now() - n * interval '10 days', 'c', 'mail', -n FROM generate_series(1, 4000) n"
    cluster.create_extension()
    cluster.psql(f"VACUUM ANALYZE outbox._seen; {old}")
    with cluster.connect() as c:
        each_twice = "SELECT sum(outbox.consume_once('mail', (n / 2)::text)::int) FROM generate_series(0, 3999) n"
        assert c.execute(each_twice).fetchone() == (2000,)
        read = "SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class WHERE relname LIKE '_seen%'"
        assert 4000 < c.execute(read).fetchone()[0] < 40_000


def test_a_call_deletes_a_few_old_keys_and_each_kind_has_its_own_retention(make_cluster):
    cluster = make_cluster({"shared_preload_libraries": ""})  # maintenance would delete the old keys first
    cluster.create_extension()
    cluster.psql(
        """SELECT outbox.enqueue('orders', 'x', dedup_key => k) FROM unnest('{a,b,c,d,e,f}'::text[]) k;
        SELECT outbox.consume_once('orders', k) FROM unnest('{a,b,c,d}'::text[]) k"""
    )
    enqueue = "outbox.enqueue('orders', 'x', dedup_key => 'a')"
    consume = "outbox.consume_once('orders', 'a')"

    def left_after(calls, age, kinds="cd"):
        cluster.psql(f"UPDATE outbox._seen SET seen_at = now() - interval '{age}' WHERE kind::text ~ '[{kinds}]'")
        cluster.psql(f"SELECT {calls}")
        return dict(cluster.sql("SELECT kind::text, count(*) FROM outbox._seen GROUP BY kind"))

    assert left_after(enqueue, "23 hours") == {"c": 4, "d": 6}
    assert left_after(f"{enqueue}, {consume}", "25 hours") == {"c": 4, "d": 2}
    assert left_after(f"{consume}, {consume}", "10 days", kinds="c") == {"c": 1, "d": 2}


@pytest.mark.release
def test_maintenance_deletes_the_old_keys(shared_cluster, database):
    shared_cluster.psql(
        """BEGIN;
        INSERT INTO outbox._seen SELECT now() - interval '2 days', 'd', 'old', n FROM generate_series(1, 12000) n;
        INSERT INTO outbox._seen VALUES (now() - interval '10 days', 'c', 'old', ''), (now() - interval '2 days', 'c', 'young', ''),
                                        (now() - interval '23 hours', 'd', 'young', ''); COMMIT""",
        database,
    )
    left = "SELECT scope, count(*) FROM outbox._seen GROUP BY scope"
    wait_until(lambda: shared_cluster.sql(left, dbname=database) == [("young", 2)], 90, lambda: shared_cluster.sql(left, dbname=database))


@pytest.mark.parametrize("warm", ["extension", "source"], indirect=True)
def test_the_retention_of_a_scheduled_messages_key_begins_at_its_time(warm):
    def schedule(key, delay):
        enqueue = "SELECT outbox.enqueue('t', 'x', publish_at => now() + %s::interval, dedup_key => %s)"
        return warm.execute(enqueue, [delay, key]).fetchone()[0]

    late, moved, soon = schedule("late", "30 days"), schedule("moved", "1 hour"), schedule("soon", "1 hour")
    warm.execute("SELECT outbox.reschedule(%s, now() + '30 days')", [moved])
    warm.execute("UPDATE outbox._seen SET seen_at = seen_at - interval '2 days'")
    assert [schedule("late", "30 days"), schedule("moved", "30 days")] == [late, moved]
    again = schedule("soon", "30 days")
    warm.execute("UPDATE outbox._seen SET seen_at = seen_at - interval '2 days'")
    assert again != soon and schedule("soon", "30 days") == again
