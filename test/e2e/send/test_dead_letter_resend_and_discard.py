"""What operators do with dead letters: resend with corrections, resend many at once, discard; and what explain says meanwhile."""

import collections

import psycopg
import pytest
from harness import install_outbox, wait_until
from harness.install import let_keys_pass_dead_letters
from harness.sizes import size

SMALL_LIMIT = {"max.message.bytes": 2000}
TOO_MUCH = "x" * 5000


def enqueue(c, topic, payload, key=None):
    return c.execute("SELECT outbox.enqueue(%s, %s::text, %s)", [topic, payload, key]).fetchone()[0]


def count(cluster, view, dbname):
    return cluster.value(f"SELECT count(*) FROM outbox.{view}", dbname=dbname)


def wait_count(cluster, view, number, dbname, timeout=30):
    wait_until(lambda: count(cluster, view, dbname) == number, timeout, lambda: f"{count(cluster, view, dbname)} in {view}")


def explain(cluster, message_id, dbname):
    query = "SELECT state, explanation FROM outbox.explain(%s)"
    (row,) = cluster.sql(query, [message_id], dbname=dbname)
    return row


def headers_of(record):
    return {name: value.decode() for name, value in record.headers}


def published_at(cluster, message_id, dbname):
    query = "SELECT state, kafka_partition, kafka_offset, published_at IS NOT NULL FROM outbox.explain(%s)"
    (row,) = cluster.sql(query, [message_id], dbname=dbname)
    return row


@pytest.fixture
def dead(shared_cluster, database, kafka, unique):
    """A topic that takes now what it refused before, and the ids of its dead letters, of 5 keys."""
    number = size(50, 2000)
    topic = kafka.create_topic(unique, partitions=2, config=SMALL_LIMIT)
    install_outbox(shared_cluster, kafka, database)
    let_keys_pass_dead_letters(shared_cluster, database)
    with shared_cluster.connect(database) as c:
        ids = [str(enqueue(c, topic, f"{n:06}{TOO_MUCH}", f"k{n % 5}")) for n in range(number)]
    wait_count(shared_cluster, "dead_letters", number, database)
    kafka.alter_topic(topic, {})
    # The brokers need a moment: what is resent is not to be refused a second time.
    resend_until_published(shared_cluster, database, ids.pop())
    return topic, ids


def resend_until_published(cluster, dbname, message_id):
    def resent():
        if cluster.value("SELECT state FROM outbox.get_message(%s)", [message_id], dbname=dbname) == "dead":
            cluster.sql("SELECT outbox.resend(%s)", [message_id], dbname=dbname)
        return cluster.value("SELECT state FROM outbox.get_message(%s)", [message_id], dbname=dbname) == "published"

    wait_until(resent, 30)


@pytest.mark.basic
def test_a_correction_is_sent_and_the_original_is_kept(shared_cluster, database, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1, config=SMALL_LIMIT)
    other = kafka.create_topic(f"{unique}_other", partitions=1)
    install_outbox(shared_cluster, kafka, database)
    let_keys_pass_dead_letters(shared_cluster, database)
    with shared_cluster.connect(database) as c:
        first = enqueue(c, topic, TOO_MUCH, "k")
        second = enqueue(c, topic, TOO_MUCH, "k")
    wait_count(shared_cluster, "dead_letters", 2, database)
    state, text = explain(shared_cluster, first, database)
    assert state == "dead" and f"outbox.resend('{first}')" in text and topic in text

    resend = "SELECT outbox.resend(%s, %s::jsonb)"
    shared_cluster.sql(resend, [first, '{"payload_base64": "AP8=", "key": "K"}'], dbname=database)
    shared_cluster.sql(resend, [second, f'{{"topic": "{other}"}}'], dbname=database)
    (record,) = read(kafka, topic, 1)
    assert (record.id, record.key, record.value) == (str(first), b"K", b"\x00\xff")
    assert headers_of(record)["outbox-resent"] == "1"
    (moved,) = read(kafka, other, 1)
    assert (moved.id, moved.key, moved.value) == (str(second), b"k", TOO_MUCH.encode())
    assert shared_cluster.value("SELECT outbox.drain('2 min')", dbname=database)
    query = (
        "SELECT message_id, outcome, topic, original_topic, original_key_bytes, length(original_payload_bytes)"
        " FROM outbox.settled_dead_letters ORDER BY enqueued_at"
    )
    assert shared_cluster.sql(query, dbname=database) == [
        (first, "resent", topic, topic, b"k", len(TOO_MUCH)),
        (second, "resent", other, topic, b"k", len(TOO_MUCH)),
    ]
    assert published_at(shared_cluster, first, database) == ("published", 0, record.offset, True)
    state, text = explain(shared_cluster, second, database)
    assert text.startswith(f'published to topic "{other}", partition 0, offset {moved.offset}, at ') and "resent by" in text


def read(kafka, topic, number):
    with kafka.reader(topic) as reader:
        records = reader.read(until=number)
        reader.assert_nothing_more()
    return records


def assert_once_each(kafka, topic, ids):
    """Besides the one that was resent to see whether it works."""
    records = [r for r in read(kafka, topic, len(ids) + 1) if r.id in set(ids)]
    assert collections.Counter(r.id for r in records) == collections.Counter(ids)
    return records


def test_a_discarded_message_is_never_sent_and_resend_all_keeps_the_order_of_the_others(shared_cluster, database, kafka, dead):
    topic, ids = dead
    with shared_cluster.connect(database, autocommit=True) as c:
        c.execute("SELECT outbox.discard(%s, 'sent by mail')", [ids[0]])
        for again in ("outbox.discard(%s, 'twice')", "outbox.resend(%s)"):
            with pytest.raises(psycopg.errors.NoDataFound):
                c.execute(f"SELECT {again}", [ids[0]])
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="was discarded"):
            c.execute("SELECT outbox.wait_published(%s, '1 s')", [ids[0]])
        assert c.execute("SELECT outbox.resend_all()").fetchone()[0] == len(ids) - 1
    assert explain(shared_cluster, ids[0], database)[1].startswith("discarded by postgres at ")
    assert "sent by mail" in explain(shared_cluster, ids[0], database)[1]
    keys = collections.defaultdict(list)
    for record in assert_once_each(kafka, topic, ids[1:]):
        keys[record.key].append(record.value[:6])
    assert len(keys) == 5 and all(numbers == sorted(numbers) for numbers in keys.values())
    assert shared_cluster.value("SELECT state FROM outbox.get_message(%s)", [ids[0]], dbname=database) == "dead"


def test_explain_follows_a_message_to_kafka(shared_cluster, database, kafka, unique):
    install_outbox(shared_cluster, kafka, database)
    # The second attempt comes when the test asks for it, however slow the machine is.
    shared_cluster.sql("SELECT outbox.set_topic(%s, backoff => '1 day', backoff_cap => '1 day')", [unique], dbname=database)
    shared_cluster.sql("SELECT outbox.pause()", dbname=database)
    with shared_cluster.connect(database) as c:
        first, second = enqueue(c, unique, "1", "k"), enqueue(c, unique, "2", "k")
    wait_until(lambda: "is paused" in explain(shared_cluster, second, database)[1], 10)
    assert explain(shared_cluster, second, database)[1].startswith("pending in lane 0 behind 1 message: ")
    shared_cluster.sql("SELECT outbox.resume()", dbname=database)
    wait_until(lambda: explain(shared_cluster, second, database)[0] == "parked", 30)
    text = explain(shared_cluster, second, database)[1]
    assert text.startswith(f'parked in lane 0 until topic "{unique}"') and f"behind message {first} of the same key" in text
    assert not shared_cluster.value("SELECT outbox.wait_published(%s, '100 ms')", [first], dbname=database)
    assert not shared_cluster.value("SELECT outbox.drain('100 ms')", dbname=database)

    kafka.create_topic(unique, partitions=1)
    update = "UPDATE outbox.parked_messages SET next_attempt_at = now() WHERE topic = %s"
    wait_until(lambda: shared_cluster.sql(update, [unique], dbname=database) is None and count(shared_cluster, "parked_messages", database) == 0, 30)
    assert shared_cluster.value("SELECT outbox.drain('2 min')", dbname=database)
    assert [published_at(shared_cluster, i, database) for i in (first, second)] == [("published", 0, n, True) for n in (0, 1)]
