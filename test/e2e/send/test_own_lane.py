"""A topic with a lane of its own: others do not wait for it, and a change keeps the order of each key."""

import psycopg
import pytest

from .stopping import Operated


def test_each_key_keeps_its_order_when_its_topic_gets_and_loses_a_lane(shared_cluster, database, kafka, unique):
    db = Operated(shared_cluster, kafka, database)
    pending, parked = kafka.create_topic(f"{unique}.pending", partitions=3), f"{unique}.parked"
    db.call("set_topic(%s, attempts => 1000000, backoff => '50 ms', backoff_cap => '200 ms')", parked)
    changes = [f"set_own_lane('{unique}.*')", "set_lanes(3)", f"set_own_lane('{parked}')", f"set_own_lane('{unique}.*', false)"]
    for turn, change in enumerate(changes):
        db.enqueue(parked, range(turn * 100, turn * 100 + 100))
        db.wait_parked(turn * 100 + 100)
        db.call("pause()")
        db.wait_state("paused")
        db.enqueue(pending, range(turn * 200, turn * 200 + 100))
        db.call(change)
        assert bool(db.warnings) == change.startswith("set_own_lane")
        db.enqueue(pending, range(turn * 200 + 100, turn * 200 + 200))
        db.call("resume()")
    db.wait("SELECT every(lane = (SELECT own_lane FROM outbox.topics WHERE topic = %s)) FROM outbox._parked", [parked])
    kafka.create_topic(parked, partitions=3)
    db.enqueue(parked, range(400, 500))
    db.drain()
    assert (db.numbers(pending), db.numbers(parked)) == (list(range(800)), list(range(500)))


def test_a_change_warns_of_an_open_writer(shared_cluster, database, kafka, unique):
    db = Operated(shared_cluster, kafka, database)
    kafka.create_topic(unique)
    db.call("set_own_lane('other')")
    assert db.warnings == []
    with shared_cluster.connect(database) as writer:
        writer.execute("SELECT outbox.enqueue(%s, '0', 'open')", [unique])
        db.call("set_own_lane(%s)", unique)
        assert db.warnings == ["new messages of all topics wait until earlier transactions have ended"]
        db.enqueue(unique, range(1, 30))
    db.drain()
    assert db.numbers(unique) == list(range(30))


@pytest.mark.release
def test_a_live_event_overtakes_a_bulk_that_kafka_does_not_take(cluster, make_embedded):
    """The leader of the bulk is slow to answer, which fills all that a lane and a producer may have on its way."""
    brokers = make_embedded(brokers=2)
    for topic, leader in (("bulk", 1), ("live", 2)):
        brokers.create_topic(topic, partitions=1)
        brokers.set_leader(topic, 0, leader)
    db = Operated(cluster, brokers)
    db.call("set_own_lane('bulk')")
    for topic in ("bulk", "live"):
        db.enqueue(topic, [0])
    db.drain()
    brokers.delay(600_000, 1)
    db.sql("SELECT count(outbox.enqueue('bulk', 'p')) FROM generate_series(1, 120000)")
    (event,) = db.enqueue("live", [1])
    assert db.value("SELECT outbox.wait_published(%s, '2 min')", [event])
    assert db.value("SELECT count(*) FROM outbox.messages WHERE state = 'pending'") == 120000


@pytest.mark.release
def test_adopt_keeps_the_own_lanes(cluster):
    cluster.create_extension()
    cluster.sql("SELECT outbox.set_own_lane('bulk*'), outbox.set_lanes(2)")
    enqueue = "SELECT outbox.enqueue(topic, 'p', n::text) FROM unnest('{bulk.mail, live}'::text[]) topic, generate_series(1, 50) n"
    cluster.sql(enqueue)
    cluster.restore(cluster.dump(), cluster.createdb("copy"))
    assert cluster.value("SELECT outbox.adopt()", dbname="copy") == 100
    cluster.sql(enqueue, dbname="copy")
    lanes = "SELECT topic, array_agg(DISTINCT lane), count(*) FROM outbox.messages GROUP BY 1 ORDER BY 1"
    assert cluster.sql(lanes, dbname="copy") == [("bulk.mail", [1], 100), ("live", [0, 2], 100)]


def test_the_lanes_are_not_changed_during_a_withdrawal(shared_cluster, database, kafka):
    """All topics would wait for it, since the worker has to move the parked messages that it has locked."""
    db = Operated(shared_cluster, kafka, database)
    changes = ("set_own_lane('other')", "set_lanes(2)")
    db.call("pause()")
    with shared_cluster.connect(database) as withdrawal:
        withdrawal.execute("SELECT outbox.withdraw_all('orders', 'why')")
        for change in changes:
            with pytest.raises(psycopg.errors.LockNotAvailable, match="withdraw"):
                db.call(change)
    for change in changes:
        db.call(change)


@pytest.mark.release
def test_a_change_warns_of_many_parked_messages(shared_cluster, database, kafka):
    db = Operated(shared_cluster, kafka, database)
    db.pause_topic("bulk")
    db.enqueue("bulk", range(10001))
    db.wait("SELECT parked = 10001 FROM outbox.topics WHERE topic = 'bulk'")
    db.call("set_own_lane('bulk')")
    assert db.warnings == ["new messages of all topics wait while the parked ones are moved to their lanes"]
