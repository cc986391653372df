"""A pause holds, also for what librdkafka already has: outbox.pause(), outbox.enabled and outbox.pause_topic()."""

import pytest
from harness import size

from .stopping import Operated


@pytest.fixture
def db(shared_cluster, database, kafka):
    return Operated(shared_cluster, kafka, database)


def set_enabled(db, value):
    db.cluster.configure(**{"outbox.enabled": value})
    db.cluster.reload()


@pytest.mark.long
def test_nothing_is_sent_when_kafka_returns_during_a_pause(make_cluster, embedded):
    """Each kind of pause has a server, and they share the outage."""
    count = size(300, 80_000)
    options = {"reconnect.backoff.max.ms": 200}
    dbs = {topic: Operated(make_cluster(), embedded, options=options) for topic in ("all", "setting", "one", "none")}
    embedded.create_topic("other")
    for topic, db in dbs.items():
        db.enqueue(embedded.create_topic(topic), [0])
        db.drain()
    embedded.down()
    for topic, db in dbs.items():
        db.enqueue(topic, range(1, count))
        db.wait_state("backing_off")
    dbs["all"].call("pause()")
    set_enabled(dbs["setting"], "off")
    dbs["one"].pause_topic("one")
    dbs["all"].wait_state("paused")
    dbs["setting"].wait_state("paused")

    embedded.up()
    dbs["none"].drain()
    dbs["one"].call("wait_published(%s, '2 min')", *dbs["one"].enqueue("other", [0]))
    dbs["one"].wait_parked(count - 1)
    assert {topic: len(db.numbers(topic)) for topic, db in dbs.items()} == {"all": 1, "setting": 1, "one": 1, "none": count}

    dbs["all"].call("resume()")
    set_enabled(dbs["setting"], "on")
    dbs["one"].call("resume_topic('one')")
    for topic, db in dbs.items():
        db.drain()
        assert db.numbers(topic) == list(range(count))


@pytest.mark.basic
def test_a_paused_topic_waits_in_order_without_attempts_while_others_go_on(db, kafka, unique):
    paused, other = kafka.create_topic(f"{unique}.paused"), kafka.create_topic(f"other.{unique}")
    db.call("set_topic(%s, attempts => 1, backoff => '1 ms', order_on_failure => 'lax')", paused)
    db.pause_topic(f"{unique}.*")
    first, *_ = db.enqueue(paused, range(3000))
    assert db.call("wait_published(%s, '2 min')", *db.enqueue(other, [0]))
    db.wait_parked(3000)
    assert db.numbers(paused) == []
    assert db.sql("SELECT DISTINCT attempts, next_attempt_at, reason ~ 'paused' FROM outbox.parked_messages") == [(0, None, True)]
    assert f"outbox.resume_topic('{unique}.*')" in db.value("SELECT explanation FROM outbox.explain(%s)", [first])
    shown = "SELECT pause, paused_since IS NOT NULL, parked, dead FROM outbox.topics WHERE topic = %s"
    assert db.sql(shown, [paused]) == [(f"{unique}.*", True, 3000, 0)]

    db.call("resume_topic(%s)", f"{unique}.*")
    for begin in range(3000, 3200, 10):
        db.enqueue(paused, range(begin, begin + 10))
    db.drain()
    assert db.numbers(paused) == list(range(3200))


def test_a_message_that_is_committed_with_the_pause_is_not_sent(db, kafka, unique):
    topic = kafka.create_topic(unique)
    calls = ["pause()", f"pause_topic('{topic}')"] * size(3, 10)
    for turn, call in enumerate(calls):
        db.enqueue(topic, [2 * turn])
        db.drain()
        db.sql(f"SELECT outbox.{call}; SELECT outbox.enqueue('{topic}', '{2 * turn + 1}', 'withdrawn')")
        assert db.call("withdraw_all(%s, 'why')", topic) == 1 and not db.warnings, call
        db.call(call.replace("pause", "resume", 1))
    db.drain()
    assert db.numbers(topic) == list(range(0, 2 * len(calls), 2))


def test_pauses_in_the_middle_of_sending_lose_and_repeat_nothing(cluster, kafka, unique):
    db, count = Operated(cluster, kafka), size(4000, 50_000)
    cluster.configure(**{"outbox.workers_per_database": 2})
    cluster.reload()
    db.call("set_lanes(2)")
    topic = kafka.create_topic(unique)
    calls = ["pause_topic('{}')", "pause()"] * size(1, 3)
    for turn, call in enumerate(calls):
        db.enqueue(topic, range(turn * count, (turn + 1) * count))
        db.call(call.format(topic))
        db.call("withdraw_all(%s, 'only waits for the pause', key => 'none')", topic)
        db.call(call.replace("pause", "resume").format(topic))
    db.drain()
    assert db.numbers(topic) == list(range(len(calls) * count))


@pytest.mark.release
def test_the_pause_of_a_topic_outlasts_a_restart_and_a_dump_and_raises_an_alert(cluster, kafka, unique):
    db = Operated(cluster, kafka)
    topic = kafka.create_topic(unique)
    db.pause_topic(topic)
    db.enqueue(topic, range(100))
    db.wait_parked(100)
    cluster.restart()
    db.enqueue(topic, range(100, 200))
    db.wait_parked(200)
    assert db.sql("SELECT code FROM outbox.alerts") == []
    db.call("set_alert('topic_paused', after => '0')")
    db.wait("SELECT text ~ 'resume_topic' FROM outbox.alerts WHERE (code, subject) = ('topic_paused', %s)", [topic])

    cluster.restore(cluster.dump(), cluster.createdb("copy"))
    db.dbname = "copy"
    db.call("adopt()")
    db.enqueue(topic, range(200, 300))
    db.wait_parked(300)
    assert db.numbers(topic) == []
    db.call("resume_topic(%s)", topic)
    db.drain()
    assert db.numbers(topic) == list(range(300))


def test_a_refusing_topic_uses_no_attempts_while_it_is_paused(db, kafka, unique):
    db.call("set_topic(%s, attempts => 1000, backoff => '10 ms', backoff_cap => '10 ms')", unique)
    db.enqueue(unique, range(10))
    db.wait("SELECT min(attempts) > 1 FROM outbox.parked_messages")
    db.pause_topic(unique)
    attempts = db.sql("SELECT DISTINCT attempts FROM outbox.parked_messages")
    db.call("set_topic(%s, attempts => 1)", unique)
    assert db.call("wait_published(%s, '2 min')", *db.enqueue(kafka.create_topic(f"{unique}.other"), [0]))
    assert db.sql("SELECT DISTINCT attempts FROM outbox.parked_messages") == attempts
    assert db.value("SELECT count(*) FROM outbox.dead_letters") == 0
