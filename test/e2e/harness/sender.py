"""A service that sends orders, expects the answers of `pay`, and gets their outcomes in its subscription `s`."""

from .subscriber import produce
from .waiting import wait_until

TAKE = """
SELECT take(concat_ws(' ', headers ->> 'outcome', headers ->> 'error_code', payload), key), outbox.complete(lease)
FROM outbox.receive('s', 10000)
"""


class Sender:
    """Wraps a `Service` on either kind of database. Its role is a subscriber and a producer, and no operator."""

    def __init__(self, service, subscribes=True):
        self.service, self.topic = service, service.topic
        self.acks = service.kafka.create_topic(f"{service.topic}.acks", 1)
        self.operate("grant_producer(%s)", service.role)
        self.set_timeout("1 day")
        self.operate("set_ack_topic(%s)", self.acks)
        if subscribes:
            service.call("subscribe_outcomes('s', %s)", self.topic)

    def operate(self, call, *params):
        return self.service.as_dba(f"SELECT outbox.{call}", params or None)[0][0]

    def set_timeout(self, timeout):
        self.operate("expect_ack(%s, 'pay', %s)", self.topic, timeout)

    def send(self, keys):
        """Returns the message id of each key."""
        return dict(self.service.sql("SELECT key, outbox.enqueue(%s, 'order', key) FROM unnest(%s::text[]) AS key", [self.topic, [*keys]]))

    def answer(self, key, payload="", **headers):
        produce(self.service.kafka, self.acks, [payload], key=str(key), headers={"consumer": "pay", **headers})

    def outcomes(self):
        """Takes what waits, and returns all outcomes so far, by key and in their order."""
        self.service.sql(TAKE)
        return dict(self.service.sql("SELECT key, string_agg(payload, ', ' ORDER BY n) FROM got GROUP BY key"))

    def wait_outcomes(self, **expected):
        wait_until(lambda: self.outcomes() == expected, 30, lambda: f"{self.outcomes()}, missing: {self.missing()}")

    def missing(self, column="state"):
        return dict(self.service.as_dba(f"SELECT key, {column} FROM outbox.missing_acks"))

    def wait_published(self):
        wait_until(lambda: all(self.missing("due_at").values()))

    def let_upkeep_pass(self):
        """Waits for an outcome that arises now, and leaves no trace of it."""
        self.service.call("ack(%s, 'pay')", self.send(["probe"])["probe"])
        wait_until(lambda: "acked" in self.outcomes().get("probe", ""))
        self.service.sql("DELETE FROM got WHERE key = 'probe'")

    def at_publisher(self, call, *params):
        """Makes an operator's call where the messages are published, and returns its warnings."""
        its = self.service
        cluster, dbname = (its.relay, its.relay_dbname) if its.is_at_source else (its.cluster, its.dbname)
        warnings = []
        with cluster.connect(dbname) as session:
            session.add_notice_handler(lambda said: said.severity_nonlocalized == "WARNING" and warnings.append(said.message_primary))
            session.execute(f"SELECT outbox.{call}", params)
        return warnings

    def withdraw(self, keys):
        """Sends these orders to a paused topic, and makes dead letters of them."""
        self.at_publisher("pause_topic(%s)", self.topic)
        ids = self.send(keys)
        wait_until(lambda: self.service.at_reader("SELECT count(*) FROM outbox.parked_messages") == [(len(ids),)])
        self.at_publisher("withdraw_all(%s, 'a bad deploy')", self.topic)
        self.at_publisher("resume_topic(%s)", self.topic)
        return ids
