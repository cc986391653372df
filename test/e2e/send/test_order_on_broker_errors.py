"""Order of each key, by default, while produce requests of a real broker fail for the moment: leaders change, replicas are slow."""

import collections
import itertools
import time

import pytest
from confluent_kafka.admin import NewPartitions
from harness import install_outbox, seeded, size, wait_until
from harness.troubled_kafka import CUT, NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT, TroubledKafka

KINDS = [NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT, CUT]
KEYS = 97
TOGETHER = 10
MANY_BATCHES = {"batch.num.messages": 20, "retry.backoff.ms": 10, "reconnect.backoff.ms": 10}


def test_the_order_of_each_key_stays_while_requests_fail_for_the_moment(cluster, kafka, unique):
    count = size(5000, 100_000)  # at least 250 requests, of which the fixed seed lets nine fail
    topic = kafka.create_topic(unique, partitions=3)
    random = seeded("trouble")
    kinds = itertools.cycle(KINDS)
    asked = []

    def next_trouble(_topic, _partition):
        chance = 0.5 if len(asked) < 10 else 0.04  # a broker takes whatever batch comes first
        asked.append(next(kinds) if random.random() < chance else None)
        return asked[-1]

    with TroubledKafka(kafka, next_trouble) as troubled:
        install_outbox(cluster, troubled, options=MANY_BATCHES)
        with cluster.connect("postgres", autocommit=True) as c:
            for n in range(0, count, TOGETHER):  # else there is hardly ever more than one request on its way
                enqueue = "SELECT outbox.enqueue(%s, n::text, (n %% %s)::text) FROM generate_series(%s::int, %s) n"
                c.execute(enqueue, [topic, KEYS, n + 1, n + TOGETHER])
        assert cluster.value("SELECT outbox.drain('300 s')")
    records = kafka.read_all(topic)
    of_key = collections.defaultdict(dict)  # without repeats
    for record in records:
        of_key[record.key][int(record.value)] = None
    assert sum(map(len, of_key.values())) == count
    assert all(list(numbers) == sorted(numbers) for numbers in of_key.values())
    assert all(asked.count(kind) > 2 for kind in KINDS)


@pytest.mark.parametrize("what", ["the topic is created again", "partitions are added"])
@pytest.mark.release
def test_the_order_stays_when_the_leader_of_a_partition_that_is_new_comes_late(what, cluster, kafka, unique):
    topics = [kafka.create_topic(f"{unique}_{n}", partitions=1) for n in range(15)]
    failed = set()

    def next_trouble(topic, partition):
        if topic not in anew or partition < first_new or (topic, partition) in failed:
            return None
        failed.add((topic, partition))
        return NOT_LEADER_OR_FOLLOWER

    anew, first_new = set(), 0
    with TroubledKafka(kafka, next_trouble) as troubled:
        install_outbox(cluster, troubled, options={"topic.metadata.refresh.interval.ms": 500, "retry.backoff.ms": 10})
        cluster.sql("SELECT outbox.enqueue(t, '0', t) FROM unnest(%s::text[]) t", [topics])
        assert cluster.value("SELECT outbox.drain('2 min')")
        if what == "partitions are added":
            first_new = 1
            for topic in topics:
                kafka.admin.create_partitions([NewPartitions(topic, 8)])[topic].result()
        else:
            for topic in topics:
                kafka.delete_topic(topic)
            wait_until(lambda: not set(topics) & set(kafka.admin.list_topics(timeout=5).topics), 30)
            for topic in topics:
                kafka.create_topic(topic, partitions=1)
        anew.update(topics)
        with cluster.connect("postgres", autocommit=True) as c:
            until = time.monotonic() + 2
            for n in itertools.count(1):
                c.execute("SELECT outbox.enqueue(t, %s, t) FROM unnest(%s::text[]) t", [str(n), topics])
                if time.monotonic() > until and len(failed) > 5:  # librdkafka has heard of it
                    break
        assert cluster.value("SELECT outbox.drain('2 min')")
    assert len(failed) > 5
    for topic in topics:
        numbers = [int(r.value) for r in sorted(kafka.read_all(topic), key=lambda r: (r.partition, r.offset))]
        assert list(dict.fromkeys(numbers)) == sorted(set(numbers)), topic
