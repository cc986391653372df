"""Every page of outbox-console: with much to show, and with the SQL that a database has until its update."""

import contextlib
import json
import statistics

import pytest
from harness import install_outbox, measured, processes, released, wait_until
from harness.browser import ENTER
from harness.console import Console
from harness.console_stage import Stage
from harness.subscriber import ARGUMENTS
from harness.waiting import TIMED

LISTS = ["overview", "topics", "tables", "consumers", "dead", "records", "answers", "sources", "alerts", "processes", "search"]

TABLES = """
CREATE SCHEMA warehouse;
DO $$ BEGIN
  FOR i IN 1..200 LOOP
    EXECUTE format('CREATE TABLE warehouse.customer_order_line_items_%s (id int PRIMARY KEY, customer_reference text, quantity int,
                    unit_price numeric, delivery_instructions text, created_at timestamptz, updated_at timestamptz, card_number text)', i);
    PERFORM outbox.capture(format('warehouse.customer_order_line_items_%s', i)::regclass, exclude => '{card_number}');
  END LOOP;
END $$;
INSERT INTO warehouse.customer_order_line_items_1 SELECT i, 'C-' || i, i, 9.90 FROM generate_series(1, 50) i;
"""

# Kafka would take minutes to refuse so many, so one real dead letter is copied.
COPIES = """
INSERT INTO outbox._dead_letter
  (message_id, id, first_id, lane, topic, key, payload, enqueued_at, reason, error_code, attempts, first_failed_at, last_failed_at)
SELECT gen_random_uuid(), -i, -i, lane, t, i::text::bytea, format('{"id": %s, "note": "%s"}', i, repeat('ring twice ', 20))::bytea,
       enqueued_at - i * interval '1 s', replace(reason, topic, t), error_code, attempts, first_failed_at, last_failed_at
FROM outbox._dead_letter, generate_series(1, 99999) i, concat('warehouse.customer_order_line_items_', 1 + i % 12) t;
"""


@pytest.fixture
def browser(chromium):
    yield chromium
    chromium.set_colour_scheme("light")
    chromium.open("about:blank")


def load(browser, url):
    """Opens a page, and returns the seconds until it has shown what it has loaded."""
    browser.open(url)
    seconds = browser.evaluate("""new Promise((done) => {
        const look = () => document.querySelector("#state:not([hidden])[aria-busy=false]") && done(performance.now() / 1000);
        new MutationObserver(look).observe(document.querySelector("#state"), {attributes: true});
        look();
    })""")
    assert browser.text("#note") == "", url
    return seconds


def turn_to(browser, page):
    """Goes to another page as a link does, and waits until it has shown what it has loaded."""
    change = """new Promise((done) => {
        addEventListener("hashchange", () => done(0), {once: true});
        location.hash = arguments[0];
    })"""
    browser.evaluate(change, page)
    browser.find("#state[aria-busy=false]")
    assert browser.text("#note") == "", page


@pytest.mark.release
@pytest.mark.timed
def test_every_page_fits_with_200_tables_100000_dead_letters_and_50_missing_topics(browser, cluster, kafka, closing):
    stage = Stage(cluster, cluster.createdb_with_extension("shop"), kafka, closing, topic="warehouse.orders", role="ops")
    message_id = stage.dead_letter()
    for script in (TABLES, COPIES, "VACUUM ANALYZE outbox._dead_letter"):  # as autovacuum does within a minute
        stage.sql(script)
    stage.sql("CREATE TABLE order_copies (id int PRIMARY KEY)")
    stage.sql("SELECT outbox.mirror('order_copies', 'warehouse.customer_order_line_items_1')")
    stage.sql("SELECT outbox.enqueue('fulfilment.shipment_notifications_' || i, '{}') FROM generate_series(1, 50) i")
    missing = "SELECT count(*) FROM outbox.topics WHERE last_error LIKE '%unknown to Kafka%' AND topic LIKE 'fulfilment.%'"
    wait_until(lambda: stage.sql(missing) == [(50,)], 120, interval=1)

    name, seconds = "warehouse.customer_order_line_items_1", {}
    for page in [*LISTS, "dead?dead-letters-page=5000", f"table/{name}", f"topic/{name}", f"message/{message_id}"]:
        seconds[page] = round(statistics.median(load(browser, f"{stage.console.link}#{page}") for _ in range(3 if TIMED else 1)), 2)
        wait_until(lambda: "Loading" not in browser.text("main"))
        for scheme in ("light", "dark"):
            browser.set_colour_scheme(scheme)
            browser.check_widths(f"large-{page.split('/')[0].replace('?', '-')}-{scheme}")
        if page == "overview":
            browser.wait_text("#problems", "100,000 dead letters", "50 topics are missing")
            assert browser.evaluate("document.documentElement.scrollHeight") == 900
    print("seconds to load:", seconds)

    # The same with more kinds of problems than the overview has banners for, each with a long text.
    load(browser, stage.console.link)
    browser.resize(1200, 900)
    height = """import('/banners.js').then((banners) => {
        const [text, actions] = ["long ".repeat(500), () => [Object.assign(document.createElement("button"), {textContent: "Act"})]];
        const problems = Array.from({length: 25}, (_, kind) => ({kind, key: kind, tone: "bad", title: text, text, remedy: text, actions}));
        banners.showBanners({problems}, "overview");
        return document.documentElement.scrollHeight;
    })"""
    assert browser.evaluate(height) == 900
    measured("seconds to load the slowest page", max(seconds.values()), below=1)


@pytest.mark.release
def test_every_page_works_with_the_sql_of_the_last_release(browser, make_cluster, embedded, closing):
    pg_config, folder = released.copy_server()
    closing(contextlib.ExitStack()).callback(processes.remove_folder, folder)
    released.add_script(released.folder_of(pg_config, "sharedir") / "extension", released.LAST)
    cluster = make_cluster({"outbox.auto_update": "off"}, pg_config=pg_config)
    cluster.sql(f"CREATE EXTENSION outbox VERSION '{released.LAST}'")
    install_outbox(cluster, embedded)
    cluster.sql("CREATE TABLE stock (id int PRIMARY KEY, amount int); SELECT outbox.capture('stock', 'stock')")
    cluster.sql("INSERT INTO stock VALUES (7)")
    cluster.sql(f"CREATE FUNCTION fail({ARGUMENTS}) RETURNS void LANGUAGE plpgsql AS $$ BEGIN RAISE 'no room'; END $$")
    cluster.sql("SELECT outbox.subscribe('s', 'stock', 'fail', attempts => 1)")
    cluster.sql("CREATE ROLE ops LOGIN; SELECT outbox.grant_operator('ops')")
    console = closing(Console(cluster, user="ops"))
    words = {"tables": "id, amount", "table/public.stock": "id, amount", "topic/stock": '"id"', "dead": "There are no dead letters"}
    words |= {"records": "no room", "subscription/s": "no room"}
    words[f"message/{cluster.value('SELECT message_id FROM outbox.messages')}"] = '"id": 7'
    load(browser, console.link)
    for page in dict.fromkeys([*words, *LISTS]):
        turn_to(browser, page)
        browser.wait_text("main", words.get(page, ""))
    browser.go("Dead records")
    browser.click("#errors", "Discard all")
    browser.find("#confirm[open] #confirm-reason").send_keys("why", ENTER)
    browser.wait_text("#outcome", "Discarded 1 record.")
    assert console.post("pause-topic", topic="stock", paused=True).status == 200
    cluster.sql("INSERT INTO stock VALUES (8)")
    ids = console.get("stuck-messages", of=json.dumps({"topic": "stock", "pending": True}))["ids"]
    cluster.sql("SELECT outbox.withdraw(%s, 'why')", ids)
    assert console.post("correct", id=ids[0], corrections={"topic": "other"}).text == "1"
    assert console.get("letter-of-message", id=ids[0])["original_topic"] == "stock"


@pytest.mark.release
@pytest.mark.parametrize("make_followed", ["source"], indirect=True)
def test_a_relay_that_is_a_copy_shows_verifies_and_repairs_both_kinds_of_tables(browser, follow, closing):
    pair = follow()
    pair.relay.run(pair.mirror)
    pair.deploy("CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE gone (n int PRIMARY KEY)", "t", "a", "gone", copy=pair.relay)
    pair.relay.run("DELETE FROM t WHERE id = 1; ALTER TABLE t ADD CHECK (id < 100)")
    pair.original.run("INSERT INTO t VALUES (100); DROP TABLE gone; ALTER TABLE a DISABLE TRIGGER outbox_capture; INSERT INTO a VALUES (7)")
    pair.original.wait_alert("capture_broken")
    link = closing(Console(pair.cluster, "relay")).link
    wanted = {
        "overview": ["Lag of subscriptions", "original: public.a may differ", "The capture trigger of"],
        "tables": ["Tables of sources", "original: public.t", "Followed schemas", "Copied until", "has dropped it"],
        "consumers": ["has dead records"],
    }
    for page, words in wanted.items():
        load(browser, f"{link}#{page}")
        browser.wait_text("main", *words)
        assert "No table is captured" not in browser.text("main")
        for scheme in ("light", "dark"):
            browser.set_colour_scheme(scheme)
            browser.check_widths(f"relay-{page}-{scheme}")
    assert browser.text("#subscriptions td") == "public.t" and browser.text("nav [href='#consumers'] .count") == "1 of 3"

    for name, fault in (("original: public.a", "1 missing on the topic"), ("public.t", "missing in the table")):
        load(browser, f"{link}#table/{name}")
        browser.click("#detail", "Verify")
        browser.wait_text("#table-result", fault)
        browser.check_widths(f"relay-table-{name[-1]}")
        browser.click("#detail", "Repair")
        browser.confirm()
        browser.wait_text("#table-result", "The repair finished")
    pair.relay.wait("SELECT (TABLE a) = 7 AND min(id) = 1 FROM t")
