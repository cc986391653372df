"""A subscription gives way to the application's locks, and shares the time of its process with the others."""

import pytest
from harness import wait_until
from harness.subscriber import ARGUMENTS

CONSUMED = "SELECT consumed FROM outbox.subscriptions WHERE name = %s"


def subscribe_another(subscriber, name, body=""):
    subscriber.cluster.sql(f"CREATE FUNCTION {name}({ARGUMENTS}) RETURNS void LANGUAGE plpgsql AS $$ BEGIN {body} END $$")
    subscriber.cluster.sql("SELECT outbox.subscribe(%s, %s, %s::regproc, timeout => '1 hour')", [name, subscriber.topic, name])


@pytest.mark.versions
def test_a_locked_table_holds_up_only_its_subscription_and_costs_no_attempt(subscriber, cluster):
    subscriber.subscribe("attempts => 1")
    subscribe_another(subscriber, "other")
    with cluster.connect() as migration:
        migration.execute("ALTER TABLE got ADD more integer")
        subscriber.produce("ab")
        subscriber.wait("state = 'backing_off' AND code = 'lock_wait' AND lag = 2")
        assert f'process {migration.info.backend_pid} has locked table "got"' in subscriber.shown("reason")
        wait_until(lambda: cluster.value(CONSUMED, ["other"]) == 2)
        migration.execute("SELECT outbox.subscribe('s', %s, 'take', attempts => 1)", [subscriber.topic])
        subscriber.produce("c")
        subscriber.wait("lag = 3")
    subscriber.wait_got("abc")
    subscriber.wait("state = 'running' AND dead = 0 AND last_error IS NULL")


@pytest.mark.parametrize(
    "catch",
    [
        pytest.param("OTHERS", marks=pytest.mark.versions),
        *(pytest.param(name, marks=pytest.mark.release) for name in ("division_by_zero", "query_canceled")),
    ],
)
def test_what_came_before_a_locked_row_is_committed_and_the_call_is_repeated(subscriber, cluster, catch):
    cluster.sql("CREATE TABLE account AS SELECT key, 0 AS n FROM unnest('{a,b,c}'::bytea[]) key")
    subscriber.define(f"BEGIN UPDATE account a SET n = n + 1 WHERE a.key = payload; EXCEPTION WHEN {catch} THEN END;")
    subscriber.produce("abc", options={"linger.ms": 500})
    with cluster.connect() as application:
        application.execute("SELECT FROM account WHERE key = 'b' FOR UPDATE")
        subscriber.subscribe("attempts => 1")
        subscriber.wait("code = 'lock_wait' AND reason ~ 'has locked a row' AND consumed = 1")
        application.execute("SELECT FROM account WHERE key = 'a' FOR UPDATE NOWAIT")
    subscriber.wait_got("abc")
    assert cluster.sql("SELECT DISTINCT n FROM account") == [(1,)]


@pytest.mark.release
def test_a_function_that_does_not_wait_for_a_lock_may_catch_that(subscriber, cluster):
    cluster.sql("CREATE TABLE account ()")
    subscriber.define("BEGIN LOCK account NOWAIT; EXCEPTION WHEN lock_not_available THEN END;")
    subscriber.produce("a")
    with cluster.connect() as application:
        application.execute("LOCK account")
        subscriber.subscribe()
        subscriber.wait_got("a")


def test_a_batch_ends_before_its_subtransactions_overflow_the_snapshots(subscriber, cluster):
    cluster.sql("CREATE TABLE more ()")
    subscriber.define("BEGIN INSERT INTO more DEFAULT VALUES; EXCEPTION WHEN unique_violation THEN END; " * 3)
    subscriber.produce("a" * 300)
    subscriber.subscribe()
    subscriber.wait("consumed = 300")
    assert 1 < cluster.value("SELECT max(n) FROM (SELECT count(*) AS n FROM got GROUP BY xid) batches") <= 64 / 3


def test_a_fast_subscription_has_many_batches_for_one_of_a_slow_one(subscriber, cluster):
    cluster.sql("CREATE TABLE slow_calls (after bigint)")
    subscriber.produce("a" * 100)
    with cluster.connect() as gate:  # both have their records when it opens
        gate.execute("LOCK got")
        subscriber.subscribe("batch_size => 1")
        subscribe_another(subscriber, "slow", "INSERT INTO slow_calls SELECT count(*) FROM got; PERFORM pg_sleep(0.5);")
        wait_until(lambda: cluster.value("SELECT every(code IS NOT DISTINCT FROM 'lock_wait') FROM outbox.subscriptions"))
    subscriber.wait("consumed = 100")
    assert cluster.value("SELECT count(*) FROM slow_calls WHERE after BETWEEN 1 AND 99") < 50


@pytest.mark.release
@pytest.mark.long
def test_beside_a_call_that_hangs_no_lag_is_shown_until_another_process_takes_over(subscriber, cluster):
    cluster.sql("SELECT outbox.set_alert('subscription_stalled', after => '0')")
    subscriber.subscribe()
    subscriber.produce("a")
    subscriber.wait_got("a")
    # In the order of names it is the first of three, and s the third: both are of the first process.
    subscribe_another(subscriber, "other")
    subscribe_another(subscriber, "hangs", "PERFORM pg_sleep(3600);")
    subscriber.wait("""state = 'backing_off' AND code = 'long_call' AND reason ~ '"hangs"' AND lag IS NULL""")
    subscriber.wait_alerts("subscription_stalled")
    cluster.configure(**{"outbox.consumers_per_database": 2})
    cluster.reload()
    subscriber.produce("b")
    subscriber.wait_got("ab")
    subscriber.wait("state = 'running' AND code IS NULL AND lag = 0")
    assert cluster.sql("SELECT state, code, lag FROM outbox.subscriptions WHERE name = 'hangs'") == [("running", "long_call", None)]
    cluster.configure(**{"outbox.consumers_per_database": 1})
    cluster.reload()
    wait_until(lambda: len(cluster.backends("outbox consumer")) == 1)
