"""Derived schemas: a value of each type reaches a mirror unchanged, and confluent-kafka's AvroDeserializer reads every record."""

import datetime
import decimal
import io
import json
import re
import uuid

import psycopg
import pytest
from harness import install_outbox, size, wait_until
from harness.cluster import NONSTANDARD_STRINGS
from harness.late_cluster import LateCluster
from harness.registry import Registry, load_fastavro
from harness.source import WITHOUT_LIBRARY, TableSource

pytestmark = pytest.mark.long  # the first run builds the registry and fetches its clients

TYPES = """
CREATE EXTENSION hstore; CREATE EXTENSION citext;
CREATE TYPE mood AS ENUM ('on-hold', 'ok'); CREATE DOMAIN price AS numeric(8, 2); CREATE DOMAIN pair AS integer[];
CREATE TYPE address AS ("the street" text, since date, more jsonb); CREATE TYPE person AS (home address, work address)"""
UTC = datetime.UTC
# A type, what a consumer reads for its first value, and its values.
COLUMNS = [
    ("boolean", True, ["t", "f"]),
    ("smallint", 7, ["7", "-32768"]),
    ("bigint", 2**63 - 1, [str(2**63 - 1), str(-(2**63))]),
    ("real", 0.5, ["0.5", "0.1", "NaN", "-Infinity", "1e-45", "-0"]),
    ("double precision", 0.1, ["0.1", "NaN", "Infinity", "5e-324", "1.7976931348623157e308"]),
    ("numeric(9, 2)", decimal.Decimal("19.90"), ["19.9", "NaN", "-0.01"]),
    ("numeric(1000, 500)", 1, ["1", "-" + "9" * 500 + "." + "9" * 500]),
    ("numeric", "1.500", ["1.500", "NaN", "-Infinity", "1e2000"]),
    ("price", decimal.Decimal("1.50"), ["1.5", "NaN"]),
    ("money", "$1,000.50", ["1000.5", "-92233720368547758.08"]),
    ("text", "ä😀", ["ä😀", "", '{"a": 1}', "null", '"\\\n']),
    ("character(3)", "a  ", ["a"]),
    ("bytea", b"\0\xff", [r"\x00ff", ""]),
    ("uuid", uuid.UUID(int=7), [str(uuid.UUID(int=7))]),
    ("date", datetime.date(2026, 3, 1), ["2026-03-01", "infinity", "0044-03-15 BC", "5874897-12-31", "0001-01-01", "9999-12-31"]),
    ("time", datetime.time(12, 30, 0, 1), ["12:30:00.000001", "24:00"]),
    ("timetz", "12:30:00+02", ["12:30+02", "24:00-15:59"]),
    ("timestamp", datetime.datetime(2026, 3, 1, 12), ["2026-03-01 12:00", "-infinity", "4713-01-01 BC", "294276-12-31 23:59:59.999999"]),
    ("timestamptz", datetime.datetime(2026, 3, 1, 10, tzinfo=UTC), ["2026-03-01 12:00+02", "infinity"]),
    ("timestamptz", datetime.datetime.max.replace(tzinfo=UTC), ["9999-12-31 23:59:59.999999Z", "0001-01-01 00:00+01"]),
    ("interval", "1 mon -2 days +00:00:00.000001", ["1 mon -2 days 1 microsecond"]),
    ("jsonb", '{"a": [1.0]}', ['{"a": [1.0]}', '"text"', '"123"', '{"string": "x"}', '{"null": null}', "[null]", "true"]),
    ("json", '{"b":1, "b" : 2}', ['{"b":1, "b" : 2}', r'"a\"b"', "1e400"]),
    ("mood", "on-hold", ["on-hold"]),
    ("integer[]", [1, None], ["{1,NULL}", "{}", "{{1,2},{3,NULL}}"]),
    ("text[]", ["a", "NULL"], ['{a,"NULL"}', "{{a},{b}}"]),
    ("date[]", [datetime.date(2026, 3, 1)], ["{2026-03-01}", "{2026-03-01,infinity}"]),
    ("price[]", [decimal.Decimal("1.50")], ["{1.5}", "{NaN}"]),
    ("pair[]", [[1], [2, 3]], ['{"{1}","{2,3}"}']),
    ("jsonb[]", ['"1"', "[1]"], [r'{"\"1\"",[1]}']),
    ("address", {"since": None, "more": "1"}, ["(Main,,1)", r'(,infinity,"\"1\"")', "(,,)"]),
    ("person[]", [{"home": None, "work": None}], ['{"(,)"}', r'{"(\"(a,2026-03-01,)\",)"}']),
    ("tstzrange", "empty", ["empty", "[2026-03-01 00:00Z,infinity)"]),
    ("int4multirange", "{[1,3)}", ["{[1,2]}"]),
    ("hstore", '{"a": null}', ["a=>NULL", "string=>x"]),
    ("citext", "Ab", ["Ab"]),
    ("inet", "10.0.0.1", ["10.0.0.1"]),
    ("bit varying", "0101", ["0101"]),
    ("point", "(1,2)", ["(1,2)"]),
    ("oid", "4294967295", ["4294967295"]),
    ("tsvector", "'a':1", ["a:1"]),
]
KEYS = {
    "integer": ["1", "-2"],
    "boolean": ["t", "f"],
    "real": ["0.1", "NaN"],
    "numeric(5, 2)": ["1.5", "NaN"],
    "text": ['{"k": "x"}', "x", '"x"', "{", "null", ""],
    "bytea": [r"\x41", r"\x5c783431", "", r"\x00ff", r"\xfffe"],
    "uuid": [str(uuid.UUID(int=7)), str(uuid.UUID(int=8))],
    "date": ["2026-03-01", "infinity", "0044-03-15 BC"],
    "timestamptz": ["2026-03-01 12:00+02", "-infinity"],
    "jsonb": ['{"k": 1}', '"1"', "1"],
    "integer[]": ["{1,2}", "{{1},{2}}"],
    "address": ["(a,infinity,1)", "(b,,)"],
    "hstore": ["a=>b", "k=>NULL"],
    "mood": ["on-hold", "ok"],
}


@pytest.fixture(scope="module")
def registry():
    with Registry() as running:
        yield running


@pytest.fixture(scope="module")
def server(kafka, registry):
    with LateCluster() as cluster:
        install_outbox(cluster, kafka, options={"schema.registry.url": registry.url})
        cluster.sql(TYPES)
        yield cluster


class Table:
    """A captured table with derived schemas, whose name is that of its topic, and a mirror of it."""

    def __init__(self, server, kafka, name, columns):
        self.server, self.name, self.copy = server, name, f"{name}_copy"
        kafka.create_topic(name, partitions=1)
        server.sql(f"CREATE TABLE {name} ({columns}); CREATE TABLE {self.copy} (LIKE {name} INCLUDING ALL)")
        server.sql("SELECT outbox.capture(%s::regclass, %s::text)", [name, name])
        server.sql("SELECT outbox.set_schema(%s, outbox.avro_schema(%s, p), part => p) FROM unnest('{key,value}'::text[]) p", [name, name])
        server.sql("SELECT outbox.mirror(%s, %s)", [self.copy, name])

    def insert(self, *rows):
        for row in rows:
            self.server.sql(f"INSERT INTO {self.name} VALUES ({', '.join(['%s'] * len(row))})", row)

    def records(self, part="payload"):
        query = f"SELECT {part}_bytes FROM outbox.messages WHERE topic = %s AND {part}_bytes IS NOT NULL ORDER BY message_id"
        return [bytes(record) for (record,) in self.server.sql(query, [self.name])]

    def assert_equal(self):
        assert self.server.sql("SELECT reason FROM outbox.dead_letters WHERE topic = %s", [self.name]) == []
        assert self.server.sql(f"SELECT * FROM outbox.verify_table('{self.name}')")[0][1:4] == (0, 0, 0)
        assert self.server.value("SELECT outbox.wait_consumed(%s, '1 min')", [f"public.{self.copy}"])
        rows = "SELECT t::text FROM {} t ORDER BY 1"
        assert self.server.sql(rows.format(self.copy)) == self.server.sql(rows.format(self.name))


def schema_of(server, table, part="value"):
    return server.value("SELECT outbox.avro_schema(%s, %s)", [table, part])


def names_in(schema):
    return {field.get("outbox.column", field["name"]): field["name"] for field in json.loads(schema)["fields"]}


def test_each_type_loses_nothing_and_its_usual_values_are_native(server, kafka, registry, unique):
    columns = COLUMNS.copy()
    if int(server.value("SHOW server_version_num")) >= 150000:
        columns += [("numeric(3, -2)", 12300, ["12345", "-99900"]), ("numeric(2, 5)", decimal.Decimal("0.00012"), ["0.00012"])]
        columns += [("numeric(1000, -1000)", "0", ["0", "9e1999"])]
    table = Table(server, kafka, unique, "id integer PRIMARY KEY, " + ", ".join(f"c{n} {column[0]}" for n, column in enumerate(columns)))
    table.insert(*[[row, *[(values + [None] * 8)[row] for _, _, values in columns]] for row in range(8)])
    table.assert_equal()
    differing = f"""SELECT id FROM {unique} t WHERE NOT EXISTS (
        SELECT FROM outbox.messages m WHERE topic = '{unique}' AND outbox.decode(payload_bytes) = to_jsonb(t))"""
    with server.connect() as session:
        session.execute("SET TimeZone = UTC; SET lc_monetary = 'C'")
        assert session.execute(differing).fetchall() == []
    records = {record["id"]: record for record in registry.deserialize(unique, table.records())}
    for n, (kind, expected, _) in enumerate(columns):
        found = records[0][f"c{n}"]
        assert (found.items() >= expected.items() if kind == "address" else found == expected), kind
    date = f"c{[column[0] for column in columns].index('date')}"
    assert (records[0]["__overflow"], records[1][date], json.loads(records[1]["__overflow"])[date]) == (None, None, "infinity")


@pytest.mark.parametrize("is_composite", [False, True], ids=["alone", "beside another column"])
def test_a_key_of_each_type_comes_back(server, kafka, unique, is_composite):
    fastavro, tables = load_fastavro(), []
    key = "n, k" if is_composite else "k"
    chosen = {kind: KEYS[kind] for kind in size(["address"] if is_composite else ["text", "bytea", "date"], list(KEYS))}
    for n, (kind, values) in enumerate(chosen.items()):
        tables.append(Table(server, kafka, f"{unique}_{n}", f"k {kind}, n integer DEFAULT 1, PRIMARY KEY ({key})"))
        tables[-1].insert(*[[value] for value in values])
        server.sql(f"DELETE FROM {tables[-1].name} WHERE k = %s::{kind}", values[:1])
    for table, values in zip(tables, chosen.values(), strict=True):
        table.assert_equal()
        schema, keys = json.loads(schema_of(server, table.name, "key")), set(table.records("key"))
        assert len({repr(fastavro.schemaless_reader(io.BytesIO(key[5:]), schema)) for key in keys}) == len(values)


@pytest.mark.release
def test_names_that_avro_forbids_are_mapped_for_good(server, kafka, registry, unique):
    columns = '"order id" integer PRIMARY KEY, "1st" text, "größe" text, "grüße" text, __overflow text, "a""\\" text'
    table = Table(server, kafka, unique, columns)
    before = names_in(schema_of(server, unique).replace('"name":"__overflow"', '"name":"rest"'))
    assert re.fullmatch("order_id_x[0-9a-f]{8}", before["order id"])
    table.insert([1, "a", "b", "c", "d", "e"], [2, "a", None, None, None, None])
    server.sql(f'DELETE FROM {unique} WHERE "order id" = 2')
    table.assert_equal()
    assert {record[before["grüße"]] for record in registry.deserialize(unique, table.records())} == {"c", None}
    server.sql(f'ALTER TABLE {unique} DROP "größe", ADD order_id text, ADD "order-id" text, ADD {before["order id"]} text')
    after = names_in(schema_of(server, unique).replace('"name":"__overflow"', '"name":"rest"'))
    assert before.items() - after.items() == {("größe", before["größe"])}
    assert len(set(after.values())) == len(after) and all(re.fullmatch(r"[A-Za-z_]\w*", name, re.ASCII) for name in after.values())


def test_under_an_old_schema_a_new_column_is_kept_and_a_new_type_is_a_dead_letter(server, kafka, unique):
    server.sql(f"CREATE TYPE {unique}_part AS (a integer)")
    table = Table(server, kafka, unique, f"id integer PRIMARY KEY, n integer, part {unique}_part")
    server.sql(f"ALTER TABLE {table.copy} ADD note text; ALTER TABLE {unique} ADD note text; ALTER TYPE {unique}_part ADD ATTRIBUTE b text")
    table.insert([1, 1, "(1,b)", "new"])
    table.assert_equal()
    server.sql(f"ALTER TABLE {unique} ALTER n TYPE bigint")
    table.insert([2, 2**40])
    wait_until(lambda: server.sql("SELECT 1 FROM outbox.dead_letters WHERE topic = %s AND reason ~ 'expected an int'", [unique]))


def test_the_text_changes_only_with_the_published_columns_and_widening_is_compatible(server, registry, unique):
    server.sql(f"""CREATE SCHEMA {unique}; CREATE TYPE {unique}.e AS ENUM ('a');
                   CREATE TABLE {unique}.t (id integer PRIMARY KEY, v varchar(5), r real, d numeric(5, 2), e {unique}.e, secret text)""")
    assert "secret" in names_in(schema_of(server, f"{unique}.t"))
    server.sql(f"SELECT outbox.capture('{unique}.t', '1st-{unique}..x', exclude => '{{secret}}')")
    value, key = schema_of(server, f"{unique}.t"), schema_of(server, f"{unique}.t", "KEY")
    assert list(names_in(value)) == ["id", "v", "r", "d", "e", "__overflow"]
    assert json.loads(value)["namespace"] == f"_1st_{unique}._.x"
    assert [field["name"] for field in json.loads(value)["fields"] if "default" not in field] == ["id"]
    server.sql(f"""ALTER TABLE {unique}.t ALTER v TYPE text, ALTER r SET NOT NULL; ALTER TYPE {unique}.e ADD VALUE 'b';
                   ALTER TABLE {unique}.t RENAME TO u; ALTER TABLE {unique}.u RENAME secret TO s;
                   ALTER SCHEMA {unique} RENAME TO z{unique}""")
    with server.connect() as session:
        session.execute(f"SET quote_all_identifiers = on; {NONSTANDARD_STRINGS}")
        session.execute("SET search_path = ''; SET bytea_output = escape")
        assert session.execute(f"SELECT outbox.avro_schema('z{unique}.u')").fetchone() == (value,)
    first = server.value("SELECT outbox.set_schema(%s, %s)", [unique, value])
    server.sql(f"ALTER TABLE z{unique}.u ALTER id TYPE bigint, ALTER r TYPE double precision, ALTER d TYPE numeric(9, 2)")
    server.sql(f"ALTER TABLE z{unique}.u DROP v, ADD w date")
    assert server.value("SELECT outbox.set_schema(%s, %s)", [unique, schema_of(server, f"z{unique}.u")]) != first
    assert schema_of(server, f"z{unique}.u", "key") == key


def test_a_table_without_a_key_has_no_key_schema_and_bad_arguments_are_refused(server, unique):
    server.sql(f"CREATE TABLE {unique} (n integer)")
    assert schema_of(server, unique, "key") is None
    for table, part, code in [(unique, "both", "22023"), (unique, None, "22004"), ("pg_views", "value", "42809")]:
        with pytest.raises(psycopg.errors.lookup(code)):
            schema_of(server, table, part)


@pytest.mark.release
def test_a_source_derives_the_same_schemas_and_its_relay_encodes_with_them(server, make_cluster, kafka, registry, unique):
    source, warnings = TableSource(make_cluster(WITHOUT_LIBRARY)), []
    relay = make_cluster({"outbox.source_timeout": "2s"})
    install_outbox(relay, kafka, options={"schema.registry.url": registry.url})
    kafka.create_topic(f"public.{unique}", partitions=1)
    for database in (source, server):
        database.sql(f'CREATE TABLE {unique} (id integer PRIMARY KEY, "the day" date, more jsonb)')
    source.add_to(relay)

    def set_schema(part):
        relay.sql("SELECT outbox.set_schema(%s, %s, part => %s)", [f"public.{unique}", schema_of(source, unique, part), part])

    def problem():
        return source.value("SELECT coalesce(problem, '') FROM outbox.captures")

    with source.connect("owner", autocommit=True) as session:
        session.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
        session.execute(f"SELECT outbox.capture('{unique}', format => 'avro')")
    assert any("become dead letters" in warning for warning in warnings)
    wait_until(lambda: "has no key schema" in problem())
    for part in ("key", "value"):
        assert schema_of(source, unique, part) == schema_of(server, unique, part)
        set_schema(part)
    source.sql(f"INSERT INTO {unique} VALUES (1, 'infinity', '[1]')")
    source.sql(f"ALTER TABLE {unique} ADD n integer; UPDATE {unique} SET n = 7")
    source.wait_empty()
    row = {"id": 1, "the day": "infinity", "more": [1]}
    sent = "SELECT outbox.decode(key_bytes), outbox.decode(payload_bytes) FROM outbox.messages ORDER BY message_id"
    assert relay.sql(sent) == [({"id": 1}, row), ({"id": 1}, row | {"n": 7})]
    wait_until(lambda: "value schema is not that of its present columns" in problem())
    set_schema("value")
    wait_until(lambda: "outbox.avro_schema" not in problem())
    source.sql(f"SELECT outbox.capture('{unique}')")
    assert problem() == ""


@pytest.mark.release
def test_a_relay_without_the_schemas_sends_no_json_and_the_advice_fills_the_gap(make_cluster, kafka, registry, unique):
    relay = make_cluster()
    install_outbox(relay, kafka, options={"schema.registry.url": registry.url})
    source = TableSource(relay).add_to(relay)
    topic = kafka.create_topic(unique, partitions=1)
    source.sql(f"CREATE TABLE t (id integer PRIMARY KEY); SELECT outbox.capture('t', '{topic}'); INSERT INTO t VALUES (0)")
    source.sql("DELETE FROM t")
    source.wait_empty()
    # The relay knows the topic by now, and does not ask for the captures again before it appends these rows.
    source.sql("SELECT outbox.capture('t', format => 'avro')")
    for n, part in enumerate(("value", "key"), 1):
        source.sql(f"INSERT INTO t VALUES ({n})")
        source.wait_backlog("waiting = 0")
        assert relay.value("SELECT count(*) FROM outbox.dead_letters WHERE reason ~ 'no schema for the format avro'") == n
        relay.sql("SELECT outbox.set_schema(%s, %s, part => %s)", [topic, schema_of(source, "t", part), part])
    assert "outbox.repair_source_table(" in source.value("SELECT problem FROM outbox.captures")
    relay.sql("SELECT outbox.discard(message_id, 'no schema') FROM outbox.dead_letters")
    source.wait_empty()
    with source.connect("owner", autocommit=True) as session:
        session.execute("CALL outbox.backfill('t')")
    source.wait_empty()
    assert source.value("SELECT count(*) FROM outbox._difference") == 0
    sent = [relay.value("SELECT outbox.decode(%s)", [part]) for record in kafka.read_all(topic)[2:] for part in (record.key, record.value)]
    assert sent == [{"id": 1}, {"id": 1}, {"id": 2}, {"id": 2}]
    assert relay.value("SELECT count(*) FROM outbox.messages WHERE headers ? 'outbox-format'") == 0


def test_set_schema_refuses_a_symbol_that_is_no_name(server, unique):
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="on-hold"):
        server.sql("SELECT outbox.set_schema(%s, %s)", [unique, json.dumps({"type": "enum", "name": "E", "symbols": ["on-hold"]})])
