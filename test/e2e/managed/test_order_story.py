"""A seeded story on both kinds of database: whatever fails, each key's messages first arrive in the order of their commits.

The writers of harness/load.py have several keys in a transaction, savepoints and prepared transactions. Here they also enqueue
before the lock, and some messages are too large. The topic is missing at first. outbox reads its limit, so it foresees each refusal.
"""

import collections
import uuid

import pytest
from harness import install_outbox, seeded, size, wait_until
from harness.load import BUMP, ENQUEUE, EVENT, INSERT, Load

LIMIT = 2000


class Writers(Load):
    def _bump(self, connection, rng, key):
        values = {"topic": self.topic, "key": key, "payload": '"' + "x" * (2 * LIMIT if rng.random() < 0.01 else 1) + '"'}
        locks_first = rng.random() < 0.3
        version = connection.execute(BUMP, values).fetchone()[0] if locks_first else None
        (message_id,) = connection.execute(rng.choice([ENQUEUE, INSERT]), values).fetchone()
        self._pause(rng)
        connection.execute(EVENT, [message_id, key, version or connection.execute(BUMP, values).fetchone()[0]])
        return [str(message_id)]


def is_unwanted(message_id):
    """An operator decides alike each time, also if a new relay shows a dead letter again."""
    return uuid.UUID(str(message_id)).bytes[9] % 3 == 0


class Story:
    """The extension. `publisher` is the cluster in which an operator works."""

    def __init__(self, publisher, kafka, topic):
        self.publisher, self.kafka, self.topic = publisher, kafka, topic
        self.discarded, self.happened = set(), collections.Counter()

    def writers(self):
        return Writers(self.publisher, self.topic, writers=4, keys=6, pause_s=0.01, prepared=0.15, through_crashes=True)

    def settle_letters(self):
        for (message_id,) in self.publisher.sql("SELECT message_id FROM outbox.dead_letters ORDER BY message_id"):
            if is_unwanted(message_id):
                self.publisher.sql("SELECT outbox.discard(%s, 'unwanted')", [message_id])
                self.discarded.add(str(message_id))
            else:
                self.publisher.sql("""SELECT outbox.resend(%s, '{"payload": "mended"}')""", [message_id])
            self.happened["dead letters"] += 1

    def resend_unchanged(self):
        self.publisher.sql("SELECT outbox.resend_all()")

    def pause_or_resume(self):
        is_paused = self.publisher.value("SELECT count(pause) FROM outbox.topics")
        self.publisher.sql(f"SELECT outbox.{'resume' if is_paused else 'pause'}_topic(%s)", [self.topic])

    def replace_publisher(self):
        for pid in self.publisher.worker_pids("postgres"):
            self.publisher.sql("SELECT pg_terminate_backend(%s)", [pid])
        self.happened["crashes"] += 1

    def is_through(self):
        """A statement of its own, since its snapshot must have the letters that have come during the wait."""
        is_empty = "SELECT NOT EXISTS (TABLE outbox.dead_letters) AND NOT EXISTS (TABLE outbox.parked_messages)"
        return self.publisher.value("SELECT outbox.drain('1 s')") and self.publisher.value(is_empty)


class RelayStory(Story):
    def __init__(self, source, new_relay, kafka, topic):
        self.source, self.new_relay, self.relay = source, new_relay, new_relay().add(source)
        super().__init__(self.relay.cluster, kafka, topic)

    def writers(self):
        return Writers(self.source.cluster, self.topic, self.source.dbname, writers=4, keys=6, pause_s=0.01, prepared=0.15)

    def pause_or_resume(self):
        """A new relay would wait for the pause of the last one, so this ends its session at the source instead."""
        self.source.cluster.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'relay'")
        self.happened["crashes"] += 1

    def replace_publisher(self):
        self.relay.throw_away()
        self.relay = self.new_relay().add(self.source).wait_source("state = 'running'")
        self.publisher = self.relay.cluster
        self.happened["crashes"] += 1

    def is_through(self):
        return self.source.value("SELECT waiting + dead = 0 AND NOT EXISTS (TABLE outbox._commit_check) FROM outbox.backlog")


@pytest.fixture(params=["extension", "script"])
def story(request, kafka, unique):
    if request.param == "script":
        return RelayStory(request.getfixturevalue("source"), request.getfixturevalue("new_relay"), kafka, unique)
    cluster = request.getfixturevalue("cluster")
    install_outbox(cluster, kafka)
    return Story(cluster, kafka, unique)


@pytest.mark.long
@pytest.mark.parametrize("crashes", [pytest.param(False, marks=pytest.mark.release), True], ids=["without_crashes", "with_crashes"])
def test_each_key_first_arrives_in_commit_order_whatever_fails(story, crashes):
    rng = seeded("order story")
    steps = [story.settle_letters] * 5 + [story.resend_unchanged] * 2
    if crashes or not isinstance(story, RelayStory):
        steps += [story.pause_or_resume] * 2
    steps = (steps + [story.replace_publisher] * crashes) * size(1, 6)
    rng.shuffle(steps)
    with story.writers() as load:
        load.wait_for_more(40)
        wait_until(lambda: story.publisher.value("SELECT count(*) FROM outbox.parked_messages"))
        story.kafka.create_topic(story.topic, 2, {"max.message.bytes": LIMIT})
        for step in steps:
            load.wait_for_more(40)
            step()
    wait_until(lambda: story.settle_letters() or story.is_through(), 120, lambda: story.publisher.sql("TABLE outbox.topics"))

    events, versions, seen = load.events(), collections.defaultdict(list), set()
    records = story.kafka.read_all(story.topic)
    for record in sorted(records, key=lambda record: record.offset):
        if record.id not in seen:
            versions[record.key].append(events[record.id].version)
        seen.add(record.id)
    assert {key: found for key, found in versions.items() if found != sorted(found)} == {}
    assert events.keys() - seen == story.discarded
    assert len(records) == len(seen) or story.happened["crashes"]
    assert story.publisher.value("SELECT coalesce(sum(overtaken), 0) FROM outbox.topics") == 0
    assert story.happened["dead letters"] > 0
