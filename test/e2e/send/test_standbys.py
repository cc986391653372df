"""A message is published only when the standbys have its commit, so a failover leaves none in Kafka whose row is gone."""

import signal
import subprocess

import psycopg
import pytest
from harness import install_outbox, processes, segments, wait_until
from harness.cluster import bindir
from harness.load import Load, check, drain
from harness.standbys import Archiver, Stall, standby_on_slot, wait_streaming

WORKER = "SELECT code, reason FROM outbox.workers WHERE worker = 1"
PUBLISHED = "SELECT coalesce(sum(published), 0) FROM outbox.lanes"
WRITE = "INSERT INTO orders SELECT outbox.enqueue('{topic}', 'order') RETURNING message_id"
LOCALLY = {"options": "-c synchronous_commit=local"}
ABSENT = {"synchronous_standby_names": "absent"}


@pytest.fixture
def topic(kafka, unique):
    return kafka.create_topic(unique, partitions=1)


@pytest.fixture
def make_primary(make_cluster, kafka):
    """The settings count from a restart on, so each process has them, and the installation waits for no standby."""

    def make(settings):
        cluster = make_cluster({"wal_receiver_status_interval": "1s"})
        install_outbox(cluster, kafka)
        cluster.sql("CREATE TABLE orders (message_id uuid)")
        cluster.configure(**settings)
        return cluster.restart()

    return make


def write(cluster, topic, **session):
    return str(cluster.value(WRITE.format(topic=topic), **session))


def ids_on(kafka, topic):
    return [record.id for record in kafka.read_all(topic)]


def waits(cluster, words=""):
    return any(code == "waiting_for_standby" and words in reason for code, reason in cluster.sql(WORKER))


def wait_held(cluster, words=""):
    wait_until(lambda: waits(cluster, words), message=lambda: f"waiting_for_standby, {words!r}: {cluster.sql(WORKER)}")


# ---- each of these makes a commit visible that the synchronous standby does not have


def waiting_commit(primary, statement):
    """The pid of a session whose commit waits for the standby."""
    connection = primary.connect(autocommit=True)
    connection.pgconn.send_query(statement.encode())
    pid = connection.info.backend_pid
    wait_until(lambda: primary.value("SELECT wait_event = 'SyncRep' FROM pg_stat_activity WHERE pid = %s", [pid]))
    return pid


def wait_cancelled(primary, statement):
    primary.sql("SELECT pg_cancel_backend(%s)", [waiting_commit(primary, statement)])


def primary_restarted(primary, statement):
    waiting_commit(primary, statement)
    primary.restart("immediate")


def messages_without_row(primary, standby, kafka, topic, way):
    """One message with the standby, one in `way` without it, and one after its promotion."""
    write(primary, topic)
    drain(primary)
    standby.stop()
    way(primary, WRITE.format(topic=topic))
    wait_until(lambda: primary.value("SELECT count(*) FROM orders") == 2)
    wait_until(lambda: waits(primary) or primary.value("SELECT outbox.drain('10 ms')"), message="the message is held back or sent")
    primary.crash()
    standby.start().promote()
    write(standby, topic)
    drain(standby)
    rows = {row for (row,) in standby.sql("SELECT message_id::text FROM orders")}
    sent = set(ids_on(kafka, topic))
    assert len(rows) == 2 and rows <= sent
    return sent - rows


@pytest.mark.versions
@pytest.mark.parametrize("way", [wait_cancelled, pytest.param(primary_restarted, marks=pytest.mark.release)])
def test_a_commit_that_the_synchronous_standby_lacks_leaves_no_message_after_its_promotion(way, make_primary, closing, kafka, topic):
    primary = make_primary({"synchronous_standby_names": "*"})
    standby = closing(primary.standby({"synchronous_standby_names": ""}))
    assert messages_without_row(primary, standby, kafka, topic, way) == set()


@pytest.mark.versions
@pytest.mark.parametrize(
    ("slots", "reason"),
    [
        pytest.param("", "no standby has confirmed", marks=pytest.mark.basic),
        pytest.param("far", '"far" has a standby that is behind', marks=pytest.mark.release),
    ],
    ids=["by default", "on a named slot"],
)
def test_an_asynchronous_standby_that_stalls_under_load_has_the_row_of_each_message(make_primary, closing, kafka, topic, slots, reason):
    primary = make_primary({"outbox.standby_slots": slots, "wal_sender_timeout": 0})
    standby = closing(standby_on_slot(primary, "far"))
    wait_streaming(primary, 1)
    # With asynchronous=1 the writers count on no commit, so check() lets the failover lose some.
    with Load(primary, topic, writers=2, asynchronous=1) as load:
        wait_until(lambda: primary.value(PUBLISHED) >= 10)
        stall = Stall(standby)
        load.wait_for_more(10)
        wait_held(primary, reason)
    committed = load.events()
    standby.configure(**{"outbox.standby_slots": ""})
    stall.fail_over(primary)
    drain(standby)
    load.cluster = standby
    assert load.events().keys() < committed.keys(), "the failover has lost no commit"
    check(load, kafka.read_all(topic), repeats=True)


@pytest.mark.release
def test_the_wait_is_shown_and_told_and_outlasts_a_shutdown_until_the_standby_is_back(make_primary, closing, kafka, topic):
    primary = make_primary({"synchronous_standby_names": "*"})
    standby = closing(primary.standby())
    primary.sql("SELECT outbox.set_alert(code, code = 'worker_backing_off', after * 0) FROM outbox.alert_rules")
    standby.stop()
    held = [write(primary, topic, **LOCALLY) for _ in range(2)]
    wait_held(primary, "the synchronous standby has not confirmed")
    assert primary.value("SELECT state FROM outbox.workers WHERE worker = 1") == "backing_off"
    ((state, explanation),) = primary.sql("SELECT state, explanation FROM outbox.explain(%s)", [held[0]])
    assert state == "pending" and "waiting_for_standby" in explanation and "synchronous_standby_names" in explanation
    alerts = "SELECT code FROM outbox.alerts WHERE ended_at IS NULL AND text ~ 'messages wait for a standby'"
    assert wait_until(lambda: primary.sql(alerts)) == [("worker_backing_off",)]

    primary.stop()
    assert ids_on(kafka, topic) == []
    wait_held(primary.start())
    assert ids_on(kafka, topic) == []

    standby.start()
    drain(primary)
    assert ids_on(kafka, topic) == held
    wait_until(lambda: not waits(primary) and not primary.sql(alerts))


DEFAULTS = {"synchronous_commit": "on", "outbox.wait_for_standbys": "auto", "outbox.standby_slots": ""}
# With an absent synchronous standby: the settings that hold messages back, and the change that lets them go.
RELEASES = {
    "auto needs a standby's name": ({}, {"synchronous_standby_names": ""}),
    "auto needs commits that wait": ({"synchronous_commit": "remote_write"}, {"synchronous_commit": "local"}),
    "on does not": ({"synchronous_commit": "off", "outbox.wait_for_standbys": "on"}, {"outbox.wait_for_standbys": "auto"}),
    "on needs a name": ({"outbox.wait_for_standbys": "on"}, {"synchronous_standby_names": ""}),
    "off waits for nobody": ({"outbox.standby_slots": "absent"}, {"outbox.wait_for_standbys": "off"}),
}


def test_messages_wait_until_a_setting_lets_them_go(make_primary, kafka, topic):
    primary, sent = make_primary({}), []
    for case, (settings, change) in RELEASES.items():
        print(case)
        primary.configure(**DEFAULTS | ABSENT | settings)
        held = write(primary.restart(), topic, **LOCALLY)
        wait_held(primary)
        assert ids_on(kafka, topic) == sent, case
        primary.configure(**change)
        primary.reload()
        drain(primary)
        sent.append(held)
        assert ids_on(kafka, topic) == sent, case


@pytest.mark.release
def test_each_slot_of_the_list_is_waited_for_and_the_reason_says_what_is_wrong_with_it(make_primary, closing, kafka, topic):
    primary = make_primary({"outbox.standby_slots": 'Near, "far"', "wal_level": "logical"})
    closing(standby_on_slot(primary, "near"))
    held = write(primary, topic)
    wait_held(primary, '"far" does not exist')
    primary.sql("SELECT pg_create_logical_replication_slot('far', 'pgoutput')")
    wait_held(primary, '"far" is not a physical slot')
    primary.sql("SELECT pg_drop_replication_slot('far')")
    primary.sql("SELECT pg_create_physical_replication_slot('far')")
    wait_held(primary, '"far" has no standby connected')
    assert ids_on(kafka, topic) == []
    closing(primary.standby({"primary_slot_name": "far"}))
    drain(primary)
    assert ids_on(kafka, topic) == [held]


@pytest.mark.release
def test_a_promoted_standby_says_that_it_lacks_the_slot_which_it_was_told_to_wait_for(make_primary, closing, kafka, topic):
    primary = make_primary({"outbox.standby_slots": "far"})
    standby = closing(standby_on_slot(primary, "far"))
    primary.stop()
    standby.promote()
    held = write(standby, topic)
    wait_held(standby, '"far" does not exist on this server; see pg_replication_slots, or change outbox.standby_slots')
    assert ids_on(kafka, topic) == []
    segments.configure(standby, standby_slots="")
    drain(standby)
    assert ids_on(kafka, topic) == [held]


# ---- without a setting


@pytest.mark.release
def test_a_stalled_standby_holds_nothing_up_while_another_one_has_the_commits(make_primary, closing, kafka, topic):
    primary = make_primary({"wal_sender_timeout": 0})
    stalled, _ = (closing(primary.standby()) for _ in range(2))
    wait_streaming(primary, 2)
    stall = Stall(stalled)
    sent = write(primary, topic)
    drain(primary)
    assert ids_on(kafka, topic) == [sent]
    stall.end()


@pytest.mark.long
def test_a_server_that_has_lost_its_standby_waits_also_after_a_crash_and_then_goes_on_under_an_alert(make_primary, closing, kafka, topic):
    primary = make_primary({})
    standby = closing(primary.standby())
    wait_streaming(primary, 1)
    sent = [write(primary, topic)]
    drain(primary)
    standby.stop()
    primary.restart("immediate")
    sent.append(write(primary, topic))
    wait_until(lambda: "the last one has gone" in primary.log, 60, "the wait is logged")
    drain(primary)
    assert ids_on(kafka, topic) == sent
    alerts = "SELECT code FROM outbox.alerts WHERE ended_at IS NULL"
    wait_until(lambda: primary.sql(alerts) == [("standby_gone",)], message=lambda: primary.sql(alerts))
    assert "the last standby has gone" in primary.log
    standby.start()
    wait_until(lambda: write(primary, topic) and not primary.sql(alerts), interval=0.2)


@pytest.mark.long
def test_a_standby_that_hangs_holds_messages_up_for_a_while_and_counts_again_when_it_has_caught_up(make_primary, closing, kafka, topic):
    primary = make_primary({"wal_sender_timeout": 0})
    standby = closing(primary.standby())
    wait_streaming(primary, 1)
    stall = Stall(standby)
    sent = [write(primary, topic)]
    drain(primary)
    sent.append(write(primary, topic))
    drain(primary)
    assert ids_on(kafka, topic) == sent and primary.log.count("WARNING:  outbox worker: the last standby has gone") == 1
    alerts = "SELECT code FROM outbox.alerts WHERE ended_at IS NULL"
    wait_until(lambda: primary.sql(alerts) == [("standby_gone",)], message=lambda: primary.sql(alerts))
    stall.end()
    wait_until(lambda: not primary.sql(alerts))
    stall = Stall(standby)
    write(primary, topic)
    wait_held(primary, "no standby has confirmed")
    stall.end()


def test_an_archiver_that_reports_the_start_of_its_segment_is_not_waited_for(make_primary, closing, topic):
    primary = make_primary({"wal_sender_timeout": 0})
    closing(Archiver(primary))
    write(primary, topic)
    drain(primary)
    assert "a standby" not in primary.log and "last standby" not in primary.log


@pytest.mark.release
def test_a_synchronous_standby_is_awaited_although_its_cluster_manager_has_cleared_the_setting(make_primary, closing, topic):
    primary = make_primary({"synchronous_standby_names": "*"})
    standby = closing(primary.standby())
    wait_streaming(primary, 1)
    write(primary, topic)
    drain(primary)
    standby.stop()
    primary.configure(synchronous_standby_names="")
    primary.reload()
    write(primary, topic)
    wait_until(lambda: "the last one has gone" in primary.log or "the last standby has gone" in primary.log)


@pytest.mark.release
def test_an_adopted_clone_does_not_await_the_standby_of_its_original(make_primary, closing, topic):
    primary = make_primary({})
    closing(primary.standby())
    wait_streaming(primary, 1)
    write(primary, topic)
    drain(primary)
    clone = closing(primary.base_backup())
    clone.sql("SELECT outbox.adopt()")
    write(clone, topic)
    drain(clone)
    assert "wait for a standby" not in clone.log and "standby has gone" not in clone.log


@pytest.mark.release
def test_a_promoted_standby_does_not_wait_for_the_standby_that_its_primary_had(make_primary, closing, kafka, topic):
    primary = make_primary({})
    closing(primary.standby())
    wait_streaming(primary, 1)
    write(primary, topic)
    drain(primary)
    second = closing(primary.standby())  # Its base backup has the note of the first one.
    primary.stop()
    second.promote()
    write(second, topic)
    drain(second)
    assert "wait for a standby" not in second.log and "standby has gone" not in second.log


@pytest.mark.release
@pytest.mark.versions
@pytest.mark.parametrize("program", ["pg_receivewal", "pg_recvlogical"])
def test_a_reader_of_the_wal_that_is_no_standby_is_not_waited_for(make_primary, kafka, topic, program):
    primary = make_primary({"wal_level": "logical", "wal_sender_timeout": 0})
    if program == "pg_recvlogical":
        primary.sql("SELECT pg_create_logical_replication_slot('changes', 'test_decoding')")
    folder = processes.make_folder("wal-")
    arguments = ["--synchronous", "-D", folder] if program == "pg_receivewal" else ["-d", "postgres", "-S", "changes", "--start", "-f", "-"]
    command = [bindir() / program, "-h", primary.host, "-p", str(primary.port), "-U", "postgres", "-s", "1", *arguments]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as reader:
        try:
            wait_until(lambda: write(primary, topic) and primary.value("SELECT count(flush_lsn) FROM pg_stat_replication"), interval=0.2)
            reader.send_signal(signal.SIGSTOP)
            write(primary, topic)
            drain(primary)
        finally:
            reader.kill()
    processes.remove_folder(folder)


def test_a_list_with_what_cannot_be_the_name_of_a_slot_is_refused(cluster):
    for names in ["node-1", "a; b", "*", "ANY 1 (a, b)", "zürich"]:
        with pytest.raises(psycopg.errors.InvalidParameterValue, match="only letters, digits and underscores"):
            segments.configure(cluster, standby_slots=names)


@pytest.mark.release
def test_with_wait_for_standbys_off_such_a_commit_leaves_a_message_without_its_row(make_primary, closing, kafka, topic):
    primary = make_primary({"synchronous_standby_names": "*", "outbox.wait_for_standbys": "off"})
    standby = closing(primary.standby({"synchronous_standby_names": ""}))
    assert len(messages_without_row(primary, standby, kafka, topic, wait_cancelled)) == 1
