"""The sender learns of answers that are late or have failed, and compensates. sql/missing_ack.sql has what one session sees."""

import concurrent.futures
import contextlib

import psycopg
import pytest
from harness import install_outbox, size, wait_until
from harness.subscriber import produce

SCHEMA = """
CREATE TABLE calls (n bigserial, key text, what text, payload text);
CREATE FUNCTION answered(late boolean, key text, payload text) RETURNS void LANGUAGE sql
AS $$ INSERT INTO calls VALUES (DEFAULT, key, CASE WHEN late THEN 'acked late' ELSE 'acked' END, payload) $$;
CREATE FUNCTION missed(key text, state text, error_code text, payload text) RETURNS void LANGUAGE sql
AS $$ INSERT INTO calls VALUES (DEFAULT, key, concat_ws(' ', state, error_code), payload) $$;
SELECT outbox.on_ack('orders', 'answered'), outbox.on_missing_ack('orders', 'missed'), outbox.expect_ack('orders', 'pay', '1 day');
SELECT outbox.on_missing_ack('probe', 'missed'), outbox.expect_ack('probe', 'pay', '1 day')
"""
ALERT = "SELECT text FROM outbox.alerts WHERE code = 'ack_late' AND subject = 'orders pay' AND ended_at IS NULL"
CALLS = "SELECT key, what FROM calls WHERE key <> 'probe' ORDER BY key, n"
MISSING = "SELECT key, state FROM outbox.missing_acks WHERE topic = 'orders' ORDER BY key"


class Sender:
    def __init__(self, cluster, kafka):
        self.cluster, self.kafka, self.dbname = cluster, kafka, "postgres"
        for topic in ("orders", "acks", "probe"):
            kafka.create_topic(topic, 1)
        install_outbox(cluster, kafka)
        cluster.psql("CREATE ROLE shop LOGIN; GRANT CREATE ON SCHEMA public TO shop")
        cluster.sql("SELECT outbox.grant_producer('shop'), outbox.grant_operator('shop')")
        self.sql(SCHEMA)

    def sql(self, query, *params):
        return self.cluster.sql(query, params or None, self.dbname, user="shop")

    def call(self, call, *params):
        return self.sql(f"SELECT outbox.{call}", *params)[0][0]

    def wait(self, query, *rows):
        wait_until(lambda: self.sql(query) == [*rows], 60, lambda: f"{query}: {self.sql(query)}")

    def wait_noted(self, count):
        wait_until(lambda: self.cluster.value("SELECT count(*) FROM outbox._missing_ack WHERE topic = 'orders'") == count, 60)

    def send(self, keys):
        return [self.call("enqueue('orders', 'p', %s::text)", key) for key in keys]

    def make_due(self):
        self.call("expect_ack('orders', 'pay', '1 ms')")

    def answer(self, key, payload="", **headers):
        produce(self.kafka, "acks", [payload], key=key and str(key), headers={"consumer": "pay", **headers})

    def let_calls_run(self):
        """Waits for a call that becomes due now."""
        message = self.call("enqueue('probe', 'p', 'probe')")
        self.call("nack(%s, 'pay')", message)
        self.wait(f"SELECT called_at IS NOT NULL FROM outbox.missing_acks WHERE message_id = '{message}'", (True,))

    def let_retention_pass(self):
        self.cluster.psql("ALTER SYSTEM SET outbox.retention = 0; SELECT pg_reload_conf(); SELECT outbox.roll()")
        self.wait("SELECT count(*) FROM outbox.segments", (1,))


@pytest.fixture
def sender(cluster, embedded):
    return Sender(cluster, embedded)


@pytest.mark.basic
def test_a_late_or_failed_answer_is_compensated_once_and_the_real_one_says_so(sender):
    sender.call("set_ack_topic('acks')")
    a, b, _ = ids = sender.send("abc")
    for key in a, f"failed:{a}", f"failed:{b}":
        sender.answer(key, error_code="down")
    sender.wait(MISSING, ("b", "failed"), ("c", "waiting"))
    sender.make_due()
    sender.wait(CALLS, ("a", "acked"), ("b", "failed down"), ("c", "late"))
    assert "(1 late, 1 failed)" in sender.sql(ALERT)[0][0]
    assert sender.sql("SELECT sum(value) FROM outbox.metrics WHERE name = 'outbox_missing_acks'") == [(2,)]
    assert sender.sql("SELECT explanation FROM outbox.explain(%s)", b)[0][0].endswith('"pay": failed with the code down')
    for message in ids * 2:
        sender.answer(f"failed:{message}")
        sender.answer(message)
    sender.let_calls_run()
    assert sender.sql(CALLS) == [("a", "acked"), ("b", "failed down"), ("b", "acked late"), ("c", "late"), ("c", "acked late")]
    assert sender.sql("SELECT DISTINCT payload FROM calls") == [("p",)]
    sender.wait(ALERT)


@pytest.mark.release
def test_a_missing_answer_outlasts_retention_and_a_dump_whichever_way_its_message_took(sender, cluster):
    sender.call("pause_topic('orders')")
    (resent,) = sender.send(["resent"])
    sender.call("withdraw(%s, 'wait')", resent)
    sender.call("resend(%s), outbox.resume_topic('orders')", resent)
    sender.call("enqueue('orders', 'p', 'scheduled', publish_at => clock_timestamp() + '50 ms')")
    sender.sql("INSERT INTO outbox.messages (message_id, topic, key, payload) VALUES (gen_random_uuid(), 'orders', 'given', 'p')")
    sender.wait("SELECT count(due_at) FROM outbox.missing_acks", (3,))
    sender.call("replay(%s)", resent)
    assert sender.call("drain('2 min')")
    sender.call("pause_topic('orders')")
    sender.send(["parked"])
    sender.let_retention_pass()
    sender.call("resume_topic('orders')")
    sender.wait("SELECT count(due_at) FROM outbox.missing_acks", (4,))
    sender.call("pause()")
    sender.send(["pending"])
    sender.make_due()
    sender.wait_noted(5)
    sender.dbname = cluster.createdb("copy")
    cluster.restore(cluster.dump(), "copy")
    sender.call("adopt(), outbox.resume()")
    keys = ["given", "parked", "pending", "resent", "scheduled"]
    sender.wait(CALLS, *[(key, "late") for key in keys])
    assert sender.sql(ALERT) and "late since" in sender.sql("SELECT explanation FROM outbox.explain(%s)", resent)[0][0]
    sender.call("set_ack_topic('acks')")
    for (message,) in sender.sql("SELECT message_id FROM outbox.missing_acks") * 2:
        sender.answer(message)
    assert sender.call("wait_consumed('outbox.acks', '5 min')")
    assert sender.sql(CALLS) == [(key, what) for key in keys for what in ("late", "acked late")]
    assert sender.sql("SELECT DISTINCT key FROM calls WHERE payload IS NOT NULL") == [("pending",)]


@pytest.mark.parametrize("why", [pytest.param("outage", marks=pytest.mark.release), "pause"])
def test_a_message_that_has_not_reached_kafka_is_not_due(sender, why):
    sender.make_due()
    sender.call("pause_topic('orders')")
    a, withdrawn = sender.send("aw")
    sender.wait_noted(2)
    sender.call("withdraw(%s, 'wrong')", withdrawn)
    sender.wait_noted(1)
    if why == "outage":
        sender.kafka.down()
        sender.call("resume_topic('orders')")
    (b,) = sender.send("b")
    sender.wait_noted(2)
    sender.let_calls_run()
    assert (sender.sql(MISSING), sender.sql(CALLS), sender.sql(ALERT)) == ([("a", "waiting"), ("b", "waiting")], [], [])
    assert [sender.sql("SELECT due_at FROM outbox.deliveries(%s)", message) for message in (a, b, withdrawn)] == [[(None,)]] * 3
    if why == "outage":
        sender.kafka.up()
    else:
        sender.call("resume_topic('orders')")
    sender.wait(CALLS, ("a", "late"), ("b", "late"))


@pytest.mark.parametrize("ordering", ["partition", pytest.param("none", marks=pytest.mark.release)])
def test_nobody_is_late_because_the_answer_is_unread_or_dead(sender, ordering):
    sender.call("set_ack_topic('acks', 1), outbox.set_subscription('outbox.acks', %s), outbox.pause_subscription('outbox.acks')", ordering)
    sender.sql("ALTER TABLE calls ADD CONSTRAINT bug CHECK ((key, what) <> ('b', 'acked'))")
    for message in sender.send("abc")[:2]:
        sender.answer(message)
    assert sender.call("drain('2 min')")
    sender.make_due()
    wait_until(lambda: "has the state paused" in str(sender.sql(f"{ALERT} AND told_at IS NOT NULL")), 60)
    sender.call("resume_subscription('outbox.acks')")
    sender.wait(CALLS, ("a", "acked"), ("c", "late"))
    sender.let_retention_pass()
    sender.sql("ALTER TABLE calls DROP CONSTRAINT bug; SELECT outbox.resend_records('outbox.acks')")
    sender.wait(CALLS, ("a", "acked"), ("b", "acked"), ("c", "late"))


def test_a_function_that_fails_is_shown_and_tried_again_and_only_for_what_is_missed_from_now_on(sender):
    sender.call("on_missing_ack('orders', NULL)")
    sender.make_due()
    sender.send(["old"])
    sender.wait(MISSING, ("old", "late"))
    sender.sql("ALTER TABLE calls ADD UNIQUE (key) INITIALLY DEFERRED; INSERT INTO calls (key, what) VALUES ('a', 'in the way')")
    sender.call("on_missing_ack('orders', 'missed')")
    sender.send("ab")
    sender.wait(CALLS, ("a", "in the way"), ("b", "late"))
    sender.wait("SELECT key FROM outbox.missing_acks WHERE last_error ~ 'duplicate key'", ("a",))
    sender.sql("DELETE FROM calls WHERE key = 'a'")
    sender.wait(CALLS, ("a", "late"), ("b", "late"))


def test_an_answer_and_a_compensation_take_turns(sender, cluster):
    a, b, c = sender.send("abc")
    ack = "SELECT outbox.ack(%s, 'pay')"
    with cluster.connect() as slow, cluster.connect() as old, cluster.connect() as waiver:
        slow.execute(ack, [a])
        old.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT")
        waiver.execute("SELECT outbox.waive_ack(%s, 'pay', 'refunded')", [c])
        with concurrent.futures.ThreadPoolExecutor() as threads:
            answer = threads.submit(sender.sql, ack, c)
            wait_until(lambda: answer.done() or cluster.sql("SELECT 1 FROM pg_locks WHERE NOT granted"))
            waiver.commit()
        sender.make_due()
        sender.wait(CALLS, ("b", "late"), ("c", "acked late"))
        old.execute(ack, [b])
        assert old.execute(CALLS).fetchall() == [("b", "acked late")]
        old.rollback()
    sender.wait_noted(2)
    assert sender.sql(CALLS) == [("a", "acked"), ("b", "late"), ("c", "acked late")]
    sender.call("unexpect_ack('orders', 'pay'), outbox.ack(%s, 'pay')", b)
    assert ("b", "acked late") in sender.sql(CALLS)


@pytest.mark.release
def test_the_alert_lasts_while_one_answer_of_many_is_overdue_and_is_counted_without_the_log(sender, cluster):
    count = size(5000, 60_000)
    sender.call("on_missing_ack('orders', NULL), outbox.on_ack('orders', NULL)")
    sender.make_due()
    sender.sql("SELECT count(outbox.enqueue('orders', 'p', n)) FROM generate_series(1, %s::int) n", count)
    sender.wait("SELECT late FROM outbox.expected_acks WHERE topic = 'orders'", (count,))
    wait_until(lambda: sender.sql(f"{ALERT} AND told_at IS NOT NULL"), 60)
    sender.sql("SELECT count(outbox.ack(message_id, 'pay')) FROM outbox.missing_acks WHERE key <> %s", str(count))
    assert "(1 late" in sender.sql(ALERT)[0][0]
    assert "_message" not in str(sender.sql("EXPLAIN SELECT * FROM outbox.missing_acks WHERE state <> 'waiting'"))
    assert sender.call("waive_acks('orders', 'pay', 'lost')") == 1
    sender.wait(ALERT)
    assert cluster.value("SELECT count(*) FROM outbox._alert WHERE code = 'ack_late'") == 1


@pytest.mark.release
def test_a_malformed_answer_is_dead_at_once_and_a_key_that_is_no_id_is_told(sender):
    sender.call("set_ack_topic('acks', 1000)")
    a, b = sender.send("ab")
    sender.answer(a, "OK")
    sender.answer(b)
    sender.wait(CALLS, ("b", "acked"))
    assert sender.sql("SELECT error_code, attempts FROM outbox.dead_records") == [("OX007", 1)]
    for offset, key in enumerate([f'"{a}"', a.bytes, None], 2):
        produce(sender.kafka, "acks", [""], key=key)
        sender.wait(f"SELECT last_error ~ 'offset {offset}: .* not a message id' FROM outbox.subscriptions", (True,))
    sender.make_due()
    sender.wait(CALLS, ("a", "late"), ("b", "acked"))


@pytest.mark.release
def test_a_shorter_timeout_counts_from_now_and_other_headers_end_the_wait(sender):
    sender.call("on_missing_ack('orders', NULL)")
    sender.send("a")
    assert sender.call("drain('2 min')")
    sender.call("on_missing_ack('orders', 'missed'), outbox.pause_topic('orders')")
    sender.send("b")
    sender.make_due()
    sender.wait(CALLS, ("a", "late"))
    sender.wait_noted(2)
    sender.call("""expect_ack('orders', 'pay', '1 ms', '{"type": "other"}')""")
    assert sender.sql(MISSING) == [("a", "late")]


@pytest.mark.release
def test_an_open_acknowledgement_is_waited_for_without_on_ack_too(sender, cluster):
    sender.call("on_ack('orders', NULL)")
    with cluster.connect() as slow:
        slow.execute("SELECT outbox.ack(%s, 'pay')", sender.send("a"))
        sender.make_due()
        sender.wait("SELECT last_error ~ 'lock' FROM outbox.missing_acks", (True,))
    sender.wait_noted(0)
    assert sender.sql(CALLS) == []


@pytest.mark.release
def test_serializable_consumers_do_not_fail_each_other(sender, cluster):
    with cluster.connect() as first, cluster.connect() as second:
        for session in first, second:
            session.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
        for session, message in zip([first, second] * 2, sender.send("abcd"), strict=True):
            session.execute("SELECT outbox.ack(%s, 'pay')", [message])
    assert len(sender.sql(CALLS)) == 4


@pytest.mark.release
def test_a_function_that_crashes_twice_waits_until_it_is_registered_again(sender, cluster):
    cluster.sql("""CREATE FUNCTION crash(key text) RETURNS void LANGUAGE plpgsql
                   AS $$ BEGIN EXECUTE format('COPY (SELECT) TO PROGRAM %L', 'kill -9 ' || pg_backend_pid()); END $$;
                   SELECT outbox.on_missing_ack('orders', 'crash')""")
    sender.make_due()
    sender.send("a")

    def is_stopped():
        with contextlib.suppress(psycopg.OperationalError):
            return cluster.value("SELECT call_at = 'infinity' FROM outbox._missing_ack")

    wait_until(is_stopped, 120)
    sender.call("on_missing_ack('orders', 'missed')")
    sender.wait(CALLS, ("a", "late"))
