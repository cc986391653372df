"""What a consumer process takes from its server under a backlog, and that all of the backlog arrives."""

import pathlib
import re
import resource
import time

import confluent_kafka
import pytest
from harness import install_outbox, measured, size, wait_until
from harness.distant_kafka import DistantKafka
from harness.subscriber import ARGUMENTS, Subscriber, produce

MEASURES_MEMORY = True
NOTHING = f"CREATE FUNCTION nothing({ARGUMENTS}) RETURNS void LANGUAGE plpgsql AS 'BEGIN END'"
STATES = "SELECT state, code, count(*), sum(consumed) FROM outbox.subscriptions GROUP BY 1, 2"


def of_consumer(cluster, file):
    (process,) = wait_until(lambda: cluster.backends("outbox consumer"))
    return pathlib.Path(f"/proc/{process['pid']}/{file}").read_text()


def megabytes_to_consume(cluster, kafka, topic, subscriptions, records, when_up_to_date=None):
    install_outbox(cluster, kafka)
    cluster.sql(NOTHING)
    cluster.sql("SELECT outbox.subscribe(n::text, %s, 'nothing') FROM generate_series(1, %s) n", [topic, subscriptions])
    if when_up_to_date:
        wait_until(lambda: cluster.value("SELECT every(consumed = 1) FROM outbox.subscriptions"), 60)
        when_up_to_date()
    done = "SELECT every(consumed = %s) FROM outbox.subscriptions"
    wait_until(lambda: cluster.value(done, [records]), 300, lambda: cluster.sql(STATES), interval=0.5)
    peak = int(re.search(r"VmHWM:\s*(\d+)", of_consumer(cluster, "status"))[1]) / 1000
    print(f"{peak:.0f} MB")
    return peak


@pytest.mark.release
def test_fifty_subscriptions_with_a_backlog_share_one_budget(cluster, kafka, unique):
    topic, records = kafka.create_topic(unique), size(15_000, 150_000)
    for _ in range(3):
        produce(kafka, topic, [b"x" * 200] * (records // 3), {"linger.ms": 100})
    assert megabytes_to_consume(cluster, kafka, topic, 50, records) < 200


@pytest.mark.release
def test_a_large_batch_for_fifty_subscriptions_that_are_up_to_date_keeps_to_the_budget(cluster, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1)
    produce(kafka, topic, "a")

    def burst():
        produce(kafka, topic, [b"x" * 90] * 10_000, {"linger.ms": 1000})

    assert megabytes_to_consume(cluster, kafka, topic, 50, 10_001, burst) < 220


@pytest.mark.release
@pytest.mark.timed
def test_a_long_run_of_aborted_records_is_passed_quickly(subscriber, kafka):
    options = {"bootstrap.servers": kafka.bootstrap, "transactional.id": subscriber.topic, "batch.num.messages": 1}
    producer = confluent_kafka.Producer(options)
    producer.init_transactions()
    producer.begin_transaction()
    for _ in range(20_000):
        producer.produce(subscriber.topic, b"x" * 600, partition=0)
    producer.flush()
    producer.abort_transaction()
    subscriber.produce("a")
    began = time.monotonic()
    subscriber.subscribe()
    subscriber.wait_got("a")
    measured("seconds to pass them", time.monotonic() - began, below=5)


@pytest.mark.release
def test_records_that_compress_a_thousandfold_in_200_partitions_keep_to_the_budget(cluster, kafka, unique):
    topic, records = kafka.create_topic(unique, partitions=200), 200_000
    producer = confluent_kafka.Producer({"bootstrap.servers": kafka.bootstrap, "compression.type": "zstd", "linger.ms": 100})
    producer.list_topics(topic, timeout=60)
    for n in range(records):
        producer.produce(topic, b"x" * 10_000, partition=n // 100 % 200)
        if n % 5000 == 4999:
            assert producer.flush(120) == 0
    assert megabytes_to_consume(cluster, kafka, topic, 1, records) < 200


@pytest.mark.release
@pytest.mark.timed
def test_it_catches_up_over_a_link_of_20_mbit(cluster, kafka, unique, closing):
    topic = kafka.create_topic(unique, partitions=48)
    for partition in range(48):
        produce(kafka, topic, [b"x" * 1000] * 1000, partition=partition)
    subscriber = Subscriber(cluster, closing(DistantKafka(kafka, 0.01, bytes_per_second=2_500_000)), topic)
    subscriber.subscribe()
    states = set()
    wait_until(lambda: states.add(subscriber.shown("state")) or subscriber.shown("consumed") == 48_000, 60)
    assert states <= {"not_running", "starting", "running"}


@pytest.mark.release
def test_a_partition_does_not_wait_for_the_whole_backlog_of_another(subscriber, cluster):
    # Each record is a batch of Kafka's, and more than a fetch asks for.
    cluster.configure(**{"outbox.consumer_memory": "8MB"})
    cluster.reload()
    subscriber.define("PERFORM pg_sleep(1.1);")  # longer than a broker is waited for
    for partition in (0, 1):
        subscriber.produce([b"x" * 300_000] * 12, partition, options={"batch.num.messages": 1})
    subscriber.subscribe()
    wait_until(lambda: cluster.value("SELECT count(DISTINCT partition) FROM got") == 2)
    assert cluster.value("SELECT max(n) FROM (SELECT min(n) AS n FROM got GROUP BY partition) firsts") < 12


def test_the_process_may_open_as_many_files_as_the_system_allows(cluster, kafka):
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard // 2, hard))
    try:
        cluster.create_extension()  # The server starts only now.
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    subscriber = Subscriber(cluster, kafka, "missing")
    subscriber.subscribe()
    subscriber.wait("code = 'topic_missing'")
    assert re.search(r"Max open files +(\d+) +\1 ", of_consumer(cluster, "limits"))
