"""A capture in format avro: its schemas are derived and registered, and the value's follows migrations."""

import json

import psycopg
import pytest
from harness import EmbeddedKafka, install_outbox
from harness.registry import Registry

pytestmark = pytest.mark.long  # the first run builds the registry and fetches its clients


class Orders:
    """A table with one row that is captured in format avro, and a session that collects its warnings.

    The tests use the database in turn, each with a schema and a topic of its own name.
    """

    def __init__(self, cluster, dbname, kafka, registry):
        self.dbname, self.kafka, self.registry, self.topic = dbname, kafka, registry, None
        install_outbox(cluster, kafka, dbname, options={"schema.registry.url": registry.url})
        self.session = cluster.connect(dbname, autocommit=True, prepare_threshold=None)
        self.warnings = []
        self.session.add_notice_handler(self._note)

    def begin(self, topic):
        self.topic = self.kafka.create_topic(topic, partitions=1)
        self.warnings.clear()
        self.run(f"CREATE SCHEMA {topic}; SET search_path = {topic}")
        self.run("CREATE TABLE orders (id integer PRIMARY KEY, count integer, secret text)")
        self.run(f"SELECT outbox.capture('orders', '{topic}', format => 'avro', exclude => '{{secret}}')")
        self.run("INSERT INTO orders VALUES (1, 1, 'x')")

    def end(self):
        self.registry.resume()
        self.session.rollback()
        self.run("SELECT outbox.discard(message_id, 'of an earlier test') FROM outbox.dead_letters")
        self.run("SELECT outbox.uncapture(source) FROM outbox._captures")

    @property
    def own_topics(self):
        """A condition for a view with topics."""
        return f"split_part(topic, '.', 1) = '{self.topic}'"

    def _note(self, notice):
        if notice.severity_nonlocalized == "WARNING":
            self.warnings.append(f"{notice.message_primary}|{notice.message_detail}|{notice.message_hint}")

    def run(self, statements):
        return self.session.execute(statements)

    def value(self, query):
        return self.run(query).fetchone()[0]

    def problem(self):
        return self.value("SELECT problem FROM outbox.captures")

    def follow_advice(self):
        for statement in self.problem().split("one at a time: ")[1].split(";")[:-1]:
            self.run(statement)

    def fields(self, part="value"):
        schema = json.loads(self.value(f"SELECT schema FROM outbox.schemas WHERE topic = '{self.topic}' AND part = '{part}'"))
        return [field["name"] for field in schema["fields"] if field["name"] != "__overflow"]

    def registered(self, part="value"):
        return self.registry.requests.count(f"POST /subjects/{self.topic}-{part}/versions")

    def rows(self):
        """As outbox.decode() reads them."""
        assert self.value("SELECT count(*) FROM outbox.dead_letters") == 0
        query = f"""SELECT outbox.decode(payload_bytes) FROM outbox.messages
                    WHERE payload_bytes IS NOT NULL AND {self.own_topics} ORDER BY message_id"""
        return [row[0] for row in self.run(query)]


@pytest.fixture(scope="module")
def registry():
    with Registry(compatibility="BACKWARD") as running:
        yield running


@pytest.fixture(scope="module")
def shop(shared_cluster, registry):
    dbname = shared_cluster.createdb_with_extension("orders_in_avro")
    with EmbeddedKafka() as embedded:
        made = Orders(shared_cluster, dbname, embedded, registry)
        yield made
        made.session.close()
        shared_cluster.dropdb(dbname)


@pytest.fixture
def orders(shop, unique):
    shop.begin(unique)
    yield shop
    shop.end()


def test_a_migration_asks_once_when_a_row_needs_its_version_or_at_its_commit(orders):
    assert (orders.fields(), orders.fields("key"), orders.registered()) == (["id", "count"], ["id"], 1)
    orders.run("BEGIN; ALTER TABLE orders ADD a text; ALTER TABLE orders ADD b text; ALTER TABLE orders ALTER count TYPE bigint")
    assert orders.registered() == 1 and orders.problem() is None
    orders.run("UPDATE orders SET a = 'filled', count = 5e9; UPDATE orders SET b = 'too'; COMMIT")
    assert orders.registered() == 2
    orders.run("ALTER TABLE orders DROP b")
    assert (orders.fields(), orders.registered()) == (["id", "count", "a"], 3)
    orders.run("ALTER TABLE orders RENAME TO renamed; ALTER TABLE renamed ALTER secret TYPE varchar(9)")
    orders.run("ALTER TABLE renamed RENAME TO orders")
    orders.run("BEGIN; ALTER TABLE orders ADD never text; ROLLBACK")
    orders.run("UPDATE orders SET count = 2")
    assert (orders.registered(), orders.registered("key"), orders.problem(), orders.warnings) == (3, 1, None, [])

    assert orders.value("SELECT outbox.drain('2 min')")
    read = orders.registry.deserialize(orders.topic, [record.value for record in orders.kafka.read_all(orders.topic)])
    assert [row.pop("__overflow") for row in read] == [None] * 4
    assert read == [
        {"id": 1, "count": 1},
        {"id": 1, "count": 5_000_000_000, "a": "filled", "b": None},
        {"id": 1, "count": 5_000_000_000, "a": "filled", "b": "too"},
        {"id": 1, "count": 2, "a": "filled"},
    ]

    orders.run("BEGIN; ALTER TABLE orders ADD c text; SAVEPOINT s; UPDATE orders SET c = 'undone'; ROLLBACK TO s; COMMIT")
    assert orders.fields() == ["id", "count", "a", "c"] and orders.problem() is None


def test_a_migration_that_ends_read_only_registers_its_version(orders):
    orders.run("BEGIN; ALTER TABLE orders ADD a text; SET TRANSACTION READ ONLY; COMMIT")
    orders.run("BEGIN; ALTER TABLE orders ADD b text; SET TRANSACTION READ ONLY; PREPARE TRANSACTION 'read only'")
    orders.run("COMMIT PREPARED 'read only'")
    assert (orders.fields(), orders.problem()) == (["id", "count", "a", "b"], None)
    orders.registry.stall()
    orders.run("BEGIN; ALTER TABLE orders ADD c text; SET TRANSACTION READ ONLY; COMMIT")
    assert orders.problem() is not None


def test_an_incompatible_change_fails_the_migration_and_the_way_out_works(orders):
    retype = "ALTER TABLE orders ALTER count TYPE boolean USING count > 0"
    for migration in (retype, f"{retype}; UPDATE orders SET count = false"):
        with pytest.raises(psycopg.errors.InvalidParameterValue, match="refuses the new columns of captured table") as error:
            orders.run(migration)
        assert "incompatible" in error.value.diag.message_detail
    assert orders.value("SELECT count FROM orders") == 1 and orders.problem() is None
    way_out = error.value.diag.message_hint.split("transaction: ")[1]
    orders.kafka.create_topic(f"{orders.topic}.v2")
    orders.run(f"{retype}; {way_out} UPDATE orders SET count = false")
    assert orders.rows() == [{"id": 1, "count": 1}, {"id": 1, "count": False}]


def test_another_scale_is_compatible_for_the_registry_and_gets_a_warning(orders):
    orders.run("ALTER TABLE orders ADD price numeric(8, 2), ADD day date, ADD exact numeric")
    orders.run("ALTER TABLE orders ALTER price TYPE numeric(12, 2)")
    assert orders.warnings == []
    orders.run("ALTER TABLE orders ALTER price TYPE numeric(12, 4), ALTER day TYPE timestamp, ALTER exact TYPE numeric(8, 2)")
    assert "get another unit or scale: price, day, exact|" in orders.warnings[-1]


def test_without_an_answer_a_migration_passes_and_says_what_to_run(orders):
    orders.run(f"CREATE TABLE more (id integer PRIMARY KEY); SELECT outbox.capture('more', '{orders.topic}.more', format => 'avro')")
    orders.registry.stall()
    orders.run("ALTER TABLE orders ADD note text; UPDATE orders SET note = 'kept'; ALTER TABLE more ADD note text")
    orders.run("UPDATE orders SET count = 2; DROP TABLE more")
    tables = [warning.split(" are not registered")[0].split()[-1] for warning in orders.warnings]
    assert tables == [f"{orders.topic}.orders", f"{orders.topic}.more"]
    assert f"SELECT outbox.capture('{orders.topic}.orders');" in orders.warnings[0] and "earlier in this transaction" in orders.warnings[1]
    assert orders.registered() == 2 and orders.fields() == ["id", "count"]
    assert orders.rows()[-1] == {"id": 1, "count": 2, "note": "kept"}
    orders.registry.resume()
    orders.follow_advice()
    assert orders.fields() == ["id", "count", "note"] and orders.problem() is None


def test_the_schema_of_a_key_changes_only_when_the_key_is_named(orders):
    orders.run("ALTER TABLE orders ALTER id TYPE bigint")
    assert orders.problem() is None
    for part in ("key", "value"):
        orders.registry.set_compatibility(f"{orders.topic}-{part}", "NONE")
    orders.run("ALTER TABLE orders RENAME id TO number; SELECT outbox.capture('orders')")
    assert "the schema of its keys" in orders.problem() and any("the schema of its keys" in warning for warning in orders.warnings)
    assert (orders.fields("key"), orders.registered("key")) == (["id"], 1)
    orders.follow_advice()
    assert orders.fields("key") == ["number"] and orders.problem() is None


def test_a_row_never_goes_out_as_json_and_other_schemas_are_left_alone(orders):
    orders.run(f"SELECT outbox.reset_schema('{orders.topic}'); UPDATE orders SET count = 2")
    assert "no schema" in orders.value("SELECT reason FROM outbox.dead_letters") and "the schema of its values" in orders.problem()
    orders.registry.set_compatibility(f"{orders.topic}-value", "NONE")
    orders.run(f"""SELECT outbox.set_schema('{orders.topic}', '"string"')""")
    with pytest.raises(psycopg.errors.DuplicateObject, match="is not derived from table"):
        orders.run("SELECT outbox.capture('orders', key => '{id}')")
    orders.run("SELECT outbox.capture('orders')")
    assert any("is not derived from table" in warning and "reset_schema" in warning for warning in orders.warnings)
    orders.run(f"SELECT outbox.reset_schema('{orders.topic}'); SELECT outbox.capture('orders')")
    assert orders.fields() == ["id", "count"]
    orders.run("SELECT outbox.capture('orders', format => 'row')")
    assert orders.value(f"SELECT count(*) FROM outbox.schemas WHERE {orders.own_topics}") == 0


def test_the_schemas_end_with_the_capture_and_a_refused_one_is_told_the_way_out(orders):
    topics = f"SELECT ARRAY(SELECT DISTINCT topic FROM outbox.schemas WHERE {orders.own_topics})"
    orders.run(f"SELECT outbox.capture('orders', '{orders.topic}.moved')")
    assert orders.value(topics) == [f"{orders.topic}.moved"]
    orders.run("DROP TABLE orders; CREATE TABLE orders (id integer PRIMARY KEY, count boolean, secret text)")
    assert orders.value(topics) == []
    with pytest.raises(psycopg.errors.InvalidParameterValue) as error:
        orders.run(f"SELECT outbox.capture('orders', '{orders.topic}', format => 'avro')")
    orders.run(error.value.diag.message_hint.split("transaction: ")[1])
    assert orders.value(topics) == [f"{orders.topic}.v2"]
    orders.run("SELECT outbox.uncapture('orders')")
    assert orders.value(topics) == []


def test_a_column_is_excluded_while_the_registry_is_away_and_a_changed_composite_asks_for_a_capture(orders):
    orders.run("CREATE TYPE pair AS (a integer); ALTER TABLE orders ADD pair pair")
    orders.run("ALTER TYPE pair ADD ATTRIBUTE b integer")
    assert f"SELECT outbox.capture('{orders.topic}.orders');" in orders.problem()
    orders.registry.down()
    try:
        orders.run("SELECT outbox.capture('orders', exclude => '{secret, count}'); UPDATE orders SET count = 7, pair = (1, 2)")
    finally:
        orders.registry.up()
    assert orders.rows()[-1] == {"id": 1, "count": None, "pair": {"a": 1, "b": 2}} and "the schema of its values" in orders.problem()


@pytest.mark.release
def test_a_copy_registers_nothing(orders, shared_cluster, unique):
    copy = shared_cluster.createdb(f"{unique}_copy")
    shared_cluster.restore(shared_cluster.dump(dbname=orders.dbname), copy)
    problem = "SELECT problem FROM outbox.captures"
    assert shared_cluster.value(problem, dbname=copy) is None
    shared_cluster.sql(f"SET search_path = {orders.topic}; ALTER TABLE orders ADD note text; UPDATE orders SET note = 'x'", dbname=copy)
    assert orders.registered() == 1 and "the schema of its values" in shared_cluster.value(problem, dbname=copy)
    shared_cluster.dropdb(copy)


def test_a_schema_written_by_hand_is_compared_with_the_columns_at_once(orders):
    orders.run("CREATE TABLE plain (id integer PRIMARY KEY, at timestamp NOT NULL, name text NOT NULL, extra text, maybe integer)")
    fields = {"id": "int", "at": {"type": "long", "logicalType": "timestamp-millis"}, "name": "string", "maybe": "int", "needed": "int"}
    schema = json.dumps({"type": "record", "name": "Plain", "fields": [{"name": name, "type": kind} for name, kind in fields.items()]})
    set_schema = f"SELECT outbox.set_schema('{orders.topic}.plain', '{schema}')"
    orders.run(f"{set_schema}; SELECT outbox.capture('plain', '{orders.topic}.plain'); {set_schema}")
    assert len(orders.warnings) == 2 and orders.warnings[0] == orders.warnings[1]
    lines = orders.warnings[0].split("|")[1].splitlines()
    assert len(lines) == 4 and all(name in line for name, line in zip(["at", "extra", "maybe", "needed"], lines, strict=True)), lines
    orders.run(f"SELECT outbox.capture('plain', '{orders.topic}.fits')")
    orders.warnings.clear()
    orders.run(f"SELECT outbox.set_schema('{orders.topic}.fits', outbox.avro_schema('plain'))")
    assert orders.warnings == []
