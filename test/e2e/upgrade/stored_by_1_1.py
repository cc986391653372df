"""What version 1.1 stores, and the proof that a later version goes on with it.

It has what a dump of sample.py cannot: the lease of a batch that still holds, and what a relay keeps on its own disk about blocked keys.
"""

import psycopg
import pytest
from harness import wait_until
from harness.subscriber import produce

from upgrade.stored_by_1_0 import StoredBy10

HELD_BACK = "SELECT topic, held_back FROM outbox.dead_letters ORDER BY topic"


def lease_batch(shop):
    def waiting():
        return service.sql("SELECT waiting FROM outbox.subscriptions WHERE name = 'batch'")

    service = shop.service
    topic = service.kafka.create_topic(f"{service.topic}.batch", 1)
    produce(service.kafka, topic, ["a1", "a2"], key="a")
    service.call("subscribe_inbox('batch', %s, timeout => '1 day')", topic)
    wait_until(lambda: waiting() == [(2,)], 60, waiting)
    leases = [lease for (lease,) in service.sql("SELECT lease FROM outbox.receive_batch('batch')")]
    assert len(leases) == 2
    shop.shown = shop.show()
    return leases


class StoredBy11(StoredBy10):
    def __init__(self, cluster, kafka, name, source):
        super().__init__(cluster, kafka, name, source)
        self.batches = [(shop.service, lease_batch(shop)) for shop in (self.local, self.managed)]
        self.blocked, self.withdrawn = self.topics = [kafka.create_topic(f"{name}.{topic}", 1) for topic in ("blocked", "withdrawn")]
        for topic in self.topics:
            cluster.sql("SELECT outbox.set_topic(%s, max_message_bytes => 5000)", [topic])
            source.sql("SELECT outbox.enqueue(%s, payload, 'k') FROM unnest(ARRAY[repeat('x', 6000), 'behind']) AS payload", [topic])
        self.wait_held_back(cluster)
        # The withdrawal cannot reach the message that the relay has left at the source.
        cluster.sql("SELECT outbox.pause_topic(%s)", [self.withdrawn])
        assert cluster.value("SELECT outbox.withdraw_all(%s, 'a bad deploy')", [self.withdrawn]) == 0
        wait_until(lambda: cluster.value("SELECT rules_saved FROM outbox.sources"), 60, "the rules are saved")

    def wait_held_back(self, cluster):
        wait_until(lambda: cluster.sql(HELD_BACK) == [(topic, 1) for topic in self.topics], 60, lambda: cluster.sql(HELD_BACK))

    def goes_on(self, cluster):
        super().goes_on(cluster)
        for service, leases in self.batches:
            service.call("complete_batch(%s::text[])", leases)
            assert service.sql("SELECT payload FROM outbox.inbox WHERE subscription = 'batch'") == []
        self.wait_held_back(cluster)
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="a withdrawal has not reached"):
            cluster.sql("SELECT outbox.resume_topic(%s)", [self.withdrawn])
        cluster.sql("SELECT outbox.resume_topic(%s, publish_rest => true)", [self.withdrawn])
        cluster.sql("SELECT outbox.discard(message_id, 'too large') FROM outbox.dead_letters")
        for topic in self.topics:
            assert [record.value for record in self.kafka.consume(topic, until=1)] == [b"behind"]
