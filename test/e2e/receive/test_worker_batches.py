"""The batch handlers of the workers. test_batches.py has the calls that they make."""

import collections
import http.server
import itertools
import threading

import pytest
from harness import seeded, size

from receive.billing import DEATH, IN_WORK, LOOPS, main_story, with_workers

pytestmark = pytest.mark.long
SIZES = "SELECT max(records) FROM (SELECT count(*) AS records FROM effects WHERE subscription = %s GROUP BY xid) AS batch"


def check_effects(billing, without=()):
    """Each record has acted once, and each key in its order."""
    effects = billing.cluster.sql('SELECT subscription, key, n FROM effects ORDER BY subscription, key COLLATE "C", id')
    assert effects == sorted((subscription, key, n) for n, (subscription, key, _) in billing.sent.items() if n not in without)


def later_attempts(billing):
    return {n: attempt for n, attempt in billing.attempts() if attempt > 1}


class BusyOnce(http.server.BaseHTTPRequestHandler):
    calls = collections.Counter()

    def do_GET(self):
        self.calls[self.server] += 1
        self.send_response(429 if self.calls[self.server] == 1 else 200)
        self.send_header("Retry-After", "0.1")
        self.send_header("Content-Length", "0")
        self.end_headers()


@pytest.fixture
def busy_once():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), BusyOnce) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


@main_story("source-pooled")
def test_a_batch_handler_answers_each_record_and_only_a_bad_one_loses_attempts(program, make_billing, busy_once):
    billing = make_billing(also=["refunds", "closures"])
    for number in range(40):
        billing.send(number % 4, "refunds" if number % 10 == 0 else "deposits")
    flaky, _ = billing.send(1, fail_until=2), billing.send(2, call=busy_once)
    dead, held = billing.send(3, give_up="no", code="Bad"), billing.send(3)
    billing.send(1)
    billing.wait_stored(len(billing.sent))
    billing.start(program, concurrency=2, BATCHES="deposits closures", MAX_RECORDS="16")
    billing.wait_effects(len(billing.sent) - 2)
    assert billing.wait_record(dead, DEATH)[:2] == ["1", "Bad"]
    assert billing.wait_record(held, "ARRAY[state, attempts::text]") == ["held", "0"]
    assert (billing.cluster.value(SIZES, ["deposits"]) in range(2, 17), billing.cluster.value(SIZES, ["refunds"])) == (True, 1)

    for subscription in "closures", "refunds":  # Nobody waits for a batch to fill.
        billing.send("late", subscription)
        billing.wait_effects(len(billing.sent) - 2)
    billing.process.terminate()
    billing.wait_exit()
    check_effects(billing, without=[dead, held])
    assert later_attempts(billing) == {flaky: 3}
    expected = {message_id: {"n": n} for n, (_, _, message_id) in billing.sent.items() if n not in (dead, held)}
    assert billing.results(len(expected), of_failures=False) == expected


@pytest.mark.release
@with_workers(*LOOPS)
def test_a_long_batch_keeps_its_leases_and_one_that_ends_its_transaction_is_not_repeated(program, make_billing):
    billing = make_billing(timeout="3 s")
    holder = billing.cluster.connect(autocommit=True)
    holder.execute("SELECT pg_advisory_lock(%s, 4)", [IN_WORK])
    for key in "abab":
        billing.send(key)
    billing.wait_stored(4)
    # With a handler for single records the worker would wait in receive, which hands the later records out one by one.
    billing.start(program, BATCHES="deposits refunds closures")
    first_end = billing.wait_record(2, "CASE WHEN state = 'leased' THEN next_attempt_at END")
    billing.wait("SELECT now() > %s AND count(*) = 2 FROM outbox.inbox WHERE state = 'leased'", [first_end])
    stray = [billing.send("a", after=["ROLLBACK"]), billing.send("b")]
    billing.wait_stored(6)
    holder.close()
    assert [billing.wait_record(n, DEATH)[:2] for n in stray] == [["1", "TransactionEnded"]] * 2
    assert billing.cluster.value("SELECT count(DISTINCT xid) FROM effects WHERE n <= 4") == 1


@pytest.mark.release
@with_workers(*LOOPS)
def test_serializable_batches_that_conflict_lose_no_attempt(program, make_billing):
    billing = make_billing()
    billing.cluster.sql("INSERT INTO balances VALUES ('all', 0)")
    for number in range(80):
        billing.send(number % 20, before=["UPDATE balances SET balance = balance + 1"])
    billing.wait_stored(80)
    billing.start(program, BATCHES="deposits", MAX_RECORDS="10", ISOLATION="serializable")
    billing.wait_effects(80)
    assert (billing.cluster.value("SELECT balance FROM balances"), later_attempts(billing)) == (80, {})


@with_workers(*LOOPS)
@pytest.mark.release
def test_batches_that_share_rows_soon_stop_to_deadlock_and_a_missing_subscription_of_the_other_kind_does_no_harm(program, make_billing):
    billing, random = make_billing(), seeded("deadlocks")
    billing.cluster.sql("ALTER ROLE billing SET deadlock_timeout = '50 ms'; INSERT INTO balances SELECT generate_series(0, 9), 0")
    billing.cluster.sql("SELECT outbox.unsubscribe('closures')")
    update = "UPDATE balances SET balance = balance + 1 WHERE account = '{}'"
    billing.send_many([{"key": n, "before": [update.format(random.randrange(10))]} for n in range(200)])
    billing.wait_stored(200)
    billing.start(program, BATCHES="deposits refunds", MAX_RECORDS="10")
    billing.wait_effects(200)
    assert (billing.cluster.value("SELECT sum(balance) FROM balances"), later_attempts(billing)) == (200, {})
    assert billing.cluster.log.count("ERROR:  deadlock detected") <= 8


@with_workers(*LOOPS)
@pytest.mark.release
def test_a_record_that_fails_and_one_that_kills_its_process_are_found_among_many(program, make_billing):
    billing, records = make_billing(attempts=3), size(200, 10_000)
    failing, killing = records // 3, records * 2 // 3
    own_keys = failing, killing
    billing.send_many([{"key": n if n in own_keys else f"k{n % 50}", "fail_until": 9 * (n == failing)} for n in range(1, records)])
    holder = billing.cluster.connect(autocommit=True)
    holder.execute("SELECT pg_advisory_lock(%s, %s)", [IN_WORK, killing])
    billing.wait_stored(len(billing.sent))
    # The process is killed when only the record that kills it still runs, and its leases then end without the wait for their timeout.
    is_alone = "SELECT count(DISTINCT split_part(lease, '/', 3)) = 1 FROM outbox.inbox WHERE state = 'leased'"
    is_waiting = "SELECT true FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"
    is_dead = f"SELECT true FROM outbox.dead_records WHERE payload::jsonb -> 'n' = '{killing}'"
    for kills in itertools.count():
        assert kills <= 3 + 3, "three steps lead to the record, and it has three attempts"
        billing.start(program, BATCHES="deposits")
        if billing.wait(f"SELECT CASE WHEN ({is_dead}) THEN 'found' WHEN ({is_waiting}) AND ({is_alone}) THEN 'kill' END") == "found":
            break
        billing.process.kill()
        billing.cluster.sql("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = 'billing'")
        billing.cluster.sql("SELECT outbox.extend_lease(lease, '0') FROM outbox.inbox WHERE state = 'leased'")
    billing.wait_effects(len(billing.sent) - 2)
    assert [billing.wait_record(n, DEATH)[0] for n in (failing, killing)] == ["3", "3"]
    check_effects(billing, without=[failing, killing])
    holder.close()
