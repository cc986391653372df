"""The page of outbox-console in Chromium. With OUTBOX_PICTURES=folder the tests leave screenshots there."""

import functools
import http.server
import json
import math
import os
import threading
import time

import pytest
from harness import install_outbox, wait_until
from harness.browser import ENTER, ESCAPE, SELECT_ALL
from harness.console import Console
from harness.console_stage import TOO_LARGE, Stage

CORRECT = "#dead-letters tbody button"


@pytest.fixture
def browser(chromium):
    yield chromium
    chromium.open("about:blank")  # a page left open would keep asking a port that is no longer its console's


@pytest.fixture
def stage(shared_cluster, database, kafka, closing, unique):
    return Stage(shared_cluster, database, kafka, closing, topic=unique, role=unique)


def open_editor(browser, message_id):
    browser.find(f'#dead-letters [data-key="{message_id}"] button').click()
    browser.find("#editor[open]")


def resend_to(browser, topic):
    browser.find("#editor-topic").send_keys(SELECT_ALL, topic, ENTER)
    browser.wait_text("#dead-letters", "There are no dead letters")


def test_a_message_too_large_is_corrected_by_keyboard_and_reaches_its_topic(browser, cluster, kafka, closing):
    stage = Stage(cluster, cluster.createdb_with_extension("shop"), kafka, closing, topic="shop.orders", role="ops")
    browser.open(stage.console.link)
    browser.wait_text("#problems", "All is well")
    order = json.dumps({"id": 42, "status": "placed", "note": "Please ring twice. " * 150}, indent=2)
    message_id = stage.dead_letter(order.encode(), b"42", '{"type": "OrderPlaced"}')
    browser.wait_text("#problems", "1 dead letter", "max.message.bytes")
    busy_topic = kafka.create_topic("shop.payments")
    with cluster.connect(stage.database, autocommit=True) as shop:
        for step in range(1500 if "OUTBOX_PICTURES" in os.environ else 0):  # steady traffic for the curves of the manual's picture
            count = int(7 + 3 * math.sin(step / 120))
            shop.execute("SELECT outbox.enqueue(%s, '{}') FROM generate_series(1, %s::int)", [busy_topic, count])
            time.sleep(0.02)
    browser.resize(1200, 560)
    browser.picture("console")

    browser.resize(1200, 860)
    browser.tab_to("nav [href='#dead']")
    browser.press(ENTER)
    browser.tab_to(CORRECT)
    browser.press(ENTER)
    browser.tab_to("#editor-payload")
    assert browser.find("#editor-payload").get_property("value") == order
    browser.picture("console-correct")
    browser.press(SELECT_ALL, '{"id": 42, ')
    browser.wait_refreshed()
    browser.press('"note": "größer"}')
    browser.tab_to("#editor-resend")
    browser.press(ENTER)
    (record,) = kafka.consume(stage.topic, until=1)
    assert (record.id, record.key, record.value.decode()) == (message_id, b"42", '{"id": 42, "note": "größer"}')

    wait_until(lambda: stage.console.get("explain", id=message_id)["state"] == "published")
    browser.wait_text("#outcome", "Resent 1 dead letter")
    browser.wait_text("#fates", message_id, 'published to topic "shop.orders"')
    browser.go("Find a message")
    browser.tab_to("#search-text")
    browser.press(message_id, ENTER)
    browser.wait_text("#found", 'published to topic "shop.orders"')
    if "OUTBOX_PICTURES" in os.environ:
        picture_a_subscription(browser, stage)


def picture_a_subscription(browser, stage):
    stage.sql("""CREATE FUNCTION ship(key text) RETURNS void LANGUAGE plpgsql AS $$
                 BEGIN PERFORM outbox.reject(format('order %s has no address', key)) WHERE key::integer % 97 = 0; END $$""")
    stage.sql("SELECT outbox.subscribe('shipping', %s, 'ship')", stage.topic)
    order = "SELECT outbox.enqueue(%s, jsonb_build_object('id', n, 'status', 'paid'), n) FROM generate_series(%s::int, %s::int) n"
    for step in range(100):
        stage.sql(order, stage.topic, 5 * step + 1, 5 * step + int(15 + 6 * math.sin(step / 10)))
        time.sleep(0.3)
    browser.open(f"{stage.console.link}#subscription/shipping")
    browser.wait_text("#records", "behind it")
    browser.picture("console-subscription")


@pytest.mark.release
def test_bytes_and_tombstones_pass_the_editor_unharmed(browser, stage):
    roomy = stage.kafka.create_topic(f"{stage.topic}.roomy", partitions=1)
    browser.open(stage.console.link + "#dead")
    untouched = [(b"\xff\x00", bytes(range(256)) * 12), (b"", b"a\r\n" * 999), (None, b"\xef\xbb\xbf\n" + TOO_LARGE), (TOO_LARGE, None)]
    for key, payload in untouched:
        open_editor(browser, stage.dead_letter(payload, key))
        resend_to(browser, roomy)
    open_editor(browser, stage.dead_letter(key=b"abc"))
    browser.find("#editor-key-format").send_keys("base64")
    browser.find("#editor-key").send_keys("AP8=")
    browser.find("#editor-payload-format").send_keys("tombstone")
    resend_to(browser, roomy)
    assert [(record.key, record.value) for record in stage.kafka.consume(roomy, until=5)] == [*untouched, (b"abc\x00\xff", None)]


@pytest.mark.release
def test_a_shortened_payload_is_kept_whole_or_replaced(browser, make_cluster, kafka, closing, unique):
    stage = Stage(make_cluster({"outbox.max_message_bytes": 4000000}), "postgres", kafka, closing, topic=unique, role="ops")
    message_id = stage.dead_letter(b"x" * 3000000)
    browser.open(stage.console.link + "#dead")
    open_editor(browser, message_id)
    browser.wait_text("#editor", "only the beginning is shown")
    browser.find("#editor-resend").click()
    wait_until(lambda: stage.sql("SELECT resends, corrected, length(payload_bytes) FROM outbox.dead_letters") == [(1, False, 3000000)])

    browser.open(stage.console.link + "#dead")
    open_editor(browser, message_id)
    browser.find("#editor-payload-replace").click()
    browser.press("short")
    browser.find("#editor-topic").send_keys("?", ENTER)
    browser.wait_text("#editor-outcome", f"{unique}?")
    resend_to(browser, unique)
    assert kafka.consume(unique, until=1)[0].value == b"short"


@pytest.mark.release
def test_a_refresh_keeps_focus_and_selection_and_only_the_selection_is_discarded(browser, stage):
    ids = [stage.dead_letter() for _ in range(3)]
    browser.open(stage.console.link + "#dead")
    browser.find(CORRECT)
    browser.find("#dead-letters .bulk input").click()
    browser.tab_to(f'[value="{ids[1]}"]')
    browser.evaluate("getSelection().selectAllChildren(arguments[0])", browser.find(f'[data-key="{ids[1]}"] [data-label=Topic] span'))
    stage.sql("SELECT outbox.discard(%s, 'elsewhere')", ids[0])
    late = stage.dead_letter()
    browser.find(f'[value="{late}"]')
    assert browser.has_focus(f'[value="{ids[1]}"]') and browser.evaluate("String(getSelection())") == stage.topic

    browser.click("#dead-letters", "Discard 2 selected")
    browser.press("test orders", ENTER)
    browser.wait_text("#outcome", "Discarded 2 dead letters")
    assert stage.dead_ids() == {late}
    browser.wait_text("#dead-letters .pager", "1–1 of 1")
    browser.find("#dead-letters .bulk input").click()
    browser.click("#dead-letters", "Resend 1 selected")
    browser.confirm()
    wait_until(lambda: stage.sql("SELECT resends FROM outbox.dead_letters") == [(1,)])


def test_markup_stays_text(browser, stage):
    markup = "</textarea><img src=x><i>slanted</i>"
    message_id = stage.dead_letter(markup.encode() + TOO_LARGE, markup.encode(), json.dumps({markup: markup}))
    browser.open(stage.console.link + "#dead")
    browser.wait_text("#dead-letters", markup)
    open_editor(browser, message_id)
    browser.wait_text("#editor-facts", markup)
    browser.press(ESCAPE)
    browser.go("Find a message")
    stage.sql("SELECT outbox.discard(%s, %s)", message_id, markup)
    browser.find("#search-text").send_keys(markup, ENTER)
    browser.wait_text("#found", message_id, markup)
    assert browser.evaluate("document.querySelector('img, i')") is None


@pytest.fixture
def other_site(tmp_path):
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=tmp_path)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


def test_a_page_of_another_origin_can_neither_press_buttons_nor_frame_them(browser, stage, other_site):
    message_id = stage.dead_letter()
    discard = """Promise.allSettled(["cors", "no-cors"].map((mode) => fetch(arguments[0] + "api/discard",
        {mode, method: "POST", headers: {"Outbox-Console": arguments[2]}, body: arguments[1]}))).then(() => 0)"""
    body = json.dumps({"ids": [message_id], "reason": "by script"})
    browser.open(other_site)
    browser.evaluate(discard, stage.console.url, body, stage.console.secret)
    assert stage.dead_ids() == {message_id}
    frame = """new Promise((onload) =>
        document.body.append(Object.assign(document.createElement("iframe"), {src: arguments[0], onload}))).then(() => 0)"""
    browser.evaluate(frame, stage.console.url)
    browser.driver.switch_to.frame(0)
    assert browser.evaluate("document.querySelector('#problems')") is None

    browser.open(stage.console.link)
    browser.evaluate(discard, stage.console.url, body, stage.console.secret)
    assert stage.dead_ids() == set(), "the same script works on the console's own page"


@pytest.mark.release
def test_the_page_fits_a_phone(browser, stage):
    message_id = stage.dead_letter(key=b"k" * 200)
    browser.open(stage.console.link + "#dead")
    browser.resize(360, 1700)
    browser.find(CORRECT)
    browser.picture("phone")
    assert browser.evaluate("document.documentElement.scrollWidth") == 360
    open_editor(browser, message_id)
    assert browser.evaluate("arguments[0].scrollWidth <= arguments[0].clientWidth", browser.find("#editor"))


@pytest.mark.release
def test_a_monitor_is_told_what_it_may_not_see(browser, stage):
    stage.dead_letter()
    browser.open(stage.console_of_monitor().link)
    for entry, *words in [
        ("Dead letters", "1 dead letter", "may not read or change messages"),
        ("Processes", "outbox worker"),
        ("Alerts", "dead_letters", "still open"),
        ("Find a message", "may not search"),
    ]:
        browser.go(entry)
        browser.wait_text("main", *words)
    assert not browser.find("#search").is_displayed()


@pytest.mark.release
def test_a_dead_letter_that_was_found_loses_its_buttons_when_it_is_discarded(browser, stage):
    browser.open(f"{stage.console.link}#search?by=id&text={stage.dead_letter()}")
    browser.click("#found", "Discard")
    browser.find("#confirm-reason").send_keys("a test", ENTER)
    browser.wait_text("#found", "a test")
    assert not browser.evaluate("document.querySelector('#found button')")


@pytest.mark.release
def test_a_uuid_is_looked_up_as_an_id_and_as_a_key(browser, stage):
    no_id = "00000000-0000-4000-8000-000000000007"
    first = stage.enqueue(b"{}", no_id.encode())
    second = stage.enqueue(b"{}", first.encode())
    listed = "[...document.querySelectorAll('#found tbody tr')].map((row) => row.dataset.key)"
    searches = {f"text={first}": [first, second], f"by=id&text={second.upper()}": [second], f"text={no_id}": [first]}
    for query, ids in searches.items():
        browser.open(f"{stage.console.link}#search?{query}")
        wait_until(lambda ids=ids: browser.evaluate(listed) == ids, message=query)


@pytest.mark.release
def test_the_topics_of_the_log_are_listed_after_a_restart(browser, cluster, embedded, closing):
    install_outbox(cluster, embedded)
    cluster.sql("CREATE ROLE ops LOGIN; SELECT outbox.grant_operator('ops'), outbox.enqueue('earlier', 'x')")
    assert cluster.value("SELECT outbox.drain()")
    cluster.restart()
    browser.open(closing(Console(cluster, user="ops")).link + "#topics")
    browser.wait_text("#topics", "earlier")
    browser.wait_refreshed()
    assert not browser.evaluate("performance.getEntriesByType('resource').some(({name}) => name.includes('logged-topics'))")


@pytest.mark.release
def test_a_list_is_paged_and_filtered_and_its_address_shows_the_same_again(browser, stage):
    ids = stage.enqueue_many(22, TOO_LARGE)
    wanted = stage.dead_letter(key=b"needle")
    wait_until(lambda: len(stage.dead_ids()) == 23)
    browser.open(stage.console.link + "#dead")
    browser.wait_text("nav [href='#dead']", "23")
    browser.click("#dead-letters", "Next")
    browser.find(f'[value="{ids[20]}"]')
    browser.open(browser.driver.current_url)
    browser.wait_text("#dead-letters", "21–23 of 23")
    browser.find("#dead-letters [type=search]").send_keys("needle")
    browser.wait_text("#dead-letters", "1–1 of 1")
    browser.open(browser.driver.current_url)
    browser.find(f'tr:only-child [value="{wanted}"]')


@pytest.mark.release
def test_the_page_says_when_the_database_or_the_console_is_away(browser, cluster, embedded, closing):
    console = closing(Console(cluster))
    browser.open(console.link)
    browser.wait_text("#problems", "is the extension installed")
    install_outbox(cluster, embedded)
    cluster.stop()
    browser.wait_text("#problems", "The database cannot be reached")
    cluster.start()
    browser.wait_text("#problems", "All is well")
    console.close()
    browser.wait_text("#problems", "outbox-console does not answer")


# How each fault is provoked, and the words that name it.
FAULTS = {
    "missing-topic": (lambda stage: stage.enqueue(b"{}", topic="invoices"), ['Topic "invoices" is held up', "unknown to Kafka"]),
    "too-large": (lambda stage: stage.enqueue(TOO_LARGE), ["1 dead letter", "max.message.bytes"]),
    "paused": (lambda stage: stage.sql("SELECT outbox.pause()"), ["Publishing is paused"]),
    "no-server": (lambda stage: stage.sql("DROP SERVER kafka"), ["is not set up", 'no foreign server "kafka"']),
    "broker-down": (lambda stage: stage.kafka.kill(), ["Publishing to Kafka fails", "all brokers are down"]),
}


@pytest.mark.release
def test_the_top_of_the_page_names_each_fault_and_no_other(browser, cluster, own_kafka, closing):
    for number, (fault, (provoke, words)) in enumerate(FAULTS.items()):
        database = cluster.createdb_with_extension(f"shop{number}")
        stage = Stage(cluster, database, own_kafka, closing, topic=f"orders{number}", role=f"ops{number}")
        stage.enqueue_many(20)
        own_kafka.consume(stage.topic, until=20)
        browser.open(stage.console.link)
        browser.wait_text("#problems", "All is well")
        provoke(stage)
        stage.enqueue_many(20)
        browser.wait_text("#problems", *words)
        assert [name for name, (_, said) in FAULTS.items() if said[-1] in browser.text("#problems")] == [fault]
        browser.picture(f"fault-{fault}")
