"""A dead letter on a relay holds back its key, whose messages stay at the source."""

import psycopg
import pytest
from harness import seeded, size, wait_until
from harness.altered import altered

SEND = "SELECT outbox.enqueue(%s, %s::text, %s::text)"
MANY = "SELECT count(outbox.enqueue(%s, lpad(i::text, 900), 'k')) FROM generate_series(1, %s::integer) AS i"
TOO_MUCH = "x" * 5000


def values(kafka, topic, key=b"k"):
    return [record.value.decode().strip() for record in kafka.read_all(topic) if record.key == key]


def wait_held_back(relay, count):
    relay.wait("SELECT array_agg(held_back) = ARRAY[%s::bigint] FROM outbox.dead_letters WHERE blocks_key", [count])


@pytest.fixture
def limited(request, kafka, unique):
    """A topic that takes no large message, and the rules of its relay. Its parameter says who refuses."""
    if request.param == "refused_by_kafka":
        return kafka.create_topic(unique, 1, {"max.message.bytes": 2000}), ""
    return kafka.create_topic(unique, 1), f"SELECT outbox.set_topic('{unique}', max_message_bytes => 2000)"


@pytest.mark.parametrize("limited", ["refused_by_kafka"], indirect=True)
def test_a_blocked_key_fills_no_relay_and_its_resend_goes_first_on_the_next_one(source, new_relay, kafka, limited):
    topic, rules = limited
    relay = new_relay({"outbox.source_parked_limit": "1MB"}).add(source, rules=rules)
    large = source.value(SEND, [topic, TOO_MUCH, "k"])
    source.wait_backlog("dead = 1")
    source.sql(MANY, [topic, 2000])
    source.sql(SEND, [topic, "free", "other"])
    assert [record.value for record in kafka.consume(topic, until=1)] == [b"free"]
    wait_held_back(relay, 2000)
    assert relay.value("SELECT count(*) FROM outbox.parked_messages") == 0
    assert "holds back 2000 messages" in relay.value("SELECT explanation FROM outbox.explain(%s)", [large])
    wait_until(lambda: "holding back 2000 later messages" in relay.alert("dead_letters"))

    relay.throw_away()
    relay = new_relay().add(source, rules=rules)
    wait_held_back(relay, 2000)
    relay.call("resend(%s, %s)", large, '{"payload": "mended"}')
    source.sql(SEND, [topic, "last", "k"])
    source.wait_empty()
    assert values(kafka, topic) == ["mended", *map(str, range(1, 2001)), "last"]


@pytest.mark.parametrize("limited", ["refused_by_the_relay"], indirect=True)
def test_a_discard_lets_the_key_go_up_to_its_next_dead_letter_and_frees_the_dedup_key(source, new_relay, kafka, limited):
    topic, rules = limited
    once = "SELECT outbox.enqueue(%s, %s::text, 'k', dedup_key => 'order 7')"
    first = source.value(once, [topic, TOO_MUCH])
    later = [source.value(SEND, [topic, payload, "k"]) for payload in ("a", TOO_MUCH, "b")]
    relay = new_relay().add(source, rules=rules)
    wait_held_back(relay, 3)
    assert source.value(once, [topic, "too early"]) == first
    relay.call("discard(%s, 'wrong')", first)
    wait_held_back(relay, 1)
    assert [record.value for record in kafka.consume(topic, until=1)] == [b"a"]
    relay.call("discard(%s, 'wrong')", later[1])
    source.wait_empty()
    assert source.value(once, [topic, "right"]) != first
    source.wait_empty()
    assert values(kafka, topic) == ["a", "b", "right"]


@pytest.mark.release
@pytest.mark.parametrize("limited", ["refused_by_kafka"], indirect=True)
def test_a_withdrawal_reaches_the_messages_behind_a_dead_letter_and_the_others_stay_behind_it(source, new_relay, kafka, limited):
    topic, rules = limited
    relay = new_relay().add(source, rules=rules)
    large = source.value(SEND, [topic, TOO_MUCH, "k"])
    source.wait_backlog("dead = 1")
    bad = '{"deploy": "bad"}'
    source.sql("SELECT outbox.enqueue(%s, 'wrong'::text, 'k', headers => %s)", [topic, bad])
    source.sql(SEND, [topic, "right", "k"])
    wait_held_back(relay, 2)
    relay.call("pause_topic(%s)", topic)
    wait_until(lambda: relay.call("withdraw_all(%s, 'bad', headers => %s)", topic, bad) is not None and not relay.warnings)
    assert relay.value("SELECT array_agg(payload) FROM outbox.dead_letters WHERE NOT blocks_key") == ["wrong"]
    relay.call("resume_topic(%s)", topic)
    source.sql(SEND, [topic, "last", "k"])
    source.sql(SEND, [topic, "free", "other"])
    assert [record.value for record in kafka.consume(topic, until=1)] == [b"free"]
    wait_held_back(relay, 2)
    assert "withdrawn" not in wait_until(lambda: "2 dead letters" in (alert := relay.alert("dead_letters")) and alert)
    relay.call("resend(%s, %s)", large, '{"payload": "mended"}')
    kafka.consume(topic, until=4)
    assert values(kafka, topic) == ["mended", "right", "last"]


def test_a_resume_is_refused_while_a_withdrawal_has_left_messages_at_the_source(source, new_relay, kafka, orders):
    relay = new_relay().add(source, rules=f"SELECT outbox.set_topic('{orders}', max_message_bytes => 2000)")
    for payload in (TOO_MUCH, "wrong"):
        source.sql(SEND, [orders, payload, "k"])
    wait_held_back(relay, 1)
    relay.call("pause_topic(%s)", orders)
    assert relay.call("withdraw_all(%s, 'bad deploy')", orders) == 0
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="has not reached all messages"):
        relay.call("resume_topic(%s)", orders)
    with relay.cluster.connect(autocommit=True) as session, session.transaction(force_rollback=True):
        session.execute("SELECT outbox.resume_topic(%s, publish_rest => true)", [orders])

    relay.call("discard_all(%s, 'bad deploy')", orders)
    relay.wait_parked(1)
    wait_until(lambda: relay.call("withdraw_all(%s, 'bad deploy')", orders) is not None and not relay.warnings)
    relay.call("resume_topic(%s)", orders)
    source.sql(SEND, [orders, "right", "k"])
    assert [record.value for record in kafka.consume(orders, until=1)] == [b"right"]


def block_with_backlog(source, topic, key, count):
    """The first message is too large for the topic, and all are fetched before Kafka says so."""
    payload = "lpad(i::text, CASE i WHEN 0 THEN 5000 ELSE 900 END)"
    source.sql(f"SELECT count(outbox.enqueue(%s, {payload}, %s::text)) FROM generate_series(0, %s::integer) AS i", [topic, key, count])


@pytest.mark.parametrize("limited", ["refused_by_kafka"], indirect=True)
def test_blocked_keys_whose_messages_were_fetched_before_the_refusal_give_their_room_back(source, new_relay, kafka, limited):
    topic, _ = limited
    relay = new_relay({"outbox.source_parked_limit": "2MB"}).add(source)
    tenants = [f"tenant {number}" for number in range(5)]
    for count, tenant in enumerate(tenants, 1):
        block_with_backlog(source, topic, tenant, 700)
        relay.wait("SELECT count(*) = %s FROM outbox.dead_letters WHERE held_back = 700", [count])
    source.sql(SEND, [topic, "free", "other"])
    assert [record.value for record in kafka.consume(topic, until=1)] == [b"free"]
    assert relay.value("SELECT count(*) FROM outbox.parked_messages") < 700
    for (letter,) in relay.sql("SELECT message_id FROM outbox.dead_letters"):
        relay.call("resend(%s, %s)", letter, '{"payload": "0"}')
    source.wait_empty()
    assert [values(kafka, topic, tenant.encode()) for tenant in tenants] == [[*map(str, range(701))]] * len(tenants)


@pytest.mark.parametrize("limited", ["refused_by_kafka"], indirect=True)
def test_beside_a_missing_topic_that_fills_the_relay_a_blocked_key_does_not_stop_its_topic(source, new_relay, kafka, limited):
    topic, _ = limited
    relay = new_relay({"outbox.source_parked_limit": "4MB"}).add(source)
    source.sql(MANY, [f"{topic}.missing", 6000])
    relay.wait("SELECT count(*) = 1 FROM outbox._held_at_source")
    block_with_backlog(source, topic, "k", 100)
    wait_held_back(relay, 100)
    source.sql(SEND, [topic, "free", "other"])
    assert [record.value for record in kafka.consume(topic, until=1)] == [b"free"]
    assert relay.sql("SELECT topic FROM outbox._held_at_source") == [(f"{topic}.missing",)]


def test_the_end_of_a_block_reads_only_the_messages_of_its_key(source, new_relay, kafka, orders, healthy):
    relay = new_relay().add(source, rules="SELECT outbox.set_topic('*', max_message_bytes => 2000)")
    block_with_backlog(source, orders, "k", 5000)
    wait_held_back(relay, 5000)
    # The relay's counts of waiting messages read them too, so the rows that it is sent are counted.
    source.sql("CREATE SEQUENCE public.sent; GRANT USAGE ON SEQUENCE public.sent TO relay")
    with altered(source, "_fetch", lambda column, type: column == "id" and ("real.id + 0 * nextval('public.sent')", type)):
        block_with_backlog(source, healthy, "k", 3)
        relay.wait("SELECT count(*) = 2 FROM outbox.dead_letters WHERE held_back > 0")
        relay.call("discard_all(%s, 'wrong')", healthy)
        kafka.consume(healthy, until=3)
    assert values(kafka, healthy) == ["1", "2", "3"]
    assert source.value("SELECT last_value FROM public.sent") < 100


def test_a_message_between_two_dead_letters_of_its_key_is_not_given_back(source, new_relay, kafka, unique):
    topic = kafka.create_topic(unique, 1, {"max.message.bytes": 2000})
    # Kafka refuses the first message, and the relay itself the last one.
    payload = "lpad(i::text, CASE i WHEN 0 THEN 5000 WHEN 201 THEN 50000 ELSE 900 END)"
    source.sql(f"SELECT count(outbox.enqueue(%s, {payload}, 'k')) FROM generate_series(0, 201) AS i", [topic])
    relay = new_relay({"outbox.source_parked_limit": "1MB"})
    relay.add(source, rules=f"SELECT outbox.set_topic('{topic}', max_message_bytes => 20000)")
    source.wait_backlog("dead = 2")
    relay.sql("SELECT outbox.resend(message_id, jsonb_build_object('payload', btrim(payload))) FROM outbox.dead_letters")
    source.wait_empty()
    assert values(kafka, topic) == [*map(str, range(202))]


@pytest.mark.long
def test_a_healthy_key_goes_on_and_all_keep_their_order_in_a_story_of_blocks_a_missing_topic_and_new_relays(
    source, new_relay, kafka, unique
):
    dice, topic = seeded("blocked keys"), kafka.create_topic(unique, 1, {"max.message.bytes": 2000})
    small = {"outbox.source_parked_limit": "1MB"}
    burst = """SELECT count(outbox.enqueue(%s, lpad(i::text, CASE WHEN i = ANY (%s::integer[]) THEN 5000 ELSE 500 END), %s::text))
               FROM generate_series(%s::integer, %s::integer) AS i"""
    # An odd number is discarded, also if a new relay shows its letter again.
    settle = """SELECT CASE WHEN payload::integer %% 2 = 1 THEN outbox.discard(message_id, 'wrong')::text
                            ELSE outbox.resend(message_id, jsonb_build_object('payload', btrim(payload)))::text END
                FROM outbox.dead_letters WHERE key = ANY (%s)"""
    sent, discarded = dict.fromkeys("abcdef", 0), set()
    relay = new_relay(small).add(source)
    source.sql(MANY, [f"{topic}.missing", 1500])
    steps = size(12, 100)
    with kafka.reader(topic) as reader:
        for step in range(steps):
            key, count = dice.choice([*sent]), dice.randint(100, 400)
            large = dice.sample(range(sent[key], sent[key] + count), 2)
            source.sql(burst, [topic, large, key, sent[key], sent[key] + count - 1])
            sent[key] += count
            discarded |= {(key, number) for number in large if number % 2}
            if step % 12 == 6:
                relay.throw_away()
                relay = new_relay(small).add(source)
            relay.sql(settle, [dice.sample([*sent], 2)])
            source.sql(SEND, [topic, step, "healthy"])
            reader.read(until=lambda records, step=step: any((one.key, one.value) == (b"healthy", b"%d" % step) for one in records))
    left = "SELECT count(*) FROM outbox._outgoing WHERE topic = %s"
    wait_until(lambda: relay.sql(settle, [[*sent]]) is not None and source.value(left, [topic]) == 0, 120, interval=0.1)
    for key, count in sent.items():
        first_arrivals = [*dict.fromkeys(map(int, values(kafka, topic, key.encode())))]
        assert first_arrivals == [number for number in range(count) if (key, number) not in discarded], key
