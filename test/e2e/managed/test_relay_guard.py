"""A relay that lacks a rule which an earlier one had leaves just that topic at the source, and says so."""

import pytest
from harness.fixed_registry import remembering_registry
from harness.source import Source
from psycopg import errors

from .numbered import enqueue, numbers, pass_a_message

NEEDS = "SELECT jsonb_object_agg(topic, needs) FROM outbox._guarded_topic"


def wait_needs(source, topic, needs):
    source.wait_backlog(f"(SELECT needs = '{{{needs}}}' FROM outbox._guarded_topic WHERE topic = '{topic}')")


@pytest.mark.release
def test_a_pause_that_nobody_has_saved_holds_until_resume_topic(source, new_relay, kafka, orders, healthy):
    old = new_relay().add(source)
    pass_a_message(source, kafka, orders)
    source.wait_empty()
    old.call("pause_topic(%s)", orders)
    wait_needs(source, orders, "pause")
    old.throw_away()
    enqueue(source, orders, 1, 500)

    new = new_relay().add(source)
    pass_a_message(source, kafka, healthy)
    assert f'"{orders}" (pause)' in new.alert("rules_missing")
    new.wait_source("state = 'running' AND code = 'topics_held'").add(source)  # A new connection does not end the wait.
    pass_a_message(source, kafka, healthy)
    assert numbers(kafka, orders) == [0]
    enqueue(source, orders, 501, 510)
    new.call("resume_topic(%s)", orders)
    source.wait_empty()
    assert (numbers(kafka, orders), new.warnings) == (list(range(511)), [])
    new.wait_no_alert("rules_missing").wait_source("code IS NULL")
    with pytest.raises(errors.UndefinedObject):
        new.call("resume_topic(%s)", orders)


@pytest.mark.release
def test_each_missing_rule_keeps_its_topic_waiting_until_it_is_set(source, new_relay, kafka, healthy, unique):
    rules = {
        "value schema": "set_schema(%s, '\"int\"')",
        "partitioner": "set_record_format(%s, 'fnv1a_random')",
        "headers": 'set_record_format(%s, headers => \'{"__TypeId__": "Order"}\')',
        "id_header": "set_record_format(%s, id_header => 'ce_id')",
        "server": "set_topic(%s, server => 'east')",
    }
    topics = {need: kafka.create_topic(f"{unique}.{need[:5]}", 1) for need in rules}
    other = Source(source.cluster, "other")
    with remembering_registry(1) as registry:
        old, new = (new_relay(**{"schema.registry.url": registry}) for _ in range(2))
        for relay in (old, new):
            relay.sql(f"""CREATE SERVER east FOREIGN DATA WRAPPER outbox_kafka OPTIONS ("bootstrap.servers" '{kafka.bootstrap}')""")
        old.call("set_schema('derived', %s)", '{"type": "int", "outbox.derived": "1"}')
        old.call("set_topic(%s, attempts => 3), outbox.set_topic('derived', create_with => 'false')", healthy)
        for need, topic in topics.items():
            old.call(rules[need], topic)
            enqueue(source, topic, 1)
        enqueue(source, "derived", 1)
        old.add(source).add(other)
        pass_a_message(source, kafka, healthy)
        pass_a_message(other, kafka, healthy)
        source.wait_backlog("waiting = 1")
        old.throw_away()
        assert source.value(NEEDS) == {healthy: [], "derived": []} | {topic: [need] for need, topic in topics.items()}
        assert other.value(NEEDS) == {healthy: []}

        for topic in topics.values():
            enqueue(source, topic, 2)
        new.add(source)
        for place, (need, topic) in enumerate(topics.items()):
            pass_a_message(source, kafka, healthy)
            assert [len(kafka.read_all(one)) for one in topics.values()] == [2] * place + [1] * (len(topics) - place)
            new.call(rules[need], topic)
            kafka.consume(topic, until=2)
    assert [record.value for record in kafka.read_all(topics["value schema"])] == [b"\0\0\0\0\2\2", b"\0\0\0\0\2\4"]


@pytest.mark.release
def test_the_end_of_a_real_pause_is_no_consent_to_a_missing_format(source, new_relay, kafka, orders, healthy):
    old = new_relay().add(source, rules=f"SELECT outbox.pause(), outbox.set_record_format('{orders}', id_header => 'ce_id')")
    enqueue(source, orders, 1)
    wait_needs(source, orders, "id_header,pause")
    old.throw_away()

    new = new_relay().add(source, keeps_rules=True)  # The source has no saved rules that could speak for the old relay.
    assert "(id_header, pause)" in new.alert("rules_missing")
    new.call("pause_topic(%s)", orders)
    new.wait("SELECT count(*) = 1 FROM outbox.alerts WHERE text ~ '[(]id_header[)]'").call("resume_topic(%s)", orders)
    pass_a_message(source, kafka, healthy)
    assert numbers(kafka, orders) == []
    new.call("resume_topic('*')")
    assert new.warnings == ['"*" is now published without rules that an earlier relay had']
    source.wait_empty()
    wait_needs(source, orders, "")


@pytest.mark.release
def test_a_relay_that_has_ended_a_pause_itself_or_shares_its_rules_does_not_wait(source, new_relay, kafka, orders):
    pause = f"SELECT outbox.pause_topic('{orders}')"
    first = new_relay().add(source, rules=pause)
    enqueue(source, orders, 1)
    wait_needs(source, orders, "pause")
    first.add(source, conninfo=f"{source.conninfo} user=nobody").wait_source("code = 'source_unreachable'").call("resume_topic(%s)", orders)
    first.add(source)
    source.wait_empty()

    first.add(source, keeps_rules=True, rules=pause).wait_saved()
    enqueue(source, orders, 2)
    source.wait_backlog("(SELECT noted_by !~ ' as ' FROM outbox._guarded_topic)")
    second = new_relay().add(source, keeps_rules=True).wait_saved()
    first.throw_away()
    second.call("resume_topic(%s)", orders)
    source.wait_empty()
    assert numbers(kafka, orders) == [1, 2]
