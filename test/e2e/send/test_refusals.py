"""What Kafka refuses: only that becomes a dead letter or is parked, its neighbours arrive once and in order, other topics do not wait."""

import re
import time

import psycopg
import pytest
from harness import RealKafka, install_outbox, wait_until
from harness.install import let_keys_pass_dead_letters
from harness.segments import configure

TOO_LARGE, UNKNOWN_TOPIC, FORBIDDEN, INVALID_RECORD = 10, 3, 29, 87
SMALL_LIMIT = {"max.message.bytes": 2000}
TOO_MUCH = "x" * 5000

COLUMNS = (
    "message_id topic key payload key_bytes payload_bytes headers enqueued_at reason error_code attempts"
    " first_failed_at last_failed_at resends blocks_key corrected original_topic original_key_bytes original_payload_bytes held_back"
    " log_position"
).split()


def enqueue(connection, topic, payload, key=None, headers=None):
    return connection.execute("SELECT outbox.enqueue(%s, %s::text, %s, %s::jsonb)", [topic, payload, key, headers]).fetchone()[0]


def enqueue_one(cluster, database, topic, payload, key=None, headers=None):
    with cluster.connect(database) as c:
        return enqueue(c, topic, payload, key, headers)


def enqueue_twenty(connection, topic, large=()):
    """20 messages of one key, 10,000 bytes together; those in `large` are larger than SMALL_LIMIT alone."""
    return [enqueue(connection, topic, TOO_MUCH if n in large else f"{n:02}" + "x" * 500, "k") for n in range(20)]


def dead_letters(cluster, database):
    with cluster.connect(database, autocommit=True, row_factory=psycopg.rows.dict_row) as c:
        return c.execute("SELECT * FROM outbox.dead_letters ORDER BY enqueued_at").fetchall()


def wait_dead(cluster, database, *message_ids, timeout=30):
    """Wait until exactly these messages are dead; returns their rows."""
    wanted = set(message_ids)
    wait_until(
        lambda: {d["message_id"] for d in dead_letters(cluster, database)} == wanted,
        timeout,
        lambda: f"dead: {dead_letters(cluster, database)}",
    )
    return dead_letters(cluster, database)


def drain(cluster, database):
    assert cluster.value("SELECT outbox.drain('2 min')", dbname=database)


def parked(cluster, database):
    query = "SELECT message_id, error_code, attempts, reason FROM outbox.parked_messages ORDER BY enqueued_at"
    with cluster.connect(database, autocommit=True, row_factory=psycopg.rows.dict_row) as c:
        return c.execute(query).fetchall()


def wait_parked(cluster, database, *message_ids, timeout=30):
    """Wait until exactly these messages are parked; returns their rows."""
    wanted = set(message_ids)

    def reached():
        return {p["message_id"] for p in parked(cluster, database)} == wanted

    wait_until(reached, timeout, lambda: f"parked: {parked(cluster, database)}, dead: {dead_letters(cluster, database)}")
    return parked(cluster, database)


def resend(cluster, database, message_id):
    cluster.sql("SELECT outbox.resend(%s)", [message_id], dbname=database)


def ids(records):
    return [r.id for r in records]


def without(message_ids, *positions):
    return [str(i) for n, i in enumerate(message_ids) if n not in positions]


# ---- sizes


def test_only_the_message_too_large_for_its_topic_is_dead(shared_cluster, database, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1, config=SMALL_LIMIT)
    install_outbox(shared_cluster, kafka, database)
    let_keys_pass_dead_letters(shared_cluster, database)
    with shared_cluster.connect(database) as c:
        sent = enqueue_twenty(c, topic, large=[9])
    with kafka.reader(topic) as reader:
        assert ids(reader.read(until=19)) == without(sent, 9)
        drain(shared_cluster, database)
        reader.assert_nothing_more()
    (dead,) = wait_dead(shared_cluster, database, sent[9])
    assert dead["error_code"] == TOO_LARGE
    assert "max.message.bytes" in dead["reason"]
    assert str(SMALL_LIMIT["max.message.bytes"]) in dead["reason"], "the limit was read from the broker"


# ---- what a dead letter tells, and how it comes back


@pytest.mark.versions
def test_a_dead_letter_tells_everything_and_comes_back_with_the_same_id(shared_cluster, database, kafka, unique):
    headers = '{"a": ["1", null], "b": "2"}'
    install_outbox(shared_cluster, kafka, database)
    shared_cluster.sql("SELECT outbox.set_topic(%s, attempts => 1)", [unique], dbname=database)
    before = shared_cluster.value("SELECT clock_timestamp()")
    message_id = enqueue_one(shared_cluster, database, unique, "päyload", "kéy", headers)
    (dead,) = wait_dead(shared_cluster, database, message_id)
    assert list(dead) == COLUMNS
    assert (dead["topic"], dead["key"], dead["payload"]) == (unique, "kéy", "päyload")
    assert (dead["key_bytes"], dead["payload_bytes"]) == ("kéy".encode(), "päyload".encode())
    assert dead["headers"] == {"a": ["1", None], "b": "2"}
    assert (dead["error_code"], dead["attempts"]) == (UNKNOWN_TOPIC, 1)
    assert "unknown" in dead["reason"] and unique in dead["reason"]
    assert before <= dead["enqueued_at"] <= dead["first_failed_at"] <= dead["last_failed_at"]
    assert dead["last_failed_at"] <= shared_cluster.value("SELECT clock_timestamp()")
    assert state(shared_cluster, database, message_id) == ("dead", None, None)
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):
        shared_cluster.sql("SELECT outbox.wait_published(%s, '1 s')", [message_id], dbname=database)

    topic = kafka.create_topic(unique, partitions=1)
    enqueue_one(shared_cluster, database, topic, "a later message of the key", "kéy")
    resend(shared_cluster, database, message_id)
    with kafka.reader(topic) as reader:
        record, later = reader.read(until=2)
        drain(shared_cluster, database)
        reader.assert_nothing_more()
    assert (later.value, record.id) == (b"a later message of the key", str(message_id))
    assert (record.key, record.value) == ("kéy".encode(), "päyload".encode())
    assert [h for h in record.headers if h[0] != "id"] == [("a", b"1"), ("a", None), ("b", b"2"), ("outbox-resent", b"1")]
    assert record.timestamp == int(dead["enqueued_at"].timestamp() * 1000), "the time of the enqueue"
    assert dead_letters(shared_cluster, database) == []
    assert state(shared_cluster, database, message_id) == ("published", record.partition, record.offset)


def state(cluster, database, message_id):
    query = "SELECT state, kafka_partition, kafka_offset FROM outbox.get_message(%s)"
    (row,) = cluster.sql(query, [message_id], dbname=database)
    return row


def test_a_message_is_dead_again_if_it_fails_again_and_survives_a_crash(make_cluster, kafka, unique):
    cluster = make_cluster()
    topic = kafka.create_topic(unique, partitions=1, config=SMALL_LIMIT)
    install_outbox(cluster, kafka)
    message_id = enqueue_one(cluster, "postgres", topic, TOO_MUCH)
    wait_dead(cluster, "postgres", message_id)
    resend(cluster, "postgres", message_id)
    wait_until(lambda: dead_letters(cluster, "postgres") != [], 30, "it is dead again")
    cluster.sql("CHECKPOINT")
    cluster.crash()
    cluster.start()
    (dead,) = wait_dead(cluster, "postgres", message_id)
    assert (dead["error_code"], dead["attempts"], dead["resends"]) == (TOO_LARGE, 1, 1), "attempts start again"
    assert state(cluster, "postgres", message_id) == ("dead", None, None)
    kafka.alter_topic(topic, {})
    resend(cluster, "postgres", message_id)
    drain(cluster, "postgres")
    wait_until(lambda: dead_letters(cluster, "postgres") == [], 30)
    assert ids(kafka.read_all(unique)) == [str(message_id)]


# ---- topics


@pytest.mark.timed
def test_messages_of_an_unknown_topic_hold_up_no_other_topic_and_go_out_soon_after_it_is_created(shared_cluster, database, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1)
    install_outbox(shared_cluster, kafka, database)
    with shared_cluster.connect(database) as c:
        lost = [enqueue(c, unique + "_missing", "x", "k") for _ in range(3)]
        sent = [enqueue(c, topic, "x", "k") for _ in range(3)]
    with kafka.reader(topic) as reader:
        assert ids(reader.read(until=3)) == without(sent)
        rows = wait_parked(shared_cluster, database, *lost)
        reader.assert_nothing_more()
    assert {r["error_code"] for r in rows} == {UNKNOWN_TOPIC} and dead_letters(shared_cluster, database) == []
    missing = kafka.create_topic(unique + "_missing", partitions=1)
    in_time = enqueue_one(shared_cluster, database, missing, "in time")
    for message_id in (in_time, *lost):
        assert shared_cluster.value("SELECT outbox.wait_published(%s, '2 min')", [message_id], dbname=database)
    assert set(ids(kafka.read_all(missing))) == set(without([in_time, *lost]))


def test_messages_of_a_topic_deleted_in_use_are_parked_and_others_go_on(shared_cluster, database, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1)
    doomed = kafka.create_topic(unique + "_doomed", partitions=1)
    install_outbox(shared_cluster, kafka, database)
    for name in (topic, doomed):
        enqueue_one(shared_cluster, database, name, "before")
    drain(shared_cluster, database)
    kafka.delete_topic(doomed)
    with shared_cluster.connect(database) as c:
        lost = [enqueue(c, doomed, "x") for _ in range(3)]
        sent = enqueue(c, topic, "after")
    with kafka.reader(topic) as reader:
        assert ids(reader.read(until=2))[1] == str(sent)
    rows = wait_parked(shared_cluster, database, *lost, timeout=60)
    assert {r["error_code"] for r in rows} <= {UNKNOWN_TOPIC, -188}


@pytest.fixture(scope="module")
def other_kafka():
    """It creates topics, and closes a connection on which more than 3 MB come at once."""
    with RealKafka({"auto.create.topics.enable": "true", "socket.request.max.bytes": "3000000"}) as kafka:
        yield kafka


@pytest.mark.release
@pytest.mark.long
def test_a_message_for_which_the_brokers_close_the_connection_is_dead(shared_cluster, database, other_kafka, unique):
    topic = other_kafka.create_topic(unique, partitions=1, config={"max.message.bytes": 5_000_000})
    configure(shared_cluster, max_message_bytes=4_000_000)
    try:
        wait_until(lambda: shared_cluster.value("SHOW outbox.max_message_bytes") == "4000000B")
        install_outbox(shared_cluster, other_kafka, database)
        sent = enqueue_one(shared_cluster, database, topic, "x" * 2_900_000)
        too_large = enqueue_one(shared_cluster, database, topic, "x" * 3_000_000)
        (dead,) = wait_dead(shared_cluster, database, too_large)
        assert "socket.request.max.bytes of the brokers is 3000000" in dead["reason"]
        assert ids(other_kafka.read_all(topic)) == [str(sent)]
    finally:
        configure(shared_cluster, max_message_bytes=None)


@pytest.mark.release
@pytest.mark.long
def test_a_broker_that_creates_topics_gets_the_messages(shared_cluster, database, other_kafka, unique):
    kafka = other_kafka
    install_outbox(shared_cluster, kafka, database)
    with shared_cluster.connect(database) as c:
        sent = [enqueue(c, unique, "x", "k") for _ in range(5)]
    assert ids(kafka.consume(unique, until=5)) == without(sent)
    drain(shared_cluster, database)
    assert dead_letters(shared_cluster, database) == []


# ---- rights


@pytest.fixture(scope="module")
def secure_kafka():
    with RealKafka(secure=True) as kafka:
        yield kafka


def install_as(user, cluster, kafka, database):
    options = {"security.protocol": "SASL_SSL", "sasl.mechanism": "PLAIN", "ssl.ca.location": kafka.ca}
    secrets = {"sasl.username": user, "sasl.password": f"{user}-secret"}
    install_outbox(cluster, kafka.secure_bootstrap, database, options=options, user_mapping=secrets)


@pytest.mark.release
def test_who_may_write_nowhere_is_told_which_right_is_missing_as_long_as_it_is(cluster, secure_kafka, unique):
    topic = secure_kafka.create_topic(unique, partitions=1)
    secure_kafka.grant("bob", "Describe", topic=topic)
    install_as("bob", cluster, secure_kafka, "postgres")
    with cluster.connect("postgres") as c:
        sent = [enqueue(c, topic, str(n), "k") for n in range(3)]

    def told():
        ((state, reason),) = cluster.sql("SELECT state, reason FROM outbox.workers WHERE process = 'outbox worker'")
        return (state, reason) if "lets it write to no topic" in (reason or "") else None

    state, reason = wait_until(told, 30)
    logged = len(cluster.log)
    assert state == "backing_off"
    assert reason.startswith("Kafka lets this client in and lets it write to no topic (")
    assert reason.endswith("; grant its user WRITE and DESCRIBE on the topics, and for brokers before 2.8 IDEMPOTENT_WRITE on the cluster")
    # In this time five producers fail one after the other, and to each Kafka answers other questions.
    deadline = time.monotonic() + 8
    while time.monotonic() < deadline:
        assert told() == (state, reason)
        time.sleep(0.05)
    assert "publishes again" not in cluster.log[logged:]
    assert parked(cluster, "postgres") == dead_letters(cluster, "postgres") == []
    secure_kafka.grant("bob", "Write", topic=topic)
    assert ids(secure_kafka.consume(topic, until=3)) == without(sent)
    wait_until(lambda: not told(), 10)


@pytest.mark.release
def test_without_the_right_to_read_limits_a_topic_is_not_forbidden(shared_cluster, database, secure_kafka, unique):
    topic = secure_kafka.create_topic(unique, partitions=1, config=SMALL_LIMIT | {"cleanup.policy": "compact"})
    secure_kafka.grant("alice", "Write", "Describe", topic=topic)
    install_as("alice", shared_cluster, secure_kafka, database)
    with shared_cluster.connect(database) as c:
        c.execute("SELECT outbox.set_topic(%s, order_on_failure => 'until_dead')", [topic])
        sent = enqueue_twenty(c, topic, large=[4])
        sent.append(enqueue(c, topic, "without key, on a compacted topic"))
        sent.append(enqueue(c, topic, "last", "k"))
    with secure_kafka.reader(topic) as reader:
        # With a limit that is not known, a later batch can pass the one that is refused as too large.
        assert sorted(ids(reader.read(until=20))) == sorted(without(sent, 4, 20))
        drain(shared_cluster, database)
        reader.assert_nothing_more()
    rows = wait_dead(shared_cluster, database, sent[4], sent[20])
    assert [r["error_code"] for r in rows] == [TOO_LARGE, INVALID_RECORD]
    assert all(re.search("refused this message alone", r["reason"]) for r in rows), "the broker said so, not we"


@pytest.mark.release
def test_messages_of_a_forbidden_topic_are_parked_until_it_is_granted(shared_cluster, database, secure_kafka, unique):
    allowed = secure_kafka.create_topic(unique, partitions=1)
    forbidden = secure_kafka.create_topic(unique + "_forbidden", partitions=1)
    secure_kafka.grant("alice", "Write", "Describe", topic=allowed)
    install_as("alice", shared_cluster, secure_kafka, database)
    with shared_cluster.connect(database) as c:
        lost = enqueue(c, forbidden, "x", "k")
        sent = enqueue(c, allowed, "x", "k")
    assert ids(secure_kafka.consume(allowed, until=1)) == [str(sent)]
    (row,) = wait_parked(shared_cluster, database, lost)
    assert row["error_code"] == FORBIDDEN and "forbidden" in row["reason"]

    secure_kafka.grant("alice", "Write", "Describe", topic=forbidden)
    assert ids(secure_kafka.consume(forbidden, until=1)) == [str(lost)]
    drain(shared_cluster, database)

    secure_kafka.revoke("alice", "Write", topic=forbidden)
    with shared_cluster.connect(database) as c:
        lost = [enqueue(c, forbidden, "y", "k") for _ in range(3)]
        sent = enqueue(c, allowed, "y", "k")
    assert ids(secure_kafka.consume(allowed, until=2))[1] == str(sent)
    rows = wait_parked(shared_cluster, database, *lost)
    assert {r["error_code"] for r in rows} == {FORBIDDEN}
    assert len(secure_kafka.read_all(forbidden)) == 1
    assert dead_letters(shared_cluster, database) == []


@pytest.mark.release
def test_where_kafka_refuses_the_group_messages_go_on_and_check_kafka_says_what_is_lost(cluster, secure_kafka, unique):
    topic = secure_kafka.create_topic(unique, partitions=1)
    secure_kafka.grant("alice", "Write", "Describe", "Read", topic=topic)
    install_as("alice", cluster, secure_kafka, "postgres")
    enqueue_one(cluster, "postgres", topic, "first")
    drain(cluster, "postgres")
    wait_until(lambda: "publishes without a heartbeat" in cluster.log)
    ((seen, advice),) = cluster.sql("SELECT seen, advice FROM outbox.check_kafka() WHERE subject = 'heartbeat' AND NOT ok")
    assert "Group authorization failed" in seen and "disk snapshot" in advice
    enqueue_one(cluster.restart(), "postgres", topic, "second")
    drain(cluster, "postgres")
    assert [record.value for record in secure_kafka.read_all(topic)] == [b"first", b"second"]
    assert cluster.value('SELECT "group" FROM outbox._heartbeat') is None


# ---- injected

ONE_BATCH = {"linger.ms": 200}  # otherwise the first message may be a batch of its own


def test_a_message_refused_alone_is_dead_with_the_reason_of_the_broker(shared_cluster, database, embedded, unique):
    embedded.create_topic(unique, partitions=1)
    install_outbox(shared_cluster, embedded, database, options=ONE_BATCH)
    let_keys_pass_dead_letters(shared_cluster, database)
    embedded.inject("Produce", "INVALID_RECORD", 2)  # the batch, then its first message
    with shared_cluster.connect(database) as c:
        sent = enqueue_twenty(c, unique)
    with embedded.reader(unique) as reader:
        assert ids(reader.read(until=19)) == without(sent, 0)
        reader.assert_nothing_more()
    (dead,) = wait_dead(shared_cluster, database, sent[0])
    assert dead["error_code"] == INVALID_RECORD
    (lane,) = shared_cluster.sql("SELECT published, failures, last_error FROM outbox.lanes", dbname=database)
    assert lane[:2] == (19, 1)
    assert lane[2] == f'message "{sent[0]}": ' + dead["reason"]
