"""Topics with schemas: set_schema, every way into the log, decode, and subscriptions, with a registry and clients that we did not write."""

import base64
import concurrent.futures
import datetime
import decimal
import json
import ssl
import subprocess
import time
import uuid

import psycopg
import pytest
from harness import install_outbox, limit, measured, wait_until
from harness.fixed_registry import fixed_registry
from harness.receiver import Receiver
from harness.registry import Registry, framed
from harness.source import Source

pytestmark = pytest.mark.long  # the first run builds the registry and fetches its clients

URL = "schema.registry.url"


def record(name, **fields):
    listed = [{"name": field, **(its if "default" in its else {"type": its})} for field, its in fields.items()]
    return {"type": "record", "name": name, "fields": listed}


ITEM = record("Item", price={"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2})
ORDER = record(
    "Order",
    id={"type": "string", "logicalType": "uuid"},
    at={"type": "long", "logicalType": "timestamp-micros"},
    note={"type": ["null", "string"], "default": None},
    items={"type": "array", "items": ITEM},
)
NEWER_ORDER = ORDER | {"fields": [*ORDER["fields"], {"name": "channel", "type": "string", "default": "web"}]}
AN_ORDER = {"id": str(uuid.UUID(int=7)), "at": "2026-03-01T12:30:00.25+00:00", "items": [{"price": 19.9}]}
THE_SAME_IN_PYTHON = {
    "id": uuid.UUID(int=7),
    "at": datetime.datetime(2026, 3, 1, 12, 30, 0, 250000, datetime.UTC),
    "note": None,
    "items": [{"price": decimal.Decimal("19.90")}],
}
COUNT = record("Count", n="int")  # {"n": 1} is the byte 2


class Shop:
    """A database with a registry, and a topic of one partition."""

    def __init__(self, cluster, dbname, kafka, topic, registry=None):
        self.cluster, self.dbname, self.kafka, self.topic, self.registry = cluster, dbname, kafka, topic, registry

    def install(self, url, **secrets):
        install_outbox(self.cluster, self.kafka, self.dbname, options=url and {URL: url}, **secrets)
        return self

    def sql(self, query, params=None, **connection):
        return self.cluster.sql(query, params, self.dbname, **connection)

    def value(self, query, params=None, **connection):
        return self.cluster.value(query, params, self.dbname, **connection)

    def set_schema(self, schema, part="value", **connection):
        text = json.dumps(schema) if isinstance(schema, dict) else schema
        return self.value("SELECT outbox.set_schema(%s, %s, part => %s)", [self.topic, text, part], **connection)

    def enqueue(self, payload, **connection):
        self.sql("SELECT outbox.enqueue(%s, %s::jsonb)", [self.topic, json.dumps(payload)], **connection)

    def decode(self, payload, **connection):
        return self.value("SELECT outbox.decode(%s)", [payload], **connection)

    def schemas(self, columns, **connection):
        """Those of its topic."""
        return self.sql(f"SELECT {columns} FROM outbox.schemas WHERE topic = %s ORDER BY 1", [self.topic], **connection)

    def records(self):
        assert self.value("SELECT outbox.drain('2 min')")
        return self.kafka.read_all(self.topic)

    def values(self):
        return [record.value for record in self.records()]

    def dead_letter(self):
        (row,) = wait_until(lambda: self.sql("SELECT message_id, payload, reason FROM outbox.dead_letters"))
        return row

    def resend(self, message_id, payload):
        self.sql("SELECT outbox.resend(%s, jsonb_build_object('payload', %s::text))", [message_id, json.dumps(payload)])


def refused(sqlstate, call, *arguments, **more):
    with pytest.raises(psycopg.Error) as error:
        call(*arguments, **more)
    assert error.value.sqlstate == sqlstate, error.value
    return error.value.diag


@pytest.fixture
def registry(closing):
    return closing(Registry())


@pytest.fixture
def empty(shared_cluster, database, kafka, unique):
    return Shop(shared_cluster, database, kafka, kafka.create_topic(unique, partitions=1))


@pytest.fixture
def own_shop(empty, registry):
    """For a test that stops its registry, or needs all of the database or of the registry to be its own."""
    return empty.install(registry.url)


@pytest.fixture(scope="module")
def shared_shop(request, shared_cluster, kafka):
    dbname = request.module.__name__.rpartition(".")[2]
    with Registry() as registry:
        install_outbox(shared_cluster, kafka, shared_cluster.createdb_with_extension(dbname), options={URL: registry.url})
        yield dbname, registry
        shared_cluster.dropdb(dbname)


@pytest.fixture
def shop(shared_shop, shared_cluster, kafka, unique):
    """A new topic, in the database and with the registry that the tests of a module share."""
    dbname, registry = shared_shop
    return Shop(shared_cluster, dbname, kafka, kafka.create_topic(unique, partitions=1), registry)


@pytest.fixture
def decoding(subscriber, registry):
    """`subscriber`, whose function also writes what it decodes to the table `decoded`."""
    subscriber.cluster.sql(f"""ALTER SERVER kafka OPTIONS (ADD "{URL}" '{registry.url}'); CREATE TABLE decoded (n serial, value jsonb)""")
    subscriber.define("SET LOCAL timezone = 'UTC'; INSERT INTO decoded (value) VALUES (outbox.decode($5));")
    return subscriber


def decoded(subscriber):
    return [value for (value,) in subscriber.cluster.sql("SELECT value FROM decoded ORDER BY n")]


def test_confluents_deserializer_reads_what_was_enqueued_before_and_after_a_compatible_change(shop):
    with shop.cluster.connect(shop.dbname, autocommit=True) as session:  # it must notice each change
        for schema in ORDER, NEWER_ORDER:
            shop.set_schema(schema)
            session.execute("SELECT outbox.enqueue(%s, %s::jsonb)", [shop.topic, json.dumps(AN_ORDER)])
    assert shop.registry.deserialize(shop.topic, shop.values()) == [THE_SAME_IN_PYTHON, THE_SAME_IN_PYTHON | {"channel": "web"}]


@pytest.mark.release
def test_a_subscription_decodes_what_confluents_serializer_wrote_before_and_after_a_compatible_change(decoding, registry):
    decoding.subscribe("start => 'earliest'")
    decoding.produce(registry.serialize(decoding.topic, ORDER, [THE_SAME_IN_PYTHON]))
    decoding.produce(registry.serialize(decoding.topic, NEWER_ORDER, [THE_SAME_IN_PYTHON | {"note": "ü", "channel": "shop"}]))
    decoding.wait("consumed = 2")
    assert decoded(decoding) == [AN_ORDER | {"note": None}, AN_ORDER | {"note": "ü", "channel": "shop"}]


def test_a_subscription_spends_no_attempts_while_the_registry_is_away_and_hands_on_an_id_that_it_does_not_know(decoding, registry):
    known = registry.add("counts", COUNT)
    registry.down()
    decoding.subscribe("start => 'earliest', attempts => 1")
    decoding.produce([framed(known, b"\2"), framed(999, b"\2"), framed(known, b"\4")])
    decoding.wait("code = 'registry_away'")
    assert (decoding.shown("consumed"), decoding.shown("dead")) == (0, 0)
    registry.up()
    wait_until(lambda: decoded(decoding) == [{"n": 1}, {"n": 2}], 30, decoding.shown)
    assert decoding.cluster.sql('SELECT "offset", error_code FROM outbox.dead_records') == [(1, "42704")]
    decoding.wait("code IS NULL")


def test_enqueue_publishing_and_decode_go_on_while_the_registry_is_down(own_shop, registry):
    schema_id = own_shop.set_schema(COUNT)
    registry.down()
    own_shop.enqueue({"n": 1})
    assert own_shop.values() == [framed(schema_id, b"\2")]
    assert own_shop.decode(framed(schema_id, b"\2")) == {"n": 1}
    refused("08001", own_shop.set_schema, ORDER)


@pytest.mark.release
def test_a_dump_restores_with_its_schemas_and_without_the_registry(own_shop, registry, cluster):
    older, newer = own_shop.set_schema(record("Count", m="int")), own_shop.set_schema(COUNT)
    registry.down()
    copy = Shop(cluster, "postgres", own_shop.kafka, own_shop.topic)
    cluster.restore(own_shop.cluster.dump(dbname=own_shop.dbname), "postgres")
    assert copy.sql("TABLE outbox.schemas") == own_shop.sql("TABLE outbox.schemas")
    assert copy.decode(framed(older, b"\2")) == {"m": 1}
    copy.sql("SELECT outbox.adopt()")
    copy.enqueue({"n": 1})
    assert copy.values() == [framed(newer, b"\2")]


def test_the_view_shows_a_schema_until_it_is_reset(shop):
    schema_id = shop.set_schema(COUNT)
    shown = "topic, part, subject, id, type, schema::jsonb, set_at <= now()"
    assert shop.schemas(shown) == [(shop.topic, "value", f"{shop.topic}-value", schema_id, "AVRO", COUNT, True)]
    assert shop.registry.request(f"/subjects/{shop.topic}-value/versions/latest")["id"] == schema_id
    shop.sql("SELECT outbox.reset_schema(%s)", [shop.topic])
    assert shop.schemas(shown) == []
    refused("42704", shop.sql, "SELECT outbox.reset_schema(%s)", [shop.topic])
    shop.enqueue({"n": 1})
    assert shop.values() == [b'{"n": 1}']
    assert shop.decode(framed(schema_id, b"\2")) == {"n": 1}


def test_a_misfit_fails_the_statement_and_names_its_path(shop):
    shop.set_schema(ORDER)
    error = refused("22023", shop.enqueue, AN_ORDER | {"items": [{"price": 1}, {"price": 2}, {"price": True}]})
    assert error.message_primary == f'payload does not fit the schema of topic "{shop.topic}"'
    assert error.message_detail.startswith("$.items[2].price: expected ") and ", found " in error.message_detail
    assert "price" in refused("22023", shop.enqueue, AN_ORDER | {"items": [{"price": 1.005}]}).message_detail
    assert "colour" in refused("22023", shop.enqueue, AN_ORDER | {"colour": "red"}).message_detail
    assert "price" in refused("22023", shop.enqueue, AN_ORDER | {"items": [{}]}).message_detail
    refused("22P02", shop.sql, "SELECT outbox.enqueue(%s, 'hello'::text)", [shop.topic])
    assert shop.values() == []


def test_text_json_rows_and_the_view_are_encoded_but_bytea_and_null_are_not(shop):
    one = framed(shop.set_schema(COUNT), b"\2")
    for payload in """'{"n": 1}'""", """'{"n": 1}'::text""", """'{"n": 1}'::json""", "t", "'raw'::bytea", "NULL::jsonb":
        shop.sql(f"SELECT outbox.enqueue(%s, {payload}, 'k') FROM (SELECT 1 AS n) t", [shop.topic])
    shop.sql("""INSERT INTO outbox.messages (topic, key, payload) VALUES (%s, 'k', '{"n": 1}')""", [shop.topic])
    assert shop.values() == [one, one, one, one, b"raw", None, one]


@pytest.mark.parametrize(
    ("schema", "key", "body"),
    [('"string"', "'ab'::text", b"\4ab"), ('"string"', "12", b"\x0412"), ('"long"', "3", b"\6"), (COUNT, "to_jsonb(t)", b"\2")],
)
def test_a_key_is_read_as_json_or_as_the_string_that_its_schema_wants(shop, schema, key, body):
    schema_id = shop.set_schema(schema, "key")
    shop.sql(f"SELECT outbox.enqueue(%s, 'plain', {key}) FROM (SELECT 1 AS n) t", [shop.topic])
    assert [(record.key, record.value) for record in shop.records()] == [(framed(schema_id, body), b"plain")]
    assert shop.schemas("part, subject") == [("key", f"{shop.topic}-key")]


def test_a_replay_keeps_its_bytes_and_is_refused_if_the_target_wants_them_encoded(shop, kafka):
    schema_id = shop.set_schema(COUNT)
    misspelt = kafka.create_topic(f"{shop.topic}x", partitions=1)
    payloads = [framed(schema_id, b"\2"), None, b'{"n": 2}', b'{"fits": false}']
    for key, payload in zip("aabb", payloads, strict=True):
        shop.sql("INSERT INTO outbox.messages (topic, key, payload_bytes) VALUES (%s, %s, %s)", [misspelt, key, payload])
    assert shop.values() == []
    replay = "SELECT outbox.replay(%s, NULL, NULL, %s, key => %s)"
    shop.sql(replay, [misspelt, shop.topic, "a"])
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match=f'2 messages without the schema of topic "{shop.topic}"'):
        shop.sql(replay, [misspelt, shop.topic, "b"])
    assert shop.values() == payloads[:2]
    shop.sql("SELECT outbox.reset_schema(%s)", [shop.topic])
    shop.sql(replay, [misspelt, shop.topic, "b"])
    assert shop.values() == payloads


def test_a_captured_row_is_encoded_and_its_misfit_is_a_dead_letter_that_a_resend_encodes(own_shop):
    schema_id = own_shop.set_schema(COUNT)
    own_shop.sql("CREATE TABLE counts (n bigint PRIMARY KEY)")
    own_shop.sql("SELECT outbox.capture('counts', %s)", [own_shop.topic])
    own_shop.sql("INSERT INTO counts VALUES (1), (5000000000)")
    message_id, payload, reason = own_shop.dead_letter()
    assert json.loads(payload) == {"n": 5000000000} and "$.n: expected " in reason
    own_shop.resend(message_id, {"n": 2})
    own_shop.sql("DELETE FROM counts WHERE n = 1")
    assert own_shop.values() == [framed(schema_id, b"\2"), framed(schema_id, b"\4"), None]


def test_a_message_of_a_source_is_encoded_and_its_misfit_is_a_dead_letter_that_a_resend_encodes(cluster, kafka, unique, registry):
    relay = Shop(cluster, "postgres", kafka, kafka.create_topic(unique, partitions=1)).install(registry.url)
    schema_id = relay.set_schema(COUNT)
    source = Source(cluster)
    for payload in """'{"n": 1}'::jsonb""", "'raw'::bytea", """'{"m": 2}'::jsonb""":
        source.sql(f"SELECT outbox.enqueue(%s, {payload})", [relay.topic])
    source.add_to(cluster).wait_backlog("waiting = 0")
    assert relay.values() == [framed(schema_id, b"\2"), b"raw"]
    message_id, payload, _ = relay.dead_letter()
    assert json.loads(payload) == {"m": 2}
    newer = relay.set_schema(record("Count", m="int"))
    relay.sql("SELECT outbox.resend(%s)", [message_id])
    source.wait_empty()
    assert relay.values()[2:] == [framed(newer, b"\4")]


def test_a_json_schema_gets_the_framing_only(shop):
    schema_id = shop.set_schema({"$schema": "http://json-schema.org/draft-07/schema#", "type": "object", "required": ["m"]})
    shop.enqueue({"n": 1})
    assert shop.values() == [framed(schema_id, b'{"n": 1}')]
    assert shop.schemas("type") == [("JSON",)]
    assert shop.decode(framed(schema_id, b'{"n": 1}')) == {"n": 1}


def test_protobuf_gets_the_framing_with_the_index_of_the_first_message(shop):
    schema_id = shop.set_schema('syntax = "proto3"; message Count { int32 n = 1; }')
    shop.sql("SELECT outbox.enqueue(%s, %s::bytea)", [shop.topic, b"\x08\1"])
    assert shop.values() == [framed(schema_id, b"\0\x08\1")]
    assert shop.schemas("type") == [("PROTOBUF",)]
    assert shop.decode(framed(schema_id, b"\0\x08\1")) == {"n": 1}


def test_the_latest_schema_of_a_subject_is_taken_with_its_references(own_shop, registry):
    registry.add("count", COUNT)
    registry.add("box", record("Box", count="Count"), references=[{"name": "Count", "subject": "count", "version": 1}])
    registry.add("crate", record("Crate"))
    latest = registry.add("crate", record("Crate", box="Box"), references=[{"name": "Box", "subject": "box", "version": 1}])
    assert own_shop.value("SELECT outbox.set_schema(%s, subject => 'crate')", [own_shop.topic]) == latest
    registry.down()
    own_shop.enqueue({"box": {"count": {"n": 1}}})
    assert own_shop.values() == [framed(latest, b"\2")]
    assert own_shop.decode(framed(latest, b"\2")) == {"box": {"count": {"n": 1}}}


def test_bad_schemas_unknown_subjects_and_bad_bytes_have_their_codes(shop):
    refused("22023", shop.set_schema, record("Count", n="integer"))
    refused("22023", shop.set_schema, COUNT, "header")
    refused("42704", shop.set_schema, None)
    schema_id = shop.set_schema(COUNT)
    refused("42704", shop.decode, framed(schema_id + 1000, b"\2"))
    for payload in b"", b'{"n": 1}', framed(schema_id, b""), framed(schema_id, b"\2\2"), framed(schema_id, b"\xff" * 11):
        refused("22P03", shop.decode, payload)
    assert shop.decode(None) is None


def test_without_a_registry_no_schema_can_be_set(empty):
    refused("55000", empty.install(None).set_schema, COUNT)


def test_the_refusal_of_an_incompatible_change_has_the_registrys_words_and_changes_nothing(own_shop, closing):
    schema_id = own_shop.set_schema(COUNT)
    words = "Schema being registered is incompatible with an earlier schema"
    strict = closing(Receiver(json.dumps({"error_code": 409, "message": words})))  # srfake does not check
    strict.status = 409
    own_shop.sql(f"""ALTER SERVER kafka OPTIONS (SET "{URL}" '{strict.url}')""")
    error = refused("22023", own_shop.set_schema, ORDER)
    assert words in f"{error.message_primary} {error.message_detail}"
    assert own_shop.value("SELECT id FROM outbox.schemas") == schema_id


@pytest.mark.parametrize(
    ("option", "secret", "header"),
    [("basic.auth.user.info", "ann:pw", f"Basic {base64.b64encode(b'ann:pw').decode()}"), ("bearer.auth.token", "t0k", "Bearer t0k")],
)
def test_the_registry_gets_the_login_of_the_user_mapping_and_no_error_shows_it(empty, closing, option, secret, header):
    shop = empty.install(closing(Registry(header)).url, user_mapping={option: "ann:mistaken"})
    with pytest.raises(psycopg.Error, match="User not authorized") as error:
        shop.set_schema(COUNT)
    assert "mistaken" not in str(error.value)
    shop.sql(f"""ALTER USER MAPPING FOR PUBLIC SERVER kafka OPTIONS (SET "{option}" '{secret}')""")
    schema_id = shop.set_schema(COUNT)
    shop.enqueue({"n": 1})
    assert shop.values() == [framed(schema_id, b"\2")]
    refused("HV00D", shop.sql, f"""ALTER SERVER kafka OPTIONS (ADD "{option}" '{secret}')""")


def certificate(file):
    """Signs one for 127.0.0.1 by itself, and puts its key beside it."""
    names = ["-subj", f"/CN={file.stem}", "-addext", "subjectAltName=IP:127.0.0.1"]
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", file.with_suffix(".key")]
    subprocess.run(["openssl", "req", "-x509", *names, *key, "-out", file], check=True, capture_output=True)
    return file


@pytest.mark.libraries
def test_a_registry_with_tls_is_trusted_only_with_the_text_of_its_own_ca(empty, tmp_path):
    own, other = certificate(tmp_path / "own.pem"), certificate(tmp_path / "other.pem")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(own, own.with_suffix(".key"))
    with fixed_registry(7, json.dumps(COUNT), tls) as url:
        shop = empty.install(url)
        shop.sql(f"""ALTER SERVER kafka OPTIONS (ADD "schema.registry.ssl.ca.pem" '{other.read_text()}')""")
        assert "certificate" in refused("08001", shop.set_schema, COUNT).message_detail
        shop.sql(f"""ALTER SERVER kafka OPTIONS (SET "schema.registry.ssl.ca.pem" '{own.read_text()}')""")
        assert shop.set_schema(COUNT) == 7


def test_the_404_of_a_proxy_is_a_registry_that_is_away(empty, closing):
    proxy = closing(Receiver("<html>Not Found</html>"))
    proxy.status = 404
    refused("08001", empty.install(proxy.url).set_schema, COUNT)


@pytest.mark.timed
def test_a_set_schema_that_hangs_can_be_cancelled(empty, closing):
    silent = closing(Receiver())
    silent.answers.clear()
    shop = empty.install(silent.url)
    with shop.cluster.connect(shop.dbname, autocommit=True) as session, concurrent.futures.ThreadPoolExecutor() as pool:
        call = pool.submit(session.execute, "SELECT outbox.set_schema('t', %s)", [json.dumps(COUNT)])
        wait_until(lambda: silent.posts or call.done())
        session.cancel()
        began = time.monotonic()
        concurrent.futures.wait([call], timeout=limit(10))
        measured("seconds until the cancel ends it", time.monotonic() - began, below=2)
        refused("57014", call.result)
        assert session.execute("TABLE outbox.schemas").fetchall() == []


def test_operators_set_schemas_and_producers_and_subscribers_decode(shop, unique):
    producer, subscriber, operator, nobody = (f"{kind}_{unique}" for kind in ("producer", "subscriber", "operator", "nobody"))
    for role in producer, subscriber, operator, nobody:
        shop.sql(f"CREATE ROLE {role} LOGIN")
    shop.sql(f"SELECT outbox.grant_producer('{producer}'), outbox.grant_subscriber('{subscriber}'), outbox.grant_operator('{operator}')")
    one = framed(shop.set_schema(COUNT, user=operator), b"\2")
    for role in producer, subscriber, nobody:
        refused("42501", shop.set_schema, ORDER, user=role)
        refused("42501", shop.sql, "SELECT outbox.reset_schema(%s)", [shop.topic], user=role)
    shop.enqueue({"n": 1}, user=producer)
    assert shop.values() == [one]
    assert [shop.decode(one, user=role) for role in (producer, subscriber, operator)] == [{"n": 1}] * 3
    refused("42501", shop.decode, one, user=nobody)
    assert len(shop.schemas("id", user=operator)) == 1
    shop.sql("SELECT outbox.reset_schema(%s)", [shop.topic], user=operator)
