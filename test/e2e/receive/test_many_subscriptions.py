"""Many subscriptions share their clients, rest while nothing happens, and do not wait for one that is in trouble."""

import pathlib
import re
import time

import confluent_kafka
import pytest
from confluent_kafka.admin import NewTopic
from harness import limit, measured, size, wait_until
from harness.subscriber import ARGUMENTS, Subscriber, produce

NOTES = "SELECT sum(calls) FROM pg_stat_user_functions WHERE funcname = '_note_offsets'"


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
        (process,) = self.cluster.backends("outbox consumer")
        return int(re.search(rf"{field}:\s*(\d+)", pathlib.Path(f"/proc/{process['pid']}/status").read_text())[1])

    def slowest_of(self, topics):
        """Seconds from the producer to the function."""
        self.cluster.sql("TRUNCATE got")
        for count, topic in enumerate(topics, 1):
            self.send([topic])
            wait_until(lambda count=count: self.cluster.value("SELECT count(*) FROM got") == count)
        return self.cluster.value('SELECT extract(epoch FROM max(at - "timestamp")) FROM got')


@pytest.mark.timed
@pytest.mark.basic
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
    assert many.of_process("VmHWM") < 200_000


@pytest.mark.soak
def test_200_subscriptions_with_a_backlog_keep_to_the_budget_and_come_back_to_the_shared_client(cluster, kafka, unique):
    many = Many(cluster, kafka, unique, 200)
    with cluster.connect() as migration:
        migration.execute("LOCK got")
        for _ in range(20):
            many.send(many.topics * 100)
    many.wait_for([None])
    assert cluster.sql("SELECT DISTINCT consumed FROM outbox.subscriptions") == [(2001,)]
    wait_until(lambda: many.of_process("Threads") < 15, 60, lambda: many.of_process("Threads"))
    print(many.of_process("VmHWM") // 1000, "MB")
    assert many.of_process("VmHWM") < 200_000


@pytest.mark.soak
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
