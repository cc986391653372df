"""What only the answers of a source have. receive/test_outcomes.py has what both kinds of database share."""

import pytest
from harness import wait_until
from harness.inbox import ServiceAtSource
from harness.relay import SHORT_LEASE
from harness.sender import Sender
from harness.source import source_script

METRIC = "SELECT value FROM outbox.metrics WHERE name = 'outbox_missing_acks' ORDER BY 1"
at_source = pytest.mark.parametrize("service", ["source"], indirect=True)


def wait_problem(shop, words):
    wait_until(lambda: words in str(shop.service.as_dba("SELECT problem FROM outbox.expected_acks")))


def test_an_empty_relay_takes_over_the_open_answers_and_nobody_was_late_meanwhile(source, make_cluster, kafka, unique):
    shop = Sender(ServiceAtSource(source, make_cluster(SHORT_LEASE), kafka, unique))
    ids = shop.send("ab")
    shop.wait_published()
    shop.service.relay.crash()
    shop.answer(ids["a"])
    shop.set_timeout("1 ms")
    wait_problem(shop, "no relay")
    assert shop.missing() == {"a": "waiting", "b": "waiting"}
    shop.service.use_relay(make_cluster(SHORT_LEASE))
    shop.wait_outcomes(a="acked", b="late")


@at_source
@pytest.mark.release
def test_answers_that_may_not_be_read_raise_an_alert_and_outcomes_need_no_topic(service):
    service.at_reader("SELECT outbox.allow_reading(%s, '{}'), outbox.set_alert('subscription_failing', after => '0')", [service.dbname])
    shop = Sender(service)
    shop.set_timeout("1 ms")
    shop.send("a")
    wait_problem(shop, "does not allow")
    service.wait_alerts("subscription_failing")
    shop.let_upkeep_pass()
    assert shop.missing() == {"a": "waiting"}
    wait_until(lambda: service.at_reader("SELECT late FROM outbox._source_answer") == [(None,)])
    assert service.at_reader(METRIC) == []
    shop.operate("set_ack_topic(NULL)")
    shop.wait_outcomes(a="late")
    wait_until(lambda: service.at_reader(METRIC) == [(0,), (1,)])
    service.at_reader("SELECT outbox.add_source(%s, %s)", [service.dbname, f"{service.source.conninfo} dbname=gone"])
    wait_until(lambda: service.at_reader("SELECT late FROM outbox._source_answer") == [(None,)])
    assert service.at_reader(METRIC) == []


@at_source
def test_answers_whose_rows_are_locked_wait_and_count_afterwards(service):
    shop = Sender(service)
    ids = shop.send("abc")
    shop.wait_published()
    with service.connect() as session:
        for key, prefix in ("a", ""), ("c", "failed:"):
            session.execute("SELECT outbox.nack(%s, 'pay')", [ids[key]])
            shop.answer(f"{prefix}{ids[key]}")
        shop.set_timeout("1 ms")
        shop.wait_outcomes(b="late")
        assert sorted(service.as_dba("SELECT id FROM outbox._unapplied_answers")) == sorted((str(ids[key]),) for key in "ac")
        session.rollback()
    shop.wait_outcomes(a="acked", b="late", c="failed")


@at_source
def test_a_message_that_is_published_while_its_row_is_locked_is_noted_once_and_becomes_late_afterwards(service):
    shop = Sender(service)
    shop.at_publisher("pause_topic(%s)", shop.topic)
    message = shop.send("a")["a"]
    notes = "SELECT xmin::text FROM outbox._settled_message"
    with service.connect() as session:
        session.execute("SELECT outbox.nack(%s, 'pay')", [message])
        shop.at_publisher("resume_topic(%s)", shop.topic)
        before = wait_until(lambda: service.as_dba(notes))
        shop.let_upkeep_pass()
        assert before[0] in service.as_dba(notes)
        session.rollback()
    shop.set_timeout("1 ms")
    shop.wait_outcomes(a="late")


@pytest.mark.release
@at_source
def test_a_redirect_warns_a_captured_row_is_awaited_and_a_wait_without_a_timeout_ends(service):
    shop = Sender(service)
    shop.withdraw("a")
    wait_until(lambda: service.at_reader("TABLE outbox._source_answer"))
    other = service.kafka.create_topic(f"{shop.topic}.other", 1)
    assert "do not get the expectations" in str(shop.at_publisher("resend_all(%s, target_topic => %s)", shop.topic, other))
    service.source.sql(source_script())
    service.sql(f"CREATE TABLE t (id integer PRIMARY KEY); SELECT outbox.capture('t', '{shop.topic}'); INSERT INTO t VALUES (1)")
    wait_until(lambda: len(shop.missing()) == 2)
    shop.set_timeout(None)
    shop.send("b")
    service.source.wait_empty()
    service.as_dba("UPDATE outbox._missing_ack SET published_at = now() - interval '1 year' WHERE key <> 'b'")
    wait_until(lambda: shop.missing() == {"b": "waiting"})
    assert shop.outcomes() == {}


@at_source
def test_an_id_that_recurs_after_a_waiver_is_awaited_anew(service):
    shop = Sender(service)
    message = shop.send("a")["a"]
    shop.operate("waive_ack(%s, 'pay', 'by hand')", message)
    service.sql("INSERT INTO outbox.messages (message_id, topic, key) VALUES (%s, %s, 'b')", [message, shop.topic])
    assert shop.missing() == {"b": "waiting"}
