"""outbox.keep_rules_in(): a new relay behaves like the old one, and two relays share their rules and pauses."""

import json

import pytest
from harness import wait_until
from harness.fixed_registry import remembering_registry
from harness.relay import confirm_withdrawal
from harness.source import Source
from psycopg import errors

from .numbered import enqueue, numbers, pass_a_message

SCHEMA = json.dumps({"type": "record", "name": "Order", "fields": [{"name": "n", "type": "int"}]})
SHOWN = """SELECT (SELECT jsonb_agg(to_jsonb(t) - '{parked, paused_since, next_attempt_at, last_error}'::text[] ORDER BY topic)
                   FROM outbox.topics t),
                  (SELECT jsonb_agg(to_jsonb(s) - 'set_at' ORDER BY topic, part) FROM outbox.schemas s),
                  (SELECT jsonb_agg(r ORDER BY code) FROM outbox.alert_rules r),
                  (SELECT array_agg(DISTINCT topic || "group") FROM outbox.consumer_groups)"""
ATTEMPTS = "SELECT jsonb_object_agg(topic, attempts) FROM outbox.topics WHERE rule IS NOT NULL"
PAUSES = "SELECT ARRAY(SELECT DISTINCT pause FROM outbox.topics WHERE pause IS NOT NULL ORDER BY 1)"


def saved_rules(source):
    return source.value("SELECT (SELECT convert_from(document, 'UTF8')::jsonb -> 'rules' FROM outbox._saved_rules)")


def save_by_hand(source, change):
    """Writes a revision as the owner of the source can. `change` is an expression of `old`."""
    source.sql(f"""UPDATE outbox._saved_rules SET stamp = md5(stamp), document = (
        SELECT convert_to(jsonb_insert({change}, '{{history, 0}}', to_jsonb(md5(stamp)))::text, 'UTF8')
        FROM CAST(convert_from(document, 'UTF8') AS jsonb) AS old)""")


def add_east(kafka):
    return f"CREATE SERVER east FOREIGN DATA WRAPPER outbox_kafka OPTIONS (\"bootstrap.servers\" '{kafka.bootstrap}')"


def cut_off(relay, source):
    relay.add(source, conninfo=f"{source.conninfo} user=nobody").wait_source("code = 'source_unreachable'", source)


def test_a_new_relay_has_the_rules_of_the_lost_one_and_asks_no_registry(source, new_relay, kafka, orders, unique):
    encoded = kafka.create_topic(f"{unique}.encoded", 12)
    keys = "SELECT count(outbox.enqueue(%s, '{\"n\": 1}', n)) FROM generate_series(1, 20) n"
    with remembering_registry(7) as registry:
        old = new_relay(**{"schema.registry.url": registry}).add(source, keeps_rules=True)
        old.call("set_schema(%s, %s)", encoded, SCHEMA)
    old.call("set_record_format(%s, 'consistent_random', 'ce_id', '{\"__TypeId__\": \"Bestellung ä\"}')", encoded)
    old.call("set_topic('other.*', 3, '1.5 s', '1 day', 'block_key', create_with => '{\"retention.ms\": null}', keep_payload => false)")
    old.call("set_alert('pending_age', after => '10 years'), outbox.watch_group(%s, 'a group')", orders)
    old.call("pause_topic(%s)", orders)
    assert old.warnings == []
    enqueue(source, orders, 1, 50)
    source.sql(keys, [encoded])
    source.wait_backlog("waiting = 50")
    shown = old.wait_saved().sql(SHOWN)
    old.throw_away()

    source.sql(keys, [encoded])
    new = new_relay(**{"schema.registry.url": registry}).add(source, keeps_rules=True)
    source.wait_backlog("waiting = 50")
    assert new.wait_parked(50).wait_saved().sql(SHOWN) == shown
    records = [(r.key, r.partition, r.value, r.header("__TypeId__"), bool(r.header("ce_id"))) for r in kafka.read_all(encoded)]
    assert (len(records), len(set(records)), records[0][2]) == (40, 20, b"\0\0\0\0\7\2")
    assert numbers(kafka, orders) == []
    new.call("resume_topic(%s)", orders)
    source.wait_empty()
    assert numbers(kafka, orders) == list(range(1, 51))


def test_a_pause_that_the_waiting_relay_shows_as_saved_holds_for_the_one_that_fetches(source, new_relay, kafka, orders, healthy):
    fetching = new_relay().add(source, keeps_rules=True).wait_source("state = 'running'")
    waiting = new_relay().add(source, keeps_rules=True).wait_source("state = 'waiting'")
    with waiting.cluster.connect() as session:
        session.execute("SELECT outbox.pause_topic(%s)", [orders])
        assert session.execute("SELECT rules_saved FROM outbox.sources").fetchone() == (False,)
    waiting.wait_saved()
    enqueue(source, orders, 1, 3)
    pass_a_message(source, kafka, healthy)
    assert numbers(kafka, orders) == []
    fetching.call("resume_topic(%s)", orders)
    source.wait_empty()
    wait_until(lambda: waiting.value(PAUSES) == [])


@pytest.mark.release
def test_at_its_first_look_a_relay_keeps_its_rules_warns_and_adds_the_rest(source, new_relay):
    saved = "SELECT outbox.set_topic('a', 1), outbox.set_topic('b', 2), outbox.pause_topic('incident'), outbox.pause()"
    new_relay().add(source, keeps_rules=True, rules=saved).wait_saved().throw_away()
    new = new_relay().add(source, keeps_rules=True, rules="SELECT outbox.set_topic('a', 5), outbox.set_topic('c', 3)").wait_saved()
    assert (new.value(ATTEMPTS), new.value(PAUSES)) == ({"a": 5, "b": 2, "c": 3}, ["incident"])
    new.wait("SELECT every(code = 'paused') FROM outbox.workers WHERE worker IS NOT NULL")
    assert saved_rules(source)["topic rule"]["a"] == {"attempts": 5}
    assert new.cluster.log.count("replaces the saved one") == new.cluster.log.count('topic rule "a" of this relay replaces') == 1


@pytest.mark.release
def test_the_loser_of_a_race_warns_and_keeps_its_pauses_and_other_changes(source, new_relay):
    before = "SELECT outbox.set_topic('both', 1), outbox.set_topic('gone', 1), outbox.pause_topic('again'), outbox.pause_topic('over')"
    winner = new_relay().add(source, keeps_rules=True, rules=before).wait_saved()
    loser = new_relay().add(source, keeps_rules=True).wait_saved()
    cut_off(loser, source)
    winner.call("set_topic('both', 2), outbox.reset_topic('gone'), outbox.resume_topic('again'), outbox.resume_topic('over')")
    winner.wait_saved()
    loser.call("set_topic('both', 3), outbox.set_topic('own', 4), outbox.pause_topic('again'), outbox.pause_topic('new')")
    loser.call("set_alert('rules_unsaved', after => '0'), outbox.set_alert('source_away', false)")
    assert "nobody" in loser.alert("rules_unsaved")
    loser.call("pause_topic('new')")
    assert loser.warnings == ["this pause cannot be saved now"]
    assert "stops with rules that are not saved" in loser.cluster.restart().log
    loser.add(source).wait_saved().wait_no_alert("rules_unsaved")
    for relay in (loser, winner):
        wait_until(lambda relay=relay: (relay.value(ATTEMPTS), relay.value(PAUSES)) == ({"both": 2, "own": 4}, ["again", "new"]))
    assert 'another relay has changed the topic rule "both" first' in loser.cluster.log


@pytest.mark.release
@pytest.mark.parametrize("is_written_to", [False, True])
def test_after_a_restore_the_rules_of_a_living_relay_win(source, new_relay, is_written_to):
    living = new_relay().add(source, keeps_rules=True, rules="SELECT outbox.set_topic('t', 1), outbox.set_topic('gone', 1)").wait_saved()
    source.sql("CREATE TABLE backup AS TABLE outbox._saved_rules")
    living.call("set_topic('t', 2), outbox.pause_topic('incident'), outbox.reset_topic('gone')")
    cut_off(living.wait_saved(), source)
    source.sql("TRUNCATE outbox._saved_rules; INSERT INTO outbox._saved_rules TABLE backup")
    if is_written_to:  # The source has the number of the living relay's revision again, with other rules.
        new_relay().add(source, keeps_rules=True, rules="SELECT outbox.set_topic('new', 3)").wait_saved().throw_away()
    living.add(source)
    wait_until(lambda: "pause" in saved_rules(source))
    assert living.value(ATTEMPTS) == ({"t": 2, "gone": 1, "new": 3} if is_written_to else {"t": 2})


@pytest.mark.release
def test_a_relay_takes_up_each_saved_rule_when_it_gets_what_the_rule_needs(source, new_relay, kafka, orders, healthy, unique):
    other, eastern = Source(source.cluster, "other"), kafka.create_topic(f"{unique}.east", 1)
    with remembering_registry(1) as registry:
        old = new_relay(**{"schema.registry.url": registry}).add(source, keeps_rules=True)
        old.call("set_schema(%s, '\"int\"')", orders)
    old.sql(f"{add_east(kafka)}; SELECT outbox.set_topic('{eastern}', server => 'east')")
    saved = old.wait_saved() and saved_rules(source)
    old.throw_away()
    enqueue(source, eastern, 1)
    other.sql("SELECT outbox.enqueue(%s, '1')", [orders])

    new = new_relay(**{"schema.registry.url": f"{registry}/another"}).add(source, keeps_rules=True).add(other)
    for one in (source, other):
        pass_a_message(one, kafka, healthy)
    assert (kafka.read_all(orders), numbers(kafka, eastern), new.wait_saved() and saved_rules(source)) == ([], [], saved)
    assert 'no Kafka server "east"' in new.alert("rules_missing")
    new.sql(add_east(kafka))
    source.wait_empty()
    new.wait("SELECT bool_or(text ~ 'its id is of the Schema Registry') FROM outbox.alerts WHERE ended_at IS NULL")
    new.sql(f"ALTER SERVER kafka OPTIONS (SET \"schema.registry.url\" '{registry}/')")
    other.wait_empty()
    assert [record.value for record in kafka.read_all(orders)] == [b"\0\0\0\0\1\2"]
    assert new.wait_no_alert("rules_missing").value("SELECT count(*) FROM outbox.alerts WHERE code = 'relay_full'") == 0

    cut_off(new, source)  # Once they are loaded, the rules serve while their source is away.
    enqueue(other, healthy, 2)
    new.add(other)
    other.wait_empty()


@pytest.mark.release
def test_after_a_rollback_only_the_topics_of_an_unusable_rule_wait_until_it_is_reset(source, new_relay, kafka, orders, healthy, unique):
    running = new_relay().add(source, keeps_rules=True, rules=f"SELECT outbox.set_topic('{healthy}', 3)").wait_source("state = 'running'")
    rules = f"{add_east(kafka)}; SELECT outbox.set_topic('{unique}.*', server => 'east')"
    new_relay().add(source, keeps_rules=True, rules=rules).wait_saved().throw_away()
    enqueue(source, orders, 1, 20)
    pass_a_message(source, kafka, healthy)  # Its own rule hides that of the prefix.
    assert f"outbox.reset_topic('{unique}.*')" in running.alert("rules_missing")
    running.call("set_topic(%s, attempts => 5), outbox.pause_topic('t')", f"{unique}.*")
    assert running.wait_saved() and saved_rules(source)["topic rule"][f"{unique}.*"] == {"attempts": 5, "server": "east"}
    pass_a_message(source, kafka, healthy)
    assert numbers(kafka, orders) == []
    assert "does not fetch" not in running.cluster.log.split("outbox fetches from", 1)[1]

    running.call("reset_topic(%s)", f"{unique}.*")
    source.wait_empty()
    assert numbers(kafka, orders) == list(range(1, 21))
    assert running.wait_saved().wait_no_alert("rules_missing") and list(saved_rules(source)["topic rule"]) == [healthy]


@pytest.mark.release
def test_a_topic_whose_server_the_relay_lacks_is_neither_read_nor_sent_again_on_another_one(source, new_relay, kafka, orders):
    relay = new_relay().add(source, keeps_rules=True, rules=f"SELECT outbox.pause_topic('{orders}')", may_read=[orders])
    source.sql("SELECT outbox.subscribe_inbox('s', %s)", [orders])
    enqueue(source, orders, 1)
    relay.wait_parked(1).call("withdraw_all(%s, 'why')", orders)
    rules = f"{add_east(kafka)}; SELECT outbox.set_topic('{orders}', server => 'east')"
    new_relay().add(source, keeps_rules=True, rules=rules).wait_saved().throw_away()
    source.wait_backlog("code = 'awaits_rules'")
    for call in ("resend(message_id) FROM outbox.dead_letters", f"resend_all('{orders}')", f"replay('{orders}', NULL, NULL)"):
        with pytest.raises(errors.ObjectNotInPrerequisiteState, match="cannot use a saved rule"):
            relay.call(call)
    relay.sql(add_east(kafka))
    source.wait_backlog("code IS NULL")


@pytest.mark.release
def test_each_kind_of_rule_is_checked_as_its_call_would_and_the_advised_call_removes_it(source, new_relay):
    relay = new_relay().add(source, keeps_rules=True).wait_saved()
    rules = {
        "topic rule": {"t": {"attempts": 0}, "moved": {"attempts": 2, "server": "east"}},
        "record format": {"t": {"partitioner": "mine"}},
        "alert rule": {"pending_age": {"threshold": 1}, "of_a_later_version": {"enabled": False}},
        "schema": {"t value": {"topic": "t", "part": "value", "type": "", "subject": "s", "id": 1, "registry": "r"}},
    }
    save_by_hand(source, f"old || '{json.dumps({'rules': rules, 'schemas': {'1': {'type': 'AVRO', 'schema': '{'}}})}'")
    relay.wait("SELECT count(*) = 6 FROM outbox._unusable_rules").call("set_topic('moved', server => 'kafka')")
    relay.wait("SELECT count(*) = 5 FROM outbox._unusable_rules")
    reasons = relay.value("SELECT string_agg(reason, ' ') FROM outbox._unusable_rules")
    assert all(words in reasons for words in ["0 attempts", "partitioner cannot be", "cannot set alert", "not a valid Avro schema"])
    for (removal,) in relay.sql("SELECT removal FROM outbox._unusable_rules"):
        relay.sql(f"SELECT {removal}")
    assert relay.wait_saved() and saved_rules(source) == {"topic rule": {"moved": {"attempts": 2}}}


@pytest.mark.release
def test_a_restored_relay_fetches_from_no_source_before_it_has_the_one_with_the_rules(source, new_relay, kafka, orders, healthy):
    other = Source(source.cluster, "other")
    lost = new_relay().add(source, keeps_rules=True).add(other).wait_saved()
    dump = lost.cluster.dump()
    lost.call("pause_topic(%s)", orders)
    lost.wait_saved().call("drop_source('shop'), outbox.drop_source('other')")
    enqueue(other, orders, 1)
    server = lost.cluster
    server.restore(dump, server.createdb("copy"))
    server.sql("SELECT outbox.adopt(), outbox.add_source('other')", dbname="copy")
    wait_until(lambda: server.value("SELECT code = 'awaits_rules' FROM outbox.sources WHERE name = 'other'", dbname="copy"))
    server.sql("SELECT outbox.add_source('shop')", dbname="copy")
    pass_a_message(other, kafka, healthy)
    assert numbers(kafka, orders) == []


@pytest.mark.release
def test_a_relay_fetches_nothing_while_it_cannot_tell_which_topics_the_saved_rules_are_for(source, new_relay):
    relay = new_relay().add(source, keeps_rules=True).wait_saved()
    for more, reason in [
        ({"format": 2}, "a newer version"),
        ({"rules": []}, "no relay has written them"),
        ({"rules": {"operator": {"app": True}}}, "no such rules"),
        ({"rules": {"pause": {"a*b": {"paused_by": "x"}}}}, "illegal prefix"),
        ({"rules": {"topic rule": {"a*b": {}}}}, "illegal prefix"),
    ]:
        save_by_hand(source, f"old || '{json.dumps({'format': 1, 'rules': {}} | more)}'")
        relay.add(source).wait_source(f"code = 'awaits_rules' AND reason ~ '{reason}' AND NOT rules_saved")
    assert relay.value("SELECT count(*) FROM outbox.topics") == 0
    source.sql("DELETE FROM outbox._saved_rules")
    relay.add(source).wait_source("state = 'running' AND rules_saved")
    source.sql("DELETE FROM outbox._saved_rules")  # A relay that is connected saves them again.
    wait_until(lambda: saved_rules(source) == {})


@pytest.mark.release
def test_one_schema_confirms_the_new_address_of_the_registry_for_all_later_relays(source, new_relay):
    with remembering_registry(1) as registry:
        moved = registry.replace("127.0.0.1", "localhost")
        old = new_relay(**{"schema.registry.url": registry}).add(source, keeps_rules=True)
        old.call("set_schema('a', %s), outbox.set_schema('b', '\"int\"')", SCHEMA)
        old.wait_saved().cluster.stop()
        new = new_relay(**{"schema.registry.url": moved}).add(source, keeps_rules=True).wait_saved()
        new.call("set_schema('a', %s)", SCHEMA)
    new.wait("SELECT count(*) = 2 FROM outbox.schemas").wait_saved()
    later = new_relay(**{"schema.registry.url": f"{moved}/other, {moved}/"}).add(source, keeps_rules=True).wait_saved()
    assert later.sql("SELECT topic, id FROM outbox.schemas ORDER BY 1") == [("a", 1), ("b", 2)]


@pytest.mark.release
def test_a_relay_with_another_registry_saves_none_of_its_ids(source, new_relay):
    with remembering_registry(1) as right, remembering_registry(2) as staging:
        old = new_relay(**{"schema.registry.url": right}).add(source, keeps_rules=True)
        old.call("set_schema('a', %s), outbox.set_schema('b', '\"int\"')", SCHEMA)
        saved = old.wait_saved() and saved_rules(source)["schema"]
        own = """SELECT outbox.set_schema('a', '"long"'), outbox.set_schema('c', '"long"'), outbox.pause_topic('t')"""
        new = new_relay(**{"schema.registry.url": staging}).add(source, keeps_rules=True, rules=own)
    wait_until(lambda: "pause" in saved_rules(source))
    assert saved_rules(source)["schema"] == saved
    assert new.sql("SELECT name FROM outbox._unusable_rules ORDER BY 1") == [("a value",), ("b value",)]
    assert new.value("SELECT rules_saved FROM outbox.sources") is False


@pytest.mark.release
def test_messages_go_on_while_the_source_cannot_store_the_rules(source, new_relay, kafka, healthy):
    relay = new_relay().add(source, keeps_rules=True, rules="SELECT outbox.set_alert('rules_unsaved', after => '0')").wait_saved()
    source.sql("ALTER TABLE outbox._saved_rules ADD CONSTRAINT is_full CHECK (false) NOT VALID")
    relay.call("pause_topic('t')")
    wait_until(lambda: "is_full" in relay.alert("rules_unsaved"))
    for call, what in [("pause_topic('u')", "pause"), ("set_topic('u', keep_payload => false)", "change"), ("reset_topic('u')", "change")]:
        relay.call(call)
        assert relay.warnings == [f"this {what} may not be saved"]
    pass_a_message(source, kafka, healthy)
    source.sql("ALTER TABLE outbox._saved_rules DROP CONSTRAINT is_full")
    relay.wait_saved().wait_no_alert("rules_unsaved")


@pytest.mark.release
def test_a_resume_is_saved_only_when_every_source_has_noted_the_withdrawals(source, new_relay, kafka, orders):
    other = Source(source.cluster, "other")
    relay = (
        new_relay({"outbox.source_timeout": "10s"}).add(source, keeps_rules=True, rules=f"SELECT outbox.pause_topic('{orders}')").add(other)
    )
    enqueue(other, orders, 1, 5)
    relay.wait_parked(5)
    with other.connect("owner") as blocker:
        blocker.execute("SELECT FROM outbox._outgoing FOR UPDATE")
        assert relay.call("withdraw_all(%s, 'bad deploy')", orders) == 5
        confirm_withdrawal(relay, orders)
        relay.call("resume_topic(%s), outbox.pause_topic('another')", orders)
        wait_until(lambda: "another" in saved_rules(source)["pause"])
        assert orders in saved_rules(source)["pause"]
        assert relay.value("SELECT bool_and(rules_saved) FROM outbox.sources") is False
    relay.wait_saved()
    assert other.value("SELECT dead FROM outbox.backlog") == 5


def test_withdrawals_are_noted_while_kafka_is_away_and_behind_parked_messages_of_their_key(source, new_relay, embedded):
    embedded.create_topic("t", 1)
    relay = new_relay(broker=embedded).add(source, keeps_rules=True, rules="SELECT outbox.pause_topic('t')")
    source.sql("SELECT outbox.enqueue('t', n, 'key') FROM generate_series(1, 2) n")
    second = relay.wait_parked(2).value("SELECT message_id FROM outbox.messages WHERE payload = '2'")
    relay.call("withdraw(%s, 'why'), outbox.discard(%s, 'why')", second, second)
    source.wait_backlog("(waiting, dead) = (1, 0)")
    relay.call("pause()")
    source.sql("SELECT outbox.enqueue(topic, 'x') FROM unnest('{u, t}'::text[]) topic")
    relay.wait_source("pending = 3")
    assert relay.call("withdraw_all('t', 'why')") == 2
    source.wait_backlog("(waiting, dead) = (1, 2)")


def test_only_a_superuser_chooses_the_source_and_what_needs_the_disk_is_warned_of(source, new_relay):
    relay = new_relay()
    relay.sql("CREATE ROLE watcher LOGIN IN ROLE pg_monitor; GRANT EXECUTE ON FUNCTION outbox.keep_rules_in TO watcher")
    with pytest.raises(errors.UndefinedObject, match="This database has no source") as refused:
        relay.call("keep_rules_in('host=db password=secret')")
    assert "secret" not in str(refused.value)
    relay.add(source).call("subscribe_inbox('before', 't')")
    assert (relay.warnings, relay.value("SELECT rules_saved FROM outbox.sources")) == ([], None)
    with pytest.raises(errors.InsufficientPrivilege, match="where the rules are kept"):
        relay.sql("SELECT outbox.keep_rules_in('shop')", user="watcher")
    for call, what in [
        ("keep_rules_in('shop')", "subscriptions"),
        ("subscribe_inbox('s', 't')", "subscriptions"),
        ("expect_ack('t', 'c')", "expected answers"),
    ]:
        relay.call(call)
        assert f"{what} are not saved with the rules of this relay" in relay.warnings
    assert relay.wait_saved().value("SELECT rules_saved FROM outbox.sources", user="watcher") is True

    relay.call("keep_rules_in(NULL), outbox.pause_topic('t')")
    assert (relay.warnings, relay.value("SELECT rules_saved FROM outbox.sources")) == (["this pause does not stop another relay"], None)
    relay.call("keep_rules_in('shop')")
    relay.wait_saved().call("drop_source('shop')")
    assert (relay.warnings, relay.value(PAUSES)) == (["the rules of this relay are no longer saved"], ["t"])
