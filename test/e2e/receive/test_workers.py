"""The workers of clients/ behave alike, with the extension and in a managed database. test_worker_faults.py has their surroundings fail."""

import json
import signal
import subprocess

import pytest
from harness import limit, measured, seeded, size, wait_until
from harness.wire import Wire

from receive.billing import (
    IN_COMMIT,
    LOOP_OF_ORM,
    LOOPS,
    case,
    each_loop,
    each_program_of,
    main_story,
    trace_of,
    url_of,
    with_cases,
    with_workers,
)

pytestmark = pytest.mark.long


@main_story("source")
def test_each_record_acts_once_and_in_order_whatever_happens_to_the_worker(program, make_billing):
    billing, random = make_billing(timeout="3 s", also=["refunds", "closures"]), seeded("workers")
    pgbouncer = billing.pgbouncer()

    def send_deposits():
        for number in range(size(40, 400)):
            billing.send(random.randrange(10), sleep_ms=random.randrange(20), fail_until=int(number % 20 == 7))

    send_deposits()
    billing.start(program, through=pgbouncer)
    billing.wait_effects(10)
    billing.process.terminate()
    billing.wait_exit()

    billing.start(program, through=pgbouncer)
    send_deposits()
    _, holder = billing.send_and_hold("killed")
    billing.process.kill()
    holder.close()

    billing.start(program)
    send_deposits()
    billing.send_and_hold("restarted")
    billing.cluster.restart()

    billing.send("outlasts its lease", sleep_ms=3500)
    send_deposits()
    billing.send("was idle", "refunds")
    billing.send("was idle", "closures")
    billing.wait_effects(len(billing.sent))
    billing.process.terminate()
    billing.wait_exit()

    effects = billing.cluster.sql('SELECT subscription, key, n FROM effects ORDER BY subscription, key COLLATE "C", id')
    assert effects == sorted((subscription, key, n) for n, (subscription, key, _) in billing.sent.items())
    assert billing.results(len(effects)) == {message_id: {"n": n} for n, (_, _, message_id) in billing.sent.items()}
    traces = {json.loads(receipt.value)["n"]: receipt.header("traceparent").decode() for receipt in billing.receipts(len(effects))}
    assert traces == {n: trace_of(n) for n in billing.sent}


@pytest.mark.timed
@each_loop(source="source")
def test_long_work_keeps_its_lease_while_all_places_are_busy_and_during_a_shutdown(program, make_billing):
    billing = make_billing(timeout="3 s")
    # receive() refuses this level, so the worker has to choose its own. A handler's snapshot is older than the extensions of its lease.
    billing.cluster.sql(f"ALTER ROLE billing SET default_transaction_isolation = '{billing.isolation_for_long_work}'")
    billing.start(program, concurrency=2, lease=3)
    # This handler has locked its record, so a call that extends its lease would wait.
    in_commit, commit_holder = billing.send_and_hold("a", IN_COMMIT)
    in_work, work_holder = billing.send_and_hold("b")
    surplus = billing.send("c")

    first_end = billing.wait_record(in_work, "next_attempt_at")
    seen = billing.wait_record(in_work, "CASE WHEN next_attempt_at > %s THEN now() END", first_end)
    measured("seconds that are left of a lease when it is extended", (first_end - seen).total_seconds(), at_least=0.5)
    assert billing.wait_record(surplus, "ARRAY[state, attempts::text]") == ["waiting", "0"]

    billing.process.terminate()
    last_end = billing.wait_record(in_work, "next_attempt_at")
    billing.wait_record(in_work, "state = 'leased' AND now() > %s", last_end)
    commit_holder.close()
    work_holder.close()
    billing.wait_exit()
    assert billing.attempts()[:2] == [(in_commit, 1), (in_work, 1)]


@pytest.mark.release
@each_loop(source="source")
def test_a_handler_that_outlasts_its_lease_takes_only_one_place_costs_only_one_attempt_and_is_reported(program, make_billing):
    billing = make_billing(timeout="3 s", attempts=2)
    is_healthy = billing.start_application(program, concurrency=2, lease=3, longest_work=2)
    hung, holder = billing.send_and_hold("a")
    billing.wait("SELECT leases > 2 AND state = 'snoozed' AND attempts = 1 FROM outbox._inbox")
    assert not is_healthy()
    assert ("subscription_failing", "deposits") in billing.problems()
    other = billing.send("b")
    billing.wait_effects(1)
    holder.close()
    billing.wait_effects(2)
    assert billing.attempts() == [(hung, 1), (other, 1)]
    wait_until(is_healthy)


@each_loop(source="source")
def test_a_worker_copes_with_failures_odd_headers_a_missing_handler_and_a_record_that_comes_at_its_end(program, make_billing):
    billing = make_billing(attempts=3, also=["surprises"])
    odd_traces = [[], [None], ["nonsense"], [b'\0\xff"'], ["0" * 40_000], [trace_of(1), trace_of(2)]]
    odd = [billing.send("odd", headers=[("traceparent", trace) for trace in traces]) for traces in odd_traces]
    fails_twice, fails_always = billing.send("a", fail_until=2), billing.send("b", fail_until=1000)
    unknown = billing.send("c", "surprises")
    billing.start(program, lease=3600)

    billing.wait_effects(len(odd) + 1)
    assert billing.attempts() == [*((n, 1) for n in odd), (fails_twice, 3)]
    error_code = billing.wait_record(fails_always, "CASE WHEN state = 'dead' THEN error_code END")
    assert error_code not in ("OX006", "57014"), "the code is the type of the error"
    wait_until(lambda: ("inbox_unattended", "surprises") in billing.problems(), 60)
    assert billing.wait_record(unknown, "ARRAY[state, attempts::text]") == ["waiting", "0"]

    # The waiting receive() usually leases this record, and the worker then finds it together with the signal.
    billing.process.send_signal(signal.SIGSTOP)
    late = billing.send("d")
    billing.wait_record(late, "true")
    billing.process.terminate()
    billing.process.send_signal(signal.SIGCONT)
    billing.wait_exit()
    assert billing.cluster.sql(f"SELECT attempts FROM outbox.inbox WHERE payload::jsonb -> 'n' = '{late}'") in ([], [(0,)])


@pytest.mark.release
@with_workers("python", "python-async", "node", repeated_by=["django", "sqlalchemy", "sqlalchemy-asyncpg", "prisma"])
def test_a_handler_can_give_up_at_once_and_with_any_message(program, make_billing):
    billing = make_billing()
    billing.send("a", give_up="nul\0and half a pair\ud800")
    billing.start(program)
    dead = "SELECT ARRAY[attempts::text, error_code, left(last_error, 19)] FROM outbox.inbox WHERE state = 'dead'"
    assert billing.wait(dead) == ["1", "DoNotRetry", "nul and half a pair"]
    assert billing.attempts() == []


@pytest.mark.release
@with_workers("python", "python-async")
def test_sys_exit_in_a_handler_fails_only_its_record(program, make_billing):
    billing = make_billing(attempts=1)
    n = billing.send("a", exit=1)
    billing.start(program)
    assert billing.wait_record(n, "error_code") == "SystemExit"
    billing.send("b")
    billing.wait_effects(1)


@pytest.mark.release
@each_loop()
def test_nothing_begins_beside_a_record_whose_lease_has_run_out_twice_unlike_one_that_has_failed_twice(program, make_billing):
    billing = make_billing()
    suspect, neighbour = billing.send("a", sleep_ms=1500), billing.send("b")
    billing.wait_stored(2)
    for _ in range(2):  # As if two workers had died with both records.
        leases = [billing.cluster.value("SELECT lease FROM outbox.receive('billing')", user="billing") for _ in billing.sent]
        for lease in leases:
            billing.cluster.sql("SELECT outbox.extend_lease(%s, '0')", [lease], user="billing")
    billing.cluster.sql("ALTER TABLE effects ADD began_at timestamptz DEFAULT now()")
    billing.start(program, lease=3600)
    billing.wait_effects(2)
    assert billing.attempts() == [(suspect, 3), (neighbour, 3)]
    began_at = dict(billing.cluster.sql("SELECT n, began_at FROM effects"))
    assert (began_at[neighbour] - began_at[suspect]).total_seconds() >= 1.5

    with billing.cluster.connect(autocommit=True) as holder:
        holder.execute("SELECT pg_advisory_lock(%s, 3)", [IN_COMMIT])  # Only the attempt that succeeds comes to its commit.
        billing.send("c", fail_until=2)
        billing.wait("SELECT true FROM pg_locks WHERE locktype = 'advisory' AND NOT granted")
        other = billing.send("d")
        billing.wait_effects(3)
        assert billing.attempts()[2:] == [(other, 1)]


@each_program_of("EXAMPLES")
def test_an_example_service_keeps_the_balances_and_with_an_orm_sends_receipts(program, make_billing, unique, variant):
    has_refunds, has_receipts = variant in (*LOOPS, "django", "sqlalchemy"), variant not in ("python", "node", "go")
    billing = make_billing(also=["refunds"])
    billing.start(program)
    records = [("deposits", "ann", "100"), ("refunds", "ann", "30") if has_refunds else ("deposits", "ann", "-30"), ("deposits", "bo", "5")]
    for subscription, account, amount in [*records, ("deposits", "cy", "much")]:
        billing.produce(subscription, f"{unique}/{account}", amount)
    billing.wait("SELECT string_agg(split_part(account, '/', 2) || ' ' || balance, ', ' ORDER BY account) = 'ann 70, bo 5' FROM balances")
    billing.wait("SELECT true FROM outbox.inbox WHERE key ~ '/cy$' AND error_code IS NOT NULL")
    if has_receipts:
        assert sorted(receipt.value for receipt in billing.receipts(3)) == [b"-30", b"100", b"5"]
    billing.process.terminate()
    billing.wait_exit()


@each_program_of("UNIT_TESTS", "without_kafka")
def test_a_handlers_test_needs_neither_kafka_nor_the_preloaded_library(program, without_kafka):
    command, folder = program
    environment = without_kafka.environment() | {"DATABASE_URL": url_of(without_kafka)}
    subprocess.run(command, cwd=folder, env=environment, check=True, timeout=limit(30))
    assert without_kafka.sql("TABLE balances") == without_kafka.sql("TABLE outbox.inbox") == []


@with_cases([case("django", table="UNIT_TESTS")], "without_kafka")
def test_a_handlers_test_runs_in_a_clone_such_as_djangos_parallel_tests_have(program, without_kafka):
    command, folder = program
    without_kafka.sql("SELECT outbox.grant_operator('billing')")
    without_kafka.sql("CREATE DATABASE clone TEMPLATE postgres", dbname="template1")
    environment = without_kafka.environment() | {"DATABASE_URL": url_of(without_kafka).replace("/postgres?", "/clone?")}
    subprocess.run([*command, "clone"], cwd=folder, env=environment, check=True, timeout=limit(30))


@with_workers("drizzle")
def test_a_record_keeps_its_attempt_if_the_pool_of_an_orm_gives_no_answer(program, make_billing):
    billing = make_billing(attempts=1)
    with Wire(billing.server) as proxy:
        command, folder = program
        billing.start((["env", f"ORM_URL={url_of(proxy)}", *command], folder))
        billing.send("a")
        billing.wait("SELECT count(*) = 1 AND NOT EXISTS (TABLE outbox.inbox) FROM effects")
        proxy.forget()
        billing.send("b")
        billing.wait_effects(2)
    assert billing.attempts() == [(n, 1) for n in billing.sent]


@with_workers("node")
def test_a_handler_that_blocks_the_event_loop_or_rolls_back_after_a_failed_commit_does_no_harm(program, make_billing):
    billing = make_billing(attempts=1)
    billing.start(program, lease=3600)
    _, holder = billing.send_and_hold("beside it")
    billing.send("blocks", block_ms=12_000)
    billing.wait_effects(1)
    holder.close()
    billing.send("rolls back", after=["BEGIN", "SELECT 1 / 0", "COMMIT", "ROLLBACK"], careless=True)
    billing.wait_effects(3)
    assert billing.attempts() == [(n, 1) for n in billing.sent]


@with_workers("node", "python-async", *(orm for orm, loop in LOOP_OF_ORM.items() if loop in ("node", "python-async")))
def test_a_promise_that_outlives_its_failed_handler_writes_nothing(program, make_billing):
    billing = make_billing(attempts=2)
    n = billing.send("a", siblings=True)
    billing.start(program)
    billing.wait("SELECT EXISTS (TABLE effects) AND NOT EXISTS (TABLE outbox.inbox)")
    assert billing.attempts() == [(n, 2)]


@with_workers("drizzle-on-client")
def test_two_inner_transactions_at_once_are_refused(program, make_billing):
    billing = make_billing(attempts=1)
    n = billing.send("a", overlap=True)
    billing.start(program)
    assert "only one inner transaction at a time" in billing.wait_record(n, "last_error")
    assert billing.attempts() == []


@with_workers(*LOOPS, *(orm for orm in LOOP_OF_ORM if orm != "django"))
def test_a_result_is_not_in_the_text_of_a_statement(program, make_billing):
    """Django puts all parameters into the text."""
    billing = make_billing()
    billing.start(program)
    billing.send_and_hold("a", IN_COMMIT)
    statements = billing.cluster.value("SELECT string_agg(query, ' ') FROM pg_stat_activity WHERE wait_event = 'advisory'")
    assert '"n"' not in statements and b'"n"'.hex() not in statements
