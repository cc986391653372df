"""outbox.receive_batch(), complete_batch() and fail_batch(), with the extension and in a managed database.

Both have the same SQL for batches. So a test runs on both only for the calls that each has of its own.
"""

import concurrent.futures

import psycopg
import pytest
from harness import wait_until
from harness.inbox import on_both_kinds

from receive.bare import bare_on_both_kinds

COMPLETE, FAIL = "complete_batch(%s)", "fail_batch(%s, 'no')"


@pytest.fixture
def inbox(bare_service):
    bare_service.subscribe()
    return bare_service


def take(inbox, most=500):
    """The leases of a batch, by payload."""
    return dict(inbox.sql("SELECT payload, lease FROM outbox.receive_batch('s', %s)", [most]))


def refusal(inbox, call, *arguments):
    with pytest.raises(psycopg.Error) as error:
        inbox.call(call, *arguments)
    assert error.value.diag.message_hint
    return error.value.sqlstate


def words(keys, each):
    return " ".join(f"{key}{number}" for number in range(each) for key in keys)


def attempts(inbox):
    return dict(inbox.sql("SELECT payload, attempts FROM outbox.inbox WHERE attempts > 0"))


def end_leases(inbox):
    inbox.sql("SELECT outbox.extend_lease(lease, '0') FROM outbox.inbox WHERE state = 'leased'")


@pytest.mark.basic
def test_a_batch_has_the_records_of_its_keys_in_order_and_nobody_else_gets_those_keys(service):
    service.subscribe()
    service.send("a1 b1 a2 -1 a3 b2")
    batch = take(service)
    assert [*batch] == ["a1", "b1", "a2", "-1", "a3", "b2"]
    service.send("a4 c1")
    assert ([*service.receive()], take(service)) == (["c1"], {})
    service.call(COMPLETE, [*batch.values()])
    assert service.shown("consumed") == 6
    assert refusal(service, COMPLETE, [*batch.values()]) == "OX003"
    assert [*take(service)] == ["a4"]


@bare_on_both_kinds
def test_a_batch_that_would_pass_over_a_record_or_has_lost_one_finishes_none(inbox):
    inbox.send("a1 a2 a3 b1 b2 c1 c2")
    batch = take(inbox)
    for payloads in "a1 a3 b1", "a2 a3 b1", "a2", "a1 a2 a2":
        assert refusal(inbox, COMPLETE, [batch[payload] for payload in payloads.split()]) == "OX003", payloads
    assert not inbox.call("snooze(%s, '1 hour')", batch["b2"]), "it is not its turn"
    assert refusal(inbox, COMPLETE, [batch["b1"], batch["b2"]]) == "OX003"
    inbox.sql("SELECT outbox.discard_record(record_id, 'no') FROM outbox.inbox WHERE payload = 'c2'")
    assert refusal(inbox, COMPLETE, [batch["c1"], batch["c2"]]) == "OX003"
    assert inbox.shown("consumed") == 0

    inbox.call(COMPLETE, [batch["a2"], batch["a1"], batch["b1"], batch["c1"]])
    assert inbox.call("fail(%s, 'no')", batch["a3"]), "now it is its turn"
    assert (inbox.states(), attempts(inbox)) == ({"a3": "failed", "b2": "waiting"}, {"a3": 1})


@pytest.mark.parametrize("keys, each", [("a", 200), ("abcdefghij", 20), ("-", 200)], ids=["one_key", "ten_keys", "no_key"])
@pytest.mark.parametrize("way", ["fails", "kills"])
def test_a_bad_record_is_found_in_a_few_steps_and_no_other_loses_an_attempt(bare_service, way, keys, each):
    bare_service.subscribe(options="attempts => 1, timeout => '1 day'")
    bare_service.send(words(keys, each))
    bad, done, failures, batches = f"{keys[-1]}17", [], 0, 0
    while batch := take(bare_service) or take(bare_service):
        batches += 1
        if bad not in batch:
            bare_service.call(COMPLETE, [*batch.values()])
            done += batch
            continue
        failures += 1
        bare_service.call(FAIL, [*batch.values()]) if way == "fails" else end_leases(bare_service)
    behind = [] if keys == "-" else [f"{keys[-1]}{number}" for number in range(18, each)]
    assert bare_service.states() == {bad: "dead"} | dict.fromkeys(behind, "held")
    assert len(done) == 200 - 1 - len(behind)
    assert keys == "-" or sorted(done, key=lambda word: word[0]) == sorted(done, key=lambda word: (word[0], int(word[1:])))
    assert (failures <= 4, batches <= 30) == (True, True), (failures, batches)


@bare_on_both_kinds
def test_the_leases_of_a_batch_that_has_run_out_end_also_for_a_worker_of_single_records(inbox):
    inbox.send("a1 a2 b1")
    late = take(inbox)
    end_leases(inbox)
    leases = inbox.receive()
    assert ([*leases], attempts(inbox)) == (["a1", "b1"], {"a1": 1, "b1": 1})
    assert refusal(inbox, COMPLETE, [*late.values()]) == "OX003"
    assert not inbox.call(FAIL, [*late.values()])
    inbox.call(COMPLETE, [*leases.values()])
    assert refusal(inbox, COMPLETE, [late["a2"]]) == "OX003"


def test_a_record_that_has_failed_comes_alone_and_a_resent_one_in_a_batch(inbox):
    inbox.send("a1 a2")
    assert inbox.call(FAIL, [*take(inbox, 1).values()])
    inbox.send("b1 b2")
    inbox.call("resume_subscription('s')")
    first, second = take(inbox), take(inbox)
    assert ([*first], [*second]) == (["b1", "b2"], ["a1"])
    assert inbox.call("fail_batch(%s, 'no', retry => false, error_code => 'Bad')", [*second.values()])
    assert inbox.call("resend_records('s', 'Bad')") == 1
    assert [*take(inbox)] == ["a1", "a2"]


def test_a_record_for_which_its_batches_are_snoozed_is_soon_left_alone(inbox):
    inbox.send(words("abcdefghij", 10))
    snoozes = 0
    while [*(batch := wait_until(lambda: take(inbox)))] != ["c0"] or len(inbox.states()) > 10:
        if "c0" in batch:
            snoozes += 1
            inbox.sql("SELECT outbox.snooze(lease, '1 ms') FROM unnest(%s::text[]) AS lease", [[*batch.values()]])
        else:
            inbox.call(COMPLETE, [*batch.values()])
        assert snoozes < 100
    assert attempts(inbox) == {"c0": 1}


@bare_on_both_kinds
def test_a_split_shows_its_reason_and_a_batch_behind_a_locked_record_is_split_and_taken_at_once(inbox):
    inbox.send("a1 b1 b2")
    first = inbox.receive(1)
    assert inbox.call(FAIL, [*take(inbox).values()])
    assert inbox.shown("last_error").endswith("its batch of 2 was split: no")
    inbox.call(COMPLETE, [*take(inbox).values()])
    inbox.call(COMPLETE, [*take(inbox).values()])
    inbox.send("c1 c2")
    inbox.call("extend_lease(%s, '0')", first["a1"])
    with inbox.connect() as session:
        session.execute("SELECT outbox.complete(%s)", [first["a1"]])
        lease = take(inbox)["c1"]
        with inbox.connect() as other:  # One transaction, or outbox's upkeep might lock the batch to split it too.
            other.execute("SELECT outbox.extend_lease(%s, '0')", [lease])
            assert other.execute("SELECT payload FROM outbox.receive_batch('s')").fetchall() == [("c1",)]


def test_a_busy_key_waits_behind_the_others_after_its_turn(inbox):
    for part in range(5):
        inbox.send(" ".join(f"a{part}{number}" for number in range(10)))
    inbox.send("b1")
    seen = []
    while "b1" not in seen:
        seen += (batch := take(inbox, 10))
        inbox.call(COMPLETE, [*batch.values()])
    assert len(seen) <= 20


def test_a_batch_has_at_most_eight_megabytes(inbox):
    inbox.allow_data_loss()
    add = "SELECT outbox.add_record_for_tests('s', repeat('x', %s), %s || (n %% %s)) FROM generate_series(1, %s) AS n"
    sizes = "SELECT count(*) FROM outbox.receive_batch('s')"
    for bytes_each, key, keys, records, expected in (10**6, "a", 1, 12, 8), (10**6, "b", 12, 12, 8):
        inbox.sql(add, [bytes_each, key, keys, records])
        assert inbox.sql(sizes) == [(expected,)]
    assert inbox.sql(sizes) == [(4,)]
    inbox.sql(add, [10**7, "c", 1, 2])
    assert inbox.sql(sizes) == [(1,)], "a larger record comes all the same"


@pytest.mark.release
@on_both_kinds()
def test_a_batch_whose_handler_hangs_raises_an_alert(service):
    """Its worker gets the records again when their leases have run out, and snoozes them while the handler runs."""
    service.subscribe()
    service.at_reader("SELECT outbox.set_alert('subscription_failing', after => '0')")
    service.send("a1 b1")
    service.sql("SELECT outbox.extend_lease(lease, '0') FROM unnest(%s::text[]) AS lease", [[*take(service).values()]])
    while batch := take(service):
        service.sql("SELECT outbox.snooze(lease, '1 day') FROM unnest(%s::text[]) AS lease", [[*batch.values()]])
    assert set(service.states().values()) == {"snoozed"}
    service.wait_alerts("subscription_failing")


def test_a_batch_ends_before_a_record_that_a_seek_has_rewound(service):
    service.subscribe()
    service.send("a1 a2 a3")
    batch = take(service)
    service.sql("SELECT outbox.seek('s', 2, 0), outbox.pause_subscription('s')")
    assert refusal(service, COMPLETE, [*batch.values()]) == "OX003"
    assert service.call(FAIL, [*batch.values()])
    service.call("resume_subscription('s')")
    seen = []
    while len(seen) < 3:
        seen += (batch := wait_until(lambda: take(service), 30, service.states))
        service.call(COMPLETE, [*batch.values()])
    assert (seen, service.states()) == (["a1", "a2", "a3"], {})


def test_a_batch_is_given_back_although_a_late_program_has_just_locked_its_records(inbox):
    inbox.send("a1 b1")
    batch = take(inbox)
    with concurrent.futures.ThreadPoolExecutor() as threads, inbox.cluster.connect(inbox.dbname) as late:
        late.execute("SELECT FROM outbox._inbox FOR UPDATE")  # as complete_batch() does before it refuses an ended lease
        failing = threads.submit(inbox.call, FAIL, [*batch.values()])
        blocked = "SELECT 1 FROM pg_stat_activity WHERE %s = ANY (pg_blocking_pids(pid))"
        wait_until(lambda: failing.done() or inbox.as_dba(blocked, [late.info.backend_pid]))
    assert failing.result() and inbox.states() == {"a1": "waiting", "b1": "waiting"}


def test_a_batch_in_the_transaction_of_its_work_locks_no_other_key_and_is_split_after_the_rollback(inbox):
    inbox.send(words("abcdefghijklmnopqrst", 2))
    with inbox.connect() as session:
        leases = [lease for (lease,) in session.execute("SELECT lease FROM outbox.receive_batch('s', 16)")]
        others = take(inbox)
        assert len(leases) + len(others) == 40
        session.rollback()
    assert inbox.call(FAIL, leases)
    assert len(take(inbox)) == 2


@on_both_kinds(pytest.mark.release)
def test_each_record_gets_its_own_answer(service):
    service.subscribe()
    answers = service.kafka.create_topic(f"{service.topic}_answers", 1)
    service.as_dba("SELECT outbox.grant_producer(%s)", [service.role])
    service.call("set_subscription('s', ack_topic => %s)", answers)
    service.send("a1 b1 a2")
    batch = take(service)
    with service.connect() as session:
        session.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
        session.execute("SELECT outbox.complete_batch(%s, %s::jsonb[])", [[batch["a2"], batch["b1"], batch["a1"]], ["2", None, "1"]])
    found = service.kafka.consume(answers, until=lambda records: len(records) >= 3)
    assert {record.key: record.value for record in found} == {b"a1": b"1", b"a2": b"2", b"b1": b""}


@bare_on_both_kinds
def test_a_consumers_batch_has_the_records_of_one_subscription(inbox):
    inbox.allow_data_loss()
    inbox.sql("SELECT outbox.subscribe_inbox('t', %s), outbox.set_consumer('t', 's')", [inbox.topic])
    inbox.sql("SELECT outbox.add_record_for_tests(name, 'x', 'k') FROM unnest('{s, t, s, t}'::text[]) AS name")
    receive = "SELECT array_agg(subscription), array_agg(lease) FROM outbox.receive_batch('s', subscriptions => %s)"
    ((first, leases),), ((second, more),) = inbox.sql(receive, [["t"]]), inbox.sql(receive, [None])
    assert (first, second) == (["t", "t"], ["s", "s"])
    assert refusal(inbox, "receive_batch('s', subscriptions => '{u}')") == "42704"
    assert inbox.sql("SELECT outbox.receive_batch('s', subscriptions => '{u}', missing_ok => true)") == []
    inbox.call(COMPLETE, leases + more)
    assert inbox.states() == {}


@bare_on_both_kinds
def test_wrong_arguments_and_other_teams_are_refused(inbox):
    inbox.send("a1 a2")
    leases = [*take(inbox).values()]
    assert refusal(inbox, "complete_batch(NULL)") == refusal(inbox, COMPLETE, [leases[0], None]) == "22004"
    assert refusal(inbox, COMPLETE, ["x"]) == refusal(inbox, FAIL, [leases[0].split("/")[0]]) == "22023"
    assert refusal(inbox, "complete_batch(%s, ARRAY['1'::jsonb])", leases) == refusal(inbox, "receive_batch('s', 0)") == "22023"
    inbox.call("complete_batch('{}')")
    stranger = f"{inbox.role}_other"
    inbox.as_dba(f"CREATE ROLE {stranger} LOGIN; SELECT outbox.grant_subscriber('{stranger}')")
    for call, arguments in (COMPLETE, [leases]), (FAIL, [leases]), ("receive_batch(%s)", ["s"]):
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            inbox.cluster.sql(f"SELECT outbox.{call}", arguments, inbox.dbname, user=stranger)
    inbox.call(COMPLETE, leases)
