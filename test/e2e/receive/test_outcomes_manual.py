"""The examples of docs/answers.md run as they are written, and so does what other pages say about outcomes."""

import importlib
import json

import pytest
from harness import clients, snippets, wait_until
from harness.inbox import on_both_kinds
from harness.sender import Sender

pytestmark = pytest.mark.manual

SET_UP = snippets.snippet("migrations.md#migrations").partition("outbox.grant_subscriber('app');")[2]
FIRST_HANDLER = snippets.snippet("answers.md#answers-and-outcomes")
HANDLER = snippets.snippet("answers.md#undo-an-order")
PAID, REFUSED = '{"paid": true}', '{"paid": false}'
TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
# The refunds are read from Kafka, since a source keeps no published message.
REFUNDS = "SELECT key, headers ->> 'traceparent' FROM outbox.inbox WHERE subscription = 'refunds' ORDER BY key"


class Shop(Sender):
    """Runs the manual's code with the topics and the role of a test."""

    def __init__(self, service):
        super().__init__(service, subscribes=False)
        self.operate("unexpect_ack(%s, 'pay'), outbox.set_ack_topic(NULL)", self.topic)
        self.refunds = service.kafka.create_topic(f"{self.topic}.refunds", 1)
        service.sql("CREATE TABLE orders (id bigint PRIMARY KEY, status text DEFAULT 'placed')")
        service.call("subscribe_inbox('refunds', %s)", self.refunds)

    def adapt(self, code):
        for written, ours in {"orders": self.topic, "acks": self.acks, "refunds": self.refunds, "billing": "pay"}.items():
            code = code.replace(f"'{written}'", f"'{ours}'")
        return code.replace("ROLE app", f"ROLE {self.service.role}")

    def run_handler(self, code=HANDLER):
        with pytest.MonkeyPatch.context() as patch:
            patch.syspath_prepend(clients.python_path())
            program = {"json": json, "Worker": importlib.import_module("outbox_worker").Worker}
        exec(self.adapt(code), program)
        with self.service.connect() as db:
            program["worker"].drain(db)

    def place(self, keys):
        place = """WITH placed AS (INSERT INTO orders SELECT unnest(%s::bigint[]) RETURNING id)
                   SELECT id::text, outbox.enqueue(%s, 'order', id, headers => %s::jsonb) FROM placed"""
        return dict(self.service.sql(place, [[*keys], self.topic, json.dumps({"traceparent": TRACE})]))

    def statuses(self):
        return [status for (status,) in self.service.sql("SELECT status FROM orders ORDER BY id")]


def end_orders_in_each_way(shop, work):
    """1 is paid and 2 refused. 3 fails, and 4 and 5 are late. 6 is cancelled before a timely payment, and 7 is waived."""

    def wait(expected, look):
        wait_until(lambda: work() or look() == expected, 30, look)

    ids = shop.place("1234567")
    shop.service.sql("UPDATE orders SET status = 'cancelled' WHERE id = 6")
    shop.operate("waive_ack(%s, 'pay', 'by hand')", ids["7"])
    for key, result in {"1": PAID, "2": REFUSED, "6": PAID, "7": PAID}.items():
        shop.answer(ids[key], result)
    shop.answer(f"failed:{ids['3']}")
    shop.set_timeout("1 ms")
    wait(["paid", *5 * ["cancelled"], "paid"], shop.statuses)
    for key, result in {"5": REFUSED, "3": PAID, "4": PAID}.items():
        shop.answer(ids[key], result)
    wait([(key, TRACE) for key in "346"], lambda: shop.service.sql(REFUNDS))
    assert shop.missing() == {}


def test_the_first_handler_marks_just_the_acknowledged_orders_as_paid(service):
    shop = Shop(service)
    service.as_dba(shop.adapt(SET_UP))
    ids = shop.place("123")
    for call, key in (("nack", "1"), ("nack", "2"), ("ack", "2"), ("ack", "3")):
        service.call(f"{call}(%s, 'pay')", ids[key])
    wait_until(lambda: len(service.sql("SELECT key FROM outbox.inbox WHERE subscription = 'outcomes'")) == 4)
    shop.run_handler(FIRST_HANDLER)
    assert shop.statuses() == ["placed", "paid", "paid"]


@on_both_kinds(pytest.mark.release)
def test_after_a_restore_the_outcomes_of_the_backup_come_again_and_the_recipe_finds_the_rest(service):
    shop = Sender(service)
    service.sql("CREATE TABLE orders AS SELECT 'kept' AS id")
    ids = shop.send(["kept"])
    shop.wait_published()
    backup = service.cluster.dump(dbname=service.dbname)
    ids |= shop.send(["lost"])
    for key in "lost", "kept":
        shop.answer(ids[key])
    shop.wait_outcomes(kept="acked", lost="acked")

    service.cluster.dropdb(service.dbname)
    service.cluster.restore(backup, service.cluster.createdb(service.dbname))
    shop.operate("adopt()")
    shop.wait_outcomes(kept="acked")

    (subscribe,), (compare,), (remove,) = snippets.of_page("lost-orders.md").values()
    service.sql(subscribe.replace("'orders'", f"'{shop.topic}'").replace("'acks'", f"'{shop.acks}'").replace("2027", "2000"))
    wait_until(lambda: service.sql("SELECT sum(waiting) FROM outbox.subscriptions WHERE name ^@ 'lost'") == [(4,)])
    [(key, is_lost, _payload, [answer])] = service.sql(compare.replace("2027", "3000"))
    assert (key, is_lost, answer["consumer"]) == ("lost", True, "pay")
    service.sql(remove)


@on_both_kinds()
def test_the_handler_refunds_just_the_orders_that_are_paid_and_cancelled(service):
    shop = Shop(service)
    service.as_dba(shop.adapt(SET_UP))
    end_orders_in_each_way(shop, shop.run_handler)

    service.allow_data_loss()
    service.sql("INSERT INTO orders VALUES (42)")
    service.sql(snippets.blocks("testing.md#test-a-handler")[-1])
    assert service.sql("SELECT message_id FROM outbox.inbox WHERE key = '42'") == [("a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11",)]
    shop.run_handler()
    assert service.sql("SELECT status FROM orders WHERE id = 42") == [("paid",)]


def test_the_functions_refund_the_same_orders_and_pass_the_trace_on(service):
    shop = Shop(service)
    service.as_dba(shop.adapt(SET_UP.partition("SET ROLE")[0] + snippets.snippet("functions.md#functions-for-answers")))
    end_orders_in_each_way(shop, lambda: None)


ON_RELAY = """
CREATE TABLE calls (call text);
CREATE FUNCTION acked(key text, late boolean) RETURNS void LANGUAGE sql AS $$ INSERT INTO calls SELECT key || ' acked' $$;
CREATE FUNCTION undo(key text) RETURNS void LANGUAGE sql AS $$ INSERT INTO calls SELECT key || ' undone' $$;
SELECT outbox.expect_ack('orders', 'billing', '1 day'), outbox.set_ack_topic('acks'),
       outbox.on_ack('orders', 'acked'), outbox.on_missing_ack('orders', 'undo')
"""
ONLY_LATE = """
CREATE OR REPLACE FUNCTION acked(key text, late boolean) RETURNS void LANGUAGE sql
AS $$ INSERT INTO calls SELECT key || ' acked' WHERE late $$
"""


@pytest.mark.release
@pytest.mark.parametrize("service", ["source"], indirect=True)
def test_a_move_from_the_relay_loses_no_answer_and_compensates_once(service):
    """The steps of upgrade/steps.md#move-expected-answers-from-a-relay."""
    shop = Shop(service)
    service.at_reader(shop.adapt(ON_RELAY))
    ids = shop.send("abc")
    wait_until(lambda: service.as_dba("SELECT waiting, dead FROM outbox.backlog") == [(0, 0)])
    shop.answer(ids["a"])
    shop.at_publisher("waive_ack(%s, 'pay', 'by hand')", ids["c"])
    shop.at_publisher("expect_ack(%s, 'pay', '1 ms')", shop.topic)
    wait_until(lambda: not service.at_reader("SELECT key FROM outbox.missing_acks WHERE called_at IS NULL"))
    shop.at_publisher("unexpect_ack(%s, 'pay')", shop.topic)
    service.at_reader(ONLY_LATE)
    service.as_dba(shop.adapt(SET_UP).replace("'outcomes'", "'s'"))

    ids |= shop.send("de")
    shop.wait_published()
    shop.answer(ids["d"])
    shop.set_timeout("1 ms")
    shop.wait_outcomes(d="acked", e="late")
    for key in "abce":
        shop.answer(ids[key])
    shop.wait_outcomes(d="acked", e="late, acked_late")
    assert service.at_reader("SELECT outbox.wait_consumed('outbox.acks')") == [(True,)]
    assert service.at_reader("TABLE calls ORDER BY 1") == [("a acked",), ("b acked",), ("b undone",), ("c acked",)]
    assert not service.at_reader("SELECT key FROM outbox.waived_acks WHERE acked_at IS NULL")
