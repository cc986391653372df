"""A program that was written for version 0.2 runs with every later version as it is.

It is written from the reference of 0.2, and uses what that version has added to 0.1: test_program_for_0_1.py has the rest. What it
relies on is released, so it is not adapted when outbox changes. The console's flags and routes are in console/test_http.py.
"""

import hmac
import json

from harness import install_outbox, wait_until
from harness.receiver import Receiver
from harness.subscriber import ARGUMENTS, produce

from receive.test_delivered_and_acked import commit
from upgrade.test_program_for_0_1 import Shop, assert_refused, check_names, check_rights, rows, sqlstate, value

FUNCTIONS = [
    "cancel(message_id uuid) → boolean",
    "reschedule(message_id uuid, publish_at timestamptz) → boolean",
    "consume_once(consumer text, message_id text) → boolean",
    "ack(message_id uuid, consumer text, result jsonb DEFAULT NULL) → boolean",
    "reset_for_tests() → void",
    (
        "set_alert(code text, enabled boolean DEFAULT NULL, after interval DEFAULT NULL, threshold numeric DEFAULT NULL,"
        " repeat_after interval DEFAULT NULL) → void"
    ),
    "test_webhook(name text) → void",
    (
        "subscribe(name text, topic text, function regproc, start anycompatible DEFAULT 'earliest', attempts integer DEFAULT 10,"
        " backoff interval DEFAULT '00:00:01', backoff_cap interval DEFAULT '00:01:00', batch_size integer DEFAULT 1000,"
        " timeout interval DEFAULT '00:01:00', deduplicate boolean DEFAULT true) → void"
    ),
    "unsubscribe(name text) → void",
    "pause_subscription(name text) → void",
    "resume_subscription(name text) → void",
    "seek(name text, start anycompatible, partition integer DEFAULT NULL) → void",
    "resend_record(record_id uuid) → void",
    "discard_record(record_id uuid, reason text) → void",
    'watch_group(topic text, "group" text) → void',
    'unwatch_group(topic text, "group" text) → boolean',
    "expect_ack(topic text, consumer text, timeout interval DEFAULT NULL) → void",
    "unexpect_ack(topic text, consumer text) → boolean",
    "on_ack(topic text, function regproc) → void",
    "set_ack_topic(topic text, attempts integer DEFAULT 10) → void",
    "deliveries(message_id uuid)",
    "set_webhook(name text, url text, format text DEFAULT 'json', secret text DEFAULT NULL) → void",
    "drop_webhook(name text) → void",
]

VIEWS = {
    "scheduled_messages": "message_id uuid, topic text, key text, payload text, key_bytes bytea, payload_bytes bytea, headers jsonb,"
    " enqueued_at timestamptz, publish_at timestamptz, dedup_key text",
    "lanes": "code text",
    "workers": "code text",
    "segments": "code text",
    "failures": "topic text, parked bigint, dead bigint",
    "subscriptions": "name text, topic text, function text, role text, state text, code text, reason text, position jsonb, lag bigint,"
    " rate numeric, consumed bigint, dead bigint, last_error text, last_error_at timestamptz, next_attempt_at timestamptz,"
    " attempts integer, backoff interval, backoff_cap interval, batch_size integer, timeout interval, deduplicate boolean",
    "dead_records": "record_id uuid, subscription text, topic text, partition integer, offset bigint, key text, payload text,"
    " key_bytes bytea, payload_bytes bytea, headers jsonb, timestamp timestamptz, attempts integer, first_failed_at timestamptz,"
    " last_failed_at timestamptz, error_code text, reason text",
    "settled_dead_records": "record_id uuid, subscription text, partition integer, offset bigint, key_bytes bytea, payload_bytes bytea,"
    " headers jsonb, reason text, outcome text, settled_at timestamptz, settled_by text, discard_reason text",
    "consumer_groups": "topic text, group text, partition integer, committed_offset bigint, end_offset bigint, lag bigint, last_error text",
    "expected_acks": "topic text, consumer text, timeout interval, oldest_unacked uuid, due_at timestamptz, on_ack text",
    "alerts": "id uuid, code text, subject text, since timestamptz, ended_at timestamptz, text text, told_at timestamptz,"
    " times_told integer",
    "alert_rules": "code text, enabled boolean, after interval, threshold numeric, repeat_after interval",
    "webhooks": "name text, format text, waiting bigint, last_error text, next_attempt_at timestamptz",
    "metrics": "name text, labels jsonb, type text, value double precision, help text",
}

SETTINGS = {
    "auto_update": ("on", None, "sighup"),
    "dedup_retention": ("86400", (1, 2000000000), "sighup"),
    "inbox_retention": ("604800", (1, 2000000000), "sighup"),
}

ALERT_CODES = """dead_letters topic_refusing pending_age worker_missing worker_unconfigured awaiting_adoption worker_backing_off
    log_not_cleaned backlog_limit webhook_failing dead_records subscription_stopped subscription_failing ack_late"""

# The names of the metrics, by their labels.
METRICS = {
    "": "messages_enqueued_total backlog_limit_messages log_size_bytes acks_ignored_total publish_latency_seconds_count"
    " publish_latency_seconds_sum",
    "lane server": "messages_published_total published_bytes_total messages_repeated_total messages_parked_total messages_dead_total"
    " pending_messages oldest_pending_age_seconds",
    "le": "publish_latency_seconds_bucket",
    "topic": "parked_messages dead_letters",
    "state": "segments",
    "process state worker": "process_state",
    "code": "alerts",
    "subscription": "records_consumed_total subscription_lag_records dead_records",
    "group topic": "group_lag_records",
}

ANY_ID = "gen_random_uuid()"
RIGHTS = [
    ("service", "operator monitor stranger", ["SELECT outbox.enqueue('orders', 1, 2)", "SELECT outbox.consume_once('c', '1')"]),
    (
        "service operator",
        "monitor stranger",
        [f"SELECT outbox.cancel({ANY_ID})", f"SELECT outbox.reschedule({ANY_ID}, now())", f"SELECT outbox.ack({ANY_ID}, 'c')"],
    ),
    (
        "operator",
        "service monitor stranger",
        [
            *(f"TABLE outbox.{view}" for view in ("scheduled_messages", "dead_records", "settled_dead_records")),
            "DELETE FROM outbox.settled_dead_records",
            "SELECT outbox.set_alert('ack_late', enabled => false)",
            "SELECT outbox.watch_group('orders', 'g'), outbox.expect_ack('orders', 'c')",
            f"SELECT outbox.deliveries({ANY_ID})",
        ],
    ),
    ("operator", "service stranger", [f"TABLE outbox.{view}" for view in ("subscriptions", "consumer_groups", "expected_acks")]),
    ("operator monitor", "service stranger", [f"TABLE outbox.{v}" for v in ("failures", "alerts", "alert_rules", "webhooks", "metrics")]),
    ("", "service operator monitor stranger", ["SELECT outbox.set_webhook('w', 'http://127.0.0.1/')", "SELECT outbox.drop_webhook('w')"]),
]

REFUSED_TO_THE_SERVICE = [
    ("22023", "SELECT outbox.enqueue('orders', 'x', dedup_key => '')"),
    ("54000", "SELECT outbox.enqueue('orders', 'x', dedup_key => repeat('k', 2001))"),
    ("22004", "SELECT outbox.cancel(NULL)"),
    ("22004", f"SELECT outbox.reschedule({ANY_ID}, NULL)"),
    ("22004", "SELECT outbox.consume_once(NULL, '1')"),
    ("22023", "SELECT outbox.consume_once('c', '')"),
    ("54000", "SELECT outbox.consume_once(repeat('c', 256), '1')"),
    ("25006", "SET TRANSACTION READ ONLY; SELECT outbox.consume_once('c', '1')"),
    ("22004", "SELECT outbox.ack(NULL, 'c')"),
    ("22023", f"SELECT outbox.ack({ANY_ID}, '')"),
    ("55000", "SELECT outbox.reset_for_tests()"),
]

# While the subscription "shipping" has dead records.
REFUSED_TO_THE_OPERATOR = [
    ("22004", "SELECT outbox.subscribe(NULL, 'orders', 'ship')"),
    ("22023", "SELECT outbox.subscribe('s', 'or/ders', 'ship')"),
    ("22023", "SELECT outbox.subscribe('s', 'orders', 'ship', batch_size => 0)"),
    ("42883", "SELECT outbox.subscribe('s', 'orders', 'nothing')"),
    ("42P13", "SELECT outbox.subscribe('s', 'orders', 'mark_paid')"),
    ("42710", "SELECT outbox.subscribe('shipping', 'another', 'ship')"),
    ("55000", "SELECT outbox.unsubscribe('shipping')"),
    *(("42704", f"SELECT outbox.{function}('nothing')") for function in ("unsubscribe", "pause_subscription", "resume_subscription")),
    ("42704", "SELECT outbox.seek('nothing', 'earliest')"),
    ("22023", "SELECT outbox.seek('shipping', 'soon')"),
    ("22023", "SELECT outbox.seek('shipping', 0)"),
    ("22023", "SELECT outbox.seek('shipping', 0, 9)"),
    ("25006", "SET TRANSACTION READ ONLY; SELECT outbox.seek('shipping', 'latest')"),
    ("P0002", f"SELECT outbox.resend_record({ANY_ID})"),
    ("P0002", f"SELECT outbox.discard_record({ANY_ID}, 'a reason')"),
    ("22023", f"SELECT outbox.discard_record({ANY_ID}, '')"),
    ("22004", "SELECT outbox.watch_group('orders', NULL)"),
    ("22023", "SELECT outbox.expect_ack('orders', 'c', '0')"),
    ("42P13", "SELECT outbox.on_ack('orders', 'ship')"),
    ("22023", "SELECT outbox.set_ack_topic('or/ders')"),
    ("22023", "SELECT outbox.set_alert('nothing', false)"),
    ("22023", "SELECT outbox.set_alert('pending_age', threshold => 1)"),
    ("42704", "SELECT outbox.test_webhook('nothing')"),
]

APPLICATION = f"""
CREATE TABLE done (n serial, what text, role name DEFAULT current_user);
CREATE TABLE refused AS SELECT 'x' AS payload;
GRANT ALL ON done, done_n_seq, refused TO PUBLIC;
CREATE FUNCTION ship({ARGUMENTS}) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF convert_from($5, 'UTF8') IN (TABLE refused) THEN RAISE check_violation; END IF;
  INSERT INTO done (what) VALUES (convert_from($5, 'UTF8'));
END $$;
CREATE FUNCTION mark_paid(message_id uuid, consumer text, result jsonb) RETURNS void LANGUAGE sql
AS $$ INSERT INTO done (what) VALUES (result ->> 'order') $$;
"""
DONE = "SELECT coalesce(string_agg(what, '' ORDER BY n), '') FROM done"


def test_a_program_written_for_0_2_runs(cluster, kafka, unique):
    install_outbox(cluster, kafka)
    use_everything_of_0_2(cluster, kafka, unique)


def use_everything_of_0_2(cluster, kafka, name):
    """In a cluster whose database postgres has the extension and its server "kafka", a RealKafka; `name` is new to both."""
    shop = Shop(cluster, kafka, name, "postgres")
    shop.owner.execute(APPLICATION)
    check_names(shop, FUNCTIONS, VIEWS, SETTINGS)
    check_rights(shop, RIGHTS)
    assert_refused(shop.service, REFUSED_TO_THE_SERVICE)
    enqueue_any_type(shop)
    enqueue_once_and_later(shop)
    follow_deliveries(shop)
    subscribe(shop)
    get_alerts(shop)
    read_metrics(shop)
    mend_and_seek(shop)
    take_all_back(shop)


def enqueue_any_type(shop):
    topic = shop.create_topic("any")
    row = "FROM (VALUES (42, 'placed')) o (id, status)"
    shop.service.execute(f"""SELECT outbox.enqueue(%s, o, o.id, '{{"n": 1, "b": true}}'::json) {row}""", [topic])
    insert = "INSERT INTO outbox.messages (topic, payload) VALUES (%s, 'p') RETURNING payload, state"
    assert rows(shop.service, insert, [topic]) == [("p", "pending")]
    assert rows(shop.service, "TABLE outbox.messages") == []
    assert value(shop.operator, "SELECT outbox.drain()")
    first = shop.records("any")[0]
    assert (first.key, first.value, first.header("n"), first.header("b")) == (b"42", b'{"id":42,"status":"placed"}', b"1", b"true")


def enqueue_once_and_later(shop):
    topic, service = shop.create_topic("later"), shop.service
    later = "SELECT outbox.enqueue(%s, %s, publish_at => now() + interval '1 day', dedup_key => 'once')"
    cancelled = value(service, later, [topic, "cancelled"])
    assert value(service, later, [topic, "repeated"]) == cancelled
    assert rows(shop.operator, "SELECT payload, dedup_key FROM outbox.scheduled_messages") == [("cancelled", "once")]
    assert shop.explain(cancelled, "state") == ("scheduled",)
    assert [value(service, "SELECT outbox.cancel(message_id => %s)", [cancelled]) for _ in range(2)] == [True, False]
    moved = value(service, later, [topic, "moved"])
    assert value(service, "SELECT outbox.reschedule(message_id => %s, publish_at => now())", [moved])
    assert value(shop.operator, "SELECT outbox.wait_published(%s, '2 min')", [moved])
    assert [(record.id, record.value) for record in shop.records("later")] == [(str(moved), b"moved")]
    assert [value(service, "SELECT outbox.consume_once(consumer => 'c', message_id => '1')") for _ in range(2)] == [True, False]


def follow_deliveries(shop):
    topic, acks, group = shop.create_topic("orders"), shop.create_topic("acks"), f"{shop.name}.mailer"
    shop.operator.execute('SELECT outbox.watch_group(topic => %s, "group" => %s)', [topic, group])
    shop.operator.execute("SELECT outbox.expect_ack(topic => %s, consumer => 'payment', timeout => '1 day')", [topic])
    shop.operator.execute("SELECT outbox.on_ack(topic => %s, function => 'mark_paid'), outbox.set_ack_topic(topic => %s)", [topic, acks])
    first, second = shop.enqueue("orders", "1"), shop.enqueue("orders", "2")
    assert value(shop.operator, "SELECT outbox.drain()")
    commit(shop.kafka, group, topic, {0: 1})
    shop.wait("SELECT state = 'delivered' FROM outbox.get_message(%s)", [first])
    assert rows(shop.operator, "SELECT committed_offset, end_offset, lag FROM outbox.consumer_groups") == [(1, 2, 1)]

    ack = """SELECT outbox.ack(message_id => %s, consumer => 'payment', result => '{"order": 1}')"""
    assert [value(shop.service, ack, [first]) for _ in range(2)] == [True, False]
    produce(shop.kafka, acks, ['{"order": 2}'], key=str(second), headers={"consumer": "payment"})
    shop.wait("SELECT state = 'acked' FROM outbox.get_message(%s)", [second])
    assert rows(shop.owner, "SELECT what, role FROM done ORDER BY n") == [(order, f"{shop.name}_operator") for order in "12"]
    deliveries = "SELECT consumer, state, watched, expected, due_at IS NULL, acked_at IS NULL, result FROM outbox.deliveries(%s)"
    assert sorted(rows(shop.operator, deliveries, [first]), key=lambda row: row[1]) == [
        ("payment", "acked", False, True, False, False, {"order": 1}),
        (group, "delivered", True, False, True, True, None),
    ]
    shop.owner.execute("TRUNCATE done")


def subscribe(shop):
    topic = shop.create_topic("paid")
    produce(shop.kafka, topic, "aA", headers={"id": "1"})
    produce(shop.kafka, topic, "xxb")
    options = "start => now() - interval '1 h', attempts => 2, backoff => '1 ms', backoff_cap => '1 s', batch_size => 10, timeout => '1 h'"
    shop.operator.execute(f"SELECT outbox.subscribe(name => 'shipping', topic => %s, function => 'ship', {options})", [topic])
    shop.wait("SELECT state = 'running' AND lag = 0 AND consumed = 2 FROM outbox.subscriptions WHERE name = 'shipping'")
    assert value(shop.owner, DONE) == "ab"
    assert rows(shop.operator, "SELECT position, dead FROM outbox.subscriptions WHERE name = 'shipping'") == [({"0": 5}, 2)]
    dead = rows(shop.operator, 'SELECT "offset", payload, attempts, error_code FROM outbox.dead_records ORDER BY 1')
    assert dead == [(2, "x", 2, "23514"), (3, "x", 2, "23514")]
    assert_refused(shop.operator, REFUSED_TO_THE_OPERATOR)


def get_alerts(shop):
    assert {code for (code,) in rows(shop.monitor, "SELECT code FROM outbox.alert_rules")} >= set(ALERT_CODES.split())
    assert sqlstate(shop.owner, "SELECT outbox.set_webhook('ops', 'no URL')") == "22023"
    notified = []
    shop.stranger.add_notify_handler(lambda notification: notified.append(json.loads(notification.payload)["code"]))
    shop.stranger.execute("LISTEN outbox_alert")
    with Receiver() as receiver:
        shop.owner.execute("SELECT outbox.set_webhook(name => 'ops', url => %s, format => 'json', secret => 's')", [receiver.url])
        shop.operator.execute("SELECT outbox.test_webhook(name => 'ops')")
        shop.operator.execute("SELECT outbox.set_topic(%s, attempts => 1, backoff => '1 ms')", [shop.topic("missing")])
        shop.enqueue("missing", "dead")
        wait_until(lambda: {post.json["code"] for post in receiver.posts} >= {"test", "dead_letters"}, 60, lambda: receiver.posts)
        shop.owner.execute("SELECT outbox.drop_webhook(name => 'ops')")
    post = next(post for post in receiver.posts if post.json["code"] == "dead_letters")
    assert post.headers["X-Outbox-Signature"] == "sha256=" + hmac.digest(b"s", post.body, "sha256").hex()
    assert post.json.keys() >= {"id", "status", "code", "subject", "text", "since", "database", "message"}
    alert = "SELECT id::text, subject FROM outbox.alerts WHERE code = 'dead_letters' AND ended_at IS NULL"
    assert rows(shop.monitor, alert) == [(post.json["id"], shop.topic("missing"))]
    wait_until(lambda: shop.stranger.execute("SELECT") and "dead_letters" in notified, 60, "the notification")


def read_metrics(shop):
    documented = {(f"outbox_{name}", labels) for labels, names in METRICS.items() for name in names.split()}
    metrics = "SELECT name, array_to_string(ARRAY(SELECT jsonb_object_keys(labels) ORDER BY 1), ' ') FROM outbox.metrics"
    wait_until(lambda: documented <= set(rows(shop.monitor, metrics)), 60, lambda: documented - set(rows(shop.monitor, metrics)))
    assert rows(shop.monitor, "SELECT topic, parked, dead FROM outbox.failures") == [(shop.topic("missing"), 0, 1)]


def mend_and_seek(shop):
    operator = shop.operator
    shop.owner.execute("TRUNCATE refused")
    operator.execute('SELECT outbox.resend_record(record_id => record_id) FROM outbox.dead_records WHERE "offset" = 2')
    operator.execute("SELECT outbox.discard_record(record_id => record_id, reason => 'twice') FROM outbox.dead_records")
    settled = rows(operator, 'SELECT outcome, settled_by, discard_reason FROM outbox.settled_dead_records ORDER BY "offset"')
    assert settled == [("resent", f"{shop.name}_operator", None), ("discarded", f"{shop.name}_operator", "twice")]
    assert operator.execute("DELETE FROM outbox.settled_dead_records").rowcount == 2

    operator.execute("SELECT outbox.pause_subscription(name => 'shipping'), outbox.seek(name => 'shipping', start => 4, partition => 0)")
    shop.wait("SELECT state = 'paused' AND lag = 1 FROM outbox.subscriptions WHERE name = 'shipping'")
    operator.execute("SELECT outbox.resume_subscription(name => 'shipping')")
    shop.wait(f"SELECT ({DONE}) = 'abxb'")
    operator.execute("SELECT outbox.seek('shipping', 'earliest')")
    shop.wait(f"SELECT ({DONE}) = 'abxbaxxb'")


def take_all_back(shop):
    topic = shop.topic("orders")
    shop.operator.execute("SELECT outbox.unsubscribe(name => 'shipping'), outbox.set_ack_topic(NULL), outbox.on_ack(%s, NULL)", [topic])
    assert rows(shop.operator, "TABLE outbox.subscriptions") == []
    back = "SELECT outbox.unwatch_group(%(t)s, %(g)s), outbox.unexpect_ack(%(t)s, 'payment')"
    assert [rows(shop.operator, back, {"t": topic, "g": f"{shop.name}.mailer"}) for _ in range(2)] == [[(True, True)], [(False, False)]]
    shop.owner.execute("SET outbox.allow_data_loss = on; SELECT outbox.reset_for_tests()")
    assert rows(shop.operator, "TABLE outbox.messages") == []
