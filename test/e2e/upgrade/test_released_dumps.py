"""The database and the dump of each release open whole: each role does its work, and all that sample.py has stored goes on to Kafka.

Nothing is compiled for this. A database of a release is its own script with its dump.
"""

import json
import re

import psycopg
import pytest
from harness import install_outbox, released, wait_until
from harness.registry import framed
from harness.source import WITHOUT_LIBRARY, Source

from upgrade import sample
from upgrade.updating import VERSION, update_source, wait_updated, with_present_library

# What a dump holds must not expire for its age.
KEEP_ALL = {"outbox.retention": -1, "outbox.dedup_retention": 2_000_000_000, "outbox.inbox_retention": 2_000_000_000}
# The triggers of a release call the library, which refuses old SQL. The rows of its dump have passed them once.
DISABLE_TRIGGERS = """
CREATE TEMP TABLE triggers AS SELECT oid, tgenabled AS state FROM pg_trigger UNION ALL SELECT oid, evtenabled FROM pg_event_trigger;
UPDATE pg_trigger SET tgenabled = 'D';
UPDATE pg_event_trigger SET evtenabled = 'D';
"""
ENABLE_TRIGGERS = """
UPDATE pg_trigger SET tgenabled = state FROM triggers WHERE triggers.oid = pg_trigger.oid;
UPDATE pg_event_trigger SET evtenabled = state FROM triggers WHERE triggers.oid = pg_event_trigger.oid;
"""
RIGHTS = """
SELECT oid::regprocedure::text FROM pg_proc
WHERE pronamespace = 'outbox'::regnamespace AND has_function_privilege(%(role)s, oid, 'EXECUTE')
UNION ALL
SELECT format('%%s ON %%s', privilege, relname) FROM pg_class, unnest('{SELECT, INSERT, UPDATE}'::text[]) AS privilege
WHERE relnamespace = 'outbox'::regnamespace AND relkind IN ('r', 'p', 'v') AND has_any_column_privilege(%(role)s, oid, privilege)"""
READABLE_VIEWS = """
SELECT oid::regclass::text FROM pg_class
WHERE relnamespace = 'outbox'::regnamespace AND relkind = 'v' AND relname !~ '^_' AND has_table_privilege(%s, oid, 'SELECT')"""
RULES = "SELECT rule, attempts FROM outbox.topics WHERE topic = rule AND rule IN ('dead', 'miss*', 'patient') ORDER BY rule"


def dump_of(version, name, kafka):
    """Its times are moved back by four years, so that its leases and back-offs have ended on whichever day the test runs."""
    sample.fill_topics(kafka, version)
    dump = (released.dumps(version) / name).read_text().replace(sample.BROKER, kafka.bootstrap)
    return re.sub(r"\b\d{4}(?=-\d\d-\d\d [\d:]{8}\.\d+\+00)", lambda year: str(int(year[0]) - 4), dump)


def private_functions(rights):
    return {right for right in rights if right.startswith("outbox._")}


@pytest.mark.parametrize("version", released.to_open(released.COMMITS))
def test_the_dump_of_a_release_is_restored_into_the_present_version(version, make_cluster, embedded):
    cluster = make_cluster(KEEP_ALL)
    cluster.sql(sample.ROLES)
    cluster.restore(dump_of(version, "extension.sql", embedded), "postgres")
    assert cluster.value(VERSION) != version
    opened = OpenedExtension(version, cluster, cluster, embedded)
    opened.goes_on()
    for role in ("app", "billing", "ops", "pg_monitor"):
        views = [view for (view,) in cluster.sql(READABLE_VIEWS, [role])]
        cluster.psql(f"SET ROLE {role};" + "".join(f"SELECT * FROM {view} LIMIT 0;" for view in views))
    for its, present in opened.rights_beside_those_of_new_roles():
        assert its - private_functions(its) - present == set()


@pytest.mark.parametrize("version", released.to_open(released.COMMITS))
def test_the_database_of_a_release_is_updated(version, cluster_with_script, embedded):
    cluster = cluster_with_script(version, KEEP_ALL | WITHOUT_LIBRARY)
    cluster.sql(f"{sample.ROLES} CREATE EXTENSION outbox VERSION '{version}'")
    cluster.restore(DISABLE_TRIGGERS + dump_of(version, "extension.sql", embedded) + ENABLE_TRIGGERS, "postgres")
    with_present_library(cluster, shared_preload_libraries="outbox", **{"outbox.auto_update": "on"})
    wait_updated(version, cluster)
    opened = OpenedExtension(version, cluster, cluster, embedded)
    opened.goes_on()
    for its, present in opened.rights_beside_those_of_new_roles():
        assert its == present


@pytest.mark.parametrize("version", released.to_open(released.since("0.3")))
def test_the_dump_of_a_source_is_restored_and_gets_the_present_script(version, make_cluster, cluster, embedded):
    source = RestoredSource(make_cluster(WITHOUT_LIBRARY), dump_of(version, "source.sql", embedded))
    update_source(source)
    install_outbox(cluster, embedded)
    opened = OpenedSource(version, source, cluster, embedded)
    opened.goes_on()
    for its, present in opened.rights_beside_those_of_new_roles():
        assert its == present


class RestoredSource(Source):
    def __init__(self, cluster, dump):
        self.cluster, self.dbname = cluster, "shop"
        cluster.psql(f"{sample.ROLES} CREATE DATABASE shop OWNER owner")
        cluster.restore(dump, self.dbname)


class Opened(sample.Sample):
    """What goes on alike with the extension and at a source."""

    def values(self, topic, count):
        """Waits for so many records. Then the caller's comparison also shows one that should not have come before them."""
        return [record.value.decode() for record in self.kafka.consume(topic, until=count)]

    def rules(self):
        return [("dead", 1), ("miss*", 1000), *[("patient", None)] * self.has("1.1")]

    def rights_of(self, role):
        return {right for (right,) in self.sql(RIGHTS, {"role": role})}

    def rights_beside_those_of_new_roles(self):
        for kind, role in self.roles_by_kind().items():
            self.sql(f"CREATE ROLE new_{kind}", user="postgres")
            self.sql(f"SELECT outbox.grant_{kind}('new_{kind}')")
            yield self.rights_of(role), self.rights_of(f"new_{kind}")

    def orders_go_on(self):
        """The message that was published before the dump is not sent again."""
        self.enqueue("orders", "new")
        assert self.values("orders", 2) == ["pending", "new"]

    def the_failed_messages_arrive(self):
        """One that the dead letter has held back comes after it."""
        dead = ["dead", *["parked"] * self.has("1.1")]
        assert (self.values("missing", 1), self.values("dead", len(dead))) == (["parked"], dead)

    def keys_are_remembered(self):
        assert not self.value("SELECT outbox.consume_once('mail', 'seen')", user="app")
        scheduled = self.value(sample.SCHEDULE, user="app")
        assert self.sql("SELECT message_id FROM outbox.scheduled_messages") == [(scheduled,)]
        assert self.value("SELECT outbox.reschedule(%s, now())", [scheduled], user="app")
        record = self.kafka.consume("orders", until=3)[-1]
        assert (record.id, record.key, record.value, record.header("h")) == (str(scheduled), b"k", b"scheduled", b"v")

    def an_answer_is_still_expected(self):
        assert self.sql("SELECT topic, consumer FROM outbox.expected_acks", user="ops") == [("orders", "payment")]
        assert self.value("SELECT outbox.ack(message_id, 'payment') FROM sent", user="app")

    def captures_go_on(self):
        self.sql("INSERT INTO shop.customers VALUES (-1, 'Bo', 'secret'), (1, 'Ann', 'secret')", user="app")
        assert [*map(json.loads, self.values("customers", 1))] == [{"id": 1, "name": "Ann"}]
        if self.has("0.4"):
            self.sql("INSERT INTO shop.users VALUES (1, 'secret')", user="app")
            assert [*map(json.loads, self.values("shop.users", 1))] == [{"id": 1}]

    def the_topic_is_still_paused_and_keeps_its_format(self, operator):
        self.enqueue("paused", "x")
        self.wait("SELECT count(*) FROM outbox.parked_messages WHERE topic = 'paused'", self.publisher)
        self.publisher.sql("SELECT outbox.resume_topic('paused')", user=operator)
        assert self.kafka.consume("paused", until=1)[0].header("team") == "é".encode()

    def the_batch_the_filter_and_the_ids_go_on(self):
        """The lease of the batch has run out. Only a hash of its content tells the repeat of a1 from c1, which has the id of a2."""

        def call(query, *params):
            return self.sql(query, params or None, user="billing")

        def work():
            if batch := dict(call("SELECT payload, lease FROM outbox.receive_batch('busy')")):
                call("SELECT outbox.complete_batch(%s::text[])", [*batch.values()])
            done.extend(batch)
            return len(done) >= 3

        call("SELECT outbox.subscribe_inbox('busy', 'busy')")  # This must keep the filter, and what set_subscription() has set.
        sample.add_typed_records(self.kafka, [sample.BUSY[0], ("c1", "2", "paid"), ("x2", "4", "placed"), ("a3", "5", "paid")])
        done = []
        wait_until(work, 60, lambda: self.sql("TABLE outbox.subscriptions"))
        assert done == ["a1", "a2", "a3"]
        assert call("SELECT attempts, filtered, deduplicated FROM outbox.subscriptions WHERE name = 'busy'") == [(7, 2, 1)]
        dead = "SELECT payload, error_code FROM outbox.dead_records WHERE subscription = 'busy' ORDER BY payload"
        assert call(dead) == [("b1", "OX008"), ("c1", "OX008")]
        assert call("SELECT outbox.discard_records('busy', 'seen')") == [(2,)]

    def the_inbox_goes_on(self):
        def call(query, *params):
            return self.sql(query, params or None, user="billing")

        def work():
            for payload, lease in call("SELECT payload, lease FROM outbox.receive('work', 10)"):
                call("SELECT outbox.complete(%s)", lease)
                done.append(payload)
            return len(done) >= 4

        assert call("SELECT attempts, inbox_limit FROM outbox.subscriptions WHERE name = 'work'") == [(7, 500)]
        call("SELECT outbox.complete(lease) FROM worker")
        assert call("SELECT payload, state FROM outbox.inbox ORDER BY payload") == [("a1", "dead"), ("a2", "held"), ("c1", "waiting")]
        assert call("SELECT outbox.resend_records('work')") == [(1,)]
        sample.add_records(self.kafka, "work", "a3")
        done = []
        wait_until(work, 60, lambda: self.sql("TABLE outbox.subscriptions"))
        assert sorted(done, key=lambda word: word[0]) == ["a1", "a2", "a3", "c1"]


class OpenedExtension(Opened):
    def roles_by_kind(self):
        return {"producer": "app", "operator": "ops"} | ({"subscriber": "billing"} if self.has("0.3") else {})

    def goes_on(self):
        self.all_is_there()
        assert self.value("SELECT outbox.adopt()", user="ops") == 1
        self.sql("SELECT outbox.resume()", user="ops")
        self.orders_go_on()
        self.failures_go_on()
        if self.has("0.2"):
            self.keys_are_remembered()
            self.an_answer_is_still_expected()
            self.the_subscription_goes_on()
        if self.has("0.3"):
            self.grants_by_hand_still_hold()
            self.the_schema_still_encodes()
            self.captures_go_on()
        if self.has("0.4"):
            sample.add_records(self.kafka, "prices", '{"id":2,"cents":20}')
            self.wait("SELECT array_agg(cents ORDER BY id) = '{10, 20}' FROM prices")
        if self.has("0.7"):
            self.the_topic_is_still_paused_and_keeps_its_format("ops")
        if self.has("1.1"):
            self.the_batch_the_filter_and_the_ids_go_on()
        if self.has("0.8"):
            self.the_inbox_goes_on()

    def all_is_there(self):
        """The payload of each message is its state."""
        states = ["dead", "parked", *["parked"] * self.has("1.1"), "pending", "published", *["scheduled"] * self.has("0.2")]
        assert self.sql("SELECT payload, state FROM outbox.messages ORDER BY payload", user="ops") == [(state, state) for state in states]
        assert self.sql(RULES, user="ops") == self.rules()
        assert self.sql("SELECT segment FROM outbox.segments ORDER BY segment", user="monitor") == [(1,), (2,)]

    def failures_go_on(self):
        self.sql("UPDATE outbox.parked_messages SET next_attempt_at = now() WHERE topic = 'missing'", user="ops")
        assert self.value("SELECT held_back FROM outbox.dead_letters", user="ops") == self.has("1.1")
        assert self.value("SELECT outbox.resend_all('dead')", user="ops") == 1
        self.the_failed_messages_arrive()

    def the_subscription_goes_on(self):
        sample.add_records(self.kafka, "paid", "c1")
        self.wait("SELECT count(*) FROM shipped WHERE payload = 'c1'")
        self.sql("TRUNCATE refused")
        self.sql("SELECT outbox.resend_record(record_id) FROM outbox.dead_records WHERE subscription = 'shipping'", user=self.subscriber)
        self.wait("SELECT count(*) FROM shipped WHERE payload = 'x1'")
        assert self.sql("SELECT payload, role FROM shipped ORDER BY n") == [(word, self.subscriber) for word in ("a1", "b1", "c1", "x1")]

    def grants_by_hand_still_hold(self):
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            self.sql("SELECT outbox.enqueue('orders', 'x')", user="by_hand")
        for role in ("by_hand", "everything"):
            later = self.value("SELECT outbox.enqueue('orders', 'cancelled', publish_at => 'infinity')", user="app")
            assert self.value("SELECT outbox.cancel(%s)", [later], user=role)
            self.sql("SELECT outbox.set_topic(%s, attempts => 2)", [role], user=role)
        # No private function stays open that no kind of role needs.
        self.sql("CREATE ROLE every_kind", user="postgres")
        self.sql("SELECT outbox.grant_producer('every_kind'), outbox.grant_subscriber('every_kind'), outbox.grant_operator('every_kind')")
        assert private_functions(self.rights_of("everything")) - self.rights_of("every_kind") == set()

    def the_schema_still_encodes(self):
        self.sql("""SELECT outbox.enqueue('encoded', '{"id": 1}'::jsonb)""", user="app")
        assert self.kafka.consume("encoded", until=1)[0].value == framed(sample.SCHEMA_ID, b"\x02")


class OpenedSource(Opened):
    def roles_by_kind(self):
        return {"producer": "app", "relay": "relay"} | ({"subscriber": "billing", "operator": "ops"} if self.has("0.9") else {})

    def goes_on(self):
        source, relay = self.database, self.publisher
        assert self.sql("SELECT waiting, dead, scheduled FROM outbox.backlog", user="monitor") == [(2 + self.has("1.1"), 1, 1)]
        assert self.value("SELECT wait_for_standbys FROM outbox.settings") != self.has("1.1")
        self.sql("SELECT outbox.adopt()")
        source.add_to(relay)
        if self.has("0.9"):
            relay.sql("SELECT outbox.keep_rules_in('shop'), outbox.allow_reading('shop', '{work, busy}')")
            wait_until(lambda: relay.sql(RULES) == self.rules(), 60, "the saved rules are loaded")
        self.orders_go_on()
        self.failures_go_on()
        self.keys_are_remembered()
        # Here only a producer gets further than that right.
        assert any(right.startswith("outbox.cancel(") for right in self.rights_of("by_hand"))
        if self.has("0.4"):
            self.captures_go_on()
        if self.has("1.1"):
            self.the_batch_the_filter_and_the_ids_go_on()
        if self.has("0.9"):
            self.an_answer_is_still_expected()
            self.the_topic_is_still_paused_and_keeps_its_format("postgres")
            self.the_inbox_goes_on()
        source.wait_empty()

    def failures_go_on(self):
        if self.has("1.1"):
            self.wait("SELECT held_back = 1 FROM outbox.dead_letters", self.publisher)
        self.wait("SELECT outbox.resend_all('dead')", self.publisher)
        self.the_failed_messages_arrive()
