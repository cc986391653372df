"""What only the inbox of a source has: a relay that reads for it, and copies of the database. receive/ has what both kinds share."""

import signal

import psycopg
import pytest
from harness import processes, wait_until
from harness.inbox import ServiceAtSource
from harness.relay import SHORT_LEASE
from harness.source import Source

FINISH = "SELECT take(payload, key), outbox.complete(lease) FROM outbox.receive('s', 100)"
LOST_BATCH = """
DELETE FROM outbox._inbox WHERE "offset" >= 1;
DELETE FROM outbox._consumed_id WHERE "offset" >= 1;
UPDATE outbox._subscription SET consumed = 1;
UPDATE outbox._position SET next = 1, last_offset = NULL
"""


@pytest.fixture
def shop(source, make_cluster, kafka, unique):
    service = ServiceAtSource(source, make_cluster(SHORT_LEASE), kafka, unique)
    service.subscribe()
    return service


def finish(shop, *payloads):
    def is_done():
        shop.sql(FINISH)
        return len(shop.got()) >= len(payloads)

    wait_until(is_done, 30, shop.shown)
    assert shop.got() == [*payloads]


def wait_for_cause(shop, code):
    shop.wait(f"code = '{code}' AND lag IS NULL")


@pytest.mark.basic
def test_a_record_goes_from_kafka_to_a_worker_and_its_answer_back_and_the_relay_shows_the_figures(shop, kafka):
    answers = kafka.create_topic(f"{shop.topic}.answers", 1)
    shop.as_dba("SELECT outbox.grant_producer(%s)", [shop.role])
    shop.call("set_subscription('s', ack_topic => %s, report_offsets => true), outbox.set_consumer('s', 'billing')", answers)
    shop.send("a1 b1 a1")
    leases = shop.receive()
    shop.call("complete(%s, '{\"paid\": true}')", leases["a1"])
    shop.call("fail(%s, 'the secret card', false, 'declined')", leases["b1"])
    shop.source.wait_empty()
    assert sorted((record.key, record.value) for record in kafka.read_all(answers)) == [(b"a1", b'{"paid": true}'), (b"failed:b1", b"")]
    shop.wait_alerts("dead_records")
    assert "secret" not in str(shop.at_reader("TABLE outbox.alerts"))
    metrics = "SELECT name, value FROM outbox.metrics WHERE labels ->> 'subscription' = 'shop/s'"
    expected = {"outbox_records_consumed_total": 1, "outbox_records_deduplicated_total": 1, "outbox_dead_records": 1}
    wait_until(lambda: expected.items() <= dict(shop.at_reader(metrics)).items(), 30, lambda: shop.at_reader(metrics))
    shop.wait("consumer_group ^@ 'outbox.shop_s.'")
    shop.at_reader("SELECT outbox.watch_group(%s, %s)", [shop.topic, shop.shown("consumer_group")])
    wait_until(lambda: shop.at_reader("SELECT committed_offset FROM outbox.consumer_groups") == [(3,)])


def test_a_source_reads_only_what_is_allowed_and_says_what_it_waits_for(shop, kafka, unique):
    secret = kafka.create_topic(f"other.{unique}", 1)
    shop.as_dba("SELECT outbox.enqueue(%s, 'not for you')", [secret])
    shop.call("subscribe_inbox('nosy', %s)", secret)
    shop.send("a1")
    wait_until(
        lambda: shop.sql("SELECT code, lag, position FROM outbox.subscriptions WHERE name = 'nosy'") == [("may_not_read", None, None)]
    )
    shop.at_reader("SELECT outbox.allow_reading('shop', '{}')")
    wait_for_cause(shop, "may_not_read")
    shop.at_reader("SELECT outbox.set_alert('subscription_failing', after => '0')")
    wait_until(lambda: shop.at_reader("SELECT 1 FROM outbox.alerts WHERE text ~ 'allow_reading' AND ended_at IS NULL"))
    shop.at_reader("SELECT outbox.drop_source('shop')")
    wait_for_cause(shop, "no_relay")
    finish(shop, "a1")
    assert shop.states() == {}


def test_no_record_is_skipped_when_the_source_loses_a_batch_under_a_connection_that_lasts(shop):
    shop.send("a1 a2 a3")
    shop.as_dba(LOST_BATCH)
    shop.produce([("a", "a4")])
    finish(shop, "a1", "a2", "a3", "a4")


def test_a_topic_that_was_made_anew_is_not_read_from_the_old_position(shop, kafka):
    shop.send("a1 a2")
    finish(shop, "a1", "a2")
    shop.relay.stop()
    kafka.delete_topic(shop.topic)
    kafka.create_topic(shop.topic, partitions=1)
    shop.produce([("a", payload) for payload in ("a3", "a4", "a5")])
    shop.relay.start()
    wait_for_cause(shop, "topic_recreated")
    assert shop.receive() == {}
    shop.call("seek('s', 'earliest')")
    finish(shop, "a1", "a2", "a3", "a4", "a5")


@pytest.mark.release
def test_a_topic_that_was_made_anew_is_noticed_also_before_the_first_record(shop, kafka):
    shop.call("pause_subscription('s')")
    shop.produce([("a", "a1"), ("a", "a2")])
    shop.call("seek('s', 'latest'), outbox.resume_subscription('s')")
    wait_until(lambda: shop.as_dba("SELECT last_offset FROM outbox._position") == [(1,)])
    shop.relay.stop()
    kafka.delete_topic(shop.topic)
    kafka.create_topic(shop.topic, partitions=1)
    shop.produce([("a", payload) for payload in ("a3", "a4", "a5")])
    shop.relay.start()
    wait_for_cause(shop, "topic_recreated")
    shop.call("recover_subscription('s')")
    finish(shop, "a3", "a4", "a5")


@pytest.mark.release
def test_an_empty_relay_goes_on_and_a_restart_waits_only_for_its_visit(shop, make_cluster):
    shop.send("a1 a2")
    shop.relay.crash()
    shop.cluster.restart()
    wait_for_cause(shop, "copy")
    assert shop.receive() == {}
    shop.produce([("a", "a3")])
    shop.use_relay(make_cluster(SHORT_LEASE))
    finish(shop, "a1", "a2", "a3")


def test_a_copy_hands_out_nothing_also_with_a_relay_of_its_own_until_it_is_adopted(shop, make_cluster):
    shop.send("a1 a2")
    shop.relay.crash()
    copy, dump = shop.source, shop.cluster.dump(dbname="shop")
    shop.cluster.dropdb("shop")
    shop.cluster.restore(dump, shop.cluster.createdb("shop"))
    copy.sql("ALTER SEQUENCE outbox._inbox_id RESTART")  # as after logical replication
    shop.produce([("a", "a3")])
    # Behind the pooler of a provider, only the user tells two projects apart.
    shop.as_dba("CREATE ROLE staging LOGIN IN ROLE relay")
    shop.use_relay(make_cluster(SHORT_LEASE), conninfo=copy.conninfo.replace("user=relay", "user=staging"))
    shop.at_reader("SELECT outbox.set_alert('source_away', after => '0')")
    shop.wait_alerts("source_away")
    wait_for_cause(shop, "copy")
    assert (shop.receive(), sorted(shop.states())) == ({}, ["a1", "a2"])
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        shop.call("adopt()")
    copy.sql("SELECT outbox.adopt()")
    shop.wait("waiting = 3")
    finish(shop, "a1", "a2", "a3")


@pytest.mark.release
def test_a_subscription_whose_upkeep_fails_says_why_and_stops_no_other(shop):
    shop.as_dba("SELECT outbox.grant_producer(%s)", [shop.role])
    shop.call("subscribe_inbox('retired', %s, attempts => 1), outbox.set_subscription('retired', ack_topic => 'acks')", shop.topic)
    shop.send("a1")
    ((lease,),) = shop.sql("SELECT lease FROM outbox.receive('retired', 1, '10 min')")
    shop.as_dba("SELECT outbox.revoke_producer(%s)", [shop.role])
    shop.call("extend_lease(%s, '0')", lease)
    wait_until(lambda: shop.sql("SELECT 1 FROM outbox.subscriptions WHERE code = 'error' AND reason ~ 'denied to answer'"))
    shop.send("a2")


@pytest.mark.release
def test_a_source_that_hangs_delays_no_other(shop, kafka, unique):
    shop.relay.sql("ALTER SYSTEM SET outbox.source_timeout = '10min'")
    shop.relay.sql("SELECT pg_reload_conf()")
    other = ServiceAtSource(Source(shop.cluster, "other"), shop.relay, kafka, f"{unique}_other")
    other.subscribe()
    shop.send("a1")
    other.send("a1")
    reader = "SELECT pid FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE locktype = 'advisory' AND objid = 2 AND datname = 'shop'"
    pid = wait_until(lambda: shop.as_dba(reader))[0][0]
    processes.send(pid, signal.SIGSTOP)
    try:
        shop.produce([("a", "a2")])
        other.send("a2 a3")
    finally:
        processes.send(pid, signal.SIGCONT)
    finish(shop, "a1", "a2")


@pytest.mark.release
def test_receive_polls_in_short_steps_only_while_a_record_waits_behind_one_that_was_just_leased_or_finished(shop):
    def is_busy():
        """It first makes all leases and notes new, and a machine that stalls makes it false."""
        with shop.cluster.connect(shop.dbname) as db:
            db.execute("UPDATE outbox._inbox SET due_at = clock_timestamp() + '1 day' WHERE due_at IS NOT NULL")
            db.execute("UPDATE outbox._key_note SET noted_at = clock_timestamp()")
            return db.execute("SELECT outbox._has_busy_key('billing')").fetchone()[0]

    shop.call("set_consumer('s', 'billing')")
    assert not is_busy()
    shop.send("a1 b1")
    leases = shop.receive()
    assert not is_busy()
    shop.call("snooze(%s, '1 day')", leases["b1"])
    shop.send("b2")
    assert not is_busy()
    shop.send("a2")
    wait_until(is_busy)
    shop.as_dba("UPDATE outbox._inbox SET due_at = due_at - interval '1 s'")
    assert not shop.as_dba("SELECT outbox._has_busy_key('billing')")[0][0]
    shop.call("complete(%s)", leases["a1"])
    wait_until(is_busy)
    shop.call("pause_subscription('s')")
    assert not is_busy()


def test_only_one_session_of_a_consumer_polls_in_short_steps_and_it_keeps_no_lock(shared_source):
    step = "SELECT outbox._await_handler(%s, '', now(), now())"
    with shared_source.connect("owner") as first:
        assert first.execute(step, ["s"]).fetchone() == (True,)
        assert shared_source.sql(step, ["s"]) == [(True,)]
        first.execute("SELECT pg_advisory_xact_lock(1869968490, hashtext('s'))")  # As while it sleeps.
        assert shared_source.sql(step, ["s"]) + shared_source.sql(step, ["other"]) == [(False,), (True,)]
