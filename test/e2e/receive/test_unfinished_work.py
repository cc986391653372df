"""Statements that would lose records or answers are refused, and name the one that consents."""

import psycopg
import pytest
from harness import wait_until
from harness.inbox import on_both_kinds
from harness.sender import Sender

Refused = psycopg.errors.ObjectNotInPrerequisiteState
DROP = "DROP EXTENSION outbox CASCADE"


def wait_lag(shop, lag):
    wait_until(lambda: shop.service.as_dba("SELECT lag FROM outbox.subscriptions WHERE name = 'outbox.acks'") == [(lag,)])


def test_the_extension_is_not_dropped_with_waiting_or_dead_records(service):
    service.subscribe(options="attempts => 1")
    service.send("a1 b1 b2")
    service.call("fail(%s, 'no')", service.receive()["a1"])
    for statement in DROP, "DROP SCHEMA outbox CASCADE":
        with pytest.raises(Refused, match="3 records are not finished") as refused:
            service.as_dba(statement)
    assert "outbox.allow_data_loss" in refused.value.diag.message_hint
    service.sql("SELECT outbox.discard_record(record_id, 'enough') FROM outbox.inbox")
    service.as_dba(DROP)


@pytest.mark.release
def test_a_dead_record_that_its_partition_has_passed_keeps_the_extension_until_its_loss_is_allowed(service):
    service.sql("INSERT INTO bad VALUES ('a1')")
    service.subscribe("take", "attempts => 1")
    service.call("set_subscription('s', ordering => 'partition')")
    service.send("a1")
    with pytest.raises(Refused, match="1 record is not finished"):
        service.as_dba(DROP)
    service.as_dba(f"SET LOCAL outbox.allow_data_loss = on; {DROP}")


@pytest.mark.release
def test_an_outcome_on_its_way_keeps_the_extension(service):
    shop = Sender(service)
    ids = shop.send("a")
    shop.wait_published()
    with pytest.raises(Refused, match="1 record is not finished"):
        service.as_dba(f"SELECT outbox.ack('{ids['a']}', 'pay'); {DROP}")


@on_both_kinds(pytest.mark.release)
def test_the_topic_of_answers_is_changed_only_as_the_hint_says_while_it_may_have_unread_ones(service):
    shop = Sender(service)
    operator = f"{service.role}_ops"
    service.as_dba(f"CREATE ROLE {operator} LOGIN; SELECT outbox.grant_operator('{operator}')")

    def set_topic(topic):
        service.cluster.sql("SELECT outbox.set_ack_topic(%s)", [topic], service.dbname, user=operator)

    other = service.kafka.create_topic(f"{service.topic}.other", 1)
    ids = shop.send("a")
    shop.wait_published()
    wait_lag(shop, 0)
    with pytest.raises(Refused, match="may have unread answers"):  # The lag is some seconds old.
        set_topic(other)
    set_topic(shop.acks)

    shop.operate("waive_ack(%s, 'pay', 'by hand')", ids["a"])
    shop.operate("pause_subscription('outbox.acks')")
    shop.answer(ids["a"])
    wait_lag(shop, 1)
    with pytest.raises(Refused, match="may have unread answers"):
        set_topic(other)
    shop.operate("resume_subscription('outbox.acks')")
    shop.wait_outcomes(a="acked_late")

    # Nobody can have answered a message that is held back.
    shop.at_publisher("pause_topic(%s)", shop.topic)
    ids = shop.send("b")
    wait_lag(shop, 0)
    set_topic(other)
    shop.at_publisher("resume_topic(%s)", shop.topic)
    shop.acks = other
    shop.answer(ids["b"])
    shop.wait_outcomes(a="acked_late", b="acked")

    shop.send("c")
    shop.wait_published()
    with pytest.raises(Refused) as refused:
        shop.operate("set_ack_topic('third')")
    service.as_dba("SELECT " + refused.value.diag.message_hint.split("SELECT ")[1])
    assert service.as_dba("SELECT topic FROM outbox.subscriptions WHERE name = 'outbox.acks'") == [("third",)]
