"""What the tests of the console begin with."""

from .console import Console
from .install import install_outbox
from .waiting import wait_until

TOO_LARGE = b"x" * 3000


class Stage:
    """A database with outbox, a topic that refuses TOO_LARGE, and the console of an operator."""

    def __init__(self, cluster, database, kafka, closing, *, topic, role):
        self.cluster, self.database, self.kafka, self.role, self._closing = cluster, database, kafka, role, closing
        self.topic = kafka.create_topic(topic, partitions=1, config={"max.message.bytes": 2000})
        install_outbox(cluster, kafka, database, options={"compression.type": "none"})
        self.sql(f"CREATE ROLE {role} LOGIN; SELECT outbox.grant_operator('{role}')")
        self.console = closing(Console(cluster, database, role))

    def console_of_monitor(self):
        self.sql(f"CREATE ROLE {self.role}_monitor LOGIN IN ROLE pg_monitor")
        return self._closing(Console(self.cluster, self.database, f"{self.role}_monitor"))

    def sql(self, query, *params):
        return self.cluster.sql(query, params or None, dbname=self.database)

    def enqueue(self, payload, key=None, headers=None, topic=None):
        query = "SELECT outbox.enqueue(%s, %s::bytea, %s::bytea, %s::jsonb)::text"
        return self.sql(query, topic or self.topic, payload, key, headers)[0][0]

    def enqueue_many(self, count, payload=b"{}", topic=None):
        query = "SELECT outbox.enqueue(%s, %s::bytea)::text FROM generate_series(1, %s::int)"
        return [row[0] for row in self.sql(query, topic or self.topic, payload, count)]

    def dead_ids(self):
        return {row[0] for row in self.sql("SELECT message_id::text FROM outbox.dead_letters")}

    def dead_letter(self, payload=TOO_LARGE, key=None, headers=None):
        message_id = self.enqueue(payload, key, headers)
        wait_until(lambda: message_id in self.dead_ids(), message="the message is a dead letter")
        return message_id
