"""Standbys stall and die, primaries fail over, clones and wrong relays start, all under traffic, in an order that a seed decides.

Kafka ends with exactly the messages of the surviving database. Only a failover to a standby that outbox had stopped waiting for
may leave further ones.
"""

import contextlib
import itertools
import threading

import psycopg
import pytest
from harness import install_outbox, wait_until
from harness.load import drain
from harness.sizes import FULL, seeded, size
from harness.source import WITHOUT_LIBRARY, Source
from harness.standbys import Stall, catch_up, standby_on_slot, wait_streaming
from harness.wire import Wire

pytestmark = pytest.mark.long

SETTINGS = {"wal_sender_timeout": 0, "wal_retrieve_retry_interval": "100ms"}


class Story:
    """The steps that both kinds of database have. Between two steps, outbox waits for `standby`."""

    dbname = "postgres"

    def __init__(self, primary, closing, kafka, topic):
        self.primary, self.closing, self.kafka, self.topic = primary, closing, kafka, topic
        self.dice = seeded(type(self).__name__)
        self.slots = (f"slot_{n}" for n in itertools.count())
        self.commits = 0
        self.excused = set()
        self.sql(primary, "CREATE TABLE orders (message_id uuid)")

    def sql(self, cluster, query, params=None):
        return cluster.sql(query, params, self.dbname)

    def connect(self, cluster):
        return psycopg.connect(host=cluster.host, port=cluster.port, dbname=self.dbname, user="postgres", autocommit=True)

    def order(self, session):
        session.execute("INSERT INTO orders SELECT outbox.enqueue(%s, 'order', 'key')", [self.topic])

    @contextlib.contextmanager
    def traffic(self):
        stopping = threading.Event()

        def write():
            while not stopping.wait(0.05):
                with contextlib.suppress(psycopg.OperationalError), self.connect(self.primary) as session:
                    while not stopping.wait(0.05):
                        self.order(session)
                        self.commits += 1

        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
        finally:
            stopping.set()
            thread.join()

    def go_on(self):
        enough = self.commits + self.dice.randint(5, 20)
        wait_until(lambda: self.commits >= enough)

    def rows(self):
        return {row for (row,) in self.sql(self.primary, "SELECT message_id::text FROM orders")}

    def published(self):
        return {record.id for record in self.kafka.read_all(self.topic)}

    def wait_published(self):
        self.go_on()
        rows = self.rows()
        wait_until(lambda: rows <= self.published(), 90)

    def wait_code(self, code, timeout=30):
        wait_until(lambda: self.code() == code, timeout, self.code)

    def attach_standby(self):
        self.standby = self.closing(standby_on_slot(self.primary, next(self.slots)))
        self.settle()

    def settle(self):
        wait_streaming(self.primary)
        self.wait_published()
        catch_up(self.primary, self.standby)

    def take_over(self):
        self.primary = self.standby
        self.attach_standby()

    def stall_standby(self):
        stall = Stall(self.standby)
        self.go_on()
        stall.end()
        self.settle()

    def kill_standby(self):
        self.standby.kill9()
        self.go_on()
        self.standby.start()
        self.settle()

    def fail_over_to_stalled_standby(self):
        stall = Stall(self.standby)
        self.go_on()
        self.wait_code("waiting_for_standby")
        stall.fail_over(self.primary)
        self.take_over()

    def switch_over(self):
        self.primary.stop()
        self.standby.promote()
        self.take_over()

    def fail_over_to_forgotten_standby(self):
        self.standby.kill9()
        self.wait_code("standby_gone", 90)
        self.wait_published()
        self.primary.crash()
        self.standby.start().promote()
        self.take_over()
        self.excused |= self.published() - self.rows()
        assert self.excused

    def start_clone(self):
        with self.primary.standby({"primary_slot_name": ""}) as clone:
            clone.promote()
            with self.connect(clone) as session:
                self.order(session)
            self.try_clone(clone)
            self.wait_published()
        self.settle()

    def steps(self):
        usual = [self.stall_standby, self.kill_standby, self.fail_over_to_stalled_standby, self.switch_over, self.start_clone]
        return usual + [self.fail_over_to_forgotten_standby] * FULL

    def run(self):
        steps = self.steps() * size(1, 3)
        self.dice.shuffle(steps)
        with self.traffic():
            self.attach_standby()
            for step in steps:
                print(step.__name__)
                step()
        self.drain()
        assert self.published() - self.excused == self.rows()


class WithExtension(Story):
    def __init__(self, primary, closing, kafka, topic):
        install_outbox(primary, kafka)
        super().__init__(primary, closing, kafka, topic)

    def code(self, cluster=None):
        return (cluster or self.primary).value("SELECT code FROM outbox.workers WHERE worker = 1")

    def settle(self):
        wait_until(lambda: self.primary.value("SELECT count(*) FROM outbox._heartbeat"), 60)
        super().settle()

    def try_clone(self, clone):
        wait_until(lambda: self.code(clone) == "other_server")

    def drain(self):
        drain(self.primary)


class WithRelay(Story):
    dbname = "shop"

    def __init__(self, primary, closing, kafka, topic, new_relay, staging):
        self.source, self.new_relay, self.staging = Source(primary), new_relay, staging
        self.wire = closing(Wire(primary))
        self.conninfo = f"{self.source.conninfo} port={self.wire.port}"
        self.relay = new_relay().add(self.source, conninfo=self.conninfo)
        super().__init__(primary, closing, kafka, topic)

    def code(self):
        return self.relay.value("SELECT code FROM outbox.sources")

    def take_over(self):
        self.source.cluster = self.standby
        self.wire.lead_to(self.standby)
        super().take_over()

    def try_clone(self, clone):
        relay = self.new_relay().add(self.source, conninfo=f"{self.source.conninfo} port={clone.port}")
        relay.wait_source("code = 'copy'")

    def start_wrong_relay(self):
        """It stays, and so meets all later steps."""
        self.relay.cluster.stop(self.dice.choice(["fast", "immediate"]))
        self.new_relay(broker=self.staging).add(self.source, conninfo=self.conninfo).wait_source("code = 'other_cluster'")
        self.go_on()
        self.relay.cluster.start()
        self.settle()

    def steps(self):
        return [*super().steps(), self.start_wrong_relay]

    def drain(self):
        self.source.wait_empty()


def test_with_the_extension_kafka_has_exactly_the_messages_of_the_surviving_database(make_cluster, closing, kafka, orders):
    WithExtension(make_cluster(SETTINGS), closing, kafka, orders).run()


def test_with_a_relay_kafka_has_exactly_those_messages_and_another_cluster_none(make_cluster, closing, kafka, orders, new_relay, embedded):
    embedded.create_topic(orders, 1)
    WithRelay(make_cluster(WITHOUT_LIBRARY | SETTINGS), closing, kafka, orders, new_relay, embedded).run()
    assert embedded.read_all(orders) == []
