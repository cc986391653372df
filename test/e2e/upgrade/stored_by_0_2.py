"""For test_upgrade.py: one of each thing that version 0.2 stores and 0.1 does not, and the proof that a later version goes on with it."""

import hmac

from harness import wait_until
from harness.subscriber import ARGUMENTS, produce

ALERT_CODES = """dead_letters topic_refusing pending_age worker_missing worker_unconfigured awaiting_adoption worker_backing_off
    log_not_cleaned backlog_limit webhook_failing dead_records subscription_stopped subscription_failing ack_late"""

APPLICATION = f"""
CREATE TABLE done (n serial, what text, role name DEFAULT current_user);
CREATE TABLE refused AS SELECT 'x' AS payload;
GRANT ALL ON done, done_n_seq, refused TO PUBLIC;
CREATE FUNCTION ship({ARGUMENTS}) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF convert_from($5, 'UTF8') IN (TABLE refused) THEN RAISE check_violation; END IF;
  INSERT INTO done (what) VALUES (convert_from($5, 'UTF8'));
END $$;
CREATE FUNCTION mark_paid(message_id uuid, consumer text, result jsonb) RETURNS void LANGUAGE sql
AS $$ INSERT INTO done (what) VALUES (result ->> 'order') $$;
"""
DONE = "SELECT coalesce(string_agg(what, '' ORDER BY n), '') FROM done"

# What the views show of it, without what changes by itself.
SHOWN = [
    "TABLE outbox.scheduled_messages",
    """SELECT name, topic, function, role, position, consumed, dead, attempts, backoff, batch_size, timeout
       FROM outbox.subscriptions WHERE topic IN ('new.paid', 'new.acks')""",
    "SELECT * FROM outbox.dead_records WHERE topic = 'new.paid'",
    "TABLE outbox.settled_dead_records",
    'SELECT topic, "group" FROM outbox.consumer_groups',
    "SELECT topic, consumer, timeout, on_ack FROM outbox.expected_acks",
    """SELECT m.payload, m.state, to_jsonb(d) - 'due_at', date_trunc('hour', d.due_at - m.enqueued_at)
       FROM outbox.messages m, outbox.deliveries(m.message_id) d WHERE m.topic = 'new.orders'""",
    "SELECT id, code, subject, since FROM outbox.alerts WHERE code = 'dead_records' AND subject = 'shipping'",
    f"SELECT * FROM outbox.alert_rules WHERE code IN {tuple(ALERT_CODES.split())}",
    "SELECT name, format, waiting > 0 FROM outbox.webhooks",
]
LATER = "SELECT outbox.enqueue('new.later', 'later', 'k', '{\"h\": \"v\"}', now() + interval '1 day', 'once')"
ACK = "SELECT outbox.ack(%s, 'payment', '{\"order\": 1}')"


class StoredBy02:
    """Its topics begin with "new.". The cluster has the producer app and the operator ops; `kafka` is its default server."""

    pending = 0  # messages that wait in the log

    def __init__(self, cluster, kafka, receiver):
        self.kafka, self.receiver = kafka, receiver
        for topic in ("new.paid", "new.acks", "new.orders", "new.later"):
            kafka.create_topic(topic, partitions=1)
        cluster.psql(APPLICATION)
        receiver.status = 503
        cluster.sql("SELECT outbox.set_webhook('ops', %s, secret => 's'), outbox.set_alert('ack_late', after => '1 h')", [receiver.url])
        self.scheduled = cluster.value(LATER, user="app")
        assert cluster.value("SELECT outbox.consume_once('c', '1')", user="app")
        self._acknowledge(cluster)
        self._subscribe(cluster)
        self.shown = self._shown(cluster)
        assert all(self.shown)

    def _acknowledge(self, cluster):
        cluster.sql("SELECT outbox.expect_ack('new.orders', 'payment', '1 day'), outbox.watch_group('new.orders', 'mailer')", user="ops")
        cluster.sql("SELECT outbox.on_ack('new.orders', 'mark_paid'), outbox.set_ack_topic('new.acks')", user="ops")
        self.acked, self.awaited = (cluster.value("SELECT outbox.enqueue('new.orders', %s)", [n], user="app") for n in "12")
        assert cluster.value("SELECT outbox.wait_published(%s, '2 min')", [self.awaited])
        assert cluster.value(ACK, [self.acked], user="app")

    def _subscribe(self, cluster):
        produce(self.kafka, "new.paid", "a", headers={"id": "1"})
        produce(self.kafka, "new.paid", "xxb")
        cluster.sql("SELECT outbox.subscribe('shipping', 'new.paid', 'ship', attempts => 1, batch_size => 7)", user="ops")
        wait_until(lambda: cluster.value(DONE) == "1ab")
        wait_until(lambda: cluster.value("SELECT count(lag) = 2 FROM outbox.subscriptions"), message="both have positions")
        cluster.sql("SELECT outbox.discard_record(record_id, 'twice') FROM outbox.dead_records WHERE \"offset\" = 1", user="ops")
        wait_until(lambda: cluster.value("SELECT told_at FROM outbox.alerts WHERE code = 'dead_records'"), message="the alert is told")

    @staticmethod
    def _shown(cluster):
        return [sorted(cluster.sql(query, user="ops"), key=repr) for query in SHOWN]

    def is_all_there(self, cluster):
        assert self._shown(cluster) == self.shown

    def goes_on(self, cluster):
        """The database publishes."""
        self.receiver.posts.clear()
        self.receiver.status = 200
        assert cluster.value(LATER, user="app") == self.scheduled
        assert not cluster.value("SELECT outbox.consume_once('c', '1')", user="app")
        assert cluster.value("SELECT outbox.reschedule(%s, now())", [self.scheduled], user="app")
        (record,) = self.kafka.consume("new.later", until=1)
        assert (record.id, record.key, record.value, record.header("h")) == (str(self.scheduled), b"k", b"later", b"v")

        produce(self.kafka, "new.paid", "a", headers={"id": "1"})
        produce(self.kafka, "new.paid", "c")
        wait_until(lambda: cluster.value(DONE) == "1abc", message=lambda: (cluster.value(DONE), cluster.sql("TABLE outbox.subscriptions")))
        cluster.sql("TRUNCATE refused")
        cluster.sql("SELECT outbox.resend_record(record_id) FROM outbox.dead_records WHERE topic = 'new.paid'", user="ops")
        assert not cluster.value(ACK, [self.acked], user="app")
        produce(self.kafka, "new.acks", ['{"order": 2}'], key=str(self.awaited), headers={"consumer": "payment"})
        wait_until(lambda: cluster.value(DONE) == "1abcx2", message=lambda: cluster.value(DONE))
        assert cluster.sql("SELECT DISTINCT role FROM done") == [("ops",)]

        # The events that have waited come in order, without the rest of their back-off.
        cluster.sql("UPDATE outbox._webhook_event SET next_attempt_at = now()")

        def posts():
            return [post for post in self.receiver.posts if (post.json["code"], post.json["subject"]) == ("dead_records", "shipping")]

        wait_until(lambda: posts() and posts()[-1].json["status"] == "over", 60, lambda: self.receiver.posts)
        assert len({post.json["id"] for post in posts()}) == 1 < len(posts())
        assert all(post.headers["X-Outbox-Signature"] == "sha256=" + hmac.digest(b"s", post.body, "sha256").hex() for post in posts())
