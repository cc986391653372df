"""A real Prometheus reads /metrics of outbox-console, and evaluates the shipped rules and the queries of the dashboard."""

import json
import re

import pytest
from harness import wait_until
from harness.console_stage import Stage
from harness.prometheus import DASHBOARD, RULES, Prometheus, promtool
from harness.source import WITHOUT_LIBRARY, Source
from harness.subscriber import ARGUMENTS

pytestmark = pytest.mark.long


def empty_panels(prometheus, instance, database="shop"):
    """The queries of the dashboard that give no number, or lack the database or a label that their legend shows."""
    empty = []
    for panel in json.loads(DASHBOARD.read_text())["panels"]:
        for target in panel["targets"] if panel["type"] != "row" else []:
            query = target["expr"].replace("$instance", instance).replace("$database", database)
            series = prometheus.series(query.replace("$__rate_interval", "1m"))
            legend = {"database"} | set(re.findall(r"{{(\w+)}}", target.get("legendFormat", "")))
            if "outbox_missing_acks" in query:  # Only the answers of a managed database have a source.
                legend.discard("source")
            if not series or not all(legend <= labels.keys() for labels, _ in series):
                empty.append((panel["title"], target["expr"]))
    return empty


def add_consumers(stage, topic):
    """Each message of the topic alarms in four ways: its subscriptions fail, its group stands still, and nobody acknowledges it."""
    stage.sql(f"CREATE FUNCTION fail({ARGUMENTS}) RETURNS void LANGUAGE plpgsql AS $$ BEGIN RAISE 'no'; END $$")
    stage.sql("SELECT outbox.subscribe('gives_up', %s, 'fail', attempts => 1)", topic)
    stage.sql("SELECT outbox.subscribe('keeps_trying', %s, 'fail', attempts => 1000)", topic)
    stage.sql("SELECT outbox.subscribe_inbox('for_programs', %s, 'latest'), outbox.pause_subscription('for_programs')", topic)
    stage.sql("SELECT outbox.watch_group(%s, %s), outbox.expect_ack(%s, 'payment', '1 ms')", topic, topic, topic)
    stage.sql("SELECT outbox.set_alert(code, after => '0 s') FROM unnest(ARRAY['subscription_failing', 'group_stalled']) code")


def check_dashboard(prometheus, instance, source, topic):
    """A rate needs two scrapes, and a quantile needs messages between them, so the source sends one with each look."""

    def filled():
        source.sql("SELECT outbox.enqueue(%s, 'from afar')", [topic], user="app")
        return not empty_panels(prometheus, instance)

    wait_until(filled, 30, lambda: empty_panels(prometheus, instance), interval=0.5)
    assert len(empty_panels(prometheus, instance, "billing")) == DASHBOARD.read_text().count('"expr"')


@pytest.mark.release
def test_prometheus_shows_the_counts_of_a_known_workload_and_fills_the_dashboard(
    shared_cluster, database, kafka, closing, make_cluster, unique
):
    promtool("check", "rules", "--lint-fatal", RULES)
    stage = Stage(shared_cluster, database, kafka, closing, topic=unique, role=unique)
    console = stage.console_of_monitor()
    prometheus = closing(Prometheus(console))
    stage.sql("SELECT outbox.set_alert(code, after => '0 s') FROM unnest(ARRAY['pending_age', 'topic_refusing']) code")
    stage.sql("SELECT outbox.set_topic('*', attempts => 1000)")

    def wait_for(expected):
        def shown():
            return {query: prometheus.sum(query) for query in expected}

        wait_until(lambda: shown() == expected, 60, shown, interval=0.5)

    stage.enqueue_many(1000, b"0123456789")
    for _ in range(2):
        stage.dead_letter()
    for _ in range(3):
        stage.enqueue(b"parked", topic=f"{unique}.missing")
    wait_for(
        {
            "outbox_messages_enqueued_total": 1005,
            'outbox_messages_published_total{server="kafka"}': 1000,
            "outbox_published_bytes_total": 10000,
            "outbox_messages_dead_total": 2,
            f'outbox_dead_letters{{topic="{unique}"}}': 2,
            f'outbox_parked_messages{{topic="{unique}.missing"}}': 3,
            "outbox_pending_messages": 0,
            "outbox_publish_latency_seconds_count": 1000,
            'outbox_publish_latency_seconds_bucket{le="+Inf"}': 1000,
            'ALERTS{alertname="OutboxDeadLetters"}': 1,
            'ALERTS{alertname="OutboxNeedsAttention", code="topic_refusing"}': 1,
            'ALERTS{alertname="OutboxUnreachable"}': None,
        }
    )
    promtool("check", "metrics", input=console.metrics().text)

    consumed = kafka.create_topic(f"{unique}.consumed", partitions=1)
    add_consumers(stage, consumed)
    source = Source(make_cluster(WITHOUT_LIBRARY)).add_to(shared_cluster, database)
    check_dashboard(prometheus, f"127.0.0.1:{console.port}", source, consumed)
    alerts = ("OutboxSubscriptionStuck", "OutboxDeadRecords", "OutboxGroupStuck", "OutboxAckLate")
    wait_for({f'ALERTS{{alertname="{name}"}}': 1 for name in alerts} | {'ALERTS{alertname="OutboxNeedsAttention"}': 1})
    source.wait_empty()

    stage.sql("DROP SERVER kafka")
    wait_for({'outbox_process_state{process="outbox worker", state="unconfigured"}': 1})
    stage.enqueue_many(7)
    wait_for({"outbox_pending_messages": 7, 'ALERTS{alertname="OutboxNotPublishing", code="pending_age"}': 1})
    console.close()
    wait_for({'ALERTS{alertname="OutboxUnreachable"}': 1})


@pytest.mark.parametrize(
    ("process", "code", "alerts"),
    [
        ("outbox worker", "capture_broken", ["OutboxCaptureBroken", "OutboxMirrorBroken", "OutboxDeadRecords"]),
        ("outbox follower", None, []),
        ("outbox follower", "mirror_broken", ["OutboxTableNeedsDecision"]),
        ("outbox follower", "follow_stopped", ["OutboxNotFollowing"]),
        ("outbox follower", "unexplained_difference", ["OutboxUnexplainedDifference"]),
    ],
)
def test_what_a_follower_will_repair_raises_no_alert(tmp_path, process, code, alerts):
    series = [
        'outbox_capture_broken{database="shop", table="t", topic="t"}',
        'outbox_mirror_broken{database="shop", subscription="t", topic="t"}',
        'outbox_dead_records{database="shop", subscription="t"}',
        f'outbox_process_state{{database="shop", process="{process}", state="idle"}}',
        'outbox_process_state{database="other", process="outbox follower", state="idle"}',
        *([f'outbox_alerts{{database="shop", code="{code}"}}'] if code else []),
    ]
    check_alerts(tmp_path, series, alerts)


def test_inboxes_and_failed_answers_have_their_rules(tmp_path):
    series = [
        'outbox_process_state{state="idle"}',
        'outbox_alerts{code="inbox_full"}',
        'outbox_inbox_held_records{subscription="s"}',
        'outbox_inbox_oldest_age_seconds{subscription="s"}',
        'outbox_missing_acks{state="failed"}',
    ]
    check_alerts(tmp_path, series, ["OutboxInboxStuck", "OutboxRecordsHeld", "OutboxAnswersFailed"], "1000 1000")


def check_alerts(tmp_path, series, alerts, values="1 1"):
    expected = [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in alerts]
    case = {
        "interval": "1m",
        "input_series": [{"series": one, "values": values} for one in series],
        "promql_expr_test": [{"expr": "count by (alertname) (ALERTS)", "eval_time": "1m", "exp_samples": expected}],
    }
    (tmp_path / "case.yml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": [case]}))
    promtool("test", "rules", tmp_path / "case.yml")
