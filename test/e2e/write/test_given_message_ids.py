"""INSERT INTO outbox.messages with a message_id: in the extension, at a source, and at the relay of several sources."""

import concurrent.futures
import os
import time
import uuid

import psycopg
import pytest
from harness import install_outbox, segments, wait_until
from harness.install import let_keys_pass_dead_letters
from harness.source import Source, released_script, source_script, wait_source

INSERT = "INSERT INTO outbox.messages (message_id, topic, key, payload) VALUES (%s, %s, 'k', %s) RETURNING message_id"
# As if dedup_retention were over.
FORGET = "DELETE FROM outbox._seen"
# As in a database that has had so many messages: each UUID then ends in an id of the log.
GROW_OLD = "SELECT setval('outbox._message_id', (2 ^ 32)::bigint)"
IDS = [
    uuid.UUID("a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"),
    uuid.UUID("00000000-0001-7000-8000-000000000002"),  # of 1970, and it ends in the log id of another message
    uuid.UUID("ffffffff-ffff-7fff-bfff-ffffffffffff"),  # of the year 10889
]


@pytest.fixture
def make_source(cluster_of_sources, unique):
    names = []

    def make(**options):
        names.append(f"{unique}_{len(names)}")
        return Source(cluster_of_sources, names[-1], **options)

    yield make
    for name in names:
        cluster_of_sources.dropdb(name)


@pytest.fixture
def topic(kafka, unique):
    return kafka.create_topic(unique, partitions=1)


@pytest.fixture
def session(shared_cluster, database, kafka):
    install_outbox(shared_cluster, kafka, database)
    with shared_cluster.connect(database, autocommit=True) as connection:
        yield connection


@pytest.fixture(params=["extension", "source"])
def connect(request, shared_cluster, make_source, unique):
    """connect(): a session of a producer; connect(owner=True). Nothing is published."""
    if request.param == "source":
        source = make_source()
        return lambda owner=False: source.connect("owner" if owner else "app", autocommit=True)
    database = request.getfixturevalue("database")
    shared_cluster.sql(f"CREATE ROLE {unique} LOGIN; SELECT outbox.grant_producer('{unique}')", dbname=database)
    return lambda owner=False: shared_cluster.connect(database, "postgres" if owner else unique, autocommit=True)


@pytest.fixture
def relay(cluster, kafka):
    install_outbox(cluster, kafka)
    return cluster


def own_uuid7():
    """As an application makes it."""
    random = int.from_bytes(os.urandom(10))
    return uuid.UUID(int=time.time_ns() // 1_000_000 << 80 | 7 << 76 | random >> 68 << 64 | 2 << 62 | random % 2**62)


def payloads(connect):
    with connect(owner=True) as owner:
        return sorted(payload for (payload,) in owner.execute("SELECT payload FROM outbox.messages"))


def sent(kafka, topic):
    return [(uuid.UUID(record.id), record.value.decode()) for record in kafka.read_all(topic)]


def test_a_repeat_is_skipped_but_counts_as_a_row_and_another_topic_is_refused(connect):
    with connect() as app:
        for payload in ("first", "repeat"):
            inserted = app.execute(INSERT, [IDS[0], "orders", payload])
            assert (inserted.rowcount, inserted.fetchall()) == (1, [(IDS[0],)])
        with pytest.raises(psycopg.errors.UniqueViolation, match=f'message_id "{IDS[0]}" belongs to a message of another topic'):
            app.execute(INSERT, [IDS[0], "other", "refused"])
        with pytest.raises(psycopg.errors.InvalidParameterValue, match="must not be the nil UUID"):
            app.execute(INSERT, [uuid.UUID(int=0), "orders", "refused"])
        assert app.execute(INSERT, [None, "orders", "generated"]).fetchone()[0].version == 7
        assert app.execute("SELECT outbox.enqueue('orders', 'keyed', dedup_key => %s)", [str(IDS[0])]).fetchone() != (IDS[0],)
    assert payloads(connect) == ["first", "generated", "keyed"]


def test_an_insert_waits_for_the_transaction_that_has_its_id(connect):
    with connect() as first, connect() as second, concurrent.futures.ThreadPoolExecutor() as pool:
        first.execute("SELECT outbox.enqueue('orders', 'before')")
        for end, given in [("COMMIT", IDS[0]), ("ROLLBACK", IDS[2])]:
            first.execute("BEGIN")
            first.execute(INSERT, [given, "orders", f"first, {end}"])
            waiting = pool.submit(second.execute, INSERT, [given, "orders", f"second, {end}"])
            wait_until(lambda: first.execute("SELECT pg_blocking_pids(%s)", [second.info.backend_pid]).fetchone()[0], message=end)
            first.execute(end)
            waiting.result()
    assert payloads(connect) == ["before", "first, COMMIT", "second, ROLLBACK"]


def test_serializable_transactions_with_different_ids_do_not_fail_each_other_in_an_old_database(connect):
    with connect(owner=True) as owner:
        owner.execute(GROW_OLD)
    with connect() as first, connect() as second:
        first.execute("SELECT outbox.enqueue('orders', 'before')")
        for app in (first, second):
            app.execute("BEGIN ISOLATION LEVEL SERIALIZABLE")
        for number, app in enumerate([first, second] * 2, 1):
            app.execute(INSERT, [own_uuid7(), "orders", str(number)])
            app.execute(INSERT, [uuid.UUID(int=number), "orders", str(number)])
            app.execute("SELECT outbox.enqueue('orders', 'later', publish_at => 'infinity')")
        for app in (first, second):
            app.execute("COMMIT")
    assert payloads(connect) == [*"11223344", "before", *["later"] * 4]


def test_a_given_id_waits_for_no_other_segment_in_an_old_database(shared_cluster, database):
    given = own_uuid7()
    with shared_cluster.connect(database, autocommit=True) as app, shared_cluster.connect(database) as maintenance:
        app.execute(GROW_OLD)
        app.execute(INSERT, [given, "orders", "given"])
        app.execute("SELECT outbox.roll()")
        app.execute("SELECT outbox.enqueue('orders', 'locked')")
        app.execute("SELECT outbox.roll()")
        (generated,) = app.execute("SELECT outbox.enqueue('orders', 'generated')").fetchone()
        app.execute(FORGET)
        maintenance.execute("LOCK outbox._message_2")
        app.execute("SET lock_timeout = '1 s'")
        for message_id, payload in [(own_uuid7(), "new"), (given, "repeat"), (generated, "repeat")]:
            app.execute(INSERT, [message_id, "orders", payload])
    found = shared_cluster.sql("SELECT payload FROM outbox.messages ORDER BY 1", dbname=database)
    assert found == [("generated",), ("given",), ("locked",), ("new",)]


@pytest.mark.release
def test_a_generated_id_is_found_in_a_segment_that_was_opened_under_a_clock_that_was_ahead(shared_cluster, database):
    with shared_cluster.connect(database, autocommit=True) as app:
        app.execute("SELECT outbox.enqueue('orders', 'older'), outbox.roll()")
        (generated,) = app.execute("SELECT outbox.enqueue('orders', 'generated')").fetchone()
        app.execute("SELECT outbox.roll()")
        app.execute("SET outbox.allow_data_loss = on; UPDATE outbox._segment SET opened_at = now() + '5 h' WHERE segment = 2")
        app.execute(INSERT, [generated, "orders", "repeat"])
        assert app.execute("SELECT payload FROM outbox.messages ORDER BY 1").fetchall() == [("generated",), ("older",)]


def test_a_given_id_reads_only_the_segment_of_its_time(shared_cluster, database):
    """Each statement has a session of its own, which knows no segment yet."""
    generated = shared_cluster.value("SELECT outbox.enqueue('orders', 'generated')", dbname=database)
    shared_cluster.psql(f"{GROW_OLD};" + "SELECT outbox.roll(); SELECT outbox.enqueue('orders', 'x');" * 3, database)
    # Segment 1 was open when that id was made, and the others are from an hour later.
    shared_cluster.psql("SET outbox.allow_data_loss = on; UPDATE outbox._segment SET opened_at = now() + '1 h' WHERE segment > 1", database)
    read = """SELECT DISTINCT n FROM generate_series(1, 3) n JOIN pg_index ON indrelid = ('outbox._message_' || n)::regclass
              WHERE pg_stat_get_xact_blocks_fetched(indrelid) + pg_stat_get_xact_blocks_fetched(indexrelid) > 0"""
    for message_id, segments_read in [(IDS[2], []), (generated, [(1,)])]:
        with shared_cluster.connect(database) as app:
            app.execute(INSERT, [message_id, "orders", "given"])
            assert app.execute(read).fetchall() == segments_read
    assert shared_cluster.sql("SELECT message_id FROM outbox.messages WHERE payload = 'given'", dbname=database) == [(IDS[2],)]


def test_every_look_up_finds_a_given_id(session, kafka, topic, unique):
    def value(query, *params):
        return session.execute(query, params).fetchone()[0]

    acks = kafka.create_topic(f"{unique}.acks", partitions=1)
    session.execute("SELECT outbox.expect_ack(%s, 'mail'), outbox.set_ack_topic(%s)", [topic, acks])
    for given in IDS:
        session.execute(INSERT, [given, topic, "x"])
        session.execute("SELECT outbox.roll()")
    for offset, given in enumerate(IDS):
        assert value("SELECT outbox.wait_published(%s, '2 min')", given)
        assert value("SELECT kafka_offset FROM outbox.get_message(%s)", given) == offset
        assert value("SELECT state FROM outbox.explain(%s)", given) == "published"
        assert value("SELECT state FROM outbox.deliveries(%s)", given) == "waiting"
        assert value("SELECT outbox.ack(%s, 'shipping')", given)
        session.execute("""SELECT outbox.enqueue(%s, '{}', %s, '{"consumer": "mail"}')""", [acks, given])
    wait_until(lambda: value("SELECT count(*) FROM outbox.messages WHERE state = 'acked'") == len(IDS))
    assert sent(kafka, topic) == [(given, "x") for given in IDS]
    assert session.execute("SELECT missing, repeated, foreign_records FROM outbox.verify(%s)", [topic]).fetchone() == (0, 0, 0)
    assert value("SELECT explanation FROM outbox.explain(gen_random_uuid())").startswith("unknown or not committed")


@pytest.mark.basic
def test_an_id_is_taken_while_the_database_has_its_message(session, kafka, topic, unique):
    small = kafka.create_topic(f"{unique}.small", partitions=1, config={"max.message.bytes": 1000})
    session.execute(INSERT, [IDS[0], topic, "given"])
    session.execute(INSERT, [IDS[1], small, "dead" * 1000])
    (generated,) = session.execute("SELECT outbox.enqueue(%s, 'generated')", [topic]).fetchone()
    (scheduled,) = session.execute("SELECT outbox.enqueue(%s, 'later', publish_at => 'tomorrow'::date + 1)", [topic]).fetchone()
    wait_until(lambda: session.execute("SELECT FROM outbox.dead_letters").rowcount)
    session.execute(FORGET)
    for taken, own_topic in [(IDS[0], topic), (IDS[1], small), (generated, topic), (scheduled, topic)]:
        with pytest.raises(psycopg.errors.UniqueViolation):
            session.execute(INSERT, [taken, "other", "refused"])
        session.execute(INSERT, [taken, own_topic, "repeat"])
    assert session.execute("SELECT FROM outbox.messages").rowcount == 4

    session.execute("""SELECT outbox.resend(%s, '{"payload": "corrected"}')""", [IDS[1]])
    assert session.execute("SELECT outbox.wait_published(%s, '2 min')", [IDS[1]]).fetchone() == (True,)
    assert sent(kafka, small) == [(IDS[1], "corrected")]


def test_an_id_is_free_when_both_retentions_are_over(relay, kafka, topic):
    segments.configure(relay, **segments.BUSY)
    relay.sql(INSERT, [IDS[0], topic, "first"])
    wait_until(lambda: not relay.sql("SELECT 1 FROM outbox.get_message(%s)", [IDS[0]]))
    relay.sql(INSERT, [IDS[0], topic, "repeat"])
    relay.sql(FORGET)
    relay.sql(INSERT, [IDS[0], topic, "second"])
    wait_until(lambda: relay.value("SELECT outbox.drain('1 s')"))
    assert sent(kafka, topic) == [(IDS[0], "first"), (IDS[0], "second")]


@pytest.mark.release
def test_a_producer_of_an_updated_source_can_give_an_id_and_nobody_can_borrow_the_trigger(make_source):
    source = make_source(script=released_script("0.3"))
    source.sql(source_script())
    assert source.value(INSERT, [IDS[0], "orders", "x"], user="app") == IDS[0]
    source.sql("GRANT EXECUTE ON FUNCTION outbox._insert_message() TO app")
    with pytest.raises(psycopg.errors.TriggerProtocolViolated):
        source.sql(
            "CREATE TEMP TABLE t (LIKE outbox.messages);"
            "CREATE TRIGGER t BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION outbox._insert_message(); INSERT INTO t DEFAULT VALUES",
            user="app",
        )


def test_a_relay_makes_a_dead_letter_of_an_id_of_another_source_or_topic(relay, make_source, kafka, topic, unique):
    other = kafka.create_topic(f"{unique}.other", partitions=1)
    let_keys_pass_dead_letters(relay)
    one, two = make_source(), make_source()
    relay.sql(INSERT, [IDS[0], topic, "own"])
    generated = relay.value("SELECT outbox.enqueue(%s, 'generated', 'k')", [topic])
    # All of these come in one chunk.
    for row in [(IDS[1], topic, "one"), (IDS[1], topic, "repeat"), (IDS[1], other, "topic in the chunk")]:
        one.sql(INSERT, row)
        one.sql(FORGET)
    one.add_to(relay).wait_backlog("waiting = 0")
    for row in [(IDS[1], topic, "late repeat"), (IDS[1], other, "topic")]:
        one.sql(INSERT, row)
        one.sql(FORGET)
    for row in [(IDS[1], topic, "source"), (IDS[0], topic, "relay's given"), (generated, topic, "relay's generated")]:
        two.sql(INSERT, row)
    two.sql(INSERT, [IDS[2], topic, "two"])
    two.add_to(relay).wait_backlog("waiting = 0 AND dead = 3")
    one.wait_backlog("waiting = 0 AND dead = 2")
    before = [(IDS[0], "own"), (generated, "generated"), (IDS[1], "one"), (IDS[2], "two")]
    assert sent(kafka, topic) == before

    # A new connection fetches the rows again, and finds their dead letters.
    relay.restart()
    wait_source(relay, "state = 'running'")
    dead = dict(relay.sql("SELECT payload, message_id FROM outbox.dead_letters"))
    assert sorted(dead) == ["relay's generated", "relay's given", "source", "topic", "topic in the chunk"]
    assert f"{IDS[1]} belongs to a message of another source" in relay.value("SELECT reason FROM outbox.explain(%s)", [dead["source"]])
    assert relay.sql("SELECT payload, state FROM outbox.get_message(%s)", [IDS[1]]) == [("one", "published")]

    relay.sql("SELECT outbox.resend(%s)", [dead["source"]])
    relay.sql("SELECT outbox.discard(message_id, 'a mistake') FROM outbox.dead_letters")
    one.wait_empty()
    two.wait_empty()
    assert (sent(kafka, topic), sent(kafka, other)) == ([*before, (dead["source"], "source")], [])
    assert relay.value("SELECT count(*) FROM outbox.settled_dead_letters") == 5


@pytest.mark.release
def test_a_source_under_a_new_name_keeps_its_messages(relay, make_source, kafka, unique):
    source = make_source()
    source.sql(INSERT, [IDS[0], unique, "parked"])
    source.add_to(relay)
    wait_until(lambda: relay.sql("SELECT 1 FROM outbox.parked_messages"))
    relay.sql("SELECT outbox.drop_source(%s), outbox.add_source('renamed', %s)", [source.dbname, source.conninfo])
    wait_source(relay, "fetched = 1")
    kafka.create_topic(unique, partitions=1)
    source.wait_empty()
    assert sent(kafka, unique) == [(IDS[0], "parked")]


@pytest.mark.release
def test_a_key_that_a_relay_will_delete_is_not_deleted_in_passing(relay, make_source):
    source = make_source()
    source.add_to(relay)
    wait_source(relay, "state = 'running'")
    relay.stop()
    source.sql(INSERT, [IDS[0], "orders", "first"])
    source.sql("UPDATE outbox._seen SET seen_at = now() - interval '1 day 1 min'")
    others = "SELECT outbox.enqueue('orders', 'other', dedup_key => 'other') FROM generate_series(1, 2000)"
    with source.connect() as unrelated, source.connect(autocommit=True) as app:
        unrelated.execute(others)
        app.execute("SET lock_timeout = '1 s'")
        app.execute(INSERT, [IDS[0], "orders", "second"])
    source.sql("UPDATE outbox._seen SET seen_at = now() - interval '1 day 2 h'")
    wait_until(lambda: source.sql(others) and source.sql("SELECT key FROM outbox._seen") == [("other",)], message="callers help out")
