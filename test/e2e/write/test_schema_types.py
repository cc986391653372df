"""Several types on a topic, the kind of a schema, and what set_schema refuses."""

# The fixtures of test_schemas are imported, and then named as arguments.
# ruff: noqa: F811

import json

import pytest
from harness import wait_until
from harness.registry import framed
from harness.source import Source

from write.test_schemas import COUNT, URL, Shop, decoding, empty, own_shop, record, refused, registry, shared_shop, shop  # noqa: F401

pytestmark = pytest.mark.long  # the first run builds the registry

PLACED = record("Placed", n="int") | {"namespace": "shop"}
PAID = record("shop.Paid", n="long")
ONE = '{"n": 1}'
PROTO = 'syntax = "proto3"; package shop; message Placed { int32 n = 1; } message Paid { int32 n = 2; }'


def set_schema(shop, schema, **arguments):
    named = "".join(f", {name} => %s" for name in arguments)
    text = json.dumps(schema) if isinstance(schema, dict) else schema
    return shop.value(f"SELECT outbox.set_schema(%s, %s{named})", [shop.topic, text, *arguments.values()])


def set_types(shop):
    """The records that {"n": 1} becomes for the types placed and paid."""
    return [framed(set_schema(shop, schema, type=type_), b"\2") for schema, type_ in [(PLACED, "placed"), (PAID, "paid")]]


def enqueue(shop, headers, payload=f"'{ONE}'::jsonb"):
    shop.sql(f"SELECT outbox.enqueue(%s, {payload}, 'k', %s::jsonb)", [shop.topic, headers and json.dumps(headers)])


def test_the_header_type_chooses_the_schema_on_each_way_into_the_log(shop):
    placed, paid = set_types(shop)
    seven = framed(set_schema(shop, COUNT, type="7"), b"\2")
    for type_ in "placed", "paid", ["paid", "placed"], 7:
        enqueue(shop, {"type": type_})
    shop.sql("""INSERT INTO outbox.messages (topic, payload, headers) VALUES (%s, %s, '{"type": "paid"}')""", [shop.topic, ONE])
    with shop.cluster.connect(shop.dbname) as session:
        session.execute("""SET LOCAL outbox.headers = '{"type": "placed"}'""")
        session.execute("SELECT outbox.enqueue(%s, %s::jsonb)", [shop.topic, ONE])
    assert sorted(shop.values()) == sorted([placed, paid, placed, seven, paid, placed])
    later = """SELECT outbox.enqueue(%s, %s::jsonb, headers => '{"type": "paid"}', publish_at => now() + '10 ms')"""
    shop.sql(later, [shop.topic, ONE])
    assert wait_until(lambda: shop.values()[6:]) == [paid]
    assert [shop.value("SELECT outbox.schema_name(%s)", [one]) for one in (placed, paid, None)] == ["shop.Placed", "shop.Paid", None]
    assert shop.schemas("type_header, subject") == [
        (type_, f"{shop.topic}-{name}") for type_, name in [("7", "Count"), ("paid", "shop.Paid"), ("placed", "shop.Placed")]
    ]


def test_a_constant_header_type_chooses_the_schema(shop):
    placed, paid = set_types(shop)
    shop.sql("""SELECT outbox.set_record_format(%s, headers => '{"type": "paid"}')""", [shop.topic])
    for headers in None, {"type": "placed"}:
        enqueue(shop, headers)
    assert shop.values() == [paid, placed]


def test_the_header_ce_type_chooses_the_schema_unless_there_is_a_header_type(shop):
    placed, paid = set_types(shop)
    shop.sql("""SELECT outbox.set_record_format(%s, headers => '{"ce_type": "paid"}')""", [shop.topic])
    for headers in None, {"ce_type": "placed"}, {"type": "placed"}, {"type": None}:
        enqueue(shop, headers)
    assert shop.values() == [paid, placed, placed, paid]


def test_the_header_type_chooses_the_branch_of_a_union(shop):
    schema_id = set_schema(shop, json.dumps([PLACED, PAID]))
    for headers in {"type": "Paid"}, {"type": "shop.Paid"}, {"type": "Other"}, None:
        enqueue(shop, headers)
    placed, paid = framed(schema_id, b"\0\2"), framed(schema_id, b"\2\2")
    assert shop.values() == [paid, paid, placed, placed]
    assert [shop.value("SELECT outbox.schema_name(%s)", [one]) for one in (placed, paid)] == ["shop.Placed", "shop.Paid"]


def test_an_unknown_type_is_a_misfit_unless_a_schema_has_no_type(shop):
    placed, _ = set_types(shop)
    assert '"refunded"' in refused("22023", enqueue, shop, {"type": "refunded"}).message_detail
    for headers in None, {"type": None}, {"type": []}, {"type": {}}, ["type"]:
        assert 'no header "type"' in refused("22023", enqueue, shop, headers).message_detail
    refused("22023", enqueue, shop, None, "'raw'::bytea")
    enqueue(shop, None, "NULL::jsonb")
    enqueue(shop, None, f"'\\x{placed.hex()}'::bytea")
    other = framed(shop.set_schema(COUNT), b"\2")
    shop.sql("SELECT outbox.reset_schema(%s, type => 'paid')", [shop.topic])
    for headers in None, {"type": "paid"}, {"type": "placed"}:
        enqueue(shop, headers)
    assert shop.values() == [None, placed, other, other, placed]
    assert '"paid"' in refused("42704", shop.sql, "SELECT outbox.reset_schema(%s, type => 'paid')", [shop.topic]).message_primary
    shop.sql("SELECT outbox.reset_schema(%s)", [shop.topic])
    assert shop.schemas("type_header") == [("placed",)]


@pytest.mark.release
def test_the_type_counts_at_a_relay_and_for_a_corrected_resend(cluster, kafka, unique, registry):
    relay = Shop(cluster, "postgres", kafka, kafka.create_topic(unique, partitions=1)).install(registry.url)
    placed, paid = set_types(relay)
    source = Source(cluster)
    for type_ in "paid", "placed", "refunded":
        source.sql("SELECT outbox.enqueue(%s, %s::jsonb, 'k', %s::jsonb)", [relay.topic, ONE, json.dumps({"type": type_})])
    source.add_to(cluster).wait_backlog("waiting = 0")
    message_id, _, reason = relay.dead_letter()
    assert 'no schema for the header "type"' in reason and "refunded" not in reason
    refused("22023", relay.resend, message_id, {"n": 2})
    refunded = set_schema(relay, COUNT, type="refunded")
    relay.resend(message_id, {"n": 2})
    assert relay.values() == [paid, placed, framed(refunded, b"\4")]


def test_each_type_can_have_its_message_of_one_protobuf_file(shop):
    placed = framed(set_schema(shop, PROTO, type="placed"), b"\0\x08\1")
    paid = framed(set_schema(shop, PROTO, type="paid", message="shop.Paid"), b"\2\2\x10\1")
    assert set_schema(shop, None, type="paid", message="shop.Paid") == paid[4]
    enqueue(shop, {"type": "placed"}, r"'\x0801'::bytea")
    enqueue(shop, {"type": "paid"}, r"'\x1001'::bytea")
    assert shop.values() == [placed, paid]
    assert shop.sql("SELECT outbox.schema_name(%s), outbox.schema_name(%s)", [placed, paid]) == [("shop.Placed", "shop.Paid")]
    assert shop.schemas("subject, message") == [
        (f"{shop.topic}-shop.Paid", "shop.Paid"),
        (f"{shop.topic}-shop.Placed", None),
    ]
    refused("22023", set_schema, shop, PROTO, message="shop.Refunded")


def test_the_kind_is_told_by_parsing_or_named_and_wrong_arguments_register_nothing(own_shop, registry):
    for arguments in {"kind": "xml"}, {"kind": "protobuf"}, {"message": "Count"}, {"type": "a", "part": "key"}:
        refused("22023", set_schema, own_shop, COUNT, **arguments)
    assert not registry.request("/subjects")
    avro = own_shop.set_schema(COUNT | {"properties": {"owner": "shop"}})
    own_shop.enqueue({"n": 1})
    text = set_schema(own_shop, {"type": "string"}, kind="Json", subject="text")
    own_shop.enqueue("a")
    assert own_shop.values() == [framed(avro, b"\2"), framed(text, b'"a"')]
    assert own_shop.value("SELECT outbox.schema_name(%s)", [framed(text, b'"a"')]) is None
    refused("22023", set_schema, own_shop, None, kind="avro", subject="text")
    refused("22P03", own_shop.value, "SELECT outbox.schema_name('plain')")


def test_a_schema_with_a_rule_that_encrypts_is_refused(own_shop, registry):
    rule = {"name": "pii", "kind": "TRANSFORM", "type": "ENCRYPT", "mode": "WRITEREAD", "tags": ["PII"]}
    registry.add(f"{own_shop.topic}-value", COUNT, ruleSet={"domainRules": [rule]})
    assert "in clear" in refused("0A000", own_shop.set_schema, None).message_detail
    assert own_shop.sql("TABLE outbox.schemas") == []


def test_the_schema_of_one_type_does_not_replace_another_one_with_its_id(own_shop, closing, registry):
    set_schema(own_shop, PLACED, type="placed")
    own_shop.sql(f"""ALTER SERVER kafka OPTIONS (SET "{URL}" '{closing(type(registry)()).url}')""")
    refused("42710", set_schema, own_shop, PAID, type="paid")
    refused("42710", own_shop.set_schema, PAID)
    assert set_schema(own_shop, PAID, type="placed") == 1


def store_without_references(cluster, dbname, registry):
    """Leaves a Protobuf schema with an import as 0.3 has stored it, and returns a record of it."""
    registry.request("/subjects/shop/versions", {"schemaType": "PROTOBUF", "schema": PROTO})
    schema = 'syntax = "proto3"; import "shop.proto"; message Box { shop.Placed placed = 1; }'
    references = [{"name": "shop.proto", "subject": "shop", "version": 1}]
    schema_id = registry.request("/subjects/box/versions", {"schemaType": "PROTOBUF", "schema": schema, "references": references})["id"]
    served = registry.request(f"/schemas/ids/{schema_id}")["schema"].encode()
    cluster.sql("INSERT INTO outbox._schema VALUES (%s, %s, 'PROTOBUF', %s)", [schema_id, registry.url, served], dbname)
    return framed(schema_id, b"\0")


@pytest.mark.release
def test_set_schema_completes_a_schema_that_lacks_its_references_although_another_topic_has_it(own_shop, registry):
    box = store_without_references(own_shop.cluster, own_shop.dbname, registry)
    own_shop.sql("INSERT INTO outbox._topic_schema VALUES ('other', 'value', 'box', %s, now())", [box[4]])
    assert set_schema(own_shop, None, subject="box") == box[4]
    assert own_shop.value("SELECT outbox.schema_name(%s)", [box]) == "Box"


@pytest.mark.release
def test_a_subscription_completes_a_schema_that_lacks_its_references(decoding, registry):
    decoding.define("INSERT INTO decoded (value) VALUES (to_jsonb(outbox.schema_name($5)));")
    decoding.produce([store_without_references(decoding.cluster, "postgres", registry)])
    decoding.subscribe("start => 'earliest', attempts => 1")
    decoding.wait("consumed + dead = 1")
    assert decoding.cluster.sql("SELECT value FROM decoded") == [("Box",)]
    assert decoding.cluster.value("SELECT cardinality(referenced) FROM outbox._schema") == 1
