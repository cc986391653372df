"""Payloads of topics with keep_payload => false leave a drained segment, and everything else about their messages stays."""

import pathlib
import subprocess

import psycopg
import pytest
from harness import install_outbox, seeded, size, wait_until
from harness.load import drain
from harness.segments import configure, describe, roll, waits_for

# The statements of these tests must not have the mark, since the server log is in the data directory.
MARKED = "reverse('DEKRAM') || (SELECT string_agg(md5(i || '/' || n), '') FROM generate_series(1, %s / 32) i)"
ALL_BUT_PAYLOAD = """SELECT message_id, topic, key, headers, enqueued_at, state, kafka_partition, kafka_offset
                     FROM outbox.messages ORDER BY message_id"""


@pytest.fixture
def db(cluster, embedded):
    """Payloads of the topic "gone" are not kept, and those of "kept" are."""
    for topic in ("gone", "kept"):
        embedded.create_topic(topic, partitions=2)
    install_outbox(cluster, embedded)
    cluster.sql("SELECT outbox.set_topic('*', keep_payload => false), outbox.set_topic('kept', keep_payload => true)")
    cluster.sql("SELECT outbox.set_topic('gone', attempts => 20)")
    return cluster


def enqueue(cluster, topic, count, length=100):
    cluster.sql(f"SELECT count(outbox.enqueue(%s, {MARKED}, n::text)) FROM generate_series(1, %s) n", [topic, length, count])


def removed(cluster, dbname="postgres"):
    return cluster.value("SELECT count(*) FROM outbox.messages WHERE payload_removed", dbname=dbname)


def wait_removed(cluster, count):
    wait_until(lambda: removed(cluster) == count, 60, lambda: describe(cluster), interval=0.1)


def wait_for(cluster, text):
    wait_until(lambda: text in waits_for(cluster).get(1, ""), 30, lambda: describe(cluster))


@pytest.mark.versions
def test_a_segment_shrinks_and_no_file_has_the_payloads_while_all_else_stays(db):
    for length, count in ((2048, 500), (100, 20), (20_000, 2)):
        enqueue(db, "gone", count, length)
    db.sql("""SELECT outbox.enqueue('kept', repeat(md5(n::text), n)) FROM unnest('{1, 500}'::int[]) n;
              SELECT outbox.enqueue('gone', NULL::text, 'tombstone');
              SELECT outbox.enqueue('gone', '', 'empty', '{"a": "b"}', dedup_key => 'once')""")
    drain(db)
    db.sql("SELECT outbox.enqueue('gone', 'later ' || n, publish_at => now() + '1 day') FROM generate_series(1, 3) n")
    db.sql("CREATE INDEX own ON outbox._message_1 (length(payload)); ANALYZE; ANALYZE outbox._message")
    assert db.sql("SELECT tablename FROM pg_stats WHERE schemaname = 'outbox' AND attname = 'payload'") == []
    db.sql("SELECT outbox.cancel(message_id) FROM outbox.scheduled_messages")
    before, size_of_first = db.sql(ALL_BUT_PAYLOAD), "SELECT message_bytes FROM outbox.segments WHERE segment = 1"
    bytes_before = db.value(size_of_first)
    roll(db)
    wait_removed(db, 523)
    wait_until(lambda: db.value("SELECT state = 'archived' FROM outbox.segments WHERE segment = 1"), 60)
    assert db.value(size_of_first) < bytes_before / 5 and db.sql(ALL_BUT_PAYLOAD) == before
    stayed = "SELECT key, length(payload) FROM outbox.messages WHERE NOT payload_removed ORDER BY message_id"
    assert sorted(db.sql(stayed), key=repr) == [("tombstone", None), (None, 16000), (None, 32)]
    assert db.sql("SELECT attname FROM pg_stats WHERE tablename = 'own'") == []
    db.sql("CHECKPOINT")
    search = ["grep", "-rl", "--exclude-dir=pg_wal", "MARKED", pathlib.Path(db.value("SHOW data_directory"))]
    assert subprocess.run(search, capture_output=True, text=True, check=False).stdout == ""

    message_id = db.value("SELECT message_id FROM outbox.messages WHERE key = 'empty'")
    db.sql("SELECT outbox.enqueue('gone', 'again', dedup_key => 'once'), outbox.expect_ack('gone', 'c', '1 h')")
    db.sql("SELECT outbox.ack(%s, 'c')", [message_id])
    assert db.sql("SELECT state, payload_removed, headers FROM outbox.get_message(%s)", [message_id]) == [("acked", True, {"a": "b"})]
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="was removed from the log, so it cannot be replayed"):
        db.sql("SELECT outbox.replay('gone', NULL, NULL)")
    assert db.value("SELECT count(*) FROM outbox.messages") == len(before) and db.value("SELECT outbox.replay('kept', NULL, NULL)") == 2
    assert db.value("INSERT INTO outbox.messages (topic) VALUES ('kept') RETURNING payload_removed") is False

    assert db.sql("SELECT topic, keep_payload FROM outbox.topics ORDER BY 1") == [("*", False), ("gone", False), ("kept", True)]
    db.sql("SELECT outbox.reset_topic('kept')")
    wait_removed(db, 525)


def test_verify_compares_a_record_with_the_digest_of_its_removed_payload(cluster, kafka, unique):
    install_outbox(cluster, kafka)
    topic = kafka.create_topic(unique, partitions=1)
    cluster.sql("SELECT outbox.set_topic(%s, keep_payload => false)", [topic])
    enqueue(cluster, topic, 3)
    drain(cluster)
    roll(cluster)
    wait_removed(cluster, 3)
    verdict = "SELECT found, missing, changed FROM outbox.verify(%s)"
    assert cluster.sql(verdict, [topic]) == [(3, 0, 0)]
    cluster.sql("""SET LOCAL outbox.allow_data_loss = on; UPDATE outbox._message SET headers = '{"outbox-removed": 7}' WHERE key = '2'""")
    assert cluster.sql(verdict, [topic]) == [(2, 0, 1)]


def test_parked_messages_and_dead_letters_keep_their_payload(db, embedded):
    for topic, attempts in (("late", 1000), ("dead", 1)):
        embedded.topic_error(embedded.create_topic(topic, partitions=1), "TOPIC_AUTHORIZATION_FAILED")
        db.sql("SELECT outbox.set_topic(%s, %s, '50 ms', '200 ms', keep_payload => false)", [topic, attempts])
        db.sql("SELECT outbox.enqueue(%s, %s::text)", [topic, f"of {topic}"])
    enqueue(db, "gone", 1)
    waiting = "SELECT state, payload FROM outbox.messages WHERE NOT payload_removed ORDER BY 1"
    wait_until(lambda: db.sql(waiting)[:2] == [("dead", "of dead"), ("parked", "of late")], 60)
    roll(db)
    wait_removed(db, 1)
    assert db.sql(waiting) == [("dead", "of dead"), ("parked", "of late")]
    for topic in ("late", "dead"):
        embedded.topic_error(topic, "NO_ERROR")
    db.sql("SELECT outbox.set_topic('dead', 1000), outbox.resend_all('dead')")
    assert [embedded.consume(topic, until=1)[0].value for topic in ("late", "dead")] == [b"of late", b"of dead"]
    wait_removed(db, 2)


@pytest.mark.release
def test_a_snapshot_that_shows_a_message_as_parked_keeps_its_payload(db, embedded):
    embedded.topic_error(embedded.create_topic("late", partitions=1), "TOPIC_AUTHORIZATION_FAILED")
    db.sql("SELECT outbox.set_topic('late', 1000, '50 ms', '200 ms', keep_payload => true), outbox.enqueue('late', 'real')")
    wait_until(lambda: db.value("SELECT count(*) FROM outbox.parked_messages"), 60)
    roll(db)
    wait_until(lambda: db.value("SELECT state = 'archived' FROM outbox.segments WHERE segment = 1"), 60)
    with db.connect() as old:
        old.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        old.execute("SELECT 1")
        embedded.topic_error("late", "NO_ERROR")
        wait_until(lambda: not db.value("SELECT count(*) FROM outbox.parked_messages"), 60)
        db.sql("SELECT outbox.set_topic('late', keep_payload => false)")
        wait_for(db, f"snapshots: pid {old.info.backend_pid}")
        assert old.execute("SELECT state, payload FROM outbox.messages").fetchall() == [("parked", "real")]
    wait_removed(db, 1)


@pytest.mark.release
def test_a_row_that_is_deleted_while_the_removal_waits_stays_deleted(db):
    enqueue(db, "gone", 3)
    drain(db)
    db.sql("SELECT outbox.set_topic('gone', keep_payload => true)")
    roll(db)
    wait_until(lambda: db.value("SELECT state = 'archived' FROM outbox.segments WHERE segment = 1"), 60)
    with db.connect() as eraser:
        eraser.execute("LOCK outbox._message_1 IN ROW EXCLUSIVE MODE")
        db.sql("SELECT outbox.set_topic('gone', keep_payload => false)")
        has_tried = """SELECT 1 FROM pg_stat_activity a, outbox._segment_event e WHERE a.backend_type = 'outbox archive'
                       AND a.query LIKE 'removing%' AND e.note = 'parked saved' AND a.backend_start > e.at"""
        wait_until(lambda: db.sql(has_tried), 60)
        eraser.execute("SET LOCAL outbox.allow_data_loss = on; DELETE FROM outbox._message_1 WHERE key = '2'")
    wait_until(lambda: removed(db), 60)
    assert db.sql("SELECT key FROM outbox.messages ORDER BY 1") == [("1",), ("3",)]


@pytest.mark.release
def test_the_removal_waits_for_a_snapshot_a_lock_and_the_archive_function_and_says_so(db):
    db.sql("""CREATE TABLE archive (payload bytea);
              CREATE FUNCTION take(segment regclass) RETURNS void LANGUAGE plpgsql
              AS $$ BEGIN EXECUTE format('INSERT INTO archive SELECT payload FROM %s', segment); END $$""")
    configure(db, archive_mode="function")
    enqueue(db, "gone", 3)
    drain(db)
    with db.connect() as old, db.connect() as dump:
        old.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        old.execute("SELECT 1")
        dump.execute("LOCK outbox._message_1 IN ACCESS SHARE MODE")
        roll(db)
        wait_for(db, "an archive function")
        db.sql("SELECT outbox.set_archive_function('take(regclass)')")
        wait_for(db, f"snapshots: pid {old.info.backend_pid}")
        assert old.execute("SELECT count(payload) FROM outbox.messages").fetchone() == (3,)
        old.commit()
        wait_for(db, f"locks: pid {dump.info.backend_pid}")
        db.sql("SELECT outbox.set_alert('log_not_cleaned', after => '0')")
        wait_until(lambda: db.sql("SELECT 1 FROM outbox.alerts WHERE code = 'log_not_cleaned' AND text LIKE '%locks: pid%'"), 60)
        enqueue(db, "kept", 1)
        drain(db)
        assert removed(db) == 0
    wait_removed(db, 3)
    assert db.value("SELECT count(payload) FROM archive") == 3


@pytest.mark.release
def test_the_removal_names_the_writers_of_another_database_and_a_standby_that_it_waits_for(db, closing):
    other, standby = db.createdb("other"), closing(db.standby())
    standby.configure(hot_standby_feedback="on", wal_receiver_status_interval="1s")
    standby.reload()
    db.sql("SELECT outbox.set_alert('log_not_cleaned', after => '0')")
    with db.connect(other) as writer, db.connect(other) as preparer, db.connect(other) as reader:
        writer.execute("SELECT pg_current_xact_id()")
        preparer.execute("SELECT pg_current_xact_id(); PREPARE TRANSACTION 'forgotten'")
        reader.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        enqueue(db, "gone", 3)
        roll(db)
        named = f'pid {writer.info.backend_pid} in database "other"'
        for holder in (named, 'prepared transaction "forgotten" in database "other"', "standby"):
            wait_for(db, holder)
        assert f"pid {reader.info.backend_pid} " not in waits_for(db)[1] and removed(db) == 0
        assert named in db.value("SELECT text FROM outbox.alerts WHERE code = 'log_not_cleaned' AND ended_at IS NULL")
        standby.stop()
        writer.rollback()
        db.sql("ROLLBACK PREPARED 'forgotten'", dbname=other)
        wait_removed(db, 3)


@pytest.mark.release
def test_kills_lose_no_state_and_a_standby_and_a_dump_have_the_marks(db, closing):
    random, standby, total = seeded("removal"), closing(db.standby()), 0
    is_removing = "SELECT pid FROM outbox.workers WHERE process = 'outbox archive' AND reason LIKE 'removing%'"
    for kill in ["crash", "terminate"] * size(1, 10):
        count = random.randrange(8000, 12000)
        enqueue(db, "gone", count, 32)
        total += count
        assert db.value("SELECT outbox.drain('2 min')")
        before = db.sql(ALL_BUT_PAYLOAD)
        db.sql("CHECKPOINT")
        roll(db)
        wait_until(lambda total=total: db.sql(is_removing) or removed(db) == total, 60, interval=0.002)
        if kill == "crash":
            db.crash()
            db.start()
        else:
            db.sql(f"SELECT pg_terminate_backend(pid) FROM ({is_removing}) p")
        wait_removed(db, total)
        assert db.sql(ALL_BUT_PAYLOAD) == before
    wait_until(lambda: removed(standby) == total, 60)
    copy = db.createdb("copy")
    db.restore(db.dump(), copy)
    assert removed(db, copy) == total and db.sql(ALL_BUT_PAYLOAD, dbname=copy) == standby.sql(ALL_BUT_PAYLOAD) == before
