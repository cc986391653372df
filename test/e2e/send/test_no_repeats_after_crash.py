"""After an unclean end the next worker leaves out what Kafka has already, and nothing else."""

import collections
import statistics
import time
from dataclasses import replace

import pytest
from confluent_kafka import Producer
from harness import install_outbox, seeded, size, wait_until
from harness.distant_kafka import DistantKafka
from harness.formats import DAY_MS, Format, formats
from harness.load import Load, assert_nothing_is_left, check, drain

RECEIPTS = "SELECT message_id::text, kafka_partition, kafka_offset FROM outbox.messages"


def assert_receipts_are_true(cluster, records):
    assert set(cluster.sql(RECEIPTS)) == {(r.id, r.partition, r.offset) for r in records}


@pytest.fixture
def forgetful(make_cluster, closing):
    """Returns a function that publishes messages, and returns a server that has them and does not know that they are published."""

    def make(kafka, topic, enqueue, options=None, settings=None, mapping=None, record_format=None):
        primary = make_cluster({"outbox.enabled": "off"})
        install_outbox(primary, kafka, options=options)
        if mapping:
            primary.sql(f"CREATE USER MAPPING FOR CURRENT_USER SERVER kafka OPTIONS ({mapping})")
        (record_format or Format()).set(primary)
        primary.sql(enqueue, [topic])
        standby = closing(primary.standby({"outbox.enabled": "on", **(settings or {})}, start=False))
        primary.configure(**{"outbox.enabled": "on"})
        primary.reload()
        drain(primary)
        primary.stop()
        standby.start()
        return standby

    return make


def numbered(count, key="(i %% 3)::text"):
    return f"SELECT count(outbox.enqueue(%s, i::text, {key}, '{{\"n\": [1, null]}}')) FROM generate_series(1, {count}) i"


@pytest.mark.versions
def test_a_promoted_standby_takes_its_receipts_from_the_topic(forgetful, kafka, unique):
    """Without keys, and with the broker's times. The next test has keys and the times of the messages."""
    topic = kafka.create_topic(unique, partitions=3, config={"message.timestamp.type": "LogAppendTime"})
    standby = forgetful(kafka, topic, numbered(5000, "NULL::text"))
    standby.promote()
    drain(standby)
    records = kafka.read_all(topic)
    assert len(records) == 5000
    assert_receipts_are_true(standby, records)


@pytest.mark.parametrize("record_format", formats("all"))
def test_records_are_recognised_in_each_format_also_after_it_has_changed(forgetful, kafka, unique, record_format):
    topic = kafka.create_topic(unique, partitions=3)
    # Each seventh message of a key goes to a partition of its own, so that its offsets do not rise. Some keys are empty.
    headers = f"""'{record_format.headers}' || CASE i %% 7 WHEN 0 THEN '{{"outbox-partition": 2}}'::jsonb ELSE '{{}}' END"""
    enqueue = f"SELECT count(outbox.enqueue(%s, i::text, repeat('k', i %% 5), {headers})) FROM generate_series(1, 3000) i"
    standby = forgetful(kafka, topic, enqueue, settings={"outbox.enabled": "off"}, record_format=record_format)
    standby.promote()
    standby.sql("""SELECT outbox.set_record_format('*', 'murmur2_random', 'other', '{"new": 1}')""")
    standby.configure(**{"outbox.enabled": "on"})
    standby.reload()
    drain(standby)
    records = kafka.read_all(topic)
    assert len(records) == 3000
    assert_receipts_are_true(standby, records)


@pytest.mark.release
def test_a_message_that_was_sent_with_the_present_time_is_recognised(forgetful, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1, config={"message.timestamp.before.max.ms": DAY_MS // 2})
    enqueue = f"""SELECT outbox.enqueue(topic, i::text, 'k', '{Format(age_ms=DAY_MS).headers}')
                  FROM (SELECT topic, outbox.set_topic(topic, old_timestamps => 'now') FROM CAST(%s AS text) AS topic) AS ruled,
                       generate_series(1, 10) AS i"""
    standby = forgetful(kafka, topic, enqueue)
    standby.promote()
    drain(standby)
    records = kafka.read_all(topic)
    assert ["outbox-original-timestamp" in dict(record.headers) for record in records] == [True] * 10
    assert_receipts_are_true(standby, records)


@pytest.mark.basic
def test_only_an_equal_record_counts_and_a_key_is_sent_from_its_first_missing_message_on(forgetful, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1)
    standby = forgetful(
        kafka, topic, "SELECT outbox.enqueue(%s, k || i, k) FROM unnest('{a,b,c,d,e,f}'::text[]) k, generate_series(1, 3) i"
    )
    r = {record.value.decode(): record for record in kafka.read_all(topic)}
    r["b2"] = replace(r["b2"], value=b"another payload")
    r["c2"] = replace(r["c2"], timestamp=r["c2"].timestamp + 1)
    r["d2"] = replace(r["d2"], headers=[*r["d2"].headers, ("more", b"")])
    del r["e2"]
    records = [*r.values(), r["f1"]]  # the last record of key f is not its newest message
    kafka.delete_topic(topic)
    wait_until(lambda: topic not in kafka.admin.list_topics(timeout=5).topics)
    kafka.create_topic(topic, partitions=1)
    producer = Producer({"bootstrap.servers": kafka.bootstrap, "enable.idempotence": True})
    for record in records:
        producer.produce(topic, record.value, record.key, timestamp=record.timestamp, headers=list(record.headers))
    assert producer.flush(120) == 0
    standby.promote()
    drain(standby)
    sent = collections.defaultdict(list)
    for record in kafka.read_all(topic)[len(records) :]:
        sent[record.key.decode()].append(record.value.decode())
    assert sent == {key: [f"{key}2", f"{key}3"] for key in "bcdef"}


@pytest.mark.release
def test_beyond_its_limit_the_check_says_so_and_reads_a_small_topic_whole(forgetful, kafka, unique):
    busy, quiet = (kafka.create_topic(f"{unique}-{name}", partitions=1) for name in ("busy", "quiet"))
    standby = forgetful(kafka, [busy, quiet], "SELECT outbox.enqueue(t, i::text, 'k') FROM unnest(%s::text[]) t, generate_series(1, 100) i")
    producer = Producer({"bootstrap.servers": kafka.bootstrap, "queue.buffering.max.messages": 1_000_000})
    for _ in range(510_000):
        producer.produce(busy)
    assert producer.flush(120) == 0
    standby.promote()
    drain(standby)
    assert len(kafka.read_all(quiet)) == 100
    (said,) = (line for line in standby.log.splitlines() if "outbox cannot tell which messages" in line)
    assert f'"{busy}"' in said and "more than 500,000 records" in said
    kafka.delete_topic(busy)


@pytest.mark.release
def test_day_old_times_are_found_behind_more_records_than_the_check_reads(forgetful, kafka, unique):
    topic = kafka.create_topic(unique, partitions=3)
    producer = Producer({"bootstrap.servers": kafka.bootstrap, "queue.buffering.max.messages": 1_000_000})
    for _ in range(700_000):
        producer.produce(topic, b"x" * 200)
    assert producer.flush(120) == 0
    enqueue = f"SELECT count(outbox.enqueue(%s, i::text, i, '{Format(age_ms=DAY_MS).headers}')) FROM generate_series(1, 30000) i"
    standby = forgetful(kafka, topic, enqueue)
    standby.promote()
    drain(standby)
    with kafka.reader(topic) as reader:
        assert sum(reader.end_offsets().values()) == 730_000
    kafka.delete_topic(topic)


@pytest.mark.release
def test_the_check_can_be_turned_off(forgetful, kafka, unique):
    topic = kafka.create_topic(unique)
    standby = forgetful(kafka, topic, numbered(10), settings={"outbox.check_after_crash": "off"})
    standby.promote()
    drain(standby)
    assert len(kafka.read_all(topic)) == 20


@pytest.mark.release
def test_it_waits_for_a_kafka_that_is_back_later_and_without_the_right_to_read_says_so_once(forgetful, make_real_kafka):
    kafka = make_real_kafka(secure=True)
    for topic in ("read", "hidden-1", "hidden-2"):
        kafka.create_topic(topic)
        kafka.grant("alice", "Write", "Describe", *(["Read"] if topic == "read" else []), topic=topic)
    options = {
        "bootstrap.servers": kafka.secure_bootstrap,
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": "PLAIN",
        "ssl.ca.location": kafka.ca,
    }
    enqueue = "SELECT outbox.enqueue(t, i::text, 'k') FROM unnest(%s::text[]) t, generate_series(1, 10) i"
    mapping = "\"sasl.username\" 'alice', \"sasl.password\" 'alice-secret'"
    standby = forgetful(kafka, ["read", "hidden-1", "hidden-2"], enqueue, options, mapping=mapping)
    kafka.stop()
    standby.promote()
    wait_until(lambda: standby.value("SELECT code = 'brokers_down' FROM outbox.workers WHERE worker = 1"))
    kafka.start()
    drain(standby)
    assert [len(kafka.read_all(topic)) for topic in ("hidden-1", "hidden-2")] == [20, 20]
    said = [line for line in standby.log.splitlines() if "outbox cannot tell which messages" in line]
    assert len(said) == 1
    # A broker that has just started may know no leader yet; then the worker says that, and sends.
    assert len(kafka.read_all("read")) == 10 or "ACL for Read" not in said[0]


def kill_worker(cluster):
    pid = cluster.wait_worker()
    cluster.kill9(pid)
    wait_until(
        lambda: f"(PID {pid}) was terminated" in cluster.log and cluster.log.rfind("ready to accept") > cluster.log.rfind("was terminated")
    )
    cluster.wait_ready()


def kill_server(cluster):
    cluster.kill9()
    cluster.start()


def stop_at_once(cluster):
    cluster.crash()
    cluster.start()


KILLS = [kill_worker, kill_server, stop_at_once]


@pytest.mark.long
@pytest.mark.parametrize("record_format", formats("default"))
def test_kills_under_steady_load_repeat_nothing(cluster, kafka, unique, record_format):
    topic = kafka.create_topic(unique, partitions=3)
    install_outbox(cluster, kafka)
    record_format.set(cluster)
    cluster.sql(f"ALTER DATABASE postgres SET outbox.headers = '{record_format.headers}'")
    cluster.sql("SELECT outbox.set_lanes(2)")
    chance = seeded("kills under load")
    with Load(cluster, topic, pause_s=0.005, asynchronous=0.3, through_crashes=True) as load:
        for n in range(size(3, 100 if record_format == Format() else 9)):
            load.wait_for_more(chance.randrange(20, 100))
            KILLS[n % len(KILLS)](cluster)
    drain(cluster)
    records = kafka.read_all(topic)
    print(len(records), "records, repeated:", check(load, records))
    assert_receipts_are_true(cluster, records)
    assert_nothing_is_left(cluster)


@pytest.mark.release
@pytest.mark.long
def test_kills_in_a_drain_repeat_nothing(cluster, kafka, unique):
    install_outbox(cluster, kafka)
    chance, count, kills, to_next_record = seeded("kills in a drain"), size(100_000, 200_000), 0, []
    for turn in range(size(1, 1000)):
        topic = kafka.create_topic(f"{unique}-{turn}", partitions=3)
        cluster.sql("SELECT count(outbox.enqueue(%s, i::text, (i %% 1000)::text)) FROM generate_series(1, %s) i", [topic, count])
        with kafka.reader(topic) as reader:

            def has_more_than(number, reader=reader):
                return sum(reader.end_offsets().values()) > min(number, count - 1)

            wait_until(lambda: has_more_than(chance.randrange(count // 10)), interval=0.002)
            while not has_more_than(count):
                KILLS[kills % len(KILLS)](cluster)
                started, before, kills = time.monotonic(), sum(reader.end_offsets().values()), kills + 1
                wait_until(lambda before=before: has_more_than(before), interval=0.002)
                to_next_record += [time.monotonic() - started] * (before < count)
        drain(cluster)
        assert cluster.sql(
            "SELECT published, found, repeated, out_of_order, foreign_records FROM outbox.verify(%s, now() - interval '5 min')", [topic]
        ) == [(count, count, 0, 0, 0)]
        kafka.delete_topic(topic)
        if kills >= 100:
            break
    print(kills, "kills; seconds from the start to the next record, median:", statistics.median(to_next_record or [0]))


def test_a_change_of_options_repeats_nothing_that_kafka_has_stored_and_not_answered(cluster, kafka, closing, unique):
    topic = kafka.create_topic(unique, partitions=1)
    far = closing(DistantKafka(kafka, 0))
    install_outbox(cluster, far)
    cluster.sql("SELECT outbox.enqueue(%s, 'first', 'k')", [topic])
    drain(cluster)
    far.round_trip = 3600
    cluster.sql("SELECT outbox.enqueue(%s, 'second', 'k')", [topic])
    kafka.consume(topic, until=2)
    cluster.sql(f"""ALTER SERVER kafka OPTIONS (SET "bootstrap.servers" '{kafka.bootstrap}')""")
    drain(cluster)
    assert [record.value for record in kafka.read_all(topic)] == [b"first", b"second"]
