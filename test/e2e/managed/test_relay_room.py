"""What does not fit on the relay stays at the source, the other topics go on, and each key keeps its order."""

import pytest
from harness import segments, wait_until

from .numbered import enqueue, numbers, pass_a_message

LIMIT = {"outbox.source_parked_limit": "200kB"}
PARKED = "SELECT count(*) FROM outbox.parked_messages"
WIDTH, PORTION = 1000, 200  # One portion exceeds the limit.


def fill(relay, source, kafka, topic, healthy):
    """The first portion is parked, and two more stay at the source."""
    enqueue(source, topic, 1, PORTION, WIDTH)
    relay.wait_parked(PORTION)
    for _ in range(2):  # The relay has read the cursors when the source has deleted a later message.
        pass_a_message(source, kafka, healthy)
        source.wait_backlog(f"waiting = {PORTION}")
    enqueue(source, topic, PORTION + 1, 3 * PORTION, WIDTH)
    pass_a_message(source, kafka, healthy)
    assert relay.value(PARKED) == PORTION


def assert_all_in_order(kafka, topic, last):
    found = numbers(kafka, topic)
    assert sorted(found) == list(range(1, last + 1))
    assert all(of_key == sorted(of_key) for of_key in ([n for n in found if n % 7 == key] for key in range(7)))


def test_a_paused_topic_stays_at_the_source_and_all_of_it_arrives_after_the_resume(source, new_relay, kafka, orders, healthy):
    relay = new_relay(LIMIT).add(source, rules=f"SELECT outbox.pause_topic('{orders}')")
    with source.connect() as late:
        late.execute("SELECT outbox.enqueue(%s, %s, 'a key of its own')", [orders, str(3 * PORTION + 1)])
        fill(relay, source, kafka, orders, healthy)
    pass_a_message(source, kafka, healthy)
    assert f'"{orders}"' in relay.alert("relay_full")
    assert relay.value(PARKED) == PORTION
    relay.call("resume_topic(%s)", orders)
    source.wait_empty()
    found = numbers(kafka, orders)
    found.remove(3 * PORTION + 1)
    assert found == list(range(1, 3 * PORTION + 1))
    relay.wait_no_alert("relay_full").wait_source("code IS NULL")


@pytest.mark.release
def test_parked_messages_that_were_published_while_their_source_was_away_are_not_fetched_again(source, new_relay, kafka, orders):
    settings = {"outbox.retention": 0, "outbox.check_after_crash": "off"}  # The check would find them in Kafka.
    relay = new_relay(settings).add(source, rules=f"SELECT outbox.pause_topic('{orders}')")
    enqueue(source, orders, 1, 10)
    relay.wait_parked(10)
    source.cluster.stop()
    relay.call("resume_topic(%s)", orders)
    relay.wait_parked(0)
    relay.wait("SELECT min(segment) = %s FROM outbox._segment", [segments.roll(relay.cluster)])
    source.cluster.start()
    source.wait_empty()
    assert_all_in_order(kafka, orders, 10)


def test_a_topic_that_kafka_lacks_waits_and_one_with_a_dead_letter_goes_on(source, new_relay, kafka, healthy, unique):
    relay = new_relay(LIMIT).add(
        source, rules="SELECT outbox.set_topic('*', attempts => 1000000, backoff => '100 ms', backoff_cap => '200 ms')"
    )
    relay.call("set_topic(%s, max_message_bytes => 100, order_on_failure => 'until_dead')", healthy)
    enqueue(source, healthy, 0, width=6000)  # It takes 3 % of the room.
    source.wait_backlog("dead = 1")
    fill(relay, source, kafka, unique, healthy)
    kafka.create_topic(unique, 3)
    source.wait_backlog("waiting = 0")
    assert_all_in_order(kafka, unique, 3 * PORTION)


@pytest.mark.release
def test_a_withdrawal_warns_until_nothing_is_left_and_discarded_letters_leave_the_disk(source, new_relay, kafka, orders, healthy):
    settings = LIMIT | {"outbox.retention": 0, "outbox.segment_max_age": "1s"}
    relay = new_relay(settings).add(source, rules=f"SELECT outbox.pause_topic('{orders}')")
    fill(relay, source, kafka, orders, healthy)
    withdrawn = relay.call("withdraw_all(%s, 'bad deploy')", orders)
    assert (withdrawn, relay.warnings) == (PORTION, [f'more messages of topic "{orders}" wait at source "shop", and were not withdrawn'])

    def follow_the_hint():
        relay.call("discard_all(%s, 'bad deploy')", orders)
        relay.call("withdraw_all(%s, 'bad deploy')", orders)
        return not any("were not withdrawn" in warning for warning in relay.warnings)

    wait_until(follow_the_hint)
    relay.call("resume_topic(%s), outbox.discard_all(%s, 'bad deploy')", orders, orders)
    source.wait_empty()
    assert numbers(kafka, orders) == []
    pass_a_message(source, kafka, healthy)
    relay.wait("SELECT count(*) = 0 FROM outbox.settled_dead_letters")


@pytest.mark.release
def test_a_higher_limit_brings_the_rest_and_counts_no_message_twice(source, new_relay, kafka, orders, healthy):
    relay = new_relay(LIMIT).add(source, rules=f"SELECT outbox.pause_topic('{orders}')")
    with source.connect() as late:  # Its id is below those that are parked, so the release brings them again.
        late.execute("SELECT outbox.enqueue(%s, '0')", [orders])
        fill(relay, source, kafka, orders, healthy)
    pass_a_message(source, kafka, healthy)
    relay.cluster.configure(**{"outbox.source_parked_limit": 0})
    relay.cluster.reload()
    relay.wait_parked(3 * PORTION + 1).wait_no_alert("relay_full").wait_source(f"pending = {3 * PORTION + 1}")


@pytest.mark.soak("size", of="test_a_paused_topic_stays_at_the_source_and_all_of_it_arrives_after_the_resume")
@pytest.mark.long
def test_a_million_parked_messages_hold_up_only_their_topic(source, new_relay, kafka, orders, healthy):
    relay, total = new_relay({"outbox.source_timeout": "60s"}).add(source, rules=f"SELECT outbox.pause_topic('{orders}')"), 1_200_000
    enqueue(source, orders, 1, total)
    wait_until(lambda: relay.value("SELECT code = 'topics_held' FROM outbox.sources"), 600)
    pass_a_message(source, kafka, healthy)
    assert 1_000_000 - 60_000 <= relay.value("SELECT pending FROM outbox.sources") < 1_100_000
    relay.call("resume_topic(%s)", orders)
    source.wait_empty(timeout=600)
    assert_all_in_order(kafka, orders, total)
