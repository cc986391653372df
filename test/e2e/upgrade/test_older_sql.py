"""With SQL from before the last release, the library only updates. What would need that SQL fails, and the rest works."""

import contextlib

import psycopg
import pytest
from harness import processes, released, wait_until
from harness.install import pg_upgrade

VERSION = "SELECT extversion FROM pg_extension WHERE extname = 'outbox'"
PRESENT = "SELECT default_version FROM pg_available_extensions WHERE name = 'outbox'"
BY_HAND = {"outbox.auto_update": "off"}
# As a dump has it, since outbox.capture() is among the calls that fail.
CAPTURE = """
CREATE TABLE captured (id integer PRIMARY KEY, v text);
INSERT INTO captured VALUES (1, 'one');
CREATE TRIGGER outbox_capture AFTER INSERT OR UPDATE OR DELETE ON captured
FOR EACH ROW EXECUTE FUNCTION outbox._capture('captured', 'row', '{id}', '{}', 'all rows');
CREATE TRIGGER outbox_capture_truncate BEFORE TRUNCATE ON captured FOR EACH STATEMENT EXECUTE FUNCTION outbox._capture();
"""
MIRROR = """
CREATE TABLE mirrored (id integer PRIMARY KEY) PARTITION BY RANGE (id);
CREATE TABLE part_of_mirrored PARTITION OF mirrored DEFAULT;
SET session_replication_role = replica;
INSERT INTO outbox._mirror (name, target, key) VALUES ('mirrored', 'mirrored', '{id}');
"""
OTHER_WORK = """
CREATE SCHEMA other;
CREATE ROLE somebody;
CREATE TABLE plain (id integer PRIMARY KEY, v text);
CREATE TABLE child (id integer REFERENCES plain);
CREATE FUNCTION f() RETURNS integer LANGUAGE sql AS 'SELECT 1';
INSERT INTO plain SELECT generate_series(1, 100);
ALTER TABLE plain ADD w text DEFAULT 'w';
ALTER TABLE plain RENAME v TO u;
ALTER TABLE plain RENAME TO renamed;
ALTER TABLE renamed SET SCHEMA other;
GRANT SELECT ON other.renamed TO somebody;
GRANT EXECUTE ON FUNCTION f() TO somebody;
TRUNCATE other.renamed CASCADE;
DROP TABLE child;
DROP SCHEMA other CASCADE;
CREATE SERVER staging FOREIGN DATA WRAPPER outbox_kafka OPTIONS ("bootstrap.servers" '127.0.0.1:1');
SELECT outbox.version();
"""


@pytest.fixture(scope="module")
def server():
    """The pg_config of a copy of PostgreSQL, to which tests add the scripts of releases."""
    pg_config, folder = released.copy_server()
    yield pg_config
    processes.remove_folder(folder)


@pytest.fixture
def cluster_with(server, make_cluster):
    def make(version, options):
        released.add_script(released.folder_of(server, "sharedir") / "extension", version)
        cluster = make_cluster(options, pg_config=server)
        cluster.sql(f"CREATE EXTENSION outbox VERSION '{version}'")
        return cluster

    return make


@contextlib.contextmanager
def asks_for_update():
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="must be updated") as raised:
        yield
    hint = raised.value.diag.message_hint
    assert "ALTER EXTENSION outbox UPDATE" in hint and "outbox.auto_update" in hint


@pytest.mark.parametrize("version", released.to_update(["0.1", "0.4", released.BEFORE_LAST]))
def test_only_what_needs_outbox_fails_until_the_update(cluster_with, kafka, unique, version):
    cluster = cluster_with(version, BY_HAND)
    cluster.sql(f"""CREATE SERVER kafka FOREIGN DATA WRAPPER outbox_kafka OPTIONS ("bootstrap.servers" '{kafka.bootstrap}')""")
    enqueue = f"SELECT outbox.enqueue('{kafka.create_topic(unique)}', 'payload')"
    refused = [enqueue, "SELECT * FROM outbox.workers"]
    if version != "0.1":
        cluster.psql(CAPTURE + MIRROR)
        refused += ["INSERT INTO captured VALUES (2)", "TRUNCATE captured", "DROP TABLE captured"]
        refused += [f"ALTER TABLE captured {change}" for change in ("DROP v", "RENAME TO t", "DISABLE TRIGGER USER")]
        refused += ["TRUNCATE mirrored", "TRUNCATE part_of_mirrored", "ALTER TABLE mirrored ADD v text"]
    for statement in refused:
        with asks_for_update():
            cluster.sql(statement)
    cluster.psql(OTHER_WORK)
    assert "CREATE SERVER staging" in cluster.dump()

    why = f"version {version} of the extension is installed"
    wait_until(lambda: why in cluster.log)
    cluster.configure(**{"outbox.auto_update": "on"})
    cluster.reload()
    wait_until(lambda: cluster.value(VERSION) == cluster.value(PRESENT), 120)
    assert cluster.value("SELECT outbox.wait_published(%s, '2 min')", [cluster.value(enqueue)])
    (line,) = [line for line in cluster.log.splitlines() if why in line]
    assert "nothing is published" in line


@pytest.mark.release
def test_after_the_rollback_of_an_update_calls_fail_again_and_a_drop_must_be_allowed(cluster_with):
    cluster = cluster_with(released.BEFORE_LAST, BY_HAND)
    with cluster.connect() as session:
        session.execute("ALTER EXTENSION outbox UPDATE")
        session.execute("SELECT outbox.enqueue('orders', 'payload')")
        session.rollback()
        with asks_for_update():
            session.execute("SELECT outbox.enqueue('orders', 'payload')")
    with asks_for_update():
        cluster.sql("DROP EXTENSION outbox")
    cluster.psql("SET outbox.allow_data_loss = on; DROP EXTENSION outbox")
    assert cluster.value(VERSION) is None


@pytest.mark.release
def test_an_update_that_gets_no_lock_says_what_waits_for_it_and_is_tried_again(cluster_with):
    cluster = cluster_with("0.1", BY_HAND)
    worker = cluster.wait_worker()
    with cluster.connect() as session:
        session.execute("LOCK outbox._topic IN ACCESS SHARE MODE")
        cluster.configure(**{"outbox.auto_update": "on"})
        cluster.reload()
        wait_until(lambda: "Meanwhile nothing is published, and calls of outbox fail" in cluster.log, 120)
        assert cluster.worker_pids() == [worker], "a new worker would try again at once"
    wait_until(lambda: cluster.value(VERSION) == cluster.value(PRESENT), 120)
    cluster.wait_worker(other_than=[worker])


@pytest.mark.release
def test_pg_upgrade_takes_it_to_a_server_that_updates_it(cluster_with, server, make_cluster):
    old = cluster_with("0.4", BY_HAND)  # pg_upgrade looks for each C symbol, and the library lacks some of 0.5 to 1.0.
    old.psql(CAPTURE + OTHER_WORK)
    old.stop()
    new = make_cluster(start=False, new_identity=True, pg_config=server)
    pg_upgrade(old, new)
    new.start()
    wait_until(lambda: new.value(VERSION) == new.value(PRESENT), 120)
    new.sql("INSERT INTO captured VALUES (2)")
