"""A program that follows the manual of 1.1 runs as it is: with the present SQL, before the update to that, and with the script.

What it relies on is released, so it is not adapted when outbox changes.
"""

import dataclasses
import json

import psycopg
import pytest
from harness import install_outbox, wait_until
from harness.fixed_registry import fixed_registry
from harness.followed import QUICK
from harness.source import WITHOUT_LIBRARY, TableSource

from upgrade.updating import VERSION

TABLES = """
CREATE TABLE shop.items (id integer PRIMARY KEY, name text, secret text);
INSERT INTO shop.items VALUES (1, 'pen', 'x');
"""
SHIP = """
CREATE TABLE shop.shipments (id integer PRIMARY KEY, name text);
CREATE FUNCTION shop.ship(payload jsonb, headers jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF headers ->> 'type' <> 'OrderPaid' THEN PERFORM outbox.reject('not paid'); END IF;
  INSERT INTO shop.shipments VALUES ((payload ->> 'id')::integer);
END $$;
"""
SCHEMA = '{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}'
ANY_ID = "00000000-0000-7000-8000-000000000000"


class Role:
    """A session. A call of it runs a statement, and returns its rows."""

    def __init__(self, cluster, dbname, user):
        self.session = cluster.connect(dbname, user, autocommit=True)

    def __call__(self, query, *params):
        cursor = self.session.execute(query, params or None)
        return cursor.fetchall() if cursor.description else None

    def call(self, call, *params):
        return self(f"SELECT outbox.{call}", *params)[0][0]

    def wait(self, query, *params):
        return wait_until(lambda: self(query, *params), 60, query)

    def is_refused(self, sqlstate, call, *params):
        with pytest.raises(psycopg.Error) as refusal:
            self.call(call, *params)
        assert refusal.value.sqlstate == sqlstate, refusal.value


class Program:
    """`app` sends and owns the schema shop, `billing` consumes and answers, and `ops` operates. Its topics begin with `name`."""

    def __init__(self, cluster, dbname, owner, kafka, name):
        self.cluster, self.kafka, self.name = cluster, kafka, name
        self.superuser = Role(cluster, dbname, "postgres")
        for role in {"app", "billing", "ops"} - {role for (role,) in self.superuser("SELECT rolname FROM pg_roles")}:
            self.superuser(f"CREATE ROLE {role} LOGIN")
        self.superuser("CREATE SCHEMA shop AUTHORIZATION app; CREATE SCHEMA copy AUTHORIZATION billing")
        self.owner, self.app, self.billing, self.ops = (Role(cluster, dbname, user) for user in (owner, "app", "billing", "ops"))
        self.owner("SELECT outbox.grant_producer('app'), outbox.grant_subscriber('app'), outbox.grant_operator('ops')")
        self.owner("SELECT outbox.grant_producer('billing'), outbox.grant_subscriber('billing')")
        self.app(TABLES)

    def topic(self, name, **config):
        return self.kafka.create_topic(f"{self.name}.{name}", partitions=1, config=config)

    def values(self, topic, count):
        return [record.value for record in self.kafka.consume(topic, until=count)]


def create_extension(cluster, kafka, dbname, version):
    cluster.sql(f"CREATE EXTENSION outbox VERSION '{version}'", dbname=dbname)
    install_outbox(cluster, kafka, dbname)


@pytest.fixture
def with_extension(request, make_cluster, cluster_with_script, kafka, unique):
    if request.param == "sql_of_1_1":
        cluster = cluster_with_script("1.1", QUICK)
        create_extension(cluster, kafka, "postgres", "1.1")
    else:
        cluster = make_cluster(QUICK)
        install_outbox(cluster, kafka)
    return Program(cluster, "postgres", "postgres", kafka, unique)


@pytest.fixture
def with_script(make_cluster, cluster, kafka, unique):
    install_outbox(cluster, kafka)
    source = TableSource(make_cluster(WITHOUT_LIBRARY)).add_to(cluster)
    cluster.sql("SELECT outbox.allow_reading('shop', %s)", [[f"{unique}.*"]])
    return Program(source.cluster, source.dbname, "owner", kafka, unique)


# ---- a sender and a worker


def send(program):
    app, orders = program.app, program.topic("orders")
    with app.session.transaction(force_rollback=True):
        app.call("enqueue(%s, 'rolled back')", orders)
    first = app.call("""enqueue(%s, '{"id": 1}'::jsonb, 42, '{"type": "OrderPlaced"}'::jsonb)""", orders)
    app.call("enqueue(%s::text, %s::bytea, %s::bigint, %s::jsonb)", orders, b"\0\xff", 42, None)
    app.call("enqueue(topic => %s, payload => NULL::text, key => '42')", orders)
    app("INSERT INTO outbox.messages (topic, key, payload) VALUES (%s, '42', 'inserted') RETURNING message_id", orders)
    records = program.kafka.consume(orders, until=4)
    assert [(record.key, record.value) for record in records] == [(b"42", v) for v in (b'{"id": 1}', b"\0\xff", None, b"inserted")]
    assert (records[0].id, records[0].header("type")) == (str(first), b"OrderPlaced")
    assert [app.call("consume_once('mailer', %s)", first) for _ in range(2)] == [True, False]
    app.is_refused("22004", "enqueue(NULL, 'x')")
    app.is_refused("22023", "enqueue('or/ders', 'x')")
    app.is_refused("54000", "enqueue(%s, repeat('x', 1000001))", orders)
    program.ops.is_refused("42501", "enqueue(%s, 'x')", orders)


def schedule(program):
    app, reminders = program.app, program.topic("reminders")

    def remind(payload):
        return app.call("enqueue(%s, %s::text, publish_at => now() + interval '1 day', dedup_key => 'once')", reminders, payload)

    first = remind("first")
    assert remind("again") == first
    assert [app.call("cancel(%s)", first) for _ in range(2)] == [True, False]
    second = remind("second")
    assert second != first
    assert program.ops.call("cancel(%s, keep_dedup_key => true)", second)
    assert remind("again") == second
    third = app.call("enqueue(%s, 'third', publish_at => 'infinity')", reminders)
    assert program.ops("SELECT message_id FROM outbox.scheduled_messages") == [(third,)]
    assert app.call("reschedule(%s, now())", third)
    assert program.values(reminders, 1) == [b"third"]


def receive(role, name, columns):
    return role.wait(f"SELECT lease, {columns} FROM outbox.receive(%s, wait => '5 s')", name)[0]


def work_and_answer(program):
    app, billing, ops = program.app, program.billing, program.ops
    charges, answers = program.topic("charges"), program.topic("answers")
    ops("SELECT outbox.set_ack_topic(%s), outbox.expect_ack(%s, 'billing', '1 day')", answers, charges)
    app.call("subscribe_outcomes('shop', %s)", charges)
    with billing.session.transaction():
        billing.call("subscribe_inbox('charge', %s)", charges)
        billing("SELECT outbox.set_subscription('charge', ack_topic => %s), outbox.set_consumer('charge', 'billing')", answers)
    options = "attempts, backoff::text, backoff_cap::text, batch_size, timeout::text, deduplicate"
    assert billing(f"SELECT {options} FROM outbox.subscriptions") == [(10, "00:00:01", "00:01:00", 1000, "00:01:00", True)]
    billing.call("subscribe_inbox('charge', %s, backoff => '1 day', backoff_cap => '1 day', timeout => '1 day')", charges)
    order = str(app.call("enqueue(%s, 'placed', '42')", charges))

    def take_outcome():
        lease, *outcome = receive(app, "shop", "message_id, key, headers ->> 'consumer', headers ->> 'outcome', payload")
        app.call("complete(%s)", lease)
        assert outcome[:3] == [order, "42", "billing"]
        return outcome[3:]

    lease, *record = receive(billing, "billing", "subscription, message_id, key, payload, attempt")
    assert record == ["charge", order, "42", "placed", 1]
    assert billing.call("extend_lease(%s, '1 day')", lease) and billing.call("snooze(%s, '0')", lease)
    assert billing.call("fail(%s, 'busy')", receive(billing, "charge", "key")[0])
    billing("SELECT outbox.retry_record(record_id) FROM outbox.inbox WHERE state = 'failed'")
    assert billing.call("fail(%s, 'a bug', retry => false, error_code => 'E1')", receive(billing, "charge", "key")[0])
    assert take_outcome() == ["failed", None]
    assert ops("SELECT key, state, error_code FROM outbox.missing_acks") == [("42", "failed", "E1")]

    assert billing.call("resend_records('charge', error_code => 'E1')") == 1
    lease, _ = receive(billing, "charge", "key")
    billing.call("""complete(%s, '{"paid": true}')""", lease)
    billing.is_refused("OX003", "complete(%s)", lease)
    assert take_outcome() == ["acked_late", '{"paid": true}']
    assert ops("TABLE outbox.missing_acks") == []
    billing("SELECT outbox.pause_subscription('charge'), outbox.resume_subscription('charge'), outbox.unsubscribe('charge')")
    billing.is_refused("42704", "pause_subscription('charge')")


def work_in_batches(program):
    app, billing, events = program.app, program.billing, program.topic("events")

    def take_batch():
        return dict(billing.wait("SELECT payload, lease FROM outbox.receive_batch('invoice', wait => '5 s')"))

    def shown(columns):
        return billing(f"SELECT {columns} FROM outbox.subscriptions WHERE name = 'invoice'")[0]

    billing.call("subscribe_inbox('invoice', %s, headers => %s)", events, '[{"type": "paid"}, {"type": "refunded", "region": "eu"}]')
    billing.call("set_subscription('invoice', attempts => 20, timeout => '1 day')")
    billing.call("subscribe_inbox('invoice', %s)", events)
    for payload, kind in enumerate(["paid", "refunded", "paid"]):
        app.call("enqueue(%s, %s::text, '42', %s::jsonb)", events, payload, json.dumps({"type": kind}))
    wait_until(lambda: shown("waiting, filtered, attempts") == (2, 1, 20), 60, lambda: shown("*"))
    billing.is_refused("42704", "receive('invoice', subscriptions => '{other}')")
    assert billing("SELECT lease FROM outbox.receive('invoice', subscriptions => '{other}', missing_ok => true)") == []

    batch = take_batch()
    assert [*batch] == ["0", "2"]
    assert billing.call("fail_batch(%s, 'busy')", [*batch.values()])
    billing.is_refused("OX003", "complete_batch(%s)", [*batch.values()])
    for payload in batch:  # They come again in smaller batches.
        smaller = take_batch()
        assert [*smaller] == [payload]
        billing.call("complete_batch(%s, ARRAY['true'::jsonb])", [*smaller.values()])
    billing.call("set_subscription('invoice', headers => '{}')")
    assert shown("waiting, consumed, headers") == (0, 2, None)
    billing.call("unsubscribe('invoice')")


# ---- what only the extension has


def operate(program):
    app, ops = program.app, program.ops
    small, other = program.topic("small", **{"max.message.bytes": 1000}), program.topic("other")
    ops.call("set_topic(%s, backoff => '1 ms')", small)
    assert ops("SELECT attempts, order_on_failure FROM outbox.topics WHERE topic = %s", small) == [(None, "block_key")]
    ops.call("set_topic(%s, attempts => 1)", small)
    large = app.call("enqueue(%s, string_agg(md5(n::text), ''), 'a') FROM generate_series(1, 200) n", small)
    assert ops.wait("SELECT message_id FROM outbox.dead_letters") == [(large,)]
    app.call("enqueue(%s, 'behind', 'a')", small)
    assert ops.wait("SELECT message_id FROM outbox.dead_letters WHERE held_back = 1 ORDER BY log_position") == [(large,)]
    assert ops("SELECT state FROM outbox.explain(%s)", large) == [("dead",)]
    ops.call("""resend(%s, '{"payload": "corrected"}')""", large)
    assert ops.call("wait_published(%s, '2 min')", large)
    assert program.values(small, 2) == [b"corrected", b"behind"]

    ops.call("pause_topic(%s)", small)
    good, bad = (app.call("enqueue(%s, %s::text, %s::text)", small, word, word) for word in ("good", "bad"))
    assert ops.call("withdraw_all(%s, 'a bad deploy', key => 'bad')", small) == 1
    ops.call("resume_topic(%s)", small)
    assert ops.call("drain('2 min')")
    assert ops.call("resend_failed()") == 0
    assert ops.call("resend_all(%s, target_topic => %s)", small, other) == 1
    assert ops.call("resend_all()") == 0
    assert ops.call("wait_published(%s, '2 min')", bad)
    assert ops.call("replay(%s, NULL, NULL, %s, key => 'good')", small, other) == 1
    assert ops.call("replay(%s)", good) == 1
    assert (program.values(small, 4)[2:], program.values(other, 2)) == ([b"good", b"good"], [b"bad", b"good"])
    assert ops("SELECT state, payload FROM outbox.get_message(%s)", good) == [("published", "good")]
    assert ops("SELECT missing, changed FROM outbox.verify(%s)", other) == [(0, 0)]
    assert ops("SELECT count(*) FROM outbox.read_topic(%s, 'earliest')", other) == [(2,)]
    ops.call("reset_topic(%s)", small)
    ops.is_refused("42704", "reset_topic(%s)", small)
    ops.is_refused("22023", "set_topic(%s, attempts => 0)", small)
    ops.is_refused("P0002", "resend(%s)", ANY_ID)
    for call in ("set_topic('t', keep_payload => false)", "resend_all('t', target_topic => 'u')", "replay('t', NULL, NULL, key => 'k')"):
        app.is_refused("42501", call)


def call_a_function(program):
    app, paid = program.app, program.topic("paid")
    app(SHIP)
    app.call("subscribe('shipping', %s, 'shop.ship')", paid)
    for order, kind in enumerate(["OrderPaid", "OrderPlaced"]):
        app.call("enqueue(%s, %s::jsonb, %s, %s::jsonb)", paid, json.dumps({"id": order}), order, json.dumps({"type": kind}))
    assert program.ops.call("drain('2 min')") and app.call("wait_consumed('shipping', '2 min')")
    assert app("SELECT id FROM shop.shipments") == [(0,)]
    assert app.call("discard_records('shipping', 'not for us')") == 1


def copy_tables(program):
    app, cluster, prefix = program.app, program.cluster, f"{program.name}."
    create_extension(cluster, program.kafka, cluster.createdb("reports"), cluster.value(VERSION))
    billing = Program(cluster, "reports", "postgres", program.kafka, program.name).billing
    app.call("capture_schema('shop', '{items.secret}', %s, follow => true)", prefix)
    billing.call("mirror_schema('copy', topic_prefix => %s, follow => true, from_schema => 'shop')", prefix)
    app("INSERT INTO shop.items VALUES (2, 'ink', 'x')")
    assert billing.call("wait_copied(%s, '2 min')", app.call("mark('shop')"))
    assert billing("TABLE copy.items ORDER BY id") == [(1, "pen"), (2, "ink")]
    assert app("SELECT missing, stale, extra FROM outbox.verify_table('shop.items')") == [(0, 0, 0)]
    billing.call("unmirror_schema('copy')")
    app.call("uncapture_schema('shop')")
    assert app("TABLE outbox.captures") == []


@pytest.mark.parametrize("with_extension", [pytest.param("present_sql", marks=pytest.mark.basic), "sql_of_1_1"], indirect=True)
def test_a_program_written_for_1_1_runs(with_extension):
    for part in (send, schedule, work_and_answer, work_in_batches, operate, call_a_function, copy_tables):
        part(with_extension)


def test_its_sender_and_its_worker_run_with_the_script(with_script):
    for part in (send, schedule, work_and_answer, work_in_batches):
        part(with_script)


# ---- each form of the calls that had several signatures, or have got further arguments


@dataclasses.dataclass
class Call:
    """A signature of the reference, with a value for each argument. `view` shows a call's arguments in the columns of their names."""

    role: str
    function: str
    required: dict
    optional: dict
    view: str = ""
    before: str = ""

    def forms(self):
        """Pairs of the positional and the named arguments."""
        required, optional = [*self.required.items()], [*self.optional.items()]
        for count in range(len(optional) + 1):
            yield required + optional[:count], []
        for argument in optional:
            yield required, [argument]
        yield [], [*reversed(required + optional)]


INTERVALS = {"backoff interval": "2 s", "backoff_cap interval": "2 min"}
TOPIC = {"attempts integer": "3", **INTERVALS, "order_on_failure text": "block_key", "strict boolean": "true"}
TOPIC |= {"max_message_bytes integer": "5000", "server name": "kafka", "old_timestamps text": "now", "dead_letter_topic text": "dead"}
TOPIC |= {"create_with jsonb": '{"partitions": 2}', "keep_payload boolean": "false"}
READING = {"attempts integer": "3", **INTERVALS, "batch_size integer": "7", "timeout interval": "3 min", "deduplicate boolean": "false"}
LASTING = {"ordering text": "none", "inbox_limit integer": "500", "ack_topic text": "acks", "report_offsets boolean": "true"}
FILTER = {"headers jsonb": '{"type": "paid"}'}
SUBSCRIPTION, CHANGES = {"start text": "latest"} | READING | LASTING | FILTER, LASTING | READING | FILTER
RECEIVE = {"max_records integer": "5", "wait interval": "0", "subscriptions text[]": "{s}", "missing_ok boolean": "true"}
SUBSCRIBE = "SELECT outbox.subscribe_inbox('s', 'orders')"
CAPTURE = {"topic text": "items", "key text[]": "{id}", "columns text[]": "{id,name}", "condition text": "(id > 0)"}
CAPTURE |= {"format text": "debezium", "exclude text[]": None, "keyless boolean": "false"}
CAPTURE_SCHEMA = {"exclude text[]": "{items.secret}", "topic_prefix text": "eu.", "format text": "debezium", "keyless boolean": "true"}
FOLLOW = {"follow boolean": "true", "exclude_future text[]": "{*.pin}", "take_over text": None}
CHOOSE = {"rewrite_topics boolean": "true", "include text[]": "{items}"}
MIRROR_SCHEMA = {"exclude text[]": "{}", "topic_prefix text": "eu."}
FOLLOW_COPY = {"follow boolean": "true", "accept_origin text": None}
CHOOSE_COPY = {"from_schema text": "shop", "include text[]": "{items}"}
RESEND = {"failed_since timestamptz": "-infinity", "failed_until timestamptz": "infinity", "error_code integer": "3"}
RESEND |= {"max_messages integer": "5"}
ORDERS, NAMED = {"topic text": "orders"}, {"name text": "s", "topic text": "orders"}
EXPECT = {"timeout interval": "1 h", "headers jsonb": '{"type": "OrderPlaced"}'}
PERIOD = {"since timestamptz": "-infinity", "until timestamptz": None}
REGISTER = {"subject text": "order", "part text": "value", "type text": "Order", "message text": None, "kind text": "avro"}
SET_SCHEMAS = f"SELECT outbox.set_schema('orders', '{SCHEMA}'), outbox.set_schema('orders', '{SCHEMA}', type => 'Order')"

ON_BOTH = [
    Call("app", "cancel", {"message_id uuid": ANY_ID}, {"keep_dedup_key boolean": "true"}),
    Call("ops", "expect_ack", ORDERS | {"consumer text": "pay"}, EXPECT, "expected_acks"),
    Call("billing", "subscribe_inbox", NAMED, SUBSCRIPTION, "subscriptions"),
    Call("billing", "set_subscription", {"name text": "s"}, CHANGES, "subscriptions", SUBSCRIBE),
    Call("billing", "receive", {"subscription text": "s"}, RECEIVE, before=SUBSCRIBE),
    Call("app", "capture", {"source regclass": "shop.items"}, CAPTURE, "captures"),
    Call("app", "capture", {"source regclass": "shop.items"}, dict.fromkeys(CAPTURE) | {"exclude text[]": "{secret}"}, "captures"),
    Call("app", "capture_schema", {"schema regnamespace": "shop"}, CAPTURE_SCHEMA, "captured_schemas"),
    Call("app", "capture_schema", {"schema text": "shop"}, CAPTURE_SCHEMA | FOLLOW | CHOOSE, "captured_schemas"),
    Call("app", "capture_schema", {"schema name": "shop"}, CAPTURE_SCHEMA | FOLLOW | CHOOSE, "captured_schemas"),
]
WITH_SCRIPT = [Call("ops", "adopt", {}, {"cluster text": "MkU3OEVBNTcwNTJENDM2Qk"})]
WITH_EXTENSION = [
    Call("ops", "resume_topic", {"name_or_prefix text": "t"}, {"publish_rest boolean": "true"}, before="SELECT outbox.pause_topic('t')"),
    Call("ops", "set_topic", {"name_or_prefix text": "orders"}, TOPIC, "topics"),
    Call("ops", "set_schema", ORDERS, {"schema text": SCHEMA, **REGISTER}),
    Call("ops", "reset_schema", ORDERS, {"part text": "value", "type text": "Order"}, before=SET_SCHEMAS),
    Call("ops", "resend_all", {}, ORDERS | RESEND),
    Call("ops", "resend_all", ORDERS, RESEND | {"target_topic text": "other"}),
    Call("ops", "replay", ORDERS | PERIOD, {"target_topic text": "other", "key text": "42"}),
    Call("app", "subscribe", NAMED | {"function regproc": "shop.ship"}, SUBSCRIPTION, "subscriptions"),
    Call("billing", "mirror_schema", {"schema regnamespace": "copy"}, MIRROR_SCHEMA),
    Call("billing", "mirror_schema", {"schema text": "copy"}, MIRROR_SCHEMA | FOLLOW_COPY | CHOOSE_COPY),
    Call("billing", "mirror_schema", {"schema name": "copy"}, MIRROR_SCHEMA | FOLLOW_COPY | CHOOSE_COPY),
]
# node-postgres and psycopg send a string without a type, Npgsql as text, and JDBC as varchar.
DRIVERS = {
    "untyped": lambda type_: "%s",
    "typed": lambda type_: f"%s::{type_}",
    "varchar": lambda type_: "%s::varchar" if type_ == "text" else f"%s::{type_}",
}


def try_form(role, call, positional, named, parameter):
    """Raises an error unless the call works, and its view shows each argument in the right column."""
    given = [(*declaration.split(), value) for declaration, value in positional + named]
    arguments = [f"{name} => " * (n >= len(positional)) + parameter(type_) for n, (name, type_, _) in enumerate(given)]
    with role.session.transaction(force_rollback=True):
        role(call.before or "SELECT")
        role(f"SELECT outbox.{call.function}({', '.join(arguments)})", *(value for *_, value in given))
        if not call.view:
            return
        columns = [column.name for column in role.session.execute(f"TABLE outbox.{call.view} LIMIT 0").description]
        shown = [(name, type_, value) for name, type_, value in given if name in columns and name != "function" and value]
        is_shown = "".join(f" AND {name}::text = %s::{type_}::text" for name, type_, _ in shown)
        assert role(f"SELECT 1 FROM outbox.{call.view} WHERE true {is_shown}", *(value for *_, value in shown)), "not in its view"


def try_all_forms(program, calls):
    failures = []
    for call in calls:
        for positional, named in call.forms():
            for driver, parameter in DRIVERS.items():
                try:
                    try_form(getattr(program, call.role), call, positional, named, parameter)
                except (psycopg.Error, AssertionError) as error:
                    failures.append(f"{call.function}, {driver}, {len(positional)} positional, named {[*dict(named)]}: {error}")
    assert not failures, "\n".join(failures)


@pytest.mark.long
@pytest.mark.parametrize(
    "with_extension", ["present_sql", pytest.param("sql_of_1_1", marks=pytest.mark.soak("version", of="present_sql"))], indirect=True
)
@pytest.mark.release
def test_each_form_of_a_call_works_with_each_driver(with_extension, closing):
    registry = closing(fixed_registry(7, SCHEMA))
    with_extension.owner(f"""ALTER SERVER kafka OPTIONS (ADD "schema.registry.url" '{registry}')""")
    with_extension.app(SHIP)
    try_all_forms(with_extension, ON_BOTH + WITH_EXTENSION)


@pytest.mark.long
@pytest.mark.release
def test_each_form_of_a_call_works_with_the_script(with_script):
    try_all_forms(with_script, ON_BOTH + WITH_SCRIPT)
