"""A key's messages get their ids in the order of their commits, wherever `enqueue` stands. Windows are sent in the order of ids."""

import json
import uuid

import psycopg
import pytest
from harness import install_outbox, wait_until
from harness.load import assert_nothing_is_left, drain
from harness.source import WITHOUT_LIBRARY, Source

LOCK = "UPDATE account SET balance = balance + 1"
MANY = "SELECT count(outbox.enqueue('t', %s::text, 'key-' || i)) FROM generate_series(%s::integer, %s::integer) AS i"


class Database:
    """It looks only at the messages since start(), so that tests can share it."""

    def __init__(self, cluster, name, log):
        self.cluster, self.name, self.log, self.last_id = cluster, name, log, 0
        self.sql("CREATE TABLE account AS SELECT 0 AS balance")

    def start(self):
        self.last_id = self.sql(f"SELECT coalesce(max(id), 0) FROM outbox.{self.log}")[0][0]
        return self

    def connect(self, **options):
        return self.cluster.connect(self.name, **options)

    def sql(self, query, params=None):
        return self.cluster.sql(query, params, self.name)

    def commit(self, payload, key="k"):
        with self.connect() as session:
            enqueue(session, payload, key)
            session.execute(LOCK)

    def order(self, key="k"):
        query = f"SELECT left(convert_from(payload, 'UTF8'), 10) FROM outbox.{self.log} WHERE key = %s AND id > %s ORDER BY id"
        return [payload for (payload,) in self.sql(query, [key.encode(), self.last_id])]

    def moves(self):
        return self.sql(f"SELECT max(id) - min(id) + 1 - count(*) FROM outbox.{self.log} WHERE id > %s", [self.last_id])[0][0]


def enqueue(session, payload, key="k"):
    return session.execute("SELECT outbox.enqueue('t', %s::text, %s::text)", [payload, key]).fetchone()[0]


@pytest.fixture
def extension(shared_cluster, database):
    return Database(shared_cluster, database, "_message")


@pytest.fixture
def script(cluster_of_sources, unique):
    Source(cluster_of_sources, unique)
    yield Database(cluster_of_sources, unique, "_outgoing")
    cluster_of_sources.dropdb(unique)


@pytest.fixture(scope="module")
def shared_extension(shared_cluster):
    yield Database(shared_cluster, shared_cluster.createdb_with_extension("commit_order"), "_message")
    shared_cluster.dropdb("commit_order")


@pytest.fixture(scope="module")
def shared_script(cluster_of_sources):
    yield Database(cluster_of_sources, Source(cluster_of_sources, "commit_order").dbname, "_outgoing")
    cluster_of_sources.dropdb("commit_order")


@pytest.fixture(params=["extension", "script"])
def db(request, shared_extension, shared_script):
    return (shared_extension if request.param == "extension" else shared_script).start()


ENQUEUE = "SELECT outbox.enqueue('t', 'second', '{key}')"
# What the later transaction runs before the earlier one commits, and what it runs after its lock.
WAYS = {
    "enqueue": (ENQUEUE, ""),
    "insert": ("INSERT INTO outbox.messages (topic, key, payload) VALUES ('t', '{key}', 'second')", ""),
    "given id": ("INSERT INTO outbox.messages (message_id, topic, key, payload) VALUES (gen_random_uuid(), 't', '{key}', 'second')", ""),
    "released savepoint": (f"SAVEPOINT s; {ENQUEUE}; RELEASE s", ""),
    "after a rollback": (f"SAVEPOINT s; SELECT outbox.enqueue('t', 'never', '{{key}}'); ROLLBACK TO s; {ENQUEUE}", ""),
    "after another key": (f"SELECT outbox.enqueue('t', 'other', 'other'); {ENQUEUE}", ""),
    "immediate constraints": (f"SET CONSTRAINTS ALL IMMEDIATE; {ENQUEUE}", ""),
    "constraints checked early": (f"{ENQUEUE}; SET CONSTRAINTS ALL IMMEDIATE", "SET CONSTRAINTS ALL IMMEDIATE; COMMIT"),
    "after an early check": (f"SELECT outbox.enqueue('t', 'other', 'other'); CALL check_all(); {ENQUEUE}", ""),
    "read uncommitted": (f"SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED; {ENQUEUE}", ""),
    "replica": (f"SET LOCAL session_replication_role = replica; {ENQUEUE}", ""),
    "reset": (f"{ENQUEUE}; RESET ALL", ""),
    "prepared": (ENQUEUE, "PREPARE TRANSACTION 'order of {name}'"),
}


@pytest.mark.basic
def test_a_message_that_is_enqueued_before_the_lock_follows_an_earlier_commit(db):
    found = {}
    db.sql("CREATE PROCEDURE check_all() LANGUAGE plpgsql AS 'BEGIN SET CONSTRAINTS ALL IMMEDIATE; END'")
    for key, (before, after) in WAYS.items():
        with db.connect(autocommit=True) as later:
            later.execute("BEGIN; " + before.format(key=key))
            db.commit("first", key)
            later.execute(LOCK)
            if after:
                later.execute(after.format(name=db.name))
            later.execute(f"COMMIT PREPARED 'order of {db.name}'" if key == "prepared" else "COMMIT")
        found[key] = db.order(key)
    assert found == dict.fromkeys(WAYS, ["first", "second"])


def test_a_message_follows_a_prepared_transaction_that_has_committed_first(db):
    with db.connect() as later, db.connect(autocommit=True) as earlier:
        enqueue(later, "second")
        earlier.execute(f"BEGIN; SELECT outbox.enqueue('t', 'first', 'k'); {LOCK}; PREPARE TRANSACTION '{db.name}'")
        earlier.execute(f"COMMIT PREPARED '{db.name}'")
        later.execute(LOCK)
    assert db.order() == ["first", "second"]


def test_all_messages_of_an_overtaken_key_move_in_their_order_and_no_others(db):
    db.commit("start", "free")
    with db.connect() as later, db.connect() as last:
        enqueue(last, "4")
        enqueue(later, "2")
        enqueue(later, "stays", "free")
        db.commit("1")
        enqueue(later, "3")
        later.commit()
    assert (db.order(), db.order("free"), db.moves()) == (["1", "2", "3", "4"], ["start", "stays"], 3)


def test_a_moved_message_keeps_all_that_it_has(db):
    payload = "".join(uuid.uuid4().hex for _ in range(1000))  # It is stored out of line.
    whole = f"SELECT message_id, enqueued_at, payload, headers FROM outbox.{db.log} WHERE headers IS NOT NULL"
    with db.connect() as later:
        later.execute("SELECT outbox.enqueue('t', %s::text, 'k', %s::jsonb)", [payload, json.dumps({"type": "a"})])
        before = later.execute(whole).fetchall()
        db.commit("first")
    assert db.order() == ["first", payload[:10]] and db.sql(whole) == before


def test_a_bulk_transaction_moves_only_the_keys_that_others_have_committed(db):
    db.commit("start", "free")
    with db.connect() as bulk, db.connect() as running:
        bulk.execute(MANY, ["bulk", 1, 3000])
        running.execute(MANY, ["running", 1, 10])
        db.sql(MANY, ["other bulk", 2998, 6000])
        db.commit("single", "key-7")
        bulk.commit()
        running.rollback()
    assert [db.order(f"key-{i}") for i in (6, 7, 2998)] == [["bulk"], ["single", "bulk"], ["other bulk", "bulk"]]
    assert db.moves() == 4 + 10, "the ids of the rollback are missing too"


def test_a_small_transaction_beside_a_large_job_reads_none_of_its_messages_and_follows_an_earlier_commit(shared_script):
    db = shared_script.start()
    read = "SELECT pg_stat_get_xact_tuples_returned(indexrelid) FROM pg_index WHERE indrelid = 'outbox._outgoing'::regclass"
    with db.connect() as session:
        enqueue(session, "second")
        db.sql(MANY, ["job", 1, 3000])
        db.commit("first")
        enqueue(session, "third")
        session.execute(LOCK)
        before = sum(rows for (rows,) in session.execute(read))
        # The trigger of the commit fires here, since it cannot see this statement in a function.
        session.execute("CREATE FUNCTION pg_temp.fire() RETURNS void LANGUAGE plpgsql AS 'BEGIN SET CONSTRAINTS ALL IMMEDIATE; END'")
        session.execute("SELECT pg_temp.fire()")
        assert 0 < sum(rows for (rows,) in session.execute(read)) - before < 20
    assert db.order() == ["first", "second", "third"]


@pytest.mark.versions
def test_a_materialized_view_can_enqueue_although_its_query_is_a_security_restricted_operation(db):
    with db.connect() as session:
        session.execute("CREATE MATERIALIZED VIEW sent AS SELECT outbox.enqueue('t', 'refreshed'::text, 'k'::text)")
        session.execute("REFRESH MATERIALIZED VIEW sent; DROP MATERIALIZED VIEW sent")
    assert db.order() == ["refreshed"] * 2


def test_a_session_that_listens_can_prepare_a_transaction_that_enqueues(db):
    with db.connect(autocommit=True) as session:
        session.execute("LISTEN news")
        session.execute("BEGIN; SELECT outbox.enqueue('t', 'prepared'::text, 'k'::text); PREPARE TRANSACTION 'of a listener'")
        session.execute("COMMIT PREPARED 'of a listener'")
    assert db.order() == ["prepared"]


@pytest.mark.newest
def test_a_trigger_on_a_logical_subscriber_can_enqueue(make_cluster):
    """From PostgreSQL 16 on, rows are applied as the table's owner, in a security-restricted operation."""
    cluster = make_cluster(WITHOUT_LIBRARY | {"wal_level": "logical"})
    source = Source(cluster)
    cluster.sql("CREATE TABLE orders (id integer PRIMARY KEY); INSERT INTO orders VALUES (1); CREATE PUBLICATION shop FOR TABLE orders")
    cluster.sql("SELECT pg_create_logical_replication_slot('shop', 'pgoutput')")
    source.sql("""
        CREATE TABLE orders (id integer PRIMARY KEY);
        CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql
        AS $$ BEGIN PERFORM outbox.enqueue('orders', NEW.id::text, 'k'); RETURN NULL; END $$;
        CREATE TRIGGER announce AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION announce();
        ALTER TABLE orders ENABLE ALWAYS TRIGGER announce""")
    publisher = f"host=127.0.0.1 port={cluster.port} dbname=postgres user=postgres"
    source.sql(f"CREATE SUBSCRIPTION shop CONNECTION '{publisher}' PUBLICATION shop WITH (create_slot = false)", user="postgres")
    source.wait_backlog("waiting = 1")  # by the first copy
    cluster.sql("INSERT INTO orders VALUES (2)")
    source.wait_backlog("waiting = 2")


def test_captured_changes_stay_where_they_are_if_all_messages_move(extension):
    extension.sql("CREATE TABLE item (id integer PRIMARY KEY, version integer); SELECT outbox.capture('item', 'items')")
    extension.commit("start")
    changes = "SELECT id FROM outbox._message WHERE topic = 'items' ORDER BY id"
    with extension.connect() as job:
        job.execute(MANY, ["job", 1, 10])
        job.execute("INSERT INTO item VALUES (1, 1)")
        extension.sql("SELECT outbox.roll()")
        job.execute("UPDATE item SET version = 2")
        before = job.execute(changes).fetchall()
        extension.sql(MANY, ["too many to read", 10, 2000])
    assert extension.order("key-10") == ["too many t", "job"] and extension.sql(changes) == before


def test_a_reset_for_tests_may_follow_an_enqueue_in_its_transaction(script):
    script.sql("SELECT outbox.allow_data_loss(true)")
    with script.connect() as session:
        enqueue(session, "gone")
        session.execute("SELECT outbox.reset_for_tests()")
        enqueue(session, "stays")
    assert script.order() == ["stays"]


def test_an_expected_answer_moves_with_its_message_at_a_source(script):
    script.sql("SELECT outbox.expect_ack('t', 'billing')")
    with script.connect() as later:
        enqueue(later, "second")
        script.commit("first")
    assert script.sql("SELECT count(*) FROM outbox._missing_ack JOIN outbox._outgoing USING (id, message_id)") == [(2,)]


@pytest.mark.parametrize("level", ["REPEATABLE READ", "SERIALIZABLE"])
def test_the_extension_keeps_the_order_at_any_level_and_in_a_transaction_that_has_become_read_only(shared_extension, level):
    extension = shared_extension.start()
    extension.commit("start")
    with extension.connect() as later:
        later.execute(f"SET TRANSACTION ISOLATION LEVEL {level}")
        enqueue(later, "second")
        extension.commit("first")
        later.execute("SET TRANSACTION READ ONLY")
    assert extension.order() == ["start", "first", "second"]


def test_a_script_lets_a_conflict_above_read_committed_fail(shared_script):
    script = shared_script.start()
    with script.connect() as later:
        later.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        enqueue(later, "second")
        script.commit("first")
        with pytest.raises(psycopg.errors.SerializationFailure):
            later.execute(LOCK)
    assert script.order() == ["first"]


@pytest.mark.versions
def test_a_moved_message_is_published_once_and_found_by_its_id_also_after_a_change_of_lanes(extension, kafka, unique):
    cluster, name = extension.cluster, extension.name
    topic = kafka.create_topic(unique, partitions=1)
    install_outbox(cluster, kafka, name)
    send = "SELECT outbox.enqueue(%s, %s::text, 'k')"
    extension.sql(send, [topic, "start"])
    with extension.connect() as later:
        second = later.execute(send, [topic, "second"]).fetchone()[0]
        extension.sql("SELECT outbox.set_lanes(4)")
        extension.sql(send, [topic, "first"])
    drain(cluster, name)
    records = kafka.read_all(topic)
    assert [record.value for record in records] == [b"start", b"first", b"second"] and records[2].id == str(second)
    where = "SELECT state, kafka_offset FROM outbox.messages WHERE message_id = %s"
    wait_until(lambda: extension.sql(where, [second]) == [("published", 2)])
    assert extension.sql("SELECT kafka_offset FROM outbox.get_message(%s)", [second]) == [(2,)]
    assert_nothing_is_left(cluster, name)
