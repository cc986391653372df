"""For test_upgrade.py: one of each thing that version 0.3 stores and 0.2 does not, and the proof that a later version goes on with it."""

import concurrent.futures
import json

import psycopg
import pytest
from harness import released, wait_until
from harness.registry import framed
from harness.source import Source

from upgrade.sample import SCHEMA_ID, set_schema

TABLES = """
CREATE TABLE customers (id integer PRIMARY KEY, email text NOT NULL UNIQUE, name text, status text, secret text);
CREATE TABLE payments (region text, id integer, amount integer, PRIMARY KEY (region, id)) PARTITION BY LIST (region);
CREATE TABLE payments_east PARTITION OF payments FOR VALUES IN ('east');
CREATE TABLE payments_west PARTITION OF payments FOR VALUES IN ('west');
ALTER TABLE customers OWNER TO app;
INSERT INTO customers SELECT i, i || '@old', 'old', CASE i WHEN 2 THEN 'gone' ELSE 'active' END, 's' FROM generate_series(1, 4) i;
SELECT outbox.capture('customers', 'new.customers', key => '{email}', columns => '{id,name}', condition => $$status = 'active'$$);
SELECT outbox.capture('payments', 'new.payments', format => 'debezium');
"""

CHANGES = """
INSERT INTO customers VALUES (7, 'ann', 'Ann', 'active', 's'), (8, 'bo', 'Bo', 'gone', 's');
UPDATE customers SET secret = 'not among the columns' WHERE id = 7;
UPDATE customers SET name = 'Anna' WHERE id = 7;
UPDATE customers SET status = 'gone' WHERE id = 7;
CREATE TABLE payments_north PARTITION OF payments FOR VALUES IN ('north');
INSERT INTO payments VALUES ('east', 1, 10);
UPDATE payments SET region = 'north';
TRUNCATE payments;
"""

# What the views show of it, without what changes by itself.
SHOWN = [
    "SELECT topic, part, subject, id, type, schema, set_at FROM outbox.schemas",
    "SELECT name, host, dbname FROM outbox.sources",
    "SELECT message_id, topic, key, payload_bytes, headers FROM outbox.messages WHERE topic IN ('new.customers', 'new.avro', 'new.shop')",
    "SELECT outbox.decode(payload_bytes) FROM outbox.messages WHERE topic = 'new.avro'",
]
BACKFILL = "SELECT backfill_rows, backfill_started_at, backfill_finished_at FROM outbox.captures WHERE topic = 'new.customers'"
AVRO = "SELECT outbox.enqueue('new.avro', %s::jsonb, 'k')"
AT_THE_SOURCE = "SELECT outbox.enqueue('new.shop', %s::text, 'k')"
SCHEDULED = "SELECT outbox.enqueue('new.shop', '4', 'k', publish_at => now() + interval '1 day')"


def capture_tables(cluster):
    cluster.psql(TABLES)
    assert [(source, problem) for source, *_, problem in shown_captures(cluster)] == [("customers", None), ("payments", None)]


def shown_captures(cluster):
    columns = "source::text, topic, key, columns, condition, format, problem"
    return cluster.sql(f"SELECT {columns} FROM outbox.captures WHERE topic IN ('new.customers', 'new.payments') ORDER BY 1", user="app")


def records_of(cluster, kafka, topic):
    """Sorted by key, since only the records of one key have an order."""
    assert cluster.value("SELECT outbox.drain('2 min')")
    return sorted(kafka.read_all(topic), key=lambda record: record.key)


def customers(cluster, kafka):
    records = records_of(cluster, kafka, "new.customers")
    return [(record.header("op").decode(), record.key.decode(), record.value and json.loads(record.value)) for record in records]


def change_captured_tables(cluster, kafka, earlier=()):
    """The triggers of capture_tables() keep their topic, key, columns, condition and format. `earlier`: the customers in Kafka so far."""
    cluster.psql(CHANGES)
    ann = [("insert", "ann", {"id": 7, "name": "Ann"}), ("update", "ann", {"id": 7, "name": "Anna"}), ("delete", "ann", None)]
    assert customers(cluster, kafka) == [*earlier, *ann]
    records = records_of(cluster, kafka, "new.payments")
    payments = [(json.loads(record.key)["region"], record.value and json.loads(record.value)["op"]) for record in records]
    assert payments == [(region, op) for region in ("east", "north") for op in ("c", "d", None)]

    # A further call reads the arguments of the old triggers, and keeps what it omits.
    before = shown_captures(cluster)
    cluster.sql("SELECT outbox.capture('customers'), outbox.capture('payments')")
    assert shown_captures(cluster) == before
    cluster.sql("UPDATE customers SET status = 'active' WHERE id = 8")
    assert customers(cluster, kafka) == [*earlier, *ann, ("insert", "bo", {"id": 8, "name": "Bo"})]


def create_topics(kafka):
    for topic in ("new.customers", "new.payments", "new.avro", "new.shop"):
        kafka.create_topic(topic, partitions=1)


def backfill(cluster):
    with cluster.connect(user="app", autocommit=True) as owner:
        owner.execute("CALL outbox.backfill('customers')")


def read(*ids):
    return [("read", f"{n}@old", {"id": n, "name": "old"}) for n in ids]


class StoredBy03:
    """Its topics begin with "new.". The cluster is paused, and has the producer app and the operator ops; `kafka` is its default server.

    `managed`, a cluster without the library, gets a source with the script of `version`.
    """

    pending = 5  # messages that wait in the log: two of the backfill, one with a schema, and two of the source

    def __init__(self, cluster, kafka, managed, version):
        self.original, self.kafka = cluster, kafka
        create_topics(kafka)
        capture_tables(cluster)
        self._interrupt_a_backfill(cluster)
        set_schema(cluster, "new.avro")
        cluster.sql(AVRO, ['{"id": 1}'], user="app")
        self._fetch(cluster, managed, version)
        self.shown, self.backfill = self._shown(cluster), cluster.sql(BACKFILL)
        assert all(self.shown)

    @staticmethod
    def _interrupt_a_backfill(cluster):
        waiting = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE query ^@ 'CALL' AND wait_event = 'transactionid'"
        with concurrent.futures.ThreadPoolExecutor() as thread, cluster.connect() as in_the_way:
            in_the_way.execute("SELECT FROM customers WHERE id = 4 FOR UPDATE")
            call = thread.submit(backfill, cluster)
            # PostgreSQL drops a cancel request that comes together with a lock timeout, after which the backfill waits again.
            wait_until(lambda: not cluster.sql(waiting) and call.done(), 60, "the backfill is cancelled while it waits for the last row")
            assert isinstance(call.exception(), psycopg.errors.QueryCanceled)

    def _fetch(self, cluster, managed, version):
        self.source = Source(managed, script=(released.scripts(version) / "outbox-source.sql").read_text())
        self.fetched = [self.source.value(AT_THE_SOURCE, [n], user="app") for n in "12"]
        self.scheduled = self.source.value(SCHEDULED, user="app")
        self.source.add_to(cluster)
        wait_until(lambda: cluster.value("SELECT count(*) FROM outbox.messages WHERE topic = 'new.shop'") == 2, 60, "they are fetched")

    @staticmethod
    def _shown(cluster):
        return [shown_captures(cluster), *(sorted(cluster.sql(query, user="ops"), key=repr) for query in SHOWN)]

    def is_all_there(self, cluster):
        assert self._shown(cluster) == self.shown
        assert cluster.sql(BACKFILL) == (self.backfill if cluster is self.original else [(None, None, None)])
        assert self.source.sql("SELECT waiting, dead, scheduled FROM outbox.backlog") == [(2, 0, 1)]

    def goes_on(self, cluster):
        """The database publishes."""
        # In a copy, an interrupted backfill begins anew, and a source is added again.
        is_copy = cluster is not self.original
        backfill(cluster)
        change_captured_tables(cluster, self.kafka, read(1, 1, 3, 3, 4) if is_copy else read(1, 3, 4))

        cluster.sql(AVRO, ['{"id": 2}'], user="app")  # The registry is gone.
        with pytest.raises(psycopg.errors.InvalidParameterValue):
            cluster.sql(AVRO, ['{"id": "no number"}'], user="app")
        values = [record.value for record in records_of(cluster, self.kafka, "new.avro")]
        assert values == [framed(SCHEMA_ID, b"\x02"), framed(SCHEMA_ID, b"\x04")]

        later = self.source.value(AT_THE_SOURCE, ["3"], user="app")
        if is_copy:
            cluster.sql("SELECT outbox.add_source('shop')")
        self.source.wait_empty()
        assert self.source.value("SELECT outbox.reschedule(%s, now())", [self.scheduled], user="app")
        self.source.wait_backlog("waiting + dead + scheduled = 0")
        ids = [record.id for record in records_of(cluster, self.kafka, "new.shop")]
        assert ids == [*map(str, (*self.fetched, later, self.scheduled))]
