"""The extension and a source judge alike: the migrations of migrations.py, failures, and the rules for storing and clearing."""

import collections
import concurrent.futures
import contextlib
import itertools

import psycopg
import pytest
from harness import EmbeddedKafka, install_outbox, wait_until
from harness.late_cluster import LateCluster
from harness.source import TableSource

from table.databases import listening
from table.migrations import BACKFILL, DELETES, MIGRATIONS, TABLES

OUTCOMES = """CREATE FUNCTION outcomes() RETURNS TABLE (cause text, remedy text, fix text) LANGUAGE plpgsql SET jit = off
              AS $$BEGIN RETURN QUERY SELECT p.cause, p.remedy, nullif(p.fix, '') FROM outbox._capture_problems p; END$$"""
LOOK = "CREATE PROCEDURE pg_temp.look() LANGUAGE sql AS '{}'"
TABLE = "CREATE TABLE t (id integer PRIMARY KEY, v text); SELECT outbox.capture('t'); INSERT INTO t VALUES (1)"


class Side:
    """A database with the extension, or a source. Its tables belong to a role without superuser."""

    def __init__(self, cluster, dbname, is_source):
        self.cluster, self.dbname, self.is_source = cluster, dbname, is_source
        if is_source:
            self.source = TableSource(cluster, dbname)
        else:
            cluster.sql(f"ALTER DATABASE {cluster.createdb_with_extension(dbname)} OWNER TO owner")
            self.sql("SELECT outbox.grant_producer('owner')")
        self.sql(OUTCOMES + ("" if is_source else "; ALTER FUNCTION outcomes SECURITY DEFINER"))
        self.session = self.connect(autocommit=True)
        self.session.execute(LOOK.format("SELECT outbox._look_at(source) FROM outbox.captures" if is_source else ""))
        self.run = self.session.execute

    def connect(self, **options):
        return self.cluster.connect(self.dbname, "owner", **options)

    def sql(self, query):
        """As a superuser."""
        return self.cluster.sql(query, dbname=self.dbname)

    def outcome(self):
        found = {tuple(filter(None, row)) for row in self.run("SELECT * FROM outcomes()")}
        assert len(found) <= 1, found
        return found.pop() if found else None

    def look(self):
        self.run("CALL pg_temp.look()")

    def close(self):
        self.session.close()
        self.cluster.dropdb(self.dbname)


@pytest.fixture(scope="module")
def server():
    with LateCluster({"outbox.source_timeout": "2s", "deadlock_timeout": "200ms", "track_functions": "pl"}) as cluster:
        cluster.dropdb(cluster.createdb_with_extension("first"))
        cluster.sql("CREATE ROLE owner LOGIN")
        yield cluster


@pytest.fixture(scope="module", params=["extension", "source"])
def shop(request, server):
    with contextlib.closing(Side(server, request.param, request.param == "source")) as side:
        side.run(TABLES)
        yield side


@pytest.fixture(params=["extension", "source"])
def side(request, server, unique, closing):
    return closing(contextlib.closing(Side(server, unique, request.param == "source")))


@pytest.fixture
def source(server, unique, closing):
    return closing(contextlib.closing(Side(server, unique, is_source=True)))


# ---- migrations


@pytest.mark.parametrize("case", MIGRATIONS, ids=range(len(MIGRATIONS)))
@pytest.mark.versions
def test_a_migration_leaves_the_problem_that_the_list_says(shop, case):
    expected = case.at_source[0] if shop.is_source and case.at_source else case.outcome
    with shop.session.transaction(force_rollback=True):
        shop.run(case.statements)
        assert shop.outcome() == expected, case.statements
        if shop.is_source:
            shop.look()
            assert shop.outcome() == expected, "the look stores what the view has shown"
        # The condition of the advice has to be adapted by a person.
        if expected and len(expected) == 3 and expected[0] != "condition_lost":
            shop.run(expected[2])
            assert len(shop.outcome()) == 2, "the cause has ended, and a difference is left"


@pytest.mark.versions
def test_a_detach_that_has_begun_is_a_problem(side):
    side.run("""CREATE TABLE t (id integer PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE one PARTITION OF t FOR VALUES IN (1);
                SELECT outbox.capture('t'); INSERT INTO t VALUES (1)""")
    with side.connect() as reader, side.connect(autocommit=True) as migration, concurrent.futures.ThreadPoolExecutor() as threads:
        reader.execute("TABLE t")
        detach = threads.submit(migration.execute, "ALTER TABLE t DETACH PARTITION one CONCURRENTLY")
        try:
            wait_until(lambda: side.sql("SELECT true FROM pg_inherits WHERE inhdetachpending"))
        finally:
            wait_until(lambda: detach.done() or migration.cancel())
    finalize = "ALTER TABLE public.t DETACH PARTITION public.one FINALIZE;"
    assert side.outcome() == ("detach_pending", DELETES, finalize)
    side.run(finalize)
    assert side.outcome() == ("partition_removed", DELETES)


@pytest.mark.versions
def test_a_generated_column_that_reveals_a_secret_is_a_problem_without_a_repair(shop):
    """A key stays published, whatever it is generated from."""
    with shop.session.transaction(force_rollback=True):
        shop.run("CREATE TABLE u (id text PRIMARY KEY, hash text); SELECT outbox.capture('u', exclude => '{hash}')")
        shop.run("ALTER TABLE u DROP id, ADD id text GENERATED ALWAYS AS (hash) STORED PRIMARY KEY")
        assert shop.outcome()[:2] == ("secret_in_generated_column", "none")


# ---- failures

LIMIT = "SELECT outbox.set_topic('public.t', max_message_bytes => 1024)"
TOO_LARGE = "UPDATE t SET v = repeat('x', 2000)"
DEAD = "SELECT true FROM outbox.dead_letters"
PARKED = "SELECT true FROM outbox.parked_messages"
TO_MISSING = "SELECT outbox.capture('t', 'missing'); UPDATE t SET v = 'x'"
KEY_SCHEMA = "SELECT outbox._use_schema('public.t', 'key', 'public.t-key', {})"
RESEND_ALL = "call outbox.repair(), or run as an operator: SELECT outbox.resend_all('public.t');"
DEAD_AT_RELAY = (("changes_dead_at_relay", BACKFILL), "only the relay checks messages, and it cannot send the present row")

# What an operator runs where the worker is, what the owner then writes, what to wait for, what the operator runs then, and the outcomes.
FAILURES = {
    "dead letters": (LIMIT, TOO_LARGE, DEAD, "", ("dead_letters", "none", RESEND_ALL), DEAD_AT_RELAY),
    "discarded": (LIMIT, TOO_LARGE, DEAD, "SELECT outbox.discard(message_id, 'x') FROM outbox.dead_letters",
                  ("discarded", DELETES), DEAD_AT_RELAY),
    "corrected": (LIMIT, TOO_LARGE, DEAD, """SELECT outbox.resend(message_id, '{"payload": "{}"}') FROM outbox.dead_letters""",
                  ("resent_as_it_was", DELETES), None),
    "replayed": ("", "", "", "SELECT outbox.replay('public.t', '-infinity', 'infinity')", ("replayed", DELETES), None),
    "topic lost": ("", "", "", "SELECT outbox._note_topic('public.t', 1e13::bigint, NULL)", ("topic_lost", BACKFILL), None),
    "key schema": (KEY_SCHEMA.format(1), "", "", KEY_SCHEMA.format(2), ("key_schema_changed", DELETES), None),
    "restored": ("", "", "", "SELECT outbox._after_restore(true)", ("restored", DELETES), (None, "nobody adopts a source")),
    "topic missing": ("", TO_MISSING, PARKED, "", ("topic_missing", "none"), (None, "nothing is lost, and the relay shows the wait")),
    "lax": ("SELECT outbox.set_topic('missing', order_on_failure => 'lax', create_with => 'false')", TO_MISSING, PARKED, "",
            ("overtaken", DELETES), None),
}  # fmt: skip


@pytest.fixture
def worker(side, server, closing):
    """The database whose worker publishes the side's table t, and its Kafka."""
    kafka = closing(EmbeddedKafka())
    kafka.create_topic("public.t")
    kafka.topic_error("missing", "UNKNOWN_TOPIC_OR_PART")
    dbname = server.createdb_with_extension(f"{side.dbname}_relay") if side.is_source else side.dbname
    install_outbox(server, kafka, dbname)
    server.sql("SELECT outbox.set_topic('*', create_with => 'false')", dbname=dbname)
    side.run(TABLE)
    if side.is_source:
        side.source.add_to(server, dbname).wait_empty()
    assert server.value("SELECT outbox.drain('2 min')", dbname=dbname)
    yield dbname, kafka
    if side.is_source:
        server.dropdb(dbname)


# Left out are the failures that another test provokes: in the extension test/pgtap/capture_problems.sql, test_capture_problems.py and
# test_verify_table.py, and at a source test_source_tables.py.
@pytest.mark.parametrize(
    ("side", "failure"),
    [
        *[("extension", failure) for failure in ("dead letters", "discarded", "lax")],
        *[pytest.param("source", failure, marks=pytest.mark.release) for failure in FAILURES if failure != "dead letters"],
    ],
    indirect=["side"],
)
def test_a_failure_leaves_the_problem_that_the_list_says(side, server, worker, failure):
    before, write, awaited, after, outcome, at_source = FAILURES[failure]
    dbname, kafka = worker
    wait_until(lambda: server.sql("SELECT true FROM outbox._found_topic", dbname=dbname))
    server.psql(before, dbname)
    side.run(write)
    wait_until(lambda: not awaited or server.sql(awaited, dbname=dbname))
    server.psql(after, dbname)
    if failure == "lax":
        kafka.topic_error("missing", "NO_ERROR")
    expected = at_source[0] if side.is_source and at_source else outcome
    wait_until(lambda: side.outcome() == expected, 30, side.outcome)


@pytest.mark.parametrize("side", ["source"], indirect=True)
def test_a_relay_does_not_delete_the_rows_of_a_source_from_their_common_topic(side, server, worker):
    relay, _ = worker
    server.sql(TABLE, dbname=relay)
    assert 'table public.t of source "' in server.value("SELECT problem FROM outbox.captures", dbname=relay)
    server.sql("SELECT outbox.accept_differences('t')", dbname=relay)
    assert server.value("SELECT problem FROM outbox.captures", dbname=relay) is None
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match='of source .* is captured to topic "public.t", too'):
        server.sql("CALL outbox.repair('t', deletes => true)", dbname=relay)


def test_changes_of_an_owner_who_was_no_producer_are_a_difference(source, unique):
    source.sql(f"CREATE ROLE {unique}_old; CREATE ROLE {unique}; SELECT outbox.grant_producer('{unique}_old')")
    source.sql(f"GRANT CREATE ON SCHEMA public TO {unique}_old; SET ROLE {unique}_old; {TABLE}")
    source.sql(f"REASSIGN OWNED BY {unique}_old TO {unique}; INSERT INTO t VALUES (2)")
    grant = f"SELECT outbox.grant_producer('{unique}');"
    assert source.outcome() == ("owner_no_producer", DELETES, grant)
    source.run(grant)
    assert source.outcome() == ("owner_no_producer", DELETES)


# ---- storing and clearing

PARTITIONED = """CREATE TABLE {t} (id integer PRIMARY KEY) PARTITION BY LIST (id);
                 CREATE TABLE {t}_one PARTITION OF {t} FOR VALUES IN (1); CREATE TABLE {t}_two PARTITION OF {t} FOR VALUES IN (2);
                 SELECT outbox.capture('{t}'); INSERT INTO {t} VALUES (1), (2)"""


@pytest.mark.release
def test_a_transaction_accepts_only_its_own_differences(side):
    olders = {"column_filled": "ALTER TABLE {t} ADD w integer DEFAULT 7", "partition_removed": "DROP TABLE {t}_two"}
    for number, (cause, is_looked_at) in enumerate(itertools.product(olders, [False, True] if side.is_source else [False])):
        table, case = f"t{number}", (cause, is_looked_at)
        with listening(side.session) as said:
            side.run(PARTITIONED.format(t=table))
            side.run(olders[cause].format(t=table))
            if is_looked_at:
                side.look()
            side.run(f"BEGIN; DROP TABLE {table}_one; SELECT outbox.accept_differences('{table}'); COMMIT")
            assert side.outcome()[0] == cause, case
            side.run(f"SELECT outbox.accept_differences('{table}')")
            assert side.outcome() is None, case
        assert [text.partition(":")[0] for text in said if text.startswith("accepted")] == [f"accepted for table public.{table}"], case


@pytest.mark.release
def test_a_cause_has_one_row_unless_a_run_has_claimed_it(side):
    note = "SELECT outbox._note_difference('public.t', 'public.t', 'null_key')"
    side.run(TABLE)
    with side.cluster.connect(side.dbname, autocommit=True) as writer:
        for level in ("READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"):
            for _ in range(3):
                writer.execute(f"BEGIN ISOLATION LEVEL {level}; {note}; {note}; COMMIT")
            assert writer.execute("SELECT count(*) FROM outbox._difference").fetchall() == [(1,)], level
            writer.execute(f"BEGIN ISOLATION LEVEL {level}; SELECT")
            side.run("CALL outbox.backfill('t')")
            assert side.outcome() is None, level
            writer.execute(f"{note}; COMMIT")
            assert side.outcome() == ("null_key", BACKFILL), level
            side.run("CALL outbox.backfill('t')")


def test_a_backfill_forgets_neither_the_name_of_a_dropped_column_nor_anything_while_a_cause_lasts(side):
    """The column may have been dropped while it ran."""
    side.run(f"{TABLE}; ALTER TABLE t DROP v")
    side.run("CALL outbox.backfill('t')")
    side.run("ALTER TABLE t ADD v text")
    assert side.outcome() == ("column_name_reused", BACKFILL)
    side.run("CALL outbox.backfill('t')")

    side.run("ALTER TABLE t ADD w integer DEFAULT 7; DROP TRIGGER outbox_capture_truncate ON t")
    side.run("CALL outbox.backfill('t')")
    assert side.sql("SELECT true FROM outbox._difference WHERE cause = 'column_filled'")


def test_a_backfill_gives_way_to_a_migration_whose_row_it_waits_for(side):
    side.run(TABLE)
    with side.connect() as migration, side.connect(autocommit=True) as other, concurrent.futures.ThreadPoolExecutor() as threads:
        migration.execute("UPDATE t SET v = 'x'")
        backfill = threads.submit(other.execute, "CALL outbox.backfill('t')")
        try:
            # A backfill that never gives way has had its one check for a deadlock by then.
            wait_until(lambda: side.sql("SELECT true FROM pg_stat_activity WHERE query ^@ 'CALL' AND wait_event_type = 'Lock' "
                                        "AND clock_timestamp() > query_start + '0.5 s'"))  # fmt: skip
            migration.execute("ALTER TABLE t ADD w text")
            migration.commit()
        finally:
            migration.rollback()
        backfill.result()


# ---- what a write costs at a source


def test_the_trigger_finds_a_row_by_its_index_in_a_session_that_knew_the_table_small(source):
    source.run(f"{TABLE}; ANALYZE t")
    for _ in range(10):
        source.run("DELETE FROM t; INSERT INTO t VALUES (1)")
    scans = "SELECT seq_scan FROM pg_stat_xact_user_tables WHERE relname = 't'"
    with source.session.transaction():
        (before,) = source.run(scans).fetchone()
        source.run("INSERT INTO t SELECT generate_series(2, 100); DELETE FROM t")
        assert source.run(scans).fetchone() == (before + 1,)


def test_a_session_adapts_to_a_migration_once_and_not_for_each_row(source):
    counted = "SELECT funcname::text, calls FROM pg_stat_xact_user_functions WHERE funcname IN ('_capture_altered', '_queries_for')"
    slow_path = {"_capture_altered": 20, "_queries_for": 1}
    for table, migration, name, most in [
        ("a", "ADD w text", "a", slow_path),
        ("b", "RENAME TO renamed", "renamed", slow_path),
        ("c", "ALTER id TYPE bigint", "c", {}),
    ]:
        source.run(f"CREATE TABLE {table} (id integer PRIMARY KEY, hash text); SELECT outbox.capture('{table}', exclude => '{{hash}}')")
        source.run(f"INSERT INTO {table} VALUES (0)")
        source.sql(f"ALTER TABLE {table} {migration}")
        with source.session.transaction():
            # The view also has the calls of earlier transactions that the session has not reported yet.
            before = collections.Counter(dict(source.run(counted).fetchall()))
            source.run(f"INSERT INTO {name} SELECT generate_series(1, 20)")
            assert dict(collections.Counter(dict(source.run(counted).fetchall())) - before) == most, migration
    assert source.sql("SELECT count(*) FROM outbox.messages WHERE payload NOT LIKE '%hash%'") == [(63,)]


def test_writes_go_on_in_a_schema_that_the_owner_may_not_use(source):
    source.sql(f"GRANT CREATE ON SCHEMA public TO app; SET ROLE app; {TABLE}")
    source.sql("CREATE SCHEMA closed; ALTER TABLE t SET SCHEMA closed; INSERT INTO closed.t VALUES (2)")
    assert source.sql("SELECT count(*) FROM outbox.messages") == [(2,)]
