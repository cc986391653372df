"""A copy that looks like a restart or a failover from inside learns from Kafka that its original lives."""

import contextlib

import confluent_kafka
import psycopg
import pytest
from harness import install_outbox, segments, wait_until
from harness.distant_kafka import DistantKafka
from harness.load import drain
from harness.standbys import catch_up

pytestmark = pytest.mark.long

CODE = "SELECT code FROM outbox.workers WHERE worker = 1"
GROUP = 'SELECT "group" FROM outbox._heartbeat'
RECEIVE = "SELECT payload FROM outbox.receive('s', wait => %s)"
WAITED = "another server has just published"


@pytest.fixture
def topic(kafka, unique):
    return kafka.create_topic(unique, partitions=1)


@pytest.fixture
def original(make_cluster, kafka, topic):
    """It has published the message "first", and beats."""
    cluster = make_cluster({"outbox.wait_for_standbys": "off"})
    install_outbox(cluster, kafka)
    publish(cluster, topic, "first")
    wait_until(lambda: cluster.value(GROUP), 60)
    return cluster


def enqueue(cluster, topic, payload):
    cluster.sql("SELECT outbox.enqueue(%s, %s::text)", [topic, payload])


def publish(cluster, topic, payload):
    enqueue(cluster, topic, payload)
    drain(cluster)


def payloads(kafka, topic):
    return [record.value.decode() for record in kafka.read_all(topic)]


def wait_code(cluster, code, timeout=30):
    wait_until(lambda: cluster.value(CODE) == code, timeout, lambda: cluster.sql("TABLE outbox.workers"))


def promoted_beside(original, closing):
    standby = closing(original.standby())
    catch_up(original, standby)
    standby.promote()
    return standby


def test_a_standby_that_is_promoted_for_a_test_becomes_a_copy_and_neither_publishes_nor_hands_out(original, closing, kafka, topic):
    original.sql("SELECT outbox.subscribe_inbox('s', %s)", [topic])
    wait_until(lambda: original.value("SELECT count(*) FROM outbox.inbox"))
    original.sql("SELECT outbox.pause()")  # It beats all the same.
    test = promoted_beside(original, closing)
    assert test.sql(RECEIVE, ["0"]) == []
    test.sql("SELECT outbox.resume()")
    enqueue(test, topic, "test")
    wait_code(test, "other_server")
    assert test.sql(RECEIVE, ["1 s"]) == []
    wait_code(test, "copy", 120)
    assert "another server has gone on publishing" in test.log and "SELECT outbox.adopt()" in test.log
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="is in a copy"):
        test.sql(RECEIVE, ["0"])

    original.stop()
    wait_code(test.restart(), "copy")
    assert payloads(kafka, topic) == ["first"]
    assert test.value("SELECT outbox.adopt()") == 1
    drain(test)
    assert payloads(kafka, topic) == ["first", "test"]
    assert test.sql(RECEIVE, ["30 s"]) == [("first",)]


@pytest.mark.basic
@pytest.mark.versions
def test_adopt_ends_the_wait_and_the_adopted_copy_does_not_stop_its_original(original, closing, kafka, topic):
    test = promoted_beside(original, closing)
    enqueue(test, topic, "test")
    wait_code(test, "other_server")
    publish(original, topic, "second")
    assert payloads(kafka, topic) == ["first", "second"]
    assert test.value("SELECT outbox.adopt()") == 1
    drain(test)
    assert wait_until(lambda: test.value(GROUP)) != original.value(GROUP)
    publish(original.restart(), topic, "third")
    assert payloads(kafka, topic) == ["first", "second", "test", "third"]
    assert WAITED not in original.log


@pytest.mark.release
def test_a_copy_that_cannot_read_its_row_of_the_heartbeat_goes_on_waiting(original, closing, kafka, topic):
    test = promoted_beside(original, closing)
    enqueue(test, topic, "test")
    wait_code(test, "other_server")
    with segments.transaction(test, "LOCK outbox._heartbeat"):
        test.reload()
        wait_until(lambda: "lock timeout" in test.log)
    wait_code(test, "other_server")
    assert payloads(kafka, topic) == ["first"]


def test_a_disk_snapshot_waits_while_its_original_runs(original, closing, kafka, topic):
    snapshot = closing(original.base_backup())
    wait_code(snapshot, "copy")
    # A snapshot has the inodes of its original, which a test cannot arrange.
    snapshot.sql("""SET outbox.allow_data_loss = on;
                    UPDATE outbox._identity SET (timeline, place) = (SELECT timeline, place FROM outbox._this_identity())""")
    enqueue(snapshot.restart(), topic, "test")
    wait_code(snapshot, "other_server")
    assert payloads(kafka, topic) == ["first"]


@pytest.mark.release
def test_a_copy_that_is_not_enabled_does_not_take_the_place_of_an_original_that_is_down(original, closing, topic):
    test = closing(original.standby({"outbox.enabled": "off"}))
    original.stop()
    test.promote()
    wait_code(test, "disabled")
    publish(original.start(), topic, "second")
    assert WAITED not in original.log
    segments.configure(test, enabled="on")
    wait_code(test, "other_server")


@pytest.mark.versions
def test_a_restart_a_crash_and_a_switchover_do_not_wait(original, closing, kafka, topic):
    standby = closing(original.standby())
    publish(original.restart(), topic, "restarted")
    publish(original.restart("immediate"), topic, "crashed")
    catch_up(original, standby)
    original.stop()
    standby.promote()
    publish(standby, topic, "switched")
    assert payloads(kafka, topic) == ["first", "restarted", "crashed", "switched"]
    assert WAITED not in original.log + standby.log


@pytest.mark.parametrize("stops_late", [False, pytest.param(True, marks=pytest.mark.release)])
def test_a_failover_goes_on_once_the_old_primary_is_silent(original, closing, kafka, topic, stops_late):
    original.sql("SELECT outbox.subscribe_inbox('s', %s)", [topic])
    standby = closing(original.standby())
    if stops_late:
        standby.promote()
        wait_code(standby, "other_server")
    original.crash()
    if not stops_late:
        standby.promote()
    publish(standby, topic, "second")
    assert payloads(kafka, topic) == ["first", "second"]
    wait_until(lambda: standby.value("SELECT count(*) FROM outbox.inbox") == 2)
    assert standby.sql(RECEIVE, ["0"])


@pytest.mark.release
def test_while_kafka_cannot_be_asked_the_inbox_and_other_kafka_servers_go_on(cluster, embedded, kafka, topic):
    install_outbox(cluster, embedded)
    install_outbox(cluster, kafka, server="second")
    embedded.create_topic("orders", 1)
    cluster.sql("SELECT outbox.set_topic(%s, server => 'second'), outbox.subscribe_inbox('s', 'orders')", [topic])
    publish(cluster, "orders", "first")
    wait_until(lambda: cluster.value(GROUP) and cluster.value("SELECT count(*) FROM outbox.inbox"))
    embedded.down()
    assert cluster.restart().sql(RECEIVE, ["0"]) == [("first",)]
    enqueue(cluster, "orders", "second")
    enqueue(cluster, topic, "elsewhere")
    kafka.consume(topic, until=1)
    embedded.up()
    drain(cluster)
    assert payloads(embedded, "orders") == ["first", "second"]


@pytest.mark.release
def test_a_copy_that_gets_no_answer_for_a_minute_goes_on_but_leaves_the_group_to_its_original(cluster, embedded, closing):
    install_outbox(cluster, embedded)
    embedded.create_topic("orders", 1)
    publish(cluster, "orders", "first")
    group = wait_until(lambda: cluster.value(GROUP))
    embedded.inject("OffsetFetch", "COORDINATOR_LOAD_IN_PROGRESS", count=10_000)
    test = promoted_beside(cluster, closing)
    enqueue(test, "orders", "test")
    wait_until(lambda: test.value("SELECT reason ~ '^Kafka does not say whether another server' FROM outbox.workers WHERE worker = 1"))
    assert payloads(embedded, "orders") == ["first"]
    wait_until(lambda: len(payloads(embedded, "orders")) == 2, 120, interval=1)
    embedded.clear("OffsetFetch")
    assert wait_until(lambda: test.value(GROUP), 60) != group


def test_a_standby_that_knows_only_the_deleted_topic_of_the_heartbeat_finds_it_on_another(original, closing, kafka, topic):
    test = closing(original.standby())
    catch_up(original, test)
    test.stop()
    other = kafka.create_topic(f"{topic}.other", partitions=1)
    group = original.value(GROUP)
    kafka.delete_topic(topic, wait=True)
    publish(original, other, "second")
    wait_until(lambda: original.sql('SELECT "group", topic FROM outbox._heartbeat') == [(group, other)], 90)
    test.configure(primary_conninfo="")
    test.start().promote()
    enqueue(test, other, "test")
    wait_until(lambda: WAITED in test.log)
    publish(original.restart(), other, "third")
    assert payloads(kafka, other) == ["second", "third"] and WAITED not in original.log


def test_a_promoted_standby_without_the_kafka_of_its_heartbeat_waits_under_an_alert_until_it_is_adopted(original, closing, embedded, topic):
    original.sql("SELECT outbox.subscribe_inbox('s', %s), outbox.set_alert('worker_backing_off', after => '0')", [topic])
    wait_until(lambda: original.value("SELECT count(*) FROM outbox.inbox"))
    test = promoted_beside(original, closing)
    test.sql("DROP SERVER kafka CASCADE")
    assert test.restart().sql(RECEIVE, ["0"]) == []
    embedded.create_topic(topic, 1)
    install_outbox(test, embedded)
    enqueue(test, topic, "test")
    alert = "SELECT text FROM outbox.alerts WHERE subject = 'outbox worker 1' AND ended_at IS NULL AND text ~ 'this is another one'"
    assert wait_until(lambda: test.value(alert)).endswith("SELECT outbox.adopt()")
    assert test.sql(RECEIVE, ["0"]) == [] and payloads(embedded, topic) == []
    test.sql("SELECT outbox.adopt()")
    drain(test)
    assert payloads(embedded, topic) == ["test"] and test.sql(RECEIVE, ["0"]) == [("first",)]


def test_a_distant_kafka_takes_the_heartbeat_at_the_end_of_its_topic_and_answers_after_a_restart(cluster, kafka, topic):
    with DistantKafka(kafka, 0.6) as far:
        install_outbox(cluster, far)
        publish(cluster, topic, "first")
        group = wait_until(lambda: cluster.value(GROUP), 60)
        with contextlib.closing(confluent_kafka.Consumer({"bootstrap.servers": kafka.bootstrap, "group.id": group})) as monitor:
            assert monitor.committed([confluent_kafka.TopicPartition(topic, 0)], 60)[0].offset == 1
        publish(cluster.restart(), topic, "second")
        assert cluster.value(GROUP) == group and "without a heartbeat" not in cluster.log
