"""What can make a copy differ from its original: outbox.mirrors.problem says so, and its advice makes the two equal."""

import contextlib
import json

import psycopg
import pytest
from confluent_kafka import KafkaException
from harness import RealKafka, install_outbox, wait_until
from harness.copied import CLEANER, FORGETS_SOON, KEEPS_ALL, Copied
from harness.load import drain
from harness.source import TableSource

from table.databases import databases  # noqa: F401 (a fixture)

# ruff: noqa: F811 (the imported fixtures are arguments)

PLAIN = "id int PRIMARY KEY, v text"
FILL = "INSERT INTO t (id, v) SELECT generate_series(1, 40), 'first'"
ANEW = "SELECT outbox.unmirror('copy'); DELETE FROM copy; SELECT outbox.mirror('copy', (SELECT topic FROM outbox.captures))"
REFUSE_DELETES = """
    CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE check_violation; END $$;
    CREATE TRIGGER refuse BEFORE DELETE ON copy FOR EACH ROW EXECUTE FUNCTION refuse();
    ALTER TABLE copy ENABLE ALWAYS TRIGGER refuse"""
ALLOW_DELETES = "CREATE OR REPLACE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN OLD; END $$"


@pytest.fixture
def make_pair(databases, kafka, unique):
    return lambda columns=PLAIN: databases.table(Copied, kafka, kafka.create_topic(unique, 3, KEEPS_ALL), columns)


@pytest.fixture
def pair_alone(shared_cluster, database, unique, closing):
    """In a database of the test's own."""

    def make(broker, config=KEEPS_ALL, partitions=3):
        return closing(Copied(shared_cluster, database, broker, broker.create_topic(unique, partitions, config), PLAIN))

    return make


@pytest.fixture(scope="module")
def cleaner():
    """A broker that compacts at once."""
    with RealKafka(CLEANER) as broker:
        yield broker


@pytest.mark.release
def test_a_restart_a_pause_and_a_field_that_is_left_out_are_no_problem_and_a_truncate_is_an_alert(cluster, kafka, unique):
    with Copied(cluster, "postgres", kafka, kafka.create_topic(unique), PLAIN + ", more text", PLAIN) as pair:
        pair.run("TRUNCATE copy")
        pair.write(FILL)
        pair.pause()
        pair.run("ALTER TABLE t ADD even_more text; DELETE FROM t WHERE id = 1; UPDATE t SET v = 'second'")
        pair.resume()
        cluster.restart()
        pair.session = cluster.connect(autocommit=True)
        pair.write("ALTER TABLE t DROP more, DROP even_more; UPDATE t SET v = 'third' WHERE id < 9")
        metric = "SELECT value FROM outbox.metrics WHERE name = 'outbox_mirror_broken'"
        assert (pair.odd_rows(), pair.problem_of_copy, pair.value(metric)) == ([], None, 0)
        pair.run("TRUNCATE copy")
        told = "SELECT subject, text FROM outbox._alert WHERE code = 'mirror_broken' AND ended_at IS NULL"
        assert (wait_until(lambda: cluster.sql(told)), pair.value(metric)) == ([("public.copy", pair.problem_of_copy)], 1)
        pair.assert_repaired("it was truncated")
        wait_until(lambda: not cluster.sql(told))


@pytest.mark.release
def test_a_second_database_on_the_topic_is_a_problem_that_names_both_origins(pair_alone, shared_cluster, kafka, unique):
    pair = pair_alone(kafka)
    pair.write(FILL)
    other = shared_cluster.createdb_with_extension(f"{unique}_test")
    try:
        install_outbox(shared_cluster, kafka, other)
        flush = f"CREATE TABLE t ({PLAIN}); SELECT outbox.capture('t', '{pair.topic}'); INSERT INTO t VALUES (1); TRUNCATE t"
        shared_cluster.sql(flush + "; INSERT INTO t VALUES (99)", dbname=other)
        drain(shared_cluster, other)
        origins = pair.value("SELECT outbox.origin()"), shared_cluster.value("SELECT outbox.origin()", dbname=other)
        pair.catch_up()
        assert "with the origins {} and {}".format(*origins) in pair.problem_of_copy
        assert "deletes 1 keys that another database has published" in pair.run("CALL outbox.repair('t', deletes => true)")[0]
        pair.catch_up()
        pair.assert_repaired("two databases")
        shared_cluster.sql("UPDATE t SET v = 'accepted'", dbname=other)
        drain(shared_cluster, other)
        pair.catch_up()
        assert (pair.value("SELECT v FROM copy WHERE id = 99"), pair.problem_of_copy) == ("accepted", None)
    finally:
        shared_cluster.dropdb(other)


@pytest.mark.release
def test_the_origin_outlasts_a_dump_but_not_one_of_the_schema(cluster, kafka, unique):
    install_outbox(cluster, kafka)
    cluster.sql("SELECT outbox.enqueue(%s, 'first')", [kafka.create_topic(unique)])
    TableSource(cluster).add_to(cluster)
    wait_until(lambda: cluster.sql("TABLE outbox._origin", dbname="shop"))
    for dbname in ("postgres", "shop"):
        cluster.restore(cluster.dump(dbname=dbname), cluster.createdb(f"whole_{dbname}"))
        cluster.restore(cluster.dump("--schema-only", dbname=dbname), cluster.createdb(f"empty_{dbname}"))
        own, whole, empty = (cluster.value("SELECT outbox.origin()", dbname=name + dbname) for name in ("", "whole_", "empty_"))
        assert own == whole != empty


@pytest.mark.release
def test_rows_that_a_renamed_key_has_moved_while_the_mirror_was_behind(make_pair):
    pair = make_pair("hall int, id int, v text, PRIMARY KEY (hall, id)")
    pair.write("INSERT INTO t SELECT n % 4, n, 'first' FROM generate_series(1, 40) n")
    pair.pause()
    pair.run("UPDATE t SET v = 'second'")
    pair.run("ALTER TABLE copy RENAME hall TO room; ALTER TABLE t RENAME hall TO room")
    pair.follow_advice()
    pair.run("UPDATE t SET v = 'third'; DELETE FROM t WHERE id % 3 = 0")
    drain(pair.cluster, pair.dbname)
    pair.resume()
    pair.catch_up()
    pair.assert_repaired("the Kafka keys were changed")


def test_a_new_mirror_of_a_topic_that_has_grown(make_pair):
    pair = make_pair()
    pair.write(FILL)
    pair.add_partitions(5)
    pair.write("UPDATE t SET v = 'second'; DELETE FROM t WHERE id % 3 = 0")
    pair.write(ANEW)
    pair.assert_repaired("has grown to 5 partitions")


@pytest.mark.release
@pytest.mark.long
def test_tombstones_that_kafka_has_removed(pair_alone, cleaner):
    pair = pair_alone(cleaner)
    pair.write(FILL)
    pair.pause()
    pair.run("DELETE FROM t WHERE id = 1")
    pair.compact()
    pair.resume()
    pair.catch_up()
    assert "has kept 1 row of which" in pair.run("CALL outbox.repair_mirror('copy')")[0]
    pair.assert_repaired("rows of which the topic knows nothing")

    # The delete of a row goes to its new partition, and leaves a record in the former one.
    pair.kafka.alter_topic(pair.topic, KEEPS_ALL)
    pair.add_partitions(5)
    pair.write("DELETE FROM t WHERE id < 30")
    pair.compact()
    pair.kafka.alter_topic(pair.topic, FORGETS_SOON | KEEPS_ALL)
    pair.catch_up()
    pair.run("CALL outbox.repair_mirror('copy')")
    assert (pair.odd_rows(), "after partitions were added" in pair.problem_of_copy) == ([], True)


@pytest.mark.release
@pytest.mark.long
@pytest.mark.parametrize("mirror", ["new", "behind"])
def test_a_repair_leaves_a_problem_if_deleted_rows_may_live_on_in_former_partitions(pair_alone, cleaner, mirror):
    pair = pair_alone(cleaner)
    pair.write(FILL)
    pair.pause()
    pair.add_partitions(5)
    pair.run("DELETE FROM t WHERE id < 30")
    pair.compact()
    pair.kafka.alter_topic(pair.topic, FORGETS_SOON | KEEPS_ALL)
    pair.write(ANEW if mirror == "new" else "SELECT outbox.resume_subscription('public.copy')")
    pair.run_advice_for_copy()
    assert pair.odd_rows() and "deletes => true there" in str(pair.problem_of_copy)
    pair.write("CALL outbox.repair('t', deletes => true)")
    pair.assert_repaired("after partitions were added")


@pytest.mark.release
@pytest.mark.long
def test_a_repair_leaves_a_problem_if_the_tombstone_of_a_dead_delete_is_gone_from_a_grown_topic(pair_alone, cleaner):
    pair = pair_alone(cleaner)
    pair.write(FILL)
    pair.add_partitions(5)
    pair.run(REFUSE_DELETES)
    pair.write("DELETE FROM t WHERE id < 10")
    pair.compact()
    pair.kafka.alter_topic(pair.topic, FORGETS_SOON | KEEPS_ALL)
    pair.catch_up()
    pair.run("SELECT outbox.accept_differences('copy')")  # Only the dead records are left.
    pair.run("CALL outbox.repair_mirror('copy')")
    assert pair.value("SELECT count(*) FROM outbox._mirror_findings WHERE cause = 'lone_records'") == 1
    pair.run(ALLOW_DELETES)
    pair.run("CALL outbox.repair_mirror('copy')")
    assert pair.odd_rows() == []


@pytest.mark.release
@pytest.mark.long
@pytest.mark.parametrize("delete", ["dead", "discarded", "skipped"])
def test_a_repair_leaves_a_problem_if_the_tombstone_of_a_delete_that_was_not_applied_is_gone(pair_alone, cleaner, delete):
    pair = pair_alone(cleaner)
    pair.write(FILL)
    pair.run(REFUSE_DELETES)
    if delete == "skipped":
        pair.pause()
    pair.run("DELETE FROM t WHERE id = 1")
    drain(pair.cluster, pair.dbname)
    if delete == "skipped":
        pair.run("SELECT outbox.seek('public.copy', 'latest')")
        pair.resume()
    pair.catch_up()
    pair.compact()
    pair.kafka.alter_topic(pair.topic, KEEPS_ALL)
    pair.catch_up()
    # Tombstones are kept so briefly here that the mirror may count as behind, which would leave a problem by itself.
    pair.run("DELETE FROM outbox._mirror_difference WHERE cause = 'deletes_missed'")
    if delete == "discarded":
        pair.run("SELECT outbox.discard_record(record_id, 'by mistake') FROM outbox.dead_records")
    pair.run("CALL outbox.repair_mirror('copy')")
    assert pair.odd_rows()
    pair.run(ALLOW_DELETES)
    pair.assert_repaired("could not be written" if delete == "dead" else "rows of which the topic knows nothing")


@pytest.mark.long
def test_a_topic_that_is_lost_with_a_delete(pair_alone, kafka):
    pair = pair_alone(kafka)
    pair.write(FILL)
    pair.pause()
    pair.run("DELETE FROM t WHERE id = 1")
    drain(pair.cluster, pair.dbname)
    pair.kafka.delete_topic(pair.topic, wait=True)
    with contextlib.suppress(KafkaException):  # The worker may be quicker.
        pair.kafka.create_topic(pair.topic, 3, KEEPS_ALL)
    pair.restart_worker()
    pair.run("UPDATE t SET v = 'second' WHERE id = 2")
    pair.resume()
    wait_until(lambda: pair.shown("state") == "stopped")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="positions are not those of its topic"):
        pair.verify_copy()
    pair.write("SELECT outbox.seek('public.copy', 'earliest')")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="has had no backfill since"):
        pair.run_advice_for_copy()
    pair.write("CALL outbox.backfill('t')")
    pair.assert_repaired("the topic was lost")


@pytest.mark.release
@pytest.mark.long
def test_a_new_mirror_of_a_topic_whose_first_records_are_gone(pair_alone, cleaner, tmp_path):
    pair = pair_alone(cleaner, config={}, partitions=1)
    pair.write(FILL)
    offsets = tmp_path / "offsets.json"
    offsets.write_text(json.dumps({"version": 1, "partitions": [{"topic": pair.topic, "partition": 0, "offset": 10}]}))
    cleaner.tool("org.apache.kafka.tools.DeleteRecordsCommand", "--bootstrap-server", cleaner.bootstrap, "--offset-json-file", offsets)
    assert pair.problem_of_copy is None
    pair.write(ANEW)
    pair.run("INSERT INTO copy VALUES (99)")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="deleted its oldest records"):
        pair.run("CALL outbox.repair_mirror('copy', deletes => true)")
    pair.run("DELETE FROM copy WHERE id = 99")
    pair.write("CALL outbox.backfill('t')")
    pair.assert_repaired("rows may be missing")


def test_a_column_that_is_added_or_renamed_at_the_original_first(make_pair):
    pair = make_pair()
    pair.write(FILL)
    pair.write("ALTER TABLE t ADD w int; UPDATE t SET w = id")
    pair.run("SELECT outbox.mirror('copy')")
    assert (pair.shown("left_out"), pair.problem_of_copy) == ([], None)
    pair.run("ALTER TABLE copy ADD w int; SELECT outbox.mirror('copy')")
    assert pair.shown("unfilled") == ["w"]
    pair.assert_repaired("the field w came before")
    assert pair.shown("unfilled") == []

    pair.run("ALTER TABLE copy DROP w; ALTER TABLE copy ADD w int")
    pair.assert_repaired("the field w came before")

    pair.run("ALTER TABLE t RENAME v TO renamed; ALTER TABLE t RENAME w TO also; UPDATE t SET renamed = 'second'")
    pair.follow_advice()
    pair.catch_up()
    for old, new in (("v", "renamed"), ("w", "also")):
        assert f"column {old} no longer gets values, and the new field {new} has" in pair.problem_of_copy
        pair.run(f"ALTER TABLE copy RENAME {old} TO {new}")
    pair.assert_repaired("the field renamed came before")


@pytest.mark.parametrize("remedy", ["backfill", "repair"])
def test_a_default_that_the_copy_would_give_to_older_records(make_pair, remedy):
    pair = make_pair()
    pair.pause()
    pair.run(FILL)
    assert pair.run("ALTER TABLE t ADD consent boolean; ALTER TABLE copy ADD consent boolean DEFAULT true") == []
    pair.run("CALL outbox.repair('t')")
    assert "column consent has a default" in pair.run("ALTER TABLE t ALTER consent SET DEFAULT true")[0]
    assert pair.verify() == (40, 0, 40, 0)
    pair.run(f"CALL outbox.{remedy}('t')")
    pair.resume()
    pair.catch_up()
    assert (pair.odd_rows(), pair.problem, pair.problem_of_copy) == ([], None, None)


def test_a_seek_that_skips_and_a_lost_key_are_problems(make_pair):
    pair = make_pair()
    pair.write("INSERT INTO t VALUES (0)")
    pair.pause()
    pair.run("SELECT outbox.seek('public.copy', 'latest')")
    pair.run(FILL)
    drain(pair.cluster, pair.dbname)
    pair.resume()
    pair.catch_up()
    pair.assert_repaired("a seek may have skipped records")
    pair.run("ALTER TABLE copy DROP CONSTRAINT copy_pkey")
    assert "its key has no unique index" in pair.problem_of_copy
    pair.run("CREATE UNIQUE INDEX ON copy (id) INCLUDE (v)")
    assert pair.problem_of_copy is None


def test_a_truncate_under_an_old_snapshot_is_a_problem(make_pair):
    pair = make_pair()
    pair.write(FILL)
    pair.run("TRUNCATE copy")
    with pair.cluster.connect(pair.dbname) as old:
        old.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT FROM t")
        pair.assert_repaired("it was truncated")
        old.execute("TRUNCATE copy")
    pair.assert_repaired("it was truncated")


@pytest.mark.release
def test_keys_that_a_collation_takes_for_equal_are_one_key(shared_cluster, database, kafka, unique, closing):
    if not shared_cluster.value("SELECT count(*) FROM pg_collation WHERE collprovider = 'i' AND collname = 'und-x-icu'"):
        pytest.skip("this PostgreSQL was built without ICU")
    any_case = "CREATE COLLATION any_case (provider = icu, locale = 'und-u-ks-level2', deterministic = false)"
    shared_cluster.sql(any_case, dbname=database)
    topic = kafka.create_topic(unique, 3, KEEPS_ALL)
    pair = closing(Copied(shared_cluster, database, kafka, topic, "id text COLLATE any_case PRIMARY KEY"))
    pair.write("INSERT INTO t SELECT 'Ann' || generate_series(1, 12)")
    pair.run("CREATE TEMP TABLE before AS TABLE t; DELETE FROM t")
    pair.write("SELECT pg_sleep(0.002); INSERT INTO t SELECT lower(id) FROM before")  # A record's time has milliseconds.
    pair.run("DELETE FROM copy; INSERT INTO copy TABLE before")
    assert pair.verify_copy() == (12, 0, 12, 0)
    pair.run("CALL outbox.repair_mirror('copy')")
    assert pair.odd_rows() == []


JSON_COLUMNS = 'id int PRIMARY KEY, a jsonb, "b c" json NOT NULL'
JSON_NULLS = """INSERT INTO t VALUES (1, 'null', 'null'), (2, NULL, '1'), (3, NULL, '"null"'); UPDATE t SET a = 'null' WHERE id = 3"""
JSON_TYPES = 'SELECT array_agg((jsonb_typeof(a), json_typeof("b c"))::text ORDER BY id) FROM copy'
AS_WRITTEN = ["(null,null)", "(,number)", "(null,string)"]


def test_the_null_of_json_is_not_the_null_of_sql(make_pair):
    pair = make_pair(JSON_COLUMNS)
    pair.write(JSON_NULLS)
    assert pair.value(JSON_TYPES) == AS_WRITTEN
    assert (pair.verify(), pair.verify_copy()) == ((3, 0, 0, 0), (3, 0, 0, 0))
    assert {dict(record.headers).get("outbox-json-nulls") for record in pair.records()} == {None, b'["a"]', b'["a","b c"]'}


@pytest.mark.release
def test_a_source_names_its_origin_and_the_nulls_of_json_also_after_a_migration(capture_at_source):
    table = capture_at_source(f"CREATE TABLE t ({JSON_COLUMNS})", "columns => '{id, a, b c}'")
    relay = table.relay_session
    relay.execute(f"CREATE TABLE copy ({JSON_COLUMNS}); SELECT outbox.mirror('copy', '{table.topic}')")
    for migration in ("SELECT", "ALTER TABLE t ADD hash text"):
        table.run(f"DELETE FROM t; {migration}")
        table.run(JSON_NULLS)
        origins = {record.header("outbox-origin").decode() for record in table.records()}
        assert origins == {table.value("SELECT outbox.origin()")}, migration
        assert relay.execute("SELECT outbox.wait_consumed('public.copy', '2 min')").fetchone() == (True,)
        assert relay.execute(JSON_TYPES).fetchone() == (AS_WRITTEN,), migration
