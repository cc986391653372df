"""Topics that refuse everything for now: their messages are parked, others go on, and all arrive in order once the topic works."""

import threading
import time

import pytest
from harness import install_outbox, limit, wait_until
from harness.sizes import size
from harness.troubled_kafka import LaggingKafka

UNKNOWN_TOPIC = 3
# 10 s, doubled with each attempt, up to 5 min, and of that a random part.
WITHIN_BACKOFF = """
SELECT attempts BETWEEN 1 AND 9,
       next_attempt_at - last_failed_at BETWEEN '0' AND least(interval '5 min', interval '10 s' * 2 ^ (attempts - 1)) + interval '1 s'
FROM outbox._held_topic
"""


def enqueue(c, topic, payload, key=None):
    return c.execute("SELECT outbox.enqueue(%s, %s::text, %s)", [topic, payload, key]).fetchone()[0]


def count(cluster, relation):
    return cluster.value(f"SELECT count(*) FROM outbox.{relation}")


def held(cluster):
    return cluster.sql("SELECT DISTINCT topic, attempts, error_code FROM outbox.parked_messages ORDER BY 1")


def wait_parked(cluster, number, timeout=30):
    wait_until(lambda: count(cluster, "parked_messages") == number, timeout, lambda: f"{count(cluster, 'parked_messages')} parked")


def order_of(records):
    """Of each key the payloads, as numbers."""
    keys = {}
    for record in records:
        keys.setdefault(record.key, []).append(int(record.value))
    return keys


def assert_in_order(records, number):
    for key, numbers in order_of(records).items():
        if key is not None:
            assert numbers == sorted(set(numbers)), f"key {key}"
    assert sorted(int(r.value) for r in records) == list(range(number))


@pytest.mark.parametrize("seconds", size([3], [10, 40]))
def test_a_topic_that_is_created_later_gets_everything_in_order(seconds, cluster, kafka, unique):
    install_outbox(cluster, kafka)
    stop = threading.Event()
    number = [0]

    def write():
        with cluster.connect("postgres", autocommit=True) as c:
            while not stop.wait(0.01):
                enqueue(c, unique, str(number[0]), None if number[0] % 5 == 0 else f"k{number[0] % 3}")
                number[0] += 1

    writer = threading.Thread(target=write)
    writer.start()
    created_at = time.monotonic() + seconds
    try:
        wait_until(lambda: time.monotonic() > created_at, seconds + 30)
        wait_until(lambda: count(cluster, "parked_messages") > 10, 30)
        assert cluster.sql(WITHIN_BACKOFF) == [(True, True)], held(cluster)
        kafka.create_topic(unique, partitions=3)
        wait_until(lambda: count(cluster, "parked_messages") == 0, 60, lambda: held(cluster))
        # Also while new messages of the keys go on coming: they are not parked for ever.
        before = number[0]
        wait_until(lambda: number[0] > before + 50, 30)
    finally:
        stop.set()
        writer.join()
    assert cluster.value("SELECT outbox.drain('2 min')")
    with kafka.reader(unique) as reader:
        records = reader.read(until=number[0])
        reader.assert_nothing_more()
    assert_in_order(records, number[0])
    assert count(cluster, "dead_letters") == 0 and count(cluster, "_held_topic") == 0 and count(cluster, "_parked") == 0


# Nobody submits a message of it: what is parked waits for the next attempt, and new ones of its keys wait behind.
@pytest.mark.parametrize("anew", ["worker", pytest.param("configuration", marks=pytest.mark.release)])
def test_a_missing_topic_is_also_looked_for_after_a_new_start(anew, cluster, kafka, unique):
    install_outbox(cluster, kafka)
    cluster.sql("SELECT outbox.set_topic(%s, backoff_cap => '1 hour')", [unique])
    with cluster.connect("postgres") as c:
        enqueue(c, unique, "0", "k")
    wait_parked(cluster, 1)
    cluster.sql("UPDATE outbox.parked_messages SET next_attempt_at = now() + interval '50 min'")
    worker = cluster.worker_pids("postgres")[0]
    if anew == "worker":
        cluster.sql("SELECT pg_terminate_backend(%s)", [worker])
        wait_until(lambda: cluster.worker_pids("postgres") not in ([], [worker]), 30)
    else:
        cluster.sql("""ALTER SERVER kafka OPTIONS (ADD "client.id" 'another')""")
    kafka.create_topic(unique, partitions=1)
    wait_until(lambda: count(cluster, "parked_messages") == 0, 30, lambda: held(cluster))
    assert kafka.consume(unique, until=1)[0].value == b"0"


def test_attempts_are_used_up_and_the_key_goes_on_with_the_next(cluster, kafka, unique):
    install_outbox(cluster, kafka)
    cluster.sql("SELECT outbox.set_topic(%s, attempts => 3, backoff => '100 ms', backoff_cap => '200 ms', "
                "order_on_failure => 'until_dead')", [unique])
    with cluster.connect("postgres") as c:
        sent = [enqueue(c, unique, str(n), "k") for n in range(3)]
    wait_until(lambda: count(cluster, "dead_letters") == 3, 60, lambda: held(cluster))
    rows = cluster.sql("SELECT message_id, attempts, error_code FROM outbox.dead_letters ORDER BY message_id")
    assert sorted(rows) == sorted((message_id, 3, UNKNOWN_TOPIC) for message_id in sent)
    assert count(cluster, "parked_messages") == 0 and count(cluster, "_held_topic") == 0
    kafka.create_topic(unique, partitions=1)
    assert cluster.value("SELECT outbox.resend_all(%s)", [unique]) == 3
    with kafka.reader(unique) as reader:
        assert [r.value for r in reader.read(until=3)] == [b"0", b"1", b"2"]


@pytest.mark.versions
def test_a_restart_changes_nothing(cluster, kafka, unique):
    install_outbox(cluster, kafka)
    with cluster.connect("postgres") as c:
        for n in range(100):
            enqueue(c, unique, str(n), f"k{n % 3}")
    wait_parked(cluster, 100)
    cluster.crash()
    cluster.start()
    wait_parked(cluster, 100)  # parked rows are written as progress is: without waiting for the disk, both or none
    with cluster.connect("postgres") as c:
        for n in range(100, 120):
            enqueue(c, unique, str(n), f"k{n % 3}")
    kafka.create_topic(unique, partitions=2)
    with kafka.reader(unique) as reader:
        assert_in_order(reader.read(until=120), 120)


def test_a_retry_of_a_large_message_writes_little(cluster, kafka, unique):
    install_outbox(cluster, kafka)
    cluster.sql("SELECT outbox.set_topic(%s, attempts => 100, backoff => '1 min')", [unique])
    cluster.sql("SELECT outbox.enqueue(%s, repeat('x', 200000))", [unique])
    wait_parked(cluster, 1)
    cluster.sql("CHECKPOINT")  # so that the first change of a page afterwards is in the log as a whole, and the second is not

    def attempt():
        attempts = cluster.value("SELECT attempts FROM outbox.parked_messages")
        cluster.sql("UPDATE outbox.parked_messages SET next_attempt_at = clock_timestamp()")
        before = cluster.value("SELECT pg_current_wal_insert_lsn()")
        wait_until(lambda: cluster.value("SELECT attempts FROM outbox.parked_messages") > attempts, 30)
        return cluster.value("SELECT pg_current_wal_insert_lsn() - %s::pg_lsn", [before])

    attempt()
    assert min(attempt() for _ in range(3)) < 1000


@pytest.mark.release
def test_many_messages_of_a_topic_that_does_not_exist_cost_a_handful_of_requests(cluster, kafka, unique, closing):
    wire = closing(LaggingKafka(kafka, unique))
    began = time.monotonic()
    install_outbox(cluster, wire)
    cluster.sql("SELECT outbox.set_topic(%s, backoff => '1 day', backoff_cap => '1 day')", [unique])
    number = size(5000, 100_000)
    enqueue_all = "SELECT count(outbox.enqueue(%s, (n - 1)::text, (n %% 10)::text)) FROM generate_series(1, %s) n"
    cluster.sql(enqueue_all, [unique, number])
    wait_parked(cluster, number, 60)
    one = cluster.value("SELECT message_id FROM outbox.parked_messages LIMIT 1")
    for attempts in (2, 3):
        cluster.sql("UPDATE outbox.parked_messages SET next_attempt_at = now() WHERE message_id = %s", [one])
        # Messages that were parked after the first attempt have had one less.
        wait_until(lambda attempts=attempts: max(row[1] for row in held(cluster)) >= attempts, 60, lambda: held(cluster))
    # Between its attempts the worker looks for the topic by the clock, whatever the number of messages.
    assert 0 < wire.asked["others"] <= 10 + 2 * (time.monotonic() - began)
    assert not wire.asked["producers"], "no message was sent"
    (row,) = cluster.sql("SELECT parked FROM outbox.topics WHERE topic = %s", [unique])
    assert row == (number,)
    kafka.create_topic(unique, partitions=3)
    with kafka.reader(unique) as reader:
        assert_in_order(reader.read(until=number), number)


def published_within(c, topic, seconds):
    """Whether a message of another topic is within limit(seconds), with all that this takes."""
    (sent,) = c.execute("SELECT outbox.enqueue(%s, 'x'::text)", [topic]).fetchone()
    return c.execute("SELECT outbox.wait_published(%s, make_interval(secs => %s))", [sent, limit(seconds)]).fetchone()[0]


@pytest.mark.timed
def test_an_operator_who_is_not_ready_yet_does_not_hold_up_the_lane_when_the_topic_works(cluster, kafka, unique):
    missing, good = f"{unique}.missing", kafka.create_topic(unique)
    install_outbox(cluster, kafka)
    cluster.sql("SELECT count(outbox.enqueue(%s, n::text, 'k')) FROM generate_series(0, 99) n", [missing])
    wait_parked(cluster, 100)
    with cluster.connect() as operator, cluster.connect(autocommit=True) as c:
        assert published_within(c, good, 10)
        operator.execute("UPDATE outbox.parked_messages SET next_attempt_at = clock_timestamp() + interval '1 s'")
        kafka.create_topic(missing, partitions=1)
        wait_parked(cluster, 0)
        for _ in range(5):
            assert published_within(c, good, 5)
        operator.commit()
    assert "lock timeout" not in cluster.log
    wait_until(lambda: count(cluster, "_held_topic") == 0, 30, "the topic is not held any more")
    assert_in_order(kafka.read_all(missing), 100)


@pytest.mark.release
@pytest.mark.timed
def test_a_segment_with_large_parked_messages_goes_without_holding_up_the_lane(cluster, kafka, unique):
    missing, good = f"{unique}.missing", kafka.create_topic(unique)
    install_outbox(cluster, kafka)
    number = size(500, 3000)
    rule = "SELECT outbox.set_topic(%s, attempts => 100000, backoff => '50 ms', backoff_cap => '100 ms')"
    cluster.sql(rule, [missing])
    many = "SELECT count(outbox.enqueue(%s, n || repeat(md5(random()::text), 6000), 'k')) FROM generate_series(1, %s) n"
    cluster.sql(many, [missing, number])
    wait_parked(cluster, number, 60)
    with cluster.connect(autocommit=True) as c:
        cluster.configure(**{"outbox.retention": "0s"})
        cluster.reload()
        c.execute("SELECT outbox.roll()")
        gone = "SELECT to_regclass('outbox._message_1') IS NULL"
        while not c.execute(gone).fetchone()[0]:
            assert published_within(c, good, 2)
            assert c.execute("SELECT count(*) FROM outbox.messages WHERE topic = %s", [missing]).fetchone() == (number,)
    assert count(cluster, "_parked_message") == number
    assert "ERROR" not in cluster.log
