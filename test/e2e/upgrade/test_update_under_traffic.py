"""A database of the last release is updated while applications use it. No call fails, and nothing is lost.

Only the restart ends their connections, and they connect again.
"""

import contextlib
import json
import threading

import psycopg
import pytest
from harness import install_outbox, released, wait_until
from harness.load import SERVER_GONE, Load, check, drain

from upgrade.updating import BY_HAND, VERSION, update_by_hand, wait_updated, with_present_library

pytestmark = [pytest.mark.timeout(1800), pytest.mark.long]  # the release may have to be compiled

SHOP = """
CREATE ROLE app LOGIN; CREATE ROLE billing LOGIN;
SELECT outbox.grant_producer('app'), outbox.grant_subscriber('billing');
CREATE TABLE reminders (message_id uuid PRIMARY KEY, fate text);
CREATE TABLE stock (id integer PRIMARY KEY, version integer);
CREATE TABLE worked (message_id text);
CREATE TABLE called (message_id text);
CREATE FUNCTION take(message_id text) RETURNS void LANGUAGE sql AS 'INSERT INTO called VALUES (message_id)';
ALTER TABLE stock OWNER TO app;
GRANT ALL ON reminders, worked, called TO app, billing;
"""
# The restart may come between receive and complete, and that lease must end soon.
SUBSCRIBE = """SELECT outbox.subscribe('function', %(topic)s, 'take'),
                      outbox.subscribe_inbox('worker', %(topic)s, attempts => 1000, backoff_cap => '1 s', timeout => '3 s')"""
SCHEDULE = "INSERT INTO reminders SELECT outbox.enqueue(%s, 'remember', publish_at => 'infinity') FROM generate_series(1, 3)"
# Each of these is prepared after a few calls, so the update meets cached plans.
SETTLE = [
    ("cancelled", "outbox.cancel(message_id)"),
    ("cancelled", "outbox.cancel(message_id, keep_dedup_key => true)"),
    ("sent", "outbox.reschedule(message_id, now())"),
]


class Client(threading.Thread):
    """Calls work(connection) again and again, within `with`."""

    def __init__(self, cluster, user, work):
        super().__init__(daemon=True)
        self.address = {"host": cluster.host, "port": cluster.port, "dbname": "postgres", "user": user}
        self.work, self.turns, self.error = work, 0, None
        self.stopping = threading.Event()

    def run(self):
        while not self.error and not self.stopping.wait(0.05):
            try:
                with psycopg.connect(**self.address, autocommit=True) as connection:
                    while not self.stopping.wait(0.01):
                        self.work(connection)
                        self.turns += 1
            except Exception as error:  # noqa: BLE001
                if not (isinstance(error, psycopg.OperationalError) and error.sqlstate in SERVER_GONE):
                    self.error = error

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        self.join()
        if self.error:
            raise self.error

    def wait_for_more(self, turns):
        enough = self.turns + turns
        wait_until(lambda: self.error or self.turns >= enough, 60, f"more turns of {self.work.__name__}")
        if self.error:
            raise self.error


class Shop:
    """Its orders go to Kafka, and come back to a function and to a worker. It also schedules reminders, and captures its stock."""

    def __init__(self, cluster, kafka, name):
        self.cluster, self.kafka = cluster, kafka
        self.orders, self.reminders, self.stock = (kafka.create_topic(f"{name}.{topic}") for topic in ("orders", "reminders", "stock"))
        install_outbox(cluster, kafka)
        cluster.sql(SHOP)
        cluster.sql("SELECT outbox.capture('stock', %s)", [self.stock], user="app")
        cluster.sql(SUBSCRIBE, {"topic": self.orders}, user="billing")
        self.load = Load(cluster, self.orders, writers=2, through_crashes=True)
        self.worker = Client(cluster, "billing", self.work)
        self.clients = [self.worker, Client(cluster, "app", self.remind), Client(cluster, "app", self.restock)]

    def remind(self, connection):
        connection.execute(SCHEDULE, [self.reminders])
        for fate, call in SETTLE:
            oldest = "SELECT message_id FROM reminders WHERE fate IS NULL LIMIT 1"
            settle = f"UPDATE reminders SET fate = '{fate}' WHERE message_id = ({oldest}) RETURNING {call}"
            assert connection.execute(settle).fetchall() == [(True,)]

    @staticmethod
    def restock(connection):
        connection.execute("INSERT INTO stock VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET version = stock.version + 1")

    @staticmethod
    def work(connection):
        for lease, message_id in connection.execute("SELECT lease, message_id FROM outbox.receive('worker', 10, '1 s')").fetchall():
            connection.execute("WITH done AS (INSERT INTO worked VALUES (%s)) SELECT outbox.complete(%s)", [message_id, lease])

    @contextlib.contextmanager
    def traffic(self):
        with self.worker:
            with self.load, self.clients[1], self.clients[2]:
                yield
            drain(self.cluster)
            for table in ("worked", "called"):
                self.wait_for_all_orders_in(table)

    def goes_on(self):
        self.load.wait_for_more(20)
        for client in self.clients:
            client.wait_for_more(10)

    def wait_for_all_orders_in(self, table):
        missing = f"SELECT message_id::text FROM event EXCEPT SELECT message_id FROM {table}"
        wait_until(lambda: self.worker.error or not self.cluster.sql(missing), 60, lambda: self.cluster.sql("TABLE outbox.subscriptions"))

    def nothing_is_lost(self):
        def column(query):
            return sorted(value for (value,) in self.cluster.sql(query))

        check(self.load, self.kafka.read_all(self.orders))
        assert column("TABLE worked") == column("TABLE called") == sorted(self.load.events())
        sent = "SELECT message_id::text FROM reminders WHERE fate = 'sent'"
        wait_until(lambda: len(self.kafka.read_all(self.reminders)) >= len(column(sent)), 60, "the reminders are due")
        assert sorted(record.id for record in self.kafka.read_all(self.reminders)) == column(sent)
        unsettled = column("SELECT message_id FROM reminders WHERE fate IS NULL")
        assert column("SELECT message_id FROM outbox.scheduled_messages") == unsettled
        versions = [json.loads(record.value)["version"] for record in self.kafka.read_all(self.stock)]
        assert versions == [*range(1, self.cluster.value("SELECT version FROM stock") + 1)]


@pytest.fixture
def shop(install, make_cluster, kafka, unique):
    return Shop(make_cluster(pg_config=install(released.LAST)), kafka, unique)


def test_the_last_release_is_updated_under_traffic_by_itself(shop):
    with shop.traffic():
        shop.goes_on()
        with_present_library(shop.cluster)
        wait_updated(released.LAST, shop.cluster)
        shop.goes_on()
    shop.nothing_is_lost()


@pytest.mark.release
def test_the_last_release_is_updated_under_traffic_by_hand(shop):
    with shop.traffic():
        shop.goes_on()
        with_present_library(shop.cluster, **BY_HAND)
        shop.goes_on()
        assert shop.cluster.value(VERSION) == released.LAST
        update_by_hand(shop.cluster)
        shop.goes_on()
    shop.nothing_is_lost()
