"""A partition without leader while others are fine: its topic is stuck, its messages are parked, and the lane goes on."""

import threading

import pytest
from harness import install_outbox, wait_until
from harness.background import InBackground
from harness.distant_kafka import DistantKafka
from harness.formats import formats
from harness.sizes import size

TIMED_OUT = -185
WINDOWS = 2048  # that a lane keeps open behind an unacknowledged message, see src/send/deliver/README.md


def write_until(cluster, stop, topics):
    """Numbered messages, a transaction each, round robin over the topics and three keys; returns how many."""
    numbers = dict.fromkeys(topics, 0)

    def write():
        with cluster.connect("postgres", autocommit=True) as c:
            while not stop.wait(0.005):
                for topic in topics:
                    n = numbers[topic]
                    c.execute("SELECT outbox.enqueue(%s, %s::text, %s)", [topic, str(n), f"k{n % 3}"])
                    numbers[topic] += 1

    thread = threading.Thread(target=write)
    thread.start()
    return thread, numbers


def first_appearances(records):
    """By key, without the repeats that 'may be on the topic already' allows."""
    keys = {}
    for r in records:
        numbers = keys.setdefault(r.key, [])
        if int(r.value) not in numbers:
            numbers.append(int(r.value))
    return keys


def test_a_partition_without_leader_is_parked_and_arrives_in_order_afterwards(make_cluster, make_embedded):
    kafka = make_embedded()
    cluster = make_cluster({"outbox.topic_stall_timeout": "2s"})
    for topic in ("well", "sick"):
        kafka.create_topic(topic, partitions=1)
    install_outbox(cluster, kafka)
    cluster.sql("SELECT outbox.set_topic('sick', backoff => '1 s', backoff_cap => '2 s', attempts => 1000)")
    cluster.sql("SELECT outbox.enqueue('well', '-1'), outbox.enqueue('sick', '-1')")
    assert cluster.value("SELECT outbox.drain('2 min')")
    stop = threading.Event()
    writer, numbers = write_until(cluster, stop, ("well", "sick"))
    try:
        wait_until(lambda: numbers["sick"] > 100, 30)
        kafka.set_leader("sick", 0, None)
        wait_until(lambda: cluster.value("SELECT count(*) FROM outbox.parked_messages") > 0, 30)
        ((topic, code, reason),) = cluster.sql("SELECT DISTINCT topic, error_code, reason FROM outbox.parked_messages")
        assert (topic, code) == ("sick", TIMED_OUT)
        assert "outbox.topic_stall_timeout" in reason and "may be on the topic" in reason
        # The lane goes on: what is enqueued now is published, and its cursor has passed the parked ones.
        late = cluster.value("SELECT outbox.enqueue('well', '-2')")
        assert cluster.value("SELECT outbox.wait_published(%s, '2 min')", [late])
        attempts = size(2, 8)
        wait_until(lambda: cluster.value("SELECT max(attempts) FROM outbox.parked_messages") >= attempts, 90)
        kafka.set_leader("sick", 0, 1)
        wait_until(lambda: cluster.value("SELECT count(*) FROM outbox.parked_messages") == 0, 60)
    finally:
        stop.set()
        writer.join()
    assert cluster.value("SELECT outbox.drain('2 min')")
    for topic in ("well", "sick"):
        with kafka.reader(topic) as reader:
            records = [r for r in reader.read(until=numbers[topic]) if r.key is not None]
        for key, got in first_appearances(records).items():
            assert got == sorted(got), f"{topic}, {key}"
    assert cluster.value("SELECT count(*) FROM outbox.dead_letters") == 0
    every = "SELECT count(*) FROM outbox.messages WHERE state <> 'published'"
    assert cluster.value(every) == 0


@pytest.fixture
def silent(make_cluster, make_embedded):
    """(cluster, kafka): the topic `sick` has no leader, and will not count as stuck. `well` has one message."""
    kafka = make_embedded()
    cluster = make_cluster({"outbox.topic_stall_timeout": "10min"})
    for topic in ("well", "sick"):
        kafka.create_topic(topic, partitions=1)
    install_outbox(cluster, kafka)
    cluster.sql("SELECT outbox.enqueue('well', '-1'), outbox.enqueue('sick', '-1')")
    assert cluster.value("SELECT outbox.drain('2 min')")
    kafka.set_leader("sick", 0, None)
    return cluster, kafka


@pytest.mark.release
def test_a_lane_waits_at_its_limit_of_windows_and_then_loses_nothing(silent):
    cluster, kafka = silent
    cluster.sql("SELECT outbox.enqueue('sick', 'waits')")
    with kafka.reader("well") as reader:
        # Each message has a window of its own, because the one before it has arrived.
        for n in range(WINDOWS - 2):
            cluster.sql("SELECT outbox.enqueue('well', %s::text)", [str(n)])
            reader.read(until=n + 2)
        for n in range(WINDOWS - 2, WINDOWS + 10):
            last = cluster.value("SELECT outbox.enqueue('well', %s::text)", [str(n)])
            cluster.sql("SELECT outbox.wait_published(%s, '0.5 s')", [last])
    assert len(kafka.read_all("well")) <= WINDOWS + 10, "the last one waits"
    kafka.set_leader("sick", 0, 1)
    assert cluster.value("SELECT outbox.drain('2 min')")
    assert [int(record.value) for record in kafka.read_all("well")] == [*range(-1, WINDOWS + 10)]


def test_others_of_the_lane_go_on_while_a_partition_is_only_silent_yet(silent):
    cluster, kafka = silent
    number = size(200, WINDOWS - 2)
    with cluster.connect("postgres", autocommit=True) as c, kafka.reader("well") as reader:
        (waits,) = c.execute("SELECT outbox.enqueue('sick', 'waits')").fetchone()
        for n in range(number):
            c.execute("SELECT outbox.enqueue('well', %s::text)", [str(n)])
        reader.read(until=number + 1, timeout=10)
        (text,) = c.execute("SELECT explanation FROM outbox.explain(%s)", [waits]).fetchone()
        assert "behind 0 messages" in text and "after 10min (outbox.topic_stall_timeout)" in text
        assert c.execute("SELECT count(*) FROM outbox.parked_messages").fetchone() == (0,)
    kafka.set_leader("sick", 0, 1)
    assert cluster.value("SELECT outbox.drain('2 min')")


@pytest.mark.parametrize("record_format", formats("default"))
def test_only_the_keys_of_partitions_without_leader_wait(make_cluster, make_embedded, record_format):
    kafka = make_embedded()
    cluster = make_cluster({"outbox.topic_stall_timeout": "2s"})
    kafka.create_topic("orders", partitions=3)
    install_outbox(cluster, kafka)
    cluster.sql("SELECT outbox.set_topic('orders', backoff => '1 s', backoff_cap => '2 s', attempts => 1000)")
    record_format.set(cluster)
    headers = f"'{record_format.headers}'" if record_format.partition is None else "jsonb_build_object('outbox-partition', mod(n, 3))"
    count = 0

    def write():
        """A message for each of 30 keys; returns their ids by key."""
        nonlocal count
        count += 1
        enqueue = f"SELECT n::text, outbox.enqueue('orders', %s::text, n::text, {headers}) FROM generate_series(1, 30) n"
        return dict(cluster.sql(enqueue, [str(count)]))

    write()
    assert cluster.value("SELECT outbox.drain('2 min')")
    partitions = dict(cluster.sql("SELECT key, kafka_partition FROM outbox.messages"))

    def parked():
        return {partitions[key] for (key,) in cluster.sql("SELECT DISTINCT key FROM outbox.parked_messages")}

    for partition in (0, 1):
        kafka.set_leader("orders", partition, None)
    wait_until(lambda: write() and parked() == {0, 1}, 30, interval=0.1)
    for key, message_id in write().items():
        if partitions[key] == 2:
            assert cluster.value("SELECT outbox.wait_published(%s, '2 min')", [message_id])
    assert parked() == {0, 1}
    reasons = cluster.sql("SELECT DISTINCT reason FROM outbox.parked_messages")
    assert all('topic "orders": partition' in reason for (reason,) in reasons)
    # The first one that is parked may be of either.
    kafka.set_leader("orders", 1, 1)
    wait_until(lambda: parked() == {0}, 60)
    kafka.set_leader("orders", 0, 1)
    wait_until(lambda: parked() == set(), 60)
    with kafka.reader("orders") as reader:
        for key, got in first_appearances(reader.read(until=30 * count)).items():
            assert got == list(range(1, count + 1)), key


def test_a_message_without_a_key_waits_for_the_partition_that_it_names(make_cluster, make_embedded):
    kafka = make_embedded()
    cluster = make_cluster({"outbox.topic_stall_timeout": "1s"})
    kafka.create_topic("orders", partitions=2)
    install_outbox(cluster, kafka)
    cluster.sql("SELECT outbox.set_topic('orders', backoff => '0.2 s', backoff_cap => '0.5 s', attempts => 1000)")
    enqueue = "SELECT outbox.enqueue('orders', n::text, NULL, jsonb_build_object('outbox-partition', n)) FROM generate_series(0, 1) n"
    cluster.sql(enqueue)
    assert cluster.value("SELECT outbox.drain('2 min')")
    kafka.set_leader("orders", 0, None)
    wait_until(lambda: cluster.sql(enqueue) and cluster.value("SELECT count(*) > 0 FROM outbox.parked_messages"), interval=0.1)
    (_, (of_other_partition,)) = cluster.sql(enqueue)
    assert cluster.value("SELECT outbox.wait_published(%s, '2 min')", [of_other_partition])
    kafka.set_leader("orders", 0, 1)
    wait_until(lambda: cluster.value("SELECT bool_and(state = 'published') FROM outbox.messages"))
    assert {(record.value, record.partition) for record in kafka.read_all("orders")} == {(b"0", 0), (b"1", 1)}


@pytest.mark.release
def test_a_client_above_its_quota_is_told_so_and_repeats_nothing(make_cluster, make_real_kafka, unique):
    """One topic waits beyond topic_stall_timeout while the other is acknowledged, as if it were stuck."""
    own_kafka = make_real_kafka(size({"quota.window.num": "2"}, {}))  # pauses shorter than the timeout
    cluster = make_cluster({"outbox.topic_stall_timeout": size("1s", "30s")})
    topics = [f"{unique}-{n}" for n in range(2)]
    for topic in topics:
        own_kafka.create_topic(topic, partitions=size(20, 1))
    install_outbox(cluster, own_kafka, options={"client.id": unique, "batch.size": size(1500, 1_000_000)})
    own_kafka.tool("kafka.admin.ConfigCommand", "--bootstrap-server", own_kafka.bootstrap, "--alter", "--entity-type", "clients",
               "--entity-name", unique, "--add-config", f"producer_byte_rate={size(10_000, 200_000)}")  # fmt: skip
    sent, states = 0, set()

    def is_published():
        return not cluster.value("SELECT sum(pending) FROM outbox.lanes")

    def keep_busy():
        nonlocal sent
        query = "SELECT count(outbox.enqueue(t, repeat('x', 1000), n::text)) FROM unnest(%s::text[]) t, generate_series(1, %s) n"
        if is_published():
            sent += cluster.value(query, [topics, size(30, 5000)])
        return True

    def is_told():
        found = cluster.sql("SELECT state, reason FROM outbox.workers WHERE process = 'outbox worker'")
        states.update(state for state, _ in found)
        return any("quota" in (reason or "") for _, reason in found)

    # the broker begins to keep the quota some time after it was set
    wait_until(lambda: keep_busy() and is_told(), interval=0.1)
    wait_until(lambda: not is_told() and is_published(), 300, interval=0.1)
    assert "is stuck" not in cluster.log
    assert states <= {"running", "idle"}
    assert cluster.value("SELECT count(*) FROM outbox.parked_messages") == 0
    assert sum(len(own_kafka.read_all(topic)) for topic in topics) == sent


@pytest.mark.release
@pytest.mark.timed
def test_partitions_that_wait_their_turn_at_a_slow_broker_are_not_stuck(make_cluster, kafka, unique):
    cluster, topic = make_cluster({"outbox.topic_stall_timeout": "3s"}), kafka.create_topic(unique, size(60, 120))
    enqueue = f"SELECT count(outbox.enqueue('{topic}', n, random()::text)) FROM generate_series(1, %s) n"
    with DistantKafka(kafka, 0.4) as slow:
        install_outbox(cluster, slow)
        with InBackground(cluster, lambda session: session.execute(enqueue, [size(0, 5)]), 0.1):
            cluster.sql(enqueue, [size(500, 20_000)])
            assert cluster.value("SELECT outbox.drain('5 min')")
    assert cluster.value("SELECT value FROM outbox.metrics WHERE name = 'outbox_messages_parked_total'") == 0
