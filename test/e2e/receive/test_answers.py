"""A subscription answers its records, and reports its offsets under a consumer group."""

import pytest
from harness import wait_until
from harness.inbox import Service
from harness.subscriber import produce

ANSWERS = "SELECT key, payload, headers ->> 'error_code' FROM outbox.messages ORDER BY key"
GROUP = "SELECT committed_offset, lag FROM outbox.consumer_groups"


def answer_on(service, topic):
    service.as_dba("SELECT outbox.grant_producer(%s)", [service.role])
    service.call("set_subscription('s', ack_topic => %s)", topic)


@pytest.mark.parametrize("ordering", ["key", pytest.param("partition", marks=pytest.mark.release)])
def test_a_function_answers_with_its_result_or_its_failure_and_never_an_answer(service, ordering):
    service.sql("""INSERT INTO bad VALUES ('b1'); CREATE FUNCTION reply(payload text, key text) RETURNS jsonb LANGUAGE sql
                   AS 'SELECT to_jsonb(upper(payload)) FROM take(payload, key)'""")
    service.subscribe("reply", "attempts => 2, backoff => '1 ms'")
    service.call("set_subscription('s', %s)", ordering)
    answer_on(service, service.topic)
    produce(service.kafka, service.topic, ["without an id"])
    service.produce([("a", "a1"), ("b", "b1"), ("a", "a1")])
    service.wait("consumed = 4 AND dead = 1")
    service.sql("DELETE FROM bad; SELECT outbox.resend_records('s')")
    service.wait("consumed = 6" if ordering == "key" else "consumed = 5")
    assert service.as_dba(ANSWERS) == [("a1", '"A1"', None), ("b1", '"B1"', None), ("failed:b1", "", "P0001")]


@pytest.mark.basic
def test_a_program_answers_in_the_transaction_that_ends_its_record(service):
    service.subscribe(options="attempts => 1, timeout => '1 day'")
    answer_on(service, service.kafka.create_topic(f"{service.topic}.acks", 1))
    service.send("a1 b1 c1 d1")
    leases = service.receive(3)
    with service.connect() as worker:
        worker.execute("SELECT outbox.complete(%s, '1')", [leases["a1"]])
        worker.rollback()
    service.call("complete(%s, '2'), outbox.fail(%s, 'a secret', error_code => 'down')", leases["a1"], leases["b1"])
    service.call("discard_record(record_id, 'no') FROM outbox.inbox WHERE key IN ('b', 'c')")
    service.subscribe(options="attempts => 1, timeout => '1 ms'")
    service.receive()
    service.wait("dead = 1")
    failures = [("failed:b1", "", "down"), ("failed:c1", "", "discarded"), ("failed:d1", "", "57014")]
    assert service.as_dba(ANSWERS) == [("a1", "2", None), *failures]
    assert "secret" not in str(service.as_dba("TABLE outbox.messages"))


def report_three_of_five(service):
    """A failed record and the one that it holds are passed. Returns the group."""
    service.subscribe()
    service.call("set_subscription('s', report_offsets => true)")
    group = service.shown("consumer_group")
    service.as_dba("SELECT outbox.watch_group(%s, %s)", [service.topic, group])
    service.send("a1 a2 b1 c1 d1")
    service.call("fail(%s, 'no'), outbox.complete(%s)", *service.receive(2).values())
    wait_until(lambda: service.as_dba(GROUP) == [(3, 2)], 60, service.shown)
    return group


@pytest.mark.basic
def test_the_reported_offset_stays_before_a_record_that_waits_for_its_first_attempt(service):
    group = report_three_of_five(service)
    service.call("complete(lease) FROM outbox.receive('s', 10)")
    wait_until(lambda: service.as_dba(GROUP) == [(5, 0)], 60)
    service.call("subscribe_inbox('S', %s), outbox.set_subscription('S', report_offsets => true)", service.topic)
    service.call("set_subscription('s', report_offsets => false)")
    (other,) = {name for (name,) in service.sql("SELECT consumer_group FROM outbox.subscriptions")} - {None}
    assert other != group


@pytest.mark.release
def test_a_refused_commit_stops_nothing_and_neither_does_an_outage(cluster, embedded, unique):
    service = Service(cluster, embedded, unique)
    offset_commit = 8
    embedded.inject(offset_commit, "GROUP_AUTHORIZATION_FAILED", 1000)
    service.subscribe("take")
    service.call("set_subscription('s', report_offsets => true)")
    service.wait("last_error ~ 'cannot commit.*authorization'")
    service.send("a1")
    embedded.down()
    service.wait("state = 'backing_off'")
    cluster.stop()


@pytest.mark.release
def test_kafkas_own_tool_shows_the_lag(cluster, own_kafka, unique):
    group = report_three_of_five(Service(cluster, own_kafka, unique))
    tool = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"
    said = own_kafka.tool(tool, "--bootstrap-server", own_kafka.bootstrap, "--describe", "--group", group, "--timeout", 120_000)
    assert [group, unique, "0", "3", "5", "2"] in [line.split()[:6] for line in said.splitlines()]
