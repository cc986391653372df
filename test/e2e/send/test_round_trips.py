"""What costs a round trip for each message is slow with a broker that is far away. Requests are counted, not timed."""

import random

import pytest
from harness import install_outbox, size, wait_until
from harness.troubled_kafka import TroubledKafka

pytestmark = pytest.mark.long

MESSAGES = 3000
REPEATED = "SELECT value FROM outbox.metrics WHERE name = 'outbox_messages_repeated_total'"


def publish(cluster, kafka, topic, payload="i", key="'k'", options=None):
    """How many produce requests it took."""
    requests = []
    with TroubledKafka(kafka, lambda *place: requests.append(place)) as counted:
        install_outbox(cluster, counted, options=options)
        cluster.sql(f"SELECT count(outbox.enqueue('{topic}', {payload}, {key})) FROM generate_series(1, {MESSAGES}) i")
        assert cluster.value("SELECT outbox.drain('5 min')")
    return len(requests)


def enqueue_sized(cluster, topic, messages):
    """`messages`: (key, size). Payloads are numbered from 0. Returns when each is published, parked or dead."""
    cluster.sql(
        "SELECT count(outbox.enqueue(%s, rpad((n - 1)::text, size), key))"
        " FROM unnest(%s::text[], %s::int[]) WITH ORDINALITY m (key, size, n)",
        [topic, [key for key, _ in messages], [size for _, size in messages]],
    )
    wait_until(lambda: not cluster.value("SELECT count(*) FROM outbox.messages WHERE state = 'pending'"))


def numbers_by_key(kafka, topic):
    numbers = {}
    for record in kafka.read_all(topic):
        numbers.setdefault(record.key.decode(), []).append(int(record.value))
    return numbers


def numbers_on(kafka, topic):
    return [int(record.value.split()[0]) for record in kafka.read_all(topic)]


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
    assert publish(cluster, kafka, topic, payload, "CASE WHEN i = 1500 THEN 'bad' ELSE 'k' END", {"compression.codec": "gzip"}) < 500
    assert sorted(numbers_on(kafka, topic)) == [n for n in range(1, MESSAGES + 1) if n != 1500]


@pytest.mark.parametrize(
    ("partitions", "order", "strict"),
    [(6, "block_key", False), pytest.param(6, "until_dead", True, marks=pytest.mark.release), *size([], [(1, "until_dead", False)])],
)
def test_after_one_refusal_keys_keep_their_order_through_many_more(make_cluster, kafka, unique, partitions, order, strict):
    cluster = make_cluster({"outbox.check_topic_limits": "off"})
    topic = kafka.create_topic(unique, partitions=partitions, config={"cleanup.policy": "compact", "max.message.bytes": 20_000})
    install_outbox(cluster, kafka, options={"batch.size": 16_000})
    cluster.sql("SELECT outbox.set_topic(%s, order_on_failure => %s, strict => %s)", [topic, order, strict])
    for key, size in (("first", 30_000), (None, 10)):
        enqueue_sized(cluster, topic, [(key, size)])

    chance = random.Random(1)
    sizes = [10] * 49 + [30_000]
    messages = [(f"k{chance.randrange(200)}" if chance.random() > 0.01 else None, chance.choice(sizes)) for _ in range(MESSAGES)]
    enqueue_sized(cluster, topic, messages)
    published, dead, blocked = {}, 0, set()
    for n, (key, size) in enumerate(messages):
        if key and key in blocked and order == "block_key":
            continue
        if key and size == 10:
            published.setdefault(key, []).append(n)
        else:
            dead += 1
            blocked.add(key)
    assert numbers_by_key(kafka, topic) == published
    assert cluster.value("SELECT count(*) FROM outbox.dead_letters") == 2 + dead


@pytest.mark.parametrize("partitions", size([6], [1, 6]))
def test_records_like_a_refused_one_are_published_in_order_if_kafka_takes_them(make_cluster, kafka, unique, partitions):
    cluster = make_cluster({"outbox.check_topic_limits": "off"})
    topic = kafka.create_topic(unique, partitions=partitions, config={"max.message.bytes": 20_000})
    install_outbox(cluster, kafka, options={"batch.size": 16_000, "compression.codec": "gzip"})
    cluster.sql("SELECT outbox.enqueue(%s, %s, 'noise')", [topic, random.Random(1).randbytes(30_000)])
    assert cluster.value("SELECT outbox.drain('5 min')")
    enqueue_sized(cluster, topic, [(f"k{n % 30}", 40_000 if n % 101 == 50 else 10) for n in range(MESSAGES)])
    assert cluster.value("SELECT count(*) FROM outbox.dead_letters") == 1
    assert numbers_by_key(kafka, topic) == {f"k{key}": [*range(key, MESSAGES, 30)] for key in range(30)}
    assert partitions > 1 or numbers_on(kafka, topic) == [*range(MESSAGES)]


@pytest.mark.parametrize("limit", size([2000], [900_000, 8000, 2000]))
def test_a_topic_with_a_small_limit_gets_batches_that_fit(cluster, kafka, unique, limit):
    topic = kafka.create_topic(unique, partitions=1, config={"max.message.bytes": limit})
    assert publish(cluster, kafka, topic) < 300
    assert numbers_on(kafka, topic) == [*range(1, MESSAGES + 1)]
    assert cluster.value(REPEATED) == 0


@pytest.mark.release
def test_batches_come_to_fit_a_limit_that_is_not_read(make_cluster, kafka, unique):
    cluster = make_cluster({"outbox.check_topic_limits": "off"})
    topic = kafka.create_topic(unique, partitions=1, config={"max.message.bytes": 20_000})
    install_outbox(cluster, kafka, options={"linger.ms": 200})  # full batches
    enqueue_sized(cluster, topic, [("first", 200)] * MESSAGES)
    before = cluster.value(REPEATED)
    enqueue_sized(cluster, topic, [("second", 200)] * MESSAGES)
    assert cluster.value(REPEATED) == before > 0
    assert "has refused a batch as too large" in cluster.log
    numbers = numbers_by_key(kafka, topic)
    assert sorted(numbers["first"]) == numbers["second"] == [*range(MESSAGES)]


@pytest.mark.release
@pytest.mark.parametrize(("limit", "sizes"), [(100_000, range(52_000, 62_000, 700)), (3000, [30] * 80)])
def test_a_guessed_limit_lets_no_short_batch_pass_a_full_one(make_cluster, kafka, unique, limit, sizes):
    cluster = make_cluster({"outbox.check_topic_limits": "off"})
    topic = kafka.create_topic(unique, partitions=1, config={"max.message.bytes": limit})
    install_outbox(cluster, kafka, options={"linger.ms": 200})
    for key in "abcd":
        enqueue_sized(cluster, topic, [(key, size) for size in sizes])
    numbers = numbers_by_key(kafka, topic)
    assert sorted(numbers["a"]) == numbers["b"] == numbers["c"] == numbers["d"] == [*range(len(sizes))]


@pytest.mark.parametrize(("is_slow", "fast"), [("i %% 3 = 0", 100_000), ("i %% 10 <> 1", 15_000)])
@pytest.mark.release
def test_messages_for_other_brokers_pass_those_for_a_slow_one(make_cluster, make_embedded, is_slow, fast):
    cluster = make_cluster({"outbox.topic_stall_timeout": "1h"})
    kafka = make_embedded(brokers=2, topics={"slow": 1, "fast": 1})
    kafka.set_leader("fast", 0, 1)
    kafka.set_leader("slow", 0, 2)
    install_outbox(cluster, kafka)
    enqueue = f"SELECT count(outbox.enqueue(CASE WHEN {is_slow} THEN 'slow' ELSE 'fast' END, i, 'k')) FROM generate_series(1, %s) i"
    cluster.sql(enqueue, [3])
    assert cluster.value("SELECT outbox.drain()")
    kafka.down(2)
    cluster.sql(enqueue, [150_000])
    wait_until(lambda: cluster.value("SELECT published FROM outbox.lanes") == 3 + fast, 30, lambda: cluster.sql("TABLE outbox.lanes"))
    kafka.up(2)
    assert cluster.value("SELECT outbox.drain('5 min')")
    assert cluster.value("SELECT published FROM outbox.lanes") == 3 + 150_000
