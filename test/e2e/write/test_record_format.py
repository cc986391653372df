"""outbox.set_record_format(), and the headers outbox-partition and outbox-timestamp: what arrives in Kafka, on each way into the log."""

import zlib

import psycopg
import pytest
from harness import install_outbox, wait_until
from harness.copied import KEEPS_ALL, Copied
from harness.load import drain
from harness.source import TableSource

RULE = """SELECT outbox.set_record_format(%s, 'consistent_random', 'ce_id', '{"ce_type": "order", "own": "no"}')"""
NEW_YEAR = 1_767_225_600_000
GIVEN = """'{"outbox-partition": 2, "outbox-timestamp": "2026-01-01 01:00+01"}'"""
PARTITIONS = 7
FOR_EVER = {"retention.ms": -1}


def assert_has_format(record, *more):
    """Its key is placed by CRC-32, unless it is `given`."""
    message_id = record.id.encode()
    expected = {"ce_id": message_id, "outbox-id": message_id, "ce_type": b"order", "own": b"yes" if record.key == b"own" else b"no"}
    assert sorted(header for header in record.headers if header[0] not in more) == sorted(expected.items())
    if record.key == b"given":
        assert (record.partition, record.timestamp) == (2, NEW_YEAR)
    else:
        assert record.partition == zlib.crc32(record.key) % PARTITIONS


@pytest.fixture
def run(shared_cluster, database, kafka):
    """Runs a statement, and waits until its messages are published or dead."""
    install_outbox(shared_cluster, kafka, database)

    def run_and_drain(statement, *parameters):
        rows = shared_cluster.sql(statement, parameters or None, database)
        drain(shared_cluster, database)
        return rows

    return run_and_drain


@pytest.mark.basic
def test_the_format_holds_for_enqueued_inserted_scheduled_and_replayed_messages(run, kafka, unique):
    topic, plain = (kafka.create_topic(name, PARTITIONS, FOR_EVER) for name in (f"{unique}.orders", f"{unique}-plain"))
    run("SELECT outbox.enqueue(%s, 'x', 'scheduled', publish_at => '2100-01-01')", topic)
    run(f"SELECT outbox.enqueue(%s, 'x', 'given', {GIVEN}, publish_at => '2100-01-01')", topic)
    run(RULE, f"{unique}.*")
    run("SELECT outbox.enqueue(%s, 'x', n) FROM generate_series(1, 20) n", topic)
    run("""SELECT outbox.enqueue(%s, 'x', 'own', '{"own": "yes"}')""", topic)
    run(f"INSERT INTO outbox.messages (topic, key, payload, headers) VALUES (%s, 'given', 'x', {GIVEN})", topic)
    run("SELECT outbox.reschedule(message_id, now()) FROM outbox.scheduled_messages")
    kafka.consume(topic, until=24)
    run("SELECT")
    assert run("SELECT outbox.replay(%s, NULL, NULL)", topic) == [(24,)]
    for record in kafka.consume(topic, until=48):
        assert_has_format(record, "outbox-replayed")

    # Another topic has its own format. The constant headers describe the payload, and stay with it.
    run("SELECT outbox.replay(%s, NULL, NULL, %s, key => 'given')", topic, plain)
    run("SELECT outbox.enqueue(%s, 'new', 'given')", plain)
    *copies, new = kafka.read_all(plain)
    assert [name for name, _ in new.headers] == ["id"] and new.partition != 2
    for copy in copies:
        assert (copy.partition, copy.timestamp) == (new.partition, NEW_YEAR)
        assert sorted(dict(copy.headers)) == ["ce_type", "id", "outbox-replayed", "own"]


def test_a_missing_partition_makes_a_dead_letter_that_can_be_resent_or_redirected(run, kafka, unique):
    topic, other, dead = (kafka.create_topic(f"{unique}-{name}", 1, FOR_EVER) for name in ("orders", "other", "dead"))
    run("SELECT outbox.set_topic(%s, dead_letter_topic => %s, order_on_failure => 'until_dead')", topic, dead)
    run("SELECT outbox.enqueue(%s, 'first')", topic)
    run(f"SELECT outbox.enqueue(%s, n::text, 'given', CASE WHEN n < 4 THEN {GIVEN}::jsonb END) FROM generate_series(1, 4) n", topic)
    assert [record.value for record in kafka.read_all(topic)] == [b"first", b"4"]
    ((count, reason),) = run("SELECT count(*), reason FROM outbox.dead_letters GROUP BY reason")
    assert count == 3 and f'topic "{topic}" has no partition 2' in reason
    assert NEW_YEAR not in [copy.timestamp for copy in kafka.consume(dead, until=3)]

    resend = "SELECT outbox.resend(message_id, %s::jsonb) FROM outbox.dead_letters WHERE payload = %s"
    run(resend, f'{{"topic": "{other}"}}', "1")
    run(RULE, topic)
    kafka.add_partitions(topic, PARTITIONS)
    run(resend, "{}", "2")
    run("SELECT outbox.resend_all(%s, target_topic => %s)", topic, other)
    assert [(record.value, record.timestamp) for record in kafka.read_all(other)] == [(b"1", NEW_YEAR), (b"3", NEW_YEAR)]
    (resent,) = (record for record in kafka.read_all(topic) if record.value == b"2")
    assert_has_format(resent, "outbox-resent")
    assert run("SELECT count(*) FROM outbox.dead_letters") == [(0,)]


@pytest.mark.release
def test_a_time_too_far_ahead_makes_a_dead_letter_that_keeps_it(run, kafka, unique):
    topic = kafka.create_topic(unique, 1, {"message.timestamp.after.max.ms": 60_000})
    other = kafka.create_topic(f"{unique}-other", 1, {"message.timestamp.after.max.ms": 2**62})
    run("""SELECT outbox.enqueue(%s, 'x', 'k', '{"outbox-timestamp": 4102444800000}')""", topic)
    assert "outbox-timestamp" in run("SELECT reason FROM outbox.dead_letters")[0][0]
    run("SELECT outbox.resend_all(%s, target_topic => %s)", topic, other)
    assert [record.timestamp for record in kafka.read_all(other)] == [4102444800000]


@pytest.mark.release
def test_messages_for_a_missing_partition_hold_no_other_partition(make_cluster, make_embedded):
    kafka, cluster = make_embedded(), make_cluster({"outbox.topic_stall_timeout": "1h"})
    kafka.create_topic("orders", partitions=2)
    install_outbox(cluster, kafka)
    enqueue = "SELECT outbox.enqueue('orders', 'x', NULL, jsonb_build_object('outbox-partition', n)) FROM unnest(%s::int[]) n"
    cluster.sql(enqueue, [[0, 1]])
    drain(cluster)
    kafka.set_leader("orders", 0, None)
    for _ in range(5):
        cluster.sql(enqueue, [[0, 2, 1]])
    with kafka.reader("orders") as reader:
        reader.read(lambda records: sum(record.partition == 1 for record in records) == 6)
    kafka.set_leader("orders", 0, 1)
    drain(cluster)
    assert cluster.sql("SELECT error_code, count(*) FROM outbox.dead_letters GROUP BY 1") == [(-190, 5)]


def test_a_subscription_finds_the_id_and_recognises_a_replay(subscriber):
    cluster, topic = subscriber.cluster, subscriber.topic
    cluster.sql(RULE, [topic])
    cluster.sql("SELECT outbox.expect_ack(%s, 'shipping')", [topic])
    subscriber.define("PERFORM outbox.ack((headers ->> 'id')::uuid, 'shipping');")
    subscriber.subscribe()
    message_id = cluster.value("SELECT outbox.enqueue(%s, 'a', 'k')", [topic])
    wait_until(lambda: cluster.value("SELECT state = 'acked' FROM outbox.get_message(%s)", [message_id]))
    cluster.sql("SELECT outbox.replay(%s::uuid), outbox.enqueue(%s, 'b', 'k')", [message_id, topic])
    wait_until(lambda: subscriber.got().endswith("b"))
    assert subscriber.got() == "ab"
    assert cluster.value("SELECT bool_or(headers ? 'id') FROM outbox.read_topic(%s)", [topic]) is False


def test_a_relay_gives_the_messages_of_a_source_its_format(run, shared_cluster, database, cluster_of_sources, kafka, unique):
    topic, table_topic = (kafka.create_topic(f"{unique}-{name}", PARTITIONS, FOR_EVER) for name in ("orders", "t"))
    run(RULE, topic)
    source = TableSource(cluster_of_sources, unique)
    source.add_to(shared_cluster, database)
    source.sql(f"SELECT outbox.enqueue(%s, 'x', 'given', {GIVEN}), outbox.enqueue(%s, 'x', 'by key')", [topic, topic])
    for record in kafka.consume(topic, until=2):
        assert_has_format(record)
    source.sql("CREATE TABLE t (id int PRIMARY KEY)")
    source.sql("SELECT outbox.capture('t', %s)", [table_topic])
    source.sql(f"SET LOCAL outbox.headers = {GIVEN}; INSERT INTO t SELECT generate_series(1, 10)")
    records = kafka.consume(table_topic, until=10)
    assert NEW_YEAR not in {record.timestamp for record in records} and len({record.partition for record in records}) > 1


def test_a_captured_table_takes_the_format_of_its_topic_and_keeps_its_partitioner(shared_cluster, database, kafka, unique):
    topic = kafka.create_topic(unique, PARTITIONS, KEEPS_ALL)
    shared_cluster.sql(RULE, [topic], database)
    with Copied(shared_cluster, database, kafka, topic, "id int PRIMARY KEY") as table:
        table.write(f"SET LOCAL outbox.headers = {GIVEN}; INSERT INTO t SELECT generate_series(1, 30)")
        for record in kafka.read_all(topic):
            assert_has_format(record, "op", "outbox-origin", "outbox-partitioner")
            assert record.timestamp != NEW_YEAR
        assert (table.odd_rows(), table.problem_of_copy, table.verify_copy()) == ([], None, (30, 0, 0, 0))
        with pytest.raises(psycopg.errors.FeatureNotSupported, match=topic):
            table.run(f"SELECT outbox.reset_record_format('{topic}')")


def test_a_change_of_partitioner_waits_for_an_open_capture(shared_cluster, database):
    with shared_cluster.connect(database) as capturing, shared_cluster.connect(database) as changing:
        capturing.execute("CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.capture('t', 'rows')")
        changing.execute("SET lock_timeout = '10ms'")
        with pytest.raises(psycopg.errors.LockNotAvailable):
            changing.execute("SELECT outbox.set_record_format('rows', 'fnv1a_random')")
