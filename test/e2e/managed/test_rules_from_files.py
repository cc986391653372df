"""A restart of outbox-relay applies what has changed in its files, and keeps what operators have set."""

import pytest
from harness.fixed_registry import remembering_registry
from harness.relay import wrong_address
from harness.relay_command import Machine

from .test_saved_rules import add_east, saved_rules

HEADERS = """SELECT outbox.set_record_format('t', headers => '{"team": "a"}')"""
REVISION = "SELECT convert_from(document, 'UTF8')::jsonb -> 'revision' FROM outbox._saved_rules"


@pytest.fixture
def start(source, new_relay):
    """Starts a relay as outbox-relay does with this file. Earlier relays keep running."""

    def start(file, **options):
        relay = new_relay(**options)
        relay.add(source, rules=f"{file}; SELECT outbox.keep_rules_in('shop'); SELECT outbox._take_rules_for_files()")
        return relay.wait_saved()

    return start


def options(source, kind, name="t"):
    rule = saved_rules(source).get(kind, {}).get(name)
    return rule and {option: value for option, value in rule.items() if value is not None}


@pytest.mark.release
@pytest.mark.xdist_group("console")
@pytest.mark.long
def test_no_key_moves_when_the_command_restarts_after_an_operator_has_set_the_partitioner(source, kafka, unique, closing):
    machine, topic = closing(Machine(kafka)), kafka.create_topic(unique, 12)
    file = machine.file(HEADERS.replace("'t'", f"'{topic}'"))
    for is_first in (True, False):
        relay = machine.start(source, file).wait_ready()
        if is_first:
            machine.sql(f"SELECT outbox.set_record_format('{topic}', 'consistent_random')")
            machine.wait("SELECT rules_saved FROM outbox.sources")
        source.sql("SELECT count(outbox.enqueue(%s, 'x', n)) FROM generate_series(1, 100) n", [topic])
        source.wait_empty()
        relay.stop()
    assert len({(record.key, record.partition) for record in kafka.read_all(topic)}) == 100


@pytest.mark.release
@pytest.mark.parametrize("mistake", ["kafka", "topics"])
def test_a_wrong_deploy_changes_no_rule_until_it_is_right(source, new_relay, kafka, orders, mistake):
    source.sql("SELECT outbox.subscribe_inbox('s', %s)", [orders])
    right = new_relay().add(source, keeps_rules=True, may_read=[orders]).wait_source("state = 'running'").wait_saved()
    file = f"{add_east(kafka)}; SELECT outbox.set_topic('t', server => 'east'), outbox.keep_rules_in('shop')"
    wrong = new_relay(broker=wrong_address() if mistake == "kafka" else kafka)
    wrong.add(source, rules=f"{file}; SELECT outbox._take_rules_for_files()", may_read=[orders] * (mistake != "topics"))
    wrong.wait_source(f"code = 'lacks_{mistake}'")
    right.call("set_topic('other', 3)")
    wrong.wait("SELECT count(*) = 1 FROM outbox._topic WHERE pattern = 'other'").call("set_topic('t', 5)")
    assert (wrong.warnings, options(source, "topic rule")) == (["this change may not be saved"], None)

    wrong.call("configure_kafka(%s), outbox.allow_reading('shop', %s)", f"bootstrap.servers={kafka.bootstrap}", [orders])
    wrong.wait_saved()
    assert options(source, "topic rule") == {"server": "east", "attempts": 5}


@pytest.mark.release
def test_a_pause_is_saved_although_the_relay_is_not_ready(source, new_relay):
    new_relay().add(source, keeps_rules=True).wait_source("state = 'running'").wait_saved()
    wrong = new_relay(broker=wrong_address())
    wrong.add(source, rules=f"{HEADERS}, outbox.keep_rules_in('shop'); SELECT outbox._take_rules_for_files()")
    wrong.wait("SELECT is_failing FROM outbox._rule_keeping").call("pause_topic('p')")
    assert wrong.wait_saved() and "p" in saved_rules(source)["pause"]


@pytest.mark.release
def test_a_schema_of_a_file_that_could_not_be_saved_is_there_again_at_the_next_start(source, start, new_relay):
    file = """SELECT outbox.set_schema('own', '"long"'), outbox.pause_topic('t'), outbox.keep_rules_in('shop')"""
    with remembering_registry(1) as first, remembering_registry(2) as second:
        start("""SELECT outbox.set_schema('a', '"int"')""", **{"schema.registry.url": first}).cluster.stop()
        for _ in range(2):
            relay = new_relay(**{"schema.registry.url": second}).add(source, rules=f"{file}; SELECT outbox._take_rules_for_files()")
            relay.wait_source("state = 'running'")
            assert relay.sql("SELECT topic FROM outbox._topic_schema") == [("own",)]
            relay.cluster.stop()


@pytest.mark.release
def test_what_an_operator_has_set_or_reset_outlasts_the_same_file_for_each_kind_of_rule(source, start):
    file = f"""{HEADERS}, outbox.set_topic('t', 3, strict => true), outbox.set_topic('gone', 1), outbox.set_alert('pending_age', true),
               outbox.set_schema('t', '"int"'), outbox.watch_group('t', 'g'), outbox.pause_topic('p')"""
    with remembering_registry(1) as registry:
        first = start(file, **{"schema.registry.url": registry})
        first.sql("""SELECT outbox.set_record_format('t', 'fnv1a_random'), outbox.set_topic('t', 4, '1 s'), outbox.reset_topic('gone'),
                            outbox.set_alert('pending_age', after => '1 h'), outbox.set_schema('t', '"long"'),
                            outbox.unwatch_group('t', 'g'), outbox.resume_topic('p')""")
        before = first.wait_saved() and saved_rules(source)
        first.throw_away()
        second = start(file, **{"schema.registry.url": registry})
    after = saved_rules(source)
    assert (list(after.pop("pause")), after) == (["p"], before)
    assert second.sql("SELECT attempts, partitioner FROM outbox.topics WHERE rule IS NOT NULL") == [(4, "fnv1a_random")]
    assert "replaces the saved one" not in second.cluster.log


@pytest.mark.release
def test_a_changed_file_and_its_rollback_change_only_their_own_options(source, start):
    old_file = f"{HEADERS}, outbox.set_topic('t', 3, '2 s', strict => true)"
    new_file = f"{HEADERS}, outbox.set_record_format('t', 'fnv1a_random', 'ce_id'), outbox.set_topic('t', 5), outbox.set_topic('new', 1)"
    old = start(old_file)
    old.call("set_record_format('t', 'fnv1a_random'), outbox.set_topic('t', backoff => '1 s')")
    old.wait_saved()
    new = start(new_file)
    assert options(source, "topic rule") == {"attempts": 5, "backoff": "00:00:01"}
    old.call("pause_topic('p')")  # The relay with the old file saves, too.
    old.wait_saved()
    assert options(source, "record format") == {"headers": {"team": "a"}, "partitioner": "fnv1a_random", "id_header": "ce_id"}
    new.throw_away()

    start(old_file).throw_away()
    assert options(source, "record format") == {"headers": {"team": "a"}, "partitioner": "fnv1a_random"}
    assert options(source, "topic rule") == {"attempts": 3, "backoff": "00:00:02", "strict": True}
    old.call("reset_topic('new')")  # A rule that has left the file stays until then, and returns with the file.
    old.wait_saved()
    start(new_file)
    assert options(source, "topic rule", "new") == {"attempts": 1}
