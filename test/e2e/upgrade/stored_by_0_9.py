"""What version 0.9 stores, and the proof that a later version goes on with it.

A relay has saved rules and the topics that its source may read. The source has an inbox and expected answers. The relay's own database
has the same, so that the extension and the script are held to the same results.
"""

from harness import wait_until
from harness.inbox import Service, ServiceAtSource
from harness.relay import Relay
from harness.sender import Sender

INBOX = {"a1": "dead", "a2": "held", "b1": "leased", "c1": "waiting"}
OF_SERVICE = [
    "SELECT record_id, subscription, key, payload, headers, state, attempts, error_code, lease FROM outbox.inbox ORDER BY record_id",
    "SELECT name, topic, consumer, gets_outcomes, ack_topic FROM outbox.subscriptions ORDER BY name",
    "SELECT message_id, key, consumer, state, error_code FROM outbox.missing_acks ORDER BY key",
    "SELECT due_at FROM outbox.missing_acks WHERE state = 'waiting'",
    "SELECT message_id, key, consumer, waived_at, reason FROM outbox.waived_acks",
]
RULES = "SELECT topic, attempts, partitioner, headers, pause FROM outbox.topics WHERE topic LIKE '%.ruled'"
MAY_READ = "SELECT name, may_read FROM outbox.sources"


class Shop:
    """A service whose subscription `s` gets outcomes, and whose subscription `work` belongs to the consumer `billing`."""

    def __init__(self, service):
        self.service, self.sender = service, Sender(service)
        self.work, self.answers = (service.kafka.create_topic(f"{service.topic}.{topic}", 1) for topic in ("work", "answers"))
        self.fill_inbox()
        self.miss_answers()
        self.shown = self.show()

    def show(self):
        return [self.service.as_dba(query) for query in OF_SERVICE]

    def states(self):
        return dict(self.service.sql("SELECT payload, state FROM outbox.inbox WHERE subscription = 'work'"))

    def send(self, words):
        for word in words.split():
            self.service.sql("SELECT outbox.enqueue(%s, %s, %s)", [self.work, word, word[0]])
        wait_until(lambda: set(words.split()) <= set(self.states()), 60, self.states)

    def receive(self):
        return dict(self.service.sql("SELECT payload, lease FROM outbox.receive('billing', 10)"))

    def fill_inbox(self):
        service = self.service
        service.call("subscribe_inbox('work', %s, timeout => '1 day')", self.work)
        service.call("set_subscription('work', ack_topic => %s)", self.answers)
        service.call("set_consumer('work', 'billing')")
        self.send("a1 a2 b1")
        self.leases = self.receive()
        service.call("fail(%s, 'no such account', retry => false)", self.leases["a1"])
        assert service.call("extend_lease(%s, '2 days')", self.leases["b1"])
        self.send("c1")
        assert self.states() == INBOX

    def miss_answers(self):
        """The outcomes stay in the inbox."""
        self.ids = self.sender.send(["acked", "failed", "waived", "waiting"])
        self.sender.wait_published()
        self.sender.answer(self.ids["acked"], "1")
        self.sender.answer(f"failed:{self.ids['failed']}", error_code="E42")
        assert self.sender.operate("waive_ack(%s, 'pay', 'by hand')", self.ids["waived"])
        self.service.wait("waiting = 2")
        assert self.sender.missing() == {"failed": "failed", "waiting": "waiting"}

    def goes_on(self):
        for now, before in zip(self.show(), self.shown, strict=True):
            assert now == before, (now, before)
        self.inbox_goes_on()
        self.answers_go_on()

    def inbox_goes_on(self):
        self.service.call("complete(%s)", self.leases["b1"])  # The worker of the earlier version still holds its lease.
        assert self.service.call("resend_records('work')") == 1
        self.send("a3")
        done = []

        def work():
            for word, lease in self.receive().items():
                self.service.call("complete(%s)", lease)
                done.append(word)
            return not self.states()

        wait_until(work, 60, self.states)
        assert sorted(done, key=lambda word: word[0]) == ["a1", "a2", "a3", "c1"]
        # Five records are acknowledged, and one of them has failed before.
        answers = self.service.kafka.consume(self.answers, until=lambda records: len({record.key for record in records}) == 6)
        assert {record.header("consumer") for record in answers} == {b"billing"}

    def answers_go_on(self):
        for key in "failed", "waived", "waiting":
            self.sender.answer(self.ids[key], "2")
        outcomes = {"acked": "acked 1", "failed": "failed E42, acked_late 2", "waived": "acked_late 2", "waiting": "acked 2"}
        self.sender.wait_outcomes(**outcomes)
        assert self.sender.missing() == {}


class StoredBy09:
    def __init__(self, cluster, kafka, name, source):
        self.kafka, self.source = kafka, source
        self.roles = [f"{name}_local"]
        self.local = Shop(Service(cluster, kafka, self.roles[0]))
        self.managed = Shop(ServiceAtSource(source, cluster, kafka, f"{name}_managed"))
        self.ruled = kafka.create_topic(f"{name}.ruled", 1)
        cluster.sql("SELECT outbox.keep_rules_in(%s)", [source.dbname])
        cluster.sql("SELECT outbox.set_topic(%(t)s, attempts => 3), outbox.pause_topic(%(t)s)", {"t": self.ruled})
        cluster.sql("""SELECT outbox.set_record_format(%s, 'consistent_random', headers => '{"team": "é"}')""", [self.ruled])
        wait_until(lambda: cluster.value("SELECT rules_saved FROM outbox.sources"), 60, "the rules are saved")
        source.sql("SELECT outbox.enqueue(%s, 'paused')", [self.ruled])
        wait_until(lambda: cluster.value("SELECT count(*) FROM outbox.parked_messages"), 60, "the message is parked")
        self.rules, self.may_read = cluster.sql(RULES), cluster.sql(MAY_READ)

    def a_new_relay_loads_the_rules(self, cluster):
        """It runs beside the released relay, and so finds the rules as that one has saved them."""
        Relay(cluster, self.kafka).add(self.source, keeps_rules=True).wait_saved()
        assert cluster.sql(RULES) == self.rules
        cluster.stop()

    def goes_on(self, cluster):
        self.local.service.cluster = self.managed.service.relay = cluster
        assert (cluster.sql(RULES), cluster.sql(MAY_READ)) == (self.rules, self.may_read)
        cluster.sql("SELECT outbox.add_source(%s)", [self.source.dbname])  # A restored relay waits for this call.
        self.local.goes_on()
        self.managed.goes_on()
        assert self.kafka.read_all(self.ruled) == []
        cluster.sql("SELECT outbox.resume_topic(%s)", [self.ruled])
        assert self.kafka.consume(self.ruled, until=1)[0].header("team") == "é".encode()
        wait_until(lambda: cluster.value("SELECT rules_saved FROM outbox.sources"), 60, "the rules are saved")
