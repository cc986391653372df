"""Messages with publish_at: not before their time, in order, once; and what happens to them while they wait."""

import pytest
from harness import install_outbox, measured, seeded, segments, size, wait_until
from harness.install import pg_upgrade

APPEND_TIME = {"message.timestamp.type": "LogAppendTime"}


@pytest.fixture
def outbox(shared_cluster, database, kafka, unique):
    """(connection in autocommit, topic with one partition)"""
    topic = kafka.create_topic(unique, partitions=1, config=APPEND_TIME)
    install_outbox(shared_cluster, kafka, database)
    with shared_cluster.connect(database, autocommit=True) as c:
        yield c, topic


def value(c, query, *params):
    return c.execute(query, params or None).fetchone()[0]


def schedule(c, topic, payload, after):
    return value(c, "SELECT outbox.enqueue(%s, %s, 'k', publish_at => now() + %s::interval)", topic, payload, after)


def published(c, kafka, topic):
    assert value(c, "SELECT outbox.drain('2 min')")
    return [record.value.decode() for record in kafka.read_all(topic)]


@pytest.mark.timed
@pytest.mark.basic
def test_the_time_decides_then_the_call_and_none_is_early(outbox, kafka):
    c, topic = outbox
    count, rng = size(1500, 100_000), seeded("times")
    first_ms, steps = size(500, 5000), size(10, 100)
    delays = [first_ms + 100 * rng.randrange(steps) for _ in range(count)]
    with c.transaction():
        now_ms = value(c, "SELECT floor(extract(epoch FROM now()) * 1000)::bigint")
        call = "outbox.enqueue(%s, n - 1, 'k', publish_at => now() + ms * interval '1 ms')"
        c.execute(f"SELECT count({call}) FROM unnest(%s::integer[]) WITH ORDINALITY u (ms, n)", [topic, delays])
    records = kafka.consume(topic, until=count)
    assert [int(record.value) for record in records] == sorted(range(count), key=delays.__getitem__)
    late = [record.timestamp - now_ms - delays[int(record.value)] for record in records]
    assert min(late) >= 0
    measured("most milliseconds after its time", max(late), below=2000)
    assert len(published(c, kafka, topic)) == count


def test_the_messages_of_a_transaction_that_commits_during_a_release_keep_their_order(outbox, shared_cluster, database):
    """The worker has chosen from which time on it reads, and waits for the table; then an earlier time is committed."""
    c, topic = outbox
    for _ in range(2):  # after its first message the worker looks at the catalogs, and reads from the beginning
        assert value(c, "SELECT outbox.wait_published(%s, '2 min')", schedule(c, topic, "x", "0"))
    with shared_cluster.connect(database) as late:
        due = value(c, "SELECT t FROM (SELECT now() + '1 s') n (t), outbox.enqueue(%s, 'wakes the worker', publish_at => t)", topic)
        late.execute("LOCK outbox._released")
        wait_until(lambda: value(c, "SELECT count(*) FROM pg_locks WHERE relation = 'outbox._released'::regclass AND NOT granted"))
        late.execute("SELECT outbox.enqueue(%s, 'first', 'late', publish_at => '2000-01-01')", [topic])
        late.execute("SELECT outbox.enqueue(%s, 'second', 'late', publish_at => %s)", [topic, due])
    assert value(c, "SELECT outbox.drain('2 min')")
    assert value(c, "SELECT array_agg(payload ORDER BY kafka_offset) FROM outbox.messages WHERE key = 'late'") == ["first", "second"]


def test_drain_waits_for_what_is_due_and_for_nothing_else(outbox, kafka):
    c, topic = outbox
    schedule(c, topic, "next year", "1 year")
    # more bytes, and more messages of one time, than are released at once
    c.execute("SELECT count(outbox.enqueue(%s, lpad(n::text, 9000), publish_at => '-infinity')) FROM generate_series(0, 1999) n", [topic])
    with c.transaction():
        schedule(c, topic, "not committed", "-1 day")
        assert [*map(int, published(c, kafka, topic))] == [*range(2000)]


@pytest.mark.timed
def test_the_worker_hears_of_an_earlier_time_however_it_is_committed(outbox, unique):
    """A look at the catalogs would find it too, half a minute later."""
    c, topic = outbox

    def assert_published(message):
        assert value(c, "SELECT outbox.wait_published(%s, '2 min')", message)
        late = value(c, "SELECT extract(epoch FROM now() - %s)", began)
        measured("seconds after its time", late, below=5)

    began = value(c, "SELECT now()")
    later = schedule(c, topic, "x", "1 year")
    assert_published(schedule(c, topic, "x", "100 ms"))
    with c.transaction():
        schedule(c, topic, "x", "2 years")
        with c.transaction():
            in_savepoint = schedule(c, topic, "x", "-1 day")
    assert_published(in_savepoint)
    c.execute("BEGIN")
    prepared = schedule(c, topic, "x", "0")
    c.execute(f"PREPARE TRANSACTION '{unique}'")
    c.execute(f"COMMIT PREPARED '{unique}'")
    assert_published(prepared)
    assert value(c, "SELECT outbox.reschedule(%s, now() + interval '200 ms')", later)
    with c.transaction():
        c.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        assert_published(later)
    assert c.execute("SELECT state, kafka_offset FROM outbox.explain(%s)", [later]).fetchall() == [("published", 3)]


def test_a_message_is_sent_or_cancelled_as_the_answer_said(outbox, kafka):
    c, topic = outbox
    rng, kept, in_time = seeded("cancel"), [], 0
    while min(len(kept), in_time) < size(50, 2000):
        with c.transaction():
            messages = [schedule(c, topic, "x", f"{rng.choice([0, 0, 20, 100_000])} ms") for _ in range(50)]
        for message in messages:
            if value(c, rng.choice(["SELECT outbox.cancel(%s)", "SELECT outbox.reschedule(%s, 'infinity')"]), message):
                in_time += 1
            else:
                kept.append(str(message))
    assert value(c, "SELECT outbox.drain('2 min')")
    assert sorted(record.id for record in kafka.read_all(topic)) == sorted(kept)


def test_an_open_cancel_holds_up_only_its_message_and_a_pause_keeps_the_order(cluster, embedded):
    install_outbox(cluster, embedded)
    segments.configure(cluster, enabled="off")
    with cluster.connect(autocommit=True) as c, cluster.connect() as cancelling:
        wait_until(lambda: value(c, "SELECT state FROM outbox.workers") == "paused")
        c.execute("SELECT outbox.pause()")
        locked, free = schedule(c, "t", "locked", "0"), schedule(c, "t", "free", "0")
        assert value(cancelling, "SELECT outbox.cancel(%s)", locked)
        segments.configure(cluster, enabled=None)
        wait_until(lambda: value(c, "SELECT state FROM outbox.get_message(%s)", free) == "pending")
        plain = value(c, "SELECT outbox.enqueue('t', 'plain', 'k')")
        c.execute("SELECT outbox.resume()")
        assert value(c, "SELECT outbox.wait_published(%s, '2 min')", plain)
        assert "and due" in value(c, "SELECT explanation FROM outbox.explain(%s)", locked)
        cancelling.rollback()
        assert published(c, embedded, "t") == ["free", "plain", "locked"]


@pytest.mark.release
def test_a_released_message_is_found_as_long_as_it_is_there_and_leaves_nothing_behind(make_cluster, embedded):
    cluster = make_cluster({"outbox.retention": 0})
    install_outbox(cluster, embedded)
    embedded.topic_error("missing", "UNKNOWN_TOPIC_OR_PART")
    with cluster.connect(autocommit=True) as c:
        c.execute("SELECT outbox.set_topic('missing', attempts => 10000)")
        messages = [schedule(c, "good", "x", "0"), schedule(c, "missing", "x", "0"), schedule(c, "good", "x", "1 year")]

        def states():
            return [value(c, "SELECT state FROM outbox.explain(%s)", message) for message in messages]

        wait_until(lambda: states() == ["published", "parked", "scheduled"], message=states)
        c.execute("SELECT outbox.roll()")
        wait_until(lambda: value(c, "SELECT count(*) FROM outbox._released") == 1)
        assert states() == ["unknown", "parked", "scheduled"]
        embedded.topic_error("missing", "NO_ERROR")
        assert published(c, embedded, "missing") == ["x"]
        c.execute("SELECT outbox.roll()")
        wait_until(lambda: value(c, "SELECT count(*) FROM outbox._released") == 0)


def test_a_crash_during_the_release_puts_each_message_into_the_log_once(cluster, kafka, unique):
    topic, count = kafka.create_topic(unique, partitions=1), size(10_000, 20_000)
    install_outbox(cluster, kafka)
    cluster.sql("SELECT count(outbox.enqueue(%s, n, 'k', publish_at => now())) FROM generate_series(1, %s) n", [topic, count])
    wait_until(lambda: cluster.value("SELECT count(*) FROM outbox._released"))
    cluster.restart("immediate")
    with cluster.connect(autocommit=True) as c:
        assert [*dict.fromkeys(map(int, published(c, kafka, topic)))] == [*range(1, count + 1)]
        assert value(c, "SELECT count(*) FROM outbox.messages") == count


@pytest.mark.release
@pytest.mark.parametrize("way", ["dump", "pg_upgrade"])
def test_a_copy_has_them_and_sends_them_only_after_adopt(way, make_cluster, embedded):
    original, copy = make_cluster({"outbox.enabled": "off"}), make_cluster(start=False, new_identity=True)
    install_outbox(original, embedded)
    statement = "SELECT outbox.enqueue('t', 'due', publish_at => now(), dedup_key => 'once')"
    message = original.value(statement)
    if way == "dump":
        copy.start().restore(original.dump(), "postgres")
    else:
        original.stop()
        pg_upgrade(original, copy)
        copy.start()
    with copy.connect(autocommit=True) as c:
        wait_until(lambda: "awaiting_adoption" in value(c, "SELECT explanation FROM outbox.explain(%s)", message))
        assert value(c, statement) == message
        assert not value(c, "SELECT outbox.drain('200 ms')")
        assert value(c, "SELECT state FROM outbox.get_message(%s)", message) == "scheduled"
        adopted_ms = value(c, "SELECT floor(extract(epoch FROM now()) * 1000), outbox.adopt()")
        assert published(c, embedded, "t") == ["due"]
    assert embedded.read_all("t")[0].timestamp >= adopted_ms, "the record has the time of its release"


def test_a_cancel_that_comes_too_late_does_not_read_the_log(shared_cluster, database, outbox):
    c, topic = outbox
    published = [value(c, "SELECT outbox.enqueue(%s, 'x')", topic) for _ in range(2)]
    assert value(c, "SELECT outbox.drain('2 min')")
    with shared_cluster.connect(database) as first, shared_cluster.connect(database) as second:
        for session, message_id in zip((first, second), published, strict=True):
            session.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
            assert value(session, "SELECT outbox.cancel(%s)", message_id) is False
            locks = "SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid() AND relation::regclass::text ~ '_message'"
            assert not value(session, locks)
        for session in first, second:
            session.execute("SELECT outbox.enqueue(%s, 'instead')", [topic])
