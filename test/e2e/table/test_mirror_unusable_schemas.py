"""What a mirror does with a record whose schema it cannot use."""

from harness.registry import framed

from table.test_mirror import copy, server  # noqa: F401

GUID = b"\1" + bytes(16)


def store(cluster, schema_id, kind, text):
    cluster.sql("INSERT INTO outbox._schema VALUES (%s, '', %s, %s)", [schema_id, kind, text.encode()])


def test_a_broken_schema_makes_dead_records_that_name_it(copy):  # noqa: F811
    store(copy.cluster, 1, "AVRO", "{")
    store(copy.cluster, 2, "PROTOBUF", "message M { optional Missing m = 1; }")
    copy.mirror("id bytea PRIMARY KEY, a text")
    copy.send(framed(1, b"\2"), (framed(2, b"\0"), {"a": "has only the key"}), (b"k", {"a": "good"}))
    of_value, of_key = copy.dead()
    assert of_value.startswith("schema 1 cannot be used: ")
    assert of_key.startswith('schema 2 cannot be used: M.m: "Missing" is not defined')
    assert copy.rows() == [(b"k", "good")]


def test_a_schema_in_a_header_is_named_as_the_cause_unless_the_record_is_json(copy):  # noqa: F811
    store(copy.cluster, 3, "JSON", "{}")
    copy.mirror("id text PRIMARY KEY")
    # The second is no frame, though it looks like one.
    copy.send(b"\2a", framed(3, b'{"id": "framed"}'), {"id": "json"}, headers={"__value_schema_id": GUID})
    copy.send((b"\2a", {}), ({"id": "json key"}, {}), headers={"__key_schema_id": GUID})
    causes = [reason.partition(",")[0] for reason in copy.dead()]
    assert causes == [f"the record names its schema in the header __{part}_schema_id" for part in ("value", "value", "key")]
    assert copy.rows() == [("json",), ("json key",)]


def test_a_mirror_waits_for_a_build_that_has_the_edition_of_the_schema(copy):  # noqa: F811
    store(copy.cluster, 4, "PROTOBUF", 'edition = "2999"; message M { int32 id = 1; }')
    copy.mirror("id int PRIMARY KEY")
    copy.produce(framed(4, b"\0\x08\1"))
    copy.wait("""state = 'backing_off' AND reason LIKE 'a record needs schema 4, but %%edition "2999"%%libprotobuf%%'""")
    assert copy.dead() == []
    assert copy.cluster.value("SELECT outbox._try_decode(%s)", [framed(4, b"\0")]) is None
