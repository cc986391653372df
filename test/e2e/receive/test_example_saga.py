"""The programs of examples/saga: each order is confirmed or undone, and money and stock add up, whatever happens."""

import collections
import contextlib
import os
import runpy
import signal
import sqlite3
import subprocess

import confluent_kafka
import pytest
from harness import clients, seeded, size, snippets, wait_until
from harness.cluster import bindir
from harness.source import WITHOUT_LIBRARY

from .saga import ADMIN, EXAMPLE, OnExtension, OnPlain, WithCommand, create_topics, script_path

ORDERS = size(4, 20)  # in each step
# The first never runs out, the second does on the way, and the third is empty.
STOCK = {"kettle": 1_000_000, "lamp": 2 * ORDERS, "piano": 0}
DONE = {"stock": "stock = 'reserved'", "payment": "payment = 'paid'"}
UNDOING = {"stock": "stock = 'releasing'", "payment": "payment = 'refunding'"}
# The pause keeps transactions open, so that kills land inside them.
HISTORY = """
CREATE TABLE history (id bigint, status text);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN INSERT INTO history SELECT NEW.id, NEW.status WHERE NEW.status <> OLD.status; PERFORM pg_sleep(0.002); RETURN NULL; END $$;
CREATE TRIGGER note AFTER UPDATE ON orders FOR EACH ROW EXECUTE FUNCTION note();
"""
RECIPE = [code for blocks in snippets.of_page("lost-orders.md").values() for code in blocks]
CREATE_AGAIN = """
INSERT INTO orders (id, customer, item, quantity, amount, deadline) OVERRIDING SYSTEM VALUE
SELECT %s::bigint, customer, item, quantity, amount, now() FROM json_populate_record(NULL::orders, %s::json) ON CONFLICT DO NOTHING
"""


class Saga:
    """Places orders, and waits for them. `ends` has the condition that an order must meet in the end."""

    def __init__(self, kafka, services):
        self.kafka, self.services, self.dice, self.ends = kafka, services, seeded("saga"), {}
        self.order, self.stock, self.payment = services
        self.place_order = runpy.run_path(EXAMPLE / "order.py")["place_order"]
        self.order.sql(HISTORY)
        self.began_at = self.order.sql("SELECT now()")[0][0]
        self.stock.sql("INSERT INTO stock SELECT unnest(%s::text[]), unnest(%s::int[])", [[*STOCK], [*STOCK.values()]])

    def set_attempts(self, service, attempts):
        """Leases are short, so that a kill costs little time. With many attempts, no record dies of a slow machine."""
        options = f"attempts => {attempts}, backoff => '1 ms', backoff_cap => '1 s', timeout => '3 s'"
        subscribe = "subscribe_outcomes" if service is self.order else "subscribe_inbox"
        service.sql(f"SELECT outbox.{subscribe}(name, topic, {options}) FROM outbox.subscriptions")

    def describe(self):
        views = ("subscriptions", "inbox", "missing_acks")
        return "\n".join(f"{its.name} {view}: {its.as_dba(f'TABLE outbox.{view} LIMIT 5')}" for its in self.services for view in views)

    def wait(self, order, condition):
        query = f"SELECT {condition}, * FROM orders WHERE id = {order}"
        wait_until(lambda: self.order.as_dba(query)[0][0], 30, lambda: f"{query}: {self.order.as_dba(query)}\n{self.describe()}")

    def wait_missing(self, order, condition):
        self.wait(order, f"EXISTS (SELECT FROM outbox.missing_acks WHERE key = '{order}' AND {condition})")

    def allow(self, timeout, *services):
        for service in services or (self.stock, self.payment):
            self.order.as_dba("SELECT outbox.expect_ack(%s, %s, %s::interval)", [service.topic, service.name, timeout])

    def place(self, end, item="kettle", amount=1, within="1 day"):
        with self.order.cluster.connect(self.order.dbname, self.order.dbname) as db:
            order = self.place_order(db, "solvent", item, 1, amount, within)
        self.ends[order] = end
        return order

    def place_some(self):
        with self.order.cluster.connect(self.order.dbname, self.order.dbname) as db:
            for _ in range(ORDERS):
                (item,), (within,) = self.dice.choices([*STOCK], [6, 3, 1]), self.dice.choices(["1 day", "1 s", "0"], [7, 2, 1])
                customer, amount = str(self.dice.randrange(3 * ORDERS)), self.dice.choice([10, 400, 2000])
                self.place_order(db, customer, item, self.dice.randint(1, 3), amount, within)

    @contextlib.contextmanager
    def paused(self, service):
        service.sql("SELECT outbox.pause_subscription(%s)", [service.name])
        yield
        service.sql("SELECT outbox.resume_subscription(%s)", [service.name])

    @contextlib.contextmanager
    def before_undo(self, service):
        """Yields an order for which the service has done its part in time. After the block, the other service refuses it."""
        self.allow("1 day")
        with self.paused(self.payment if service is self.stock else self.stock):
            order = self.place("stock = 'released'", amount=2000) if service is self.stock else self.place("payment = 'refunded'", "piano")
            self.wait(order, DONE[service.name])
            yield order
        self.wait(order, UNDOING[service.name])

    def add_bug(self, service, table, check):
        self.set_attempts(service, 2)
        service.sql(f"ALTER TABLE {table} ADD CONSTRAINT bug CHECK ({check}) NOT VALID")

    def fix_bug(self, service, table):
        service.sql(f"ALTER TABLE {table} DROP CONSTRAINT bug")
        self.set_attempts(service, 1000)

    def resend_dead_records(self):
        for service in self.services:
            service.sql("SELECT outbox.resend_records(name) FROM outbox.subscriptions")

    def finish(self):
        """One query looks at all places of an open command, since it moves from each to the next."""
        unfinished = f"""SELECT key FROM outbox.missing_acks UNION ALL SELECT key FROM outbox.inbox
                         UNION ALL SELECT 'an outcome' FROM outbox._outcome
                         UNION ALL SELECT id::text FROM orders WHERE status = 'placed' OR {" OR ".join(UNDOING.values())}"""

        def is_over():
            self.resend_dead_records()
            busy = "SELECT 1 FROM outbox.subscriptions WHERE lag + waiting + dead > 0"
            return not any(service.as_dba(busy) for service in self.services) and not self.order.as_dba(unfinished)

        wait_until(is_over, 30, lambda: f"{self.order.as_dba(unfinished)}\n{self.describe()}", interval=0.3)


class Story(Saga):
    """What can happen to a saga."""

    def draw(self):
        """Each kind of event once. In full size it meets each service that it can."""
        consumers = [self.stock, self.payment]
        events = [(self.bad_deploy_of_payment,), (self.bad_deploy_of_order,), (self.outage_of_payment,), (self.double_the_answers,)]
        events += [(self.lose_the_answers,)]
        events += [(self.withdraw_and_discard, service) for service in consumers]
        for event, services in (
            (self.withdraw_and_resend, consumers),
            (self.replace_relay, [its for its in self.services if its.has_relay]),
            (self.relay_of_order_is_away, [self.order] if self.order.has_relay else []),
            (self.relay_of_consumer_is_away, [its for its in consumers if its.has_relay]),
            (self.kill_a_process, [its for its in self.services if not its.has_relay]),
            (self.kill_server, self.services),
            (self.kill_program, self.services),
        ):
            events += [(event, service) for service in self.dice.sample(services, len(services))[: size(1, 3)]]
        events += size([], [(self.kill_the_broker,), (self.resend_dead_records,)])
        self.dice.shuffle(events)
        return events

    def bad_deploy_of_payment(self):
        """A payment and a refund fail after they have called the provider."""
        with self.before_undo(self.payment) as refunded:
            self.add_bug(self.payment, "payments", "false")
        self.wait(self.place("payment = 'refunded'"), "status = 'cancelled'")
        self.wait_missing(refunded, "state = 'failed'")
        self.fix_bug(self.payment, "payments")

    def bad_deploy_of_order(self):
        self.add_bug(self.order, "orders", "status = 'placed'")
        self.wait(self.place("true"), "id::text IN (SELECT key FROM outbox.dead_records)")
        self.fix_bug(self.order, "orders")

    def outage_of_payment(self):
        """It lasts beyond timeouts, deadlines and retention."""
        with self.before_undo(self.payment) as refunded:
            self.payment.kill_program()
        late = self.place("payment = 'refunded'")
        # This one is like a dead record that is resent after its deadline: the attempt is the first, but the card is charged.
        charged = self.place("payment = 'refunded'", within="-1 day")
        runpy.run_path(EXAMPLE / "provider.py")["charge"](f"pay-{charged}", "solvent", 1)
        if not self.order.has_relay:
            self.order.as_dba("SELECT outbox.roll()")
            self.wait(late, "id::text NOT IN (SELECT key FROM outbox.messages)")
        self.allow("1 ms", self.payment)
        self.wait(late, "status = 'cancelled'")
        self.wait_missing(refunded, "state = 'late'")
        self.payment.start_program()

    def withdraw(self, service, call, end):
        """Takes new orders, and a release or a refund."""
        with self.before_undo(service) as undone:
            self.order.at_publisher(f"SELECT outbox.pause_topic('{service.topic}')")
        self.place_some()
        order = self.place(end)
        self.order.wait_publisher(f"SELECT count(DISTINCT key) = 2 FROM outbox.parked_messages WHERE key IN ('{undone}', '{order}')")
        assert self.order.at_publisher(f"SELECT outbox.withdraw_all('{service.topic}', 'a bad deploy') >= 2")
        self.order.at_publisher(f"SELECT outbox.resume_topic('{service.topic}')")
        self.order.wait_publisher("SELECT count(*) = 0 FROM outbox.sources WHERE rules_saved IS NOT TRUE")
        assert self.order.at_publisher(f"SELECT outbox.{call} >= 2")
        self.order.wait_published()
        self.wait(order, end)

    def withdraw_and_discard(self, service):
        self.withdraw(service, f"discard_all('{service.topic}', 'wrong')", f"status = 'cancelled' AND {service.name} = 'asked'")

    def withdraw_and_resend(self, service):
        self.withdraw(service, f"resend_all('{service.topic}')", "status = 'confirmed'")

    def replace_relay(self, service):
        service.lose_relay()
        service.start_relay()

    def relay_of_order_is_away(self, service):
        """An answer that lies in Kafka meanwhile is not late."""
        self.allow("1 day")
        with self.paused(self.payment):
            order = self.place("status = 'confirmed'")
            self.wait(order, DONE["stock"])
            service.wait_published()
            service.lose_relay()
        wait_until(lambda: self.payment.sql("SELECT 1 FROM payments WHERE order_id = %s", [order]), 30, self.describe)
        self.payment.wait_published()
        self.allow("1 ms")
        self.place_some()
        service.start_relay()
        self.wait(order, "status <> 'placed'")

    def relay_of_consumer_is_away(self, service):
        service.lose_relay()
        self.allow("1 ms", service)
        self.wait(self.place(f"{service.name} IN ('released', 'refunded')"), "status = 'cancelled'")
        service.start_relay()

    def double_the_answers(self):
        producer = confluent_kafka.Producer({"bootstrap.servers": self.kafka.bootstrap})
        for record in self.kafka.read_all("saga.acks"):
            producer.produce("saga.acks", record.value, record.key, headers=record.headers)
        assert producer.flush(120) == 0

    def lose_the_answers(self):
        """The topic is recreated before the shop has read them, and the payment's relay has no history."""
        self.allow("1 day")
        self.wait(self.place("true"), "status <> 'placed'")  # A partition that was never read cannot show that it is new.
        self.order.as_dba("SELECT outbox.pause_subscription('outbox.acks')")
        order = self.place("payment = 'refunded'")
        self.place_some()
        wait_until(lambda: self.payment.sql("SELECT 1 FROM payments WHERE order_id = %s", [order]), 30, self.describe)
        for service in self.services:
            service.wait_published()
        self.kafka.delete_topic("saga.acks")
        self.kafka.create_topic("saga.acks", 6)
        if self.payment.has_relay:
            self.replace_relay(self.payment)
        self.order.as_dba("SELECT outbox.resume_subscription('outbox.acks')")
        advice = "SELECT reason FROM outbox.subscriptions WHERE name = 'outbox.acks' AND state = 'stopped'"
        assert "resend_answers" in wait_until(lambda: self.order.as_dba(advice), 90, self.describe)[0][0]
        self.order.sql("UPDATE orders SET status = 'cancelled' WHERE id = %s", [order])
        for service in (self.stock, self.payment):
            service.sql("SELECT outbox.resend_answers(%s, %s)", [service.name, self.began_at])
            service.wait_published()
        self.order.as_dba("SELECT outbox.recover_subscription('outbox.acks')")

    def restore_the_shop(self):
        """The orders that our recipe lists are undone. One order of the backup is cancelled and refunded after it."""
        self.allow("1 day")
        with self.paused(self.stock):
            undone = self.place("status = 'cancelled'", "piano")
            self.wait(undone, DONE["payment"])
            backup_at, backup = self.order.sql("SELECT now()")[0][0], self.order.cluster.dump(dbname=self.order.dbname)
        self.place_some()
        self.finish()
        lost = {order for (order,) in self.order.sql("SELECT id FROM orders WHERE id > %s", [undone])}
        self.order.restore(backup)

        listed = [row for service in (self.stock, self.payment) for row in self.find_lost(service.topic, backup_at)]
        assert {int(key) for key, is_lost, _, _ in listed if is_lost} == lost and str(undone) in {key for key, *_ in listed}
        assert all(answers for *_, answers in listed)
        for key, _, payload, _ in listed:
            self.order.sql(CREATE_AGAIN, [key, payload])
            self.order.sql("UPDATE orders SET status = 'cancelled', stock = 'releasing', payment = 'refunding' WHERE id = %s", [key])
            for topic, command in ("saga.stock", "release"), ("saga.payment", "refund"):
                self.order.sql("SELECT outbox.enqueue(%s, '{}', %s, jsonb_build_object('command', %s::text))", [topic, key, command])
        self.order.sql("SELECT setval(pg_get_serial_sequence('orders', 'id'), max(id)) FROM orders")
        self.order.start_program()

    def find_lost(self, topic, backup_at):
        subscribe, compare, remove = (code.replace("'orders'", f"'{topic}'").replace("'acks'", "'saga.acks'") for code in RECIPE)
        self.order.sql(subscribe.replace("2027-01-04 09:55+00", str(self.began_at)))
        is_read = "SELECT every(lag IS NOT DISTINCT FROM 0) FROM outbox.subscriptions WHERE name ^@ 'lost'"
        wait_until(lambda: self.order.sql(is_read)[0][0], 60, self.describe)
        listed = self.order.sql(compare.replace("2027-01-04 10:00+00", str(backup_at)))
        self.order.sql(remove)
        return listed

    def double_the_undoing(self):
        """As if each release and refund had been discarded although Kafka had it."""
        self.order.sql("""SELECT outbox.enqueue('saga.stock', orders, id, '{"command": "release"}') FROM orders WHERE stock = 'released'""")
        self.order.sql("""SELECT outbox.enqueue('saga.payment', orders, id, '{"command": "refund"}') FROM orders
                          WHERE payment = 'refunded'""")

    def kill_a_process(self, service):
        process = self.dice.choice(["worker", "consumer", "maintenance"])
        pids = service.wait_process(process)
        os.kill(pids[0], self.dice.choice([signal.SIGTERM, signal.SIGKILL]))
        service.wait_process(process, other_than=pids)

    def kill_server(self, service):
        service.cluster.kill9()
        service.cluster.start()

    def kill_program(self, service):
        service.kill_program()
        service.start_program()

    def kill_the_broker(self):
        self.kafka.kill()
        self.kafka.start()


def check_orders(saga):
    assert saga.order.sql("TABLE history ORDER BY id") == saga.order.sql("SELECT id, status FROM orders ORDER BY id")
    for order, end in saga.ends.items():
        assert saga.order.sql(f"SELECT * FROM orders WHERE id = {order} AND NOT ({end})") == [], end


def check_money_and_stock(saga):
    def confirmed(columns):
        return set(saga.order.sql(f"SELECT {columns} FROM orders WHERE status = 'confirmed'"))

    assert set(saga.payment.sql("SELECT order_id, amount FROM payments WHERE NOT refunded")) == confirmed("id, amount")
    with contextlib.closing(sqlite3.connect(os.environ["PROVIDER_FILE"])) as provider:
        charged = set(provider.execute("SELECT key, customer, amount FROM charges WHERE state = 'charged'"))
    assert charged == confirmed("'pay-' || id, customer, amount")
    assert set(saga.stock.sql("TABLE reservations")) == confirmed("id, item, quantity")
    sold = collections.Counter(dict(saga.stock.sql("SELECT item, sum(quantity) FROM reservations GROUP BY item")))
    assert dict(saga.stock.sql("TABLE stock")) == {item: had - sold[item] for item, had in STOCK.items()}


@pytest.mark.release
@pytest.mark.long
@pytest.mark.parametrize(
    "kinds", [[OnPlain, OnExtension, OnPlain], [OnExtension] * 3, [WithCommand] * 3], ids=["mixture", "extension", "command"]
)
def test_each_order_is_confirmed_or_undone_and_money_and_stock_add_up(kinds, make_cluster, own_kafka, closing, tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(clients.python_path())
    monkeypatch.setenv("PROVIDER_FILE", str(tmp_path / "provider"))
    create_topics(own_kafka)
    services = [closing(kind(name, make_cluster, own_kafka)) for kind, name in zip(kinds, ("order", "stock", "payment"), strict=True)]
    story = Story(own_kafka, services)
    story.wait(story.place("status = 'confirmed'"), "status <> 'placed'")
    story.wait(story.place("(stock, payment) = ('expired', 'expired')", within="-1 day"), "'asked' NOT IN (stock, payment)")
    for service in services:
        story.set_attempts(service, 1000)
    for event, *victims in story.draw():
        for service in (story.stock, story.payment):
            story.allow(story.dice.choice(["1 ms", "1 s", "1 day"]), service)
        story.place_some()
        print(event.__name__, *(its.name for its in victims), story.order.sql("SELECT status, count(*) FROM orders GROUP BY 1"))
        event(*victims)
    story.double_the_undoing()
    story.finish()
    story.restore_the_shop()
    story.place_some()
    story.finish()
    check_orders(story)
    check_money_and_stock(story)
    for service in services:
        service.wait_published()
        assert service.as_dba("TABLE outbox.inbox") == service.as_dba("TABLE outbox.missing_acks") == []


@pytest.mark.release
@pytest.mark.parametrize("kind", ["extension", "plain"])
def test_the_script_of_the_example_plays_an_order_for_each_end(kind, make_cluster, embedded):
    create_topics(embedded)
    cluster = make_cluster(WITHOUT_LIBRARY if kind == "plain" else {"max_worker_processes": 16})
    cluster.sql(ADMIN)
    user, script = ("admin", [script_path()]) if kind == "plain" else ("postgres", [])
    environment = cluster.environment() | {"PATH": f"{bindir()}:{os.environ['PATH']}", "PGUSER": user}
    subprocess.run([EXAMPLE / "run", embedded.bootstrap, *script], env=environment, check=True)
    first, *others = cluster.sql("SELECT status, stock, payment FROM orders ORDER BY id", dbname="saga_order")
    assert first in [("cancelled", "released", "expired"), ("cancelled", "expired", "expired")]
    assert others == [("confirmed", "reserved", "paid"), ("cancelled", "released", "refused"), ("cancelled", "refused", "refunded")]
    assert cluster.sql("TABLE stock", dbname="saga_stock") == [("kettle", 3)]
