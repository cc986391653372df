"""A sender of numbered orders, a consumer that pays them, and an operator who runs the statements that outbox advises."""

import json
import re
import socket
import struct

import confluent_kafka

from . import snippets
from .background import InBackground
from .install import install_outbox
from .sizes import size
from .waiting import wait_until

MANY = size(400, 20_000)
PARTITIONS = 4
SCHEMA = """
CREATE TABLE orders (id serial);
CREATE TABLE paid (n bigserial, id integer, key text);
CREATE TABLE broken (key text);
CREATE FUNCTION ship(payload jsonb, key text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  ASSERT NOT EXISTS (SELECT FROM broken WHERE broken.key = ship.key);
  INSERT INTO paid (id, key) VALUES ((payload ->> 'total')::integer, key);
END $$
"""
ORDER = """
WITH new AS (INSERT INTO orders SELECT FROM generate_series(1, %s) RETURNING id)
SELECT count(outbox.enqueue(%s, jsonb_build_object('total', id, 'note', %s::text), %s::text || id %% 50, %s::jsonb)) FROM new
"""


class Incident:
    """The subscription is `shipping`. `said` has the notices and warnings of the operator's last statements."""

    def __init__(self, cluster, kafka, dbname):
        self.cluster, self.kafka, self.dbname, self.said = cluster, kafka, dbname, ""
        self.topic = kafka.create_topic(dbname, PARTITIONS)
        install_outbox(cluster, kafka, dbname)
        self.sql(f"{SCHEMA}; CREATE ROLE {dbname} LOGIN; SELECT outbox.grant_operator('{dbname}')")
        self.sql("SELECT outbox.subscribe('shipping', %s, 'ship', attempts => 1)", [self.topic])

    def sql(self, query, params=None):
        return self.cluster.sql(query, params, self.dbname)

    def value(self, query, params=None):
        return self.cluster.value(query, params, self.dbname)

    def order(self, count=MANY, topic=None, note="", headers=None):
        self.sql(ORDER, [count, topic or self.topic, note, "k", json.dumps(headers or {})])

    def order_wrongly(self, count=MANY):
        self.sql("""SELECT count(outbox.enqueue(%s, '{"total": -1}', 'k' || n %% 50)) FROM generate_series(1, %s) n""", [self.topic, count])

    def traffic(self):
        return InBackground(self.cluster, lambda session: session.execute(ORDER, [2, self.topic, "", "live", "{}"]), 0.01, self.dbname)

    def run(self, statements):
        """As the operator, each in a transaction of its own, with this topic in place of the manual's."""
        said = []
        with self.cluster.connect(self.dbname, self.dbname, autocommit=True) as session:
            session.add_notice_handler(lambda notice: said.append(notice.message_primary))
            for statement in statements.replace("'orders'", f"'{self.topic}'").replace("'odrers'", f"'{self.topic}x'").split(";"):
                session.execute(statement)
        self.said = "\n".join(said)

    def wait(self, query):
        wait_until(lambda: self.value(query), 60, lambda: f"{query}: {self.sql('TABLE outbox.subscriptions')}")

    def follow_the_reason(self, code):
        self.wait(f"SELECT state = 'stopped' AND code = '{code}' FROM outbox.subscriptions")
        self.run("SELECT " + re.search(r"outbox\.\w+\(.*?\)", self.value("SELECT reason FROM outbox.subscriptions"))[0])

    def drain(self):
        assert self.value("SELECT outbox.drain('5 min')")

    def catch_up(self):
        self.drain()
        assert self.value("SELECT outbox.wait_consumed('shipping', '5 min')")

    def assert_each_order_is_paid_once(self, in_order=True):
        self.catch_up()
        lost = self.value("SELECT count(*) FROM (TABLE orders EXCEPT SELECT id FROM paid) AS lost")
        extra = self.value("SELECT count(*) FROM (SELECT id FROM paid EXCEPT ALL TABLE orders) AS extra")
        assert (lost, extra) == (0, 0)
        is_late = "SELECT id < lag(id) OVER (PARTITION BY key ORDER BY n) AS is_late FROM paid"
        assert not (in_order and self.value(f"SELECT bool_or(is_late) FROM ({is_late}) AS paid"))

    def recreate_topic(self, records=(), partitions=PARTITIONS):
        self.kafka.delete_topic(self.topic, wait=True)
        self.kafka.create_topic(self.topic, partitions)
        copy(records, self.kafka)


def recipe(link):
    """The blocks of SQL under a heading of the manual."""
    return snippets.of_page(link.partition("#")[0])[link]


def copy(records, kafka):
    """As MirrorMaker does, which keeps all but the offset."""
    producer = confluent_kafka.Producer({"bootstrap.servers": kafka.bootstrap, "enable.idempotence": True})
    for one in records:
        producer.produce(one.topic, one.value, one.key, partition=one.partition, timestamp=one.timestamp, headers=[*one.headers])
    assert producer.flush(120) == 0


def delete_records(kafka, topic, partition, before):
    """Does what retention does. Debian's confluent-kafka lacks the request DeleteRecords, and Kafka's tool takes seconds."""
    header = struct.pack(">hhih", 21, 1, 0, 0)  # the API, its version, a correlation id, and an empty client id
    request = header + struct.pack(f">ih{len(topic)}siiqi", 1, len(topic), topic.encode(), 1, partition, before, 60_000)
    with socket.create_connection(kafka.bootstrap.split(":")) as broker, broker.makefile("rb") as answers:
        broker.sendall(struct.pack(">i", len(request)) + request)
        answer = answers.read(*struct.unpack(">i", answers.read(4)))
    assert struct.unpack(">qh", answer[-10:]) == (before, 0)
