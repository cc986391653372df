"""Every page of outbox-console with the SQL of an earlier release."""

import contextlib

import pytest
from harness import install_outbox, processes, released, wait_until
from harness.browser import Browser
from harness.console import Console
from test_upgrade import add_released_script

pytestmark = pytest.mark.more


@pytest.fixture
def browser(closing):
    return closing(Browser())


def load(browser, url):
    """Opens a page, and returns the seconds until it has shown what it has loaded."""
    browser.open(url)
    loaded = "document.querySelector('#state:not([hidden])[aria-busy=false]') && performance.now() / 1000"
    seconds = wait_until(lambda: browser.evaluate(loaded), interval=0.05, message=lambda: browser.text("main"))
    assert browser.text("#note") == "", url
    return seconds


def test_every_page_works_with_the_sql_of_0_3(browser, make_cluster, embedded, closing):
    pg_config, folder = released.copy_server()
    closing(contextlib.ExitStack()).callback(processes.remove_folder, folder)
    add_released_script(released.folder_of(pg_config, "sharedir") / "extension", "0.3")
    cluster = make_cluster({"outbox.auto_update": "off"}, pg_config=pg_config)
    cluster.sql("CREATE EXTENSION outbox VERSION '0.3'")
    install_outbox(cluster, embedded)
    cluster.sql("CREATE TABLE stock (id int PRIMARY KEY, amount int); SELECT outbox.capture('stock', 'stock')")
    cluster.sql("INSERT INTO stock VALUES (7)")
    cluster.sql("CREATE ROLE ops LOGIN; SELECT outbox.grant_operator('ops')")
    console = closing(Console(cluster, user="ops"))
    words = {"tables": "id, amount", "table/public.stock": "id, amount", "topic/stock": '"id"', "dead": "There are no dead letters"}
    words[f"message/{cluster.value('SELECT message_id FROM outbox.messages')}"] = '"id": 7'
    load(browser, console.url)
    for page in [*words, "topics", "consumers", "sources", "alerts", "processes"]:
        browser.evaluate("new Promise((done) => ((onhashchange = () => done()), (location.hash = arguments[0])))", page)
        browser.find("#state[aria-busy=false]")
        browser.wait_text("main", words.get(page, ""))
        assert browser.text("#note") == "", page
