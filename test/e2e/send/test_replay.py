"""outbox.replay(): what is published and still in the log is published again, in order, marked as such."""

import concurrent.futures
import datetime
import pathlib
import re

import psycopg
import pytest
from harness import install_outbox, size, wait_until

MEASURES_MEMORY = True
HEADER = "outbox-replayed"


@pytest.fixture
def outbox(shared_cluster, database, kafka, unique):
    """(connection in autocommit, topic with one partition)"""
    topic = kafka.create_topic(unique, partitions=1)
    install_outbox(shared_cluster, kafka, database)
    with shared_cluster.connect(database, autocommit=True) as c:
        yield c, topic


def value(connection, query, params=None):
    row = connection.execute(query, params).fetchone()
    return row and row[0]


def drain(connection):
    assert value(connection, "SELECT outbox.drain('2 min')")


def enqueue(connection, topic, *payloads):
    return [value(connection, "SELECT outbox.enqueue(%s, %s, 'k', '{\"h\": \"1\"}')", [topic, p]) for p in payloads]


def replay(connection, topic, since=None, until=None, target=None):
    return value(connection, "SELECT outbox.replay(%s, %s, %s, %s)", [topic, since, until, target])


@pytest.mark.basic
def test_what_is_published_is_published_again_in_order_with_its_id_and_a_header(outbox, kafka):
    c, topic = outbox
    other = kafka.create_topic(f"{topic}-other", partitions=1)
    ids = enqueue(c, topic, "a", "b")
    enqueue(c, other, "of another topic")
    c.execute("SELECT outbox.roll()")
    ids += [value(c, "SELECT outbox.enqueue(%s, NULL::text)", [topic])]
    c.execute("SELECT outbox.roll()")
    ids += enqueue(c, topic, "d" * 5000, "e")
    drain(c)
    before = datetime.datetime.now(datetime.UTC)
    c.execute("SELECT outbox.pause()")
    enqueue(c, topic, "not published yet")
    with c.transaction(force_rollback=True):  # which takes its copies along
        assert replay(c, topic) == 5
    assert replay(c, topic) == 5
    c.execute("SELECT outbox.resume()")
    drain(c)
    records = kafka.read_all(topic)
    assert len(records) == 11
    first, last = records[:5], records[6:]
    assert [r.id for r in last] == [str(i) for i in ids] == [r.id for r in first]
    for old, new in zip(first, last, strict=True):
        assert (old.key, old.value, old.timestamp) == (new.key, new.value, new.timestamp)
        assert new.headers == [*old.headers, (HEADER, new.header(HEADER))]
    (at,) = {r.header(HEADER).decode() for r in last}
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z", at)
    assert abs(datetime.datetime.fromisoformat(at) - before) < datetime.timedelta(seconds=60)
    # copies are not copied: the next call finds the five, and the one that was pending
    assert replay(c, topic) == 6
    drain(c)
    assert replay(c, other) == 1
    assert replay(c, "never-used") == 0


def test_a_roll_in_a_long_transaction_hides_nothing_that_was_enqueued_meanwhile(outbox):
    c, topic = outbox
    enqueue(c, topic, "before the roll's commit")
    c.execute("SELECT outbox.roll()")
    drain(c)
    wait_until(lambda: value(c, "SELECT drained_at FROM outbox.segments ORDER BY segment LIMIT 1"), 30, "it is drained")
    # as if outbox.roll() had been called in a transaction of an hour
    with c.transaction():
        c.execute("SET LOCAL outbox.allow_data_loss = on")
        c.execute("UPDATE outbox._segment_event SET at = at - interval '1 hour' WHERE event = 'rolled'")
    assert replay(c, topic, since=datetime.datetime.now(datetime.UTC) - datetime.timedelta(minutes=30)) == 1


def test_both_views_of_a_replayed_message_are_of_the_message_itself(outbox):
    c, topic = outbox
    (message,) = enqueue(c, topic, "x")
    drain(c)
    c.execute("SELECT outbox.pause()")
    assert replay(c, topic) == 1
    rows = "SELECT state, headers ? 'outbox-replayed' FROM outbox.messages WHERE message_id = %s ORDER BY 1"
    assert c.execute(rows, [message]).fetchall() == [("pending", True), ("published", False)]
    assert c.execute("SELECT state, headers FROM outbox.get_message(%s)", [message]).fetchall() == [("published", {"h": "1"})]
    assert value(c, "SELECT outbox.wait_published(%s, '0 s')", [message]) is True
    c.execute("SELECT outbox.resume()")
    drain(c)
    assert c.execute(rows, [message]).fetchall() == [("published", False), ("published", True)]
    offsets = c.execute("SELECT kafka_offset FROM outbox.messages WHERE message_id = %s ORDER BY 1", [message]).fetchall()
    assert offsets == [(0,), (1,)]


def test_since_is_included_until_is_not_and_the_target_topic_may_be_another(outbox, kafka):
    c, topic = outbox
    target = kafka.create_topic(f"{topic}-target", partitions=1)
    ids = enqueue(c, topic, *"abcde")
    drain(c)
    times = [value(c, "SELECT enqueued_at FROM outbox.get_message(%s)", [i]) for i in ids]
    assert replay(c, topic, times[1], times[3], target) == 2
    assert replay(c, topic, times[4], None, target) == 1
    assert replay(c, topic, None, times[1], target) == 1
    assert replay(c, topic, times[3], times[1], target) == 0
    assert replay(c, topic, "-infinity", "infinity", target) == 5
    drain(c)
    records = kafka.consume(target, until=9)
    assert [r.value for r in records] == [b"b", b"c", b"e", b"a", b"a", b"b", b"c", b"d", b"e"]
    assert value(c, "SELECT count(*) FROM outbox.messages WHERE topic = %s", [target]) == 9
    # what was replayed to a topic is no message of that topic
    assert replay(c, target) == 0


def test_a_segment_closed_before_since_is_left_out_and_no_other(outbox):
    c, topic = outbox
    enqueue(c, topic, "a")
    drain(c)
    c.execute("SELECT outbox.roll()")
    wait_until(lambda: value(c, "SELECT count(*) FROM outbox._segment_event WHERE event = 'quiet'"), 30)
    # as if its last writer had ended an hour ago, though its message is younger
    c.execute("SET outbox.allow_data_loss = on")
    c.execute("UPDATE outbox._segment_event SET at = at - interval '1 hour' WHERE event = 'quiet'")
    assert replay(c, topic, datetime.datetime.now() - datetime.timedelta(minutes=61)) == 1
    assert replay(c, topic, datetime.datetime.now() - datetime.timedelta(minutes=58)) == 0
    # a segment opened after `until` may have older messages
    c.execute("UPDATE outbox._segment SET opened_at = opened_at + interval '1 hour'")
    assert replay(c, topic, None, datetime.datetime.now() + datetime.timedelta(minutes=30)) == 1


def test_a_dead_letter_is_replayed_once_it_was_resent_and_once_only(outbox, kafka, unique):
    c, topic = outbox
    kafka.alter_topic(topic, {"max.message.bytes": 1000})
    c.execute("SELECT outbox.set_topic(%s, order_on_failure => 'until_dead')", [topic])
    ids = enqueue(c, topic, "a", "x" * 2000, "y" * 2000)
    drain(c)
    assert value(c, "SELECT count(*) FROM outbox.dead_letters") == 2
    assert replay(c, topic) == 1
    kafka.alter_topic(topic, {"max.message.bytes": 100_000})
    c.execute("SELECT outbox.roll()")
    c.execute("SELECT outbox.roll()")

    def resent():
        c.execute("SELECT outbox.resend(%s)", [ids[1]])
        drain(c)
        return value(c, "SELECT state FROM outbox.get_message(%s)", [ids[1]]) == "published"

    wait_until(resent, message="the topic takes it")
    target = kafka.create_topic(f"{unique}-target", partitions=1)
    first = value(c, "SELECT enqueued_at FROM outbox.get_message(%s)", [ids[0]])
    assert replay(c, topic, first, first + datetime.timedelta(seconds=10), target) == 2
    drain(c)
    # the order is that of the log: the resent one stands where it was resent
    assert [r.id for r in kafka.consume(target, until=2)] == [str(ids[0]), str(ids[1])]


def give_up_soon(c, topic):
    c.execute("SELECT outbox.set_topic(%s, attempts => 1, backoff => '10 ms', backoff_cap => '10 ms', "
              "order_on_failure => 'until_dead')", [topic])


def test_a_copy_that_kafka_refuses_is_a_dead_letter_of_its_own(outbox, kafka, unique):
    c, topic = outbox
    (message,) = enqueue(c, topic, "x")
    drain(c)
    absent = f"{unique}-absent"
    give_up_soon(c, absent)
    assert [replay(c, topic, target=absent) for _ in range(2)] == [1, 1]
    drain(c)
    letters = c.execute("SELECT message_id, topic, headers ->> 'outbox-replayed' FROM outbox.dead_letters").fetchall()
    assert [(m, t) for m, t, _ in letters] == [(message, absent)] * 2
    assert len({at for *_, at in letters}) == 2
    # nothing of that is said of the message
    assert value(c, "SELECT state FROM outbox.get_message(%s)", [message]) == "published"
    assert value(c, "SELECT outbox.wait_published(%s, '0 s')", [message]) is True
    states = "SELECT topic, state FROM outbox.messages WHERE message_id = %s ORDER BY 1, 2"
    assert c.execute(states, [message]).fetchall() == [(topic, "published"), (absent, "dead"), (absent, "dead")]
    assert replay(c, topic, target=topic) == 1
    # refused once more, as itself
    c.execute("SELECT outbox.resend(message_id) FROM outbox.dead_letters")
    assert value(c, "SELECT count(*) FROM outbox.dead_letters WHERE resends = 0") == 0
    drain(c)
    assert c.execute("SELECT resends FROM outbox.dead_letters").fetchall() == [(1,), (1,)]
    assert c.execute(states, [message]).fetchall() == [(topic, "published")] * 2 + [(absent, "dead")] * 2

    kafka.create_topic(absent, partitions=1)
    c.execute("SELECT outbox.resend(message_id) FROM outbox.dead_letters")

    def gone():
        drain(c)
        if letters := c.execute("SELECT message_id FROM outbox.dead_letters").fetchall():
            for (letter,) in letters:
                c.execute("SELECT outbox.resend(%s)", [letter])
            return False
        return True

    wait_until(gone, message="the new topic takes them")
    records = kafka.consume(absent, until=2)
    assert {(r.id, r.header(HEADER).decode()) for r in records} == {(str(message), at) for *_, at in letters}
    with pytest.raises(psycopg.errors.NoDataFound):
        c.execute("SELECT outbox.resend(%s)", [message])


@pytest.mark.release
def test_calls_at_once_have_different_times(outbox, shared_cluster, database):
    """Else two copies of a message would be one dead letter."""
    c, topic = outbox
    enqueue(c, topic, "x")
    drain(c)
    c.execute("SELECT outbox.pause()")
    calls, sessions = size(1000, 10000), 3
    many = f"DO $$ BEGIN FOR i IN 1..{calls} LOOP PERFORM outbox.replay('{topic}', NULL, NULL); END LOOP; END $$"
    with concurrent.futures.ThreadPoolExecutor(sessions) as pool:
        list(pool.map(lambda _: shared_cluster.sql(many, dbname=database), range(sessions)))
    times = c.execute("SELECT count(*), count(DISTINCT headers ->> %s) FROM outbox.messages WHERE headers ? %s", [HEADER, HEADER])
    assert times.fetchone() == (calls * sessions, calls * sessions)


def test_who_waited_for_a_copy_that_is_resent_keeps_no_lock_of_it(outbox, shared_cluster, database, unique):
    """The worker would wait for it when that copy fails again, and so would everything else."""
    c, topic = outbox
    (message,) = enqueue(c, topic, "x")
    drain(c)
    give_up_soon(c, f"{unique}-absent")
    for _ in range(2):
        replay(c, topic, target=f"{unique}-absent")
    drain(c)
    with shared_cluster.connect(database) as late, concurrent.futures.ThreadPoolExecutor(1) as pool:
        late.execute("SELECT 1")
        with c.transaction():
            c.execute("SELECT outbox.resend(%s)", [message])
            waiting = pool.submit(late.execute, "SAVEPOINT s; SELECT outbox.discard('{}', 'no')".format(message))
            waits = "SELECT wait_event_type = 'Lock' FROM pg_stat_activity WHERE pid = %s"
            wait_until(lambda: value(c, waits, [late.info.backend_pid]), 30, "it waits")
        with pytest.raises(psycopg.errors.NoDataFound, match="has just resent or discarded") as refused:
            waiting.result()
        assert "Call it again" in refused.value.diag.message_hint
        late.execute("ROLLBACK TO s")
        # it fails again while the other transaction is still open
        drain(c)
        assert c.execute("SELECT resends FROM outbox.dead_letters ORDER BY 1").fetchall() == [(0,), (1,)]
        late.execute("SELECT outbox.discard(%s, 'the oldest')", [message])
    assert c.execute("SELECT resends FROM outbox.dead_letters").fetchall() == [(0,)]


@pytest.mark.release
def test_a_discarded_copy_is_known_as_long_as_it_is_in_the_log(cluster, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1)
    install_outbox(cluster, kafka)
    with cluster.connect(autocommit=True) as c:
        (message,) = enqueue(c, topic, "x")
        drain(c)
        c.execute("SELECT outbox.roll()")
        give_up_soon(c, f"{unique}-absent")
        assert replay(c, topic, target=f"{unique}-absent") == 1
        drain(c)
        c.execute("SELECT outbox.discard(%s, 'nobody reads it')", [message])
        cluster.configure(**{"outbox.retention": 0})
        cluster.reload()
        states = "SELECT state FROM outbox.messages"
        wait_until(lambda: c.execute(states).fetchall() == [("dead",)], 60, "the message is gone")
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="cannot be deleted"):
            c.execute("DELETE FROM outbox.settled_dead_letters")
        c.execute("SELECT outbox.roll()")
        wait_until(lambda: c.execute(states).fetchall() == [], 60, "the copy is gone")
        assert c.execute("DELETE FROM outbox.settled_dead_letters").rowcount == 1


def test_a_dead_letter_and_its_resent_message_survive_a_refused_copy(outbox, kafka, unique):
    """The row of the dead letter tells which of the message's rows is published; a copy must not take its place."""
    c, topic = outbox
    absent = f"{unique}-absent"
    give_up_soon(c, f"{unique}-*")
    message = value(c, "SELECT outbox.enqueue(%s, 'x')", [absent])
    drain(c)
    kafka.create_topic(absent, partitions=1)

    def resent():
        c.execute("SELECT outbox.resend(%s)", [message])
        drain(c)
        return value(c, "SELECT state FROM outbox.get_message(%s)", [message]) == "published"

    wait_until(resent, message="the new topic takes it")
    assert replay(c, absent, target=f"{unique}-another") == 1
    drain(c)
    assert value(c, "SELECT count(*) FROM outbox.dead_letters") == 1
    assert value(c, "SELECT state FROM outbox.get_message(%s)", [message]) == "published"
    assert c.execute("SELECT state FROM outbox.messages ORDER BY 1").fetchall() == [("dead",), ("published",)]
    assert replay(c, absent) == 1


def test_an_old_snapshot_replays_what_it_shows_as_published(outbox, shared_cluster, database):
    c, topic = outbox
    enqueue(c, topic, "seen")
    drain(c)
    with shared_cluster.connect(database) as old:
        old.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        old.execute("SELECT count(*) FROM outbox.messages")
        enqueue(c, topic, "x")
        drain(c)
        c.execute("SELECT outbox.roll()")
        enqueue(c, topic, "y")
        drain(c)
        assert replay(old, topic) == 1
        # nor are the copies of this transaction copied
        assert replay(old, topic) == 1


def test_an_open_replay_of_many_segments_holds_up_neither_enqueue_nor_roll_nor_the_worker(outbox, shared_cluster, database):
    c, topic = outbox
    for _ in range(size(10, 400)):
        enqueue(c, topic, "x")
        c.execute("SELECT outbox.roll()")
    drain(c)
    with shared_cluster.connect(database) as replaying:
        assert replay(replaying, topic) == size(10, 400)
        c.execute("SELECT outbox.roll()")
        enqueue(c, topic, "meanwhile")
        drain(c)


def test_the_limit_of_the_backlog_holds_for_copies(cluster, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1)
    install_outbox(cluster, kafka)
    cluster.sql("SELECT outbox.enqueue(%s, i::text) FROM generate_series(1, 20) i", [topic])
    assert cluster.value("SELECT outbox.drain('2 min')")
    cluster.configure(**{"outbox.backlog_limit": 10, "outbox.backlog_limit_action": "reject"})
    cluster.reload()
    wait_until(lambda: cluster.value("SHOW outbox.backlog_limit") == "10")
    with pytest.raises(psycopg.errors.ConfigurationLimitExceeded) as refused:
        cluster.sql("SELECT outbox.replay(%s, NULL, NULL)", [topic])
    assert "this transaction has enqueued 10 more" in refused.value.diag.message_detail
    assert cluster.value("SELECT outbox.drain('2 min')")
    assert len(kafka.read_all(topic)) == 20


@pytest.mark.release
@pytest.mark.long
def test_many_messages_take_little_memory_and_can_be_cancelled(shared_cluster, database, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1)
    install_outbox(shared_cluster, kafka, database)
    count = size(100_000, 3_000_000)
    with shared_cluster.connect(database, autocommit=True) as c:
        c.execute("SELECT outbox.enqueue(%s, repeat('x', 100), i::text) FROM generate_series(1, %s) i", [topic, count])
        assert value(c, "SELECT outbox.drain('5 min')")
        with pytest.raises(psycopg.errors.QueryCanceled):
            c.execute(f"SET LOCAL statement_timeout = '20 ms'; SELECT outbox.replay('{topic}', NULL, NULL)")
        with shared_cluster.connect(database, autocommit=True) as fresh:
            before = anonymous_memory(fresh.info.backend_pid)
            assert replay(fresh, topic) == count
            grown = anonymous_memory(fresh.info.backend_pid) - before
        print(f"replay of {count} messages: {grown / 1e6:.1f} MB more memory")
        assert grown < 32e6
        assert value(c, "SELECT outbox.drain('5 min')")
    with kafka.reader(topic) as reader:
        assert sum(reader.end_offsets().values()) == 2 * count


def anonymous_memory(pid):
    status = pathlib.Path(f"/proc/{pid}/status").read_text()
    return int(re.search(r"RssAnon:\s+(\d+) kB", status)[1]) * 1024


@pytest.mark.release
def test_a_copy_of_the_database_can_replay_what_the_original_has_published(cluster, kafka, unique, closing):
    topic = kafka.create_topic(unique, partitions=1)
    install_outbox(cluster, kafka)
    cluster.sql("SELECT outbox.enqueue(%s, i::text) FROM generate_series(1, 3) i", [topic])
    assert cluster.value("SELECT outbox.drain('2 min')")
    cluster.sql("SELECT outbox.replay(%s, NULL, NULL)", [topic])
    cluster.sql("SELECT outbox.drain('2 min')")
    cluster.sql("SELECT outbox.pause()")
    cluster.sql("SELECT outbox.enqueue(%s, '4')", [topic])
    cluster.stop()
    copy = closing(cluster.copy())
    copy.sql("SELECT outbox.resume()")
    assert copy.value("SELECT outbox.replay(%s, NULL, NULL)", [topic]) == 3
    assert copy.value("SELECT outbox.adopt()") == 4  # three copies, and the one that was pending
    assert copy.value("SELECT outbox.drain('2 min')")
    assert [r.value for r in kafka.consume(topic, until=10)[6:]] == [b"4", b"1", b"2", b"3"]
    assert copy.value("SELECT outbox.replay(%s, NULL, NULL)", [topic]) == 4


def test_a_replay_that_would_leave_an_old_value_in_a_compacted_topic_is_refused(shared_cluster, database, kafka, unique):
    install_outbox(shared_cluster, kafka, database)
    topic = kafka.create_topic(unique, partitions=1, config={"cleanup.policy": "compact"})

    def value(query, *params):
        return shared_cluster.value(query, params or None, database)

    old = value("SELECT outbox.enqueue(%s, 'old', 'k')", topic)
    between = value("SELECT clock_timestamp()")
    new = value("SELECT outbox.enqueue(%s, 'new', 'k')", topic)
    assert value("SELECT outbox.drain('2 min')")
    for call in (("SELECT outbox.replay(%s, NULL, %s)", topic, between), ("SELECT outbox.replay(%s)", old)):
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="would leave old values"):
            value(*call)
    assert (value("SELECT outbox.replay(%s, NULL, NULL)", topic), value("SELECT outbox.replay(%s)", new)) == (2, 1)


def test_a_replayed_copy_that_kafka_refuses_holds_back_no_new_message(outbox, kafka):
    c, topic = outbox
    (large,) = enqueue(c, topic, "x" * 2000)
    drain(c)
    kafka.alter_topic(topic, {"max.message.bytes": 1000})

    def is_refused():
        c.execute("SELECT outbox.replay(%s)", [large])
        drain(c)
        return c.execute("SELECT blocks_key FROM outbox.dead_letters").fetchall()

    assert wait_until(is_refused) == [(False,)]
