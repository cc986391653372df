"""The console on a managed database: by itself, and beside the relay in outbox-relay."""

import pytest
from harness import Cluster, size, wait_until
from harness.browser import ENTER
from harness.console import Console
from harness.relay_command import Machine
from harness.sender import Sender
from harness.source import WITHOUT_LIBRARY, Source

at_source = pytest.mark.parametrize("service", ["source"], indirect=True)


@pytest.fixture
def browser(chromium):
    yield chromium
    assert chromium.evaluate("document.querySelector('i')") is None and chromium.text("#note") == ""
    chromium.open("about:blank")


@pytest.fixture
def console(service, closing):
    operator = f"{service.role}_ops"
    service.as_dba(f"CREATE ROLE {operator} LOGIN; SELECT outbox.grant_operator('{operator}')")
    return closing(Console(service.cluster, service.dbname, operator))


@at_source
@pytest.mark.release
def test_an_operator_resends_the_dead_records_of_a_managed_database(service, console, browser):
    service.subscribe()
    service.send("a1 a2 b1")
    service.sql("SELECT outbox.fail(lease, 'no stock for <i>' || key, false) FROM outbox.receive('s', 10)")
    browser.open(f"{console.link}#topics")
    browser.wait_text("#problems", 'Subscription "s" has 2 dead records')
    assert browser.text("#heading") == "Overview"
    menu = browser.evaluate("[...document.querySelectorAll('nav a:not([hidden])')].map((entry) => entry.hash)")
    assert menu == ["#overview", "#consumers", "#records", "#answers", "#search"]
    browser.check_widths("managed-overview")
    browser.click("#problems", "Show details")
    browser.wait_text("#detail", "1\nheld", "2\ndead")
    assert browser.evaluate("document.querySelector('[href^=\"#topic/\"]')") is None
    browser.check_widths("managed-subscription")
    browser.click("#records", "Resend all 2")
    browser.wait_text("#confirm[open]", "Programs receive them again.")
    assert not any(word in browser.text("#confirm") for word in ("function", "overwrite"))
    browser.confirm()
    wait_until(lambda: service.states() == {"a1": "waiting", "a2": "waiting", "b1": "waiting"})
    browser.wait_text("#outcome", "Resent 2 dead records.")
    # Records that wait for a minute would be a problem of their own.
    wait_until(lambda: not service.sql("SELECT outbox.complete(lease) FROM outbox.receive('s', 10)") and not service.states())
    browser.go("Overview")
    browser.wait_text("#problems", "All is well")

    service.at_reader("SELECT outbox.drop_source(%s)", [service.dbname])
    browser.wait_text("#problems", "No relay is connected")
    assert "fails" not in browser.text("#problems")
    browser.wait_text("#counts", "–\nconsumer lag")
    waiting = service.as_dba("SELECT outbox.enqueue('orders', 'an <i>order', 'c')")[0][0]
    browser.open(f"{console.link}#search?by=text&text=c")
    browser.click("#found", str(waiting))
    browser.wait_text("#detail", "It waits for the relay", "an <i>order")


@pytest.mark.release
@at_source
def test_an_operator_finds_and_waives_a_missing_answer_of_a_managed_database(service, console, browser):
    sender = Sender(service)
    ids = sender.send(["order 1", "order 2"])
    sender.wait_published()
    service.call("nack(%s, 'pay', 'HTTP 402')", ids["order 1"])
    browser.open(console.link)
    browser.click("#problems [data-key^=ack_late]", "Show details")
    browser.wait_text("#answers", "order 1", "HTTP 402", "1–1 of 1")
    browser.check_widths("managed-answers")
    browser.click("#answers", "order 1")
    browser.wait_text("#detail", 'It lacks the answer of "pay"', 'Failed at "pay", with the code HTTP 402')
    browser.click("#detail", "Waive")
    browser.press("by phone", ENTER)
    browser.wait_text("#detail", 'Waived for "pay"', "by phone")
    assert sender.missing() == {"order 2": "waiting"}
    service.at_reader("SELECT outbox.drop_source(%s)", [service.dbname])
    browser.go("Missing answers")
    browser.wait_text("#problems", "Answers are not read", "no relay")


def test_a_managed_database_shows_only_its_operators_anything_and_refers_prometheus_to_the_relay(cluster_of_sources, unique, closing):
    source = Source(cluster_of_sources, unique)
    owner, producer = (closing(Console(source.cluster, unique, role)) for role in ("owner", "app"))
    assert owner.get("managed-overview")["backlog"]["relay"] is None
    assert producer.request("GET", "/api/managed-overview").status == 403
    assert (owner.get("history"), owner.request("GET", "/readyz").status) == ([], 200)
    assert (owner.metrics().status, "Ask its relay" in owner.metrics().text) == (404, True)
    cluster_of_sources.dropdb(unique)


@pytest.fixture
def guarded_source(closing):
    """Its operator `ops` needs a password, and its server logs each connection."""
    server = closing(Cluster({**WITHOUT_LIBRARY, "log_connections": "on"}))
    source = Source(server)
    server.sql("CREATE ROLE ops LOGIN PASSWORD 'secret'")
    source.sql("SELECT outbox.grant_operator('ops')")
    rules = server.data / "pg_hba.conf"
    rules.write_text("host all ops 127.0.0.1/32 scram-sha-256\n" + rules.read_text())
    server.reload()
    return source


@pytest.mark.release
def test_the_console_of_outbox_relay_leads_from_its_alert_to_the_dead_record_in_the_source(guarded_source, kafka, unique, closing, browser):
    source, topic = guarded_source, kafka.create_topic(unique, 1)
    conninfo = f"{source.conninfo} password=s3cret options='-c my.word=it\\'s'"
    relay = closing(Machine(kafka)).start(conninfo, OUTBOX_READ_TOPICS=topic, OUTBOX_SOURCE_NAME="shop", PGSSLMODE="disable")
    source.sql("SELECT outbox.subscribe_inbox('billing', %s)", [topic])
    for _ in range(2):
        source.sql("SELECT outbox.enqueue(%s, 'an order')", [topic])
        wait_until(lambda: source.sql("SELECT outbox.fail(lease, 'no card', false) FROM outbox.receive('billing')"))
    browser.open(relay.wait_link())
    browser.wait_text("#problems", 'Subscription "shop/billing" has 2 dead records')
    browser.wait_text("nav [href='#records'] .count", "2")
    assert browser.text("nav [href='#records'] .count") == "2"
    browser.go("Consumers")
    browser.wait_text("#source-subscriptions", "shop", "billing")
    browser.check_widths("relay-consumers")
    browser.click("#problems [data-key^=dead_records]", "Show details")
    browser.find(".signed-out #login-role").send_keys("ops")
    browser.picture("source-login")
    browser.find("#login-password").send_keys("secret", ENTER)
    browser.click("#records", "Discard…")
    browser.wait_text("#confirm[open]", "a card may have been charged")
    browser.press("paid by phone", ENTER)
    browser.wait_text("#outcome", "Discarded 1 record.")
    browser.picture("relay-source")
    assert source.sql("SELECT settled_by FROM outbox.settled_dead_records") == [("ops",)]
    assert '"role": "ops", "database": "source shop", "action": "discard-listed-records"' in relay.log
    commands = b"".join(relay.command_lines())
    assert b"s3cret" not in commands and b"sslmode='disable'" in commands


def test_a_source_and_its_relay_do_not_get_each_others_passwords(guarded_source, shared_cluster, database, closing):
    source = guarded_source
    conninfo = f"host=127.0.0.1 port={source.cluster.port} dbname=shop"
    flags = ["--login", f"--source=east={conninfo}", "--source", f"west={conninfo}"]
    console = closing(Console(shared_cluster, database, flags=flags))
    assert console.get("login") == ["relay", "source east", "source west"]
    assert console.request("POST", "/api/login?db=1&name=source+west", "stale\npage").status == 404
    cookie = console.request("POST", "/api/login?db=1&name=source+east", "ops\nsecret").headers["Set-Cookie"].partition(";")[0]
    other = console.request("POST", "/api/login?db=2&name=source+west", "ops\nsecret").headers["Set-Cookie"].partition("=")[0]
    renamed = f"{other}={cookie.partition('=')[2]}"

    def statuses(cookies):
        return [console.request("GET", f"/api/setup?db={db}", headers={"Cookie": cookies}).status for db in range(3)]

    assert (statuses(cookie), statuses(renamed)) == ([401, 200, 401], [401, 401, 401])
    assert [console.request("GET", f"{path}?db=1").status for path in ("/metrics", "/readyz")] == [404, 404]
    console.request("POST", "/api/logout", "{}", {"Cookie": cookie})
    assert statuses(cookie) == [401, 401, 401]
    connections = [line for line in source.cluster.log.splitlines() if "connection authorized" in line and "outbox-console" in line]
    assert connections and all("user=ops" in line for line in connections) and "stale" not in source.cluster.log


@at_source
@pytest.mark.release
def test_the_overview_loads_with_very_many_late_answers(service, console):
    late, sender = size(1000, 200_000), Sender(service)
    sender.set_timeout("1 ms")
    service.sql("SELECT count(outbox.enqueue(%s, 'order', n)) FROM generate_series(1, %s) AS n", [service.topic, late])
    wait_until(lambda: service.as_dba("SELECT consumed FROM outbox._subscription WHERE name = 's'") == [(late,)], 600, interval=0.5)
    assert [ack["late"] for ack in console.get("managed-overview")["consumers"]["acks"]] == [late]
