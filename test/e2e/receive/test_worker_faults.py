"""The workers of clients/ with handlers that misuse their transaction, and with connections and sessions that go wrong."""

import json

import pytest
from harness import measured, wait_until
from harness.wire import Wire

from receive.billing import DEATH, LOOP_OF_ORM, LOOPS, each_loop, each_loop_and_orm, with_workers

pytestmark = pytest.mark.long

NODE_ORMS = ("drizzle", "kysely", "prisma", "prisma8")  # The worker cannot reach the connections of their pools.
also_with_a_pool_of_an_orm = with_workers(*LOOPS, "kysely", repeated_by=[orm for orm in LOOP_OF_ORM if orm != "kysely"])


@each_loop_and_orm()
def test_an_inner_transaction_leaves_one_effect_after_a_failure_or_a_kill_and_cannot_choose_its_level(program, make_billing, variant):
    billing = make_billing(timeout="3 s", attempts=3)
    billing.start(program)
    if variant == "kysely":  # It refuses a transaction within another one.
        assert "not supported" in billing.wait_record(billing.send("a", inner="commit"), DEATH)[2]
        assert billing.attempts() == []
        return
    fails_twice, tries_twice = billing.send("a", inner="commit", fail_until=2), billing.send("b", inner="rollback")
    assert "the worker's option" in billing.wait_record(billing.send("refused", inner="commit", level="serializable"), DEATH)[2]
    billing.wait_effects(2)
    holder = billing.cluster.connect(autocommit=True)
    holder.execute("SELECT pg_advisory_lock(0, 0)")
    killed = billing.send("c", inner="commit", after=["SELECT pg_advisory_xact_lock(0, 0)::text"])
    billing.wait("SELECT true FROM pg_locks WHERE locktype = 'advisory' AND classid = 0 AND NOT granted")
    billing.process.kill()
    holder.close()
    billing.start(program)
    billing.wait("SELECT NOT EXISTS (SELECT FROM outbox.inbox WHERE state <> 'dead')")
    assert billing.attempts() == [(fails_twice, 3), (tries_twice, 1), (killed, 2)]


@each_loop_and_orm(source="source-pooled")
def test_a_handler_that_ends_the_transaction_of_its_record_makes_a_dead_record_that_says_why(program, make_billing):
    billing = make_billing(attempts=3)
    commits = [
        billing.send("commits", after=["COMMIT"]),
        billing.send("ignores the refusal", after=["COMMIT"], careless=True),
        billing.send("then fails", after=["COMMIT"], careless=True, fail_until=2),
        billing.send("begins anew", after=["COMMIT AND CHAIN"], careless=True),
    ]
    rollbacks = [billing.send("rolls back", before=["ROLLBACK"]), billing.send("and fails", before=["ROLLBACK"], fail_until=2)]
    by_driver = billing.send("asks its driver", commit=True)
    billing.start(program)
    for n in commits + rollbacks:
        attempts, code, reason = billing.wait_record(n, DEATH)
        assert (attempts, code) == ("1", "TransactionEnded") and "has committed or rolled back" in reason
    assert "must not commit" in billing.wait_record(by_driver, DEATH)[2]
    # After a rollback, a connection in autocommit mode commits each statement. Behind a pooler, a prepared one may also fail.
    assert billing.attempts() in ([], [(rollbacks[0], 1)], [(rollbacks[1], 1)], [(n, 1) for n in rollbacks])


@pytest.mark.timed
@each_loop(source="source-pooled")
@pytest.mark.release
def test_a_busy_key_does_not_wait_for_a_poll(program, make_billing):
    billing = make_billing()
    billing.cluster.sql("ALTER TABLE effects ADD at timestamptz DEFAULT clock_timestamp()")
    sent = [billing.send("busy") for _ in range(100)]
    billing.wait_stored(len(sent))
    billing.start(program)
    billing.wait_effects(len(sent))
    assert billing.cluster.sql("SELECT n, attempt FROM effects ORDER BY id") == [(n, 1) for n in sent]
    gaps = "SELECT extract(epoch FROM at - lag(at) OVER (ORDER BY id)) * 1000 AS gap FROM effects"
    median = billing.cluster.value(f"SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY gap) FROM ({gaps}) AS gaps")
    measured("milliseconds between two records of a key", median, below=20)


@each_loop(source="source-pooled")
@pytest.mark.release
def test_sessions_that_have_become_read_only_are_ended_and_cost_no_attempt(program, make_billing):
    billing = make_billing(attempts=1)
    billing.start(program, concurrency=2, lease=3600)
    holders = [billing.send_and_hold(key)[1] for key in "ab"]
    for key in range(10):
        billing.send(key)
    billing.wait_stored(12)
    # A database's setting counts only for new sessions.
    billing.cluster.psql("""ALTER DATABASE postgres SET default_transaction_read_only = off;
                            ALTER SYSTEM SET default_transaction_read_only = on; SELECT pg_reload_conf()""")
    wait_until(lambda: holders[0].execute("SHOW transaction_read_only").fetchone() == ("on",))
    for holder in holders:
        holder.close()
    billing.wait_effects(12)
    assert billing.attempts() == [(n, 1) for n in billing.sent]


@also_with_a_pool_of_an_orm
@pytest.mark.release
def test_a_worker_goes_on_and_can_be_stopped_after_a_proxy_has_forgotten_its_sessions(program, make_billing, variant):
    billing = make_billing(attempts=2)
    with Wire(billing.server) as proxy:
        # Otherwise the pool of a Spring application hangs for good if a connection of it is just being opened.
        billing.start(program, through=proxy, concurrency=2, JDBC_OPTION="loginTimeout=20")
        if variant in NODE_ORMS:
            billing.wait("SELECT true FROM pg_stat_activity WHERE usename = 'billing' AND query ~ 'outbox.receive'")
            proxy.forget()
        else:
            holders = [billing.send_and_hold(key)[1] for key in "ab"]  # They take all places, and all connections.
            proxy.forget()
            for holder in holders:
                holder.close()
        # A call that waited in the server may lease the next record, whose answer is lost.
        still_waits = "SELECT FROM pg_stat_activity WHERE usename = 'billing' AND state = 'active' AND query_start < %s"
        billing.wait(f"SELECT NOT EXISTS ({still_waits})", [billing.cluster.value("SELECT now()")])
        for key in range(6):
            billing.send(key)
        billing.wait_effects(len(billing.sent))
        assert [n for n, _ in billing.attempts()] == [*billing.sent]
        proxy.forget()
        billing.process.terminate()
        billing.wait_exit()


@each_loop()
@pytest.mark.release
def test_a_record_that_gets_no_connection_keeps_its_attempt(program, make_billing):
    billing = make_billing(attempts=1)
    billing.start(program, concurrency=8, lease=3600)
    billing.send("first")
    billing.wait_effects(1)
    billing.cluster.sql("ALTER ROLE billing CONNECTION LIMIT 3")
    billing.cluster.sql("""SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
                           WHERE usename = 'billing' AND state = 'idle' AND query !~ 'outbox.receive'""")
    for key in range(20):
        billing.send(key, sleep_ms=100)
    billing.wait_effects(21)
    assert billing.attempts() == [(n, 1) for n in billing.sent]


@each_loop(source="source-pooled")
def test_no_setting_of_a_session_and_no_far_timestamp_changes_what_a_worker_reads_or_writes(program, make_billing):
    billing = make_billing(attempts=1, topic_config={"message.timestamp.after.max.ms": 2**62})
    settings = {"DateStyle": "SQL, DMY", "IntervalStyle": "sql_standard", "TimeZone": "Asia/Kathmandu", "bytea_output": "escape"}
    if billing.cluster.major < 19:
        settings["standard_conforming_strings"] = "off"
    for name, value in (settings | {"client_encoding": "LATIN1"}).items():
        billing.cluster.sql(f"ALTER ROLE billing SET {name} = '{value}'")
    timestamp, text = 1_764_633_600_123, "Zoë's \\ €"  # On 2 December, which another order of day and month would also accept.
    n = billing.send("a", timestamp=timestamp, text=text)
    far = billing.send("a", timestamp=1_800_000_000_000_000, text=text)  # A producer has written microseconds.
    wait_until(lambda: billing.cluster.value("SELECT max(timestamp) > '10000-01-01' FROM outbox.inbox"), 60)
    billing.start(program)
    billing.wait_effects(2)
    assert billing.attempts() == [(n, 1), (far, 1)]
    assert [json.loads(receipt.value)["text"] for receipt in billing.receipts(2)] == [text] * 2
    assert billing.results(2) == {billing.sent[each][2]: {"n": each} for each in (n, far)}


@also_with_a_pool_of_an_orm
def test_a_record_has_the_first_error_when_the_server_ends_the_session_of_its_handler(program, make_billing, variant):
    billing = make_billing(attempts=1)
    n = billing.send("a", after=["SET LOCAL idle_in_transaction_session_timeout = '100ms'"], sleep_ms=2000)
    billing.start(program)
    reason = billing.wait_record(n, DEATH)[2]
    drops_the_cause = variant in (*NODE_ORMS, "sqlalchemy-asyncpg")
    assert "idle-in-transaction timeout" in reason or (drops_the_cause and "rollback" not in reason.lower())
    other = billing.send("b")
    billing.wait_effects(1)
    assert billing.attempts() == [(other, 1)]


@each_loop(source="source-pooled")
@pytest.mark.release
def test_a_handler_can_change_its_role_and_the_next_one_has_the_workers(program, make_billing):
    billing = make_billing(attempts=1)
    billing.cluster.psql("""CREATE ROLE tenant ROLE billing; GRANT ALL ON effects TO tenant; SELECT outbox.grant_producer('tenant');
                            ALTER TABLE effects ADD role text DEFAULT current_user""")
    for before in ["SET LOCAL ROLE tenant"], [], ["SET ROLE tenant"], []:
        billing.send("a", before=before)
    billing.start(program, concurrency=1)
    billing.wait_effects(4)
    assert billing.cluster.sql("SELECT role FROM effects ORDER BY id") == [("tenant",), ("billing",)] * 2
