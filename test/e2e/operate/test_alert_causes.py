"""What is shown of watched groups is fresh or NULL, and one cause is told as one alert."""

import pytest
from harness import install_outbox, wait_until
from harness.receiver import Receiver
from harness.subscriber import Subscriber, produce

from operate.test_alerts import ENQUEUE
from receive.test_delivered_and_acked import commit

GROUP = "SELECT committed_offset, end_offset, lag, last_error FROM outbox.consumer_groups ORDER BY partition"
METRIC = "SELECT value FROM outbox.metrics WHERE name = 'outbox_group_lag_records'"
TOLD = "SELECT code, ended_at IS NOT NULL FROM outbox._alert ORDER BY code"
OF_AN_OUTAGE = ["worker_backing_off", "pending_age", "subscription_failing", "group_unreadable", "group_stalled"]


def wait_rows(cluster, query, expected):
    wait_until(lambda: cluster.sql(query) == expected, 30, lambda: cluster.sql(query))


def set_after(cluster, after, *codes):
    cluster.sql("SELECT outbox.set_alert(code, after => %s::interval) FROM unnest(%s::text[]) code", [after, list(codes)])


def would_begin(cluster, *changes):
    """The alerts that maintenance would begin after these statements. All is rolled back."""
    with cluster.connect() as c, c.transaction(force_rollback=True):
        for change in changes:
            c.execute(change)
        events = c.execute("SELECT unnest(told) FROM outbox._compare_alerts()")
        return [event["code"] for (event,) in events if event["status"] == "new"]


def test_a_group_that_stands_still_is_an_alert_and_a_partition_without_a_commit_counts(cluster, kafka, unique):
    topic = kafka.create_topic(unique, partitions=2)
    install_outbox(cluster, kafka)
    for partition in (0, 1):
        produce(kafka, topic, range(10), partition=partition)
    commit(kafka, unique, topic, {0: 4})
    cluster.sql("SELECT outbox.watch_group(%s, %s)", [topic, unique])
    wait_rows(cluster, GROUP, [(4, 10, 6, None), (None, 10, 10, None)])
    assert cluster.sql(METRIC) == [(16,)]
    set_after(cluster, "0", "group_stalled")
    wait_rows(cluster, TOLD, [("group_stalled", False)])

    since = "SELECT waiting_since FROM outbox._watched_group"
    before = cluster.value(since)
    commit(kafka, unique, topic, {0: 5})
    produce(kafka, topic, "x", partition=1)
    wait_rows(cluster, GROUP, [(5, 10, 5, None), (None, 11, 11, None)])
    after = cluster.value(since)
    assert after[0] > before[0] and after[1] == before[1], "only a commit restarts the time of a partition"
    set_after(cluster, "1 hour", "group_stalled")
    wait_rows(cluster, "SELECT gone_at IS NOT NULL FROM outbox._alert", [(True,)])  # although records still wait


def test_the_same_answer_of_kafka_writes_nothing_and_the_lag_is_unknown_without_a_process(make_cluster):
    cluster = make_cluster({"shared_preload_libraries": ""})
    cluster.create_extension()
    cluster.psql("CREATE ROLE ops LOGIN; SELECT outbox.grant_operator('ops'), outbox.watch_group('t', 'g')")
    note = "SELECT outbox._note_group(version, %s, %s) FROM outbox._watched_group"
    for answer in [('[{"partition": 0, "first_offset": 3, "end_offset": 9, "committed": 1}]', ""), ("[]", "no answer")]:
        cluster.sql(note, answer)
        with cluster.connect() as c:
            c.execute(note, answer)
            assert c.execute("SELECT pg_current_xact_id_if_assigned()").fetchone() == (None,)
        ((committed, end, lag, reason),) = cluster.sql(GROUP, user="ops")
        assert (committed, end, lag) == (1, None, None) and "shared_preload_libraries" in reason
        assert cluster.sql(METRIC) == []


def test_kafka_away_is_one_alert_and_one_all_clear(make_cluster, embedded):
    cluster = make_cluster({"jit": "off"})  # as in the functions that read outbox._problems
    for topic in ("orders", "in"):
        embedded.create_topic(topic, 1)
    subscriber = Subscriber(cluster, embedded, "in")
    set_after(cluster, "1 day", *OF_AN_OUTAGE, "subscription_stalled")
    subscriber.subscribe()
    cluster.sql("SELECT outbox.watch_group('orders', g) FROM unnest('{g,h}'::text[]) g")
    cluster.psql(f"{ENQUEUE}; SELECT outbox.drain('2 min')")
    wait_rows(cluster, GROUP, [(None, 8, 8, None)] * 2)

    embedded.down()
    cluster.sql(ENQUEUE)
    wait_rows(cluster, "SELECT lag, end_offset, last_error ~ 'all brokers are down' FROM outbox.consumer_groups", [(None, None, True)] * 2)
    assert cluster.sql(METRIC) == []
    wait_until(lambda: {code for (code,) in cluster.sql("SELECT code FROM outbox._problems")} >= set(OF_AN_OUTAGE))
    due = f"SELECT outbox.set_alert(code, after => '0') FROM unnest(ARRAY{OF_AN_OUTAGE}) code"
    for n, code in enumerate(OF_AN_OUTAGE):
        off = f"SELECT outbox.set_alert(code, false) FROM unnest(ARRAY{OF_AN_OUTAGE[:n]}::text[]) code"
        assert would_begin(cluster, due, off) == [code], "a rule that is off hides nothing"

    cluster.sql(due)
    wait_rows(cluster, TOLD, [("worker_backing_off", False)])
    assert would_begin(cluster) == []
    function_fails = "UPDATE outbox._subscription SET code = 'error', reason = 'no function', since = now()"
    assert would_begin(cluster, function_fails) == ["subscription_failing"], "it has another cause"

    set_after(cluster, "1 day", *OF_AN_OUTAGE)
    embedded.up()
    wait_rows(cluster, "SELECT count(*) FROM outbox._problems WHERE code <> 'group_stalled'", [(0,)])
    set_after(cluster, "0", "worker_backing_off")
    wait_rows(cluster, TOLD, [("worker_backing_off", True)])
    left_over = "UPDATE outbox._subscription SET code = 'cannot_read', reason = 'no answer', since = now() - interval '1 week'"
    assert would_begin(cluster, left_over) == [], "its time counts from the end of the outage"
    long_ago = "UPDATE outbox._alert SET ended_at = ended_at - interval '2 days'"
    assert would_begin(cluster, left_over, long_ago) == ["subscription_failing"]


@pytest.mark.parametrize("state", ["pending", pytest.param("parked", marks=pytest.mark.release)])
def test_an_acknowledgement_is_late_only_for_a_message_that_has_left(state, cluster, embedded):
    embedded.create_topic("orders", 1)
    install_outbox(cluster, embedded)
    cluster.sql("SELECT outbox.expect_ack('orders', 'payment', '1 ms'), outbox.set_topic('orders', 1000, '1 s', '1 s')")
    if state == "pending":
        embedded.down()
    else:
        embedded.topic_error("orders", "UNKNOWN_TOPIC_OR_PART")
    message = cluster.value("SELECT outbox.enqueue('orders', 'x')")
    wait_rows(cluster, "SELECT state FROM outbox.messages", [(state,)])
    wait_rows(cluster, "SELECT oldest_unacked, due_at < now() FROM outbox.expected_acks", [(message, True)])
    assert cluster.value("SELECT count(*) FROM outbox.alerts WHERE code = 'ack_late'") == 0
    back_at = cluster.value("SELECT now()")
    embedded.up()
    embedded.topic_error("orders", "NO_ERROR")
    since = wait_until(lambda: cluster.value("SELECT since FROM outbox._alert WHERE code = 'ack_late'"), 60)
    assert since > back_at, "the consumer has the whole timeout"


def test_a_parked_message_does_not_hide_a_later_one_that_is_late(cluster, embedded):
    install_outbox(cluster, embedded)
    cluster.sql("SELECT outbox.expect_ack('orders', 'payment', '1 ms'), outbox.set_topic('orders', order_on_failure => 'block_key')")
    enqueue = "SELECT outbox.enqueue('orders', 'x', %s::text)"
    embedded.inject("Produce", "INVALID_RECORD", 100)
    cluster.sql(enqueue, ["blocked"])
    wait_rows(cluster, "SELECT state FROM outbox.messages", [("dead",)])
    embedded.clear("Produce")
    parked, published = (cluster.value(enqueue, [key]) for key in ("blocked", "other"))
    assert str(published) in wait_until(lambda: cluster.value("SELECT text FROM outbox._alert WHERE code = 'ack_late'"))
    assert cluster.value("SELECT oldest_unacked FROM outbox.expected_acks") == parked


@pytest.mark.release
def test_a_webhook_without_a_process_slot_says_so(make_cluster):
    # the launcher of logical replication, ours, a worker and maintenance
    cluster = make_cluster({"max_worker_processes": 4})
    cluster.create_extension()
    wait_rows(cluster, "SELECT count(pid) FROM outbox.workers", [(2,)])
    with Receiver() as receiver:
        for name in "ab":
            cluster.sql("SELECT outbox.set_webhook(%(n)s, %(u)s), outbox.test_webhook(%(n)s)", {"n": name, "u": receiver.url})
            wait_rows(cluster, f"SELECT last_error ~ 'all slots of max_worker' FROM outbox.webhooks WHERE name = '{name}'", [(True,)])
        assert cluster.log.count('a background worker: "outbox webhook" for database "postgres"') == 1
        cluster.sql("SELECT outbox.watch_group('t', 'g')")
        wait_rows(cluster, "SELECT last_error ~ 'max_worker_processes' FROM outbox.consumer_groups", [(True,)])
        wait_until(lambda: any("a background worker: " in line and "webhook" not in line for line in cluster.log.splitlines()))
        cluster.configure(max_worker_processes=8)
        cluster.restart()
        wait_rows(cluster, "SELECT waiting, last_error FROM outbox.webhooks", [(0, None)] * 2)
