"""A sender's program learns how each expected answer has ended. sql/outcome.sql has what one session sees."""

import confluent_kafka
import psycopg
import pytest
from harness import seeded, size, wait_until
from harness.inbox import on_both_kinds
from harness.sender import Sender

TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
ALERT = "SELECT text FROM outbox.alerts WHERE code = 'ack_late' AND ended_at IS NULL"


@pytest.fixture
def shop(service):
    return Sender(service)


@on_both_kinds(extension=pytest.mark.basic)
def test_each_way_in_which_an_answer_ends_is_a_record_and_only_the_first_bad_one_counts(shop, service):
    ids = shop.send("abcde")
    for _ in range(2):
        shop.answer(ids["a"], '{"paid": 1}')
        shop.answer(f"failed:{ids['b']}", error_code="declined")
    shop.answer(f"failed:{ids['a']}")
    shop.answer(ids["c"], consumer="pay-refunds")
    shop.operate("waive_ack(%s, 'pay', 'by hand')", ids["d"])
    assert service.call("ack(%s, 'pay')", ids["e"])
    shop.set_timeout("1 ms")
    shop.wait_outcomes(a='acked {"paid": 1}', b="failed declined", c="late", e="acked")
    shop.set_timeout("1 day")  # The program has been told, so this changes nothing.
    assert shop.missing() == {"b": "failed", "c": "late"}
    wait_until(lambda: '"pay-refunds" has answered' in str(service.at_reader(ALERT)), 30, lambda: service.at_reader(ALERT))
    assert service.at_reader("SELECT value FROM outbox.metrics WHERE name = 'outbox_missing_acks'") == [(1,), (1,)]

    shop.answer(f"failed:{ids['c']}")
    for key in "ddbc":
        shop.answer(ids[key], "2")
    shop.wait_outcomes(a='acked {"paid": 1}', b="failed declined, acked_late 2", c="late, acked_late 2", d="acked_late 2", e="acked")
    assert shop.missing() == {}
    service.wait("(state, lag, consumed, position IS NULL) = ('running', 0, 7, true)")
    wait_until(lambda: not service.at_reader(ALERT))


@on_both_kinds(pytest.mark.release)
def test_an_outcome_names_its_message_and_keeps_its_order_without_a_key(shop, service):
    service.call("set_consumer('s', 'shop'), outbox.set_subscription('s', inbox_limit => 1)")
    enqueue = "enqueue(%s, 'order', headers => jsonb_build_object('traceparent', %s::text, 'secret', 1), publish_at => now() + %s)"
    service.call("cancel(%s)", service.call(enqueue, shop.topic, TRACE, "1 day"))
    message = str(service.call(enqueue, shop.topic, TRACE, "1 ms"))
    shop.set_timeout("1 ms")
    service.wait("waiting = 1")
    service.call("ack(%s, 'pay', '\"paid\"')", message)
    service.wait("waiting = 2")
    if not service.is_at_source:
        assert not service.call("wait_consumed('s', '10 ms')")
    for outcome, payload in (("late", None), ("acked_late", '"paid"')):
        ((lease, *record),) = service.sql("SELECT lease, topic, key, message_id, payload, headers FROM outbox.receive('shop', 10)")
        assert record == [shop.topic, None, message, payload, {"id": message, "outcome": outcome, "consumer": "pay", "traceparent": TRACE}]
        service.call("complete(%s)", lease)
    assert service.is_at_source or service.call("wait_consumed('s')")


@on_both_kinds()
def test_answers_that_race_their_timeouts_are_acked_alone_or_late_and_then_acked_late(shop, service, kafka):
    ids = shop.send(map(str, range(size(400, 20_000))))
    shop.wait_published()
    waiting = [*ids.values()]
    seeded("answers").shuffle(waiting)
    last = waiting.pop()
    producer = confluent_kafka.Producer({"bootstrap.servers": kafka.bootstrap})

    def answer_some():
        for message in waiting[:10]:
            producer.produce(shop.acks, "", str(message), headers={"consumer": "pay"})
        service.sql("SELECT outbox.ack(unnest(%s::uuid[]), 'pay'), pg_sleep(0.002)", [waiting[10:20]])
        del waiting[:20]

    answer_some()
    shop.set_timeout("1 ms")
    while waiting:
        answer_some()
    assert producer.flush(120) == 0
    wait_until(lambda: service.sql("SELECT 1 FROM outbox.inbox WHERE message_id = %s", [str(last)]))
    shop.answer(last)
    wait_until(lambda: sum("acked" in outcome for outcome in shop.outcomes().values()) == len(ids))
    shop.let_upkeep_pass()
    assert {*shop.outcomes().values()} == {"acked", "late, acked_late"}
    assert shop.missing() == {}


@on_both_kinds(pytest.mark.release)
def test_an_open_transaction_holds_up_only_the_answers_that_it_has_given(shop, service):
    shop.at_publisher("pause_topic(%s)", shop.topic)
    ids = shop.send("abcd")
    with service.connect() as commits, service.connect() as rolls_back:
        commits.execute("SELECT outbox.ack(%s, 'pay')", [ids["a"]])
        rolls_back.execute("SELECT outbox.ack(%s, 'pay')", [ids["b"]])
        shop.answer(ids["d"])
        shop.wait_outcomes(d="acked")  # before its message is published
        shop.set_timeout("1 ms")
        shop.at_publisher("resume_topic(%s)", shop.topic)
        shop.wait_outcomes(c="late", d="acked")
        rolls_back.rollback()
    shop.wait_outcomes(a="acked", b="late", c="late", d="acked")


@on_both_kinds()
def test_nobody_is_late_while_the_answers_are_not_read_and_a_malformed_one_is_dead(shop, service):
    shop.operate("pause_subscription('outbox.acks')")
    ids = shop.send("ab")
    shop.answer(ids["a"])
    shop.answer(ids["b"], "{no JSON")
    shop.answer("no id", "{no JSON")
    shop.wait_published()
    shop.set_timeout("1 ms")
    wait_until(lambda: service.as_dba("SELECT lag FROM outbox.subscriptions WHERE name = 'outbox.acks'") == [(3,)])
    shop.let_upkeep_pass()
    assert shop.outcomes() == {}
    assert service.as_dba("SELECT problem FROM outbox.expected_acks") == [('subscription "outbox.acks" is paused',)]
    shop.operate("resume_subscription('outbox.acks')")
    shop.wait_outcomes(a="acked", b="late")
    assert service.as_dba("SELECT key, error_code FROM outbox.dead_records") == [(str(ids["b"]), "OX007")]
    with pytest.raises(psycopg.DatabaseError, match="malformed answer: its payload"):
        shop.operate("resend_record(record_id) FROM outbox.dead_records")


@on_both_kinds(pytest.mark.release)
def test_outcomes_that_wait_in_a_paused_subscription_raise_an_alert(shop, service):
    service.at_reader("SELECT outbox.set_alert('subscription_stalled', after => '0')")
    service.call("pause_subscription('s')")
    service.call("ack(%s, 'pay')", shop.send("a")["a"])
    service.wait_alerts("subscription_stalled")
    service.call("resume_subscription('s')")
    service.wait_alerts()


@on_both_kinds(pytest.mark.release)
def test_a_discard_is_an_outcome_and_warns_where_nobody_subscribes(service):
    shop = Sender(service, subscribes=False)
    ids = shop.withdraw("abcd")
    wait_until(lambda: shop.missing() == {})
    wait_until(lambda: service.at_reader("SELECT 1 FROM outbox.metrics WHERE name = 'outbox_missing_acks'"))
    assert "nobody subscribes to the outcomes" in str(shop.at_publisher("discard(%s, 'wrong')", ids["a"]))
    if service.is_at_source:
        service.source.wait_backlog("waiting + dead = 3")
    service.call("subscribe_outcomes('s', %s)", shop.topic)
    wait_until(lambda: not service.at_reader("SELECT 1 FROM outbox._source_answer WHERE NOT has_outcomes"))
    shop.set_timeout("1 ms")
    assert shop.at_publisher("resend(%s), outbox.discard(%s, 'wrong')", ids["b"], ids["c"]) == []
    assert shop.at_publisher("discard_all(%s, 'wrong')", shop.topic) == []
    shop.wait_outcomes(b="late", c="discarded", d="discarded")
    shop.answer(ids["c"])
    shop.wait_outcomes(b="late", c="discarded, acked_late", d="discarded")
    assert shop.missing() == {"b": "late"}


def test_a_new_subscription_gets_what_is_overdue_and_the_late_answers_after_unexpect(service):
    shop = Sender(service, subscribes=False)
    ids = shop.send("abc")
    service.call("nack(%s, 'pay')", ids["a"])
    shop.set_timeout("1 ms")
    service.call("subscribe_outcomes('first', %s)", shop.topic)
    first = "SELECT waiting FROM outbox.subscriptions WHERE name = 'first'"
    wait_until(lambda: service.sql(first) == [(3,)])
    shop.operate("waive_ack(%s, 'pay', 'by hand')", ids["c"])
    for _ in range(2):
        service.call("subscribe_outcomes('s', %s)", shop.topic)
        shop.wait_outcomes(a="failed", b="late")
    shop.operate("unexpect_ack(%s, 'pay')", shop.topic)
    shop.answer(ids["b"])
    shop.wait_outcomes(a="failed", b="late, acked_late")
    wait_until(lambda: service.sql(first) == [(4,)])


@pytest.mark.release
def test_what_a_function_has_compensated_is_no_news_and_a_replay_makes_no_outcome(service):
    shop = Sender(service, subscribes=False)
    service.as_dba("CREATE FUNCTION undo(key text) RETURNS void LANGUAGE sql AS ''")
    shop.operate("on_missing_ack(%s, 'undo')", shop.topic)
    ids = shop.send("a")
    shop.set_timeout("1 ms")
    wait_until(lambda: shop.missing("called_at")["a"])
    service.call("subscribe_outcomes('s', %s)", shop.topic)
    shop.operate("replay(%s::uuid)", ids["a"])
    shop.send("b")
    shop.wait_outcomes(b="late")
    shop.answer(ids["a"])
    shop.wait_outcomes(a="acked_late", b="late")


@pytest.mark.release
def test_a_dead_letter_that_was_acknowledged_is_not_discarded_for_its_sender_even_after_retention(shop, service):
    service.call("ack(%s, 'pay')", shop.withdraw("a")["a"])
    shop.operate("_forget_acks(1000000)")
    shop.operate("discard_all(%s, 'Kafka had it')", shop.topic)
    shop.let_upkeep_pass()
    assert shop.outcomes() == {"a": "acked"}
