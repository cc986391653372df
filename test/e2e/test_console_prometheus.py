"""A real Prometheus reads /metrics of outbox-console, and evaluates the shipped rules."""

import pytest
from harness import wait_until
from harness.console_stage import Stage
from harness.prometheus import RULES, Prometheus, promtool

pytestmark = [pytest.mark.more, pytest.mark.long]


def test_prometheus_shows_the_counts_of_a_known_workload(shared_cluster, database, kafka, closing, unique):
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

    stage.sql("DROP SERVER kafka")
    wait_for({'outbox_process_state{process="outbox worker", state="unconfigured"}': 1})
    stage.enqueue_many(7)
    wait_for({"outbox_pending_messages": 7, 'ALERTS{alertname="OutboxNotPublishing", code="pending_age"}': 1})
    console.close()
    wait_for({'ALERTS{alertname="OutboxUnreachable"}': 1})
