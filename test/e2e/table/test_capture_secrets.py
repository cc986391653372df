"""An excluded column stays secret in whatever sends rows, in dumps, and after an update.

test/pgtap/capture_secrets.sql has each statement.
"""

import json
import pathlib
import re

import psycopg
import pytest
from harness import cache, citus, released, wait_until
from harness.captured import Captured
from harness.source import Source, TableSource, source_script

from table.databases import Database, listening, warm_on_both_kinds
from upgrade.updating import VERSION, with_present_library

PGTAP = pathlib.Path(__file__).resolve().parents[2] / "pgtap"
COLUMNS = "id integer PRIMARY KEY, ssn text DEFAULT 'SECRET'"
SEARCH = "search text GENERATED ALWAYS AS (ssn || '!') STORED"
NOTICE = 'column "search" of table public.t is left out, since it is generated from the excluded column "ssn"'


@pytest.fixture(params=["extension", "source"])
def either(request, unique):
    """(cluster, name of a database)"""
    if request.param == "source":
        cluster = request.getfixturevalue("cluster_of_sources")
        yield cluster, TableSource(cluster, unique).dbname
        cluster.dropdb(unique)
    else:
        yield request.getfixturevalue("shared_cluster"), request.getfixturevalue("database")


@pytest.mark.release
@pytest.mark.versions
def test_the_pgtap_tests_pass_in_the_extension_on_each_major_version(shared_cluster, empty_database):
    """Newer versions have SET EXPRESSION and virtual columns. test_source_capture.py runs the file at a source."""
    copies = sorted(pathlib.Path("/usr/share/postgresql").glob("*/extension/pgtap--[0-9].[0-9].[0-9].sql"))
    if not copies:
        pytest.skip("pgTAP is not installed")
    shared_cluster.sql(copies[-1].read_text(), dbname=empty_database)
    text = (PGTAP / "capture_secrets.sql").read_text().replace("\\ir capture.psql", (PGTAP / "capture.psql").read_text())
    done = shared_cluster.run("psql", "-XAtq", "-v", "ON_ERROR_STOP=on", "-d", empty_database, "-f", "-", input=text)
    assert "not ok" not in done.stdout, "\n".join(re.findall(r"^(?:not ok|# ).*", done.stdout, re.MULTILINE))


@warm_on_both_kinds
def test_one_notice_names_a_generated_column_that_is_left_out(warm):
    with listening(warm) as notices:
        warm.execute(f"CREATE TABLE t ({COLUMNS}, {SEARCH}); SELECT outbox.capture('t', exclude => '{{ssn}}'); SELECT outbox.capture('t')")
        assert notices == [NOTICE]
        warm.execute(f"ALTER TABLE t ADD {SEARCH.replace('search', 'later')}; SELECT outbox.capture_schema('public')")
        assert notices == [NOTICE, NOTICE.replace("search", "later")]


@pytest.mark.release
def test_a_dump_carries_the_exclusions_of_generated_columns_of_ended_captures_and_of_an_earlier_list(either, closing):
    cluster, dbname = either
    original = closing(Database.connect(cluster, dbname))
    original.run(f"""
        CREATE TABLE t ({COLUMNS}); CREATE TABLE ended ({COLUMNS}); CREATE TABLE live ({COLUMNS});
        SELECT outbox.capture_schema('public', '{{*.ssn}}'); ALTER TABLE t ADD {SEARCH};
        SELECT outbox.uncapture('ended'); ALTER TABLE ended RENAME TO moved""")
    original.run("CREATE SCHEMA s CREATE TABLE u (id integer PRIMARY KEY)")
    original.run("SELECT outbox.capture_schema('s', exclude_future => '{cards, PIN}')")
    original.run("CREATE TABLE s.cards (number integer PRIMARY KEY); ALTER TABLE s.u ADD pin text")
    original.run("SELECT outbox.capture_schema('s', exclude_future => '{}')")

    name = cluster.createdb(f"{dbname}_copy")
    cluster.restore(cluster.dump(dbname=dbname), name)
    with Database.connect(cluster, name) as copy:
        copy.run("SELECT outbox.capture('moved'); SELECT outbox.uncapture('live'); ALTER TABLE live RENAME ssn TO x")
        copy.run("SELECT outbox.capture('live')")
        outcomes = copy.run("SELECT source::text, outcome FROM outbox.capture_schema('s')")
        assert dict(outcomes) == {"s.cards": "left out", "s.u": "unchanged"}
        assert [copy.sent(table) for table in ("t", "moved", "live", "s.u")] == ["}"] * 4
        copy.run("SET ROLE pg_monitor; TABLE outbox.followed_schemas; TABLE outbox.captured_schemas")
        assert copy.run("SELECT name FROM outbox.left_out_tables WHERE schema = 's'").fetchall() == [("cards",)]
    cluster.dropdb(name)


@pytest.mark.basic
def test_backfill_repair_and_resend_leave_a_generated_column_out(shared_cluster, database, kafka, unique, closing):
    definition = f"CREATE TABLE t ({COLUMNS}, v text, {SEARCH}); INSERT INTO t (id) VALUES (1), (2)"
    table = closing(Captured(shared_cluster, database, kafka, kafka.create_topic(unique), definition, "exclude => '{ssn}'"))
    table.run("CALL outbox.repair('t')")
    table.run("CALL outbox.backfill('t')")
    table.run(f"SELECT outbox.set_topic('{table.topic}', max_message_bytes => 1000); INSERT INTO t (id, v) VALUES (3, repeat('x', 2000))")
    table.run(f"SELECT outbox.reset_topic('{table.topic}'); SELECT outbox.resend_all('{table.topic}')")
    table.run("UPDATE t SET ssn = 'another SECRET'")
    assert table.verify() == (3, 0, 0, 0)
    assert [[*json.loads(record.value)] for record in table.records()] == [["id", "v"]] * 5


@pytest.mark.skipif(not citus.is_installed(), reason=citus.MISSING)
def test_the_shards_of_citus_leave_out_a_generated_column_that_is_added_later(embedded):
    with citus.Citus(embedded, workers=1) as cluster:
        cluster.run(f"CREATE TABLE t ({COLUMNS}); SELECT create_distributed_table('t', 'id', shard_count => 2)")
        cluster.run("SELECT outbox.capture('t', exclude => '{ssn}')")
        cluster.run(f"ALTER TABLE t ADD {SEARCH}")
        assert cluster.notices == [NOTICE]
        cluster.run("INSERT INTO t VALUES (1)")
        assert cluster.workers[0].sql("SELECT payload FROM outbox.messages") == [('{"id":1}',)]
        for node in cluster.nodes:
            assert node.sql("SELECT exclude, problem FROM outbox.captures") == [(["ssn", "search"], None)]


# ---- captures of 0.4

CAPTURES_OF_0_4 = f"""
    CREATE TABLE hidden ({COLUMNS}, {SEARCH}); CREATE TABLE named (LIKE hidden INCLUDING ALL); CREATE TABLE ended ({COLUMNS});
    SELECT outbox.capture_schema('public', '{{*.ssn}}'); INSERT INTO hidden VALUES (1); INSERT INTO named VALUES (1);
    ALTER TABLE hidden RENAME ssn TO tax; SELECT outbox.capture('hidden');
    SELECT outbox.uncapture('ended'); ALTER TABLE ended RENAME ssn TO tax"""


def check_captures_of_0_4(database):
    database.run(f"ALTER TABLE hidden ADD {SEARCH.replace('search', 'later').replace('ssn', 'tax')}")
    assert [database.sent(table) for table in ("hidden", "named")] == [',"search":"SECRET!"}'] * 2
    assert "column search is published, although it is generated from the excluded column tax" in database.problem("hidden")
    for _ in ("capture", "backfill"):
        database.run(re.search(r"(?<=: )(?:SELECT|CALL) [^;]+;", database.problem("hidden"))[0])
    database.run("SELECT " + re.search(r"If that is wanted, call (.*?\))\. ", database.problem("named"))[1])
    assert [database.problem(table) for table in ("hidden", "named")] == [None, None]
    assert [database.sent(table) for table in ("hidden", "named")] == ["}", ',"search":"SECRET!"}']


@pytest.fixture(scope="module")
def pg_config_of_0_4():
    with released.installed("0.4") as pg_config:
        yield pg_config


@pytest.mark.release
@pytest.mark.timeout(1800)  # the release may have to be compiled
def test_captures_of_0_4_go_on_with_a_problem_after_an_update_and_after_a_restore(pg_config_of_0_4, make_cluster, cluster, closing):
    old = make_cluster(pg_config=pg_config_of_0_4)
    for server in (old, cluster):
        server.psql("CREATE ROLE ops LOGIN")
    old.psql(f"CREATE EXTENSION outbox; SELECT outbox.grant_operator('ops'); {CAPTURES_OF_0_4}")
    cluster.restore(old.dump(), "postgres")
    with_present_library(old)
    wait_until(lambda: old.value(VERSION) != "0.4", 120, "the extension is updated")
    for server in (old, cluster):
        assert server.value("SELECT count(problem) FROM outbox.captures", user="ops") == 2
    cluster.sql("SELECT outbox.adopt()")
    for server in (old, cluster):
        database = closing(Database.connect(server, "postgres"))
        check_captures_of_0_4(database)
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="excluded ssn, which may have another name"):
            database.run("SELECT outbox.capture('ended')")
        database.run("SELECT outbox.capture('ended', exclude => '{tax}')")
        assert database.sent("ended") == "}"


@pytest.mark.release
def test_captures_of_0_4_go_on_with_a_problem_at_an_updated_source(cluster_of_sources, unique, closing):
    try:
        source = Source(cluster_of_sources, unique, script=(released.scripts("0.4") / "outbox-source.sql").read_text())
    except cache.Unavailable as reason:
        pytest.skip(f"no outbox 0.4: {reason}")
    database = closing(Database.connect(cluster_of_sources, unique, "owner"))
    database.run(CAPTURES_OF_0_4)
    source.sql(source_script())
    check_captures_of_0_4(database)
    database.run("SELECT outbox.capture('ended')")
    assert database.sent("ended") == "}"
    cluster_of_sources.dropdb(unique)
