"""A service with the subscription `s`, whose role is a subscriber and nothing more."""

import confluent_kafka
import pytest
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


def on_both_kinds(*marks, extension=()):
    """Runs a test that has the fixture `service` with the extension, and with the script and a relay.

    `marks` are for the latter, and `extension` has those for the former.
    """
    kinds = [pytest.param("extension", marks=extension), pytest.param("source", marks=marks)]
    return pytest.mark.parametrize("service", kinds, indirect=True)


class Service:
    is_at_source = False

    def __init__(self, cluster, kafka, name, dbname="postgres", partitions=1):
        self.cluster, self.kafka, self.role, self.dbname = cluster, kafka, name, dbname
        self.topic = kafka.create_topic(name, partitions)
        self._producer = confluent_kafka.Producer({"bootstrap.servers": kafka.bootstrap, "enable.idempotence": True})
        self._producer.list_topics(self.topic, timeout=60)
        self.produced = 0
        self._install()
        self._create_role()

    def _create_role(self):
        name = self.role
        self.as_dba(f"CREATE ROLE {name} LOGIN; GRANT CREATE ON SCHEMA public TO {name}; SELECT outbox.grant_subscriber('{name}')")
        self.sql(SCHEMA)

    def _install(self):
        install_outbox(self.cluster, self.kafka, self.dbname)

    def at_reader(self, query, params=None):
        """Runs in the database that reads Kafka, and so has the alerts."""
        return self.as_dba(query, params)

    def allow_data_loss(self):
        self.as_dba(f"ALTER DATABASE {self.dbname} SET outbox.allow_data_loss = on")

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

    def produce(self, records, headers=None, **options):
        """Each is (key, payload), and the payload is its id, too."""
        for key, payload in records:
            self._producer.produce(self.topic, payload, key, headers={"id": payload} | (headers or {}), **options)
            self.produced += 1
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

    def finish(self, count):
        """Takes the next records in batches, and returns their payloads in the order in which they have come."""
        query = "SELECT payload, take(payload, key), outbox.complete(lease) FROM outbox.receive_batch('s', %s, '1 s')"
        payloads = []
        while len(payloads) < count:
            rows = wait_until(lambda: self.sql(query, [min(count - len(payloads), 500)]), 30, self.shown)
            payloads += [row[0] for row in rows]
        return payloads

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
        wait_until(lambda: self.at_reader(told) == [(code,) for code in codes], 30, lambda: self.at_reader("TABLE outbox.alerts"))


class ServiceAtSource(Service):
    """Its database is a `Source`, which may read the topics that begin with the service's name."""

    is_at_source = True

    def __init__(self, source, relay, kafka, name, relay_dbname="postgres", partitions=1, conninfo=None):
        self.source, self.relay, self.relay_dbname, self._first_conninfo = source, relay, relay_dbname, conninfo
        super().__init__(source.cluster, kafka, name, source.dbname, partitions)

    def _install(self):
        self.use_relay(self.relay, self.relay_dbname, self._first_conninfo)

    def use_relay(self, relay, dbname="postgres", conninfo=None):
        self.relay, self.relay_dbname = relay, dbname
        if not relay.value("SELECT count(*) FROM pg_foreign_server", dbname=dbname):
            install_outbox(relay, self.kafka, dbname)
        self.source.add_to(relay, dbname, conninfo)
        self.at_reader("SELECT outbox.allow_reading(%s, %s)", [self.source.dbname, [f"{self.topic}*"]])

    def at_reader(self, query, params=None):
        return self.relay.sql(query, params, self.relay_dbname)

    def allow_data_loss(self):
        self.source.sql("SELECT outbox.allow_data_loss(true)")
