"""Programs on the inbox, where several sessions or Kafka are needed. sql/inbox.sql has what one session sees."""

import concurrent.futures

import psycopg
import pytest
from harness import size, wait_until
from harness.inbox import on_both_kinds

from receive.bare import bare_on_both_kinds

COMPLETE, FAIL = "SELECT outbox.complete(%s)", "SELECT outbox.fail(%s, 'no')"


@pytest.fixture
def inbox(service):
    service.subscribe()
    return service


@pytest.fixture
def bare(bare_service):
    bare_service.subscribe()
    return bare_service


def refused(call, *arguments):
    with pytest.raises(psycopg.Error) as error:
        call(*arguments)
    return error.value.sqlstate


def finish(inbox, count):
    """The payloads of the next records, in the order in which they come."""
    payloads = []
    while len(payloads) < count:
        for payload, lease in wait_until(inbox.receive, 30, inbox.states).items():
            inbox.call("complete(%s)", lease)
            payloads.append(payload)
    return payloads


@on_both_kinds()
@pytest.mark.basic
@pytest.mark.versions
def test_a_failure_holds_up_only_its_key_and_the_resent_record_goes_first(inbox):
    inbox.send("a1 a2 b1 b2 -1 -2 a1")
    leases = inbox.receive()
    assert [*leases] == ["a1", "b1", "-1", "-2"]
    assert inbox.call("fail(%s, 'wrong', retry => false)", leases.pop("a1"))
    for lease in leases.values():
        inbox.call("complete(%s)", lease)
    assert finish(inbox, 1) == ["b2"]
    assert (inbox.receive(), inbox.states()) == ({}, {"a1": "dead", "a2": "held"})
    assert inbox.shown("ARRAY[consumed, deduplicated, waiting, held, dead]") == [4, 1, 1, 1, 1]
    assert inbox.is_at_source or not inbox.call("wait_consumed('s', '0.3 s')")
    assert inbox.call("resend_records('s')") == 1
    assert finish(inbox, 2) == ["a1", "a2"]
    assert inbox.is_at_source or inbox.call("wait_consumed('s', '5 min')")


@bare_on_both_kinds
def test_a_record_that_arrives_while_the_one_before_it_is_being_finished_is_not_forgotten(bare):
    bare.send("a1 b1 b2")
    leases = bare.receive()
    with bare.connect() as worker:
        for lease in leases.values():
            worker.execute(COMPLETE, [lease])
        assert [*bare.receive(session=worker)] == ["b2"]
        bare.send("a2 c1")
        assert [*bare.receive()] == ["c1"]
    assert [*bare.receive()] == ["a2"]


@bare_on_both_kinds
def test_receive_in_the_transaction_of_the_work_holds_up_nobody_and_a_fail_after_its_rollback_counts(bare):
    bare.send("a1 b1 c1 a2 b2 c2")
    finish(bare, 3)
    with bare.connect() as first, bare.connect() as second:
        lease = bare.receive(1, first)["a2"]
        other = bare.receive(1, second)["b2"]
        assert [*bare.receive()] == ["c2"]
        second.rollback()
        assert [*bare.receive(1, first)] == ["b2"]
        assert not bare.call("fail(%s, 'no')", other), "another worker has it"
        first.rollback()
    assert bare.call("fail(%s, 'no')", lease)
    assert bare.sql("SELECT state, attempts FROM outbox.inbox WHERE payload = 'a2'") == [("failed", 1)]


@bare_on_both_kinds
@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"])
def test_the_first_complete_wins_at_each_level(bare, level):
    bare.send("a1")
    with bare.connect() as slow, bare.connect() as quick, concurrent.futures.ThreadPoolExecutor() as threads:
        first = bare.receive()["a1"]
        assert bare.call("extend_lease(%s, '0')", first)
        begin = f"SET TRANSACTION ISOLATION LEVEL {level}; INSERT INTO got (payload) VALUES ('a1')"
        # At a source, a transaction above READ COMMITTED can complete a record only as its snapshot shows it.
        if not bare.is_at_source:
            slow.execute(begin)
        second = bare.receive()["a1"]
        if bare.is_at_source:
            slow.execute(begin)
        quick.execute(begin)
        slow.execute(COMPLETE, [first])
        later = threads.submit(refused, quick.execute, COMPLETE, [second])
        wait_until(lambda: bare.as_dba("SELECT pg_blocking_pids(%s)", [quick.info.backend_pid])[0][0])
        slow.commit()
        assert later.result() == ("40001" if bare.is_at_source and level != "READ COMMITTED" else "OX003")
    assert (bare.got(), bare.states()) == (["a1"], {})


def test_the_code_of_an_error_without_a_text_stands_for_its_reason(bare):
    bare.send("a1")
    assert bare.call("fail(%s, '', error_code => 'TimeoutError')", bare.receive()["a1"])
    assert bare.sql("SELECT last_error FROM outbox.inbox") == [("TimeoutError",)]


@bare_on_both_kinds
@pytest.mark.parametrize("give_back", ["snooze(%s, '0')", "fail(%s, 'no')"])
def test_a_lease_that_was_given_back_never_completes_its_record(bare, give_back):
    bare.send("a1")
    lease = bare.receive()["a1"]
    with bare.connect() as handler:
        handler.execute(f"SELECT outbox.{give_back}", [lease])
        assert refused(handler.execute, COMPLETE, [lease]) == "OX003"
        handler.rollback()
    assert bare.call(give_back, lease)
    assert not bare.call("fail(%s, 'too late')", lease)
    assert refused(bare.call, "complete(%s)", lease) == "OX003"
    bare.sql("SELECT outbox.retry_record(record_id) FROM outbox.inbox")
    later = bare.receive()["a1"]
    assert refused(bare.call, "complete(%s)", lease) == "OX003"
    bare.call("complete(%s)", later)
    assert bare.states() == {}


@bare_on_both_kinds
def test_serializable_workers_do_not_fail_each_other(bare):
    # At a source, fail() writes to the index that it has read, and a third record under a savepoint locks a whole page.
    failing = [] if bare.is_at_source else ["a1", "b1"]
    bare.send("a1 b1 c1 d1" if bare.is_at_source else "a1 b1 c1 d1 e1 f1 g1 h1 i1 j1")
    with bare.connect() as first, bare.connect() as second:
        for worker in first, second:
            worker.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; SAVEPOINT work")
        for n, lease in enumerate(bare.receive().values()):
            (first, second)[n % 2].execute(FAIL if n < len(failing) else COMPLETE, [lease])
    assert bare.states() == dict.fromkeys(failing, "failed")


@on_both_kinds(extension=pytest.mark.versions)
def test_a_waiting_receive_holds_no_snapshot_and_no_lock_and_ends_with_its_client(inbox):
    waits = "wait_event = 'PgSleep'" if inbox.is_at_source else "wait_event = 'Extension' AND backend_xmin IS NULL"
    is_harmless = f"""SELECT 1 FROM pg_stat_activity AS session WHERE pid = %s AND {waits}
        AND backend_xid IS NULL AND NOT EXISTS (SELECT FROM pg_locks WHERE pid = session.pid AND relation > 0)"""
    killed, worker = inbox.connect(autocommit=True), inbox.connect(autocommit=True)
    if inbox.is_at_source:  # SQL keeps its snapshot, and does not see by itself that its client has gone.
        killed.execute("SET client_connection_check_interval = '100 ms'")
    for session in killed, worker:
        session.pgconn.send_query(b"SELECT payload, attempt FROM outbox.receive('s', 1, '10 min')")
        wait_until(lambda session=session: inbox.as_dba(is_harmless, [session.info.backend_pid]))
    pid = killed.info.backend_pid
    killed.close()
    wait_until(lambda: not inbox.as_dba("SELECT 1 FROM pg_stat_activity WHERE pid = %s", [pid]))
    inbox.send("a1")
    result = worker.pgconn.get_result()
    assert (result.get_value(0, 0), result.get_value(0, 1)) == (b"a1", b"1")


@on_both_kinds(pytest.mark.release)
def test_reading_waits_at_the_limit_and_alerts_say_why(inbox):
    inbox.call("set_subscription('s', inbox_limit => 5)")
    inbox.at_reader("SELECT outbox.set_alert('inbox_unattended', after => '0')")
    inbox.produce(("a", str(n)) for n in range(12))
    inbox.wait("lag = 7 AND waiting = 5 AND code = 'inbox_full'")
    inbox.wait_alerts("inbox_unattended")
    inbox.call("fail(%s, 'no', false)", inbox.receive()["0"])
    inbox.wait_alerts("dead_records", "inbox_full")
    inbox.call("discard_records('s', 'no use')")
    assert finish(inbox, 11) == [str(n) for n in range(1, 12)]
    inbox.wait_alerts()
    inbox.wait("consumed = 11")


@on_both_kinds(pytest.mark.release)
def test_a_rewind_hands_out_each_unfinished_record_once_and_in_order(inbox):
    inbox.send("a1 a2 a3")
    assert finish(inbox, 1) == ["a1"]
    before = inbox.receive()["a2"]
    inbox.call("seek('s', 'earliest')")
    assert refused(inbox.call, "complete(%s)", before) == "OX003"
    assert finish(inbox, 3) == ["a1", "a2", "a3"]
    inbox.wait("lag = 0 AND waiting = 0 AND consumed = 4")


@pytest.mark.release
def test_a_seek_keeps_the_records_that_kafka_no_longer_has(inbox):
    inbox.send("a1 a2")
    inbox.call("pause_subscription('s')")
    assert inbox.receive() == {}
    inbox.kafka.delete_topic(inbox.topic)
    inbox.kafka.create_topic(inbox.topic, 1)
    inbox.as_dba("SELECT outbox.enqueue(%s, 'a3', 'a')", [inbox.topic])
    inbox.call("seek('s', 'earliest'), outbox.resume_subscription('s')")
    assert finish(inbox, 3) == ["a1", "a2", "a3"]


@on_both_kinds(pytest.mark.release)
def test_a_replay_of_a_discarded_record_acts_only_if_its_id_was_forgotten(inbox):
    inbox.send("a1 b1")
    for lease in inbox.receive().values():
        inbox.call("fail(%s, 'no', false)", lease)
    for key, forgets in ("a", True), ("b", False):
        assert inbox.call("discard_records('s', 'wrong', key => %s, forget_ids => %s)", key, forgets) == 1
    inbox.send("a1 b1")
    assert [*inbox.receive()] == ["a1"]


def test_the_id_of_a_waiting_record_does_not_expire(inbox):
    inbox.send("a1 a2")
    finish(inbox, 1)
    inbox.as_dba("UPDATE outbox._consumed_id SET consumed_at = now() - interval '1 year'; SELECT outbox._forget_consumed()")
    assert inbox.as_dba("SELECT id FROM outbox._consumed_id") == [(b"a2",)]


@on_both_kinds(pytest.mark.release)
def test_a_late_commit_is_found_beside_an_old_snapshot(inbox):
    count = size(3000, 50_000)
    inbox.send("a1 a2")
    with inbox.connect() as late, inbox.connect(autocommit=True) as worker:
        late.execute(COMPLETE, [inbox.receive()["a1"]])
        inbox.produce((str(n % 500), str(n)) for n in range(count))
        while count:
            count -= len(worker.execute("SELECT outbox.complete(lease) FROM outbox.receive('s', 50, '5 min')").fetchall())
        late.commit()
        assert worker.execute("SELECT payload FROM outbox.receive('s', 1, '5 min')").fetchall() == [("a2",)]


@pytest.mark.release
def test_a_seek_does_not_end_the_snooze_of_a_record_that_it_does_not_read_again(inbox):
    inbox.send("a1")
    inbox.call("snooze(%s, '1 day')", inbox.receive()["a1"])
    inbox.call("seek('s', now())")
    wait_until(lambda: inbox.states() != {"a1": "rewound"})
    assert inbox.states() == {"a1": "snoozed"}


@bare_on_both_kinds
def test_a_new_role_does_not_inherit_the_inbox_with_a_name(bare):
    bare.send("a1")
    name = bare.role
    bare.as_dba(f"ALTER ROLE {name} RENAME TO {name}_old; CREATE ROLE {name} LOGIN; SELECT outbox.grant_subscriber('{name}')")
    assert refused(bare.receive) == "42704"
