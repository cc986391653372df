"""The states beyond published: delivered to watched groups, acked by consumers."""

import contextlib
import uuid

import confluent_kafka
import pytest
from harness import install_outbox, wait_until
from harness.subscriber import produce

STATES = """
SELECT m.state, (outbox.get_message(m.message_id)).state, (outbox.explain(m.message_id)).state, outbox.wait_published(m.message_id)
FROM outbox.messages m ORDER BY m.payload
"""


def wait_states(cluster, *states):
    wait_until(lambda: cluster.sql(STATES) == [(state, state, state, True) for state in states], 10, lambda: cluster.sql(STATES))


def commit(kafka, group, topic, offsets):
    consumer = confluent_kafka.Consumer({"bootstrap.servers": kafka.bootstrap, "group.id": group})
    places = [confluent_kafka.TopicPartition(topic, *place) for place in offsets.items()]

    def has_a_coordinator():
        with contextlib.suppress(confluent_kafka.KafkaException):
            return consumer.commit(offsets=places, asynchronous=False)

    wait_until(has_a_coordinator, 30)
    consumer.close()


@pytest.mark.basic
def test_a_message_is_delivered_to_all_groups_and_then_acked_by_all_consumers(cluster, kafka, unique):
    topic, acks = kafka.create_topic(unique, partitions=1), kafka.create_topic(f"{unique}.acks", partitions=1)
    install_outbox(cluster, kafka)
    first, second = f"{unique}.1", f"{unique}.2"
    for name in (first, second):
        cluster.sql("SELECT outbox.watch_group(%(t)s, %(n)s), outbox.expect_ack(%(t)s, %(n)s)", {"t": topic, "n": name})
    cluster.sql("SELECT outbox.set_ack_topic(%s, attempts => 1)", [acks])
    ids = [cluster.value("SELECT outbox.enqueue(%s, %s)", [topic, payload]) for payload in "abc"]
    deliveries = "SELECT consumer, state, result FROM outbox.deliveries(%s)"
    commit(kafka, first, topic, {0: 3})
    wait_until(lambda: cluster.sql(deliveries, ids[:1]) == [(first, "delivered", None), (second, "waiting", None)], 10)
    wait_states(cluster, "published", "published", "published")
    commit(kafka, second, topic, {0: 2})
    assert cluster.value("SELECT outbox.ack(%s, %s)", [ids[0], first])
    wait_states(cluster, "delivered", "delivered", "published")
    for key in (str(uuid.uuid4()), b"\xff"):
        produce(kafka, acks, ["no JSON"], key=key)
    produce(kafka, acks, ["no JSON", '{"paid": 1}', '{"paid": 2}'], key=str(ids[0]), headers={"consumer": second})
    wait_until(lambda: cluster.sql("SELECT consumed, dead FROM outbox.subscriptions") == [(4, 1)], 10)
    wait_states(cluster, "acked", "delivered", "published")
    assert cluster.sql(deliveries, ids[:1]) == [(first, "acked", None), (second, "acked", {"paid": 1})]
    assert cluster.value("SELECT value FROM outbox.metrics WHERE name = 'outbox_acks_ignored_total'") >= 2
    assert cluster.value("SELECT outbox.replay(%s, '-infinity', 'infinity')", [topic]) == 3
    cluster.psql("ALTER SYSTEM SET outbox.retention = 0; SELECT pg_reload_conf(); SELECT outbox.roll()")
    wait_until(lambda: not cluster.sql("TABLE outbox._ack"), 30, "acknowledgements go with their segment")


@pytest.mark.release
def test_a_late_acknowledgement_is_an_alert_also_for_a_message_that_was_committed_late(subscriber, cluster):
    cluster.sql("SELECT outbox.expect_ack(%s, 'payment', '1 ms')", [subscriber.topic])
    enqueue, ack = f"SELECT outbox.enqueue('{subscriber.topic}', 'p')", "SELECT outbox.ack(%s, 'payment')"
    with cluster.connect() as slow:
        (early,) = slow.execute(enqueue).fetchone()
        later = cluster.value(enqueue)
        subscriber.wait_alerts("ack_late")
        cluster.sql(ack, [later])
        subscriber.wait_alerts()
    subscriber.wait_alerts("ack_late")
    assert cluster.value("SELECT oldest_unacked FROM outbox.expected_acks") == early
    cluster.sql(ack, [early])
    subscriber.wait_alerts()
    wait_until(lambda: cluster.value("SELECT from_id FROM outbox._expected_ack") == 3, 10, "the walk leaves both behind")


@pytest.mark.release
def test_the_lag_is_what_kafkas_own_tool_says(cluster, own_kafka):
    topic = own_kafka.create_topic("t", partitions=2)
    install_outbox(cluster, own_kafka)
    cluster.sql("SELECT outbox.watch_group('t', g) FROM unnest('{fast,slow,still}'::text[]) g")
    ours = 'SELECT "group", topic, partition, committed_offset, end_offset, lag FROM outbox.consumer_groups ORDER BY 1, 3'
    for end in (100, 200):
        for partition in (0, 1):
            produce(own_kafka, topic, range(100), partition=partition)
        for group, offsets in {"fast": {0: end, 1: end}, "slow": {0: end // 2, 1: end // 4}, "still": {0: 7, 1: 0}}.items():
            commit(own_kafka, group, topic, offsets)
        tool = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"
        said = own_kafka.tool(tool, "--bootstrap-server", own_kafka.bootstrap, "--describe", "--all-groups", "--timeout", 120_000)
        theirs = sorted((*row[:2], *map(int, row[2:6])) for row in map(str.split, said.splitlines()) if row[1:2] == [topic])
        assert len(theirs) == 6, said
        wait_until(lambda theirs=theirs: cluster.sql(ours) == theirs, 10, lambda: cluster.sql(ours))
