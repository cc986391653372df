"""A service with the subscription `s`, whose role is a subscriber and nothing more."""

import confluent_kafka
from psycopg.rows import namedtuple_row

from .install import install_outbox
from .waiting import wait_until

# take() is the work, for a function and for programs. It fails for the payloads in `bad`.
SCHEMA = """
CREATE TABLE got (n bigserial, key text, payload text);
CREATE TABLE bad (payload text PRIMARY KEY);
CREATE FUNCTION take(payload text, key text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO got (key, payload) VALUES (key, payload);
  IF EXISTS (SELECT FROM bad WHERE bad.payload = take.payload) THEN
    RAISE 'cannot take %', payload;
  END IF;
END $$
"""


class Service:
    def __init__(self, cluster, kafka, name, dbname="postgres", partitions=1):
        self.cluster, self.kafka, self.role, self.dbname = cluster, kafka, name, dbname
        self.topic = kafka.create_topic(name, partitions)
        self._producer = confluent_kafka.Producer({"bootstrap.servers": kafka.bootstrap, "enable.idempotence": True})
        self._producer.list_topics(self.topic, timeout=60)
        install_outbox(cluster, kafka, dbname)
        self.as_dba(f"CREATE ROLE {name} LOGIN; GRANT CREATE ON SCHEMA public TO {name}; SELECT outbox.grant_subscriber('{name}')")
        self.sql(SCHEMA)

    def connect(self, autocommit=False):
        return self.cluster.connect(self.dbname, self.role, autocommit, row_factory=namedtuple_row)

    def as_dba(self, query, params=None):
        return self.cluster.sql(query, params, self.dbname)

    def sql(self, query, params=None):
        return self.cluster.sql(query, params, self.dbname, user=self.role)

    def call(self, call, *params):
        return self.sql(f"SELECT outbox.{call}", params or None)[0][0]

    def subscribe(self, function=None, options="backoff => '1 day', backoff_cap => '1 day', timeout => '1 day'"):
        self.call(f"subscribe('s', %s, '{function}', {options})" if function else f"subscribe_inbox('s', %s, {options})", self.topic)

    def produce(self, records):
        """Each is (key, payload), and the payload is its id, too."""
        for key, payload in records:
            self._producer.produce(self.topic, payload, key, headers={"id": payload})
        assert self._producer.flush(120) == 0

    def send(self, words):
        """Payloads such as "a1 a2 -3", whose first letter is their key, or "-" for none. Waits until they are read."""
        read = "consumed + deduplicated + waiting + dead"
        before = self.shown(read)
        self.produce((word[0].strip("-") or None, word) for word in words.split())
        self.wait(f"{read} >= {before + len(words.split())}")

    def receive(self, most=10, session=None):
        """The leases, by payload."""
        query = "SELECT payload, lease FROM outbox.receive('s', %s)"
        return dict(session.execute(query, [most]).fetchall() if session else self.sql(query, [most]))

    def shown(self, columns="to_jsonb(s)"):
        return self.sql(f"SELECT {columns} FROM outbox.subscriptions s WHERE name = 's'")[0][0]

    def wait(self, condition):
        wait_until(lambda: self.shown(condition), 30, lambda: f"{condition}: {self.shown()}")

    def states(self):
        return dict(self.sql("SELECT payload, state FROM outbox.inbox"))

    def got(self):
        return [payload for (payload,) in self.sql("SELECT payload FROM got ORDER BY n")]

    def wait_alerts(self, *codes):
        told = "SELECT code FROM outbox.alerts WHERE told_at IS NOT NULL AND ended_at IS NULL ORDER BY 1"
        wait_until(lambda: self.as_dba(told) == [(code,) for code in codes], 30, lambda: self.as_dba("TABLE outbox.alerts"))
