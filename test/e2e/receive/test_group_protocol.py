"""Kafka 4 has another protocol for consumer groups (KIP-848), which Debian 12's librdkafka does not speak."""

import concurrent.futures

import pytest
from harness import install_outbox, kafka_jars, wait_until

PREVIEW = {"group.coordinator.new.enable": "true", "group.coordinator.rebalance.protocols": "classic,consumer"}


@pytest.mark.release
@pytest.mark.kafka_versions
def test_a_group_of_the_new_consumer_protocol_is_watched(make_real_kafka, cluster):
    kafka = make_real_kafka(PREVIEW if kafka_jars.VERSION.startswith("3.") else {})
    install_outbox(cluster, kafka)
    topic = kafka.create_topic("orders", partitions=1)
    cluster.sql("SELECT outbox.watch_group(%s, 'billing')", [topic])
    cluster.sql("SELECT outbox.enqueue(%s, n) FROM generate_series(1, 3) AS n", [topic])
    settings = ["--consumer-property=group.protocol=consumer", "--consumer-property=auto.commit.interval.ms=100"]
    reading = ["--bootstrap-server", kafka.bootstrap, "--topic", topic, "--group", "billing", "--from-beginning", "--max-messages", 4]
    shown = "SELECT committed_offset, lag, last_error FROM outbox.consumer_groups"
    with concurrent.futures.ThreadPoolExecutor() as threads:
        member = threads.submit(kafka.tool, "org.apache.kafka.tools.consumer.ConsoleConsumer", *reading, *settings)
        wait_until(lambda: member.done() or cluster.sql(shown) == [(3, 0, None)], 90, lambda: cluster.sql(shown))
        wait_until(lambda: member.done() or cluster.value("SELECT every(state = 'delivered') FROM outbox.messages"), 30)
        cluster.sql("SELECT outbox.enqueue(%s, 'the last one')", [topic])
        member.result()
    wait_until(lambda: cluster.sql(shown) == [(4, 0, None)], 60, lambda: cluster.sql(shown))
    listing = ["--bootstrap-server", kafka.bootstrap, "--list", "--type", "consumer"]
    assert "billing" in kafka.tool("org.apache.kafka.tools.consumer.group.ConsumerGroupCommand", *listing)
