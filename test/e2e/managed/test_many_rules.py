"""Many rules and large schemas neither slow a relay down nor keep a pause from being saved."""

import json
import time

import pytest
from harness import measured, size, wait_until
from harness.fixed_registry import remembering_registry
from harness.source import Source

from .numbered import enqueue, numbers, pass_a_message
from .test_saved_rules import saved_rules

REGISTRY = "http://127.0.0.1:1"  # Nobody asks it.
PAUSED = "SELECT count(*) = 1 FROM outbox._paused_topic"


def record(name, **more):
    fields = [{"name": f"column_{n}", "type": ["null", "string"], "default": None} for n in range(20)]
    return json.dumps({"type": "record", "name": name, "fields": fields} | more)


def save(source, rules, schemas):
    """As a relay would that has so many."""
    topics = {f"t{n}": {"attempts": 3, "backoff": "00:00:01"} for n in range(rules)}
    same = {"part": "value", "type": "", "subject": "s", "message": None, "ignores_ce_type": None, "registry": REGISTRY}
    used = {f"t{n} value": same | {"topic": f"t{n}", "id": n + 1} for n in range(schemas)}
    texts = {n + 1: {"type": "AVRO", "schema": "\\x" + record(f"R{n}").encode().hex(), "referenced": None} for n in range(schemas)}
    by_kind = {kind: rules for kind, rules in {"topic rule": topics, "schema": used}.items() if rules}
    document = {"format": 1, "id": "x", "revision": 1, "history": ["first"], "rules": by_kind, "schemas": texts}
    source.sql("INSERT INTO outbox._saved_rules VALUES (true, 'first', 'a relay', now(), %s)", [json.dumps(document).encode()])


@pytest.mark.release
def test_loading_reads_each_topic_rule_only_a_few_times(source, new_relay):
    save(source, rules=300, schemas=30)
    relay = new_relay().add(source, keeps_rules=True).wait_saved()
    relay.sql("ALTER SYSTEM SET outbox.enabled = off")
    relay.cluster.restart()  # Each process reports its counts when it ends.
    written, read = relay.sql("SELECT n_tup_ins, seq_tup_read + idx_tup_fetch FROM pg_stat_all_tables WHERE relname = '_topic'")[0]
    assert written == 300
    assert read < 100 * written


@pytest.mark.timed
@pytest.mark.release
@pytest.mark.parametrize(
    ("rules", "schemas"),
    [(2000, 300), *(pytest.param(0, schemas, marks=pytest.mark.soak("size", of="2000-300")) for schemas in (150, 1500))],
)
def test_a_relay_loads_many_rules_and_the_pause_of_another_within_seconds(source, new_relay, rules, schemas):
    save(source, rules, schemas)
    first, second = (new_relay({"outbox.source_timeout": "60s"}, **{"schema.registry.url": REGISTRY}) for _ in range(2))
    first.add(source, keeps_rules=True).wait_saved()
    began = time.monotonic()
    second.add(source, keeps_rules=True).wait_saved()
    measured(f"seconds to load {rules} rules and {schemas} schemas", time.monotonic() - began, below=5)
    first.call("pause_topic('p')")
    first.wait_saved()
    began = time.monotonic()
    second.wait(PAUSED)
    measured(f"seconds until a saved pause is loaded beside {schemas} schemas", time.monotonic() - began, below=2)


@pytest.mark.release
def test_the_derived_schemas_of_a_source_leave_room_for_a_pause_and_an_operators_schema(source, new_relay, kafka, orders, healthy):
    other, slow = Source(source.cluster, "other"), {"outbox.source_timeout": "10s"}
    with remembering_registry(1) as registry:
        old = new_relay(slow, **{"schema.registry.url": registry}).add(source, keeps_rules=True).add(other)
        with old.cluster.connect() as session:  # This is the call that the follower makes for a source.
            for n in range(size(10, 30)):
                derived = record(f"R{n}", doc="x" * 900_000, **{"outbox.derived": f"{n:016x}"})
                session.execute("SELECT outbox._register_for_source('other', %s, 'value', %s)", [f"other.t{n}", derived])
        old.call("pause_topic(%s), outbox.set_schema('own', %s)", orders, record("Own"))
        assert old.wait_saved() and {"own value", "other.t0 value"} <= saved_rules(source)["schema"].keys()

        old.call("set_schema('large', %s), outbox.pause_topic('later')", record("Large", doc="x" * 1_000_000))
    wait_until(lambda: "later" in saved_rules(source)["pause"])
    old.call("set_alert('rules_unsaved', after => '0')")
    assert old.warnings == ["this change may not be saved"]
    assert 'the schema "large value" does not fit' in old.alert("rules_unsaved")
    old.cluster.stop()

    enqueue(source, orders, 1)
    new_relay(slow, **{"schema.registry.url": registry}).add(source, keeps_rules=True)
    pass_a_message(source, kafka, healthy)
    assert numbers(kafka, orders) == []
