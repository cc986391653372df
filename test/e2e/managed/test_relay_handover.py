"""A relay that stops cleanly hands its sources over, and one whose address leads elsewhere follows it."""

import pytest
from harness.load import Load, check
from harness.source import WITHOUT_LIBRARY, Source
from harness.wire import Wire

from .numbered import enqueue, numbers, pass_a_message

# No test waits for this lease to run out, so a relay that takes over has been handed the source.
LONG_LEASE = {"outbox.source_timeout": "10min"}
IS_HANDED_OVER = "SELECT count(*) = 1 FROM outbox._handover"


def test_the_next_relay_goes_on_at_once_after_a_clean_stop_and_repeats_nothing(source, new_relay, kafka, unique):
    topic = kafka.create_topic(unique, 3)
    first = new_relay(LONG_LEASE).add(source, keeps_rules=True).wait_source("state = 'running'")
    second = new_relay(LONG_LEASE).add(source, keeps_rules=True).wait_source("state = 'waiting'")
    with Load(source.cluster, topic, source.dbname, writers=2, pause_s=0.01) as load:
        load.wait_for_more(20)
    source.wait_empty()
    first.call("pause_topic('just_before_the_stop')")
    first.cluster.stop()
    with Load(source.cluster, topic, source.dbname, name="after", writers=2, pause_s=0.01) as after:
        after.wait_for_more(20)
    source.wait_empty()
    records = kafka.read_all(topic)
    check(load, [record for record in records if record.key.startswith(b"load")])
    check(after, [record for record in records if record.key.startswith(b"after")])
    assert second.value("SELECT pause FROM outbox.topics") == "just_before_the_stop"

    second.throw_away()  # The handover was for one relay only.
    new_relay().add(source, keeps_rules=True).wait_source("reason ~ 'when the last relay has stopped sending'")
    assert source.value(IS_HANDED_OVER) is False


def test_a_stop_settles_what_kafka_has_and_a_relay_without_saved_rules_goes_on_at_once(source, new_relay, kafka, orders, healthy):
    relay = new_relay(LONG_LEASE).add(source, rules=f"SELECT outbox.pause_topic('{orders}')")
    enqueue(source, orders, 1, 100)
    relay.wait_parked(100).call("resume_topic(%s)", orders)
    kafka.consume(orders, until=100)
    relay.cluster.stop()
    assert (source.value("SELECT waiting FROM outbox.backlog"), source.value(IS_HANDED_OVER)) == (0, True)
    new_relay(LONG_LEASE).add(source)
    enqueue(source, healthy, 1)
    source.wait_empty()


def test_a_relay_keeps_its_lease_if_kafka_has_not_answered(source, new_relay, embedded):
    embedded.create_topic("t", 1)
    relay = new_relay(LONG_LEASE, embedded).add(source)
    enqueue(source, "t", 1)
    source.wait_empty()
    embedded.delay(600_000)
    enqueue(source, "t", 2)
    relay.wait("SELECT count(*) = 1 FROM outbox.messages WHERE state = 'pending'")
    relay.call("wait_published(message_id, '300 ms') FROM outbox.messages WHERE state = 'pending'")
    relay.cluster.stop()
    assert (source.value("SELECT waiting FROM outbox.backlog"), source.value(IS_HANDED_OVER)) == (1, False)


@pytest.mark.release
def test_an_idle_relay_follows_a_proxy_to_a_restored_database(source, make_cluster, new_relay, kafka, orders, healthy):
    restored = Source(make_cluster(WITHOUT_LIBRARY))
    with Wire(source.cluster) as proxy:
        new_relay({"outbox.source_timeout": "1s"}).add(source, conninfo=f"{source.conninfo} port={proxy.port}")
        pass_a_message(source, kafka, healthy)
        proxy.lead_to(restored.cluster)
        enqueue(restored, orders, 1)
        restored.wait_empty()
    assert numbers(kafka, orders) == [1]
