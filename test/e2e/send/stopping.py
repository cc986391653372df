"""What the tests of pauses and withdrawals share: a database, its topics, and an operator who is no superuser."""

from harness import install_outbox, wait_until


class Operated:
    def __init__(self, cluster, kafka, dbname="postgres", options=None):
        self.cluster, self.kafka, self.dbname = cluster, kafka, dbname
        install_outbox(cluster, kafka, dbname, options=options)
        self.operator = f"operator_of_{dbname}"
        self.sql(f"CREATE ROLE {self.operator} LOGIN; SELECT outbox.grant_operator('{self.operator}')")
        # What is older than the start of the launcher counts as doubtful.
        cluster.wait_worker(dbname)

    def sql(self, query, params=None):
        return self.cluster.sql(query, params, self.dbname)

    def value(self, query, params=None):
        return self.cluster.value(query, params, self.dbname)

    def call(self, call, *params):
        """Calls a function of outbox as the operator. Returns its result, and keeps its warnings in `warnings`."""
        self.warnings = []
        with self.cluster.connect(self.dbname, self.operator, autocommit=True) as session:
            session.add_notice_handler(lambda said: said.severity_nonlocalized == "WARNING" and self.warnings.append(said.message_primary))
            return session.execute(f"SELECT outbox.{call}", params or None).fetchone()[0]

    def enqueue(self, topic, numbers, keys=10):
        """The payloads are the numbers of a range. Returns the message ids."""
        query = "SELECT outbox.enqueue(%s, n::text, (n %% %s)::text) FROM generate_series(%s::int, %s::int) n"
        return [message_id for (message_id,) in self.sql(query, [topic, keys, numbers[0], numbers[-1]])]

    def wait(self, query, params=None):
        wait_until(lambda: self.value(query, params), 60, lambda: f"{query}: {self.sql('TABLE outbox.workers')}")

    def wait_state(self, state):
        self.wait("SELECT every(state = %s) FROM outbox.workers WHERE worker IS NOT NULL", [state])

    def pause_topic(self, pattern):
        self.call("pause_topic(%s)", pattern)
        self.wait("SELECT paused_since IS NOT NULL FROM outbox.topics WHERE topic = %s", [pattern])

    def wait_parked(self, count):
        self.wait("SELECT count(*) = %s FROM outbox.parked_messages", [count])

    def drain(self):
        assert self.value("SELECT outbox.drain('5 min')")

    def numbers(self, topic):
        """The payloads in Kafka, after a check that those of each key ascend."""
        records = self.kafka.read_all(topic)
        last = {}
        for record in records:
            assert int(record.value) > last.get(record.key, -1), f"{record} is out of order or repeated"
            last[record.key] = int(record.value)
        return sorted(int(record.value) for record in records)
