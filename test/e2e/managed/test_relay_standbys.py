"""A relay publishes only what a failover of its source keeps."""

import os
import re
import signal
import subprocess

import psycopg
import pytest
from harness import processes, released, wait_until
from harness.cluster import bindir
from harness.console import Console
from harness.source import WITHOUT_LIBRARY, Source, events_script, released_script
from harness.standbys import Archiver, Stall, standby_on_slot, wait_streaming

from .numbered import enqueue, numbers

pytestmark = pytest.mark.long

WAITS = "state = 'backing_off' AND code = 'waiting_for_standby'"
AT_ONCE = "SELECT outbox.set_alert(code, after => '0') FROM unnest('{source_away, standby_unseen}'::text[]) AS code"
IN_SYNC_REP = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND usename = %s"


@pytest.fixture
def source(make_cluster):
    return Source(make_cluster(WITHOUT_LIBRARY | {"wal_sender_timeout": 0, "wal_level": "logical"}))


@pytest.fixture
def relay(source, new_relay):
    return new_relay().add(source, rules=AT_ONCE).wait_source("state = 'running'")


def attach(source, closing, seen_by):
    """A standby whose position the owner sees in this way, once the relay has seen it."""
    if seen_by == "right":
        source.cluster.sql("GRANT pg_monitor TO owner")
    standby = closing(standby_on_slot(source.cluster, "far") if seen_by == "slot" else source.cluster.standby())
    wait_until(lambda: source.value("SELECT pids <> '{}' FROM outbox._last_standby"), 60)
    return standby


def publish(source, topic, number):
    enqueue(source, topic, number)
    source.wait_empty()


def make_synchronous(source):
    source.cluster.configure(synchronous_standby_names="*")
    source.cluster.reload()
    wait_until(lambda: source.cluster.value("SELECT sync_state FROM pg_stat_replication") == "sync")


def cancel_commit(source, topic, number):
    """As a driver does after its timeout. The message is visible then, although the standby lacks it."""
    source.connect(autocommit=True).pgconn.send_query(f"SELECT outbox.enqueue('{topic}', '{number}')".encode())
    source.cluster.sql("SELECT pg_cancel_backend(%s)", [wait_until(lambda: source.cluster.value(IN_SYNC_REP, ["app"]))])
    source.wait_backlog("waiting > 0")


@pytest.mark.parametrize("seen_by", [pytest.param("slot", marks=pytest.mark.basic), pytest.param("right", marks=pytest.mark.release)])
def test_messages_wait_for_an_asynchronous_standby_that_stalls(source, relay, closing, kafka, orders, seen_by):
    standby = attach(source, closing, seen_by)
    publish(source, orders, 0)
    stall = Stall(standby)
    enqueue(source, orders, 1, 5000)
    relay.wait_source(f"{WAITS} AND since < clock_timestamp() - interval '3 s'")  # longer than its lease
    source.wait_backlog("code = 'waiting_for_standby'")
    assert "no standby of the source has confirmed" in relay.alert("source_away")
    assert numbers(kafka, orders) == [0]
    stall.end()
    source.wait_empty()
    assert numbers(kafka, orders) == [*range(5001)]
    relay.wait_no_alert("source_away")
    assert "did not answer" not in relay.cluster.log


@pytest.mark.versions
def test_a_commit_that_the_synchronous_standby_lacks_is_not_published(source, relay, closing, kafka, orders):
    standby = closing(source.cluster.standby())
    make_synchronous(source)
    publish(source, orders, 0)
    stall = Stall(standby)
    cancel_commit(source, orders, 1)
    relay.wait_source(f"{WAITS} AND reason ~ 'the synchronous standby'")
    # The relay's own commit succeeds if its wait is cancelled, and must not be taken for a confirmation.
    for _ in range(2):
        source.cluster.sql("SELECT pg_cancel_backend(%s)", [wait_until(lambda: source.cluster.value(IN_SYNC_REP, ["relay"]))])
    relay.wait_source(f"{WAITS} AND since < clock_timestamp() - interval '3 s'")
    assert numbers(kafka, orders) == [0]
    stall.end()
    source.wait_empty()
    assert numbers(kafka, orders) == [0, 1]


@pytest.mark.release
def test_a_synchronous_standby_is_awaited_although_its_cluster_manager_has_cleared_the_setting(source, relay, closing, orders):
    standby = closing(source.cluster.standby())
    make_synchronous(source)
    publish(source, orders, 0)
    standby.stop()
    source.cluster.configure(synchronous_standby_names="")
    source.cluster.reload()
    enqueue(source, orders, 1)
    wait_until(lambda: "is awaited for 30 seconds" in relay.cluster.log)


@pytest.mark.release
@pytest.mark.xdist_group("console")
def test_a_relay_that_waits_is_ready_and_the_statement_in_the_reason_ends_the_wait(source, relay, closing, kafka, orders):
    stall = Stall(attach(source, closing, "slot"))
    enqueue(source, orders, 1)
    reason = relay.wait_source(WAITS).value("SELECT reason FROM outbox.sources")
    assert closing(Console(relay.cluster)).request("GET", "/readyz").status == 200
    source.sql(re.search(r"SET synchronous_commit.*;", reason)[0])
    source.wait_empty()
    relay.wait_source("state = 'running' AND code IS NULL")
    assert numbers(kafka, orders) == [1]
    stall.end()


def test_a_source_that_has_lost_its_standby_waits_also_after_a_crash_and_then_goes_on_under_an_alert(source, relay, closing, kafka, orders):
    standby = attach(source, closing, "right")
    standby.stop()
    source.cluster.restart("immediate")
    enqueue(source, orders, 1)
    wait_until(lambda: "is awaited for 30 seconds" in relay.cluster.log, 60)
    source.wait_empty()
    assert "a failover can lose their rows" in relay.alert("standby_gone")
    source.wait_backlog("code = 'standby_gone'")
    standby.start()
    relay.wait_no_alert("standby_gone")
    assert numbers(kafka, orders) == [1]


def test_a_standby_that_hangs_holds_messages_up_for_a_while_and_counts_again_when_it_has_caught_up(source, relay, closing, kafka, orders):
    standby = attach(source, closing, "slot")
    stall = Stall(standby)
    publish(source, orders, 1)
    gone = source.sql("TABLE outbox._last_standby")
    publish(source, orders, 2)
    assert source.sql("TABLE outbox._last_standby") == gone, "it is not waited for again"
    assert "too far behind" in relay.alert("standby_gone")
    stall.end()
    relay.wait_no_alert("standby_gone")
    stall = Stall(standby)
    enqueue(source, orders, 3)
    relay.wait_source(WAITS)
    assert numbers(kafka, orders) == [1, 2]
    stall.end()


@pytest.mark.versions
def test_messages_wait_for_a_hidden_standby_under_an_alert_that_names_a_right_which_providers_grant(source, relay, closing, kafka, orders):
    source.cluster.sql("CREATE ROLE administrator LOGIN; GRANT pg_monitor TO administrator WITH ADMIN OPTION")
    closing(source.cluster.standby())
    wait_streaming(source.cluster)
    enqueue(source, orders, 1)
    relay.wait_source("state = 'backing_off' AND code = 'standby_unseen'")
    source.wait_backlog("code = 'standby_unseen'")
    text = relay.alert("standby_unseen")
    assert "wait_for_standbys = 'off'" in text and numbers(kafka, orders) == []
    assert relay.sql("SELECT code FROM outbox.alerts WHERE ended_at IS NULL") == [("standby_unseen",)]
    source.sql(re.search(r"GRANT [^;]*;", text)[0], user="administrator")
    source.wait_empty()
    relay.wait_no_alert("standby_unseen")
    assert numbers(kafka, orders) == [1]


def test_beside_a_hidden_standby_an_update_is_refused_until_somebody_consents_and_an_installation_warns(source, closing):
    old = Source(source.cluster, "old", script=released_script(released.LAST, "outbox-events.sql"))
    closing(source.cluster.standby())
    wait_streaming(source.cluster)
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="cannot see") as refusal:
        old.sql(events_script())
    assert old.value("SELECT version FROM outbox.backlog") == released.LAST
    consent = re.search(r"SET [^;]*;", refusal.value.diag.message_hint)[0]
    with old.connect("owner") as session:
        session.execute(consent)
        session.execute(events_script())
    assert old.value("SELECT wait_for_standbys FROM outbox.settings") is False

    with source.connect("owner") as session:
        warnings = []
        session.add_notice_handler(lambda said: said.severity_nonlocalized == "WARNING" and warnings.append(said.message_hint))
        session.execute(events_script())  # It has this version, so nothing changes for it.
        assert warnings == []
        session.execute("DROP SCHEMA outbox CASCADE")
        session.execute(events_script())
    assert len(warnings) == 1 and "GRANT pg_monitor TO owner;" in warnings[0]


def test_a_source_that_has_had_a_standby_goes_on_where_the_wal_functions_are_refused(source, relay, closing, kafka, orders):
    standby = attach(source, closing, "slot")
    functions = "pg_current_wal_lsn, pg_current_wal_insert_lsn, pg_current_wal_flush_lsn, pg_walfile_name"
    source.sql(f"REVOKE EXECUTE ON FUNCTION {functions} FROM PUBLIC", user="postgres")
    standby.stop()
    publish(source, orders, 1)
    relay.wait_source("state = 'running' AND code IS NULL")
    assert numbers(kafka, orders) == [1] and source.sql("TABLE outbox._last_standby") == []


@pytest.mark.versions
def test_readers_of_the_wal_that_are_no_standbys_are_not_waited_for(source, relay, closing, orders):
    source.cluster.sql("SELECT pg_create_logical_replication_slot('changes', 'test_decoding')")
    source.cluster.sql("SELECT pg_create_physical_replication_slot(name) FROM unnest('{archive, other}'::text[]) AS name")
    folders = [processes.make_folder("wal-") for _ in range(3)]
    connection = ["-h", source.cluster.host, "-p", str(source.cluster.port), "-U", "postgres", "-s", "1"]
    commands = [
        ["pg_recvlogical", "-d", "postgres", "-S", "changes", "--start", "-f", "-"],
        ["pg_receivewal", "--synchronous", "-S", "archive", "-D", folders[0]],
        ["pg_receivewal", "-d", "application_name=archiver", "-S", "other", "-D", folders[1]],
        ["pg_basebackup", "-d", "application_name=new_member", "--no-slot", "-c", "fast", "--max-rate=32k", "-D", folders[2]],
    ]
    for slot in None, "walg":
        closing(Archiver(source.cluster, slot))
    # The backup has two processes.
    in_group = {"stdout": subprocess.DEVNULL, "start_new_session": True}
    readers = [subprocess.Popen([bindir() / program, *connection, *rest], **in_group) for program, *rest in commands]
    try:
        wait_until(lambda: source.cluster.value("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'") == 6)
        source.cluster.sql("SELECT pg_switch_wal()")
        for right in "REVOKE pg_monitor FROM owner", "GRANT pg_monitor TO owner":
            source.cluster.sql(right)
            for number in signal.SIGCONT, signal.SIGSTOP:
                for reader in readers:
                    reader.send_signal(number)
                publish(source, orders, 1)
            assert source.sql("TABLE outbox._last_standby") == [], right
    finally:
        for reader in readers:
            os.killpg(reader.pid, signal.SIGKILL)
            reader.wait()
    for folder in folders:
        processes.remove_folder(folder)
