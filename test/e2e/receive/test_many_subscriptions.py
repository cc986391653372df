"""Many subscriptions share their clients, rest while nothing happens, and do not wait for one that is in trouble."""

import os
import pathlib
import re
import time

import confluent_kafka
import pytest
from confluent_kafka.admin import NewTopic
from harness import limit, measured, size, wait_until
from harness.subscriber import ARGUMENTS, Subscriber, produce

MEASURES_MEMORY = True
NOTES = "SELECT sum(calls) FROM pg_stat_user_functions WHERE funcname = '_note_offsets'"


def of_process(cluster, field):
    (process,) = cluster.backends("outbox consumer")
    return int(re.search(rf"{field}:\s*(\d+)", pathlib.Path(f"/proc/{process['pid']}/status").read_text())[1])


class Many(Subscriber):
    """A subscription for each of `count` topics, with the name of its topic."""

    def __init__(self, cluster, kafka, prefix, count):
        super().__init__(cluster, kafka, prefix)
        self.topics = [f"{prefix}.{n}" for n in range(count)]
        for created in kafka.admin.create_topics([NewTopic(topic, 2, 1) for topic in self.topics]).values():
            created.result()
        self.producer = confluent_kafka.Producer({"bootstrap.servers": kafka.bootstrap, "enable.idempotence": True, "linger.ms": 0})
        self.send(self.topics)
        cluster.sql("SELECT outbox.subscribe(t, t, 'take') FROM unnest(%s::text[]) t", [self.topics])
        self.wait_for([None])

    def send(self, topics):
        for topic in topics:
            self.producer.produce(topic, b"a")
        assert self.producer.flush(120) == 0

    def wait_for(self, names):
        """None stands for all."""
        assert self.cluster.value("SELECT every(outbox.wait_consumed(n, %s)) FROM unnest(%s::text[]) n", [f"{limit(60)} s", names])

    def of_process(self, field):
        return of_process(self.cluster, field)

    def slowest_of(self, topics):
        """Seconds from the producer to the function."""
        self.cluster.sql("TRUNCATE got")
        for count, topic in enumerate(topics, 1):
            self.send([topic])
            wait_until(lambda count=count: self.cluster.value("SELECT count(*) FROM got") == count)
        return self.cluster.value('SELECT extract(epoch FROM max(at - "timestamp")) FROM got')


@pytest.mark.timed
@pytest.mark.release
def test_subscriptions_that_keep_up_share_a_client_and_rest(cluster, kafka, unique):
    cluster.configure(track_functions="pl")
    cluster.reload()
    many = Many(cluster, kafka, unique, size(30, 200))
    cluster.sql("ALTER TABLE got ADD at timestamptz DEFAULT clock_timestamp()")
    wait_until(lambda: many.of_process("Threads") < 15, 60, lambda: many.of_process("Threads"))
    seen = {}  # when each number of calls was first seen
    wait_until(lambda: time.monotonic() - seen.setdefault(cluster.value(NOTES), time.monotonic()) > 2.5, 30)
    assert cluster.sql("SELECT DISTINCT state, lag, rate, consumed FROM outbox.subscriptions") == [("running", 0, 0, 1)]
    slowest = many.slowest_of(many.topics[::3])
    measured("seconds for the slowest record", slowest, below=0.1)
    if "OUTBOX_TEST_ASAN" not in os.environ:  # It keeps freed memory.
        assert many.of_process("VmHWM") < 200_000


@pytest.mark.release
def test_200_subscriptions_with_a_backlog_keep_to_the_budget_and_come_back_to_the_shared_client(cluster, kafka, unique):
    many = Many(cluster, kafka, unique, 200)
    with cluster.connect() as migration:
        migration.execute("LOCK got")
        for _ in range(20):
            many.send(many.topics * 100)
        wait_until(lambda: cluster.value("SELECT count(*) > 50 FROM outbox.subscriptions WHERE code = 'lock_wait'"), 120)
        assert many.of_process("Threads") < 120
    many.wait_for([None])
    assert cluster.sql("SELECT DISTINCT consumed FROM outbox.subscriptions") == [(2001,)]
    wait_until(lambda: many.of_process("Threads") < 15, 60, lambda: many.of_process("Threads"))
    print(many.of_process("VmHWM") // 1000, "MB")
    assert many.of_process("VmHWM") < 200_000


@pytest.mark.release
def test_subscriptions_in_trouble_hold_up_no_other_and_keep_no_records(cluster, kafka, unique):
    many = Many(cluster, kafka, unique, 8)
    paused, failing, locked, deleted, *healthy = many.topics
    cluster.psql(f"""
        CREATE TABLE sizes (topic text, bytes integer);
        CREATE FUNCTION measure({ARGUMENTS}) RETURNS void LANGUAGE sql AS 'INSERT INTO sizes VALUES ($1, length($5))';
        CREATE FUNCTION fail({ARGUMENTS}) RETURNS void LANGUAGE plpgsql AS $$ BEGIN RAISE 'no'; END $$;
        SELECT outbox.pause_subscription('{paused}'), outbox.subscribe('{failing}', '{failing}', 'fail', attempts => 1000),
               outbox.subscribe('{locked}', '{locked}', 'measure'), outbox.subscribe('missing', '{unique}.missing', 'take')""")
    many.wait_for([locked])
    kafka.delete_topic(deleted)
    with cluster.connect() as migration:
        migration.execute("LOCK sizes")
        for topic in (paused, failing, locked):  # 300 MB each
            produce(kafka, topic, [b"x" * 100_000] * 3000, {"compression.type": "zstd"})
            many.send(healthy)
        many.wait_for(healthy)
        assert cluster.value("SELECT count(*) FROM got") == 8 + 3 * len(healthy)
    many.wait_for([locked])
    assert cluster.sql("SELECT count(*), min(bytes) FROM sizes") == [(3000, 100_000)]
    print(many.of_process("VmHWM") // 1000, "MB")
    assert many.of_process("VmHWM") < 150_000


def test_a_broker_that_is_down_hides_only_the_lag_of_its_own_topics(cluster, make_embedded):
    kafka = make_embedded(brokers=2)
    for broker in (1, 2):
        kafka.create_topic(f"on{broker}", 1)
        kafka.set_leader(f"on{broker}", 0, broker)
    subscriber = Subscriber(cluster, kafka, "on1")
    cluster.sql("SELECT outbox.subscribe('s', 'on1', 'take'), outbox.subscribe('other', 'on2', 'take')")
    assert cluster.value("SELECT outbox.wait_consumed()")
    kafka.down(2)
    wait_until(lambda: cluster.value("SELECT lag IS NULL FROM outbox.subscriptions WHERE name = 'other'"))
    subscriber.produce("a")
    assert cluster.value("SELECT outbox.wait_consumed('s')")
    assert subscriber.got() == "a"
    subscriber.wait("state = 'running' AND lag = 0")


@pytest.mark.release
def test_idle_subscriptions_run_no_transaction_and_miss_nothing_when_they_get_busy(cluster, kafka, unique):
    cluster.configure(track_functions="pl")
    cluster.reload()
    many = Many(cluster, kafka, unique, 110)
    seen = {}  # when each number of calls was first seen
    wait_until(lambda: time.monotonic() - seen.setdefault(cluster.value(NOTES), time.monotonic()) > 40, 180, interval=1)
    for count in range(1, 6):
        many.send(many.topics[:10])
        wait_until(lambda count=count: cluster.value("SELECT count(*) FROM got") == 110 + 10 * count)
    cluster.sql("UPDATE outbox._position SET end_offset = NULL")
    kafka.delete_topic(many.topics[-1])
    states = "SELECT code, lag, count(*) FROM outbox.subscriptions GROUP BY 1, 2 ORDER BY 3"
    wait_until(lambda: cluster.sql(states) == [("topic_deleted", None, 1), (None, 0, 109)], 120, lambda: cluster.sql(states), interval=1)


@pytest.mark.release
def test_a_slow_broker_takes_few_threads(cluster, make_embedded):
    kafka = make_embedded(brokers=3)
    for number in range(150):
        kafka.create_topic(f"t{number}", 1)
        kafka.set_leader(f"t{number}", 0, 1 + number % 3)
    subscriber = Subscriber(cluster, kafka, "t0")
    cluster.sql("SELECT outbox.subscribe('t' || n, 't' || n, 'take') FROM generate_series(0, 149) AS n")
    assert cluster.value("SELECT outbox.wait_consumed()")
    threads = [of_process(cluster, "Threads")]

    def without_lag():
        threads.append(of_process(cluster, "Threads"))
        return cluster.value("SELECT count(*) FROM outbox.subscriptions WHERE lag IS NULL")

    kafka.delay(4000, 3)
    wait_until(lambda: without_lag() >= 50, 120)
    subscriber.produce("a")
    wait_until(lambda: subscriber.got() == "a")
    assert without_lag() == 50
    kafka.delay(0, 3)
    wait_until(lambda: without_lag() == 0, 120)
    assert max(threads) <= threads[0] + 16
