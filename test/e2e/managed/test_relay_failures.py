"""Relays that are killed, replaced or doubled, and sources that crash or fail over: nothing is lost, and a key keeps its order."""

import contextlib
import json
import pathlib
import time

import psycopg
import pytest
from harness import install_outbox, measured, seeded, size, wait_until
from harness.load import Load, check
from harness.relay import confirm_withdrawal
from harness.source import wait_source

ENQUEUE = "SELECT count(outbox.enqueue(%s, n, 'key')) FROM generate_series(%s::integer, %s) n"


@pytest.fixture
def make_relay(make_cluster, kafka):
    def make(bootstrap=kafka):
        relay = make_cluster()
        install_outbox(relay, bootstrap)
        return relay

    return make


def assert_each_key_ends_with_its_newest(load, records):
    last = {record.key.decode(): json.loads(record.value)["version"] for record in sorted(records, key=lambda r: r.offset)}
    newest = dict(load.cluster.sql("SELECT key, version FROM aggregate WHERE version > 0", dbname=load.dbname))
    assert last == newest


def test_a_second_relay_waits_and_takes_over_and_the_first_one_sends_nothing_old(source, make_relay, make_embedded):
    kafka, cut_off = make_embedded(), make_embedded()
    for broker in (kafka, cut_off):
        broker.create_topic("orders", 1)
    first, second = make_relay(cut_off), make_relay(kafka)
    source.add_to(first).sql(ENQUEUE, ["orders", 0, 0])
    source.wait_empty()
    source.add_to(second)
    wait_source(second, "state = 'waiting' AND code = 'other_cluster'")
    cut_off.down()
    source.sql(ENQUEUE, ["orders", 1, 5])
    wait_source(first, "pending = 5")
    # The first relay loses the source while its producer has the five messages.
    source.add_to(first, conninfo=f"{source.conninfo} user=nobody")
    wait_source(first, "state = 'backing_off'")
    source.sql("SELECT outbox.adopt()")
    source.wait_empty()
    source.add_to(first)
    wait_source(first, "state = 'waiting'")
    cut_off.up()
    wait_until(lambda: first.value("SELECT outbox.drain('1 s')"))
    assert [int(record.value) for record in kafka.read_all("orders")] == [1, 2, 3, 4, 5]
    assert [int(record.value) for record in cut_off.read_all("orders")] == [0]
    assert first.sql("SELECT payload, state FROM outbox.messages") == [("0", "published")]


@pytest.mark.release
def test_a_pause_warns_of_the_other_relay_and_only_the_one_that_fetches_withdraws(source, make_relay, kafka, unique):
    topic, first, second, said = kafka.create_topic(unique, 1), make_relay(), make_relay(), []
    for relay, state in ((first, "running"), (second, "waiting")):
        source.add_to(relay)
        wait_source(relay, f"state = '{state}'")
        with relay.connect() as session:
            session.add_notice_handler(lambda notice: said.append(notice.message_primary))
            session.execute("SELECT outbox.pause_topic(%s)", [topic])
    assert said == ["this pause does not stop another relay"] * 2
    source.sql(ENQUEUE, [topic, 1, 10])
    wait_until(lambda: first.value("SELECT parked = 10 FROM outbox.failures"))
    first.sql("SELECT outbox.withdraw(message_id, 'early') FROM outbox.messages WHERE payload = '1'")
    source.wait_backlog("dead = 1")
    source.add_to(first, conninfo=f"{source.conninfo} user=nobody")
    wait_until(lambda: second.value("SELECT parked = 9 FROM outbox.failures"))
    with first.connect() as session:
        session.execute("SELECT outbox.withdraw_all(%s, 'cut off')", [topic])
        assert session.execute("SELECT count(*) FROM outbox.dead_letters WHERE reason ~ 'cut off .Kafka may have'").fetchone() == (9,)
        session.rollback()
    source.add_to(first)
    wait_source(first, "state = 'waiting'")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="another relay has this source"):
        first.sql("SELECT outbox.withdraw_all(%s, 'why')", [topic])
    assert second.value("SELECT outbox.withdraw_all(%s, 'why')", [topic]) == 9
    confirm_withdrawal(second, topic)
    for relay in (first, second):
        relay.sql("SELECT outbox.resume_topic(%s), outbox.resend_failed()", [topic])
        assert relay.value("SELECT outbox.drain('5 min')")
    assert kafka.read_all(topic) == []


def test_without_a_relay_expired_ids_also_leave_in_repeatable_read(shared_source):
    source = shared_source
    consume = "SELECT count(outbox.consume_once('c', gen_random_uuid())) FROM generate_series(1, 3000)"
    source.sql("INSERT INTO outbox._seen SELECT '2000-01-01', 'c', 'old', n FROM generate_series(1, 100) n")
    with source.connect() as late:
        late.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        source.sql(f"SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; {consume}", user="app")
        assert source.value("SELECT count(*) FROM outbox._seen WHERE scope = 'old'") == 0
        late.execute(consume)


def threads_for_broker(pid, broker):
    """librdkafka names a client's thread after the id of its broker."""
    found = set()
    for thread in pathlib.Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):  # it has ended meanwhile
            if (thread / "comm").read_text() == f"rdk:broker{broker}\n":
                found.add(thread.name)
    return found


@pytest.mark.release
@pytest.mark.timed
def test_a_lost_lease_ends_the_producers_that_have_its_messages_together_and_no_other(source, make_cluster, make_embedded):
    relay = make_cluster({"outbox.source_timeout": "2s", "outbox.check_after_crash": "off"})
    bystander, hanging, names = make_embedded(brokers=2), make_embedded(), ("a", "b", "c", "d")
    bystander.create_topic("local", 1)
    bystander.set_leader("local", 0, 2)
    install_outbox(relay, bystander)
    for name in names:
        hanging.create_topic(name, 1)
        install_outbox(relay, hanging, server=name)
        relay.sql("SELECT outbox.set_topic(%s, server => %s)", [name, name])
    enqueue_for_each = "SELECT count(outbox.enqueue(topic, 'x')) FROM unnest(%s::text[]) topic"
    source.add_to(relay).sql(enqueue_for_each, [["local", *names]])
    source.wait_empty()
    worker = relay.wait_worker()
    of_bystander = threads_for_broker(worker, 2)

    hanging.delay(60_000)
    source.sql(enqueue_for_each, [list(names)])
    wait_source(relay, f"pending = {len(names)}")
    source.add_to(relay, conninfo=f"{source.conninfo} user=nobody")
    lost_at = time.monotonic()
    wait_until(lambda: relay.value("SELECT count(*) = 0 FROM outbox.messages WHERE state = 'pending'"))
    took = time.monotonic() - lost_at
    assert of_bystander & threads_for_broker(worker, 2)
    measured("seconds for the rest of the lease and the grace", took, below=2 + 2)
    print(f"lapsed after {took:.1f} s")

    hanging.delay(0)
    source.add_to(relay).wait_empty()


def test_an_empty_relay_sends_what_the_lost_one_had_and_keeps_its_dead_letters_dead(source, make_relay, kafka, unique):
    topic, missing = kafka.create_topic(unique, partitions=1, config={"max.message.bytes": 2000}), f"{unique}_missing"
    lost = make_relay()
    dead = source.add_to(lost).value("SELECT outbox.enqueue(%s, repeat('1', 3000), 'key')", [topic])
    source.sql(ENQUEUE, [topic, 1, 2])
    source.sql(ENQUEUE, [missing, 1, 3])
    source.wait_backlog("(waiting, dead) = (5, 1)")
    letters = "SELECT message_id, error_code, reason FROM outbox.dead_letters"
    ((_, code, reason),) = lost.sql(letters)
    lost.close()
    kafka.create_topic(missing, partitions=1)
    kafka.alter_topic(topic, {"max.message.bytes": 1_000_000})
    empty = make_relay()
    source.add_to(empty).wait_backlog("(waiting, dead) = (2, 1)")
    assert [[int(record.value) for record in kafka.read_all(name)] for name in (topic, missing)] == [[], [1, 2, 3]]
    assert (code, empty.sql(letters)) == (10, [(dead, 10, f"an earlier relay has made it a dead letter: {reason}")])
    empty.sql("SELECT outbox.discard(%s, 'too large')", [dead])
    assert [int(record.value) for record in kafka.consume(topic, until=2)] == [1, 2]


@pytest.mark.long
def test_kills_of_source_and_relay_lose_nothing(source, make_relay, kafka, unique):
    topic, rng = kafka.create_topic(unique, partitions=3), seeded("kills")
    relay = make_relay()
    source.add_to(relay)
    with Load(source.cluster, topic, source.dbname, writers=size(3, 8), asynchronous=0.2, through_crashes=True, pause_s=0.01) as load:
        ways = ["source", "relay", "relay process", "replace"] * size(1, 15)
        for way in rng.sample(ways, len(ways)):
            wait_source(relay, "state = 'running'")
            load.wait_for_more(rng.randrange(20, 200))
            if way == "replace":
                relay.kill9()
                relay.close()
                relay = make_relay()
                source.add_to(relay)
            elif way == "relay process":
                relay.sql("SELECT pg_terminate_backend(pid) FROM outbox.workers WHERE process = 'outbox relay'")
            else:
                victim = source.cluster if way == "source" else relay
                victim.crash()
                victim.start()
    source.wait_empty()
    records = kafka.read_all(topic)
    print(f"{len(ways)} kills, {len(records)} records, {check(load, records, repeats=True)} of them repeats")
    assert_each_key_ends_with_its_newest(load, records)


@pytest.mark.release
def test_a_failover_of_the_source_hides_nothing(source, make_relay, kafka, unique, closing):
    topic, primary, relay = kafka.create_topic(unique, partitions=3), source.cluster, make_relay()
    load = Load(primary, topic, source.dbname, writers=size(3, 8), through_crashes=True, pause_s=0.01)
    standby = closing(primary.standby())
    source.add_to(relay, conninfo=f"{source.conninfo} host=127.0.0.1,127.0.0.1 port={standby.port},{primary.port}")
    with load:
        load.wait_for_more(size(100, 3000))
        # The primary goes on alone, so ids and xids that the relay has seen come again.
        standby.promote()
        load.wait_for_more(100)
        primary.crash()
    load.cluster = source.cluster = standby
    with Load(standby, topic, source.dbname, name="after", writers=size(3, 8), pause_s=0.01) as after:
        after.wait_for_more(size(200, 3000))
    source.wait_empty()
    records = kafka.read_all(topic)
    check(after, [record for record in records if record.key.startswith(b"after")])
    survivors = load.events()
    lost_at_the_source = [record for record in records if record.key.startswith(b"load") and record.id not in survivors]
    load.acknowledged &= survivors.keys()
    repeats = check(load, [record for record in records if record.id in survivors], repeats=True)
    print(f"{len(records)} records, {repeats} repeats, {len(lost_at_the_source)} of transactions that the failover has lost")
