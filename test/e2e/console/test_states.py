"""Each page shows the true state of a message, a topic, a subscription and a wait, and leads to all of them."""

import datetime
import re

import pytest
from harness import wait_until
from harness.browser import ENTER, SELECT_ALL
from harness.console_stage import TOO_LARGE

STEPS = "[...document.querySelectorAll('.timeline li > b')].map((title) => title.innerText)"
# A real wait needs standbys and two Kafkas. The tests of failovers and relays check that the views have these codes.
CHANGE_OVERVIEW = """((real, changes) => {
    window.realFetch = real;
    window.fetch = async (url, options) => {
        const response = await real(url, options);
        return url.startsWith("api/overview") ? Response.json({...(await response.json()), ...changes}) : response;
    };
    document.dispatchEvent(new Event("refresh"));
})(window.realFetch ?? fetch, arguments[0])"""


@pytest.fixture
def browser(chromium, shared_stage):
    yield chromium
    assert chromium.text("#note") == ""
    chromium.open("about:blank")
    shared_stage.clear()


@pytest.fixture
def stage(shared_stage):
    return shared_stage


def state_of(rows, key):
    return f'{rows} [data-key="{key}"] [data-label=State]'


@pytest.mark.release
def test_dead_records_show_their_code_and_their_whole_error_and_one_code_is_resent(browser, stage, unique):
    traceback = "Traceback (most recent call last):\n" + '  File "shop.py", in ship\n' * 30 + "the middle\n" * 70 + "KeyError: zip"
    stage.dead_records(unique, [("E_CARD", traceback), ("E_STOCK", traceback), ("E_STOCK", traceback)])
    browser.open(f"{stage.console.link}#records")
    browser.wait_text("#errors", "E_CARD", "E_STOCK", "KeyError: zip")
    browser.find("#records summary").click()
    browser.wait_refreshed()
    assert browser.text("#records details[open] pre") == traceback
    browser.check_widths("traceback")
    browser.choose("#records [name=code]", "E_STOCK")
    browser.click("#records", "Resend all 2")
    browser.wait_text("#confirm[open]", 'error code "E_STOCK"')
    browser.confirm()
    wait_until(lambda: stage.sql("SELECT error_code FROM outbox.dead_records") == [("E_CARD",)])
    stage.sql("SELECT outbox.complete(lease) FROM outbox.receive(%s, 2)", unique)
    browser.wait_text("#outcome", "Resent 2 dead records.")


@pytest.mark.release
@pytest.mark.parametrize(("code", "words"), [("OX008", "had the same id"), ("OX009", "may have taken effect before")])
def test_the_dead_records_that_outbox_makes_are_explained(browser, stage, unique, code, words):
    stage.dead_records(unique, [(code, "a reason")])
    browser.open(f"{stage.console.link}#records")
    browser.wait_text("#records", code, words)
    browser.go("Overview")
    browser.wait_text("#problems", code, words)


@pytest.mark.release
def test_a_subscription_shows_its_filter_its_waiting_records_its_alerts_and_its_pause(browser, stage, unique):
    topic = stage.kafka.create_topic(unique, partitions=1)
    stage.sql("""SELECT outbox.subscribe_inbox(%s, %s, headers => '{"type": "Paid"}')""", unique, topic)
    stage.sql("SELECT outbox.set_alert('inbox_unattended', after => '1 day')")
    for kind in ("Paid", "Other"):
        stage.enqueue(b"{}", headers=f'{{"type": "{kind}"}}', topic=topic)
    wait_until(lambda: stage.sql("SELECT waiting, filtered, lag FROM outbox.subscriptions") == [(1, 1, 0)])
    browser.open(stage.console.link)
    browser.wait_text("#problems", "1 record in its inbox")
    browser.go("Consumers")
    browser.wait_text(state_of("#subscriptions", unique), "records wait")
    browser.click("#subscriptions", unique)
    browser.wait_text("#detail", '{"type":"Paid"}', "Filtered out\n1")
    stage.sql("SELECT outbox.set_alert('inbox_unattended', after => '0')")
    browser.wait_text("#problems", "No program takes the records")
    browser.wait_text("#detail .badge", "unattended")

    browser.open(f"{stage.console_of_monitor().link}#consumers")
    browser.wait_text(state_of("#subscriptions", unique), "unattended")
    stage.sql("SELECT outbox.pause_subscription(%s)", unique)
    browser.wait_text(state_of("#subscriptions", unique), "paused")
    browser.wait_text("#problems", "is paused")
    stage.sql("SELECT outbox.set_alert('inbox_unattended', after => '1 day')")


@pytest.mark.release
def test_a_topic_is_ok_only_while_it_is_published_to(browser, stage, unique):
    stage.sql("SELECT outbox.set_topic(%s, attempts => 5)", unique)
    stage.enqueue(b"{}")
    browser.open(f"{stage.console.link}#topics")
    browser.wait_text(state_of("#topics", stage.topic), "ok")
    assert browser.text(state_of("#topics", unique)) == "nothing published"
    stage.sql("SELECT outbox.pause()")
    browser.wait_text(state_of("#topics", stage.topic), "paused")
    browser.click("#topics", unique)
    browser.wait_text("#problems", "Publishing is paused")
    browser.wait_text("#detail .badge", "missing in Kafka")
    stage.kafka.create_topic(unique, partitions=1)
    stage.sql("SELECT outbox.resume()")
    stage.enqueue(b"{}", topic=unique)
    browser.wait_text("#detail .badge", "ok")


@pytest.mark.release
def test_a_topic_without_messages_is_reached_by_its_name(browser, stage, unique):
    stage.kafka.create_topic(unique, partitions=3)
    browser.open(f"{stage.console.link}#topics")
    browser.find("#topics [type=search]").send_keys(unique)
    browser.click("#topics", f'Open the topic "{unique}"')
    browser.wait_text("#detail", "nothing published", "3 partitions")


@pytest.mark.release
def test_withdrawn_messages_are_no_failures_to_resend(browser, stage):
    stage.sql("SELECT outbox.pause_topic(%s)", stage.topic)
    wait_until(lambda: stage.sql("SELECT 1 FROM outbox.topics WHERE paused_since IS NOT NULL"))
    message_id = stage.enqueue(b"{}")
    stage.withdraw(stage.topic, message_id)
    browser.open(stage.console.link)
    browser.wait_text("#problems", "1 withdrawn message", "Discard the withdrawn")
    browser.wait_text("#counts", "0\ndead letters", "1\nwithdrawn")
    assert "Fix the cause" not in browser.text("#problems")
    browser.open(stage.console_of_monitor().link)
    browser.wait_text("#problems", "has withdrawn messages", "Discard the withdrawn")

    browser.open(f"{stage.console.link}#message/{message_id}")
    browser.wait_text("#detail .badge", "withdrawn")
    stage.dead_letter()
    browser.go("Overview")
    browser.wait_text("#problems", "1 withdrawn message", "1 dead letter to resend")


def test_a_message_shows_each_step_in_its_order(browser, stage, unique):
    right = stage.dead_records(unique, [])
    stage.sql("SELECT outbox.expect_ack(%s, 'bank', '1 day')", right)
    message_id = stage.dead_letter(b"first" + TOO_LARGE, b"k")
    stage.sql("SELECT outbox.resend(%s, jsonb_build_object('topic', %s::text, 'payload', 'second'))", message_id, right)
    wait_until(lambda: stage.sql("SELECT published_at IS NOT NULL FROM outbox.explain(%s)", message_id) == [(True,)])
    wait_until(lambda: stage.sql("SELECT outbox.fail(lease, 'no stock', false, 'E_STOCK') FROM outbox.receive(%s)", unique))
    assert stage.sql("SELECT outbox.waive_ack(%s, 'bank', 'by phone')", message_id) == [(True,)]
    stage.sql("SELECT outbox.ack(%s, 'bank')", message_id)
    browser.open(f"{stage.console.link}#message/{message_id}")
    browser.wait_text("#detail", "Acked late")
    assert browser.evaluate(STEPS) == ["Enqueued", "Dead", "Resent", "Published", "Record dead", "Waived", "Acked late"]
    browser.wait_text("#detail", f"Enqueued for {stage.topic}", f"to {right} with a corrected payload", "E_STOCK", "First payload\nfirstx")
    browser.check_widths("corrected")


@pytest.mark.release
def test_an_answer_is_never_due_for_a_message_that_is_older_than_its_expectation(browser, stage, unique):
    topic = stage.kafka.create_topic(unique, partitions=1)
    old = stage.enqueue(b"{}", topic=topic)
    new = stage.late_answers(topic, ["bank"])
    is_due = "SELECT due_at IS NOT NULL FROM outbox.deliveries(%s)"
    assert [stage.sql(is_due, message_id) for message_id in (old, new)] == [[(False,)], [(True,)]]
    browser.open(f"{stage.console.link}#message/{old}")
    browser.wait_text(".timeline .warning", 'Not acked yet by "bank", with no deadline')
    stage.sql("SELECT outbox.ack(%s, 'bank')", old)
    browser.wait_text("#detail", 'Acked by "bank"')


@pytest.mark.release
def test_the_times_in_a_text_of_the_database_are_in_the_zone_of_the_browser(browser, stage):
    message_id = stage.dead_letter()
    ((failed_at,),) = stage.sql("SELECT last_failed_at::timestamptz(0) FROM outbox.dead_letters")
    local = failed_at.astimezone(datetime.timezone(datetime.timedelta(hours=5, minutes=45)))
    browser.driver.execute_cdp_cmd("Emulation.setTimezoneOverride", {"timezoneId": "Asia/Kathmandu"})
    browser.open(f"{stage.console.link}#message/{message_id}")
    browser.wait_text("#detail", "dead letter of topic")
    shown = browser.text("#detail")
    browser.driver.execute_cdp_cmd("Emulation.setTimezoneOverride", {"timezoneId": ""})
    assert f"since {local:%Y-%m-%d %H:%M:%S} after" in shown and not re.search(r":\d\d[+-]\d\d", shown)


@pytest.mark.release
def test_a_search_finds_a_message_among_many_of_its_key(browser, stage, unique):
    busy = stage.kafka.create_topic(unique, partitions=1)
    wanted = stage.enqueue(b"{}", unique.encode())
    oldest = stage.enqueue(b"{}", unique.encode(), topic=busy)
    stage.sql("SELECT outbox.enqueue(%s, '{}', %s) FROM generate_series(1, 21)", busy, unique)
    browser.open(f"{stage.console.link}#search")
    browser.wait_text("#connection", "role")
    browser.find("#search-text").send_keys(SELECT_ALL, unique, ENTER)
    browser.wait_text("#search-outcome", "The newest 20")
    assert wanted in browser.text("#found") and oldest not in browser.text("#found")
    browser.click("#found", "Show older")
    browser.wait_text("#search-outcome", "This key has 23 messages.")
    assert oldest in browser.text("#found")


@pytest.mark.release
def test_on_a_phone_a_link_to_a_list_brings_that_into_view(browser, stage, unique):
    stage.late_answers(stage.dead_records(unique, [("E1", "no stock")]), ["bank", "mail", "post"])
    for page, links, text, rows in [
        (f"subscription/{unique}", "#detail .counts", "waiting", "#records"),
        (f"subscription/{unique}", "#detail .counts", "dead", "#records"),
        ("answers", "#answer-counts [data-label=Late]", "1", "#answers"),
    ]:
        browser.open(f"{stage.console.link}#{page}")
        browser.resize(390, 700)
        browser.find(f"{rows} tbody")
        browser.click(links, text)
        wait_until(lambda rows=rows: browser.is_in_view(f"{rows} h2"), message=f"{text} on {page}")


@pytest.mark.release
def test_each_wait_of_a_publisher_or_a_source_has_its_banner(browser, stage):
    def worker(state, code):
        return {"workers": [{"process": "outbox worker", "worker": 0, "state": state, "code": code, "reason": f"why {code}"}]}

    def source(state, code):
        return {"sources": [{"name": "shop", "state": state, "code": code, "reason": f"why {code}"}]}

    browser.open(stage.console.link)
    for changes, *words in [
        (worker("backing_off", "other_server"), "Another server may publish", "why other_server"),
        (worker("awaiting_adoption", "copy"), "until it is adopted", "why copy"),
        ({"alerts": [{"code": "standby_gone", "subject": "standby", "text": "why"}]}, "The standby has gone"),
        (source("running", "standby_gone"), 'The standby of source "shop" has gone', "why standby_gone"),
        (source("running", "standby_unseen"), "whose position the relay cannot see", "pg_monitor"),
        (source("backing_off", "other_cluster"), "belongs to another Kafka cluster", "why other_cluster"),
        (source("awaiting_adoption", "copy"), "until a copy is adopted", "why copy"),
        (source("waiting", "other_cluster"), "spare relay could not take over", "why other_cluster"),
    ]:
        browser.evaluate(CHANGE_OVERVIEW, {"alerts": []} | changes)
        browser.wait_text("#problems", *words)
