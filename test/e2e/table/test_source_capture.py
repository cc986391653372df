"""Captured tables at a source: the tests of the extension, the same bytes, and what a source cannot follow."""

import concurrent.futures
import contextlib
import itertools
import pathlib
import re

import psycopg
import pytest
from harness import seeded, size, wait_until
from harness.cluster import NONSTANDARD_STRINGS
from harness.snippets import snippet
from harness.source import WITHOUT_LIBRARY, TableSource

from table.databases import Database

PGTAP = pathlib.Path(__file__).resolve().parents[2] / "pgtap"


@pytest.fixture
def source(cluster_of_sources, unique):
    yield TableSource(cluster_of_sources, unique)
    cluster_of_sources.dropdb(unique)


@pytest.mark.parametrize(
    "script",
    [
        pytest.param("capture.sql", marks=pytest.mark.versions),
        pytest.param("capture_secrets.sql", marks=pytest.mark.release),
        pytest.param("source_drift.psql", marks=pytest.mark.release),
        *[pytest.param(f"capture_{name}.sql", marks=pytest.mark.release) for name in ("allowed", "lists", "schema", "withheld")],
    ],
)
def test_the_pgtap_tests_of_captures_pass_for_an_owner_without_superuser(make_cluster, script):
    """pgTAP is plain SQL, so the copy of Debian's own PostgreSQL serves all major versions."""
    copies = sorted(pathlib.Path("/usr/share/postgresql").glob("*/extension/pgtap--[0-9].[0-9].[0-9].sql"))
    if not copies:
        pytest.skip("pgTAP is not installed")
    managed = make_cluster(WITHOUT_LIBRARY)
    source = TableSource(managed)
    source.sql(copies[-1].read_text(), user="postgres")
    managed.sql("ALTER ROLE owner CREATEROLE")
    source.sql("GRANT CREATE ON SCHEMA public TO owner WITH GRANT OPTION", user="postgres")
    text = (PGTAP / script).read_text().replace("\\ir capture.psql", (PGTAP / "capture.psql").read_text())
    done = managed.run("psql", "-XAtq", "-v", "ON_ERROR_ROLLBACK=on", "-U", "owner", "-d", source.dbname, "-f", "-", input=text)
    failures = "\n".join(re.findall(r"^(?:not ok|# ).*", done.stdout, re.MULTILINE)) + done.stderr
    assert "not ok" not in done.stdout and "ERROR:" not in done.stderr, failures
    assert len(re.findall(r"^ok ", done.stdout, re.MULTILINE)) > 20


# ---- the same bytes

TYPES = {
    "integer": ["-7", "0"], "bigint": ["9007199254740993"], "numeric": ["1.50", "NaN", "1e-20"], "float8": ["0.1234567890123", "1e100"],
    "real": ["1.1"], "boolean": ["t", "f"], "text": ['a "b" \\ \x1b\n', "é\U0001f600", "\\uabcd", ""], "varchar(9)": ["x "],
    "char(4)": ["x"], "uuid": ["A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11"], "bytea": ["\\x00ff5c", "\\x"], "blob": ["\\x61"], "mood": ["on"],
    "date": ["2030-01-02", "0044-03-15 BC"], "timestamp": ["2030-01-02 03:04:05.678", "infinity"], "timestamptz": ["2030-01-02 03:04+09"],
    "timetz": ["03:04+02"], "interval": ["1 year 2 days -3 s"], "inet": ["10.0.0.1", "::1/64"], "money": ["1234.5"], "bit(3)": ["101"],
    "jsonb": ['{"a": [1, null]}', "1.0"], "integer[]": ["{{1,NULL},{3,4}}"], "timestamptz[]": ['{"2030-01-02 03:04+09"}'],
    "tstzrange": ["[2030-01-02 03:04+09,)"], "pair": ['(1.5,"2030-01-02 03:04+09")'], "regclass": ["named"],
}  # fmt: skip
OWN_TYPES = """CREATE TYPE mood AS ENUM ('on'); CREATE DOMAIN blob AS bytea; CREATE TYPE pair AS (a float8, b timestamptz);
               CREATE TABLE named ()"""
NAMES = ["id", "Name", 'a "b"', "é", "before", "new", "t", "c", "100%", "it's", "$definition$", "select"]
SESSIONS = [
    "RESET ALL",
    "SET TimeZone = 'Asia/Tokyo'; SET DateStyle = German; SET IntervalStyle = iso_8601; SET extra_float_digits = -9",
    f"SET bytea_output = escape; SET search_path = public; {NONSTANDARD_STRINGS}",
    """SET outbox.headers = '{"user": "ann", "op": 1}'; SET client_encoding = UTF8; SET quote_all_identifiers = on""",
]


def random_history(chance, number):
    """The statements for one table, with their parameters."""
    columns = {name: chance.choice(list(TYPES)) for name in chance.sample(NAMES, chance.randint(2, 6))}
    names = list(columns)
    key, rest = names[: (size_of_key := chance.choice([0, 1, 1, 2]))], names[size_of_key:]
    quoted = {name: '"' + name.replace('"', '""').replace("%", "%%") + '"' for name in names}
    table = f"t{number}"
    parts = [f"{quoted[name]} {kind}" for name, kind in columns.items()]
    if key:
        parts.append(f"PRIMARY KEY ({', '.join(quoted[name] for name in reversed(key))})")
    yield f"CREATE TABLE {table} ({', '.join(parts)})", []

    def value(name):
        return chance.choice(TYPES[columns[name]] + [None] * (name in rest))

    def insert():
        return f"INSERT INTO {table} VALUES ({', '.join(['%s'] * len(names))}) ON CONFLICT DO NOTHING", [value(name) for name in names]

    yield insert()
    listed, excluded = chance.choice([([], []), (chance.sample(names, 2), []), ([], rest[:1])])
    condition = chance.choice(["", f"{quoted[names[-1]].replace('%%', '%')} IS NOT NULL"])
    arguments = [table, listed, condition, chance.choice(["row", "debezium"]), excluded]
    yield "SELECT outbox.capture(%s, columns => %s, condition => %s, format => %s, exclude => %s, keyless => true)", arguments
    yield chance.choice(SESSIONS), None
    if key:
        yield f"CALL outbox.backfill('{table}')", None
    for name in chance.choices(names, k=4):
        yield insert()
        if name == names[0]:  # A migration that only the extension follows: the source goes its slower way.
            yield f"ALTER TABLE {table} ADD IF NOT EXISTS later integer", None
        yield f"UPDATE {table} SET {quoted[name]} = %s WHERE ctid = (SELECT min(ctid) FROM {table})", [value(name)]
    yield chance.choice([f"DELETE FROM {table}", f"TRUNCATE {table}"]), None
    yield "RESET ALL", None


def test_random_tables_give_the_bytes_of_the_extension(shared_cluster, database, source):
    chance = seeded("same bytes")
    history = [step for number in range(size(15, 1000)) for step in random_history(chance, number)]
    # Chance seldom brings this type and this setting together.
    history.append(("CREATE TABLE names (name regclass PRIMARY KEY); SELECT outbox.capture('names')", None))
    history.append((f"{SESSIONS[-1]}; INSERT INTO names VALUES ('named')", None))
    found = []
    sessions = {"_message": shared_cluster.connect(database, autocommit=True), "_outgoing": source.connect("owner", autocommit=True)}
    for log, session in sessions.items():
        with session:
            session.execute(OWN_TYPES)
            for statement, parameters in history:
                with contextlib.suppress(psycopg.errors.UniqueViolation):
                    session.execute(statement, parameters, prepare=False)
            rows = session.execute(f"SELECT topic, key, payload, headers - 'outbox-origin' FROM outbox.{log} ORDER BY id").fetchall()
        found.append([(*row[:2], row[2] and re.sub(rb'("ts_ms"|"txId"):\d+', rb"\1:0", row[2]), row[3]) for row in rows])
    assert len(found[0]) > size(60, 4000)
    for of_extension, of_source in zip(*found, strict=True):
        assert of_source == of_extension


# ---- overtaken changes, restores, backfills and the end of a capture


@pytest.mark.parametrize("warm", ["source"], indirect=True)
def test_a_change_that_a_function_has_overtaken_is_sent_as_the_row_is(warm):
    warm.execute("""CREATE TABLE t (id integer PRIMARY KEY, v text); SELECT outbox.capture('t');
                    CREATE FUNCTION finish(integer) RETURNS void LANGUAGE sql AS $$UPDATE t SET v = 'done' WHERE id = $1$$;
                    WITH new AS (INSERT INTO t VALUES (1, 'new') RETURNING id) SELECT finish(id) FROM new""")
    assert warm.execute("SELECT payload FROM outbox.messages").fetchall() == [('{"id":1,"v":"done"}',)] * 2


SECRET_LAST = "CREATE TABLE {t} (id integer PRIMARY KEY, a integer, v text DEFAULT 'v', hash text DEFAULT 'SECRET')"
LOOK = "SELECT outbox._look_at('{t}')"
# What happens before the dump and after the restore, and what is then sent for a new row.
AROUND_A_RESTORE = [
    ("ALTER TABLE {t} DROP a; {capture}", LOOK + "; ALTER TABLE {t} RENAME hash TO h", '{"id":1,"v":"v"}'),
    ("ALTER TABLE {t} DROP a; {capture}", LOOK + "; ALTER TABLE {t} DROP v; ALTER TABLE {t} RENAME hash TO v", '{"id":1}'),
    ("ALTER TABLE {t} DROP a; {capture}", "ALTER TABLE {t} DROP v", '{"id":1}'),
    ("{capture}; ALTER TABLE {t} DROP a; " + LOOK, LOOK + "; ALTER TABLE {t} RENAME hash TO h", '{"id":1,"v":"v"}'),
    ("{capture}; ALTER TABLE {t} DROP v; ALTER TABLE {t} RENAME hash TO v", LOOK, None),
]


@pytest.mark.release
def test_a_restore_renumbers_the_columns_and_keeps_the_secret(source):
    cases = {f"t{n}": case for n, case in enumerate(itertools.product(["exclude => '{hash}'", "columns => '{id,v}'"], AROUND_A_RESTORE))}
    with source.connect("owner", autocommit=True) as session:
        for table, (chosen, (before, _, _)) in cases.items():
            session.execute(f"{SECRET_LAST}; {before}".format(t=table, capture=f"SELECT outbox.capture('{table}', {chosen})"))
    name = source.cluster.createdb(f"{source.dbname}_copy")
    source.cluster.restore(source.cluster.dump("--no-owner", dbname=source.dbname), name)
    with Database.connect(source.cluster, name) as copy:
        for table, (chosen, (before, after, sent)) in cases.items():
            with copy.session.transaction(force_rollback=True):  # Each case is the first after the restore.
                copy.run(f"{after}; INSERT INTO {table} (id) VALUES (1)".format(t=table))
                assert copy.run("SELECT min(payload) FROM outbox.messages").fetchone() == (sent,), (chosen, before, after)
                if not sent:
                    assert "around a restore" in copy.problem(table)
                    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):
                        copy.run(f"SELECT outbox.capture('{table}')")
    source.cluster.dropdb(name)


@pytest.mark.release
def test_a_subscriber_that_gets_the_messages_too_makes_none(make_cluster):
    cluster, subscriber = make_cluster(WITHOUT_LIBRARY | {"wal_level": "logical"}), make_cluster(WITHOUT_LIBRARY)
    source = TableSource(cluster)
    source.sql("CREATE TABLE t (id integer PRIMARY KEY); SELECT outbox.capture('t'); INSERT INTO t VALUES (1)")
    subscriber.restore(cluster.dump("--schema-only", "--no-owner", "--no-acl", dbname=source.dbname), "postgres")
    source.sql("CREATE PUBLICATION everything FOR ALL TABLES", user="postgres")
    subscriber.psql(f"CREATE SUBSCRIPTION move CONNECTION '{source.conninfo} user=postgres' PUBLICATION everything")
    source.sql("INSERT INTO t VALUES (2)")
    state = "SELECT (SELECT count(*) FROM t), ARRAY(SELECT message_id FROM outbox.messages ORDER BY 1)"
    wait_until(lambda: subscriber.sql(state) == source.sql(state))


def test_the_query_of_the_manual_takes_captures_to_the_extension(source, shared_cluster, database):
    tables = SECRET_LAST.format(t="t") + "; CREATE TABLE log (line text)"
    source.sql(f"""{tables}; SELECT outbox.capture('t', 'old.name', condition => 'a > 0', format => 'debezium', exclude => '{{hash}}'),
                                    outbox.capture('log', keyless => true)""")
    shared_cluster.sql(tables, dbname=database)
    calls = source.sql(snippet("../src/table/source/README.md#switch-between-script-and-extension"))
    shared_cluster.sql("".join(call for (call,) in calls), dbname=database)
    captures = "SELECT source::text, topic, key, columns, condition, format, exclude FROM outbox.captures ORDER BY 1"
    assert shared_cluster.sql(captures, dbname=database) == source.sql(captures)


@pytest.mark.release
def test_a_backfill_waits_for_a_row_with_none_locked_and_goes_on_after_a_cancel(source):
    source.sql("CREATE EXTENSION citext; GRANT CREATE ON SCHEMA public TO app")
    source.sql("""CREATE TABLE t (a integer, b citext, PRIMARY KEY (a, b));
                  INSERT INTO t SELECT i / 1500, (ARRAY['a', 'B'])[1 + i % 2] || i FROM generate_series(1, 2500) i;
                  SELECT outbox.capture('t')""", user="app")
    with source.connect(autocommit=True) as session, source.connect() as other, concurrent.futures.ThreadPoolExecutor() as threads:
        other.execute("SELECT FROM t WHERE b = 'b1501' FOR UPDATE")
        future = threads.submit(session.execute, "CALL outbox.backfill('t')")
        try:
            wait_until(lambda: source.value("SELECT count(*) FROM pg_locks WHERE NOT granted"))
            other.execute("SELECT FROM t FOR UPDATE NOWAIT")
        finally:
            wait_until(lambda: future.done() or session.cancel())
        other.commit()
        assert source.sql("SELECT backfill_rows, backfill_finished_at FROM outbox.captures") == [(2000, None)]
        session.execute("CALL outbox.backfill('t')")
    assert source.sql("SELECT count(*), count(DISTINCT key) FROM outbox.messages") == [(2500, 2500)]
    with pytest.raises(psycopg.errors.DependentObjectsStillExist):
        source.sql("SELECT outbox.revoke_producer('app')")


@pytest.mark.parametrize("warm", ["source"], indirect=True)
def test_no_function_of_a_dropped_table_stays_when_its_schema_is_uncaptured_or_outbox_is_removed(warm):
    warm.execute("""CREATE TABLE gone (id integer PRIMARY KEY); CREATE TABLE t (id integer PRIMARY KEY);
                    SELECT outbox.capture_schema('public', follow => true); DROP TABLE gone""")
    for removal in (
        "DROP TABLE t; SELECT outbox.uncapture_schema('public')",
        "SELECT outbox.uncapture_schema('public'); DROP SCHEMA outbox CASCADE",
        "DROP SCHEMA outbox CASCADE;" + snippet("../src/table/source/README.md#trigger-functions-that-are-left"),
    ):
        with warm.transaction(force_rollback=True):
            warm.execute(removal)
            assert warm.execute("SELECT proname FROM pg_proc WHERE pronamespace = 'public'::regnamespace").fetchall() == [], removal
