"""The files of examples/saga on three servers: each order is confirmed or undone, and money and stock add up, whatever happens."""

import collections
import contextlib
import os
import pathlib
import signal
import sqlite3
import subprocess
import sys

import psycopg
import pytest
from harness import seeded, size, wait_until

EXAMPLE = pathlib.Path(__file__).resolve().parents[3] / "examples" / "saga"
ORDERS = size(15, 100)  # in each step
# The first never runs out, the second does on the way, and the third is empty.
STOCK = {"kettle": 1_000_000, "lamp": 2 * ORDERS, "piano": 0}
WAYS = {
    "confirmed": ["paying", "confirming", "confirmed"],
    "payment_failed": ["paying", "releasing", "payment_failed"],
    "cancelled": ["paying", "cancelling", "cancelled"],
    "out_of_stock": ["out_of_stock"],
}
# The pause keeps transactions open, so that kills land inside them.
HISTORY = """
CREATE TABLE history (n bigserial, id bigint, status text);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN INSERT INTO history (id, status) VALUES (NEW.id, NEW.status); PERFORM pg_sleep(0.002); RETURN NULL; END $$;
CREATE TRIGGER note AFTER UPDATE OF status ON orders FOR EACH ROW EXECUTE FUNCTION note();
"""


class Service:
    def __init__(self, name, cluster, kafka):
        self.cluster, self.name = cluster, f"saga_{name}"
        setup, own = ((EXAMPLE / f"{file}.sql").read_text() for file in ("setup", name))
        cluster.psql(f"\\set bootstrap {kafka.bootstrap}\n\\set service {self.name}\n{setup}\\connect - {self.name}\n{own}")

    def sql(self, query, params=None):
        return self.cluster.sql(query, params, self.name, user=self.name)

    def as_dba(self, query):
        return self.cluster.sql(query, dbname=self.name)

    def wait_process(self, process, other_than=()):
        def find():
            with contextlib.suppress(psycopg.OperationalError):
                return [its["pid"] for its in self.cluster.backends(f"outbox {process}", self.name) if its["pid"] not in other_than]

        return wait_until(find, 120, f"an outbox {process}")


class Saga:
    def __init__(self, make_cluster, kafka, provider):
        for topic in ("saga.stock", "saga.payment", "saga.acks"):
            kafka.create_topic(topic, partitions=3)
        self.kafka, self.provider, self.dice = kafka, provider, seeded("saga")
        self.order = Service("order", make_cluster({"outbox.consumers_per_database": 2, "outbox.retention": 0}), kafka)
        self.stock, self.payment = (Service(name, make_cluster(), kafka) for name in ("stock", "payment"))
        self.services = [self.order, self.stock, self.payment]
        self.order.sql(HISTORY)
        self.order.sql("SELECT outbox.set_ack_topic('saga.acks', attempts => 1)")
        self.stock.sql("INSERT INTO stock SELECT unnest(%s::text[]), unnest(%s::int[])", [[*STOCK], [*STOCK.values()]])
        self.payment.sql("SELECT outbox.subscribe_inbox('payment', 'saga.payment', attempts => 2, backoff => '1 ms', timeout => '3 s')")
        self.start_program()

    def start_program(self):
        command = [sys.executable, "-B", EXAMPLE / "payment.py", self.provider]
        self.program = subprocess.Popen(command, env={**os.environ, **self.payment.cluster.environment()}, stderr=subprocess.DEVNULL)

    def close(self):
        self.program.kill()
        self.program.wait()

    def describe(self):
        views = ("subscriptions", "workers", "dead_records", "missing_acks")
        return "\n".join(f"{its.name} {view}: {its.as_dba(f'TABLE outbox.{view} LIMIT 5')}" for its in self.services for view in views)

    def wait(self, query):
        wait_until(lambda: self.order.sql(query)[0][0], 180, lambda: f"{query}\n{self.describe()}")

    def allow(self, timeout):
        self.order.sql("SELECT outbox.expect_ack('saga.payment', 'payment', %s::interval)", [timeout])

    def place_orders(self):
        """Returns the id of one that is in stock and can be paid."""
        create = "SELECT create_order(%s, %s, %s, %s)"
        for _ in range(ORDERS):
            (item,) = self.dice.choices([*STOCK], [6, 3, 1])
            self.order.sql(create, [str(self.dice.randrange(3 * ORDERS)), item, self.dice.randint(1, 3), self.dice.choice([10, 400, 2000])])
        return self.order.sql(create, ["solvent", "kettle", 1, 1])[0][0]

    def bad_deploy_of_payment(self):
        """It fails after the provider has charged."""
        self.payment.sql("ALTER TABLE payments ADD CONSTRAINT bug CHECK (false) NOT VALID")
        self.wait(f"SELECT status = 'cancelled' FROM orders WHERE id = {self.place_orders()}")
        self.payment.sql("ALTER TABLE payments DROP CONSTRAINT bug")

    def bad_deploy_of_order(self):
        self.order.sql("ALTER TABLE orders ADD CONSTRAINT bug CHECK (status NOT IN ('confirming', 'cancelling')) NOT VALID")
        self.place_orders()
        self.wait("SELECT dead > 0 OR EXISTS (SELECT FROM outbox.missing_acks WHERE last_error <> '') FROM outbox.subscriptions")
        self.order.sql("ALTER TABLE orders DROP CONSTRAINT bug")

    def outage_beyond_retention(self):
        self.close()
        self.allow("1 day")
        order = self.place_orders()
        self.wait(f"SELECT status = 'paying' FROM orders WHERE id = {order}")
        self.order.sql("SELECT outbox.roll()")
        self.wait(f"SELECT count(*) = 0 FROM outbox.messages WHERE key = '{order}'")
        self.allow("1 ms")
        self.wait(f"SELECT status = 'cancelled' FROM orders WHERE id = {order}")
        self.start_program()

    def double_the_answers(self):
        self.dice.choice([self.stock, self.payment]).as_dba("SELECT outbox.replay('saga.acks', '-infinity', 'infinity')")

    def pause(self):
        what = self.dice.choice(["topic('saga.payment')", "subscription('outbox.acks')"])
        self.order.sql(f"SELECT outbox.pause_{what}")
        self.place_orders()
        self.order.sql(f"SELECT outbox.roll(), outbox.resume_{what}")

    def resend(self):
        for service in self.services:
            service.sql("SELECT outbox.resend_records(name) FROM outbox.subscriptions")

    def kill_a_process(self):
        service, process = self.dice.choice(self.services), self.dice.choice(["worker", "consumer", "maintenance"])
        pids = service.wait_process(process)
        os.kill(pids[0], self.dice.choice([signal.SIGTERM, signal.SIGKILL]))
        service.wait_process(process, other_than=pids)

    def kill_a_server(self):
        cluster = self.dice.choice(self.services).cluster
        cluster.kill9()
        cluster.start()

    def kill_the_program(self):
        self.close()
        self.start_program()

    def kill_the_broker(self):
        self.kafka.kill()
        self.kafka.start()

    def finish(self):
        """A repeat may still be on its way when the last order has ended, and must have had its chance to do harm."""
        wait_until(lambda: self.resend() or not self.order.sql("TABLE outbox.missing_acks"), 300, self.describe, interval=0.5)
        for call in ("drain('3 min')", "wait_consumed(timeout => '3 min')"):
            assert all(service.as_dba(f"SELECT outbox.{call}")[0][0] for service in self.services)


def check_orders(order):
    final = dict(order.sql("SELECT id, status FROM orders"))
    ways = dict(order.sql("SELECT id, array_agg(status ORDER BY n) FROM history GROUP BY 1"))
    assert ways == {number: WAYS[status] for number, status in final.items()}
    assert {"confirmed", "cancelled"} <= set(final.values())
    assert order.sql("SELECT DISTINCT status, refund FROM orders WHERE refund IS NOT NULL") == [("cancelled", "done")]


def check_money_and_stock(saga):
    def confirmed(columns):
        return dict(saga.order.sql(f"SELECT {columns} FROM orders WHERE status = 'confirmed' GROUP BY 1"))

    by_first = "GROUP BY 1 HAVING sum(amount) <> 0"
    assert dict(saga.payment.sql(f"SELECT order_id, sum(amount) FROM payments {by_first}")) == confirmed("id, sum(amount)")
    with contextlib.closing(sqlite3.connect(saga.provider)) as provider:
        charged = dict(provider.execute(f"SELECT customer, sum(amount) FROM charges WHERE accepted {by_first}"))
    assert charged == confirmed("customer, sum(amount)")
    sold = collections.Counter(confirmed("item, sum(quantity)"))
    assert set(saga.stock.sql("TABLE stock")) == {(item, had - sold[item], 0, sold[item]) for item, had in STOCK.items()}


@pytest.mark.long
def test_each_order_is_confirmed_or_undone_and_money_and_stock_add_up(make_cluster, own_kafka, tmp_path):
    with contextlib.closing(Saga(make_cluster, own_kafka, tmp_path / "provider")) as saga:
        saga.wait(f"SELECT status = 'confirmed' FROM orders WHERE id = {saga.place_orders()}")
        steps = [saga.bad_deploy_of_payment, saga.bad_deploy_of_order, saga.outage_beyond_retention, saga.double_the_answers, saga.pause]
        steps += [saga.resend, saga.kill_a_process, saga.kill_a_process, saga.kill_a_server, saga.kill_the_program]
        steps = size(steps, [*steps, saga.kill_the_broker] * 3)
        saga.dice.shuffle(steps)
        for step in steps:
            saga.allow(saga.dice.choice(["1 ms", "1 s", "1 day"]))
            saga.place_orders()
            print(step.__name__, saga.order.sql("SELECT status, count(*) FROM orders GROUP BY 1"))
            step()
        saga.double_the_answers()
        saga.finish()
        check_orders(saga.order)
        check_money_and_stock(saga)
        for service in saga.services:
            assert service.as_dba("TABLE outbox.inbox") == service.as_dba("TABLE outbox.failures") == []
