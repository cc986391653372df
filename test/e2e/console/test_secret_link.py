"""A console without --login serves only those who have the link that it has printed."""

import json
import re

import pytest
from harness import wait_until
from harness.console import Console, request
from harness.console_stage import TOO_LARGE, Stage

from console.test_login import ROUTES

# These tests stay in the process of the console's, so that only one waits for the compiler.
pytestmark = [pytest.mark.xdist_group("console"), pytest.mark.long]

WHAT_TO_DO = ("Open the secret link", "outbox-console", "outbox-relay")


@pytest.fixture
def stage(shared_cluster, database, kafka, closing, unique):
    return Stage(shared_cluster, database, kafka, closing, topic=unique, role=unique)


@pytest.fixture
def browser(chromium):
    yield chromium
    chromium.open("about:blank")  # a page left open would keep asking a port that is no longer its console's


def wait_asked_for_link(browser):
    wait_until(browser.find("#needs-link").is_displayed, message="the page asks for the link")
    browser.wait_text("body", *WHAT_TO_DO)
    assert not browser.find("#login").is_displayed() and not browser.find("main").is_displayed()


def test_without_the_right_secret_no_call_reads_or_changes_anything(stage):
    message_id, console = stage.dead_letter(), stage.console
    body = json.dumps({"id": message_id, "ids": [message_id], "reason": "by a stranger"})
    of_another_console = stage.console_of_monitor().secret
    for guess in ("1", of_another_console, console.secret[:-1], console.secret + "0"):
        for method, path in [*ROUTES, ("GET", "/api/login"), ("GET", "/%61pi/overview")]:
            refused = console.request(method, f"{path}?id={message_id}", body if method == "POST" else None, {"Outbox-Console": guess})
            assert refused.status == 403 and refused.text.startswith("open the link"), (guess, path)
            assert console.secret[:-1] not in refused.text + str(refused.headers)
    for missing in (None, ""):
        assert console.request("POST", "/api/discard", body, {"Outbox-Console": missing}).status == 403
    assert console.request("HEAD", "/api/overview", headers={"Outbox-Console": "1"}).status == 403
    assert stage.dead_ids() == {message_id}
    assert console.request("POST", "/api/discard", body).text == "1"


def test_probes_metrics_and_files_need_no_secret_and_show_no_message(stage):
    stage.dead_letter(b"private-payload" + TOO_LARGE, b"private-key", json.dumps({"note": "private-header"}))
    console = stage.console
    assert re.fullmatch(re.escape(console.url) + r"\?secret=[0-9a-f]{32}", console.link)
    for path in ("/livez", "/readyz", "/metrics", "/", "/api.js"):
        answer = request(console.port, "GET", path)
        assert answer.status == 200 and "private-" not in answer.text and console.secret not in answer.text, path
    assert f'outbox_dead_letters{{topic="{stage.topic}"}} 1' in console.metrics().text


def test_a_source_needs_the_secret_and_then_its_own_login(shared_cluster, closing):
    console = closing(Console(shared_cluster, flags=[f"--source=shop=host={shared_cluster.host} port={shared_cluster.port} dbname=shop"]))
    stranger = {"Outbox-Console": "1"}
    assert console.request("POST", "/api/login?db=1&name=source+shop", "ops\nguess", stranger).status == 403
    assert [console.request("GET", "/api/setup?db=1", headers=headers).status for headers in (stranger, None)] == [403, 401]


def test_a_console_with_a_login_prints_no_link(shared_cluster, closing):
    console = closing(Console(shared_cluster, flags=["--login"]))
    assert console.get("login") == ["postgres"]
    assert console.end_and_read_log() == []


@pytest.mark.release
def test_the_link_opens_the_page_leaves_the_address_bar_and_is_remembered(browser, stage):
    message_id, console = stage.dead_letter(), stage.console
    browser.driver.execute_cdp_cmd("Network.clearBrowserCookies", {})  # Other tests have signed in to consoles on this host.
    browser.open(f"{console.link}&db=0#dead")
    browser.find(f'#dead-letters [data-key="{message_id}"]')
    assert browser.driver.current_url == f"{console.url}?db=0#dead"
    assert browser.driver.get_cookies() == []
    browser.driver.refresh()
    browser.find(f'#dead-letters [data-key="{message_id}"]')
    link_of_alert, garbled_link = f"{console.url}?database={stage.database}#dead/{stage.topic}", f"{console.url}?secret=…#dead"
    for address in (link_of_alert, garbled_link):
        browser.open(address)
        browser.find(f'#dead-letters [data-key="{message_id}"]')


@pytest.mark.release
def test_a_page_without_the_secret_says_what_to_do_and_goes_on_when_another_tab_has_it(browser, stage):
    message_id, console = stage.dead_letter(), stage.console
    browser.open(f"{console.url}#dead")
    wait_asked_for_link(browser)
    browser.check_widths("needs-link")

    waiting = browser.driver.current_window_handle
    browser.driver.switch_to.new_window("tab")
    browser.open(console.link)
    browser.wait_text("#problems", "1 dead letter")
    browser.driver.close()
    browser.driver.switch_to.window(waiting)
    browser.find(f'#dead-letters [data-key="{message_id}"]')


@pytest.mark.release
def test_an_open_page_asks_for_the_new_link_after_a_restart_of_the_console(browser, stage, closing):
    browser.open(stage.console.link)
    browser.wait_text("#problems", "All is well")
    stage.console.close()
    restarted = closing(Console(stage.cluster, stage.database, stage.role, flags=["--port", str(stage.console.port)]))
    wait_asked_for_link(browser)
    browser.open(restarted.link)
    browser.wait_text("#problems", "All is well")
