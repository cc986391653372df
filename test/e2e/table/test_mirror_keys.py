"""A migration changes the bytes of a table's Kafka keys. The advised repair leaves a copy equal to the table."""

import dataclasses

import psycopg
import pytest
from harness import wait_until
from harness.captured import Captured
from harness.load import drain
from harness.registry import Registry

from table.databases import databases  # noqa: F401 (a fixture)

# ruff: noqa: F811 (the imported fixtures are arguments)

RELEASE = pytest.mark.release
ROWS = 12
NOON = "timestamp '2026-01-01 12:00' + n * interval '1 day'"
DEBEZIUM = "format => 'debezium'"


@dataclasses.dataclass
class Case:
    """The key is the column `k`, or `k` and `nr`. In `change`, {t} stands for the copy and then for the original."""

    type: str
    change: str
    value: str = "n"
    key: str = "k"
    arguments: str = ""
    type_in_copy: str = ""  # a copy with a type of its own is not changed
    reads_former_keys: bool = True  # the new type reads the text of a former key as the value that the migration has made of it


def retype(type, using=""):
    return f"ALTER TABLE {{t}} ALTER k TYPE {type} {using and 'USING ' + using}"


def recapture(arguments):
    return f"SELECT outbox.capture('t', {arguments}) WHERE '{{t}}' = 't'"


def lower(type):
    """Only the original is changed, so the copy has to take the new spelling from the records."""
    return f"DO $$ BEGIN IF '{{t}}' = 't' THEN {retype(type, 'lower(k)')}; END IF; END $$"


COMMON = {
    "scale": Case("numeric(6,1)", retype("numeric(6,2)")),
    "citext": Case("citext", lower("citext"), "'Ann' || n"),
    "renamed": Case("integer", "ALTER TABLE {t} RENAME k TO renamed", key="k, nr"),
}
RARE = {
    "timestamptz": Case("timestamp", retype("timestamptz"), NOON),
    "citext into text": Case("citext", lower("citext"), "'Ann' || n", type_in_copy="text"),
    "smaller scale": Case("numeric(6,2)", retype("numeric(6,1)"), key="k, nr"),
    "scale in debezium": Case("numeric(6,1)", retype("numeric(6,2)"), arguments=DEBEZIUM),
    "scale of the original": Case("numeric(6,1)", retype("numeric(6,2)"), type_in_copy="numeric(6,1)"),
    "integer to numeric": Case("integer", retype("numeric(6,1)")),
    "numeric to integer": Case("numeric(6,1)", retype("integer"), reads_former_keys=False),
    "integer to text": Case("integer", retype("text"), key="k, nr"),
    "text to integer": Case("text", retype("integer", "k::integer"), "'00' || n"),
    "timestamptz in json": Case("timestamp", retype("timestamptz"), NOON, key="k, nr"),
    "timestamptz of the original": Case("timestamp", retype("timestamptz", "k AT TIME ZONE 'Asia/Tokyo'"), NOON, type_in_copy="timestamp"),
    "collation": Case("text COLLATE any_case", lower("text COLLATE any_case"), "'Ann' || n"),
    "longer char": Case("char(3)", retype("char(5)"), key="k, nr"),
    "text to char": Case("text", retype("char(5)"), "n || ' '"),
    "char to text": Case("char(5)", retype("text"), key="k, nr", reads_former_keys=False),
    "to debezium": Case("text", recapture(DEBEZIUM)),
    "from debezium": Case("text", recapture("format => 'row'"), arguments=DEBEZIUM),
    "renamed and from debezium": Case("text", "ALTER TABLE {t} RENAME k TO renamed;" + recapture("format => 'row'"), arguments=DEBEZIUM),
}
WITH_AVRO = {
    "scale": Case("numeric(6,1)", retype("numeric(6,2)"), arguments="format => 'avro'"),
    "integer to numeric": Case("integer", retype("numeric(6,1)"), arguments="format => 'avro'"),
    "timestamptz": Case("timestamp", retype("timestamptz"), NOON, key="k, nr", arguments="format => 'avro'"),
    "renamed": Case("integer", "ALTER TABLE {t} RENAME k TO renamed", arguments="format => 'avro'"),
    "to avro": Case("text", recapture("format => 'avro'")),
    "from avro": Case("text", recapture("format => 'row'"), arguments="format => 'avro'"),
    "bytes from avro": Case("bytea", recapture("format => 'row'"), "int4send(n)", arguments="format => 'avro'"),
}


def cases(named, partitions, *marks):
    """With one partition, the records of the former and of the new key come in a known order."""
    return [pytest.param(case, partitions, id=f"{name}-{partitions}", marks=marks) for name, case in named.items()]


class Pair:
    """The captured table `t` and its mirror `copy`, in one database."""

    def __init__(self, table, case, rows):
        self.table, self.case = table, case
        table.run("SELECT outbox.mirror('copy', (SELECT topic FROM outbox.captures))")
        table.run(f"INSERT INTO t SELECT {case.value}, n FROM generate_series(1, {rows}) n")
        self.assert_equal()

    def migrate(self):
        if not self.case.type_in_copy:
            self.table.run(self.case.change.format(t="copy"))
        self.table.run(self.case.change.format(t="t"))
        assert self.table.problem

    def assert_equal(self):
        drain(self.table.cluster, self.table.dbname)
        assert self.table.value("SELECT outbox.wait_consumed('public.copy', '2 min')")
        self.table.run("CREATE TEMP TABLE expected (LIKE copy); INSERT INTO expected TABLE t")
        copied, expected = (self.table.value(f"SELECT array_agg(r::text ORDER BY r.nr) FROM {name} r") for name in ("copy", "expected"))
        self.table.run("DROP TABLE expected")
        assert copied == expected
        assert self.table.value("SELECT array_agg(reason) FROM outbox.dead_records") is None


def tables_for(case, more_columns=", v text DEFAULT 'v'"):
    definition = "SET TimeZone = 'UTC'; CREATE EXTENSION IF NOT EXISTS citext;"
    if "any_case" in case.type:
        definition += "CREATE COLLATION any_case (provider = icu, locale = 'und-u-ks-level2', deterministic = false);"
    for name, type in (("t", case.type), ("copy", case.type_in_copy or case.type)):
        definition += f"CREATE TABLE {name} (k {type}, nr integer {more_columns}, PRIMARY KEY ({case.key}));"
    return definition


@pytest.fixture
def make_pair(databases, kafka, unique):
    def make(case, partitions, rows=ROWS, **columns):
        table = databases.table(Captured, kafka, kafka.create_topic(unique, partitions), tables_for(case, **columns), case.arguments)
        return Pair(table, case, rows)

    return make


def follow_the_advice(pair):
    """One row is deleted without a message, so the repair has to tell the keys that are gone from those that are written anew."""
    if pair.case.reads_former_keys:
        pair.table.run("ALTER TABLE t DISABLE TRIGGER ALL; DELETE FROM t WHERE nr = 1; SELECT outbox.capture('t')")
    pair.migrate()
    pair.table.follow_advice()
    pair.assert_equal()
    assert pair.table.verify()[1:] == (0, 0, 0)


@pytest.mark.parametrize(("case", "partitions"), cases(COMMON, 1) + cases(COMMON, 5, RELEASE) + cases(RARE, 1, RELEASE))
def test_the_copy_is_equal_after_the_advised_repair(make_pair, case, partitions):
    follow_the_advice(make_pair(case, partitions))


@pytest.mark.release
@pytest.mark.parametrize(("case", "partitions"), cases(WITH_AVRO, 1) + cases({"scale": WITH_AVRO["scale"]}, 5))
def test_the_copy_is_equal_with_keys_in_avro(shared_cluster, database, kafka, unique, closing, case, partitions):
    definition = f"ALTER SERVER kafka OPTIONS (ADD \"schema.registry.url\" '{closing(Registry()).url}'); COMMIT; {tables_for(case)}"
    table = closing(Captured(shared_cluster, database, kafka, kafka.create_topic(unique, partitions), definition, case.arguments))
    follow_the_advice(Pair(table, case, ROWS))


def test_a_table_of_nothing_but_its_key_gets_the_new_spelling(make_pair):
    follow_the_advice(make_pair(dataclasses.replace(COMMON["citext"], key="k, nr"), 5, more_columns=""))


@pytest.mark.release
def test_the_copy_is_equal_after_a_repair_that_was_cancelled_among_its_deletes(make_pair):
    pair = make_pair(COMMON["scale"], 5, rows=3000)
    pair.migrate()
    # The rows are sent first. Then a locked row stops the deletes at its former key.
    pair.table.run("CALL outbox.repair('t')")
    pair.assert_equal()
    cluster, dbname = pair.table.cluster, pair.table.dbname
    tombstones = f"SELECT count(*) FROM outbox.messages WHERE topic = '{pair.table.topic}' AND payload IS NULL"
    with cluster.connect(dbname) as holder, cluster.connect(dbname, autocommit=True) as repairer:
        holder.execute("SELECT FROM t WHERE nr % 300 = 0 FOR UPDATE")
        repairer.pgconn.send_query(b"CALL outbox.repair('t', deletes => true)")
        wait_until(lambda: pair.table.value(tombstones))
        repairer.cancel()
        assert repairer.pgconn.get_result().error_field(psycopg.pq.DiagnosticField.SQLSTATE) == b"57014"
        assert repairer.pgconn.get_result() is None
    assert pair.table.value(tombstones) < 3000
    pair.assert_equal()
    pair.table.follow_advice()
    pair.assert_equal()
    assert pair.table.verify() == (3000, 0, 0, 0)
