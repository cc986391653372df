"""The option `headers` of a subscription, with the extension and in a managed database. test/unit/receive has what matches."""

import json

import psycopg
import pytest
from harness.inbox import on_both_kinds

PAID_OR_5 = json.dumps([{"type": "paid", "region": "eu"}, {"version": 5}])


def send(service, **records):
    read = "consumed + deduplicated + filtered + waiting + dead"
    before = service.shown(read)
    for payload, headers in records.items():
        service.produce([("key", payload)], headers)
    service.wait(f"{read} = {before + len(records)} AND lag = 0")


@on_both_kinds(extension=pytest.mark.basic)
def test_other_records_move_the_position_are_counted_and_leave_nothing(service):
    service.call("subscribe_inbox('s', %s, headers => %s)", service.topic, PAID_OR_5)
    paid = {"type": "paid", "region": "eu"}
    send(service, a=paid, b={"type": "paid"}, c={"version": "5"}, d={}, e={"type": "Paid", "region": "eu"})
    assert (sorted(service.states()), service.shown("ARRAY[filtered, (position ->> '0')::bigint]")) == (["a", "c"], [3, 5])
    assert service.as_dba("SELECT count(*) FROM outbox._consumed_id") == [(2,)]

    service.call("subscribe_inbox('s', %s)", service.topic)
    assert service.shown("headers") == [paid, {"version": "5"}], "what is left out is kept"
    service.call("set_subscription('s', headers => '{}')")
    send(service, b={})
    assert (sorted(service.states()), service.shown("headers")) == (["a", "b", "c"], None), "it is no duplicate"


@pytest.mark.parametrize("ordering", ["key", pytest.param("partition", marks=pytest.mark.release)])
def test_a_function_is_called_only_for_what_passes_and_only_its_record_fails(service, ordering):
    service.sql("INSERT INTO bad VALUES ('d')")
    service.subscribe("take", f"""headers => '{{"type": "paid"}}', attempts => 1, ordering => '{ordering}'""")
    send(service, a={}, b={"type": "paid"}, c={}, d={"type": "paid"}, e={})
    assert (service.got(), service.shown("filtered")) == (["b"], 3)
    assert service.sql("SELECT payload FROM outbox.dead_records") == [("d",)]


def test_a_record_for_tests_is_filtered_too(bare_service):
    bare_service.allow_data_loss()
    bare_service.call("subscribe_inbox('s', %s, headers => %s)", bare_service.topic, PAID_OR_5)
    for payload, headers in ("a", {"type": ["new", "paid"], "region": "eu"}), ("b", {"type": "paid"}), ("c", {"version": 5}):
        bare_service.call("add_record_for_tests('s', %s::text, headers => %s)", payload, json.dumps(headers))
    assert sorted(bare_service.states()) == ["a", "c"]


def test_a_filter_that_is_ambiguous_or_would_lose_answers_is_refused(bare_service):
    bare_service.subscribe()
    bare_service.as_dba("SELECT outbox.subscribe_outcomes('outcomes', %s), outbox.set_ack_topic('acks')", [bare_service.topic])
    wrong = ["[]", '"type"', "null", "[[{}]]", '{"type": ["a", "b"]}', '{"a": {"b": 1}}', json.dumps({"a": "x" * 16000})]
    for name, headers in [*(("s", one) for one in wrong), ("outcomes", '{"a": "b"}'), ("outbox.acks", '{"a": "b"}')]:
        with pytest.raises(psycopg.errors.InvalidParameterValue):
            bare_service.as_dba("SELECT outbox.set_subscription(%s, headers => %s)", [name, headers])
    assert bare_service.as_dba("SELECT count(headers) FROM outbox.subscriptions") == [(0,)]
