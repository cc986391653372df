"""No worker of clients/ finishes a record wrongly: what a handler says about its record, and the habits that could undo its transaction."""

import http.server
import threading
import time

import pytest
from harness import size

from receive.billing import DEATH, LOOP_OF_ORM, LOOPS, each_loop, each_loop_and_orm, with_workers

pytestmark = pytest.mark.long

SNOOZED = "state = 'snoozed' AND attempts = 0 AND next_attempt_at > now() + '50 min'"
CONFLICTS = """
CREATE SEQUENCE tries;
CREATE FUNCTION conflict(code text, until integer) RETURNS text LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
  IF nextval('tries') <= until THEN
    RAISE 'a conflict' USING ERRCODE = code;
  END IF;
  RETURN '';
END $$;
CREATE FUNCTION conflict_at_commit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM conflict('40001', 9); RETURN NULL; END $$;
CREATE CONSTRAINT TRIGGER conflict AFTER INSERT ON effects INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.n = 3)
EXECUTE FUNCTION conflict_at_commit();
"""
# Each effect reads the balance and then writes it, as an ORM does.
DEPOSITS = """
INSERT INTO balances VALUES ('ann', 0);
CREATE FUNCTION deposit() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  before bigint := (SELECT balance FROM balances);
BEGIN
  PERFORM pg_sleep(0.005);
  UPDATE balances SET balance = before + 1;
  RETURN NULL;
END $$;
CREATE TRIGGER deposit AFTER INSERT ON effects FOR EACH ROW EXECUTE FUNCTION deposit();
"""


class RateLimit(http.server.ThreadingHTTPServer):
    """Allows so many requests in each second, and answers the others with 429. It refuses the first one however slowly they come."""

    request_queue_size = 64

    def __init__(self, rate, retry_after):
        super().__init__(("127.0.0.1", 0), _Limited)
        self.url, self.rate, self.retry_after = f"http://127.0.0.1:{self.server_port}/", rate, retry_after
        self.allowed, self.refused, self.lock = [], 0, threading.Lock()
        threading.Thread(target=self.serve_forever, args=[0.1], daemon=True).start()

    def allows(self):
        with self.lock:
            second = int(time.monotonic())
            is_allowed = self.refused > 0 and self.allowed.count(second) < self.rate
            self.allowed += [second] * is_allowed
            self.refused += not is_allowed
            return is_allowed

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


class _Limited(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(204 if self.server.allows() else 429)
        self.send_header("Retry-After", str(self.server.retry_after))
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


def own_call(call):
    """A statement by which a handler calls this for the one record that is leased, in its first attempt."""
    return f"SELECT outbox.{call}::text FROM outbox.inbox WHERE state = 'leased' AND attempts = 1"


@each_loop(source="source")
def test_a_record_that_its_handler_has_snoozed_failed_or_completed_is_not_finished_by_that_attempt(program, make_billing):
    billing = make_billing(attempts=2)
    billing.cluster.sql("SELECT outbox.set_subscription('deposits', backoff => '1 h', backoff_cap => '1 h')", user="billing")
    billing.start(program, concurrency=1)
    calls = "snooze(lease, '10 min')", "fail(lease, 'no')", "complete(lease)"
    for n in [billing.send(number, after=[own_call(call)]) for number, call in enumerate(calls)]:
        code, reason = billing.wait_record(n, "CASE WHEN state = 'failed' THEN ARRAY[error_code, last_error] END")
        assert code == "OX003" and "for its own record" in reason and "RetryAfter" in reason

    # A snooze on another connection outlasts both the handler's return and its error.
    snoozed = []
    for fail_until in 0, 1:
        n, holder = billing.send_and_hold(f"snoozed {fail_until}", fail_until=fail_until)
        assert billing.cluster.value(own_call("snooze(lease, '1 h')"), user="billing") == "true"
        holder.close()
        snoozed.append(n)
    last = billing.send("last")
    billing.wait_effects(1)
    assert billing.attempts() == [(last, 1)]
    assert billing.cluster.sql(f"SELECT payload::jsonb -> 'n' FROM outbox.inbox WHERE {SNOOZED} ORDER BY 1") == [(n,) for n in snoozed]

    billing.cluster.sql("SELECT outbox.retry_record(record_id) FROM outbox.inbox WHERE state = 'failed'")
    billing.wait_effects(4)
    assert billing.attempts() == [(1, 2), (2, 2), (3, 2), (last, 1)]


@each_loop()
def test_retry_after_and_a_conflict_cost_no_attempt_and_an_error_has_its_own_code(program, make_billing, closing):
    billing, service = make_billing(attempts=1), closing(RateLimit(rate=0, retry_after=3600))
    billing.cluster.psql(CONFLICTS)
    billing.start(program, concurrency=1)
    for after in ["SELECT conflict('40001', 2)"], ["SELECT conflict('40P01', 5)"], []:
        billing.send("conflicts", after=after)
    billing.wait_effects(3)
    assert billing.wait_record(billing.send("always conflicts", after=["SELECT conflict('40001', 1000)"]), DEATH)[0] == "1"
    assert billing.cluster.value("SELECT last_value FROM tries") == 20, "each try of an attempt has run the handler once"

    limited = billing.send("limited", call=service.url)
    billing.wait_record(limited, SNOOZED)
    assert len(billing.attempts()) == 3
    service.rate = 1
    billing.cluster.sql("SELECT outbox.extend_lease(lease, '0') FROM outbox.inbox WHERE state = 'snoozed'")
    billing.wait_effects(4)
    assert billing.attempts() == [(1, 1), (2, 1), (3, 1), (limited, 1)]

    coded = {"E42": billing.send("fails", code="E42"), "NoStock": billing.send("gives up", give_up="none left", code="NoStock")}
    assert {billing.wait_record(n, DEATH)[1]: n for n in coded.values()} == coded
    answers = billing.kafka.consume(billing.topics["answers"], until=lambda records: len({record.key for record in records}) >= 7)
    codes = {answer.key.decode(): answer.header("error_code") for answer in answers if answer.key.startswith(b"failed:")}
    assert {codes[f"failed:{billing.sent[n][2]}"].decode(): n for n in coded.values()} == coded


@pytest.mark.release
@with_workers(*LOOPS, repeated_by=["sqlalchemy-asyncpg"])
def test_a_burst_passes_a_rate_limit_without_a_dead_record_or_a_lost_attempt(program, make_billing, closing):
    billing, service = make_billing(attempts=1), closing(RateLimit(rate=20, retry_after=1))
    sent = [billing.send(key, call=service.url) for key in range(size(100, 500))]
    billing.wait_stored(len(sent))
    billing.start(program, concurrency=8, lease=30)
    billing.wait("SELECT NOT EXISTS (SELECT FROM outbox.inbox WHERE state <> 'dead')", timeout=300)
    assert billing.attempts() == [(n, 1) for n in sent]
    assert len(service.allowed) == len(sent) and service.refused > 0


@each_loop_and_orm(source="source")
def test_an_inner_transaction_gets_the_isolation_level_that_the_workers_option_allows(program, make_billing, variant):
    billing = make_billing()
    billing.cluster.psql(DEPOSITS)
    inner = {} if variant == "kysely" else {"inner": "commit", "level": "serializable"}  # Kysely has no inner transactions.
    deposits = size(12, 40)
    for key in range(deposits):
        billing.send(key, **inner)
    billing.wait_stored(deposits)
    billing.start(program, ISOLATION="serializable")
    billing.wait_effects(deposits)
    assert billing.cluster.value("SELECT balance FROM balances") == deposits


@pytest.mark.release
@with_workers(*LOOPS, source="source")
def test_long_work_at_a_high_isolation_level_commits_although_its_lease_is_extended(program, make_billing):
    billing = make_billing(timeout="3 s", attempts=1)
    n = billing.send("a", sleep_ms=3500)
    billing.start(program, ISOLATION="serializable")
    billing.wait_effects(1)
    assert billing.attempts() == [(n, 1)]


@with_workers("python", "django", "sqlalchemy")
def test_an_async_def_runs_in_the_transaction_of_its_record(program, make_billing):
    billing = make_billing(attempts=2)
    n = billing.send("a", awaits=True, fail_until=1)
    billing.start(program)
    assert [*billing.results(1).values()] == [{"n": n}]
    assert billing.attempts() == [(n, 2)]


@with_workers("python-async")
def test_the_async_worker_does_not_complete_a_record_whose_handler_is_a_plain_function(program, make_billing):
    billing = make_billing(attempts=1)
    billing.start(program)
    assert "must be an async def" in billing.wait_record(billing.send("a", plain=True), DEATH)[2]


@with_workers("django")
def test_djangos_orm_is_refused_under_asyncio_run(program, make_billing):
    billing = make_billing(attempts=2)
    billing.start(program)
    assert "async_to_sync" in billing.wait_record(billing.send("a", asyncio_run=True, fail_until=1), DEATH)[2]
    assert billing.attempts() == []


@with_workers("sqlalchemy", "flask")
def test_a_handler_that_closes_or_replaces_its_scoped_session_fails_unless_nothing_is_lost(program, make_billing):
    billing = make_billing(attempts=1)
    closes = [billing.send(key, session=[key], careless=True) for key in ("close", "remove", "reset")]
    replaces = billing.send("replaces", session=["commit", "remove", "write", "commit"], careless=True)
    harmless = billing.send("harmless", session=["commit", "close"])
    billing.start(program)
    for n in closes:
        assert "has closed the session" in billing.wait_record(n, DEATH)[2]
    assert "another scoped session" in billing.wait_record(replaces, DEATH)[2]
    billing.wait_effects(1)
    assert billing.attempts() == [(harmless, 1)]


@with_workers("node", repeated_by=[orm for orm, loop in LOOP_OF_ORM.items() if loop == "node"])
def test_node_stops_for_a_result_without_answer_unless_the_subscription_gives_no_answers(program, make_billing):
    billing = make_billing(attempts=1, also=["refunds"])
    n = billing.send("a", unmarked=True)
    assert "Return answer(value)" in billing.run_to_refusal(program)
    assert billing.cluster.sql("SELECT state, attempts, error_code FROM outbox.inbox") == [("waiting", 0, None)]
    assert billing.attempts() == []
    billing.cluster.sql("SELECT outbox.set_subscription('deposits', ack_topic => '')", user="billing")
    billing.start(program)
    billing.wait_effects(1)
    marked = billing.send("b", "refunds")
    assert [*billing.results(1).values()] == [{"n": marked}]
    assert billing.attempts() == [(n, 1), (marked, 1)]


@with_workers("drizzle-without-pool")
def test_an_orm_with_one_connection_is_refused_at_the_start(program, make_billing):
    billing = make_billing()
    billing.send("a")
    billing.wait_stored(1)
    assert "share one connection" in billing.run_to_refusal(program)
    assert billing.cluster.sql("SELECT leases FROM outbox._inbox") == [(0,)]


@with_workers("sequelize")
def test_a_rollback_is_noticed_with_an_orm_that_has_no_adapter(program, make_billing):
    billing = make_billing(attempts=3)
    rolls_back, fails_once = billing.send("a", before=["ROLLBACK"]), billing.send("b", fail_until=1)
    billing.start(program)
    assert billing.wait_record(rolls_back, DEATH)[:2] == ["1", "TransactionEnded"]
    billing.wait_effects(2)
    assert billing.attempts() == [(rolls_back, 1), (fails_once, 2)]


@with_workers("gorm")
def test_a_session_of_gorm_with_prepared_statements_stays_in_the_transaction(program, make_billing):
    billing = make_billing(attempts=2)
    sent = [billing.send("a", fail_until=1), billing.send("b", fail_until=1, inner="rollback")]
    billing.start(program, PREPARE="yes")
    billing.wait("SELECT EXISTS (TABLE effects) AND NOT EXISTS (TABLE outbox.inbox)")
    assert billing.attempts() == [(n, 2) for n in sent]


@with_workers("gorm-resolver")
@pytest.mark.parametrize("variables", [{}, {"RESOLVER": "clause"}, {"PREPARE": "yes"}], ids=["plain", "clause", "prepared"])
def test_gorm_with_dbresolver_stays_in_the_transaction(program, make_billing, variables):
    billing = make_billing(attempts=2)
    sent = [billing.send(key, fail_until=1, **way) for key, way in enumerate([{}, {"inner": "commit"}, {"inner": "rollback"}])]
    refused = billing.send("refused", inner="commit", level="serializable")
    billing.start(program, **variables)
    assert "the worker's option" in billing.wait_record(refused, DEATH)[2]
    billing.wait("SELECT NOT EXISTS (SELECT FROM outbox.inbox WHERE state <> 'dead')")
    assert billing.attempts() == [(n, 2) for n in sent]


@with_workers("gorm-resolver")
def test_a_dbresolver_that_comes_after_the_handler_is_refused(program, make_billing):
    billing = make_billing(attempts=1)
    billing.start(program, RESOLVER="late")
    assert "register dbresolver before" in billing.wait_record(billing.send("a"), DEATH)[2]
    assert billing.attempts() == []


@with_workers("go")
def test_the_code_of_an_error_in_go_tells_its_cause(program, make_billing):
    billing = make_billing(attempts=1)
    ways = [{"error": 'no stock of "tea", 3 wanted'}, {"error": 'no stock of "milk", 12 wanted'}, {"error": "the card was declined"}]
    sent = [billing.send(key, **way) for key, way in enumerate([*ways, {"after": ["SELECT 1 / 0"]}, {"panic": True}, {"call": "://"}])]
    billing.start(program)
    tea, milk, card, *others = (billing.wait_record(n, DEATH)[1] for n in sent)
    assert tea == milk != card and "stock" not in tea
    assert others == ["SQLSTATE 22012", "Panic", "url.Error"]
