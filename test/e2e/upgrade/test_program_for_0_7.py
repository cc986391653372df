"""A program that was written for version 0.7 runs with every later version as it is.

It is written from the reference of 0.7, and uses the SQL that this version has added to 0.6. What it relies on is released, so it is not
adapted when outbox changes.
"""

from harness import install_outbox

from upgrade.test_program_for_0_1 import Shop, assert_refused, check_names, check_rights, rows, value

FUNCTIONS = [
    "pause_topic(name_or_prefix text)",
    "resume_topic(name_or_prefix text)",
    "withdraw(message_id uuid, reason text) → boolean",
    "withdraw_all(topic text, reason text, since timestamptz DEFAULT NULL, until timestamptz DEFAULT NULL, key text DEFAULT NULL,"
    " headers jsonb DEFAULT NULL) → bigint",
    "discard_all(topic text, reason text, failed_since timestamptz DEFAULT NULL, failed_until timestamptz DEFAULT NULL,"
    " error_code integer DEFAULT NULL, max_messages integer DEFAULT NULL) → bigint",
    "replay(message_id uuid) → bigint",
    "latest_messages(topic text DEFAULT NULL, max_messages integer DEFAULT 20) → SETOF outbox.messages",
    "set_own_lane(name_or_prefix text, enabled boolean DEFAULT true)",
    "set_record_format(name_or_prefix text, partitioner text DEFAULT NULL, id_header text DEFAULT NULL, headers jsonb DEFAULT NULL)",
    "reset_record_format(name_or_prefix text)",
]

VIEWS = {"disk_usage": "part text, bytes bigint", "topics": "paused_since timestamptz, own_lane integer"}

REFUSED = [
    ("22004", "SELECT outbox.pause_topic(NULL)"),
    ("42704", "SELECT outbox.resume_topic('other')"),
    ("55000", "SELECT outbox.withdraw_all('other', 'not paused')"),
    ("22023", "SELECT outbox.latest_messages('prefix.*')"),
    ("22023", "SELECT outbox.set_own_lane('no name')"),
    ("42704", "SELECT outbox.reset_record_format('other')"),
    ("P0002", "SELECT outbox.replay(gen_random_uuid())"),
]

RIGHTS = [
    ("operator", "service monitor stranger", [statement for _, statement in REFUSED]),
    ("operator monitor", "service stranger", ["TABLE outbox.disk_usage"]),
]


def test_a_program_written_for_0_7_runs(cluster, kafka, unique):
    install_outbox(cluster, kafka)
    use_everything_of_0_7(cluster, kafka, unique)


def use_everything_of_0_7(cluster, kafka, name):
    """In a cluster whose database postgres has the extension and its server "kafka", a RealKafka; `name` is new to both."""
    shop = Shop(cluster, kafka, name, "postgres")
    check_names(shop, FUNCTIONS, VIEWS, {})
    check_rights(shop, RIGHTS)
    assert_refused(shop.operator, REFUSED)
    assert {code for (code,) in rows(shop.monitor, "SELECT code FROM outbox.alert_rules")} >= {"topic_paused", "failed_messages"}
    stop_a_bad_deploy(shop)
    replace_a_producer(shop)


def payloads(shop, topic):
    assert value(shop.operator, "SELECT outbox.drain('2 min')")
    return [record.value for record in shop.records(topic)]


def stop_a_bad_deploy(shop):
    orders, review = shop.create_topic("orders"), shop.create_topic("review")
    shop.operator.execute("SELECT outbox.pause_topic(%s)", [orders])
    shop.wait("SELECT sum(value) = 1 FROM outbox.metrics WHERE name = 'outbox_topic_paused'")
    good, odd, _ = (shop.enqueue("orders", word, word) for word in ("good", "odd", "bad"))
    assert rows(shop.operator, "SELECT payload FROM outbox.latest_messages(%s, 2)", [orders]) == [("bad",), ("odd",)]
    assert value(shop.operator, "SELECT outbox.withdraw_all(%s, 'wrong', key => 'bad')", [orders]) == 1
    assert value(shop.operator, "SELECT outbox.discard_all(%s, 'wrong', error_code => -1000)", [orders]) == 1
    assert value(shop.operator, "SELECT outbox.withdraw(%s, 'doubtful')", [odd]) is True
    assert value(shop.operator, "SELECT outbox.resend_all(%s, target_topic => %s)", [orders, review]) == 1
    shop.operator.execute("SELECT outbox.resume_topic(%s)", [orders])
    assert (payloads(shop, "orders"), payloads(shop, "review")) == ([b"good"], [b"odd"])
    assert value(shop.operator, "SELECT outbox.replay(%s, NULL, NULL, %s, key => 'good')", [orders, review]) == 1
    assert value(shop.operator, "SELECT outbox.replay(%s)", [good]) == 1
    assert (payloads(shop, "orders"), payloads(shop, "review")) == ([b"good", b"good"], [b"odd", b"good"])


def replace_a_producer(shop):
    topic = shop.kafka.create_topic(shop.topic("events"), partitions=3)
    shop.operator.execute("SELECT outbox.set_own_lane(%s)", [topic])
    shop.operator.execute("""SELECT outbox.set_record_format(%s, 'fnv1a_random', 'ce_id', '{"ce_source": "/shop"}')""", [topic])
    time = value(shop.service, "SELECT extract(epoch FROM now() - interval '1 hour')::bigint * 1000")
    headers = f'{{"outbox-partition": 2, "outbox-timestamp": {time}}}'
    sent = value(shop.service, "SELECT outbox.enqueue(%s, 'x', 'k', %s::jsonb)", [topic, headers])
    (record,) = shop.kafka.consume(topic, until=1)
    assert (record.partition, record.timestamp) == (2, time)
    assert (record.header("ce_id").decode(), record.header("ce_source")) == (str(sent), b"/shop")
    assert rows(shop.operator, "SELECT topic FROM outbox.topics WHERE own_lane IS NOT NULL") == [(topic,)]
    shop.operator.execute("SELECT outbox.reset_record_format(%s), outbox.set_own_lane(%s, false)", [topic, topic])
