"""Failures by the ten thousands: what one costs does not grow with how many there are."""

import pytest
from harness import install_outbox, measured, size, wait_until

pytestmark = pytest.mark.release


def count(cluster, relation):
    return cluster.value(f"SELECT count(*) FROM outbox.{relation}")


def enqueue_many(cluster, topic, number, keys):
    query = "SELECT count(outbox.enqueue(%s, n::text, (n %% %s)::text)) FROM generate_series(1, %s::int) n"
    cluster.sql(query, [topic, keys, number])


@pytest.fixture
def embedded(make_embedded):
    kafka = make_embedded()
    kafka.topic_error("bad", "TOPIC_AUTHORIZATION_FAILED")
    kafka.create_topic("good", partitions=1)
    return kafka


# Looked for key by key among all that the topic has, they took more than a minute.
@pytest.mark.timed
def test_as_many_dead_letters_as_keys_that_block_them_are_made_in_seconds(cluster, embedded):
    install_outbox(cluster, embedded)
    cluster.sql("SELECT outbox.set_topic('bad', attempts => 1, order_on_failure => 'block_key')")
    keys = 50_000
    enqueue_many(cluster, "bad", 2 * keys, keys)
    wait_until(lambda: count(cluster, "dead_letters") == keys, keys / 400, lambda: count(cluster, "dead_letters"))
    assert cluster.value("SELECT count(*) FROM outbox.parked_messages WHERE waits_for IS NULL") == 0
    assert count(cluster, "parked_messages") == keys
    message = cluster.value("SELECT outbox.enqueue('good', 'x'::text)")
    assert cluster.value("SELECT outbox.wait_published(%s, '2 min')", [message])


# An archived segment has no index of single messages.
@pytest.mark.timed
def test_what_is_parked_of_an_archived_segment_goes_out_in_seconds(cluster, embedded):
    install_outbox(cluster, embedded)
    cluster.sql("SELECT outbox.set_topic('bad', attempts => 100000, backoff => '200 ms', backoff_cap => '1 s')")
    number = 100_000
    enqueue_many(cluster, "bad", number, 1000)
    wait_until(lambda: count(cluster, "parked_messages") == number, 60)
    cluster.sql("SELECT outbox.roll()")
    wait_until(lambda: cluster.value("SELECT state FROM outbox.segments ORDER BY segment LIMIT 1") == "archived", 60)
    embedded.topic_error("bad", "NO_ERROR")
    wait_until(lambda: count(cluster, "parked_messages") == 0, number / 5000, lambda: count(cluster, "parked_messages"))
    assert count(cluster, "dead_letters") == 0


# As much of it as is read ahead. A new topic may wait for the lookups of the missing ones.
@pytest.mark.parametrize("topics", size([1, pytest.param(3000, marks=pytest.mark.alone)], [1, 100, 3000, 10_000]))
@pytest.mark.timed
def test_a_good_message_behind_nothing_but_poison_arrives_in_seconds(topics, cluster, kafka, unique):
    install_outbox(cluster, kafka)
    good = kafka.create_topic(unique, partitions=1, config={"message.timestamp.type": "LogAppendTime"})
    cluster.sql("SELECT outbox.enqueue(%s, 'of another topic'::text)", [kafka.create_topic(f"{unique}_other", partitions=1)])
    assert cluster.value("SELECT outbox.drain('2 min')")
    number = 50_000
    poison = "SELECT count(outbox.enqueue(%s || n %% %s, 'x'::text, (n %% 7000)::text)) FROM generate_series(1, %s::int) n"
    with cluster.connect("postgres") as c:
        c.execute(poison, [f"{unique}.", topics, number])
        c.execute("SELECT outbox.enqueue(%s, 'good'::text)", [good])
        (committed,) = c.execute("SELECT clock_timestamp()").fetchone()
    (record,) = kafka.consume(good, until=1, timeout=30)
    took = record.timestamp / 1000 - committed.timestamp()
    measured("seconds until it arrives", took, below=2 + topics / 500)
    wait_until(lambda: count(cluster, "parked_messages") == number, 60)
    tried = "SELECT count(*) FROM outbox._held_topic WHERE attempts > 0 AND reason LIKE '%not created yet%'"
    wait_until(lambda: cluster.value(tried) == topics, 10 + topics / 200, lambda: cluster.value(tried))
    assert count(cluster, "dead_letters") == 0
    # The log names some of them and says that there are more.
    assert cluster.log.count("is parked and tried again, and so are those") == min(topics, 20)
    assert cluster.log.count("messages of more topics are parked") == (topics > 20)
