"""outbox.get_payload() returns what was enqueued, from the database or from Kafka, or says why nobody has it."""

import uuid
from dataclasses import replace

import psycopg
import pytest
from harness import install_outbox, wait_until
from harness.segments import configure, roll, wait_dropped

from operate.test_verify import publish, rewrite


def payload(cluster, message_id):
    return cluster.value("SELECT outbox.get_payload(%s)", [message_id])


def refusal(cluster, message_id):
    with pytest.raises(psycopg.Error) as raised:
        payload(cluster, message_id)
    assert raised.value.diag.message_hint
    return f"{raised.value.sqlstate} {raised.value.diag.message_primary}: {raised.value.diag.message_detail}"


def remove_payloads(cluster):
    cluster.sql("SELECT outbox.set_topic('*', keep_payload => false)")
    roll(cluster)
    wait_until(lambda: cluster.value("SELECT bool_or(payload_removed) FROM outbox.messages"), 60, interval=0.1)


def test_the_database_answers_for_scheduled_parked_and_dead_messages_also_after_their_segment(cluster, kafka, unique):
    install_outbox(cluster, kafka)
    topic = kafka.create_topic(unique, partitions=1, config={"max.message.bytes": 1000})
    large = b"".join(uuid.uuid4().bytes for _ in range(200))
    cluster.sql("SELECT outbox.set_topic(%s, attempts => 1)", [topic])
    enqueue = "SELECT outbox.enqueue(%s::text, %s::bytea, publish_at => %s)"
    kept = {
        cluster.value(enqueue, arguments): arguments[1]
        for arguments in [(topic, b"later", "2100-01-01"), (f"{topic}-missing", b"parked", None), (topic, large, None)]
    }
    wait_until(lambda: cluster.value("SELECT (SELECT count(*) FROM outbox.dead_letters) * (SELECT count(*) FROM outbox.parked_messages)"))
    published, tombstone = (cluster.value(enqueue, [topic, value, None]) for value in (b"published", None))
    assert (payload(cluster, published), payload(cluster, tombstone)) == (b"published", None)
    assert {one: payload(cluster, one) for one in kept} == kept
    configure(cluster, retention="1s")
    roll(cluster)
    wait_dropped(cluster, 1)
    assert {one: payload(cluster, one) for one in kept} == kept
    for unknown in (published, uuid.uuid4(), None):
        assert refusal(cluster, unknown).startswith("42704 there is no message")


def test_a_removed_payload_comes_from_kafka_and_no_other_record_is_taken_for_it(cluster, kafka, unique):
    install_outbox(cluster, kafka)
    topic = kafka.create_topic(unique, partitions=1)
    ids = publish(cluster, topic, 5, payload="CASE i WHEN 1 THEN '' ELSE i::text END")
    (tombstone,) = publish(cluster, topic, 1, payload="NULL::text")
    remove_payloads(cluster)
    with cluster.connect() as c:
        assert c.execute("SELECT outbox.get_payload(%s)", [ids[4]]).fetchone() == (b"5",)
        locks = r"SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid() AND relation::regclass::text ~ '_message(_\d+)?$'"
        assert c.execute(locks).fetchone() == (0,)
    assert (payload(cluster, ids[0]), payload(cluster, tombstone)) == (b"", None)
    r = kafka.read_all(topic)
    rewrite(kafka, topic, [replace(r[0], value=None), replace(r[1], value=b"other"), r[3]])
    for message_id, detail in zip(ids, ["another payload", "another payload", "Another record", "no record"], strict=False):
        said = refusal(cluster, message_id)
        assert said.startswith("22000") and detail in said


@pytest.mark.release
def test_it_tells_retention_from_compaction_and_reading_creates_no_topic_and_no_group(cluster, make_real_kafka, tmp_path):
    kafka = make_real_kafka({"log.cleaner.enable": "true", "log.cleaner.backoff.ms": "100", "auto.create.topics.enable": "true"})
    install_outbox(cluster, kafka)
    kafka.create_topic("compacted", 1, {"cleanup.policy": "compact", "segment.ms": 100, "min.cleanable.dirty.ratio": 0.001})
    compacted = publish(cluster, "compacted", 30)
    old = publish(cluster, kafka.create_topic("old", partitions=1), 2)
    remove_payloads(cluster)
    offsets = tmp_path / "offsets.json"
    offsets.write_text('{"version": 1, "partitions": [{"topic": "old", "partition": 0, "offset": 1}]}')
    kafka.tool("org.apache.kafka.tools.DeleteRecordsCommand", "--bootstrap-server", kafka.bootstrap, "--offset-json-file", offsets)
    wait_until(lambda: publish(cluster, "compacted", 1, key="'last'") and kafka.read_all("compacted")[0].offset == 27, interval=0.3)
    assert refusal(cluster, old[0]).startswith(f"P0002 the payload of message {old[0]} was removed by Kafka's retention")
    assert refusal(cluster, compacted[5]).startswith(f"P0002 the payload of message {compacted[5]} was removed by Kafka's compaction")
    assert (payload(cluster, old[1]), payload(cluster, compacted[29])) == (b"2", b"30")
    assert cluster.sql("SELECT payload FROM outbox.read_topic('compacted', 'earliest', max_records => 2)") == [(b"28",), (b"29",)]
    assert cluster.sql("SELECT payload FROM outbox.read_topic('old', 0, 0)") == [(b"2",)]
    with pytest.raises(psycopg.errors.UndefinedObject):
        cluster.sql("SELECT outbox.read_topic('missing')")
    assert "missing" not in kafka.admin.list_topics(timeout=30).topics and kafka.admin.list_groups(timeout=30) == []


@pytest.mark.release
def test_a_receipt_without_an_offset_is_an_error(cluster, embedded):
    embedded.create_topic("t", partitions=1)
    install_outbox(cluster, embedded)
    embedded.inject("Produce", "DUPLICATE_SEQUENCE_NUMBER", 1)
    (message_id,) = publish(cluster, "t", 1)
    remove_payloads(cluster)
    assert refusal(cluster, message_id).startswith(f"55000 the receipt of message {message_id} has no offset")
