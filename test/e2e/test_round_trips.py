"""What costs a round trip for each message is slow with a broker that is far away. Requests are counted, not timed."""

import pytest
from harness import install_outbox, wait_until
from harness.troubled_kafka import TroubledKafka

MESSAGES = 3000


def publish(cluster, kafka, topic, payload="i", key="'k'", options=None):
    """How many produce requests it took."""
    requests = []
    with TroubledKafka(kafka, lambda *place: requests.append(place)) as counted:
        install_outbox(cluster, counted, options=options)
        cluster.sql(f"SELECT count(outbox.enqueue('{topic}', {payload}, {key})) FROM generate_series(1, {MESSAGES}) i")
        assert cluster.value("SELECT outbox.drain('5 min')")
    return len(requests)


def numbers_on(kafka, topic):
    return [int(record.value.split()[0]) for record in kafka.read_all(topic)]


@pytest.mark.twice
def test_a_record_that_kafka_refuses_is_found_in_few_requests(make_cluster, kafka, unique):
    cluster = make_cluster({"outbox.check_topic_limits": "off"})
    topic = kafka.create_topic(unique, partitions=1, config={"cleanup.policy": "compact"})
    assert publish(cluster, kafka, topic, key="CASE WHEN i <> 1500 THEN 'k' END") < 200
    assert cluster.sql("SELECT payload FROM outbox.dead_letters") == [("1500",)]
    assert sorted(numbers_on(kafka, topic)) == [n for n in range(1, MESSAGES + 1) if n != 1500]


def test_it_is_found_by_halving_where_others_look_more_likely(make_cluster, kafka, unique):
    cluster = make_cluster({"outbox.check_topic_limits": "off"})
    topic = kafka.create_topic(unique, partitions=1, config={"max.message.bytes": 4000})
    noise = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 300) n)"  # cannot be compressed, unlike the larger ones
    payload = f"i || ' ' || CASE WHEN i = 1500 THEN {noise} WHEN i % 100 = 1 THEN repeat('x', 10000) ELSE '' END"
    assert publish(cluster, kafka, topic, payload, options={"compression.codec": "gzip"}) < 500
    assert sorted(numbers_on(kafka, topic)) == [n for n in range(1, MESSAGES + 1) if n != 1500]


@pytest.mark.parametrize("limit", [900_000, 8000, 2000])
def test_a_topic_with_a_small_limit_gets_batches_that_fit(cluster, kafka, unique, limit):
    topic = kafka.create_topic(unique, partitions=1, config={"max.message.bytes": limit})
    assert publish(cluster, kafka, topic) < 300
    assert numbers_on(kafka, topic) == [*range(1, MESSAGES + 1)]
    assert cluster.value("SELECT value FROM outbox.metrics WHERE name = 'outbox_messages_repeated_total'") == 0


def test_messages_for_other_brokers_pass_those_for_a_slow_one(make_cluster, make_embedded):
    cluster = make_cluster({"outbox.topic_stall_timeout": "1h"})
    kafka = make_embedded(brokers=2, topics={"slow": 1, "fast": 1})
    kafka.set_leader("fast", 0, 1)
    kafka.set_leader("slow", 0, 2)
    install_outbox(cluster, kafka)
    enqueue = "SELECT count(outbox.enqueue(CASE WHEN i %% 3 = 0 THEN 'slow' ELSE 'fast' END, i, 'k')) FROM generate_series(1, %s) i"
    cluster.sql(enqueue, [3])
    assert cluster.value("SELECT outbox.drain()")
    kafka.down(2)
    cluster.sql(enqueue, [150_000])
    wait_until(lambda: cluster.value("SELECT published FROM outbox.lanes") == 3 + 100_000, 30, lambda: cluster.sql("TABLE outbox.lanes"))
    kafka.up(2)
    assert cluster.value("SELECT outbox.drain('5 min')")
    assert cluster.value("SELECT published FROM outbox.lanes") == 3 + 150_000
