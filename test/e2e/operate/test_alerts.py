"""Each rule of outbox.alert_rules is provoked: its alert is told once, again, and when it is over."""

import contextlib
import json

import pytest
from harness import install_outbox, segments, wait_until
from harness.receiver import Receiver

# the tests of subscriptions, receive/test_delivered_and_acked.py and test_alert_causes.py provoke these
OF_CONSUMERS = {"dead_records", "subscription_failing", "subscription_stopped", "subscription_stalled", "ack_late"}
OF_CONSUMERS |= {"inbox_unattended", "inbox_full"}
OF_CONSUMERS |= {"group_unreadable", "group_stalled"}
# the tests in managed/ provoke these
OF_RELAYS = {"source_away", "source_stalled", "rules_unsaved", "rules_missing", "relay_full", "spare_unfit"}
# and table/test_capture_problems.py this one
OF_CAPTURES = {"capture_broken", "mirror_broken", "follow_stopped", "follow_failing", "unexplained_difference", "possible_secret"}
OF_CAPTURES |= {"original_silent"}
# and send/test_pause.py this one
OF_PAUSES = {"topic_paused"}
# and send/test_standbys.py this one
OF_STANDBYS = {"standby_gone", "standby_unseen"}
ONLY = "SELECT outbox.set_alert(code, code = %s, after * 0) FROM outbox.alert_rules"
WORKER = "SELECT state, code FROM outbox.workers WHERE worker = 1"
ENQUEUE = "SELECT count(outbox.enqueue('orders', 'secret payload')) FROM generate_series(1, 8)"

# ---- each of these brings a problem about, yields its subject and some of its words, and ends it


def dead_letters(cluster, kafka):
    kafka.inject("Produce", "INVALID_RECORD", 100)
    cluster.sql(ENQUEUE)
    assert cluster.value("SELECT outbox.drain('2 min')")
    yield "orders", "see outbox.dead_letters"
    assert cluster.value("SELECT code FROM outbox.lanes") == "message_refused"
    cluster.sql("SELECT outbox.discard(message_id, 'no use') FROM outbox.dead_letters")


def topic_refusing(cluster, kafka):
    kafka.topic_error("orders", "UNKNOWN_TOPIC_OR_PART")
    cluster.sql(ENQUEUE)
    yield "orders", "is unknown to Kafka"
    assert cluster.value("SELECT code FROM outbox.lanes") == "topic_refusing"
    kafka.topic_error("orders", "NO_ERROR")


def failed_messages(cluster, kafka):
    cluster.sql("SELECT outbox.set_alert('failed_messages', threshold => 8), outbox.set_topic('orders', 1000, '50 ms', '200 ms')")
    for _ in topic_refusing(cluster, kafka):
        yield "failures", "8 parked messages and 0 dead letters"


def pending_age(cluster, _):
    cluster.sql("SELECT outbox.pause()")
    wait_until(lambda: cluster.sql(WORKER) == [("paused", "paused")])
    cluster.sql(ENQUEUE)
    yield "kafka", "outbox.pause() was called"
    cluster.sql("SELECT outbox.resume()")


def backlog_limit(cluster, kafka):
    segments.configure(cluster, backlog_limit=10)
    for _ in pending_age(cluster, kafka):
        yield "backlog", "outbox.backlog_limit is 10"


def worker_missing(cluster, _):
    segments.configure(cluster, workers_per_database=4)
    yield "outbox worker 4", "max_worker_processes"
    assert cluster.value("SELECT code FROM outbox.workers WHERE worker = 4") == "no_process_slot"
    segments.configure(cluster, workers_per_database=1)


def worker_unconfigured(cluster, _):
    cluster.sql("ALTER SERVER kafka RENAME TO other")
    yield "outbox worker 1", 'no foreign server "kafka"'
    assert cluster.sql(WORKER) == [("unconfigured", "no_server")]
    cluster.sql("ALTER SERVER other RENAME TO kafka")


def awaiting_adoption(cluster, _):
    cluster.psql("SET outbox.allow_data_loss = on; UPDATE outbox._identity SET database = 1")
    yield "outbox worker 1", "SELECT outbox.adopt()"
    assert cluster.sql(WORKER) == [("awaiting_adoption", "copy")]
    cluster.sql("SELECT outbox.adopt()")


def worker_backing_off(cluster, kafka):
    kafka.down()
    cluster.sql(ENQUEUE)
    wait_until(lambda: cluster.sql(WORKER) == [("backing_off", "brokers_down")])
    yield "outbox worker 1", "all brokers are down"
    kafka.up()


def log_not_cleaned(cluster, _):
    with cluster.connect() as writer:
        writer.execute(ENQUEUE)
        cluster.sql("SELECT outbox.roll()")
        yield "log", f"writers: pid {writer.info.backend_pid}"
        assert cluster.value("SELECT code FROM outbox.segments WHERE segment = 1") == "writers"


def webhook_failing(cluster, _):
    with Receiver() as receiver:
        receiver.status = 500
        cluster.sql("SELECT outbox.set_webhook('ops', %s), outbox.test_webhook('ops')", [receiver.url])
        yield "ops", "HTTP status 500"
        receiver.status = 200
        wait_until(lambda: cluster.value("SELECT waiting FROM outbox.webhooks") == 0)
        assert {post.json["code"] for post in receiver.posts} == {"test"}


PROBLEMS = [dead_letters, topic_refusing, pending_age, backlog_limit, log_not_cleaned, webhook_failing]
PROBLEMS += [worker_missing, worker_unconfigured, awaiting_adoption, worker_backing_off, failed_messages]
# All alerts are told by the same code, and other tests of CI provoke most of the other problems.
IN_CI = [dead_letters, pending_age, log_not_cleaned]


def listen(cluster):
    """A function that returns all notifications so far."""
    events = []
    listener = cluster.connect(autocommit=True)
    listener.add_notify_handler(lambda notification: events.append(json.loads(notification.payload)))
    listener.execute("LISTEN outbox_alert")
    return lambda: listener.execute("SELECT") and events


@pytest.mark.parametrize("problem", [pytest.param(its, marks=() if its in IN_CI else pytest.mark.release) for its in PROBLEMS])
def test_a_problem_is_told_once_and_again_and_when_it_is_over(problem, make_cluster, embedded):
    cluster, code = make_cluster({"max_worker_processes": 6, "log_line_prefix": "%e "}), problem.__name__
    install_outbox(cluster, embedded)
    cluster.sql("SELECT outbox.roll()")
    wait_until(lambda: cluster.sql("SELECT state, lanes FROM outbox.workers") == [("idle", [0]), ("idle", None)])
    rules = {rule for (rule,) in cluster.sql("SELECT code FROM outbox.alert_rules")}
    assert rules == {its.__name__ for its in PROBLEMS} | OF_CONSUMERS | OF_RELAYS | OF_PAUSES | OF_STANDBYS | OF_CAPTURES
    events = listen(cluster)
    cluster.sql(ONLY, [code])
    with contextlib.contextmanager(problem)(cluster, embedded) as (subject, words):
        open_alert = "SELECT id::text FROM outbox.alerts WHERE (code, subject) = (%s, %s) AND ended_at IS NULL AND strpos(text, %s) > 0"
        alert = wait_until(lambda: cluster.value(open_alert, [code, subject, words]), message=lambda: cluster.sql("TABLE outbox.alerts"))

        def told():
            return [event["status"] for event in events() if event["id"] == alert]

        assert wait_until(told) == ["new"]
        with cluster.connect() as c, c.transaction(force_rollback=True):
            assert c.execute("SELECT e FROM outbox._compare_alerts(), unnest(told) e WHERE e ->> 'id' = %s", [alert]).fetchall() == []
        cluster.sql("SELECT outbox.set_alert(%s, repeat_after => '1 s')", [code])
        wait_until(lambda: "repeated" in told())
    wait_until(lambda: "over" in told())
    times = cluster.value("SELECT times_told FROM outbox.alerts WHERE id = %s AND ended_at > since", [alert])
    assert told() == ["new", *["repeated"] * (times - 1), "over"]
    line = f'outbox alert {code} ({subject}) in database "postgres"'
    assert f"OX001 WARNING:  {line} since" in cluster.log and f"OX002 LOG:  {line} is over" in cluster.log
    assert words not in str(events()), "every role can listen"
    assert "secret" not in cluster.log


@pytest.mark.parametrize("restart", ["server", pytest.param("worker", marks=pytest.mark.release)])
def test_a_problem_is_no_alert_before_its_time_and_a_restart_does_not_tell_it_anew(restart, cluster):
    cluster.create_extension()
    cluster.psql("SELECT outbox.set_alert('worker_unconfigured', after => '2 s')")
    alerts = "SELECT id, told_at >= since + '1.9 s', times_told, ended_at FROM outbox.alerts WHERE code = 'worker_unconfigured'"
    wait_until(lambda: cluster.value(alerts))
    (before,) = cluster.sql(alerts)
    assert before[1:] == (True, 1, None)
    cluster.sql("SELECT outbox.set_alert('worker_unconfigured', after => '1 hour')")
    if restart == "server":
        cluster.restart()
    else:
        cluster.sql("SELECT pg_terminate_backend(%s, 120000)", [cluster.wait_worker()])
    segments.configure(cluster, backlog_limit=10)
    cluster.sql(ENQUEUE)
    wait_until(lambda: cluster.value("SELECT told_at FROM outbox.alerts WHERE code = 'backlog_limit'"))
    assert cluster.sql(alerts) == [before]


@pytest.mark.basic
def test_more_dead_letters_are_told_before_the_hour_is_over(cluster, embedded):
    install_outbox(cluster, embedded)
    embedded.inject("Produce", "INVALID_RECORD", 100)
    told = "SELECT times_told, left(text, 6) FROM outbox._alert WHERE code = 'dead_letters'"
    cluster.sql("SELECT outbox.enqueue('orders', 'x')")
    wait_until(lambda: cluster.sql(told) == [(1, "1 dead")])
    cluster.sql("UPDATE outbox._dead_letter SET last_failed_at = '2000-01-01'")
    cluster.sql("UPDATE outbox._alert SET told_at = told_at - interval '1 min'")
    assert cluster.value("SELECT told FROM outbox._compare_alerts()") is None
    cluster.sql("SELECT outbox.enqueue('orders', 'x')")
    wait_until(lambda: cluster.sql(told) == [(2, "2 dead")])


def test_without_any_process_the_view_says_so(make_cluster):
    cluster = make_cluster({"shared_preload_libraries": ""})
    cluster.create_extension()
    cluster.psql("SELECT outbox.set_alert('worker_missing', after => '0')")
    found = cluster.sql("SELECT code, subject, told_at FROM outbox.alerts WHERE text LIKE '%shared_preload_libraries%' ORDER BY subject")
    assert found == [("worker_missing", "outbox maintenance", None), ("worker_missing", "outbox worker 1", None)]
    assert cluster.value("SELECT sum(value) FROM outbox.metrics WHERE name = 'outbox_alerts'") == 2
