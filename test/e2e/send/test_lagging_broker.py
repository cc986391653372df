"""A broker that has just started, or is busy, calls a topic unknown although it exists."""

import pytest
from harness import install_outbox, wait_until
from harness.load import drain
from harness.troubled_kafka import LaggingKafka

pytestmark = pytest.mark.release


@pytest.fixture
def lagging(kafka, unique, closing):
    return closing(LaggingKafka(kafka, kafka.create_topic(unique, partitions=1)))


@pytest.fixture
def cluster(make_cluster, with_librdkafka, lagging, unique):
    """It has published the row 1 of a captured table."""
    cluster = make_cluster(environment=with_librdkafka)
    # A current librdkafka does not believe such a broker for the time of propagation.
    install_outbox(cluster, lagging, options={"topic.metadata.refresh.interval.ms": 300, "topic.metadata.propagation.max.ms": 1})
    cluster.sql(f"CREATE TABLE t (id integer PRIMARY KEY); SELECT outbox.capture('t', '{unique}'); INSERT INTO t VALUES (1)")
    cluster.sql("SELECT outbox.set_topic(%s, backoff => '1 day', backoff_cap => '1 day')", [unique])  # The test asks for attempts.
    drain(cluster)
    return cluster


def hide_from(lagging, *clients):
    """Returns when the producer has heard of it."""
    lagging.hidden_from = clients
    enough = lagging.asked["producers"] + 3
    wait_until(lambda: lagging.asked["producers"] >= enough)


@pytest.mark.parametrize("clients", [("producers",), ("producers", "others")], ids="+".join)
def test_a_topic_that_one_broker_does_not_know_is_not_taken_for_deleted(cluster, lagging, kafka, unique, clients):
    hide_from(lagging, *clients)
    cluster.sql("INSERT INTO t VALUES (2)")
    reason = wait_until(lambda: cluster.value("SELECT min(last_error) FROM outbox.topics WHERE parked > 0"))
    hide_from(lagging)
    cluster.sql("UPDATE outbox.parked_messages SET next_attempt_at = now()")
    wait_until(lambda: not cluster.sql("TABLE outbox._held_topic"))
    assert cluster.value("SELECT problem FROM outbox.captures") is None
    assert "exists, but a broker does not know it" in reason
    assert [record.key for record in kafka.read_all(unique)] == [b"1", b"2"]
