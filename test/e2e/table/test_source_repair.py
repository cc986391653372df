"""What only a source adds to test_verify_table.py: the owner's consent, changes that it cannot notice, and the loss of either side."""

import concurrent.futures
import contextlib
import functools
import json

import psycopg
import pytest
from harness import install_outbox, processes, wait_until
from harness.captured_at_source import CapturedAtSource
from harness.registry import Registry
from harness.source import WITHOUT_LIBRARY, TableSource, wait_source
from psycopg import errors

from table.databases import captured_in_turn, databases  # noqa: F401 (fixtures)
from table.test_verify_table import FILL, REPAIR, TABLE, finds_and_repairs, unseen

# ruff: noqa: F811 (the imported fixtures are arguments)

MEASURES_MEMORY = True
RANGED = f"{TABLE} PARTITION BY RANGE (id); CREATE TABLE p0 PARTITION OF t FOR VALUES FROM (0) TO (100)"
ATTACH = "CREATE TABLE p1 (LIKE t); INSERT INTO p1 VALUES (100); ALTER TABLE t ATTACH PARTITION p1 FOR VALUES FROM (100) TO (200)"
QUICK_RELAY = {"outbox.source_timeout": "2s"}


def filling(make_table):
    def make(definition=TABLE, arguments="", rows=20):
        table = make_table(definition, arguments)
        table.run(FILL.format(rows))
        return table

    return make


@pytest.fixture
def capture(captured_in_turn):
    return filling(functools.partial(captured_in_turn, kind=CapturedAtSource))


@pytest.fixture
def capture_alone(capture_at_source):
    """With a source and a relay of the test's own."""
    return filling(capture_at_source)


def test_the_relay_needs_consent_and_gets_only_what_is_published(capture_alone):
    table = capture_alone("CREATE TABLE t (id integer PRIMARY KEY, secret text)", "exclude => '{secret}', condition => 'id <= 2'")
    [(relation, agent)] = table.source.sql("SELECT relation, agent FROM outbox._table_to_compare('t')", user="relay")
    rows = f"SELECT value FROM {agent}({relation}, 'rows', 'null', NULL) WHERE key IS NOT NULL"
    table.run("ALTER TABLE t RENAME secret TO renamed")
    assert [json.loads(value) for (value,) in table.source.sql(rows, user="relay")] == [{"id": 1}, {"id": 2}]
    table.source.sql(f"SELECT {agent}({relation}, 'send', %s, NULL)", ['[{"key": "2"}, {"key": "3"}]'], user="relay")
    assert sorted(record.value for record in table.records()) == [b'{"id":1}', b'{"id":2}', b'{"id":2}']
    for query, user in (("TABLE t", "relay"), (rows, "app"), ("SELECT outbox.allow_repair('t')", "app")):
        with pytest.raises(errors.InsufficientPrivilege):
            table.source.sql(query, user=user)
    table.run("CREATE TABLE other (id integer PRIMARY KEY); SELECT outbox.capture('other'), outbox.allow_repair('other')")
    table.run("SELECT outbox.allow_repair('t', false)")
    with pytest.raises(errors.InsufficientPrivilege, match=r"SELECT outbox.allow_repair\('public.t'\)"):
        table.verify()
    with pytest.raises(errors.InsufficientPrivilege):
        table.source.sql(rows, user="relay")
    for removal in ("SELECT outbox.uncapture('other')", "SELECT outbox.allow_repair('t'); DROP SCHEMA outbox CASCADE"):
        table.run(removal)
        assert table.value(f"SELECT to_regproc('{agent}')") is None


@pytest.mark.release
def test_a_partition_that_is_rewritten_while_a_comparison_waits_for_it_is_not_taken_for_empty(capture):
    table = capture(RANGED)
    [(relation, agent)] = table.source.sql("SELECT relation, agent FROM outbox._table_to_compare('t')", user="relay")
    with table.source.connect("owner") as owner, table.source.connect("relay") as relay, concurrent.futures.ThreadPoolExecutor() as threads:
        relay.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        owner.execute("CLUSTER p0 USING p0_pkey")
        rows = threads.submit(relay.execute, f"SELECT * FROM {agent}({relation}, 'rows', 'null', NULL)")
        wait_until(lambda: rows.done() or table.source.sql("SELECT 1 FROM pg_locks WHERE NOT granted AND relation = 'p0'::regclass"))
        owner.commit()
        assert isinstance(rows.exception(), errors.SerializationFailure)


@pytest.mark.basic
def test_only_an_operator_finds_and_repairs_what_was_planted_and_what_cannot_be_compared_is_refused(capture, unique):
    table = capture()
    table.run("CREATE TABLE log (v text); SELECT outbox.capture('log', keyless => true)")
    table.relay_session.execute(f"CREATE ROLE {unique}; SELECT outbox.grant_subscriber('{unique}'); SET ROLE {unique}")
    for call in (table.verify, lambda: table.run(REPAIR)):
        with pytest.raises(errors.InsufficientPrivilege):
            call()
    table.relay_session.execute(f"RESET ROLE; SELECT outbox.grant_operator('{unique}'); SET ROLE {unique}")
    finds_and_repairs(table, 6)
    for statement, error in [
        ("SELECT outbox.verify_source_table('nowhere', 't')", errors.UndefinedObject),
        ("SELECT outbox.verify_table('nothing')", errors.UndefinedObject),
        ("SELECT outbox.verify_table('t; SELECT')", errors.InvalidParameterValue),
        ("SELECT outbox.verify_table(NULL)", errors.NullValueNotAllowed),
        (f"SELECT 1; {REPAIR}", errors.ActiveSqlTransaction),
    ]:
        with pytest.raises(error):
            table.run(statement)
    table.run("SELECT outbox.allow_repair('log')")
    with pytest.raises(errors.ObjectNotInPrerequisiteState, match="without a key"):
        table.run("SELECT outbox.verify_table('log')")


@pytest.mark.release
def test_changes_that_a_source_cannot_notice_are_found_and_repaired(capture):
    table = capture(RANGED)
    for change, found in [
        (f"{ATTACH}; INSERT INTO t VALUES (101); DROP TABLE p1", (20, 0, 0, 1)),
        (ATTACH, (21, 1, 0, 0)),
        ("ALTER TABLE t ALTER v TYPE text USING upper(v)", (21, 0, 20, 0)),
    ]:
        table.run(change)
        assert table.verify() == found
        assert table.run(REPAIR) == []
        assert (table.equals_topic(), table.problem) == (True, None)


@pytest.mark.release
def test_the_advice_after_a_dropped_partition_names_the_relays_call(capture_alone):
    table = capture_alone(RANGED)
    table.run("SELECT outbox.allow_repair('t', false); DROP TABLE p0")
    assert f"CALL outbox.repair_source_table('{table.dbname}', 'public.t', deletes => true);" in table.problem
    table.run("SELECT outbox.allow_repair('t')")
    assert "20 keys without a row" in table.run("CALL outbox.repair('t')")[0]
    assert "keys without a row" in table.problem
    assert (table.run(REPAIR), table.equals_topic()) == ([], True)
    assert table.execute("TABLE outbox.source_captures").fetchall() == [(table.dbname, "public.t", table.topic, True, None)]


@pytest.mark.release
@pytest.mark.parametrize("order", ["block_key", "until_dead"])
def test_dead_letters_are_settled_by_the_present_row(capture, order):
    table = capture()
    table.run(f"SELECT outbox.set_topic('{table.topic}', order_on_failure => '{order}')")
    table.run("UPDATE t SET v = repeat('x', 2000000) WHERE id = 1")
    table.source.wait_backlog("dead = 1")
    table.run("UPDATE t SET v = 'small' WHERE id = 1")
    assert table.run(REPAIR) == []
    assert (table.equals_topic(), table.problem) == (True, None)


KEYS = {
    "a text": """'ä"' || i""",
    "b date": "date '2026-01-01' + i",
    "c bytea": r"'\xff00'::bytea || int4send(i)",
    "d timestamptz": "to_timestamp(i + 0.5)",
    "e numeric(30, 2)": "1e25 + i",
    "f uuid": "md5(i::text)::uuid",
    "g char(5)": "i",
    "h jsonb": "jsonb_build_object('n', i)",
}


@pytest.mark.release
@pytest.mark.parametrize(
    ("columns", "form"),
    [
        *[pytest.param([*KEYS], form, id=f"all-{form}") for form in ("row", "debezium")],
        # Only in the format row is a key of one column not a JSON object.
        *[pytest.param([column], "row", id=column[2:]) for column in [*KEYS][2:]],
    ],
)
def test_keys_of_all_types_find_their_rows(captured_in_turn, columns, form):
    key, values = ", ".join(column[0] for column in columns), ", ".join(KEYS[column] for column in columns)
    table = captured_in_turn(f"CREATE TABLE t ({', '.join(columns)}, PRIMARY KEY ({key}))", f"format => '{form}'", kind=CapturedAtSource)
    table.run(f"INSERT INTO t SELECT {values} FROM generate_series(1, 3) i")
    unseen(table, f"DELETE FROM t; INSERT INTO t SELECT {values} FROM generate_series(3, 5) i")
    assert table.verify() == (3, 2, 0, 2)
    assert (table.run(REPAIR), table.verify()) == ([], (3, 0, 0, 0))


@pytest.mark.release
def test_a_row_is_deleted_by_its_present_key_after_a_part_of_that_was_renamed(capture):
    table = capture("CREATE TABLE t (id integer, v text, PRIMARY KEY (id, v))", rows=1)
    unseen(table, "DELETE FROM t; ALTER TABLE t RENAME v TO w")
    table.run(REPAIR)
    assert {record.key for record in table.records() if not record.value} == {b'{"id":1,"v":"first"}', b'{"id":1,"w":"first"}'}


@pytest.mark.release
def test_a_partition_of_another_owner_is_named(capture_alone):
    table = capture_alone(RANGED)
    table.source.sql("ALTER TABLE p0 OWNER TO app", user="postgres")
    with pytest.raises(errors.InsufficientPrivilege) as refusal:
        table.verify()
    table.source.sql(refusal.value.diag.message_hint.split(": ")[1], user="app")
    assert table.verify() == (20, 0, 0, 0)


@pytest.mark.release
def test_the_relay_compares_avro_by_its_own_schemas(capture_alone, closing):
    table = capture_alone(arguments="format => 'avro'", rows=0)
    table.run(f"ALTER SERVER kafka OPTIONS (ADD \"schema.registry.url\" '{closing(Registry()).url}')")
    for part in ("key", "value"):
        schema = table.value(f"SELECT outbox.avro_schema('t', '{part}')::text")
        table.run(f"SELECT outbox.set_schema('{table.topic}', $${schema}$$, part => '{part}')")
    table.relay_session.execute("SELECT outbox.add_source(name) FROM outbox.sources")
    wait_until(lambda: table.problem is None, 90)
    table.run(FILL.format(20))
    table.records()
    finds_and_repairs(table, 6)


@pytest.mark.release
@pytest.mark.parametrize("loss", ["relay", "source", "hand-over"])
def test_a_loss_in_the_middle_of_a_repair_loses_no_row_and_brings_none_back(make_cluster, kafka, unique, closing, loss):
    source, relay = TableSource(make_cluster(WITHOUT_LIBRARY)), make_cluster(QUICK_RELAY)
    table = closing(CapturedAtSource(source, relay, "postgres", kafka, kafka.create_topic(unique), TABLE))
    table.run(FILL.format(2000))
    unseen(table, "UPDATE t SET v = 'unseen'; DELETE FROM t WHERE id > 1000")
    with concurrent.futures.ThreadPoolExecutor() as threads, contextlib.closing(source.connect("owner")) as holder:
        holder.execute("SELECT FROM t WHERE id = 500 FOR UPDATE")
        repair = threads.submit(table.run, REPAIR)
        wait_until(lambda: repair.done() or any("has sent" in notice for notice in table.notices))
        source.sql("DELETE FROM t WHERE id % 10 = 1; INSERT INTO t SELECT generate_series(1001, 2000, 10), 'back'")
        if loss == "hand-over":
            source.add_to(relay, conninfo=f"{source.conninfo} user=nobody")
            relay = make_cluster(QUICK_RELAY)
            install_outbox(relay, kafka)
            source.add_to(relay)
            wait_source(relay, "state = 'running'")
        else:
            victim = relay if loss == "relay" else source.cluster
            victim.crash()
            victim.start()
    table.reconnect()
    table.run("UPDATE t SET v = 'later' WHERE id = 2")
    source.wait_empty()
    table.use_relay(relay)
    if loss == "hand-over":
        repair.result()
    else:
        assert isinstance(repair.exception(), psycopg.OperationalError)
        assert table.problem
        table.follow_advice()
    assert (table.equals_topic(), table.problem) == (True, None)


@pytest.mark.release
def test_what_a_failover_has_lost_is_found_and_repaired(make_cluster, kafka, unique, closing):
    source, relay = TableSource(make_cluster(WITHOUT_LIBRARY)), make_cluster(QUICK_RELAY)
    table = closing(CapturedAtSource(source, relay, "postgres", kafka, kafka.create_topic(unique), TABLE))
    table.run(FILL.format(20))
    source.wait_empty()
    behind = closing(source.cluster.standby(start=False))
    table.run("INSERT INTO t VALUES (0); UPDATE t SET v = 'lost' WHERE id = 1; DELETE FROM t WHERE id = 2")
    source.wait_empty()
    source.cluster.crash()
    source.cluster = behind
    behind.start()
    behind.promote()
    source.add_to(relay).sql("INSERT INTO t VALUES (21)")
    source.wait_empty()
    table.reconnect()
    assert table.verify() == (21, 1, 1, 1)
    assert (table.run(REPAIR), table.equals_topic()) == ([], True)


@pytest.mark.release
def test_a_source_that_is_restored_from_a_dump_keeps_the_consent(capture_alone):
    table = capture_alone()
    table.records()
    dump, source = table.cluster.dump(dbname=table.dbname), table.source
    table.run("INSERT INTO t VALUES (0); DELETE FROM t WHERE id = 2")
    table.records()
    source.dbname = table.cluster.createdb(f"{table.dbname}_restored")
    table.cluster.sql(f"ALTER DATABASE {source.dbname} OWNER TO owner")
    table.cluster.restore(dump, source.dbname)
    table.relay_session.execute("SELECT outbox.add_source(%s, %s)", [table.dbname, source.conninfo])
    table.reconnect()
    table.run("INSERT INTO t VALUES (21)")
    table.records()
    assert table.verify() == (21, 1, 0, 1)
    table.run(REPAIR)
    assert (table.equals_topic(), table.problem) == (True, None)


@pytest.mark.release
def test_four_times_the_rows_take_no_more_memory_on_either_side(capture_alone):
    table, peaks, filled = capture_alone(rows=0), [], 0
    at_source = "SELECT max(pid) FROM pg_stat_activity WHERE application_name = 'outbox repair' AND datname = current_database()"
    for rows in (300_000, 1_200_000):
        table.run(f"INSERT INTO t SELECT i, 'first' FROM generate_series({filled + 1}, {rows}) i")
        table.source.wait_empty(600)
        filled, samples = rows, []
        with concurrent.futures.ThreadPoolExecutor() as threads:
            on_relay = table.relay_session.info.backend_pid
            result = threads.submit(table.verify)
            pids = (on_relay, wait_until(lambda: table.value(at_source)))
            while concurrent.futures.wait([result], timeout=0.02).not_done:
                samples.append([processes.rss_anon_kb(pid) or 0 for pid in pids])
        assert result.result() == (rows, 0, 0, 0)
        peaks.append([*map(max, zip(*samples, strict=True))])
    print(f"kB on the relay and at the source: {peaks}")
    assert all(more < 1.25 * fewer for fewer, more in zip(*peaks, strict=True)), peaks


@pytest.mark.newest
def test_a_comparison_overrides_the_transaction_timeout_of_the_source(cluster_of_sources, request):
    if not cluster_of_sources.value("SELECT current_setting('transaction_timeout', true)"):
        pytest.skip("transaction_timeout came with PostgreSQL 17")
    has_time = "CREATE FUNCTION has_time(integer) RETURNS boolean IMMUTABLE RETURN current_setting('transaction_timeout') = '0'"
    table = request.getfixturevalue("capture_alone")(f"{TABLE}; {has_time}", "condition => 'has_time(id)'")
    table.run(f"ALTER DATABASE {table.dbname} SET transaction_timeout = '1h'")
    assert table.verify() == (20, 0, 0, 0)


def test_a_dead_letter_that_a_repair_settles_leaves_no_payload(capture):
    table = capture("CREATE TABLE t (id integer PRIMARY KEY, v text)", rows=0)
    table.run("INSERT INTO t VALUES (1, repeat('x', 3000000))")
    table.source.wait_backlog("dead = 1")
    table.run("DELETE FROM t")
    table.run(REPAIR)
    letters = table.relay_session.execute(f"SELECT key, length(payload) FROM outbox._dead_letter WHERE topic = '{table.topic}'")
    assert letters.fetchall() == [(None, 0)]
