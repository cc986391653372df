"""With --login, the console does for each person what that person's PostgreSQL role may, and nothing for anybody else."""

import base64
import contextlib
import re
import subprocess
import time
import types
import uuid

import psycopg
import pytest
from harness import processes, wait_until
from harness.browser import ENTER, Browser
from harness.console import Console, program
from harness.console_stage import Stage
from harness.late_cluster import LateCluster
from harness.nginx import Nginx
from harness.pgbouncer import PgBouncer
from harness.receiver import Receiver
from harness.snippets import ROOT
from harness.waiting import poll

from base.test_clock_steps import Clock

PASSWORD = "pä ss:'w=rd"
ORIGIN = "https://ops.example.com"
ROUTES = [
    ("GET" if work in ("page", "search") else "POST", path)
    for path, work in re.findall(r'\{"(/api/[a-z-]+)", Work::(\w+)', (ROOT / "console/queries.hpp").read_text())
]
ROUTES += [("GET", "/api/history"), ("GET", "/api/databases")]


def stage_with_passwords(cluster, kafka, closing):
    """All roles but `trusted` and `postgres` need their password."""
    stage = Stage(cluster, cluster.createdb_with_extension("shop"), kafka, closing, topic=f"login.{uuid.uuid4().hex[:8]}", role="ops")
    stage.console.close()
    stage.sql("CREATE ROLE watcher IN ROLE pg_monitor; CREATE ROLE stranger; CREATE ROLE boss SUPERUSER; CREATE ROLE trusted IN ROLE ops")
    stage.sql(";".join(f"ALTER ROLE {role} LOGIN PASSWORD $${PASSWORD}$$" for role in ("ops", "watcher", "stranger", "boss", "trusted")))
    rules = cluster.data / "pg_hba.conf"
    rules.write_text("local all ops,watcher,stranger,boss scram-sha-256\n" + rules.read_text())
    cluster.reload()
    return stage


@pytest.fixture(scope="module")
def stage(kafka):
    """For the tests that change neither a role nor the server."""
    with LateCluster() as cluster, contextlib.ExitStack() as stack:
        yield stage_with_passwords(cluster, kafka, stack.enter_context)


@pytest.fixture
def own_stage(cluster, kafka, closing):
    return stage_with_passwords(cluster, kafka, closing)


def console_of(stage):
    flags = ["--login", "--public-url", "HTTPS://Ops.example.com:443/outbox/"]
    return Console(stage.cluster, "shop", "watcher", flags=flags, environment={"PGPASSWORD": PASSWORD})


@pytest.fixture
def console(stage, closing):
    return closing(console_of(stage))


def try_login(console, role, password=PASSWORD):
    return console.request("POST", "/outbox/api/login", f"{role}\n{password}".encode(), {"Origin": ORIGIN})


def signed_in(console, role):
    """The headers of that person's page."""
    answer = try_login(console, role)
    assert answer.status == 200, answer.text
    cookie, _, attributes = answer.headers["Set-Cookie"].partition("; ")
    assert attributes == "HttpOnly; SameSite=Strict; Secure"
    return {"Cookie": f"other=1; {cookie}", "Origin": ORIGIN}


def status_of(console, headers, path="/api/overview", method="GET"):
    return console.request(method, path, "{}" if method == "POST" else None, headers).status


def basic(role, password=PASSWORD):
    return {"Authorization": "Basic " + base64.b64encode(f"{role}:{password}".encode()).decode()}


def test_only_a_password_that_the_server_has_checked_counts(console):
    began = time.monotonic()
    refusals = [try_login(console, *given) for given in (["ops", "wrong"], ["boss"], ["trusted"])]
    assert time.monotonic() - began >= len(refusals)
    assert {(answer.status, answer.text) for answer in refusals} == {(401, refusals[0].text)}
    for given in (["ops", ""], ["", PASSWORD], ["ops", "\0"], ["ops\0x", PASSWORD]):
        assert try_login(console, *given).status == status_of(console, basic(*given), "/metrics") == 401
    scrapes = [{}, basic("watcher"), basic("watcher", "wrong"), basic("stranger"), basic("boss")]
    assert [status_of(console, headers, "/metrics") for headers in scrapes] == [401, 200, 401, 403, 401]
    assert console.end_and_read_log() == []


def test_a_full_server_is_no_wrong_password(own_stage, closing):
    console = closing(console_of(own_stage))
    own_stage.sql("ALTER ROLE ops CONNECTION LIMIT 0")
    assert try_login(console, "ops").status == 503
    own_stage.sql("ALTER ROLE ops NOLOGIN")
    assert try_login(console, "ops").status == 401


@pytest.mark.release
def test_a_full_pooler_is_no_wrong_password_and_its_sessions_keep_no_login(own_stage, closing):
    pooler = closing(PgBouncer(own_stage.cluster, "transaction", passwords=dict.fromkeys(("ops", "stranger"), PASSWORD)))
    address = types.SimpleNamespace(host="127.0.0.1", port=pooler.port)
    flags = ["--login", "--public-url", f"{ORIGIN}/outbox"]
    console = closing(Console(address, "shop", "ops", flags=flags, environment={"PGPASSWORD": PASSWORD}))
    with contextlib.ExitStack() as clients:
        with pytest.raises(psycopg.OperationalError, match="max_client_conn"):
            while True:
                clients.enter_context(psycopg.connect(**vars(address), dbname="shop", user="stranger", password=PASSWORD))
        assert try_login(console, "ops").status == 503
    wait_until(lambda: try_login(console, "ops").status == 200)
    own_stage.sql("ALTER ROLE stranger NOLOGIN")
    assert [try_login(console, *given).status for given in (["ops", "wrong"], ["nobody"], ["stranger"])] == [401] * 3


def test_a_restarted_console_replaces_its_cookie(console, stage, closing):
    before = signed_in(console, "ops")
    console.close()
    again = closing(Console(stage.cluster, "shop", flags=["--login", "--public-url", f"{ORIGIN}/outbox", "--port", str(console.port)]))
    assert status_of(again, before) == 401
    assert signed_in(again, "ops")["Cookie"].rpartition("=")[0] == before["Cookie"].rpartition("=")[0]


@pytest.mark.release
def test_an_open_page_outlasts_its_database_and_asks_for_a_login_after_a_restart_of_the_console(own_stage, closing, chromium):
    def start(*flags):
        return closing(Console(own_stage.cluster, "shop", "watcher", flags=["--login", *flags], environment={"PGPASSWORD": PASSWORD}))

    def sign_in():
        browser.find(".signed-out #login-role").send_keys("ops")
        browser.find("#login-password").send_keys(PASSWORD, ENTER)
        browser.wait_text("#connection", "role ops")

    browser, console, ids = chromium, start(), [own_stage.dead_letter() for _ in range(2)]
    browser.open(f"{console.url}#dead?topic={own_stage.topic}")
    sign_in()
    browser.click(f'#dead-letters [data-key="{ids[0]}"]', "Discard")
    own_stage.cluster.stop()
    browser.wait_text("#problems", "The database cannot be reached")
    own_stage.cluster.start()
    browser.wait_text("#problems", "2 dead letters")
    browser.find("#confirm[open] #confirm-reason").send_keys("a test", ENTER)
    browser.wait_text("#outcome", "Discarded 1 dead letter.")

    console.close()
    start("--port", str(console.port))
    sign_in()
    browser.wait_text("#dead-letters", "1–1 of 1")
    assert browser.chosen("#dead-letters select") == own_stage.topic and own_stage.dead_ids() == {ids[1]}
    browser.open("about:blank")


def test_neither_another_console_nor_the_password_of_a_proxy_is_disturbed(console, stage, closing):
    other = closing(Console(stage.cluster, "shop", flags=["--login", "--public-url", f"{ORIGIN}/outbox"]))
    assert len({signed_in(each, "ops")["Cookie"].rpartition("=")[0] for each in (console, other)}) == 2
    answer = console.request("GET", "/api/overview", headers=basic("of the proxy"))
    assert (answer.status, answer.headers["Outbox-Signed-Out"]) == (403, "1")


def test_no_route_answers_without_a_login_with_an_ended_one_or_to_another_site(console):
    ended, live = signed_in(console, "ops"), signed_in(console, "ops")
    assert console.post("logout", ended).status == 200
    assert len(ROUTES) > 40
    for prefix in ("", "/outbox"):
        for method, path in ROUTES:
            assert [status_of(console, headers, prefix + path, method) for headers in ({"Origin": ORIGIN}, ended)] == [401, 401], path
        for method, path in [*ROUTES, ("POST", "/api/login"), ("POST", "/api/logout")]:
            assert status_of(console, live | {"Outbox-Console": None}, prefix + path, method) == 403, path
            assert method == "GET" or status_of(console, live | {"Origin": "https://other.example"}, prefix + path, method) == 403, path
        assert status_of(console, live, f"{prefix}/api/overview") == 200
    for _ in range(20):
        newest = signed_in(console, "ops")
    assert [status_of(console, headers) for headers in (live, newest)] == [401, 200]


def test_each_role_has_its_own_rights_and_the_log_names_it_without_the_payload(console, stage):
    message_id = stage.dead_letter()
    people = [signed_in(console, role) for role in ("stranger", "watcher", "ops")]
    assert [status_of(console, headers, "/api/history") for headers in people] == [403, 200, 200]
    assert [status_of(console, headers, "/api/reasons") for headers in people] == [403, 403, 200]
    assert [console.post("correct", headers, id=message_id, corrections={"payload": "hush"}).status for headers in people[1:]] == [403, 200]
    assert console.post("give-up", people[2], topic="without.dead.letters", ids=[], letters=0, reason="none").status == 200
    log = console.end_and_read_log()
    assert log[-1]["count"] == 0
    subject = {"id": message_id, "corrected": ["payload"]}
    changes = [(line["role"], line["subject"], line["outcome"]) for line in log if line["action"] == "correct"]
    assert changes == [("watcher", subject, "error 42501"), ("ops", subject, "done")]
    assert all(line["database"].startswith("shop on") and line["time"].endswith("Z") for line in log)


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ("--listen 127.0.0.1", "need --login"),
        (f"--public-url={ORIGIN}", "need --login"),
        ("--login --public-url ops.example.com", "must be like"),
        ("--login --listen 127.0.0.1:80", "without a port"),
        ("--login host=127.0.0.1", "must name its database"),
    ],
)
def test_flags_that_do_not_fit_are_refused(arguments, words):
    done = subprocess.run([program(), *arguments.split()], capture_output=True, text=True, env={}, timeout=60, check=False)
    assert done.returncode == 2 and words in done.stderr


@pytest.mark.release
def test_a_login_ends_after_half_an_idle_hour_or_after_twelve_hours(stage, closing, tmp_path):
    clock = Clock(tmp_path)
    flags, environment = ["--login", "--public-url", f"{ORIGIN}/outbox"], clock.environment | {"PGPASSWORD": PASSWORD}
    console = closing(Console(stage.cluster, "shop", "watcher", flags=flags, environment=environment))
    busy, idle = signed_in(console, "ops"), signed_in(console, "ops")
    for minutes in range(25, 750, 25):
        clock.step(25 * 60)
        assert status_of(console, busy, "/api/databases") == (200 if minutes < 720 else 401)
        assert minutes < 30 or status_of(console, idle, "/api/databases") == 401


@pytest.mark.release
def test_a_login_ends_when_its_role_gets_another_password_or_loses_its_login(own_stage, closing):
    console = closing(console_of(own_stage))
    people = [signed_in(console, role) for role in ("ops", "watcher")]
    assert [status_of(console, headers) for headers in people] == [200, 200]
    own_stage.sql("ALTER ROLE ops PASSWORD 'other'; ALTER ROLE watcher NOLOGIN")
    wait_until(lambda: [status_of(console, headers) for headers in people] == [401, 401], 60, interval=1)
    wait_until(lambda: own_stage.sql("SELECT count(*) FROM pg_stat_activity WHERE usename = 'ops'") == [(0,)], 60, interval=1)


@pytest.mark.release
def test_behind_nginx_an_operator_follows_the_link_of_an_alert_and_resends(own_stage, closing):
    port, cluster, browser = processes.free_port(), own_stage.cluster, closing(Browser())
    url = f"https://127.0.0.1:{port}/outbox"
    shop = f"host={cluster.host} port={cluster.port} dbname=shop user=trusted"
    console = closing(Console(cluster, cluster.createdb_with_extension("billing"), more=[shop], flags=["--login", "--public-url", url]))
    location = re.search(r"```nginx(.*?)```", (ROOT / "docs/console.md").read_text(), re.DOTALL)[1]
    closing(Nginx(port, location.replace("8432", str(console.port))))
    cluster.configure(**{"outbox.console_url": url})
    cluster.reload()
    with Receiver() as chat:
        own_stage.sql("SELECT outbox.set_webhook('chat', %s)", chat.url)
        own_stage.dead_letter(b"hush" * 1000)
        event = wait_until(lambda: chat.posts, 120)[0].json
    assert event["message"].endswith(" " + event["url"])

    def sign_in(role, password=PASSWORD):
        browser.find(".signed-out #login-role").clear()
        browser.find("#login-password").clear()
        browser.find("#login-role").send_keys(role)
        browser.find("#login-password").send_keys(password, ENTER)

    browser.driver.execute_cdp_cmd("Security.setIgnoreCertificateErrors", {"ignore": True})
    browser.open(event["url"])
    sign_in("watcher", "wrong")
    browser.wait_text("#login-outcome", "does not accept")
    for scheme in ("light", "dark"):
        browser.set_colour_scheme(scheme)
        browser.check_widths(f"login-{scheme}")
    sign_in("stranger")
    browser.wait_text("#problems", "This role may not read the outbox")
    # Each refusal is an error in the server's log.
    asked = "performance.getEntriesByType('resource').filter(({name}) => name.includes('api/')).length"
    before = wait_until(lambda: browser.evaluate(asked))
    assert not poll(lambda: browser.evaluate(asked) > before + 1, 8)
    browser.click("header", "Sign out")
    browser.find(".signed-out")
    browser.open(event["url"])
    sign_in("watcher")
    browser.wait_text("#connection", "role watcher")
    browser.wait_text("main", "This role may not read or change messages")
    assert "hush" not in browser.driver.page_source
    browser.open(url)
    browser.wait_text("#problems", "Database shop on", "has dead letters")
    browser.check_widths("others")
    browser.click("header", "Sign out")
    browser.find(".signed-out")

    browser.open(event["url"])
    sign_in("ops")
    browser.wait_text("#dead-letters", "hush")
    browser.click("#reasons", "Resend all")
    browser.confirm()
    browser.wait_text("#outcome", "Resent")
    last = console.end_and_read_log()[-1]
    assert (last["role"], last["action"], len(last["subject"]["ids"]), last["outcome"]) == ("ops", "resend", 1, "done")
    assert {"topic", "error_code"} < last["subject"].keys()
