"""outbox.verify_table() finds the keys that differ, and outbox.repair() sends just those."""

import concurrent.futures
import contextlib
import json

import psycopg
import pytest
from harness import processes, seeded, size, wait_until
from harness.background import InBackground
from harness.captured import Captured
from harness.captured_at_source import CapturedAtSource
from harness.registry import Registry
from harness.subscriber import produce

from table.databases import captured_in_turn, databases  # noqa: F401 (fixtures)

# ruff: noqa: F811 (the imported fixtures are arguments)

MEASURES_MEMORY = True
TABLE = "CREATE TABLE t (id integer PRIMARY KEY, v text)"
HASHED = f"{TABLE} PARTITION BY HASH (id);" + "".join(
    f"CREATE TABLE p{n} PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER {n});" for n in range(2)
)
FILL = "INSERT INTO t SELECT i, 'first' FROM generate_series(1, {}) i"
PLANT = "INSERT INTO t VALUES (0, 'unseen'); UPDATE t SET v = 'unseen' WHERE id IN (1, 2); DELETE FROM t WHERE id IN (3, 4, 5)"
REPAIR = "CALL outbox.repair('t', deletes => true)"
AT_A_SOURCE = pytest.param("source", marks=pytest.mark.release)
also_at_a_source = pytest.mark.parametrize("capture", ["extension", AT_A_SOURCE], indirect=True)


@pytest.fixture
def capture(request, captured_in_turn):
    def make(definition=TABLE, arguments="", rows=20):
        table = captured_in_turn(definition, arguments, kind=CapturedAtSource if getattr(request, "param", None) == "source" else Captured)
        table.run(FILL.format(rows))
        return table

    return make


@pytest.fixture
def alone(shared_cluster, database, kafka, unique, closing):
    """An empty captured table in a database of the test's own."""
    return closing(Captured(shared_cluster, database, kafka, kafka.create_topic(unique), TABLE))


def unseen(table, statements):
    table.run(f"ALTER TABLE t DISABLE TRIGGER ALL; {statements}; SELECT outbox.capture('t')")


def finds_and_repairs(table, sent):
    assert table.verify() == (20, 0, 0, 0)
    unseen(table, PLANT)
    assert table.verify() == (18, 1, 2, 3)
    before = len(table.records())
    assert table.run(REPAIR) == []
    assert (table.verify(), table.problem, len(table.records()) - before) == ((18, 0, 0, 0), None, sent)


@also_at_a_source
def test_what_was_planted_is_found_and_nothing_else_is_sent(capture):
    """The tests of rights, here and in test_source_repair.py, do the same for a plain table in the format row."""
    finds_and_repairs(capture(HASHED, "format => 'debezium'"), 9)


@pytest.mark.long  # the first run builds the registry
@pytest.mark.release
def test_with_schemas_values_are_compared_and_not_their_ids(alone, closing):
    table = alone
    fields = [{"name": "id", "type": "int"}, {"name": "v", "type": "string"}]
    schema = {"type": "record", "name": "T", "fields": fields}
    table.run(f"ALTER SERVER kafka OPTIONS (ADD \"schema.registry.url\" '{closing(Registry()).url}')")
    table.run(
        f"SELECT outbox.set_schema('{table.topic}', '\"int\"', part => 'key'), outbox.set_schema('{table.topic}', '{json.dumps(schema)}')"
    )
    table.run(FILL.format(20))
    fields.append({"name": "w", "type": ["null", "int"], "default": None})
    table.run(f"SELECT outbox.set_schema('{table.topic}', '{json.dumps(schema)}'); ALTER TABLE t ADD w integer")
    assert table.problem is None
    finds_and_repairs(table, 6)
    assert table.run(f"SELECT outbox.reset_schema('{table.topic}', 'key')") == [table.problem]
    assert table.verify() == (18, 18, 0, 18)
    table.follow_advice()
    assert table.verify() == (18, 0, 0, 0)


@also_at_a_source
def test_a_few_keys_are_shown_and_records_of_other_producers_are_differences(capture):
    table = capture(arguments="condition => 'id <> 20'")
    table.records()
    for key, value in [(b"1", b"no JSON"), (b"20", b'{"id":20}'), (b"\xff", b"{}"), (None, b"{}")]:
        produce(table.kafka, table.topic, [value], {"partitioner": "murmur2_random"}, key=key)
    unseen(table, "INSERT INTO t SELECT generate_series(100, 150)")
    missing, stale, extra = table.execute("SELECT missing_keys, stale_keys, extra_keys FROM outbox.verify_table('t')").fetchone()
    assert (len(missing), stale, sorted(extra)) == (10, ["1"], ["20", r"\xff"])
    table.run(REPAIR)
    assert table.verify() == (70, 0, 0, 0)


@also_at_a_source
def test_a_key_that_ends_differently_in_two_partitions_is_warned_of(capture):
    table = capture(rows=1)
    (record,) = table.records()
    produce(
        table.kafka, table.topic, [b'{"id":1,"v":"older"}'], key=b"1", partition=(record.partition + 1) % 3, timestamp=record.timestamp - 1
    )
    assert table.verify() == (1, 0, 0, 0)
    assert "different last records in several partitions" in table.warnings[-1]


@pytest.mark.parametrize("key", ["integer", "text"])
@also_at_a_source
def test_the_tombstones_of_a_former_form_of_the_key_say_so(capture, key):
    table = capture(TABLE.replace("integer", key), "format => 'debezium'", rows=2)
    table.run("SELECT outbox.capture('t', format => 'row'); INSERT INTO t VALUES (3)")
    unseen(table, "DELETE FROM t WHERE id = '3'")
    table.run(REPAIR)
    marked = {record.key: "outbox-former-key" in dict(record.headers) for record in table.records() if record.value is None}
    assert marked == {b'{"id":%s}' % (b"%d" if key == "integer" else b'"%d"') % n: True for n in (1, 2)} | {b"3": False}


def test_changes_of_the_own_transaction_are_no_differences(capture):
    table = capture()
    with table.session.transaction():
        table.run(PLANT)
        assert table.verify() == (18, 0, 0, 0)


def writer(table, number, rows):
    chance = seeded(f"verify writer {number}")
    statements = [
        "INSERT INTO t VALUES (%(a)s, %(b)s) ON CONFLICT (id) DO UPDATE SET v = excluded.v",
        "UPDATE t SET v = %(b)s::text WHERE id = %(a)s",
        "UPDATE t SET id = %(b)s WHERE id = %(a)s",
        "DELETE FROM t WHERE id = %(a)s",
    ]

    def write(connection):
        with (
            contextlib.suppress(psycopg.errors.UniqueViolation, psycopg.errors.TransactionRollback, psycopg.OperationalError),
            connection.transaction(),
        ):
            for statement in chance.choices(statements, k=2):
                connection.execute(statement, {"a": chance.randrange(rows // 4), "b": chance.randrange(rows // 4)})

    return InBackground(table.cluster, write, 0.005, table.dbname)


@also_at_a_source
@pytest.mark.release
def test_beside_four_writers_only_planted_differences_are_reported_and_a_repair_removes_them(request, capture):
    rows = size(2000, 100_000)
    table = capture(HASHED, rows=rows)
    # A source repairs key by key in PL/pgSQL and gives way to the writers, so a round takes minutes there.
    rounds = size(2, 4 if request.node.callspec.params["capture"] == "source" else 20)
    with contextlib.ExitStack() as writers:
        for number in range(4):
            writers.enter_context(writer(table, number, rows))
        for _ in range(rounds):
            assert table.verify()[1:] == (0, 0, 0)
            with table.session.transaction():
                table.run("SET LOCAL lock_timeout = '2 min'; LOCK TABLE t")
                planted = table.value("SELECT count(*) FROM t WHERE id % 5 IN (0, 1)")
                unseen(table, "DELETE FROM t WHERE id % 5 = 0; UPDATE t SET v = random() WHERE id % 5 = 1")
            _, missing, stale, extra = table.verify()
            assert missing == 0
            assert 0 < stale + extra <= planted
            assert table.run(REPAIR) == []
    assert (table.equals_topic(), table.problem) == (True, None)


@also_at_a_source
def test_a_delete_waits_for_an_open_insert_of_its_key_and_a_cancelled_repair_leaves_the_problem(capture):
    table = capture()
    unseen(table, "DELETE FROM t WHERE id IN (1, 2)")
    waiting = "SELECT FROM pg_locks WHERE relation = 't'::regclass AND mode = 'ShareLock' AND NOT granted"
    with table.cluster.connect(table.dbname) as other, concurrent.futures.ThreadPoolExecutor() as threads:
        other.execute("INSERT INTO t VALUES (1, 'back')")
        repair = threads.submit(table.run, REPAIR)
        wait_until(lambda: other.execute(waiting).fetchall(), interval=0.01)
        wait_until(lambda: repair.done() or table.cancel_repair())
        assert isinstance(repair.exception(), psycopg.errors.QueryCanceled)
        assert table.problem
        repair = threads.submit(table.run, REPAIR)
        wait_until(lambda: other.execute(waiting).fetchall(), interval=0.01)
        other.commit()
        repair.result()
    assert (table.equals_topic(), table.problem) == (True, None)


def test_a_difference_that_comes_up_during_a_repair_stays(capture):
    table = capture(HASHED)
    unseen(table, "UPDATE t SET v = 'unseen' WHERE id = 1")
    with table.cluster.connect(table.dbname) as other, concurrent.futures.ThreadPoolExecutor() as threads:
        other.execute("SELECT FROM t WHERE id = 1 FOR UPDATE")
        repair = threads.submit(table.run, REPAIR)
        wait_until(lambda: any("records of the topic" in notice for notice in table.notices))
        other.execute(f"SELECT outbox.replay('{table.topic}', NULL, NULL)")
        other.commit()
        assert repair.result() == [table.problem]
    assert "replayed" in table.problem


@pytest.mark.basic
def test_only_an_owner_who_may_read_topics_finds_and_repairs_what_was_planted(capture, unique):
    table = capture()
    table.run(f"CREATE ROLE {unique}; SELECT outbox.grant_producer('{unique}'); ALTER TABLE t OWNER TO {unique}")
    steps = [
        ("SELECT", "permission denied"),
        (f"SELECT outbox.grant_subscriber('{unique}'); ALTER TABLE t OWNER TO postgres", "must be owner"),
    ]
    for change, refusal in steps:
        table.run(f"RESET ROLE; {change}; SET ROLE {unique}")
        for call in (table.verify, lambda: table.run(REPAIR)):
            with pytest.raises(psycopg.errors.InsufficientPrivilege, match=refusal):
                call()
    table.run(f"RESET ROLE; ALTER TABLE t OWNER TO {unique}; SET ROLE {unique}")
    finds_and_repairs(table, 6)


def test_a_topic_that_cannot_be_compared_is_an_error(alone):
    table = alone
    table.run(FILL.format(20))
    table.run("SELECT outbox.pause(); DELETE FROM t")
    wait_until(lambda: table.value("SELECT state FROM outbox.workers WHERE worker = 1") == "paused")
    table.run(FILL.format(1))
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="not published yet"):
        table.verify()
    table.run("SELECT outbox.capture('t', 'no.such.topic')")
    with pytest.raises(psycopg.errors.UndefinedObject, match="could not read topic"):
        table.verify()


@pytest.mark.release
def test_ten_times_the_rows_take_no_more_memory(alone):
    table, peaks, filled = alone, [], 0
    for rows in (300_000, 3_000_000):
        table.run(f"INSERT INTO t SELECT i, 'first' FROM generate_series({filled + 1}, {rows}) i")
        filled = rows
        with table.cluster.connect(table.dbname) as session, concurrent.futures.ThreadPoolExecutor() as threads:
            result = threads.submit(session.execute, "SELECT rows, missing + stale + extra FROM outbox.verify_table('t')")
            samples = []
            wait_until(lambda: samples.append(processes.rss_anon_kb(session.info.backend_pid)) or result.done(), 600, interval=0.02)  # noqa: B023
            assert result.result().fetchone() == (rows, 0)
        peaks.append(max(samples))
    assert peaks[1] < 1.25 * peaks[0], peaks
