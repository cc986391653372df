"""What version 0.8 stores, and the proof that a later version goes on with it: an inbox, its leases, missing answers and waivers."""

from harness import wait_until
from harness.inbox import Service

INBOX = {"a1": "dead", "a2": "held", "b1": "failed", "c1": "leased", "d1": "snoozed", "e1": "leased", "f1": "waiting"}
MISSING = "SELECT key, state, error_code, called_at IS NOT NULL FROM outbox.missing_acks ORDER BY key"
SHOWN = [
    "SELECT record_id, payload, state, attempts, error_code, last_error, waits_behind FROM outbox.inbox ORDER BY payload",
    "SELECT name, ordering, inbox_limit, ack_topic, consumer_group, waiting, held, dead FROM outbox.subscriptions WHERE name = 's'",
    "SELECT outcome, discard_reason FROM outbox.settled_dead_records",
    "SELECT message_id, key, consumer, waived_at, waived_by, reason FROM outbox.waived_acks",
    MISSING,
]
CALLS = """
CREATE TABLE calls (n serial, key text, what text);
CREATE FUNCTION compensate(key text, state text) RETURNS void LANGUAGE sql AS 'INSERT INTO calls (key, what) VALUES (key, state)';
CREATE FUNCTION acked(key text, late boolean) RETURNS void LANGUAGE sql AS $$
  INSERT INTO calls (key, what) VALUES (key, CASE WHEN late THEN 'acked late' ELSE 'acked' END)
$$"""


class StoredBy08:
    def __init__(self, cluster, kafka, name):
        self.kafka = kafka
        self.orders, self.answers = (kafka.create_topic(f"{name}.{topic}", partitions=1) for topic in ("orders", "answers"))
        self.service = Service(cluster, kafka, name)
        self.fill_inbox()
        self.miss_answers(cluster)
        self.shown = [cluster.sql(query) for query in SHOWN]

    def fill_inbox(self):
        service = self.service
        service.as_dba("SELECT outbox.grant_producer(%s)", [service.role])
        service.subscribe()
        service.call("set_subscription('s', inbox_limit => 500, ack_topic => %s, report_offsets => true)", self.answers)
        service.send("a1 a2 b1 c1 d1 e1 g1 h1")
        self.leases = service.receive()
        service.call("complete(%s)", self.leases["g1"])
        for word in "a1", "h1":
            service.call("fail(%s, 'no such account', retry => false, error_code => %s)", self.leases[word], word)
        service.call("discard_records('s', 'a test', error_code => 'h1')")
        service.call("fail(%s, 'busy')", self.leases["b1"])
        service.call("snooze(%s, '1 day')", self.leases["d1"])
        service.send("f1")
        assert service.states() == INBOX

    def miss_answers(self, cluster):
        cluster.sql(CALLS)
        cluster.sql("SELECT outbox.on_ack(%(t)s, 'acked'), outbox.on_missing_ack(%(t)s, 'compensate')", {"t": self.orders})
        cluster.sql("""SELECT outbox.expect_ack(%s, 'slow', '1 ms', '[{"to": "slow"}, {"to": "both"}]')""", [self.orders])
        cluster.sql("""SELECT outbox.expect_ack(%s, 'patient', '1 day', '{"to": "patient"}')""", [self.orders])
        self.consumers = {"late": "slow", "failed": "patient", "waived": "patient", "waiting": "patient"}
        self.ids = {key: self.order(cluster, key, consumer) for key, consumer in self.consumers.items()}
        assert cluster.value("SELECT outbox.drain('2 min')")
        assert cluster.value("SELECT outbox.nack(%s, 'patient', 'E42')", [self.ids["failed"]])
        assert cluster.value("SELECT outbox.waive_ack(%s, 'patient', 'by hand')", [self.ids["waived"]])
        missing = [("failed", "failed", "E42", True), ("late", "late", None, True), ("waiting", "waiting", None, False)]
        wait_until(lambda: cluster.sql(MISSING) == missing, 60, lambda: cluster.sql(MISSING))

    def order(self, cluster, key, consumer):
        return cluster.value("SELECT outbox.enqueue(%s, 'x', %s, jsonb_build_object('to', %s::text))", [self.orders, key, consumer])

    def goes_on(self, cluster):
        self.service.cluster = cluster
        assert [cluster.sql(query) for query in SHOWN] == self.shown
        self.inbox_goes_on()
        self.answers_go_on(cluster)

    def inbox_goes_on(self):
        service = self.service
        # The workers of the earlier version still hold their leases.
        service.call("complete(%s)", self.leases["c1"])
        assert service.call("snooze(%s, '0')", self.leases["d1"])
        assert service.call("fail(%s, 'again')", self.leases["e1"])
        service.sql("SELECT outbox.retry_record(record_id) FROM outbox.inbox WHERE state = 'failed'")
        assert service.call("resend_records('s')") == 1
        service.send("g1 a3")  # g1 has acted before.
        done = []

        def work():
            for word, lease in service.receive().items():
                service.call("complete(%s)", lease)
                done.append(word)
            return not service.states()

        wait_until(work, 60, service.states)
        assert sorted(done, key=lambda word: word[0]) == ["a1", "a2", "a3", "b1", "d1", "e1", "f1"]
        assert service.as_dba("SELECT outbox.drain('2 min')") == [(True,)]
        answered = {record.key.decode() for record in self.kafka.read_all(self.answers)}
        assert answered == {*done, "c1", "g1", "failed:a1", "failed:h1"}

    def answers_go_on(self, cluster):
        self.consumers["new"], self.ids["new"] = "slow", self.order(cluster, "new", "slow")
        wait_until(lambda: ("new", "late", None, True) in cluster.sql(MISSING), 60, lambda: cluster.sql(MISSING))
        for key, consumer in self.consumers.items():
            assert cluster.value("SELECT outbox.ack(%s, %s)", [self.ids[key], consumer])
        assert cluster.sql(MISSING) == []
        assert dict(cluster.sql("SELECT key, array_agg(what ORDER BY n) FROM calls GROUP BY key")) == {
            "late": ["late", "acked late"],
            "failed": ["failed", "acked late"],
            "waived": ["acked late"],
            "waiting": ["acked"],
            "new": ["late", "acked late"],
        }
