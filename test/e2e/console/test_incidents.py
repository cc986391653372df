"""Incidents that are finished in the console, from its overview and without SQL."""

import pytest
from harness import size, wait_until
from harness.background import InBackground
from harness.browser import ENTER, SELECT_ALL
from harness.console import Console
from harness.incident import MANY

pytestmark = pytest.mark.release

ORDER_BY_NUMBER = """
WITH new AS (INSERT INTO orders SELECT FROM generate_series(1, %s) RETURNING id)
SELECT count(outbox.enqueue(%s, jsonb_build_object('total', id), 'order ' || id)) FROM new
"""
SHIP = """
CREATE OR REPLACE FUNCTION ship(payload jsonb, key text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM pg_advisory_xact_lock_shared(1);
  ASSERT NOT ({}), 'no stock for <i>' || key;
  INSERT INTO paid (id, key) VALUES ((payload ->> 'total')::integer, key);
END $$
"""


@pytest.fixture
def console(incident, closing):
    return closing(Console(incident.cluster, incident.dbname, incident.dbname))


@pytest.fixture
def browser(chromium, console):
    chromium.open(console.link)
    yield chromium
    assert chromium.evaluate("document.querySelector('i')") is None and chromium.text("#note") == ""
    chromium.open("about:blank")


def let_die(incident, count):
    incident.sql(SHIP.format("true"))
    incident.sql(ORDER_BY_NUMBER, [count, incident.topic])
    incident.catch_up()


@pytest.mark.parametrize("ordering", ["key", "partition"])
def test_all_dead_records_are_resent_although_ten_fail_again_and_a_later_one_is_left(incident, browser, ordering):
    incident.sql("SELECT outbox.set_subscription('shipping', %s)", [ordering])
    count = MANY if ordering == "key" else size(100, 2000)
    let_die(incident, count)
    browser.wait_text("nav [href='#records']", f"{count:,}")
    browser.go("Dead records")
    browser.wait_text("#errors", "such as no stock for <i>order", "1–1 of 1")
    browser.click("#records", f"Resend all {count:,}")
    browser.wait_text("#confirm[open]", f"Resend {count:,} dead records?")
    let_die(incident, 1)
    incident.sql(SHIP.format(f"(payload ->> 'total')::integer % {count // 10} = 0"))
    browser.confirm()
    browser.wait_text("#outcome", f"Resent {count - 10:,} dead records. It failed for 10", "no stock for")
    browser.wait_text("#records", "of 11")
    browser.check_widths("resent")
    assert incident.sql("SELECT count(*), count(DISTINCT id) FROM paid") == [(count - 10, count - 10)]


def test_long_work_shows_its_progress_and_can_be_stopped(incident, browser):
    let_die(incident, 100)
    incident.sql(SHIP.format("false"))
    browser.go("Dead records")
    browser.click("#errors", "Resend all")
    with incident.cluster.connect(incident.dbname) as other:
        other.execute("SELECT pg_advisory_xact_lock(1)")
        browser.confirm()
        browser.find("#confirm progress[max='100']:not([hidden])")
        browser.picture("progress")
        browser.click("#confirm", "Stop")
    browser.wait_text("#outcome", "Stopped with")
    paid = incident.value("SELECT count(*) FROM paid")
    assert paid < 100 and f"Stopped with {100 - paid} left" in browser.text("#outcome")


def test_a_discard_spares_what_the_filter_hides_and_what_is_alive_again(incident, browser):
    incident.sql("SELECT outbox.subscribe_inbox('shipping', %s)", [incident.topic])
    incident.sql(ORDER_BY_NUMBER, [3, incident.topic])
    incident.wait("SELECT waiting = 3 FROM outbox.subscriptions")
    reason = "CASE key WHEN 'order 1' THEN 'HTTP 503' ELSE 'HTTP 400' END"
    incident.sql(f"SELECT outbox.fail(lease, {reason}, false) FROM outbox.receive('shipping', 3)")
    browser.go("Dead records")
    browser.find("#records [type=search]").send_keys("400")
    browser.wait_text("#records", "1–2 of 2")
    browser.click("#errors", "Discard all")
    browser.wait_text("#confirm[open]", "Discard 2 records?", "errors of this group differ")
    incident.sql("SELECT outbox.resend_records('shipping', key => 'order 2')")
    browser.find("#confirm-reason").send_keys("bad address", ENTER)
    browser.wait_text("#outcome", "Discarded 1 record.", "1 had changed meanwhile")
    assert incident.sql("SELECT key FROM outbox.inbox ORDER BY key") == [("order 1",), ("order 2",)]


def test_the_page_of_an_inbox_shows_each_state_and_a_search_finds_its_records(incident, browser, console):
    long = "backoff => '1 day', backoff_cap => '1 day', timeout => '1 day'"
    incident.sql(f"SELECT outbox.subscribe_inbox('shipping', %s, {long})", [incident.topic])
    incident.order(150)
    incident.wait("SELECT waiting = 150 FROM outbox.subscriptions")
    dead, failed, _leased = incident.sql("SELECT lease, key, message_id FROM outbox.receive('shipping', 3)")
    incident.sql("SELECT outbox.fail(%s, 'unknown <i>country', false), outbox.fail(%s, 'the carrier is down')", [dead[0], failed[0]])
    browser.wait_text("nav [href='#records']", "1")
    browser.go("Consumers")
    browser.click("#subscriptions", "shipping")
    browser.wait_text("#detail", "143\nwaiting", "1\nleased", "1\nfailed", "4\nheld", "1\ndead")
    browser.check_widths("subscription")
    browser.click("#records", "2 behind it")
    browser.wait_text("#records", "1–2 of 2")
    browser.click("#errors", "Try now")
    browser.confirm()
    browser.wait_text("#outcome", "Ended the back-off of 1 record.")
    assert (failed[2],) in incident.sql("SELECT message_id FROM outbox.receive('shipping', 100)")

    browser.go("Find a message")
    browser.find("#search-text").send_keys(dead[1], ENTER)
    browser.wait_text("#found-records", "1–3 of 3", "held")
    browser.open(f"{console.link}#search?by=text&text={dead[2].upper()}")
    browser.wait_text("#found-records", "1–1 of 1", "unknown <i>country")
    browser.check_widths("found-records")
    program = "SELECT outbox.fail(lease, 'again', false) FROM outbox.receive('shipping')"
    with InBackground(incident.cluster, lambda session: session.execute(program), 0.05, incident.dbname):
        browser.click("#found-records", "Resend")
        browser.confirm()
        browser.wait_text("#outcome", "Resent 1 dead record.", "1 failed again.")


def test_an_operator_frees_the_records_of_a_killed_worker_and_of_a_wrong_snooze(incident, browser):
    incident.sql("SELECT outbox.subscribe_inbox('shipping', %s, timeout => '1 day')", [incident.topic])
    incident.sql(ORDER_BY_NUMBER, [3, incident.topic])
    incident.wait("SELECT waiting = 3 FROM outbox.subscriptions")
    incident.sql("SELECT outbox.snooze(lease, '30 days') FROM outbox.receive('shipping', 3) WHERE key = 'order 1'")
    browser.go("Consumers")
    browser.click("#subscriptions", "shipping")
    for action, outcome, attempt in ("End snooze", "snooze of 1 record.", 1), ("End lease", "lease of 1 record.", 2):
        browser.click("#records", action)
        browser.confirm()
        browser.wait_text("#outcome", outcome)
        assert incident.sql("SELECT attempt, outbox.complete(lease) FROM outbox.receive('shipping', 3)") == [(attempt, "")]


def test_the_messages_of_a_bad_deploy_are_withdrawn_and_discarded_and_the_good_ones_stay(incident, browser):
    incident.cluster.wait_worker(incident.dbname)
    incident.run("SELECT outbox.pause_topic('orders')")
    incident.order(100, headers={"version": 1})
    since = incident.value("SELECT clock_timestamp()::text")
    incident.order_wrongly()
    until = incident.value("SELECT clock_timestamp()::text")
    incident.order(50)
    browser.wait_text("#problems", "is paused")
    browser.click("#problems [data-key^=topic_paused]", "Show details")
    for name, text, expected in ("header", "version: 1", "of 100"), ("key", "k7", "of 2"), ("since", "2027-02-30", "is not a time"):
        browser.find(f"#waiting [name={name}]").send_keys(text)
        browser.wait_text("#waiting", expected)
    for name, text in {"header": "\b", "key": "\b", "since": since, "until": until}.items():
        browser.find(f"#waiting [name={name}]").send_keys(SELECT_ALL, text)
    browser.wait_text("#waiting", f"Withdraw all {MANY:,}…")
    browser.check_widths("waiting")
    browser.click("#waiting", "Withdraw all")
    browser.find("#confirm[open] #confirm-reason").send_keys("bad deploy")
    browser.check_widths("withdraw-all")
    browser.click("#confirm", "Withdraw and discard")
    browser.wait_text("#outcome", f"Withdrew {MANY:,} messages.", f"Discarded {MANY:,} of them.")
    browser.click("#tools", "Resume topic")
    incident.assert_each_order_is_paid_once()
    assert incident.sql("TABLE outbox.failures") == []


def test_withdrawn_messages_are_discarded_as_a_group_and_a_resend_tells_what_fails_again(incident, browser):
    incident.order(30, headers={"outbox-partition": "7"})
    incident.drain()
    incident.run("SELECT outbox.pause_topic('orders')")
    incident.order_wrongly()
    incident.run("SELECT outbox.withdraw_all('orders', 'bad deploy'); SELECT outbox.resume_topic('orders')")
    browser.go("Dead letters")
    browser.click("#dead-letters", f"Resend all {MANY + 30:,}")
    browser.wait_text("#confirm[open]", "messages that were withdrawn")
    browser.click("#confirm", "Cancel")
    incident.run("SELECT outbox.pause_topic('orders')")
    incident.order(5)
    incident.run("SELECT outbox.withdraw_all('orders', 'for tomorrow'); SELECT outbox.resume_topic('orders')")
    browser.wait_text("#reasons", "for tomorrow", "bad deploy")
    browser.click("#reasons tbody tr:first-child", "Discard all")
    browser.find("#confirm[open] #confirm-reason").send_keys("wrong", ENTER)
    browser.wait_text("#outcome", f"Discarded {MANY:,} dead letters.")
    browser.click("#dead-letters", "Resend all 35…")
    browser.confirm()
    browser.wait_text("#fates", "30 failed again")


def test_overdue_orders_are_listed_and_waived_and_a_failed_one_is_told_from_them(incident, browser):
    incident.sql("SELECT outbox.expect_ack(%s, 'the <i>bank', '1 ms')", [incident.topic])
    incident.sql(ORDER_BY_NUMBER, [MANY, incident.topic])
    incident.sql("SELECT outbox.nack(message_id, 'the <i>bank', 'HTTP 402') FROM outbox.messages WHERE key = 'order 2'")
    browser.go("Missing answers")
    browser.wait_text("#answers", "order 1", "HTTP 402", f"of {MANY:,}")
    browser.check_widths("answers")
    browser.click("#answer-counts", f"{MANY - 1:,}")
    browser.click("#answers", f"Waive all {MANY - 1:,}")
    browser.find("#confirm[open] #confirm-reason").send_keys("cancelled", ENTER)
    browser.wait_text("#outcome", f"Waived {MANY - 1:,} answers.")
    browser.find("#answers [name=state]").send_keys("failed")
    browser.wait_text("#answers", "1–1 of 1")
    browser.click("#answers", "order 2")
    browser.wait_text("#detail", 'Failed at "the <i>bank", with the code HTTP 402')
    browser.click("#detail", "Waive")
    browser.press("by phone", ENTER)
    browser.wait_text("#detail", 'Waived for "the <i>bank"', "by phone")
    assert incident.sql("TABLE outbox.missing_acks") == []

    incident.sql("SELECT outbox.subscribe_outcomes('results', %s)", [incident.topic])
    incident.sql("SELECT outbox.ack(message_id, 'the <i>bank') FROM outbox.messages WHERE key = 'order 2'")
    incident.wait("SELECT count(*) = 1 FROM outbox.inbox WHERE headers ->> 'outcome' = 'acked_late'")
    browser.go("Consumers")
    browser.wait_text("#subscriptions", f"outcomes of {incident.topic}")
    browser.click("#subscriptions", "results")
    browser.wait_text("#detail", "Gets outcomes of", "records wait", "before the inbox")
    browser.wait_text("#records", "order 2", "outcome")
    assert browser.text("#tools") == "Pause" and "partition" not in browser.text("#records")
    browser.click("#records", "Discard…")
    browser.find("#confirm[open] #confirm-reason").send_keys("known", ENTER)
    browser.wait_text("#outcome", "Discarded 1 record.")

    for source, late in ("east", 771), ("west", 772):
        incident.sql("INSERT INTO outbox._source_answer VALUES (%s, 'orders', 'bank', now(), %s, 0)", [source, late])
    browser.go("Missing answers")
    browser.wait_text("#answer-counts", "east", "771", "west", "772")


def test_an_answer_that_follows_a_failure_or_its_time_is_no_green_step(incident, browser, console):
    incident.sql("SELECT outbox.expect_ack(%s, 'bank', '1 day'), outbox.expect_ack(%s, 'post', '1 day')", [incident.topic] * 2)
    incident.sql("SELECT outbox.expect_ack(%s, 'stock', '1 ms')", [incident.topic])
    incident.order(1)
    incident.wait("SELECT count(*) = 1 FROM outbox.missing_acks WHERE state = 'late'")
    message = incident.value("SELECT message_id FROM outbox.messages")
    incident.sql("SELECT outbox.nack(%s, 'bank')", [message])
    incident.sql("SELECT outbox.ack(%s, consumer) FROM unnest('{bank, post, stock}'::text[]) AS consumer", [message])
    browser.open(f"{console.link}#message/{message}")
    browser.wait_text("#detail", 'Acked by "post"')
    bank, stock = browser.evaluate("[...document.querySelectorAll('.timeline .warning')].map((step) => step.innerText)")
    assert 'Acked late by "bank"' in bank and "after this consumer had reported a failure" in bank
    assert 'Acked late by "stock"' in stock and "after its time" in stock
    browser.check_widths("acked-late")


def test_the_dialog_for_withdrawing_says_that_more_messages_wait_in_a_source(incident, browser, console):
    incident.cluster.wait_worker(incident.dbname)
    incident.run("SELECT outbox.pause_topic('orders')")
    incident.order(3)
    incident.sql("INSERT INTO outbox._held_at_source VALUES ('east', %s)", [incident.topic])
    browser.open(f"{console.link}#topic/{incident.topic}")
    browser.click("#waiting", "Withdraw all")
    browser.wait_text("#confirm[open]", 'wait in source "east", and a resume would publish them')
    browser.click("#confirm", "Cancel")
    incident.sql("DELETE FROM outbox._held_at_source")
    wait_until(lambda: "east" not in browser.text("#detail"))


def test_a_stopped_subscription_is_recovered(incident, browser):
    incident.order(100)
    incident.catch_up()
    incident.recreate_topic()
    browser.click("#problems [data-key^=subscription_stopped]", "Show details")
    browser.click("#tools", "Recover")
    browser.confirm()
    browser.wait_text("#outcome", "goes on")
    incident.order(100)
    incident.assert_each_order_is_paid_once()
