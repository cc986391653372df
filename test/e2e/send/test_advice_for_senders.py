"""The statements that the manual advises for messages, with traffic beside them, judged by the consumer's data afterwards."""

import re

import pytest
from harness import wait_until
from harness.incident import MANY, recipe
from harness.snippets import ROOT

pytestmark = pytest.mark.manual

NOW = "SELECT clock_timestamp()::text"


@pytest.mark.parametrize("by_period", [False, True])
def test_after_a_bad_deploy_only_the_right_orders_are_paid(incident, by_period):
    by_query, by_time, _look, discard = recipe("bad-deploy.md#withdraw-messages")
    incident.run(*recipe("bad-deploy.md#after-a-bad-deploy"))
    incident.order(100)
    by_time = by_time.replace("2027-01-02 14:05Z", incident.value(NOW))
    incident.order_wrongly()
    by_time = by_time.replace("2027-01-02 14:25Z", incident.value(NOW))
    with incident.traffic():
        incident.order(100)
        incident.run(by_time if by_period else by_query)
        incident.run(*recipe("codes.md#dead_letters"))
        assert incident.value("SELECT dead FROM outbox.failures") == MANY
        incident.run(discard)
    incident.assert_each_order_is_paid_once()
    assert incident.sql("TABLE outbox.failures") == []


def test_a_misspelt_topic_is_redirected(incident):
    incident.order(topic=f"{incident.topic}x")
    with incident.traffic():
        incident.run(*recipe("bad-deploy.md#a-misspelt-topic"))
    assert "had been withdrawn" not in incident.said
    incident.assert_each_order_is_paid_once()


@pytest.mark.release
def test_messages_for_a_partition_that_does_not_exist_go_by_their_key(incident):
    advice = re.search(r"`(SELECT outbox.resend_all[^`]*-190[^`]*)`", (ROOT / "docs/codes.md").read_text())[1]
    has_partition = "SELECT count(*) FROM outbox.messages WHERE headers ? 'outbox-partition'"
    with incident.traffic():
        incident.order(150, headers={"outbox-partition": "7"})
        wait_until(lambda: incident.run(advice) or not incident.value(has_partition))
    incident.assert_each_order_is_paid_once()


@pytest.mark.release
def test_messages_that_were_too_large_are_resent(incident, kafka):
    kafka.alter_topic(incident.topic, {"max.message.bytes": 1000})
    incident.sql("""ALTER SERVER kafka OPTIONS (ADD "compression.type" 'none')""")
    with incident.traffic():
        incident.order(note="x" * 1000)
        incident.wait(f"SELECT dead > 0 AND dead + parked >= {MANY} FROM outbox.failures")  # The first of each key holds back the rest.
        kafka.alter_topic(incident.topic, {"max.message.bytes": 1_000_000})
        incident.wait("SELECT max(last_failed_at) < now() - interval '2 s' FROM outbox.dead_letters")
        incident.run(*recipe("codes.md#dead_letters"))
    incident.assert_each_order_is_paid_once()


@pytest.mark.release
def test_a_missing_topic_gets_more_attempts_and_the_worker_is_restarted(incident, kafka):
    kafka.delete_topic(incident.topic, wait=True)
    with incident.traffic():
        incident.order()
        incident.wait(f"SELECT parked >= {MANY} FROM outbox.failures")
        incident.run(recipe("failures.md#parked-messages")[1])
        kafka.create_topic(incident.topic, 4)
        incident.wait("SELECT count(*) > 0 FROM paid")
        incident.sql(*recipe("codes.md#brokers_down"))
    incident.assert_each_order_is_paid_once()
