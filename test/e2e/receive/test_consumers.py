"""A service with several inboxes, where several sessions or Kafka are needed. sql/consumer.sql has what one session sees."""

import psycopg
import pytest
from harness import wait_until
from harness.inbox import on_both_kinds

from receive.bare import bare_on_both_kinds

IS_HARMLESS = "SELECT 1 FROM pg_stat_activity WHERE pid = %s AND wait_event = 'Extension' AND num_nonnulls(backend_xmin, backend_xid) = 0"
# A function in SQL cannot give up its snapshot.
POLLS = "SELECT 1 FROM pg_stat_activity WHERE pid = %s AND wait_event = 'PgSleep' AND backend_xid IS NULL"
# The batches of the second subscription fill the page of the index, which would then deduplicate the entries of the first.
# Like a real batch, each locks its subscription before the positions. The other order would deadlock with the reader's upkeep.
AGE = """
DO $$
DECLARE
  its outbox._subscription;
BEGIN
  FOR batch IN 1 .. 12000 LOOP
    its := outbox._subscription_named(CASE WHEN batch <= 3000 THEN 's' ELSE 'idle' END);
    WHILE (outbox._lock_subscription(its.version)).name IS NULL LOOP
      PERFORM pg_sleep(0.001);
    END LOOP;
    PERFORM outbox._end_batch(its.name, '{0}', '{0}', 1, 0, '{-1}', '{-1}', '{-1}');
    COMMIT;
  END LOOP;
END $$
"""


@pytest.fixture
def billing(service):
    """The consumer `billing` has the subscription `s`, and an idle one."""
    service.subscribe()
    service.call("subscribe_inbox('idle', %s)", service.kafka.create_topic(f"{service.topic}-idle", 1))
    service.call("set_consumer('s', 'billing'), outbox.set_consumer('idle', 'billing')")
    service.allow_data_loss()
    return service


@on_both_kinds(pytest.mark.release, extension=pytest.mark.basic)
def test_a_waiting_consumer_holds_no_snapshot_and_gets_what_arrives_and_what_becomes_due(billing):
    with billing.connect(autocommit=True) as worker:
        worker.pgconn.send_query(b"SELECT subscription, lease FROM outbox.receive('billing', 10, '10 min')")
        wait_until(lambda: billing.as_dba(POLLS if billing.is_at_source else IS_HARMLESS, [worker.info.backend_pid]))
        billing.send("a1")
        (result,) = iter(worker.pgconn.get_result, None)
        assert result.get_value(0, 0) == b"s"
        assert billing.call("extend_lease(%s, '0.2 s')", result.get_value(0, 1).decode())
        assert worker.execute("SELECT payload, attempt FROM outbox.receive('billing', 10, '10 min')").fetchall() == [("a1", 2)]


@pytest.mark.parametrize("level", ["REPEATABLE READ", "SERIALIZABLE"])
@bare_on_both_kinds
def test_work_at_any_level_is_completed_after_its_lease_was_extended(bare_service, level):
    bare_service.subscribe()
    bare_service.send("a1")
    lease = bare_service.receive()["a1"]
    begin = f"SET TRANSACTION ISOLATION LEVEL {level}; INSERT INTO got (payload) VALUES ('a1')"
    with bare_service.connect() as work:
        work.execute(begin)
        assert bare_service.call("extend_lease(%s, '1 hour')", lease)
        if bare_service.is_at_source:  # SQL cannot delete a newer version of a row, so the program repeats its transaction.
            with pytest.raises(psycopg.errors.SerializationFailure):
                work.execute("SELECT outbox.complete(%s)", [lease])
            work.rollback()
            work.execute(begin)
        work.execute("SELECT outbox.complete(%s)", [lease])
    assert (bare_service.got(), bare_service.states()) == (["a1"], {})


@on_both_kinds(pytest.mark.release)
def test_tests_that_roll_back_hold_up_neither_each_other_nor_kafka(billing):
    with billing.connect() as first, billing.connect() as second:
        for name, test in ("first", first), ("second", second):
            test.execute("SELECT outbox.add_record_for_tests('s', %s, 'a')", [name])
            assert [*billing.receive(session=test)] == [name]
        billing.send("b1")
        first.rollback()
        second.rollback()
    assert billing.states() == {"b1": "waiting"}
    billing.wait("consumed = 0 AND lag = 0")


@pytest.mark.release
@on_both_kinds()
def test_a_worker_that_never_commits_raises_an_alert_that_names_the_cause(billing):
    billing.at_reader("SELECT outbox.set_alert('inbox_unattended', after => '0')")
    billing.send("a1")
    with billing.connect() as worker:
        billing.receive(session=worker)
        worker.rollback()
    billing.wait_alerts("inbox_unattended")
    assert "does not commit" in str(billing.at_reader("TABLE outbox.alerts"))


@pytest.mark.release
def test_a_worker_reads_no_dead_versions_of_its_subscription_beside_an_old_snapshot(billing):
    billing.as_dba("SELECT outbox.grant_producer(%s)", [billing.role])
    billing.call("set_subscription('s', ack_topic => %s)", billing.topic + "-idle")
    billing.call("pause_subscription('idle')")
    explain = """EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON)
                 SELECT outbox.extend_lease(lease, '1 hour'), outbox.complete(lease) FROM outbox.receive('billing')"""

    def fewest_pages(worker):
        pages = []
        for _ in range(5):
            worker.execute("SELECT outbox.add_record_for_tests('s', 'x', 'k')")
            plan = worker.execute(explain).fetchone()[0][0]["Plan"]
            assert plan["Actual Rows"] == 1
            pages.append(plan["Shared Hit Blocks"] + plan["Shared Read Blocks"])
        return min(pages)

    with billing.connect(autocommit=True) as worker, billing.connect() as dump:
        fresh = fewest_pages(worker)
        dump.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT")
        billing.as_dba(AGE)
        assert fewest_pages(worker) < 1.5 * fresh
