"""What becomes of later messages of a key when one is refused: until_dead, block_key, lax, and strict topics."""

import pytest
from harness import install_outbox, wait_until

SMALL_LIMIT = {"max.message.bytes": 2000}
TOO_MUCH = "x" * 5000
ONE_BATCH = {"linger.ms": 200}  # else some of the key may be on their way already, which only strict forbids


def enqueue(c, topic, payload, key=None):
    return c.execute("SELECT outbox.enqueue(%s, %s::text, %s)", [topic, payload, key]).fetchone()[0]


def enqueue_mixed(cluster, database, topic, others=40):
    """One transaction: of key k a good one, one too large, two good ones; other keys and none in between."""
    with cluster.connect(database) as c:
        sent = {"k": [], "others": []}
        for n in range(4):
            sent["k"].append(enqueue(c, topic, TOO_MUCH if n == 1 else f"k{n}", "k"))
            for i in range(others // 4):
                key = None if i % 3 == 0 else f"other{i}"
                sent["others"].append(str(enqueue(c, topic, f"{n}.{i}", key)))
    return sent


def dead(cluster, database):
    return [r[0] for r in cluster.sql("SELECT message_id FROM outbox.dead_letters", dbname=database)]


def parked(cluster, database):
    query = "SELECT message_id FROM outbox.parked_messages"
    return {r[0] for r in cluster.sql(query, dbname=database)}


def values(records, key):
    return [r.value.decode() for r in records if r.key == key]


def others(records):
    return sorted(r.id for r in records if r.key != b"k")


def topic_with(cluster, database, kafka, unique, **settings):
    topic = kafka.create_topic(unique, partitions=1, config=SMALL_LIMIT)
    given = "".join(f", {name} => '{value}'" for name, value in settings.items())
    cluster.sql(f"SELECT outbox.set_topic(%s{given})", [topic], dbname=database)
    return topic


@pytest.fixture
def own_cluster(make_cluster, pre_checks):
    return make_cluster({"outbox.check_topic_limits": pre_checks})


@pytest.mark.parametrize(("order", "pre_checks"), [("until_dead", "off"), ("lax", "on")])
def test_a_refused_message_is_dead_and_later_ones_of_its_key_go_on(order, own_cluster, kafka, unique):
    install_outbox(own_cluster, kafka, options=ONE_BATCH)
    topic = topic_with(own_cluster, "postgres", kafka, unique, order_on_failure=order)
    sent = enqueue_mixed(own_cluster, "postgres", topic)
    with kafka.reader(topic) as reader:
        records = reader.read(until=43)
        assert own_cluster.value("SELECT outbox.drain('2 min')")
        reader.assert_nothing_more()
    assert values(records, b"k") == ["k0", "k2", "k3"]
    assert others(records) == sorted(sent["others"])
    assert dead(own_cluster, "postgres") == [sent["k"][1]] and not parked(own_cluster, "postgres")


@pytest.mark.parametrize("pre_checks", [pytest.param("on", marks=pytest.mark.basic), "off"])
def test_by_default_a_dead_letter_holds_back_its_key_and_its_resend_goes_first(own_cluster, kafka, unique):
    install_outbox(own_cluster, kafka, options=ONE_BATCH)
    topic = kafka.create_topic(unique, partitions=1, config=SMALL_LIMIT)
    sent = enqueue_mixed(own_cluster, "postgres", topic)
    with kafka.reader(topic) as reader:
        records = reader.read(until=41)
        wait_until(lambda: parked(own_cluster, "postgres") == set(sent["k"][2:]), 30)
        reader.assert_nothing_more()
        assert values(records, b"k") == ["k0"] and others(records) == sorted(sent["others"])
        assert dead(own_cluster, "postgres") == [sent["k"][1]]
        own_cluster.sql("SELECT outbox.enqueue(%s, 'k4'::text, 'k')", [topic])
        wait_until(lambda: len(parked(own_cluster, "postgres")) == 3, 30)
        (explained,) = own_cluster.sql("SELECT state, explanation FROM outbox.explain(%s)", [sent["k"][2]])
        assert explained[0] == "parked" and str(sent["k"][1]) in explained[1]
        assert own_cluster.sql("SELECT held_back FROM outbox.dead_letters") == [(3,)]
        assert "1 dead letter, holding back 3 later messages, see" in own_cluster.value("SELECT max(text) FROM outbox._problems")
        kafka.alter_topic(topic, {"max.message.bytes": 100_000})
        wait_until(lambda: own_cluster.sql("SELECT outbox.resend_failed()") and len(reader.read_all()) == 45)
        records = reader.read(until=45)
    assert values(records, b"k") == ["k0", TOO_MUCH, "k2", "k3", "k4"]
    wait_until(lambda: not parked(own_cluster, "postgres"), 30)


def test_a_blocked_key_stays_blocked_over_a_restart(cluster, kafka, unique):
    install_outbox(cluster, kafka, options=ONE_BATCH)
    topic = topic_with(cluster, "postgres", kafka, unique, order_on_failure="block_key")
    sent = enqueue_mixed(cluster, "postgres", topic, others=4)
    wait_until(lambda: parked(cluster, "postgres") == set(sent["k"][2:]), 30)
    cluster.restart()
    with cluster.connect("postgres") as c:
        late = enqueue(c, topic, "k4", "k")
        free = enqueue(c, topic, "free", "free")
    assert cluster.value("SELECT outbox.wait_published(%s, '2 min')", [free])
    wait_until(lambda: parked(cluster, "postgres") == {*sent["k"][2:], late}, 30)
    cluster.sql("SELECT outbox.resend_all(%s)", [topic])
    wait_until(lambda: cluster.sql("SELECT resends, held_back FROM outbox.dead_letters") == [(1, 3)], 30)
    cluster.sql("SELECT outbox.resend_all(%s, target_topic => %s)", [topic, kafka.create_topic(f"{unique}.large")])
    wait_until(lambda: len(parked(cluster, "postgres")) == 0, 30)
    with kafka.reader(topic) as reader:
        assert values(reader.read(until=9), b"k") == ["k0", "k2", "k3", "k4"]


def test_block_key_keeps_later_ones_behind_one_that_has_used_up_its_attempts(cluster, embedded, unique):
    topic = embedded.create_topic(unique, partitions=1)
    embedded.topic_error(topic, "UNKNOWN_TOPIC_OR_PART")
    install_outbox(cluster, embedded)
    rule = "SELECT outbox.set_topic(%s, order_on_failure => 'block_key', attempts => 1, backoff => '10 ms', backoff_cap => '10 ms')"
    cluster.sql(rule, [topic])
    with cluster.connect("postgres", autocommit=True) as c:
        first = enqueue(c, topic, "1", "k")
        wait_until(lambda: dead(cluster, "postgres") == [first], 30)
        embedded.topic_error(topic, "NO_ERROR")
        other = enqueue(c, topic, "other", "other")
        assert cluster.value("SELECT outbox.wait_published(%s, '2 min')", [other])
        second = enqueue(c, topic, "2", "k")
        wait_until(lambda: parked(cluster, "postgres") == {second}, 30)
        assert cluster.sql("SELECT waits_for FROM outbox.parked_messages") == [(first,)]
        cluster.sql("SELECT outbox.resend(%s)", [first])
    with embedded.reader(topic) as reader:
        records = reader.read(until=3)
        reader.assert_nothing_more()
    assert [r.value for r in records] == [b"other", b"1", b"2"]


def test_by_default_messages_wait_for_a_missing_topic_without_a_limit(cluster, embedded, unique):
    topic = embedded.create_topic(unique, partitions=1)
    embedded.topic_error(topic, "UNKNOWN_TOPIC_OR_PART")
    install_outbox(cluster, embedded)
    cluster.sql("SELECT outbox.set_topic(%s, backoff => '1 ms', backoff_cap => '1 ms')", [topic])
    cluster.sql("SELECT outbox.enqueue(%s, 'placed', 'k')", [topic])
    wait_until(lambda: cluster.value("SELECT max(attempts) > 12 FROM outbox.parked_messages"), 30)
    embedded.topic_error(topic, "NO_ERROR")
    cluster.sql("SELECT outbox.enqueue(%s, 'cancelled', 'k')", [topic])
    assert values(embedded.consume(topic, until=2), b"k") == ["placed", "cancelled"]


def test_the_end_of_a_block_does_not_read_the_messages_that_another_topic_has_parked(make_cluster, kafka, unique):
    cluster = make_cluster({"shared_preload_libraries": "outbox, pg_stat_statements", "pg_stat_statements.track": "all"})
    busy, other = (kafka.create_topic(f"{unique}.{name}", 1, SMALL_LIMIT) for name in ("busy", "other"))
    install_outbox(cluster, kafka, options=ONE_BATCH)
    backlog = "SELECT count(outbox.enqueue(%s, repeat('x', CASE i WHEN 0 THEN 5000 ELSE 1 END), 'k')) FROM generate_series(0, %s::int) AS i"
    for topic, behind in (busy, 10_000), (other, 1):
        cluster.sql(backlog, [topic, behind])
    wait_until(lambda: cluster.value("SELECT count(*) = 2 FROM outbox.dead_letters WHERE held_back IN (1, 10000)"))
    cluster.sql("CREATE EXTENSION pg_stat_statements; SELECT pg_stat_statements_reset()")
    cluster.sql("SELECT outbox.discard_all(%s, 'wrong')", [other])
    kafka.consume(other, until=1)
    buffers = "SELECT sum(shared_blks_hit + shared_blks_read) FROM pg_stat_statements WHERE query ~ 'FROM outbox._parked p WHERE p.lane'"
    assert 0 < cluster.value(buffers) < 100


def test_a_discard_frees_the_dedup_key_for_the_right_message(shared_cluster, database, kafka, unique):
    install_outbox(shared_cluster, kafka, database)
    topic = kafka.create_topic(unique, partitions=1, config=SMALL_LIMIT)

    def send(payload, key):
        return shared_cluster.value("SELECT outbox.enqueue(%s, %s::text, %s, dedup_key => %s)", [topic, payload, key, key], database)

    wrong = [send(TOO_MUCH, key) for key in "ab"]
    wait_until(lambda: len(dead(shared_cluster, database)) == 2, 30)
    assert send("too early", "a") == wrong[0]
    shared_cluster.sql("SELECT outbox.discard(%s, 'wrong'), outbox.discard_all(%s, 'wrong')", [wrong[0], topic], database)
    right = [send("right", key) for key in "ab"]
    assert [send("repeated", key) for key in "ab"] == right
    assert {record.id for record in kafka.consume(topic, until=2)} == set(map(str, right))


def test_what_waits_for_a_dead_letter_of_its_key_uses_up_no_attempts(cluster, embedded, unique):
    topic = embedded.create_topic(unique, partitions=1)
    embedded.topic_error(topic, "UNKNOWN_TOPIC_OR_PART")
    install_outbox(cluster, embedded)
    rule = "SELECT outbox.set_topic(%s, order_on_failure => 'block_key', attempts => 3, backoff => '20 ms', backoff_cap => '20 ms')"
    cluster.sql(rule, [topic])
    with cluster.connect("postgres") as c:
        first = enqueue(c, topic, "1", "k")
        c.commit()
        wait_until(lambda: dead(cluster, "postgres") == [first], 30)
        # with others that have their attempts; and two of a key that are parked together
        tried = [enqueue(c, topic, "other", "other"), enqueue(c, topic, "a", "together"), enqueue(c, topic, "no key")]
        waiting = [enqueue(c, topic, "2", "k"), enqueue(c, topic, "b", "together")]
    wait_until(lambda: set(dead(cluster, "postgres")) == {first, *tried}, 30, lambda: dead(cluster, "postgres"))
    wait_until(lambda: parked(cluster, "postgres") == set(waiting), 30, lambda: parked(cluster, "postgres"))
    shown = "SELECT message_id, attempts, waits_for FROM outbox.parked_messages ORDER BY enqueued_at"
    assert cluster.sql(shown) == [(waiting[0], 0, first), (waiting[1], 0, tried[1])]
    assert cluster.sql("SELECT DISTINCT attempts, first_failed_at >= enqueued_at FROM outbox.dead_letters") == [(3, True)]
    assert cluster.value("SELECT failures FROM outbox.lanes") == 4
    embedded.topic_error(topic, "NO_ERROR")
    cluster.sql("SELECT outbox.resend_all()")
    with embedded.reader(topic) as reader:
        records = reader.read(until=6)
        reader.assert_nothing_more()
    assert values(records, b"k") == ["1", "2"] and values(records, b"together") == ["a", "b"]


@pytest.mark.parametrize(("first", "pre_checks"), [(True, "off"), (False, "on")], ids=["refused_first", "refused_later"])
def test_in_a_strict_topic_nothing_overtakes(first, own_cluster, kafka, unique):
    """Also with the refused record as the producer's first to its partition, and with small batches under way."""
    install_outbox(own_cluster, kafka, options={"batch.num.messages": 3})
    topic = topic_with(own_cluster, "postgres", kafka, unique, strict="true", order_on_failure="block_key")
    keys = [f"k{n}" for n in range(5)]
    with own_cluster.connect("postgres") as c:
        if not first:
            for key in keys:
                enqueue(c, topic, "before", key)
        refused = enqueue(c, topic, TOO_MUCH, keys[0])
        for n in range(40):
            for key in keys:
                enqueue(c, topic, str(n), key)
    wait_until(lambda: len(parked(own_cluster, "postgres")) == 40, 30)
    with kafka.reader(topic) as reader:
        records = reader.read(until=4 * 40 + (0 if first else 5))
        reader.assert_nothing_more()
        before = [] if first else ["before"]
        assert values(records, b"k0") == before
        for key in keys[1:]:
            assert values(records, key.encode()) == before + [str(n) for n in range(40)]
        assert dead(own_cluster, "postgres") == [refused]
        assert own_cluster.sql("SELECT sum(overtaken) FROM outbox.topics WHERE topic = %s", [topic]) in ([(0,)], [(None,)])
        own_cluster.sql("SELECT outbox.discard(%s, 'gone')", [refused])
        records = reader.read(until=5 * 40 + (0 if first else 5))
    assert values(records, b"k0") == before + [str(n) for n in range(40)]


def overtakings(numbers):
    """How often one came after a later one."""
    return sum(later > n for i, n in enumerate(numbers) for later in numbers[:i])


@pytest.mark.parametrize(
    ("strict", "order", "pre_checks"),
    [
        (True, "until_dead", "on"),
        (False, "block_key", "on"),
        pytest.param(True, "block_key", "off", marks=pytest.mark.release),
        pytest.param(False, "lax", "off", marks=pytest.mark.release),
    ],
)
def test_a_limit_lowered_under_way(strict, order, pre_checks, own_cluster, kafka, unique):
    """What is on its way may pass the refused one, and that is counted; in a strict topic nothing does; without loss."""
    install_outbox(own_cluster, kafka, options={"batch.num.messages": 3})
    topic = kafka.create_topic(unique, partitions=1)
    own_cluster.sql("SELECT outbox.set_topic(%s, order_on_failure => %s, strict => %s)", [topic, order, strict])
    with own_cluster.connect("postgres") as c:
        enqueue(c, topic, TOO_MUCH, "warm")
    assert own_cluster.value("SELECT outbox.drain('2 min')")
    kafka.alter_topic(topic, SMALL_LIMIT)
    with own_cluster.connect("postgres") as c:
        sent = [enqueue(c, topic, TOO_MUCH if n == 14 else str(n), "k" if n % 2 == 0 else f"other{n % 3}") for n in range(120)]
    of_k = [n for n in range(0, 120, 2) if n != 14]
    wait_until(lambda: dead(own_cluster, "postgres") == [sent[14]], 30)
    with kafka.reader(topic) as reader:
        if order == "block_key":
            # What was on its way is on the topic.
            wait_until(lambda: own_cluster.sql("SELECT count(*) FROM outbox.messages WHERE state = 'pending'") == [(0,)], 30)
            waiting = parked(own_cluster, "postgres")
            behind = {sent[n] for n in of_k if n > 14}
            assert waiting <= behind
            assert not strict or waiting == behind
            own_cluster.sql("SELECT outbox.discard(%s, 'nobody wants it')", [sent[14]])
        records = reader.read(until=120)
        wait_until(lambda: not parked(own_cluster, "postgres"), 30)
        reader.assert_nothing_more()
    got = {key: [int(r.value) for r in records if r.key == key and r.value != TOO_MUCH.encode()] for key in {r.key for r in records}}
    assert sorted(got[b"k"]) == of_k
    counted = own_cluster.value("SELECT coalesce(sum(overtaken), 0) FROM outbox.topics WHERE topic = %s", [topic])
    seen = sum(overtakings(numbers) for numbers in got.values())
    if strict:
        assert (seen, counted) == (0, 0)
    else:
        # The dead letter, too, was passed by what was on its way; how many those were is on no topic.
        assert seen <= counted <= seen + sum(n > 14 for n in of_k)
