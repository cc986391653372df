"""One marked value goes into every kind of failing message and record. Only who passed it, or may read what has failed, gets to see it.

The value is always a parameter, because PostgreSQL itself logs and shows the text of a statement.
"""

import json

import psycopg
import pytest
from harness import install_outbox, wait_until
from harness.receiver import Receiver
from harness.segments import configure, roll
from harness.source import Source
from harness.subscriber import ARGUMENTS, produce

MARK = "DE89370400440532"
HEADERS = json.dumps({"account": MARK})
LARGE = MARK * 200
FIELDS = [{"name": "n", "type": "int"}, {"name": "tags", "type": {"type": "map", "values": "int"}, "default": {}}]
AVRO, AVRO_KEY, JSON = 1, 2, 3  # ids of schemas
SCHEMAS = [(AVRO, "AVRO", {"type": "record", "name": "R", "fields": FIELDS}), (AVRO_KEY, "AVRO", "int"), (JSON, "JSON", {})]

# Key and payload, and what everybody may learn of them.
MISFITS = {
    "field": ("1", {"n": MARK}, "$.n: expected an int, found a string"),
    "map_key": ("1", {"n": 1, "tags": {MARK: [MARK]}}, "$.tags.*: expected an int, found an array"),
    "unknown_field": ("1", {"n": 1, MARK: 1}, "$.*: expected a field of a record R, found an unknown one"),
    "key": (MARK, {"n": 1}, "$: expected an int, found a string"),
}
ENQUEUE = "SELECT outbox.enqueue(%s, %s::jsonb, %s::text, %s::jsonb)"
# PL/pgSQL whose error has the value `v` in each of its parts.
FAIL = "EXECUTE format('DO $d$ BEGIN RAISE %1$L USING DETAIL = %1$L, HINT = %1$L; END $d$', v);"


def has_mark(text):
    return MARK in str(text) or MARK.encode().hex() in str(text)


def all_of(diag):
    return " ".join(filter(None, [diag.message_primary, diag.message_detail, diag.message_hint, diag.context]))


class Stage:
    """A database with a producer `writer`, an operator `ops`, a member `monitor` of pg_monitor, a listener and a webhook."""

    def __init__(self, cluster, kafka, receiver):
        self.cluster, self.kafka, self.receiver, self.sql = cluster, kafka, receiver, cluster.sql
        install_outbox(cluster, kafka)
        self.sql("""CREATE ROLE writer LOGIN; CREATE ROLE ops LOGIN; CREATE ROLE monitor LOGIN IN ROLE pg_monitor;
                    SELECT outbox.grant_producer('writer'), outbox.grant_operator('ops');
                    SELECT outbox.set_alert(code, after => '0') FROM outbox.alert_rules
                    WHERE code IN ('topic_refusing', 'subscription_failing', 'log_not_cleaned')""")
        self.sql("SELECT outbox.set_webhook('chat', %s, 'json')", [receiver.url])
        for schema_id, kind, schema in SCHEMAS:  # as outbox.set_schema() stores them, which would need a registry
            self.sql("INSERT INTO outbox._schema VALUES (%s, '', %s, %s)", [schema_id, kind, json.dumps(schema).encode()])
        self.notices, self.notifications = [], []
        self.writer = cluster.connect(user="writer", autocommit=True)
        self.writer.add_notice_handler(lambda diag: self.notices.append(all_of(diag)))
        self.writer.add_notify_handler(lambda notification: self.notifications.append(notification.payload))
        self.writer.execute("LISTEN outbox_alert")

    def with_schemas(self, topic):
        insert = "INSERT INTO outbox._topic_schema VALUES (%(t)s, 'value', '', %(value)s, now()), (%(t)s, 'key', '', %(key)s, now())"
        self.sql(insert, {"t": topic, "value": AVRO, "key": AVRO_KEY})
        return topic

    def with_limit(self, topic):
        self.sql("SELECT outbox.set_topic(%s, max_message_bytes => 2000)", [topic])
        return topic

    def error(self, user, query, params=None):
        with pytest.raises(psycopg.Error) as raised:
            self.sql(query, params, user=user)
        return all_of(raised.value.diag)

    def wait_for_operator(self, query):
        """Until the query shows the value to an operator."""
        wait_until(lambda: has_mark(self.sql(query, user="ops")), message=query)

    def wait_told(self, code, *subjects):
        """Until the webhook has these alerts. Returns their texts."""

        def told():
            return {post.json["subject"]: post.json["text"] for post in self.receiver.posts if post.json["code"] == code}

        wait_until(lambda: told().keys() >= {*subjects}, message=lambda: f"{code} of {subjects}: {told()}")
        return told()

    def seen_by_monitor(self):
        readable = """
            SELECT c.oid::regclass::text FROM pg_class c
            WHERE c.relnamespace = 'outbox'::regnamespace AND c.relkind IN ('r', 'p', 'v') AND has_any_column_privilege(c.oid, 'SELECT')
            UNION ALL
            SELECT p.oid::regprocedure::text FROM pg_proc p
            WHERE p.pronamespace = 'outbox'::regnamespace AND p.pronargs = 0 AND has_function_privilege(p.oid, 'EXECUTE')"""
        with self.cluster.connect(user="monitor") as c:
            names = [name for (name,) in c.execute(readable)]
            assert {"outbox.alerts", "outbox.metrics", "outbox._workers()"} <= {*names}
            return {name: c.execute(f"SELECT r::text FROM {name} r").fetchall() for name in [*names, "pg_stat_activity"]}

    def leaks(self):
        """The lines with the value, by where they were seen."""
        wait_until(lambda: self.writer.execute("SELECT") and len(self.notifications) >= len(self.receiver.posts))
        seen = self.seen_by_monitor() | {
            "the writer's warnings": self.notices,
            "LISTEN": self.notifications,
            "the webhook": [post.body for post in self.receiver.posts],
            "the server log": self.cluster.log.splitlines(),
        }
        return {place: found for place, lines in seen.items() if (found := [line for line in lines if has_mark(line)])}


@pytest.fixture
def stage(cluster, kafka, closing):
    return Stage(cluster, kafka, closing(Receiver()))


def test_the_search_finds_a_value_in_each_place(stage):
    stage.writer.execute(f"DO $$ BEGIN RAISE WARNING '{MARK}'; END $$")
    stage.writer.execute("SELECT outbox.enqueue(%s, 'to a topic that is missing')", [MARK])
    stage.wait_told("topic_refusing", MARK)
    with stage.cluster.connect() as c:
        c.execute(f"SELECT '{MARK}'")
        places = {"the writer's warnings", "LISTEN", "the webhook", "the server log", "outbox.alerts", "pg_stat_activity"}
        assert stage.leaks().keys() >= places


@pytest.mark.basic
def test_the_error_of_a_call_has_the_value_only_for_the_caller(stage):
    topic = stage.with_schemas("t")
    insert = "INSERT INTO outbox.messages (topic, payload, key, headers) VALUES (%s, %s, %s, %s::jsonb)"
    for key, payload, reason in MISFITS.values():
        for statement in ENQUEUE, insert:
            assert MARK in stage.error("writer", statement, [topic, json.dumps(payload), key, HEADERS])
        assert reason in stage.cluster.log
    assert MARK in stage.error("writer", ENQUEUE, [stage.with_limit("large"), json.dumps(LARGE), MARK, HEADERS])
    assert "invalid JSON" in stage.error("writer", "SELECT outbox.enqueue('t', %s::text)", [MARK])
    assert "nested" in stage.error("writer", ENQUEUE, [topic, '{"n": 1}', "1", json.dumps({"account": {MARK: MARK}})])

    def decode(schema_id, body):
        return stage.error("ops", "SELECT outbox.decode(%s)", [schema_id.to_bytes(5, "big") + body])

    assert "cannot be decoded" in decode(AVRO, MARK.encode())
    assert MARK in decode(JSON, MARK.encode())
    assert MARK in decode(AVRO, b"\2\2" + bytes([2 * len(MARK) + 2]) + MARK.encode() + b"\0\2\0")  # jsonb has no \u0000
    assert stage.leaks() == {}


def test_a_captured_row_that_fails_shows_no_value_to_its_writer(stage):
    rows = {name: (key, payload) for name, (key, payload, _) in MISFITS.items() if name != "unknown_field"}  # that would be a column
    rows["large"] = MARK, {"n": LARGE}
    for name, (key, payload) in rows.items():
        (stage.with_limit if name == "large" else stage.with_schemas)(name)
        stage.sql(f"CREATE TABLE {name} (id text PRIMARY KEY, n jsonb, tags jsonb DEFAULT '{{}}', touched boolean)")
        stage.sql(f"INSERT INTO {name} VALUES (%s, %s, %s)", [key, json.dumps(payload["n"]), json.dumps(payload.get("tags", {}))])
        stage.sql(f"SELECT outbox.capture('{name}', '{name}', columns => '{{n,tags}}'); GRANT UPDATE (tags), DELETE ON {name} TO writer")
        stage.sql(f"CALL outbox.backfill('{name}')", autocommit=True)
        stage.writer.execute(f"DELETE FROM {name}" if name in ("key", "map_key") else f"UPDATE {name} SET tags = '{{\"a\": 1}}'")
        stage.wait_for_operator(f"SELECT key, payload FROM outbox.dead_letters WHERE topic = '{name}'")
    told = stage.wait_told("dead_letters", *rows)
    assert stage.leaks() == {}
    assert MISFITS["field"][2] in told["field"] and any(MISFITS["field"][2] in notice for notice in stage.notices)


def test_a_row_of_a_source_that_fails_and_its_resend_show_the_value_only_to_operators(stage):
    source = Source(stage.cluster)
    for name, (key, payload, _) in MISFITS.items():
        source.sql(ENQUEUE, [stage.with_schemas(name), json.dumps(payload), key, HEADERS])
    for name in stage.with_limit("large"), "nested", "earlier":
        source.sql(ENQUEUE, [name, json.dumps(LARGE), MARK, HEADERS])
    source.sql("UPDATE outbox._outgoing SET headers = %s WHERE topic = 'nested'", [json.dumps({"account": {MARK: MARK}})])
    of_0_3 = f'The payload does not fit the schema of its topic: $.n: expected an int, found "{MARK}"'
    source.sql("UPDATE outbox._outgoing SET dead_reason = %s WHERE topic = 'earlier'", [of_0_3])
    source.add_to(stage.cluster)
    told = stage.wait_told("dead_letters", *MISFITS, "large", "nested", "earlier")

    resend = "SELECT outbox.resend(message_id, %s) FROM outbox.dead_letters WHERE topic = %s"
    for name in MISFITS:
        assert MARK in stage.error("ops", resend, [None, name])
    assert MARK in stage.error("ops", "SELECT outbox.resend_all('field')")
    assert MARK in stage.error("ops", resend, [json.dumps({"payload": json.dumps({"n": [MARK]})}), "field"])
    assert "too large" in stage.error("ops", resend, [json.dumps({"payload": LARGE}), "large"])
    assert "not base64" in stage.error("ops", resend, [json.dumps({"key_base64": MARK + "!"}), "large"])
    assert stage.leaks() == {}
    assert all(reason in told[name] for name, (_, _, reason) in MISFITS.items())


def test_what_kafka_refuses_and_a_blocked_key_show_the_value_only_to_operators(stage, unique):
    topic, missing = stage.kafka.create_topic(unique, partitions=1, config={"max.message.bytes": 2000}), f"{unique}-missing"
    stage.sql("SELECT outbox.set_topic(%s, order_on_failure => 'block_key')", [topic])
    stage.writer.execute(ENQUEUE, [topic, json.dumps(LARGE * 100), MARK, HEADERS])
    stage.wait_told("dead_letters", topic)
    for name in topic, missing:
        stage.writer.execute(ENQUEUE, [name, json.dumps(MARK), MARK, HEADERS])
        stage.wait_for_operator(f"SELECT key FROM outbox.parked_messages WHERE topic = '{name}'")
    stage.wait_told("topic_refusing", missing)
    assert stage.leaks() == {}


def test_the_error_of_a_function_has_the_value_only_for_who_may_read_dead_records(stage, unique):
    topic = stage.kafka.create_topic(unique, partitions=1)
    produce(stage.kafka, topic, [MARK], key=MARK, headers={"account": MARK})
    stage.sql("CREATE TABLE parent (v text PRIMARY KEY); CREATE TABLE child (v text REFERENCES parent INITIALLY DEFERRED)")
    bodies = {
        "raises": FAIL,
        "casts": "PERFORM convert_from(payload, 'UTF8')::int;",
        "defers": "INSERT INTO child VALUES (v);",
        "decodes": "PERFORM v::jsonb;",
    }
    for name, body in bodies.items():
        declare = "DECLARE v text := concat(convert_from(key, 'UTF8'), convert_from(payload, 'UTF8'), headers ->> 'account');"
        stage.sql(f"CREATE FUNCTION {name}({ARGUMENTS}) RETURNS void LANGUAGE plpgsql AS $f$ {declare} BEGIN {body} END $f$")
        stage.sql(f"SELECT outbox.subscribe('{name}', '{topic}', '{name}', 'earliest', attempts => 1)")
    stage.sql(f"SELECT outbox.subscribe('retries', '{topic}', 'raises', 'earliest', attempts => 1000)")
    stage.wait_told("dead_records", *bodies)
    stage.wait_told("subscription_failing", "retries")
    stage.wait_for_operator("SELECT last_error FROM outbox.subscriptions WHERE name = 'retries'")
    stage.wait_for_operator("SELECT reason FROM outbox.dead_records WHERE subscription = 'casts'")
    assert MARK in stage.error("ops", "SELECT outbox.resend_record(record_id) FROM outbox.dead_records WHERE subscription = 'raises'")
    assert stage.leaks() == {}
    assert 'the function of subscription "casts" has failed with SQLSTATE 22P02' in stage.cluster.log


def test_the_error_of_an_acknowledgement_has_the_value_only_for_who_passed_it_and_operators(stage, unique):
    topic, acks = (stage.kafka.create_topic(name, partitions=1) for name in (unique, f"{unique}-acks"))
    stage.sql(f"CREATE FUNCTION acked(id uuid, consumer text, v jsonb) RETURNS void LANGUAGE plpgsql AS $f$ BEGIN {FAIL} END $f$")
    stage.sql("SELECT outbox.on_ack(%s, 'acked'), outbox.set_ack_topic(%s, attempts => 1)", [topic, acks])
    (message_id,) = stage.writer.execute(ENQUEUE, [topic, json.dumps(MARK), MARK, HEADERS]).fetchone()
    assert MARK in stage.error("writer", "SELECT outbox.ack(%s, 'billing', %s)", [message_id, json.dumps(MARK)])
    produce(stage.kafka, acks, [json.dumps(MARK), MARK], key=str(message_id), headers={"consumer": "billing"})
    wait_until(lambda: stage.cluster.value("SELECT count(*) FROM outbox.dead_records") == 2)
    stage.wait_for_operator("SELECT reason FROM outbox.dead_records")
    stage.wait_told("dead_records", "outbox.acks")
    assert stage.leaks() == {}
    assert "outbox.on_ack() has failed with SQLSTATE P0001" in stage.cluster.log


def test_the_error_of_an_archive_function_shows_the_value_to_nobody(stage, unique):
    topic = stage.kafka.create_topic(unique, partitions=1)
    stage.sql("CREATE TABLE taken (v text CHECK (false))")
    configure(stage.cluster, archive_mode="function")
    stage.writer.execute(ENQUEUE, [topic, json.dumps(MARK), MARK, HEADERS])
    stage.sql("SELECT outbox.drain('1 min')")
    roll(stage.cluster)
    read = "EXECUTE format('SELECT convert_from(payload, ''UTF8'') FROM %s', segment) INTO v;"
    bodies = {FAIL: "SQLSTATE P0001", "PERFORM v::int;": "for type integer", "INSERT INTO taken VALUES (v);": "check constraint"}
    for body, shown in bodies.items():
        stage.sql(f"""CREATE OR REPLACE FUNCTION take(segment regclass) RETURNS void LANGUAGE plpgsql
                      AS $f$ DECLARE v text; BEGIN {read} {body} END $f$; SELECT outbox.set_archive_function('take(regclass)')""")
        wait_until(lambda shown=shown: shown in str(stage.sql("TABLE outbox.segments")) or stage.leaks())
        assert stage.leaks() == {}
