"""The workers of clients/ in an application's process: how they start, connect, report their health and end."""

import concurrent.futures
import http.client
import os
import signal
import subprocess
import sys

import pytest
from harness import clients, free_port, limit, snippets, wait_until
from harness.wire import Wire

from receive.billing import IN_WORK, LOOPS, each_loop, url_of, with_workers

pytestmark = pytest.mark.long

END_SESSIONS = "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = 'billing'"
# The first statement of a handler's transaction calls this function. It fails once, and then waits for the test.
SLOW_BEGIN = """
CREATE SEQUENCE begins;
CREATE FUNCTION public.jsonb_strip_nulls(headers jsonb) RETURNS jsonb LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
  ASSERT nextval('begins') > 1;
  PERFORM pg_advisory_xact_lock_shared(0, 0);
  RETURN pg_catalog.jsonb_strip_nulls(headers);
END $$;
ALTER ROLE billing SET search_path = public, pg_catalog;
"""


@with_workers(*LOOPS, "python-in-a-thread", repeated_by=["django", "sqlalchemy-asyncpg", "prisma", "gorm"])
def test_an_application_starts_and_stops_its_worker_and_knows_its_health(program, make_billing):
    billing = make_billing()
    ask = billing.start_application(program)
    wait_until(ask)
    billing.cluster.psql(f"ALTER ROLE billing NOLOGIN; {END_SESSIONS}")
    wait_until(lambda: not ask())
    billing.cluster.sql("ALTER ROLE billing LOGIN")
    wait_until(ask)

    n, holder = billing.send_and_hold("a")
    with concurrent.futures.ThreadPoolExecutor() as threads:
        stopped = threads.submit(ask, "stop")
        assert not concurrent.futures.wait([stopped], 1.5).done, "it waits for its handler"
        holder.close()
        assert stopped.result() is False
    assert billing.attempts() == [(n, 1)]
    billing.send("b")
    billing.wait_stored(1)
    assert not ask() and billing.cluster.sql("SELECT leases FROM outbox._inbox") == [(0,)]
    billing.process.terminate()
    assert billing.process.wait(limit(30)) in (-signal.SIGTERM, 128 + signal.SIGTERM), "the worker handles no signal"


@with_workers("python", "python-async", "node", "go", "spring-jdbc")
@pytest.mark.release
def test_a_worker_connects_again_if_a_proxy_never_answers_its_login(program, make_billing):
    billing = make_billing()
    with Wire(billing.server) as proxy:
        proxy.forgets_next = True
        billing.start(program, through=proxy, JDBC_OPTION="sslmode=disable")  # The request for TLS has a timeout of its own.
        n = billing.send("a")
        billing.wait_effects(1)
        assert billing.attempts() == [(n, 1)] and not proxy.forgets_next


@pytest.mark.release
@each_loop()
def test_a_worker_whose_places_all_hang_is_healthy_only_until_a_lease_runs_out(program, make_billing):
    billing = make_billing(timeout="2 h")
    is_healthy = billing.start_application(program, concurrency=1, lease=3, longest_work=1)
    n, holder = billing.send_and_hold("a")
    has_asked = "SELECT query_start FROM pg_stat_activity WHERE usename = 'billing' AND query ~ 'AND lease = '"
    billing.wait(f"{has_asked} AND query_start > %s", [billing.wait(has_asked)])  # So it has dealt with the first answer.
    billing.wait_record(n, "now() > read_at + '3 s' AND next_attempt_at > now() + '1 h'")
    assert is_healthy(), "the subscription's timeout counts"
    billing.cluster.sql("SELECT outbox.extend_lease(lease, '0') FROM outbox.inbox", user="billing")
    wait_until(lambda: not is_healthy())
    holder.close()
    billing.wait_effects(1)
    wait_until(is_healthy)
    assert billing.attempts() == [(n, 1)]


@pytest.mark.release
@each_loop()
def test_a_begin_that_fails_costs_no_attempt_and_leaves_a_worker_unhealthy_until_one_succeeds_or_none_is_needed(program, make_billing):
    billing = make_billing(attempts=1, also=["refunds"])
    billing.cluster.psql(SLOW_BEGIN)
    waits = "SELECT true FROM pg_locks WHERE locktype = 'advisory' AND classid = %s AND NOT granted"
    is_healthy = billing.start_application(program)
    with billing.cluster.connect(autocommit=True) as holder:
        holder.execute("SELECT pg_advisory_lock(0, 0), pg_advisory_lock(%s, 1)", [IN_WORK])
        billing.send("a")
        billing.wait(waits, [0])
        assert not is_healthy()
        holder.execute("SELECT pg_advisory_unlock(0, 0)")
        billing.wait(waits, [IN_WORK])
        assert is_healthy()

        billing.cluster.sql("REVOKE EXECUTE ON FUNCTION public.jsonb_strip_nulls FROM PUBLIC")
        billing.send("b", "refunds")
        wait_until(lambda: not is_healthy())
        billing.cluster.sql("SELECT outbox.set_consumer('refunds', NULL)", user="billing")
        wait_until(is_healthy)
    billing.wait_effects(1)
    assert billing.attempts() == [(1, 1)]


def test_the_first_example_of_the_manual_starts_a_healthy_worker_and_stops_it(make_billing):
    billing = make_billing()
    billing.cluster.sql("SELECT outbox.set_consumer(name, NULL) FROM outbox.subscriptions", user="billing")
    billing.cluster.sql("SELECT outbox.subscribe_inbox('billing', %s)", [billing.topics["deposits"]], user="billing")
    environment = os.environ | {"PYTHONPATH": str(clients.python_path()), "DATABASE_URL": url_of(billing.server)}
    command = [sys.executable, "-c", snippets.snippet("workers-in-applications.md#a-worker-in-an-application")]
    assert subprocess.check_output(command, env=environment, timeout=limit(30)) == b"True\n"


@with_workers("fastapi", "nestjs")
def test_an_example_serves_requests_and_consumes_in_one_process(program, make_billing):
    billing, port = make_billing(), free_port()

    def get(path):
        request = http.client.HTTPConnection("127.0.0.1", port, timeout=limit(30))
        try:
            request.request("GET", path)
            response = request.getresponse()
            return response.status, response.read()
        except ConnectionRefusedError:
            return None, None

    billing.start(program, PORT=str(port), UVICORN_PORT=str(port))
    billing.produce("deposits", "ann", "100")
    wait_until(lambda: get("/balances/ann") == (200, b"100"), 60)
    billing.cluster.psql(f"ALTER ROLE billing NOLOGIN; {END_SESSIONS}")
    wait_until(lambda: get("/health")[0] == 503)
    billing.cluster.sql("ALTER ROLE billing LOGIN")
    wait_until(lambda: get("/health")[0] == 200)

    with billing.cluster.connect() as holder:
        holder.execute("SELECT FROM balances FOR UPDATE")
        billing.produce("deposits", "ann", "5")
        billing.wait("SELECT true FROM pg_locks WHERE locktype = 'transactionid' AND NOT granted")
        billing.process.terminate()
        wait_until(lambda: get("/health")[0] != 200)
    assert billing.process.wait(limit(30)) in (0, -signal.SIGTERM)  # Both frameworks send the signal again after their shutdown.
    assert billing.cluster.sql("SELECT balance, (SELECT count(*) FROM outbox.inbox) FROM balances") == [(105, 0)]


@with_workers("node-with-server")
def test_a_server_beside_a_node_worker_ends_on_sigterm_after_the_handlers(program, make_billing):
    billing = make_billing()
    billing.start(program)
    n, holder = billing.send_and_hold("a")
    billing.process.terminate()
    holder.close()
    assert billing.process.wait(limit(30)) == -signal.SIGTERM
    assert billing.attempts() == [(n, 1)]


@with_workers("node")
def test_a_node_program_without_a_server_can_take_its_time_to_clean_up(program, make_billing):
    billing = make_billing()
    billing.start(program, CLEANUP_MS="6000")  # Its timer comes after the one that would send the signal again.
    billing.wait_effects(billing.send("a"))
    billing.process.terminate()
    assert billing.process.wait(limit(30)) == 0


@with_workers("python")
@pytest.mark.release
def test_a_handler_can_end_a_child_that_it_has_forked(program, make_billing):
    billing = make_billing(attempts=1)
    n = billing.send("a", fork=True)
    billing.start(program)
    billing.wait_effects(1)
    assert billing.attempts() == [(n, 1)]


@with_workers("python-forked")
def test_a_child_that_is_forked_after_the_start_has_no_worker_until_it_starts_one(program, make_billing):
    billing = make_billing()
    billing.start(program)
    assert billing.process.wait(limit(60)) == 0


@with_workers("python")
@pytest.mark.release
def test_a_worker_goes_on_after_a_thread_could_not_be_started(program, make_billing):
    billing = make_billing(timeout="3 s")
    n = billing.send("a")
    billing.start(program, concurrency=1, REFUSE_A_THREAD="yes")
    billing.wait_effects(1)
    billing.process.terminate()
    billing.wait_exit()
    assert billing.attempts() == [(n, 2)]


@with_workers("spring")
def test_spring_waits_for_a_handler_no_longer_than_its_shutdown_phase(program, make_billing):
    billing = make_billing()
    billing.start(program, SPRING_LIFECYCLE_TIMEOUTPERSHUTDOWNPHASE="1s")
    _, holder = billing.send_and_hold("a")
    billing.process.terminate()
    billing.process.wait(limit(30))
    holder.close()
    assert billing.attempts() == []


@with_workers(*LOOPS)
@pytest.mark.release
def test_a_mistake_in_the_configuration_ends_a_worker_without_its_password(program, make_billing, variant):
    billing = make_billing()
    billing.require_password()
    url, address = url_of(billing.server), f"127.0.0.1:{billing.server.port}"
    mistakes = {"authentication failed": {"DATABASE_URL": url + "-too"}, "from 1 to 10000": {"concurrency": -1}}
    for words, options in mistakes.items():
        output = billing.run_to_refusal(program, **options)
        assert words in output and "secret" not in output
    if variant not in ("go", "spring"):  # Their applications parse the URL themselves.
        for wrong in f'"{url}"', f"postgresql://billing:a/secret@{address}/postgres":
            output = billing.run_to_refusal(program, DATABASE_URL=wrong)
            assert "invalid connection string" in output and "secret" not in output
    billing.cluster.sql("SELECT outbox.set_consumer(name, NULL) FROM outbox.subscriptions WHERE name <> 'surprises'", user="billing")
    assert "has none of the subscriptions" in billing.run_to_refusal(program)


@with_workers("python", "python-async", "go")
@pytest.mark.release
def test_a_worker_takes_the_url_that_its_application_has(program, make_billing, variant):
    billing = make_billing(attempts=1)
    url = url_of(billing.server)
    of_sqlalchemy = [url.replace(":", "+psycopg:", 1), url.replace(":", "+asyncpg:", 1) + "&ssl=disable"]
    for given in [f"{url}&description_cache_capacity=0&default_query_exec_mode=exec"] if variant == "go" else of_sqlalchemy:
        billing.start(program, DATABASE_URL=given)
        billing.wait_effects(billing.send("a"))
        billing.process.terminate()
        billing.wait_exit()
    assert billing.attempts() == [(n, 1) for n in billing.sent]


@with_workers(*LOOPS)
@pytest.mark.release
def test_a_worker_connects_with_a_password_that_has_changed(program, make_billing, tmp_path):
    billing, file = make_billing(), tmp_path / "password"
    billing.require_password()
    file.write_text("secret")
    url = url_of(billing.server).removesuffix("&password=secret")
    of_spring = {"SPRING_DATASOURCE_USERNAME": "billing", "SPRING_DATASOURCE_PASSWORD": "secret"}
    billing.start(program, DATABASE_URL=url, PASSWORD_FILE=str(file), **of_spring)
    billing.wait_effects(billing.send("a"))
    billing.cluster.psql(f"ALTER ROLE billing PASSWORD 'rotated'; {END_SESSIONS}")
    file.write_text("rotated")
    billing.wait_effects(billing.send("b"))
    assert [n for n, _ in billing.attempts()] == [1, 2]


@with_workers("django-pool", "django-role", "flask")
def test_a_worker_follows_the_settings_of_its_framework(program, make_billing):
    billing = make_billing(attempts=2)
    billing.cluster.sql("CREATE ROLE login LOGIN NOINHERIT IN ROLE billing")  # For Django's option assume_role.
    sent = [billing.send(key, sleep_ms=50, fail_until=1) for key in range(12)]
    billing.start(program, concurrency=4)
    billing.wait_effects(len(sent))
    assert billing.attempts() == [(n, 2) for n in sent]


@with_workers(*LOOPS)
@pytest.mark.release
def test_no_session_that_a_worker_has_given_up_leases_records_after_a_long_lock(program, make_billing):
    billing = make_billing(attempts=1)
    for key in range(4):
        billing.send(key)
    billing.wait_stored(4)
    waiting = "FROM pg_stat_activity WHERE usename = 'billing' AND wait_event = 'relation' AND query ~ 'outbox.receive'"
    with billing.cluster.connect() as locker:
        locker.execute("LOCK outbox._inbox")
        billing.start(program, concurrency=1)
        first = billing.wait(f"SELECT pid {waiting}")
        billing.wait(f"SELECT true {waiting} AND pid <> %s", [first])
    billing.wait_effects(4)
    assert billing.attempts() == [(n, 1) for n in billing.sent]


@with_workers(*LOOPS)
def test_a_payload_travels_once_whether_it_is_text_or_not(program, make_billing):
    billing, large = make_billing(attempts=1), 900_000
    with Wire(billing.server) as wire:
        billing.start(program, through=wire)
        billing.wait_effects(billing.send("text", text="x" * large))
        assert wire.payload < 2.2 * large, "the handler sends it back once"
        before = wire.payload
        billing.produce("deposits", "bytes", b'{"n": 2, "sleep_ms": 0, "fail_until": 0, "text": "%s"}' % (b"\xff" * large))
        billing.wait_effects(2)
        assert wire.payload - before < 1.5 * large
