"""A database that subscribes to a topic and keeps a row for each call of its function."""

import confluent_kafka

from .install import install_outbox
from .waiting import wait_until

ARGUMENTS = 'topic text, partition integer, "offset" bigint, key bytea, payload bytea, headers jsonb, "timestamp" timestamptz'


def produce(kafka, topic, values, options=None, **more):
    producer = confluent_kafka.Producer({"bootstrap.servers": kafka.bootstrap, "enable.idempotence": True, **(options or {})})
    producer.list_topics(topic, timeout=60)
    for value in values:
        producer.produce(topic, value if value is None or isinstance(value, bytes) else str(value), **more)
    assert producer.flush(120) == 0


class Subscriber:
    """The subscription is `s`, its function `take`, and its table `got`."""

    def __init__(self, cluster, kafka, topic):
        self.cluster, self.kafka, self.topic = cluster, kafka, topic
        install_outbox(cluster, kafka)
        cluster.sql(f"CREATE TABLE got ({ARGUMENTS}, n bigserial, role name DEFAULT current_user, xid xid8 DEFAULT pg_current_xact_id())")
        self.define()

    def define(self, more=""):
        """`more`: PL/pgSQL that runs after the INSERT."""
        body = f"BEGIN INSERT INTO got VALUES ($1, $2, $3, $4, $5, $6, $7); {more} END"
        self.cluster.sql(f"CREATE OR REPLACE FUNCTION take({ARGUMENTS}) RETURNS void LANGUAGE plpgsql AS $f$ {body} $f$")

    def subscribe(self, options="", **connection):
        self.cluster.sql(f"SELECT outbox.subscribe('s', %s, 'take' {options and ', ' + options})", [self.topic], **connection)

    def produce(self, values, partition=0, **more):
        produce(self.kafka, self.topic, values, partition=partition, **more)

    def shown(self, column="to_jsonb(s)"):
        return self.cluster.value(f"SELECT {column} FROM outbox.subscriptions s WHERE name = 's'")

    def wait(self, condition):
        wait_until(lambda: self.shown(condition), 10, lambda: f"{condition}: {self.shown()}")

    def got(self):
        return self.cluster.value("SELECT coalesce(string_agg(encode(payload, 'escape'), '' ORDER BY n), '') FROM got")

    def wait_got(self, payloads):
        """Payloads of one character each, as one string."""
        self.wait(f"consumed >= {len(payloads)}")
        assert self.got() == payloads

    def wait_alerts(self, *codes):
        told = "SELECT ARRAY(SELECT code FROM outbox.alerts WHERE told_at IS NOT NULL AND ended_at IS NULL ORDER BY 1)"
        wait_until(lambda: self.cluster.value(told) == [*codes], 10, lambda: self.cluster.sql("TABLE outbox.alerts"))
