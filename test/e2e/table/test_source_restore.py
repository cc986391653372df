"""Dumps of a source that are restored into a fresh cluster, where equal OIDs mean nothing."""

import psycopg
import pytest
from harness.source import WITHOUT_LIBRARY, Source, TableSource, released_script, source_script, taking
from harness.waiting import wait_until

PEOPLE = "CREATE TABLE t (id int PRIMARY KEY, old text, name text, ssn text)"
LOOK = "SELECT outbox._look_at(source) FROM outbox._captures"
AS_RELAY = f"{taking('r')}; SELECT outbox._captured_tables('r', NULL, 0, NULL)"
AS_MONITOR = "SET ROLE pg_monitor; TABLE outbox.followed_schemas; TABLE outbox.left_out_tables; TABLE outbox.captured_schemas"
AS_REPLICA = "SET session_replication_role = replica;"
LEAVE_A_GAP = "ALTER TABLE s.t ADD old text; ALTER TABLE s.t DROP old"
FUTURE_SECRET = "CREATE SCHEMA s; CREATE TABLE s.t (id int PRIMARY KEY); SELECT outbox.capture_schema('s', exclude_future => '{*.ssn}')"


@pytest.fixture
def source(cluster_of_sources, unique):
    yield TableSource(cluster_of_sources, unique)
    cluster_of_sources.dropdb(unique)


@pytest.fixture
def restore(make_cluster):
    """restore(source, *scripts) loads them into a fresh cluster. By default that is a whole dump."""

    def restore(source, *scripts, forbids_identifier=False):
        restored = Source.__new__(Source)
        restored.cluster, restored.dbname = make_cluster(WITHOUT_LIBRARY), source.dbname
        restored.cluster.psql(f"""CREATE ROLE owner LOGIN; CREATE ROLE app LOGIN; CREATE ROLE relay LOGIN;
                                  CREATE DATABASE {source.dbname} OWNER owner""")
        if forbids_identifier:
            restored.sql("REVOKE ALL ON FUNCTION pg_control_system() FROM PUBLIC", user="postgres")
        for script in scripts or [dump(source)]:
            restored.cluster.restore(script, source.dbname)
        return restored

    return restore


def dump(source, *options):
    return source.cluster.dump(*options, dbname=source.dbname)


def sent(source):
    return [payload for (payload,) in source.sql("SELECT convert_from(payload, 'UTF8')::json FROM outbox._outgoing ORDER BY id")]


def problems(source):
    return dict(source.sql("SELECT source::text, problem FROM outbox.captures", user="app"))


def look_as_relay(source):
    source.cluster.run("psql", "-X", "-v", "ON_ERROR_STOP=1", "-U", "relay", "-d", source.dbname, "-f", "-", input=AS_RELAY)


@pytest.mark.parametrize("before_data", [AS_REPLICA, ""], ids=["replica", "origin"])
@pytest.mark.release
def test_a_restore_in_two_files_sends_nothing_and_says_so(source, restore, before_data):
    source.sql(f"{PEOPLE}; INSERT INTO t VALUES (1), (2); SELECT outbox.capture('t', columns => '{{id}}')")
    restored = restore(source, dump(source, "--schema-only"), before_data + dump(source, "--data-only"))
    assert sent(restored) == []
    restored.sql("INSERT INTO t VALUES (3)")
    look_as_relay(restored)
    assert "was restored" in problems(restored)["t"]
    restored.cluster.psql(f"{AS_REPLICA} INSERT INTO t VALUES (4)", restored.dbname)
    assert sent(restored) == [{"id": 3}, {"id": 4}]


@pytest.mark.release
@pytest.mark.parametrize("make_followed", ["source"], indirect=True)
def test_a_followed_schema_that_is_restored_in_two_files_waits_for_a_decision(follow, restore):
    pair = follow()
    pair.deploy("CREATE TABLE same (id int PRIMARY KEY); INSERT INTO same VALUES (1)", "t", "same")
    source = pair.original.source
    source.wait_empty()
    files = dump(source, "--schema-only"), AS_REPLICA + dump(source, "--data-only")
    pair.deploy("UPDATE t SET v = 'newer'", "t")
    records = len(pair.records("t"))
    pair.original.move_to(restore(source, *files).cluster)
    pair.original.wait(lambda: ["has lost in a restore" in problem for problem in pair.original.problems()] == [True])
    pair.pass_a_turn()
    assert (len(pair.records("t")), pair.copy.rows("SELECT DISTINCT v FROM t")) == (records, [("newer",)])
    pair.deploy("CALL outbox.repair('public.t', deletes => true)", "t", "same")


@pytest.mark.parametrize("forbids_identifier", [True, False])
@pytest.mark.release
def test_equal_oids_after_a_second_restore_publish_no_withheld_column(source, restore, forbids_identifier):
    source.sql(f"{PEOPLE}; SELECT outbox.capture('t', columns => '{{id,name}}')")
    first = restore(source, forbids_identifier=forbids_identifier)
    first.sql(f"SELECT outbox.capture('t'); ALTER TABLE t DROP old; {LOOK}")
    second = restore(first, forbids_identifier=forbids_identifier)
    assert first.value("SELECT 't'::regclass::oid") == second.value("SELECT 't'::regclass::oid")
    second.sql("INSERT INTO t VALUES (1, 'a', 'SECRET')")
    look_as_relay(second)
    second.sql("INSERT INTO t VALUES (2, 'b', 'SECRET')")
    assert (sent(second), problems(second)) == ([{"id": 1, "name": "a"}, {"id": 2, "name": "b"}], {"t": None})
    assert first.value("SELECT outbox._role_id_prefix()") != second.value("SELECT outbox._role_id_prefix()")


@pytest.mark.release
def test_the_row_of_a_dropped_table_is_not_taken_for_the_table_that_gets_its_oid(source, restore):
    source.sql("CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY); SELECT outbox.capture('a')")
    first = restore(source)
    dropped = first.value("SELECT 'a'::regclass::oid FROM outbox.capture('a')")
    first.sql("DROP TABLE a")
    second = restore(first)
    assert second.value("SELECT 'b'::regclass::oid") == dropped
    assert problems(second) == {}
    look_as_relay(second)
    assert problems(second) == {}
    second.sql("CREATE TABLE a (id int PRIMARY KEY)")
    assert "taken the place" in problems(second)["a"]


@pytest.mark.release
def test_a_dump_without_a_captured_table_is_restored_with_all_that_is_known_of_the_others(source, restore):
    for table in ("left_out", "live", "ended", "lost"):
        source.sql(f"CREATE TABLE {table} (id int PRIMARY KEY, hash text); SELECT outbox.capture('{table}', exclude => '{{hash}}')")
    source.sql("SELECT outbox.allow_repair('live'), outbox.uncapture('ended'); DROP TRIGGER outbox_capture ON lost")
    source.sql("ALTER TABLE ended RENAME TO ended_2")
    look_as_relay(source)
    source.sql("ALTER TABLE live RENAME TO live_2")
    restored = restore(source, dump(source, "--exclude-table=left_out"))
    known = problems(restored)
    restored.cluster.psql(AS_MONITOR, restored.dbname)
    assert (known.keys(), "trigger was dropped" in known["lost"]) == ({"live_2", "lost"}, True)
    restored.sql("SELECT outbox.capture('ended_2'); INSERT INTO ended_2 VALUES (1, 'SECRET')")
    assert sent(restored) == [{"id": 1}]
    assert restored.sql("SELECT source::regclass::text FROM outbox._consents") == [("live_2",)]


@pytest.mark.parametrize("before", ["", LEAVE_A_GAP], ids=["plain", "gap"])
@pytest.mark.release
def test_the_first_write_after_a_restore_keeps_a_new_secret_and_waits_for_nobody(source, restore, before):
    source.sql(FUTURE_SECRET)
    source.sql(f"{before}; {LOOK}")
    restored = restore(source)
    restored.sql("ALTER TABLE s.t ADD ssn text")
    with restored.connect("owner") as other:
        other.execute("SELECT outbox._bind_tables()")
        restored.sql("SET statement_timeout = '60s'; INSERT INTO s.t VALUES (1, 'SECRET'); ROLLBACK")
        other.rollback()
    restored.sql("INSERT INTO s.t VALUES (1, 'SECRET'); ALTER TABLE s.t RENAME ssn TO tax_id; INSERT INTO s.t VALUES (2, 'SECRET')")
    assert sent(restored) == [{"id": 1}, {"id": 2}]


@pytest.mark.release
def test_a_stranger_cannot_end_a_restore_without_privileges(source, restore):
    restored = restore(source, dump(source, "--schema-only", "--no-acl"))
    restored.sql("GRANT USAGE ON SCHEMA outbox TO PUBLIC")
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        restored.sql("SELECT outbox._bind_tables()", user="app")
    restored.sql("GRANT INSERT ON outbox.messages TO app; GRANT REFERENCES (one_row) ON outbox._relay TO relay")
    for user in ("app", "relay"):
        restored.sql("SELECT outbox._bind_tables(); ROLLBACK", user=user)


@pytest.mark.release
def test_a_move_by_logical_replication_goes_on_after_an_update(make_cluster, restore):
    source = Source(make_cluster(WITHOUT_LIBRARY | {"wal_level": "logical"}), script=released_script("0.6"))
    source.sql(FUTURE_SECRET)
    source.sql("SELECT outbox.allow_repair('s.t')")
    new = restore(source, dump(source, "--schema-only"))
    source.sql("CREATE PUBLICATION everything FOR ALL TABLES", user="postgres")
    new.cluster.psql(f"CREATE SUBSCRIPTION move CONNECTION '{source.conninfo} user=postgres' PUBLICATION everything", new.dbname)
    is_copied = "SELECT every(srsubstate = 'r') FROM pg_subscription_rel"
    wait_until(lambda: new.value(is_copied))
    source.sql(source_script())
    source.sql("INSERT INTO s.t VALUES (1)")
    new.sql(source_script())
    new.sql("TRUNCATE outbox._stored_capture, outbox._binding")
    new.cluster.psql("ALTER SUBSCRIPTION move REFRESH PUBLICATION", new.dbname)
    wait_until(lambda: new.value(is_copied) and sent(new) == [{"id": 1}])
    for server in (new, source):
        server.sql("ALTER TABLE s.t ADD ssn text")
    source.sql("INSERT INTO s.t VALUES (2, 'SECRET')")
    wait_until(lambda: sent(new) == [{"id": 1}, {"id": 2}])
    assert not new.value("SELECT outbox._is_bound()")
    assert (problems(new), new.sql("SELECT source::regclass::text FROM outbox._consents")) == ({"s.t": None}, [("s.t",)])


def test_vacuum_full_is_no_restore(source):
    source.sql(f"{PEOPLE}; SELECT outbox.capture('t', exclude => '{{ssn}}'); ALTER TABLE t DROP old; ALTER TABLE t RENAME ssn TO s")
    source.cluster.psql("VACUUM (FULL, FREEZE) outbox._binding", source.dbname)
    source.sql("INSERT INTO t VALUES (1, 'a', 'SECRET')")
    assert sent(source) == [{"id": 1, "name": "a"}]


@pytest.mark.release
@pytest.mark.parametrize("version", ["0.4", pytest.param("0.5", marks=pytest.mark.soak("version", of="0.4")), "0.6"])
def test_an_update_keeps_the_positions_of_columns_for_old_triggers_until_a_restore(cluster_of_sources, unique, restore, version):
    source = Source(cluster_of_sources, unique, script=released_script(version))
    source.sql(f"""{PEOPLE}; CREATE TABLE u (id int PRIMARY KEY); CREATE TABLE left_out (id int PRIMARY KEY); INSERT INTO u VALUES (1);
                   SELECT outbox.capture('t', exclude => '{{ssn}}'), outbox.capture('u'), outbox.capture('left_out');
                   ALTER TABLE t DROP old; ALTER TABLE t RENAME ssn TO s""")
    source.sql(source_script())
    source.sql("INSERT INTO t VALUES (1, 'a', 'SECRET')")
    restored = restore(source, dump(source, "--schema-only", "-T", "left_out"), dump(source, "--data-only", "-T", "left_out"))
    restored.sql("INSERT INTO u VALUES (2)")
    assert sent(restored) == [{"id": 1, "name": "a"}, {"id": 2}]
    assert ["was restored" in problems(restored)["u"], "around a restore" in problems(restored)["t"]] == [True, True]
    cluster_of_sources.dropdb(unique)


@pytest.mark.release
def test_a_snapshot_from_before_an_update_publishes_no_secret_that_only_a_look_has_seen(cluster_of_sources, unique):
    source = Source(cluster_of_sources, unique, script=released_script("0.6"))
    source.sql(FUTURE_SECRET)
    source.sql(f"ALTER TABLE s.t ADD ssn text; {LOOK}; ALTER TABLE s.t RENAME ssn TO tax_id; {LOOK}")
    with source.connect("owner") as writer:
        writer.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT")
        source.sql(source_script())
        writer.execute("INSERT INTO s.t VALUES (1, 'SECRET')")
    assert sent(source) == [{"id": 1}]
    cluster_of_sources.dropdb(unique)


def test_no_mark_passes_a_partition_that_has_come_and_gone_since_the_plan(source):
    session = source.connect("owner", autocommit=True)
    session.execute("CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE rest PARTITION OF t DEFAULT")
    session.execute("SELECT outbox.capture('t')")
    planned = session.execute("SELECT outbox._unseen_changes('public')").fetchone()
    session.execute("""CREATE TABLE part PARTITION OF t FOR VALUES FROM (1) TO (2); INSERT INTO t VALUES (1);
                       SELECT outbox._look_at('t')""")
    session.execute("DROP TABLE part")
    assert session.execute("SELECT outbox._unseen_changes('public')").fetchone() != planned
