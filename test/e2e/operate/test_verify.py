"""outbox.verify() finds what is wrong on a topic, and calls nothing else a fault."""

import pathlib
import struct
from dataclasses import replace

import psycopg
import pytest
from confluent_kafka import Producer
from harness import install_outbox, size, wait_until
from harness.formats import DAY_MS, Format, formats
from harness.load import Load, drain
from harness.records import Record
from psycopg.rows import dict_row


def verify(cluster, topic, dbname="postgres", period="", user="postgres"):
    """The columns that are neither 0 nor empty."""
    with cluster.connect(dbname, user=user) as c:
        row = c.cursor(row_factory=dict_row).execute(f"SELECT * FROM outbox.verify(%s{period})", [topic]).fetchone()
    return {name: sorted(map(str, value)) if isinstance(value, list) else value for name, value in row.items() if value}


def publish(cluster, topic, count, dbname="postgres", key="(i %% 3)::text", payload="i::text"):
    """Returns the ids."""
    enqueue = f"""SELECT outbox.enqueue(%s, {payload}, {key}, '{{"type": "x", "a": [1, null]}}')::text FROM generate_series(1, %s) i"""
    ids = [message_id for (message_id,) in cluster.sql(enqueue, [topic, count], dbname)]
    drain(cluster, dbname)
    return ids


def write(kafka, topic, records):
    """As another producer, one record after the other."""
    producer = Producer({"bootstrap.servers": kafka.bootstrap, "enable.idempotence": True})
    for r in records:
        producer.produce(topic, r.value, r.key, partition=r.partition, timestamp=r.timestamp, headers=list(r.headers))
    assert producer.flush(120) == 0


def rewrite(kafka, topic, records):
    kafka.delete_topic(topic)
    wait_until(lambda: topic not in kafka.admin.list_topics(timeout=5).topics)
    write(kafka, kafka.create_topic(topic, partitions=1), records)


@pytest.fixture
def topic(shared_cluster, database, kafka, unique):
    install_outbox(shared_cluster, kafka, database)
    return kafka.create_topic(unique, partitions=1)


@pytest.mark.parametrize("timestamps", ["CreateTime", "LogAppendTime"])
def test_a_clean_topic_is_clean_over_segments_lanes_and_replays(shared_cluster, database, kafka, unique, timestamps):
    topic = kafka.create_topic(unique, partitions=3, config={"message.timestamp.type": timestamps})
    install_outbox(shared_cluster, kafka, database)
    assert verify(shared_cluster, topic, database) == {}
    publish(shared_cluster, topic, 100, database)
    shared_cluster.sql("SELECT outbox.set_lanes(3)", dbname=database)
    between = shared_cluster.value("SELECT clock_timestamp() + interval '1 ms'", dbname=database)
    wait_until(lambda: shared_cluster.value("SELECT clock_timestamp() > %s", [between], database))
    publish(shared_cluster, topic, 30, database, key="NULL::text", payload="NULL::text")
    publish(shared_cluster, kafka.create_topic(f"{unique}-other"), 5, database)
    assert verify(shared_cluster, topic, database, f", '{between}'") == {"published": 30, "found": 30}
    assert verify(shared_cluster, topic, database, f", until => '{between}'") == {"published": 100, "found": 100}
    shared_cluster.sql("SELECT outbox.replay(%s, NULL, NULL)", [topic], database)
    drain(shared_cluster, database)
    assert verify(shared_cluster, topic, database) == {"published": 260, "found": 260}


@pytest.mark.parametrize("record_format", formats("all"))
def test_each_format_is_verified_also_after_it_has_changed(shared_cluster, database, kafka, unique, record_format):
    topic = kafka.create_topic(unique, partitions=3)
    install_outbox(shared_cluster, kafka, database)
    record_format.set(shared_cluster, database)
    enqueue = f"SELECT outbox.enqueue(%s, i::text, mod(i, 5), '{record_format.headers}') FROM generate_series(1, 30) i"
    shared_cluster.sql(enqueue, [topic], database)
    drain(shared_cluster, database)
    first = kafka.read_all(topic)[0]
    write(kafka, topic, [first])
    shared_cluster.sql("""SELECT outbox.set_record_format('*', 'consistent_random', 'other', '{"new": 1}')""", dbname=database)
    shared_cluster.sql("SELECT outbox.replay(%s, NULL, NULL)", [topic], database)
    drain(shared_cluster, database)
    assert verify(shared_cluster, topic, database) == {"published": 60, "found": 60, "repeated": 1, "repeated_ids": [first.id]}


def test_a_given_time_neither_hides_a_repeat_nor_makes_a_record_foreign(shared_cluster, database, kafka, topic):
    enqueue = "SELECT outbox.enqueue(%s, 'x', 'k', %s::jsonb)::text"
    shared_cluster.sql("SELECT outbox.pause()", dbname=database)
    message_id = shared_cluster.value(enqueue, [topic, Format(age_ms=DAY_MS).headers], database)
    time_ms = shared_cluster.value("SELECT (headers ->> 'outbox-timestamp')::bigint FROM outbox.messages", dbname=database)
    # The record of an earlier attempt stands before that of the receipt.
    write(kafka, topic, [Record(topic, 0, 0, b"k", b"x", [("id", message_id.encode())], time_ms)])
    shared_cluster.sql("SELECT outbox.resume()", dbname=database)
    drain(shared_cluster, database)
    assert verify(shared_cluster, topic, database) == {"published": 1, "found": 1, "repeated": 1, "repeated_ids": [message_id]}
    opened = shared_cluster.value("SELECT clock_timestamp()", dbname=database)
    until = shared_cluster.value("SELECT clock_timestamp() + interval '5 ms'", dbname=database)
    wait_until(lambda: shared_cluster.value("SELECT clock_timestamp() > %s", [until], database))
    shared_cluster.sql(enqueue, [topic, f'{{"outbox-timestamp": "{opened.isoformat()}"}}'], database)
    drain(shared_cluster, database)
    assert verify(shared_cluster, topic, database, f", '{opened}', '{until}'") == {}


def test_an_exact_copy_is_a_repeat_and_other_records_are_foreign(shared_cluster, database, kafka, topic):
    ids = publish(shared_cluster, topic, 10, database)
    records = kafka.read_all(topic)
    write(kafka, topic, [records[4], replace(records[5], value=b"only the id is ours"), replace(records[6], headers=[])])
    expected = {"published": 10, "found": 10, "repeated": 1, "repeated_ids": [ids[4]], "foreign_records": 2}
    assert verify(shared_cluster, topic, database) == expected


@pytest.mark.basic
def test_a_topic_that_was_written_anew_shows_what_is_missing_changed_and_out_of_order(shared_cluster, database, kafka, topic):
    ids = publish(shared_cluster, topic, 12, database)
    r = kafka.read_all(topic)
    # 0 and 3 have the same key, and 1 and 2 have not
    rewrite(kafka, topic, [r[3], r[2], r[1], r[0], r[4], replace(r[6], value=b"other"), replace(r[7], timestamp=1), *r[8:11]])
    assert verify(shared_cluster, topic, database) == {
        **{"published": 12, "found": 8, "missing": 2, "missing_ids": sorted([ids[5], ids[11]])},
        **{"out_of_order": 1, "out_of_order_ids": [ids[3]], "changed": 2, "changed_ids": sorted(ids[6:8])},
    }


def test_a_late_commit_and_parked_messages_are_in_order(shared_cluster, database, kafka, unique):
    install_outbox(shared_cluster, kafka, database)
    load = Load(shared_cluster, unique, database, writers=size(3, 8), keys=3, pause_s=0.005)
    with load, shared_cluster.connect(database) as late:
        late.execute("SELECT outbox.enqueue(%s, 'enqueued first', 'k')", [unique])
        shared_cluster.sql("SELECT outbox.enqueue(%s, 'committed first', 'k')", [unique], database)
        wait_until(lambda: shared_cluster.value("SELECT count(*) > 20 FROM outbox.parked_messages", dbname=database))
        kafka.create_topic(unique, partitions=2)
        wait_until(lambda: shared_cluster.value("SELECT count(*) = 0 FROM outbox.parked_messages", dbname=database))
        late.commit()
        for _ in range(size(3, 50)):  # under traffic
            load.wait_for_more(10)
            found = verify(shared_cluster, unique, database)
            assert found == {"published": found["published"], "found": found["published"]}


def cut_batch(path, number):
    """A batch begins with its offset and its length."""
    data, begin = path.read_bytes(), 0
    for _ in range(number + 1):
        start, begin = begin, begin + 12 + struct.unpack_from(">i", data, begin + 8)[0]
    path.write_bytes(data[:start] + data[begin:])


@pytest.mark.release
def test_a_record_that_was_cut_from_the_file_is_missing_and_those_that_kafka_removed_have_expired(cluster, make_real_kafka, tmp_path):
    kafka = make_real_kafka({"log.cleaner.enable": "true", "log.cleaner.backoff.ms": "100"})
    install_outbox(cluster, kafka)
    config = {"cleanup.policy": "compact", "segment.ms": 100, "min.cleanable.dirty.ratio": 0.001, "delete.retention.ms": 0}
    kafka.create_topic("compacted", partitions=1, config=config)
    publish(cluster, "compacted", 30)
    publish(cluster, "compacted", 1, payload="NULL::text")
    count = 31

    def is_compacted():
        nonlocal count
        count += len(publish(cluster, "compacted", 1, key="'last'"))
        return sorted(r.key for r in kafka.read_all("compacted") if r.key != b"last") == [b"0", b"2"]

    wait_until(is_compacted, interval=0.3)
    found = verify(cluster, "compacted")
    assert found == {"published": count, "found": found["found"], "expired": count - found["found"]} and found["expired"] >= 29

    publish(cluster, kafka.create_topic("old", partitions=1), 10)
    offsets = tmp_path / "offsets.json"
    offsets.write_text('{"version": 1, "partitions": [{"topic": "old", "partition": 0, "offset": 4}]}')
    kafka.tool("org.apache.kafka.tools.DeleteRecordsCommand", "--bootstrap-server", kafka.bootstrap, "--offset-json-file", offsets)
    assert verify(cluster, "old") == {"published": 10, "found": 6, "expired": 4}

    kafka.create_topic("cut", partitions=1)
    ids = [publish(cluster, "cut", 1)[0] for _ in range(3)]
    kafka.stop()
    (log,) = pathlib.Path(kafka.log_path).parent.glob("**/cut-0/*.log")
    cut_batch(log, 1)
    kafka.start()
    with kafka.reader("cut") as reader:
        assert reader.end_offsets() == {("cut", 0): 3}
    assert verify(cluster, "cut") == {"published": 3, "found": 2, "missing": 1, "missing_ids": [ids[1]]}


@pytest.mark.release
def test_more_messages_than_fit_into_memory_are_compared_through_files(cluster, kafka, unique):
    topic = kafka.create_topic(unique, partitions=3)
    install_outbox(cluster, kafka)
    count = size(300_000, 3_000_000)
    cluster.sql("SELECT count(outbox.enqueue(%s, i::text, (i %% 1000)::text)) FROM generate_series(1, %s) i", [topic, count])
    drain(cluster, seconds=300)
    assert verify(cluster, topic) == {"published": count, "found": count}
    with cluster.connect() as c, pytest.raises(psycopg.errors.ConfigurationLimitExceeded, match="temp_file_limit"):
        c.execute("SET temp_file_limit = '1MB'")
        c.execute("SELECT outbox.verify(%s)", [topic])


def readers(cluster):
    children = pathlib.Path(f"/proc/{cluster.postmaster_pid}/task/{cluster.postmaster_pid}/children").read_text().split()
    titles = (pathlib.Path(f"/proc/{pid}/cmdline") for pid in children)
    return [title for title in titles if title.exists() and b"outbox verify" in title.read_bytes()]


def test_it_can_be_cancelled_while_kafka_is_away_and_leaves_no_process_and_no_thread(cluster, embedded):
    install_outbox(cluster, embedded)
    embedded.down()
    with cluster.connect(autocommit=True) as c:
        c.execute("SET statement_timeout = '300ms'")
        with pytest.raises(psycopg.errors.QueryCanceled):
            c.execute("SELECT outbox.verify('t')")
        assert len(list(pathlib.Path(f"/proc/{c.info.backend_pid}/task").iterdir())) == 1
        wait_until(lambda: not readers(cluster))


def test_operators_may_call_it_and_hear_of_its_progress(shared_cluster, database, topic, unique):
    publish(shared_cluster, topic, 7, database)
    shared_cluster.psql(f'CREATE ROLE "{unique}" LOGIN; SELECT outbox.grant_producer(\'"{unique}"\')', database)
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        verify(shared_cluster, topic, database, user=unique)
    shared_cluster.sql("SELECT outbox.grant_operator(%s)", [f'"{unique}"'], database)
    notices = []
    with shared_cluster.connect(database, user=unique) as c:
        c.add_notice_handler(lambda notice: notices.append(notice.message_primary))
        assert c.execute("SELECT found FROM outbox.verify(%s)", [topic]).fetchone() == (7,)
    assert "read 7 messages of the log" in notices and notices[-1] == "read 7 records of the topic"


def test_bad_arguments_get_a_clear_error(shared_cluster, database, topic):
    sqlstates = {"NULL": "22004", "'a b'": "22023", "'t', now(), now() - interval '1 s'": "22023", "'missing'": "42704"}
    for arguments, sqlstate in sqlstates.items():
        with pytest.raises(psycopg.Error) as raised:
            shared_cluster.sql(f"SELECT outbox.verify({arguments})", dbname=database)
        assert (raised.value.sqlstate, bool(raised.value.diag.message_hint)) == (sqlstate, True), arguments
