"""For test_upgrade.py: one of each thing that version 0.4 stores and 0.3 does not, and the proof that a later version goes on with it."""

import json

from harness import released, wait_until
from harness.captured import follow_advice
from harness.registry import framed
from harness.source import Source

PREFIX = "new.four."
PROTOBUF = 'syntax = "proto3"; message Paid { int32 amount = 1; } message Refunded { string reason = 1; }'

# The same at the relay and at a source. An excluded column is renamed, and a column is added that the topic's records lack.
SHOP = """
CREATE SCHEMA {0};
CREATE TABLE {0}.users (id integer PRIMARY KEY, name text, password text);
CREATE TABLE {0}.items (id integer PRIMARY KEY, price integer);
CREATE TABLE {0}.audit (line integer PRIMARY KEY);
CREATE TABLE {0}.visits (page text);
SELECT FROM outbox.capture_schema('{0}', '{{audit, users.password}}', 'new.four.', keyless => true);
INSERT INTO {0}.users VALUES (1, 'Ann', 'secret');
INSERT INTO {0}.items VALUES (1, 10), (2, -1), (3, -2);
ALTER TABLE {0}.users RENAME password TO hash;
SELECT outbox.capture('{0}.users');
ALTER TABLE {0}.items ADD stock integer DEFAULT 5;
"""

DEPLOY = """
CREATE TABLE {0}.carts (id integer PRIMARY KEY);
SELECT FROM outbox.capture_schema('{0}');
INSERT INTO {0}.carts VALUES (1);
INSERT INTO {0}.audit VALUES (1);
INSERT INTO {0}.visits VALUES ('home');
INSERT INTO {0}.users VALUES (2, 'Bo', 'secret');
"""

MORE = """
CREATE TABLE invoices (id integer PRIMARY KEY, total integer);
SELECT outbox.capture('invoices', 'new.four.invoices', format => 'avro');
INSERT INTO invoices VALUES (1, 100);

CREATE SCHEMA copy;
CREATE TABLE copy.items (id integer PRIMARY KEY, price integer CONSTRAINT positive CHECK (price > 0), stock integer);
CREATE TABLE copy.invoices (id integer PRIMARY KEY, total integer, note text);
SELECT outbox.mirror('copy.items', 'new.four.mall.items'), outbox.mirror('copy.invoices', 'new.four.invoices');

CREATE TABLE ended (id integer PRIMARY KEY, pin text);
SELECT outbox.capture('ended', 'new.four.ended', exclude => '{pin}');
SELECT outbox.uncapture('ended');
"""

CAPTURES = """SELECT source::text, topic, key, columns, format, exclude, problem IS NOT NULL
              FROM outbox.captures WHERE topic ^@ 'new.four.' ORDER BY 1"""
# What the views show of it, without what changes by itself.
SHOWN = [
    CAPTURES,
    "SELECT target::text, topic, mode, key, version_column, subscription, role, dead FROM outbox.mirrors",
    """SELECT record_id, subscription, "offset", key, payload, error_code, reason FROM outbox.dead_records WHERE topic ^@ 'new.four.'""",
    "SELECT topic, part, type_header, message, subject, id, type, schema FROM outbox.schemas WHERE topic ^@ 'new.four.'",
    "SELECT topic, server, create_with, keep_payload FROM outbox.topics WHERE topic = rule AND topic ^@ 'new.four.'",
    "SELECT message_id, topic, key_bytes, payload_bytes, payload_removed FROM outbox.messages WHERE topic ^@ 'new.four.'",
    "SELECT outbox.decode(payload_bytes) FROM outbox.messages WHERE topic IN ('new.four.invoices', 'new.four.payments')",
]
PAYMENT = "SELECT outbox.enqueue('new.four.payments', %s::jsonb, 'k', jsonb_build_object('type', %s::text))"
GIVEN_ID = "INSERT INTO outbox.messages (message_id, topic, payload) VALUES (md5('given')::uuid, 'new.four.given', 'once')"


class StoredBy04:
    """Its topics begin with "new.four.". The cluster has the producer app and the operator ops; `kafka` is its server "second".

    `managed`, a cluster without the library, gets a source with the script of `version`. `registry` is a URL.
    """

    pending = 0  # messages that wait in the log

    def __init__(self, cluster, kafka, managed, registry, version):
        self.original, self.kafka = cluster, kafka
        tables = [f"{schema}.{table}" for schema in ("mall", "depot") for table in ("users", "items", "visits", "carts", "audit")]
        for topic in (*tables, "invoices", "payments", "ended", "given", "gone"):
            kafka.create_topic(PREFIX + topic, partitions=1)
        cluster.sql(f"""ALTER SERVER second OPTIONS (ADD "schema.registry.url" '{registry}')""")
        cluster.sql("""SELECT outbox.set_topic('new.four.*', server => 'second', create_with => 'false')""")
        self._remove_a_payload(cluster)
        cluster.psql(SHOP.format("mall") + MORE + GIVEN_ID)
        self._set_protobuf_schemas(cluster)
        self.source = Source(managed, "depot", script=(released.scripts(version) / "outbox-source.sql").read_text())
        self.source.sql(SHOP.format("depot"))
        self.source.add_to(cluster).wait_empty()
        self._wait_for_copies(cluster)
        self.shown = self._shown(cluster)
        assert all(self.shown)
        assert cluster.value("SELECT dead FROM outbox.mirrors WHERE target = 'copy.items'::regclass") == 2
        for captures in (cluster.sql(CAPTURES), self.source.sql(CAPTURES)):
            assert [source.partition(".")[2] for source, *_, has_problem in captures if has_problem] == ["items"]

    def _remove_a_payload(self, cluster):
        cluster.sql("SELECT outbox.set_topic('new.four.gone', server => 'second', keep_payload => false), outbox.roll()")
        self.gone = cluster.value("SELECT outbox.enqueue('new.four.gone', 'only in Kafka')")
        cluster.sql("SELECT outbox.roll()")
        removed = "SELECT payload_removed FROM outbox.get_message(%s)"
        wait_until(lambda: cluster.value(removed, [self.gone]), 60, lambda: cluster.sql("TABLE outbox.segments"))

    def _set_protobuf_schemas(self, cluster):
        call = "SELECT outbox.set_schema('new.four.payments', %s, type => %s)"
        (self.protobuf_id,) = {cluster.value(call, [PROTOBUF, kind], user="ops") for kind in ("Paid", "Refunded")}
        cluster.sql(PAYMENT, ['{"amount": 1}', "Paid"], user="app")

    @staticmethod
    def _wait_for_copies(cluster):
        pending = "SELECT count(*) FROM outbox.messages WHERE topic ^@ 'new.four.' AND state <> 'published'"
        wait_until(lambda: not cluster.value(pending), 60, lambda: cluster.log)
        assert cluster.value("SELECT every(outbox.wait_consumed(subscription, '2 min')) FROM outbox.mirrors")

    def _shown(self, cluster):
        return [self.source.sql(CAPTURES), *(sorted(cluster.sql(query), key=repr) for query in SHOWN)]

    def is_all_there(self, cluster):
        assert self._shown(cluster) == self.shown

    def goes_on(self, cluster):
        """The database publishes."""
        self._schema_goes_on(cluster)
        self._encoding_goes_on(cluster)
        self._mirrors_go_on(cluster)
        self._source_goes_on(cluster)
        assert cluster.value("SELECT outbox.get_payload(%s)", [self.gone], user="ops") == b"only in Kafka"
        cluster.sql(GIVEN_ID)
        assert cluster.value("SELECT count(*) FROM outbox.messages WHERE topic = 'new.four.given'") == 1

    def _rows(self, topic):
        return [json.loads(record.value) for record in self.kafka.read_all(PREFIX + topic)]

    def _is_deployed(self, schema):
        assert self._rows(f"{schema}.users") == [{"id": 1, "name": "Ann"}, {"id": 2, "name": "Bo"}]
        assert [self._rows(f"{schema}.{table}") for table in ("carts", "audit", "visits")] == [[{"id": 1}], [], [{"page": "home"}]]

    def _schema_goes_on(self, cluster):
        cluster.psql(DEPLOY.format("mall") + "SELECT outbox.capture('ended', 'new.four.ended'); INSERT INTO ended VALUES (1, '1234')")
        assert cluster.value("SELECT outbox.drain('2 min')")
        self._is_deployed("mall")
        assert self._rows("ended") == [{"id": 1}]

    def _encoding_goes_on(self, cluster):
        cluster.sql(PAYMENT, ['{"reason": "a"}', "Refunded"], user="app")
        cluster.psql("ALTER TABLE invoices ADD note text; INSERT INTO invoices VALUES (2, 200, 'new')")
        self._wait_for_copies(cluster)
        bodies = (b"\0\x08\1", b"\2\2\n\1a")  # the message's index in its file, and its field
        assert [record.value for record in self.kafka.read_all(PREFIX + "payments")] == [framed(self.protobuf_id, b) for b in bodies]
        assert cluster.sql("TABLE copy.invoices ORDER BY id") == [(1, 100, None), (2, 200, "new")]

    def _mirrors_go_on(self, cluster):
        cluster.sql("ALTER TABLE copy.items DROP CONSTRAINT positive")
        cluster.sql("SELECT outbox.resend_record(record_id) FROM outbox.dead_records WHERE subscription = 'copy.items'")
        assert cluster.sql("TABLE copy.items ORDER BY id") == [(1, 10, None), (2, -1, None), (3, -2, None)]
        follow_advice(lambda: cluster.value("SELECT problem FROM outbox.captures WHERE topic = 'new.four.mall.items'"), cluster.sql)
        self._wait_for_copies(cluster)
        assert cluster.sql("TABLE copy.items ORDER BY id") == cluster.sql("TABLE mall.items ORDER BY id")

    def _source_goes_on(self, cluster):
        if cluster is not self.original:  # In a copy, a source is added again.
            cluster.sql("SELECT outbox.add_source('depot')")
        self.source.sql("INSERT INTO depot.items VALUES (4, 40)")
        self.source.wait_empty()
        assert self.source.sql(CAPTURES) == self.shown[0]
        self.source.sql(DEPLOY.format("depot"))
        follow_advice(lambda: self.source.value("SELECT min(problem) FROM outbox.captures"), self.source.sql)
        self.source.wait_empty()
        self._is_deployed("depot")
        newest = {row["id"]: row for row in self._rows("depot.items")}
        assert newest == dict(self.source.sql("SELECT id, to_jsonb(items) FROM depot.items"))
