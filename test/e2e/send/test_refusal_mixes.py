"""Random mixes of good and bad records on a real Kafka: each message ends in exactly one place, and is on the topic once at most."""

import collections

import pytest
from harness import install_outbox, seeded, size, wait_until

pytestmark = pytest.mark.long

ENQUEUE = """SELECT count(outbox.enqueue(%s, rpad((n - 1)::text, bytes), key))
             FROM unnest(%s::text[], %s::int[]) WITH ORDINALITY m (key, bytes, n)"""


def mix(chance, limit, compacted):
    """(key, bytes, whether Kafka refuses it) of each message. No size is so close to the limit that the headers decide."""
    too_large, keyless, keys = chance.choice([0, 0.002, 0.03]), chance.choice([0, 0.002, 0.03]), chance.choice([1, 20, 500])
    messages = []
    for _ in range(chance.choice([30, 300, 1500])):
        key = None if chance.random() < keyless else f"k{chance.randrange(keys)}"
        large = chance.random() < too_large
        length = limit + chance.randrange(1, 5000) if large else chance.choice([10, 10, 10, 200, min(limit - 300, 5000)])
        messages.append((key, length, large or (compacted and key is None)))
    return messages


@pytest.mark.parametrize("check_limits", ["on", pytest.param("off", marks=pytest.mark.release)])
def test_nothing_is_lost_or_repeated_and_only_bad_records_are_dead(make_cluster, kafka, unique, check_limits):
    cluster = make_cluster({"outbox.check_topic_limits": check_limits})
    install_outbox(cluster, kafka)
    chance = seeded(f"mixes {check_limits}")
    for number in range(size(3, 50)):
        limit, compacted, strict = chance.choice([2000, 20_000, 300_000]), chance.random() < 0.5, chance.random() < 0.2
        config = {"max.message.bytes": limit, "cleanup.policy": "compact" if compacted else "delete"}
        topic = kafka.create_topic(f"{unique}-{number}", partitions=chance.choice([1, 2, 6]), config=config)
        cluster.sql("SELECT outbox.set_topic(%s, strict => %s, order_on_failure => 'until_dead')", [topic, strict])
        messages = mix(chance, limit, compacted)
        cluster.sql(ENQUEUE, [topic, [key for key, _, _ in messages], [length for _, length, _ in messages]])
        wait_until(lambda: not cluster.value("SELECT count(*) FROM outbox.messages WHERE state IN ('pending', 'parked')"), 300)

        dead = sorted(int(payload) for (payload,) in cluster.sql("SELECT payload FROM outbox.dead_letters WHERE topic = %s", [topic]))
        assert dead == [n for n, (_, _, bad) in enumerate(messages) if bad], topic
        records = kafka.read_all(topic)
        assert sorted(int(record.value) for record in records) == [n for n, (_, _, bad) in enumerate(messages) if not bad], topic
        by_key = collections.defaultdict(list)
        for record in records:
            if record.key:
                by_key[record.key].append(int(record.value))
        if any(numbers != sorted(numbers) for numbers in by_key.values()):
            assert check_limits == "off" and not strict, topic
            assert cluster.value("SELECT overtaken FROM outbox.topics WHERE topic = %s", [topic]) > 0, topic
