"""A relay fetches the messages of a source and publishes them; the source forgets one only when Kafka has it."""

import datetime
import socket

import psycopg
import pytest
from harness import free_port, install_outbox, size, wait_until
from harness.install import let_keys_pass_dead_letters
from harness.load import Load, check
from harness.source import Source, wait_source

ENQUEUE_MANY = "SELECT count(outbox.enqueue(%s, n, n %% 10)) FROM generate_series(%s::integer, %s) n"


@pytest.fixture
def source(managed, unique):
    yield Source(managed, unique)
    managed.dropdb(unique)


@pytest.fixture
def relay(cluster, kafka):
    install_outbox(cluster, kafka)
    return cluster


@pytest.fixture
def topic(kafka, unique):
    return kafka.create_topic(unique, partitions=1)


def values(kafka, topic):
    return [int(record.value) for record in kafka.read_all(topic)]


@pytest.mark.versions
@pytest.mark.basic
def test_a_message_keeps_its_id_time_and_headers_and_is_an_ordinary_one_on_the_relay(source, relay, kafka, topic):
    message_id = source.value("""SELECT outbox.enqueue(%s, 'é', 42, '{"type": ["a", null]}')""", [topic], user="app")
    enqueued_at = source.value("SELECT enqueued_at FROM outbox.messages")
    source.add_to(relay).wait_empty()
    (record,) = kafka.read_all(topic)
    assert (record.key, record.value) == (b"42", "é".encode())
    assert list(record.headers) == [("id", str(message_id).encode()), ("type", b"a"), ("type", None)]
    epoch = datetime.datetime.fromtimestamp(0, datetime.UTC)
    assert record.timestamp == (enqueued_at - epoch) // datetime.timedelta(milliseconds=1)
    shown = "SELECT state, enqueued_at, kafka_offset, headers ->> 'outbox-source' FROM outbox.get_message(%s)"
    assert relay.sql(shown, [message_id]) == [("published", enqueued_at, 0, source.dbname)]
    assert relay.sql("SELECT published, found, changed FROM outbox.verify(%s)", [topic]) == [(1, 1, 0)]
    wait_source(relay, "state = 'running' AND (fetched, pending, lag) = (1, 0, '0')")
    assert relay.value("SELECT value FROM outbox.metrics WHERE name = 'outbox_source_messages_fetched_total'") == 1
    assert relay.value("SELECT outbox.replay(%s, NULL, NULL)", [topic]) == 1
    assert kafka.consume(topic, until=2)[1].id == str(message_id)


def test_late_commits_savepoints_and_prepared_transactions_arrive_once_and_in_order(source, relay, kafka, unique):
    topic = kafka.create_topic(unique, partitions=3)
    source.add_to(relay)
    load = Load(source.cluster, topic, source.dbname, writers=size(4, 8), prepared=0.2, asynchronous=0.2)
    with load, load.asleep():
        load.wait_for_more(size(200, 5000))
        source.sql("SELECT count(outbox.enqueue(%s, n)) FROM generate_series(1, 9000) n", [kafka.create_topic(f"{unique}_bulk")])
        load.wait_for_more(50)
    source.wait_empty()
    check(load, kafka.read_all(topic))
    assert sorted(values(kafka, f"{unique}_bulk")) == list(range(1, 9001))


def test_scheduled_messages_stay_at_the_source_until_they_are_due(source, relay, kafka, topic):
    schedule = "SELECT outbox.enqueue(%s, %s, publish_at => 'infinity')"
    due, cancelled, _ = (source.value(schedule, [topic, n], user="app") for n in (1, 2, 3))
    source.add_to(relay)
    wait_source(relay, "state = 'running'")
    assert source.value("SELECT outbox.cancel(%s) AND outbox.reschedule(%s, now())", [cancelled, due], user="app")
    assert [record.id for record in kafka.consume(topic, until=1)] == [str(due)]
    assert source.value("SELECT outbox.cancel(%s)", [due], user="app") is False
    source.wait_backlog("(waiting, scheduled) = (0, 1)")
    assert relay.value("SELECT count(*) FROM outbox.messages") == 1


def test_parked_messages_stay_at_the_source_and_go_out_once_after_a_new_connection(source, relay, kafka, topic, unique):
    missing = f"{unique}_missing"
    source.add_to(relay).sql(ENQUEUE_MANY, [missing, 1, 30])
    source.sql(ENQUEUE_MANY, [topic, 1, 5])
    source.wait_backlog("waiting = 30")
    wait_until(lambda: relay.value("SELECT count(*) FROM outbox.parked_messages") == 30)
    source.cluster.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'relay' AND datname = %s", [source.dbname])
    wait_source(relay, "state = 'running' AND fetched = 65")
    wait_until(lambda: relay.value("SELECT count(*) FROM outbox.parked_messages") == 30)
    kafka.create_topic(missing, partitions=1)
    source.wait_empty()
    assert values(kafka, missing) == list(range(1, 31))
    assert relay.sql("SELECT state, count(*) FROM outbox.messages GROUP BY 1") == [("published", 35)]


@pytest.mark.basic
def test_a_dead_letter_stays_at_the_source_until_it_is_resent_or_discarded(source, relay, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1, config={"max.message.bytes": 2000})
    large = "SELECT outbox.enqueue(%s, repeat('1', 3000), 1)"
    resent, discarded = source.value(large, [topic]), source.value(large, [topic])
    source.sql("SELECT outbox.enqueue(%s, 3, 1)", [topic])
    let_keys_pass_dead_letters(relay)
    source.add_to(relay).wait_backlog("(waiting, dead) = (0, 2)")
    wait_source(relay, "pending = 0 AND lag = '0'")
    relay.sql("SELECT outbox.discard(%s, 'too large')", [discarded])
    source.wait_backlog("dead = 1")
    relay.sql("""SELECT outbox.resend(%s, '{"payload": "1"}')""", [resent])
    source.wait_empty()
    assert values(kafka, topic) == [3, 1]


def test_rows_that_fail_the_checks_are_dead_letters_and_block_nothing(source, relay, kafka, topic):
    reasons = {
        "topic = 'a b'": "illegal topic name",
        """headers = '{"outbox-source": "other"}'""": "is reserved",
        "headers = '[1]'": "must be a JSON object",
        "payload = convert_to(repeat('x', 1000001), 'UTF8')": "outbox.max_message_bytes",
        "headers = jsonb_build_object(repeat('n', 1000001), '[]'::jsonb)": "outbox.max_message_bytes",
        "enqueued_at = 'infinity'": "out of range",
    }
    last = len(reasons) + 2
    source.sql(ENQUEUE_MANY, [topic, 1, last])
    ids = {
        change: source.value(f"UPDATE outbox._outgoing SET {change} WHERE payload = '{number}' RETURNING message_id")
        for number, change in enumerate(reasons, 2)
    }
    source.add_to(relay).wait_backlog(f"(waiting, dead) = (0, {len(reasons)})")
    assert values(kafka, topic) == [1, last]
    found = dict(relay.sql("SELECT message_id, reason FROM outbox.dead_letters"))
    for change, words in reasons.items():
        assert words in found[ids[change]], change
    wait_until(lambda: relay.value("SELECT told_at FROM outbox.alerts WHERE code = 'dead_letters'"))


@pytest.mark.release
def test_rows_that_are_larger_than_they_say_are_dead_letters_although_no_answer_holds_them_all(managed, relay, kafka, topic, unique):
    relay.configure(**{"outbox.source_timeout": "2min"})
    relay.reload()
    source = Source(managed, unique)
    source.sql(ENQUEUE_MANY, [topic, 1, 2])
    source.sql("""SELECT outbox.enqueue(%s, 0, headers => '{"n": "v"}')""", [topic])
    source.sql("UPDATE outbox._outgoing SET headers = jsonb_build_object(repeat('n', 2000000), '[]'::jsonb) WHERE headers ? 'n'")
    source.sql("""
        INSERT INTO outbox._outgoing
        SELECT nextval('outbox._message_id'), xid, enqueued_at, gen_random_uuid(), size, is_text, topic, key, payload, headers
        FROM outbox._outgoing, generate_series(1, 104) WHERE headers IS NOT NULL""")
    source.sql(ENQUEUE_MANY, [topic, 3, 4])
    source.add_to(relay).wait_backlog("(waiting, dead) = (0, 105)")
    assert "more than 80 MB in one answer" in relay.log
    assert sorted(values(kafka, topic)) == [1, 2, 3, 4]
    assert relay.sql("SELECT reason, count(*) FROM outbox.dead_letters GROUP BY 1") == [
        ("The message has 2000009 bytes, and outbox.max_message_bytes allows 1000000.", 105)
    ]
    managed.dropdb(unique)


@pytest.mark.release
@pytest.mark.long
@pytest.mark.parametrize(
    ("change", "keeps_payload"),
    [
        ("headers = jsonb_build_object('n', array_fill(1e100000, '{2100}'))", True),
        ("payload = convert_to(repeat(repeat('x', 1000), 210000), 'UTF8')", False),
    ],
    ids=["headers", "payload"],
)
def test_a_row_that_no_answer_can_hold_is_a_dead_letter(source, relay, kafka, topic, change, keeps_payload):
    relay.configure(**{"outbox.source_timeout": "2min"})
    relay.reload()
    source.sql(ENQUEUE_MANY, [topic, 1, 3])
    source.sql(f"UPDATE outbox._outgoing SET {change} WHERE payload = '2'")
    source.add_to(relay).wait_backlog("(waiting, dead) = (0, 1)")
    assert sorted(values(kafka, topic)) == [1, 3]
    ((*kept, reason),) = relay.sql("SELECT topic, payload, reason FROM outbox.dead_letters")
    assert kept == ([topic, "2"] if keeps_payload else ["outbox.illegal-topic", None])
    assert "too large to be fetched" in reason


def test_a_dump_of_a_source_hides_nothing_where_its_xids_are_not_reached_yet(source, relay, kafka, topic):
    source.sql(ENQUEUE_MANY, [topic, 1, 5])
    source.sql("UPDATE outbox._outgoing SET xid = (xid::text::bigint + 1000000)::text::xid8, id = id + 5000000")
    source.add_to(relay).wait_empty()
    assert values(kafka, topic) == [1, 2, 3, 4, 5]


@pytest.mark.release
def test_a_copy_of_a_relay_neither_sends_nor_fetches_until_the_source_is_added_again(source, relay, kafka, topic):
    relay.sql("SELECT outbox.pause()")
    source.add_to(relay).sql(ENQUEUE_MANY, [topic, 1, 5])
    wait_source(relay, "pending = 5")
    dump = relay.dump()
    relay.sql("SELECT outbox.drop_source(%s)", [source.dbname])
    relay.restore(dump, relay.createdb("copy"))
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):
        relay.sql("SELECT outbox.add_source(%s)", [source.dbname], "copy")
    relay.sql("SELECT outbox.adopt(), outbox.resume()", dbname="copy")
    wait_until(lambda: relay.value("SELECT outbox.drain('1 s')", dbname="copy"))
    wait_source(relay, "state = 'awaiting_adoption'", "copy")
    source.wait_backlog("waiting = 5 AND relay IS NULL")
    assert values(kafka, topic) == []
    relay.sql("SELECT outbox.add_source(%s)", [source.dbname], "copy")
    source.wait_empty()
    assert values(kafka, topic) == [1, 2, 3, 4, 5]


def test_sources_that_fail_say_why_and_delay_no_other(source, relay, kafka, topic, managed, closing):
    hanging = closing(socket.create_server(("127.0.0.1", 0)))
    address = f"host=127.0.0.1 port={managed.port}"
    failing = {
        "hangs": (f"host=127.0.0.1 port={hanging.getsockname()[1]}", "does not answer"),
        "closed": (f"postgresql://relay:s3cret@127.0.0.1:{free_port()}/shop", "Connection refused"),
        "plain": (f"{address} dbname=postgres user=relay", "Run outbox-events.sql"),
        "denied": (f"{address} dbname={source.dbname} user=app", "outbox.grant_relay()"),
    }
    relay.sql("SELECT outbox.set_alert('source_away', after => '0')")
    for name, (conninfo, _) in failing.items():
        relay.sql("SELECT outbox.add_source(%s, %s)", [name, conninfo])
    second_host = f"host=127.0.0.1,localhost port={free_port()},{managed.port} dbname={source.dbname} user=relay"
    source.add_to(relay, conninfo=second_host).sql(ENQUEUE_MANY, [topic, 1, 5])
    source.wait_empty()
    relay.configure(**{"outbox.source_timeout": "1s"})
    relay.reload()
    for name, (_, words) in failing.items():
        says = "SELECT strpos(reason, %s) > 0 AND lag IS NULL FROM outbox.sources WHERE name = %s"
        wait_until(lambda name=name, words=words, says=says: relay.value(says, [words, name]), message=name)
    told = "SELECT ARRAY(SELECT subject FROM outbox.alerts WHERE code = 'source_away' AND told_at IS NOT NULL AND ended_at IS NULL)"
    wait_until(lambda: set(relay.value(told)) == set(failing))
    assert "s3cret" not in relay.log + str(relay.sql("SELECT srvoptions FROM pg_foreign_server"))
    assert relay.value("SELECT umoptions FROM pg_user_mappings WHERE srvname = 'closed'") == ["password=s3cret"]


@pytest.mark.release
def test_messages_of_an_earlier_connection_are_awaited_without_fetching_them_again(source, relay, kafka, topic):
    relay.sql("SELECT outbox.pause()")
    source.add_to(relay).sql(ENQUEUE_MANY, [topic, 1, 5000])
    wait_source(relay, "pending = 5000")
    source.cluster.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'relay' AND datname = %s", [source.dbname])
    wait_source(relay, "state = 'running' AND code = 'earlier_messages' AND lag > '0'")
    relay.sql("SELECT outbox.resume()")
    source.wait_empty()
    assert values(kafka, topic) == list(range(1, 5001))


@pytest.mark.release
def test_a_source_may_be_on_a_server_that_has_the_library(relay, kafka, topic):
    beside = Source(relay).add_to(relay)
    beside.sql(ENQUEUE_MANY, [topic, 1, 30_000])
    beside.wait_empty()
    assert values(kafka, topic) == list(range(1, 30_001))
    assert "does not fetch" not in relay.log


@pytest.mark.release
def test_many_sources_share_one_relay(managed, source, relay, kafka, topic):
    names = [f"{source.dbname}_{n}" for n in range(size(3, 30))]
    for n, name in enumerate(names):
        managed.createdb(name, template=source.dbname)
        relay.sql("SELECT outbox.add_source(%s, %s)", [name, f"{source.conninfo} dbname={name}"])
        managed.sql(ENQUEUE_MANY, [topic, n * 100, n * 100 + 99], name)
    wait_source(relay, "(fetched, pending) = (100, 0)")
    assert sorted(values(kafka, topic)) == list(range(len(names) * 100))
    for name in names:
        managed.dropdb(name)
