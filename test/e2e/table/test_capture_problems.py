"""A captured table's topic equals the table, or its problem says what to run. test/pgtap/capture_problems.sql has each statement."""

import concurrent.futures
import contextlib

import psycopg
import pytest
from harness import install_outbox, seeded, size, wait_until
from harness.captured import Captured
from harness.load import drain
from harness.subscriber import ARGUMENTS

from table.databases import captured_in_turn, databases  # noqa: F401 (fixtures)

# ruff: noqa: F811 (the imported fixtures are arguments)

PLAIN = "CREATE TABLE t (id integer PRIMARY KEY, v text, w text)"
PARTITIONED = f"{PLAIN} PARTITION BY RANGE (id);" + "".join(
    f"CREATE TABLE p{n} PARTITION OF t FOR VALUES FROM ({n}0) TO ({n + 1}0);" for n in range(3)
)
FILL = "INSERT INTO t SELECT i, 'v', 'w' FROM generate_series(0, 29) i"
CREATE_NOTHING = "SELECT outbox.set_topic('*', create_with => 'false')"


@pytest.fixture
def capture(shared_cluster, database, kafka, unique, closing):
    """In a database of the test's own."""

    def make(definition=PLAIN, arguments="", topic=None):
        return closing(Captured(shared_cluster, database, kafka, topic or kafka.create_topic(unique), definition, arguments))

    return make


@pytest.mark.basic
def test_a_statement_warns_with_the_problem_and_an_alert_lasts_until_the_repair(capture):
    table = capture(PARTITIONED)
    table.run(FILL)
    assert table.run("ALTER TABLE t DETACH PARTITION p1 CONCURRENTLY") == [table.problem]
    told = "SELECT text FROM outbox._alert WHERE code = 'capture_broken' AND subject = 'public.t' AND ended_at IS NULL"
    # The statement commits twice, and maintenance may store the alert in between.
    ((text,),) = wait_until(lambda: table.session.execute(told).fetchall())
    assert text == table.problem or "the DETACH of partition public.p1 has begun" in text
    (warning,) = table.run("CALL outbox.repair('t')")
    assert "has 10 keys without a row" in warning
    assert "deletes => true" in table.problem
    assert table.run("CALL outbox.repair('t', deletes => true)") == []
    assert (table.problem, table.equals_topic(), len(table.records())) == (None, True, 40)
    wait_until(lambda: not table.session.execute(told).fetchall())


@pytest.mark.newest
def test_a_key_whose_not_null_is_not_valid_is_a_problem_until_it_is(capture, shared_cluster):
    if shared_cluster.major < 18:
        pytest.skip("NOT NULL NOT VALID came with PostgreSQL 18")
    definition = "CREATE TABLE t (id integer UNIQUE); INSERT INTO t VALUES (NULL), (1); ALTER TABLE t ADD NOT NULL id NOT VALID"
    table = capture(definition, "key => '{id}'")
    assert "ALTER TABLE public.t ALTER id SET NOT NULL" in table.problem
    table.run("UPDATE t SET id = 2 WHERE id IS NULL")
    table.follow_advice()
    assert (table.problem, table.equals_topic()) == (None, True)


@pytest.mark.release
def test_a_swap_of_tables_warns_twice_and_the_advice_brings_back_what_the_old_table_has_deleted(captured_in_turn):
    table = captured_in_turn(PLAIN)
    table.run(f"{FILL}; CREATE TABLE t_new (LIKE t INCLUDING ALL); INSERT INTO t_new SELECT * FROM t WHERE id > 4")
    assert table.run("ALTER TABLE t RENAME TO t_old") == []
    for statement in ("ALTER TABLE t_new RENAME TO t", f"SELECT outbox.capture('t', '{table.topic}')", "CALL outbox.backfill('t')"):
        (warning,) = table.run(statement)
        assert "SELECT outbox.uncapture('public.t_old');" in warning
    table.run("TRUNCATE t_old")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="t_old is captured"):
        table.run("CALL outbox.repair('t', deletes => true)")
    table.follow_advice()
    assert table.equals_topic()


def test_a_backfill_clears_only_what_it_can_put_right(captured_in_turn):
    table = captured_in_turn(PARTITIONED)
    table.run(f"{FILL}; ALTER TABLE t ADD x integer DEFAULT 1")
    assert table.run("CALL outbox.backfill('p1')") == [table.problem]
    assert table.run("CALL outbox.backfill('t')") == []
    table.run("TRUNCATE p0")
    assert table.run("CALL outbox.backfill('t')") == [table.problem]


def test_a_backfill_tells_of_a_missing_topic(capture, kafka, unique):
    table = capture(f"{PLAIN}; {FILL}; {CREATE_NOTHING}", topic=unique)
    warnings = table.run("CALL outbox.backfill('t')")
    problem = wait_until(lambda: table.problem)
    assert "they are parked. Create the topic." in problem
    assert warnings == [problem] or table.notices[-1].startswith("backfill of public.t is complete")  # after ten seconds in vain
    kafka.create_topic(unique)
    wait_until(lambda: table.problem is None)
    assert table.equals_topic()


def test_a_topic_that_was_deleted_is_a_problem_also_when_it_is_back(capture, kafka):
    table = capture(f"{PLAIN}; {CREATE_NOTHING}")
    table.run(FILL)
    table.records()
    kafka.delete_topic(table.topic, wait=True)
    table.run("UPDATE t SET v = 'later' WHERE id = 1")
    wait_until(lambda: table.value("SELECT count(*) FROM outbox._held_topic"))
    kafka.create_topic(table.topic)
    wait_until(lambda: "the topic was deleted, or Kafka did not know it" in table.problem)
    table.follow_advice()
    assert table.equals_topic()


def test_statements_on_partitions_do_not_wait_for_each_other_and_an_analyze_fails_no_write(capture):
    table = capture(PARTITIONED)
    table.run(FILL)
    with table.cluster.connect(table.dbname) as other:
        other.execute("TRUNCATE p0")
        table.run("SET lock_timeout = '1 ms'; TRUNCATE p1; RESET lock_timeout")
    # The invalidation is accepted when the trigger reads a catalog for the first time, after the statement has its locks.
    with table.cluster.connect(table.dbname, autocommit=True) as other, concurrent.futures.ThreadPoolExecutor() as threads:
        other.execute("SELECT pg_advisory_lock(1)")
        insert = threads.submit(
            table.run, "INSERT INTO t SELECT i, CASE WHEN i = 12 THEN pg_advisory_lock(1)::text END FROM generate_series(11, 12) i"
        )
        wait_until(lambda: other.execute("SELECT FROM pg_locks WHERE locktype = 'advisory' AND NOT granted").fetchall())
        other.execute("ANALYZE p1; ALTER TABLE p1 SET (fillfactor = 90)")
        other.execute("SELECT pg_advisory_unlock(1)")
        insert.result()


def test_a_backfill_goes_past_rows_without_a_message_and_warns_once(captured_in_turn):
    table = captured_in_turn(
        f"""CREATE TYPE shape AS ENUM ('straight', 'curved');
        CREATE FUNCTION written(shape) RETURNS json LANGUAGE sql AS $$SELECT to_json(1 / ($1 = 'straight')::integer)$$;
        CREATE CAST (shape AS json) WITH FUNCTION written;
        {PLAIN}; {FILL}; ALTER TABLE t ADD geom shape;
        UPDATE t SET geom = 'curved' WHERE id IN (3, 4); UPDATE t SET v = repeat('x', 5000000) WHERE id = 5"""
    )
    of_row, of_table = table.run("CALL outbox.backfill('t')")
    assert "has become a dead letter" in of_row
    assert of_table == table.problem
    assert table.notices[-1] == "backfill of public.t has ended after 30 rows, and the table has a problem"
    assert "column geom" in table.value("SELECT reason FROM outbox.dead_letters WHERE key = '3'")
    assert table.verify() == (30, 3, 0, 0)
    assert "3 dead letters of captured tables could not be resent" in table.run("SELECT outbox.resend_all()")[0]
    table.run("UPDATE t SET geom = NULL, v = 'v' WHERE id IN (3, 4, 5)")
    table.follow_advice()
    assert table.equals_topic()


def test_a_resend_skips_a_locked_row_and_a_locked_table(captured_in_turn):
    table = captured_in_turn(PLAIN)
    table.run(f"SELECT outbox.set_topic('{table.topic}', max_message_bytes => 1024)")
    assert len(table.run("INSERT INTO t SELECT i, repeat('x', 2000) FROM generate_series(1, 3) i")) == 1
    table.run(f"SELECT outbox.reset_topic('{table.topic}')")
    with table.cluster.connect(table.dbname) as other:
        other.execute("SELECT FROM t WHERE id = 2 FOR UPDATE")
        assert table.value("SELECT outbox.resend_all()") == 2
        with pytest.raises(psycopg.errors.LockNotAvailable):
            table.run("SELECT outbox.resend(message_id) FROM outbox.dead_letters")
        other.execute("LOCK TABLE t")
        assert table.value("SELECT outbox.resend_all()") == 0
        assert "dead letters" in table.problem
    table.follow_advice()
    assert table.equals_topic()


def test_a_replay_is_a_problem_until_the_repair(captured_in_turn):
    table = captured_in_turn(PLAIN)
    table.run("INSERT INTO t VALUES (1, 'old')")
    until = table.value("SELECT clock_timestamp()::text")
    table.run("UPDATE t SET v = 'new'")
    drain(table.cluster, table.dbname)
    assert table.run(f"SELECT outbox.replay('{table.topic}', NULL, '{until}')") == [table.problem]
    assert table.verify() == (1, 0, 1, 0)
    table.follow_advice()
    assert table.equals_topic()


# ---- copies

COPY = f"""CREATE FUNCTION copy({ARGUMENTS}) RETURNS void LANGUAGE sql AS $$
  DELETE FROM t WHERE id = convert_from(key, 'UTF8')::integer;
  INSERT INTO t SELECT * FROM json_populate_record(NULL::t, convert_from(payload, 'UTF8')::json) WHERE payload IS NOT NULL $$"""


@pytest.mark.release
def test_a_copy_from_a_dump_does_not_feed_the_topic_that_it_reads(capture, kafka, shared_cluster, unique):
    table = capture()
    table.run(FILL)
    copy = shared_cluster.createdb(f"{unique}_copy")
    try:
        install_outbox(shared_cluster, kafka, copy)
        dump = shared_cluster.dump("--schema-only", "--table=t", dbname=table.dbname)
        shared_cluster.restore(dump, copy)
        shared_cluster.psql(f"{COPY}; SELECT outbox.subscribe('s', '{table.topic}', 'copy', start => 'earliest')", copy)
        why = "SELECT reason FROM outbox.subscriptions WHERE reason LIKE '%SELECT outbox.uncapture(''public.t'');'"
        wait_until(lambda: shared_cluster.sql(why, dbname=copy))
        assert (
            shared_cluster.sql("TABLE outbox.messages", dbname=copy) == shared_cluster.sql("TABLE outbox.dead_records", dbname=copy) == []
        )
        shared_cluster.sql("SELECT outbox.uncapture('t')", dbname=copy)
        wait_until(lambda: shared_cluster.value("SELECT count(*) FROM t", dbname=copy) == 30)
    finally:
        shared_cluster.dropdb(copy)
    assert len(table.records()) == 30


def test_a_database_can_react_to_its_own_captured_changes(capture):
    table = capture()
    table.run(
        f"""CREATE FUNCTION react({ARGUMENTS}) RETURNS void LANGUAGE sql AS $$
              UPDATE t SET w = 'seen' WHERE id = convert_from(key, 'UTF8')::integer AND w <> 'seen' $$;
            SELECT outbox.subscribe('s', '{table.topic}', 'react', start => 'earliest'); {FILL}"""
    )
    wait_until(lambda: table.value("SELECT bool_and(w = 'seen') FROM t"))
    assert table.equals_topic()


@pytest.mark.release
def test_a_copy_that_awaits_adoption_enqueues_neither_replicated_nor_restored_rows(make_cluster, embedded, closing):
    cluster = make_cluster({"wal_level": "logical"})
    original = closing(Captured(cluster, "postgres", embedded, "t", PARTITIONED))
    original.run(FILL)
    drain(cluster)
    schema, rows = cluster.dump("--schema-only"), cluster.dump("--data-only", "--schema=public")
    for copy in ("restored", "subscriber"):
        cluster.restore(schema, cluster.createdb(copy))
    cluster.restore(rows, "restored")
    cluster.psql("CREATE PUBLICATION p FOR TABLE t;\nSELECT pg_create_logical_replication_slot('s', 'pgoutput')")
    connection = f"host={cluster.host} port={cluster.port} user=postgres dbname=postgres"
    cluster.psql(f"CREATE SUBSCRIPTION s CONNECTION '{connection}' PUBLICATION p WITH (create_slot = false)", "subscriber")
    original.run("UPDATE t SET v = 'replicated'")
    wait_until(lambda: cluster.value("SELECT count(*) FROM t WHERE v = 'replicated'", dbname="subscriber") == 30)
    for copy in ("restored", "subscriber"):
        cluster.sql("UPDATE t SET v = 'application' WHERE id = 1", dbname=copy)
        assert cluster.sql("SELECT key FROM outbox.messages", dbname=copy) == [("1",)]
        assert cluster.sql("SELECT outbox.adopt(), problem FROM outbox.captures", dbname=copy) == [(1, None)]


@pytest.mark.release
def test_a_restored_backup_is_a_problem_once_it_is_adopted(cluster, embedded, closing):
    original = closing(Captured(cluster, "postgres", embedded, "t", PLAIN))
    original.run(FILL)
    drain(cluster)
    restored = closing(cluster.base_backup())
    restored.sql("SELECT outbox.adopt()")
    assert "the database was restored" in restored.value("SELECT problem FROM outbox.captures")


# ---- any history

WRITES = [
    "INSERT INTO t (id) VALUES ({id}) ON CONFLICT DO NOTHING",
    "UPDATE t SET v = '{n}' WHERE id BETWEEN {id} AND {id} + 5",
    "UPDATE t SET id = {n} % 30 WHERE id = {id}",
    "DELETE FROM t WHERE id = {id}",
]
MIGRATIONS = [
    "ALTER TABLE t RENAME TO old{n}; CREATE TABLE t (LIKE old{n} INCLUDING ALL); INSERT INTO t SELECT * FROM old{n} WHERE id > 3",
    "ALTER TABLE t RENAME v TO gone; ALTER TABLE t RENAME w TO v; ALTER TABLE t DROP gone; ALTER TABLE t ADD w text",
    "ALTER TABLE t DROP w; ALTER TABLE t ADD w text",
    "ALTER TABLE t DROP w, ADD w text DEFAULT '{n}'",
    "ALTER TABLE t ALTER v TYPE text USING v || '{n}'",
    "ALTER TABLE t ALTER v TYPE varchar(1{n})",
    "ALTER TABLE t DISABLE TRIGGER ALL",
    "ALTER TABLE t DISABLE TRIGGER ALL; DELETE FROM t WHERE id < {id}; ALTER TABLE t ENABLE TRIGGER ALL",
    "DROP TRIGGER outbox_capture ON t",
    "DROP TRIGGER outbox_capture_truncate ON t; TRUNCATE t",
    "COMMENT ON TRIGGER outbox_capture ON t IS NULL;"  # fails where there is no trigger to replace
    " CREATE OR REPLACE TRIGGER outbox_capture BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()",
    "ALTER TABLE t DROP CONSTRAINT t_pkey",
    "ALTER TABLE t DROP CONSTRAINT t_pkey; ALTER TABLE t ALTER id DROP NOT NULL; UPDATE t SET id = NULL WHERE id = {id}",
    "TRUNCATE p{part}",
    "ALTER TABLE p{part} DISABLE TRIGGER ALL",
    "DROP TABLE p{part}; CREATE TABLE p{part} PARTITION OF t FOR VALUES FROM ({part}0) TO ({part}0 + 10)",
    "ALTER TABLE t DETACH PARTITION p{part}; UPDATE p{part} SET v = '{n}';"
    " ALTER TABLE t ATTACH PARTITION p{part} FOR VALUES FROM ({part}0) TO ({part}0 + 10)",
]


@pytest.mark.parametrize(
    ("definition", "arguments"),
    [pytest.param(PLAIN, "columns => '{id,v}'", id="plain", marks=pytest.mark.release), pytest.param(PARTITIONED, "", id="partitioned")],
)
def test_after_any_statements_the_topic_equals_the_table_or_the_advice_makes_it_so(capture, definition, arguments):
    table, chance = capture(definition, arguments), seeded("capture problems")
    columns = ["id", "v"] if arguments else None
    table.run(FILL)

    def run(statements):
        statement = chance.choice(statements).format(id=chance.randrange(30), n=chance.randrange(10**5), part=chance.randrange(3))
        had_problem = table.problem
        print(statement)
        # The statement may not apply to the table as it is now.
        with contextlib.suppress(psycopg.ProgrammingError, psycopg.IntegrityError):
            assert table.run(statement) or had_problem or not table.problem, "a new problem is warned of"

    with table.kafka.reader(table.topic) as reader:

        def is_equal():
            drain(table.cluster, table.dbname)
            return table.equals_topic(columns, reader.read_all())

        for _ in range(size(6, 150)):
            for statements in (MIGRATIONS, WRITES, WRITES, MIGRATIONS, WRITES):
                run(statements)
                assert table.problem or is_equal()
            table.run("DELETE FROM t a WHERE id IS NULL OR EXISTS (SELECT FROM t b WHERE b.id = a.id AND b.ctid < a.ctid)")
            if not table.value(
                "SELECT relhasindex AND EXISTS (SELECT FROM pg_index WHERE indrelid = oid) FROM pg_class WHERE oid = 't'::regclass"
            ):
                table.run("ALTER TABLE t ADD PRIMARY KEY (id)")
            table.follow_advice()
            assert is_equal()
