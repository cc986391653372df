"""What version 0.7 stores, and the proof that a later version goes on with it: a paused topic, withdrawals, a lane, a record format."""

from harness import install_outbox, wait_until

MESSAGES = "SELECT payload, state FROM outbox.messages WHERE state <> 'dead' ORDER BY payload"


class StoredBy07:
    def __init__(self, cluster, kafka, name):
        self.kafka = kafka
        self.paused, self.bulk = (kafka.create_topic(f"{name}.{topic}", partitions=1) for topic in ("paused", "bulk"))
        install_outbox(cluster, kafka)
        cluster.sql("SELECT outbox.set_own_lane(%s)", [self.bulk])
        cluster.sql("""SELECT outbox.set_record_format(%s, 'consistent_random', 'ce_id', '{"ce_source": "/shop"}')""", [self.bulk])
        cluster.sql("SELECT outbox.pause_topic(%s)", [self.paused])
        cluster.sql("SELECT outbox.enqueue(%s, 'parked ' || key, key) FROM unnest('{good, bad}'::text[]) key", [self.paused])
        wait_until(lambda: cluster.value("SELECT count(*) FROM outbox.parked_messages") == 2)
        cluster.sql("SELECT outbox.pause()")
        wait_until(lambda: cluster.value("SELECT every(state = 'paused') FROM outbox.workers WHERE worker IS NOT NULL"))
        cluster.sql("SELECT outbox.enqueue(%s, 'pending ' || key, key) FROM unnest('{good, bad}'::text[]) key", [self.bulk])
        for topic in self.paused, self.bulk:
            assert cluster.value("SELECT outbox.withdraw_all(%s, 'a bad deploy', key => 'bad')", [topic]) == 1
        self.messages = cluster.sql(MESSAGES)

    def goes_on(self, cluster):
        assert cluster.sql(MESSAGES) == self.messages
        assert cluster.sql("SELECT topic FROM outbox.topics WHERE own_lane IS NOT NULL") == [(self.bulk,)]
        cluster.sql("SELECT outbox.resume()")
        new = cluster.value("SELECT outbox.enqueue(%s, 'new', 'good')", [self.bulk])
        records = self.kafka.consume(self.bulk, until=2)
        assert [(record.value, record.header("ce_source")) for record in records] == [(b"pending good", b"/shop"), (b"new", b"/shop")]
        assert records[1].header("ce_id").decode() == str(new)
        assert self.kafka.read_all(self.paused) == []
        cluster.sql("SELECT outbox.resume_topic(%s)", [self.paused])
        assert cluster.value("SELECT outbox.drain('2 min')")
        assert [record.value for record in self.kafka.read_all(self.paused)] == [b"parked good"]
        assert len(self.kafka.read_all(self.bulk)) == 2
        assert cluster.sql("SELECT key, error_code FROM outbox.dead_letters") == [("bad", -1000)] * 2
