"""What the docs promise of format => 'debezium' and of the event router's table, held against a Debezium that reads the same tables."""

import dataclasses
import json
import re

import pytest
from harness import Cluster, cache, install_outbox, wait_until
from harness.debezium import Debezium, router
from harness.snippets import ROOT, snippet

pytestmark = pytest.mark.release


@dataclasses.dataclass
class Case:
    columns: str
    ops: str  # what Debezium must send, "-" for a tombstone: two sides that send nothing would be equal too
    changes: str = ""
    rows: str = ""  # before the capture; in the order of the key, as the snapshot follows the heap and the backfill the key


UUID = "'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'"
TEXT = r"""E'"a" \\ / \b\f\n\r\t \x7f é € \u2028 \U0001F600'"""
TYPES = "id integer PRIMARY KEY, small smallint, big bigint, words text, short varchar(9), padded char(4), yes boolean, u uuid, m mood"
ROWS = f"""(1, -32768, 9223372036854775807, {TEXT}, 'short', 'ab', true, {UUID}, 'so "so"'),
           (2, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
           (3, 0, -9223372036854775808, '', 'null', '', false, NULL, 'glad')"""


def life_of(columns, row):
    """A key in each kind of record; the table has a further column n."""
    return Case(columns, "rud-cd-", f"UPDATE t SET n = 1; DELETE FROM t; INSERT INTO t VALUES {row}; DELETE FROM t", row)


def key_of(type_, value):
    return life_of(f"id {type_} PRIMARY KEY, n integer", f"({value})")


CASES = {
    "snapshot": Case(TYPES, "rrr", rows=ROWS),
    "insert": Case(TYPES, "ccc", f"INSERT INTO t VALUES {ROWS}"),
    "update": Case(TYPES, "rrruuu", "UPDATE t SET small = 7, words = NULL, yes = NOT yes, m = 'glad'", ROWS),
    "update_to_the_same": Case(TYPES, "rrruuu", "UPDATE t SET small = small", ROWS),
    "delete": Case(TYPES, "rrrd-d-d-", "DELETE FROM t", ROWS),
    "change_of_the_key": Case(TYPES, "rrrd-cd-cd-c", "UPDATE t SET id = id + 10, small = 7", ROWS),
    "change_of_half_the_key": Case("a integer, b text, PRIMARY KEY (a, b)", "rd-c", "UPDATE t SET b = 'y'", "(1, 'x')"),
    "two_columns": life_of("a integer, b text, n integer, PRIMARY KEY (a, b)", "(1, 'x')"),
    "two_columns_in_another_order": life_of("a integer, b text, n integer, PRIMARY KEY (b, a)", "(1, 'x')"),
    "two_columns_against_the_alphabet": life_of("b integer, a text, n integer, PRIMARY KEY (b, a)", "(1, 'x')"),
    "bigint_key": key_of("bigint", "-9223372036854775807"),
    "boolean_key": key_of("boolean", "true"),
    "uuid_key": key_of("uuid", UUID),
    "enum_key": key_of("mood", "'glad'"),
    "text_key": key_of("text", r"""E'"a" \\ / \b\f\n\r\t \x7f é € \u2028'"""),
    "text_key_with_an_emoji": key_of("text", r"E'\U0001F600'"),
    "text_key_with_control_characters": key_of("text", r"E'\x01\x1b'"),
    "quoted_names": life_of('"The Id" integer PRIMARY KEY, "größe" text, n integer', "(1, 'x')"),
    "null_in_a_column_with_a_default": life_of("id integer PRIMARY KEY, words text DEFAULT 'none', n integer", "(1, NULL)"),
    "toasted_text_that_stays": life_of(
        "id integer PRIMARY KEY, words text, n integer", "(1, (SELECT string_agg(md5(i::text), '') FROM generate_series(1, 300) i))"
    ),
}

# Where the promise does not hold. A case that becomes equal fails until it is taken out of here.
DIFFERENT = {
    "null_in_a_column_with_a_default": "JsonConverter sends the column's default for NULL, unless replace.null.with.default=false",
}


@pytest.fixture(scope="module")
def sent():
    """{case: (the records of outbox, those of Debezium)}. Debezium is slow to start, so one reads all cases, each a table."""
    with Cluster({"wal_level": "logical"}) as cluster, cluster.connect(autocommit=True) as session:
        session.execute("""CREATE EXTENSION outbox; CREATE TYPE mood AS ENUM ('glad', 'so "so"')""")
        for table, case in CASES.items():
            session.execute(f'CREATE TABLE "{table}" ({case.columns}); ALTER TABLE "{table}" REPLICA IDENTITY FULL')
            if case.rows:
                session.execute(f'INSERT INTO "{table}" VALUES {case.rows}')
            session.execute("SELECT outbox.capture(%s, format => 'debezium')", [f'"{table}"'])
            session.execute("CALL outbox.backfill(%s)", [f'"{table}"'])
        session.execute("CREATE TABLE marks (id integer PRIMARY KEY); INSERT INTO marks VALUES (1)")
        try:
            debezium = Debezium(cluster)
        except cache.Unavailable as reason:
            pytest.skip(f"no Debezium: {reason}")
        with debezium:
            # One record of the snapshot shows that its moment is fixed: all that follows comes as changes.
            debezium.wait_for("public.marks")
            for table, case in CASES.items():
                if case.changes:
                    session.execute(re.sub(r"\b(INTO|UPDATE|FROM) t\b", rf'\1 "{table}"', case.changes))
            # Changes come in the order of their commits, so nothing is missing once this one is there.
            session.execute("INSERT INTO marks VALUES (2)")
            debezium.wait_for("public.marks", 2)
            # Not outbox.messages: its ids and times do not tell the order within a millisecond.
            ours = "SELECT key, payload FROM outbox._message WHERE topic = %s ORDER BY id"
            yield {table: (cluster.sql(ours, [f"public.{table}"]), debezium.records(f"public.{table}")) for table in CASES}


def promised(key, value):
    if value is None:
        return {"key": key, "op": "-"}
    envelope = json.loads(value)
    # As text again, because for Python 1, 1.0 and true are equal.
    return {"key": key, "op": envelope["op"]} | {row: json.dumps(envelope[row]) for row in ("before", "after")}


@pytest.mark.parametrize("case", CASES)
def test_a_capture_sends_the_keys_ops_rows_and_tombstones_that_debezium_sends(sent, case, request):
    ours, theirs = ([promised(*record) for record in records] for records in sent[case])
    assert "".join(record["op"] for record in theirs) == CASES[case].ops
    if case in DIFFERENT:
        request.applymarker(pytest.mark.xfail(reason=DIFFERENT[case], strict=True))
    assert ours == theirs


# ---- The event router

STRING, JSON = "org.apache.kafka.connect.storage.StringConverter", "org.apache.kafka.connect.json.JsonConverter"
EVENTS = f"""({UUID}, 'order', '7', '{{"id":7,"lines":[{{"n":1.5}},{{"n":2.5}}],"paid":true,"note":null}}'),
             ('01890000-0000-7000-8000-000000000001', 'order', {TEXT}, jsonb_build_object('text', {TEXT})),
             (gen_random_uuid(), 'Customer', '', '{{}}'),
             (gen_random_uuid(), 'Customer', 'long',
              (SELECT jsonb_build_object('all', jsonb_agg(md5(i::text))) FROM generate_series(1, 300) i)),
             (gen_random_uuid(), 'order', '7', NULL)"""


@pytest.mark.parametrize(
    ("converter", "expands", "key_and_payload"),
    [
        pytest.param(STRING, False, "NEW.aggregateid, NEW.payload", id="string"),
        pytest.param(JSON, False, "to_json(NEW.aggregateid), coalesce(to_json(NEW.payload::text), 'null')", id="json"),
        pytest.param(JSON, True, "to_json(NEW.aggregateid), coalesce(jsonb_strip_nulls(NEW.payload::jsonb), 'null')", id="expanded_json"),
    ],
)
def test_the_trigger_sends_the_topics_keys_values_and_ids_of_the_event_router(
    converter, expands, key_and_payload, make_cluster, kafka, unique, closing
):
    assert f"`{key_and_payload}`" in (ROOT / "docs/from-debezium.md").read_text()
    insert = "INSERT INTO outboxevent SELECT id::uuid, '%s.' || t, k, 'Placed', p::jsonb FROM (VALUES %s) v (id, t, k, p)"
    topics = [kafka.create_topic(f"outbox.event.{unique}.{name}", partitions=1) for name in ("order", "Customer")]
    cluster = make_cluster({"wal_level": "logical"})
    install_outbox(cluster, kafka)
    cluster.sql("""CREATE TABLE outboxevent (id uuid PRIMARY KEY, aggregatetype varchar(255) NOT NULL, aggregateid varchar(255) NOT NULL,
                                             type varchar(255) NOT NULL, payload jsonb)""")
    cluster.sql(snippet("from-debezium.md#switch-from-debezium").replace("NEW.aggregateid, NEW.payload", key_and_payload))
    cluster.sql(insert % (unique, "(gen_random_uuid(), 'order', 'of the snapshot', '{\"id\": 1}')"))
    try:
        debezium = closing(Debezium(cluster, router(converter) | {"transforms.outbox.table.expand.json.payload": expands}))
    except cache.Unavailable as reason:
        pytest.skip(f"no Debezium: {reason}")
    debezium.wait_for(None)
    # JsonConverter escapes an emoji, as the page says.
    events = EVENTS if converter == STRING else EVENTS.replace(r"\U0001F600", "")
    cluster.sql(insert % (unique, events) + "; UPDATE outboxevent SET type = 'Changed'; DELETE FROM outboxevent")
    cluster.sql(insert % (unique, "(gen_random_uuid(), 'order', 'last', '{\"id\": 2}')"))
    debezium.wait_for(None, 7)
    wait_until(lambda: cluster.value("SELECT outbox.drain('1 s')"))

    def by_key(records):
        """Keys of different lanes pass each other. The sort keeps the order within a key."""
        records = [(topic, key, json.loads(value) if expands and value else value, id_) for topic, key, value, id_ in records]
        return sorted(records, key=lambda record: record[:2])

    ours = [(record.topic, record.key, record.value, record.header("id")) for topic in topics for record in kafka.read_all(topic)]
    assert by_key(ours) == by_key(debezium.all_records())
