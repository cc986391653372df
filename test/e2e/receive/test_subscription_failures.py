"""A function that fails, and positions that Kafka does not have any more."""

import psycopg
import pytest
from harness import size, wait_until
from harness.incident import delete_records
from harness.subscriber import Subscriber

FAILS_FOR_X = "IF payload = 'x' THEN RAISE 'no x please'; END IF;"


def test_a_record_that_fails_holds_up_its_partition_only(subscriber, cluster):
    cluster.sql("SELECT outbox.set_alert('subscription_failing', after => '0')")
    subscriber.define(FAILS_FOR_X)
    subscriber.produce("abxc")
    subscriber.subscribe("backoff => '1 hour', backoff_cap => '1 hour'")
    subscriber.wait("code = 'record_failed' AND next_attempt_at > now() + interval '50 min'")
    assert subscriber.shown("last_error") == "partition 0, offset 2: no x please"
    subscriber.produce("1", partition=1)
    subscriber.wait_got("ab1")
    subscriber.wait_alerts("subscription_failing")
    subscriber.define()
    cluster.sql("SELECT outbox.resume_subscription('s')")
    subscriber.wait_got("ab1xc")
    subscriber.wait_alerts()


def test_after_its_attempts_it_is_dead_and_can_be_resent_or_discarded(subscriber, cluster):
    subscriber.define(FAILS_FOR_X)
    subscriber.produce("xx", headers={"id": "1"})
    subscriber.produce("axb")
    subscriber.subscribe("attempts => 3, backoff => '1 ms'")
    subscriber.wait_got("ab")
    first, second = cluster.sql('SELECT record_id, "offset", attempts, reason FROM outbox.dead_records ORDER BY 2')
    assert (first[1:], second[1]) == ((0, 3, "no x please"), 3)
    subscriber.wait_alerts("dead_records")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):
        cluster.sql("SELECT outbox.unsubscribe('s')")
    with pytest.raises(psycopg.errors.RaiseException):
        cluster.sql("SELECT outbox.resend_record(%s)", first[:1])
    subscriber.define()
    cluster.sql("SELECT outbox.resend_record(%s), outbox.discard_record(%s, 'junk')", [first[0], second[0]])
    with pytest.raises(psycopg.errors.NoDataFound):
        cluster.sql("SELECT outbox.resend_record(%s)", first[:1])
    assert subscriber.got() == "abx"
    assert cluster.sql('SELECT outcome FROM outbox.settled_dead_records ORDER BY "offset"') == [("resent",), ("discarded",)]
    subscriber.wait_alerts()


@pytest.mark.versions
def test_a_deferred_constraint_is_blamed_on_the_right_record(subscriber, cluster):
    cluster.sql("ALTER TABLE got ADD UNIQUE (payload) DEFERRABLE INITIALLY DEFERRED")
    subscriber.produce("abcdefbghi")
    subscriber.subscribe("attempts => 1")
    subscriber.wait_got("abcdefghi")
    assert cluster.sql('SELECT "offset", error_code FROM outbox.dead_records') == [(6, "23505")]


def test_a_call_that_hangs_is_ended(subscriber, cluster):
    subscriber.define("PERFORM pg_sleep(3600);")
    subscriber.produce("a")
    subscriber.subscribe("attempts => 1, timeout => '100 ms'")
    subscriber.wait("dead = 1")
    assert cluster.value("SELECT error_code FROM outbox.dead_records") == "57014"


@pytest.mark.parametrize("records", [pytest.param("1", id="shorter", marks=pytest.mark.release), pytest.param("12345", id="longer")])
def test_a_topic_that_was_made_anew_stops_it(subscriber, cluster, kafka, records):
    subscriber.produce("abc")
    subscriber.subscribe()
    subscriber.wait_got("abc")
    kafka.delete_topic(subscriber.topic)
    subscriber.wait("code = 'topic_missing'")
    cluster.stop()
    kafka.create_topic(subscriber.topic, partitions=1)
    subscriber.produce(records)
    cluster.start()
    subscriber.wait("state = 'stopped' AND code = 'topic_recreated'")
    subscriber.wait_alerts("subscription_stopped")
    cluster.sql("SELECT outbox.seek('s', 'earliest')")
    subscriber.wait_got("abc" + records)
    subscriber.wait("lag = 0")


@pytest.mark.release
def test_a_topic_that_stays_deleted_stops_it(subscriber, cluster, kafka):
    subscriber.produce("a")
    subscriber.subscribe()
    subscriber.wait_got("a")
    kafka.delete_topic(subscriber.topic)
    subscriber.wait("code IN ('topic_missing', 'topic_deleted')")
    cluster.sql("UPDATE outbox._subscription SET since = since - interval '1 min'")
    subscriber.wait("state = 'stopped' AND code = 'topic_deleted'")


@pytest.mark.release
@pytest.mark.parametrize("_turn", range(size(2, 4)))
def test_a_topic_that_is_made_anew_between_two_fetches_is_not_read_from_the_old_position(
    make_cluster, with_librdkafka, kafka, unique, _turn
):
    cluster = make_cluster(environment=with_librdkafka)
    subscriber = Subscriber(cluster, kafka, kafka.create_topic(unique, partitions=2))
    subscriber.produce("abc")
    subscriber.subscribe()
    subscriber.wait_got("abc")
    kafka.delete_topic(subscriber.topic)
    kafka.create_topic(subscriber.topic, partitions=2)
    subscriber.produce("12345")
    subscriber.wait("code = 'topic_recreated'")
    assert subscriber.got() == "abc"
    assert "changed id" not in cluster.log


def test_it_waits_for_a_topic_and_is_stopped_by_offsets_that_expired(cluster, kafka, unique):
    subscriber = Subscriber(cluster, kafka, unique)
    subscriber.subscribe("start => 'latest'")
    subscriber.wait("code = 'topic_missing'")
    kafka.create_topic(unique)
    subscriber.produce("a")
    subscriber.wait_got("a")
    cluster.sql("SELECT outbox.pause_subscription('s')")
    subscriber.produce("bcd")
    delete_records(kafka, unique, 0, 3)
    cluster.sql("SELECT outbox.resume_subscription('s')")
    subscriber.wait("code = 'offsets_expired' AND reason ~ 'offsets 1 to 2 of partition 0'")
    cluster.sql("SELECT outbox.seek('s', 'earliest', 0)")
    subscriber.wait_got("ad")


def test_it_waits_for_a_broker_without_a_transaction_or_a_snapshot(cluster, embedded):
    embedded.create_topic("t", 1)
    subscriber = Subscriber(cluster, embedded, "t")
    subscriber.subscribe()
    subscriber.produce("a")
    subscriber.wait_got("a")
    embedded.down()
    subscriber.wait("code = 'brokers_down'")
    no_snapshot = "SELECT xact_start IS NULL AND backend_xmin IS NULL FROM pg_stat_activity WHERE backend_type = 'outbox consumer'"
    wait_until(lambda: cluster.value(no_snapshot), 10)
