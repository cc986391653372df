"""Worker and server die at random points while messages are parked, tried again, dead and resent: each is in exactly one place."""

import collections
import threading

import psycopg
import pytest
from harness import install_outbox, seeded, size, troubled_kafka, wait_until
from harness.load import SERVER_GONE

from send.test_kills_under_load import kill_postmaster, kill_worker, stop_immediately, terminate_worker

KINDS = [terminate_worker, stop_immediately, terminate_worker, kill_worker, kill_postmaster]
SMALL_LIMIT = {"max.message.bytes": 2000}
TOO_MUCH = "x" * 5000
EVENTS = "CREATE TABLE event (message_id uuid PRIMARY KEY, topic text, key text, version bigint)"
PLACES = """
SELECT e.message_id::text, m.state, p.message_id IS NOT NULL, d.message_id IS NOT NULL, coalesce(s.outcome = 'discarded', false)
FROM event e
CROSS JOIN LATERAL (SELECT g.state FROM outbox.get_message(e.message_id) g) m
LEFT JOIN outbox.parked_messages p USING (message_id)
LEFT JOIN outbox.dead_letters d USING (message_id)
LEFT JOIN outbox.settled_dead_letters s USING (message_id)
"""

Event = collections.namedtuple("Event", "topic key version")


class Session(threading.Thread):
    """Works through crashes, until it is stopped."""

    def __init__(self, cluster, name):
        super().__init__(name=name, daemon=True)
        self.cluster, self.rng = cluster, seeded(name)
        self.counts = collections.Counter()
        self.error = None
        self.stopping = threading.Event()

    def run(self):
        try:
            while not self.stopping.is_set():
                self.connected()
        except Exception as error:  # noqa: BLE001
            self.error = error

    def connected(self):
        try:
            with self.cluster.connect(autocommit=True) as c:
                while not self.stopping.wait(self.rng.random() * 0.02):
                    self.work(c)
        except psycopg.OperationalError as error:
            if error.sqlstate not in SERVER_GONE:
                raise
            self.counts["disconnected"] += 1
            self.stopping.wait(0.05)

    def stop(self):
        self.stopping.set()
        self.join()
        assert not self.is_alive(), f"{self.name} hangs"
        if self.error is not None:
            raise self.error


class Writer(Session):
    """Enqueues for all topics, with keys that no other writer has; each version is larger than the one before."""

    def __init__(self, cluster, topics, large, name):
        super().__init__(cluster, name)
        self.topics, self.large, self.version = topics, large, 0

    def work(self, c):
        with c.transaction(force_rollback=self.rng.random() < 0.1):
            for _ in range(self.rng.randrange(1, 8)):
                self.version += 1
                topic, key = self.rng.choice(self.topics), f"{self.name} {self.rng.randrange(4)}"
                payload = TOO_MUCH if topic in self.large and self.rng.random() < 0.1 else str(self.version)
                c.execute(
                    "INSERT INTO event SELECT outbox.enqueue(%(t)s, %(p)s::text, %(k)s), %(t)s, %(k)s, %(v)s",
                    {"t": topic, "p": payload, "k": key, "v": self.version},
                )
        self.counts["committed"] += 1


class Operator(Session):
    """Resends dead letters as they are or mended, some or all, and discards a few."""

    ONE = "SELECT message_id FROM outbox.dead_letters OFFSET floor(random() * (SELECT count(*) FROM outbox.dead_letters)) LIMIT 1"

    def __init__(self, cluster, mended_topic, name):
        super().__init__(cluster, name)
        self.mend = f'{{"payload": "mended", "topic": "{mended_topic}"}}'

    def work(self, c):
        row = c.execute(self.ONE).fetchone()
        if row is None:
            return
        some = ["resend", "resend", "mend", "mend", "discard", "all"]
        what = self.rng.choice(some) if self.counts["discard"] else "discard"  # each has its turn
        try:
            if what == "all":
                c.execute("SELECT outbox.resend_all(max_messages => %s)", [self.rng.randrange(1, 30)])
            elif what == "discard":
                c.execute("SELECT outbox.discard(%s, 'by chance')", [row[0]])
            else:
                c.execute("SELECT outbox.resend(%s, %s)", [row[0], self.mend if what == "mend" else None])
            self.counts[what] += 1
        except psycopg.errors.NoDataFound:  # another operator was faster
            self.counts["too late"] += 1


class Topics:
    """What can become of messages: each name is a fate."""

    def __init__(self, kafka, unique, late):
        self.good = kafka.create_topic(f"{unique}.good")
        self.small = kafka.create_topic(f"{unique}.small", config=SMALL_LIMIT)
        self.blocking = kafka.create_topic(f"{unique}.blocking", config=SMALL_LIMIT)
        self.late = [f"{unique}.late{n}" for n in range(late)]
        self.never = f"{unique}.never"
        self.tired = f"{unique}.tired"
        self.existing = [self.good, self.small, self.blocking]
        self.all = [*self.existing, *self.late, self.never, self.tired]

    def set(self, cluster, unique):
        quick = "backoff => '100 ms', backoff_cap => '500 ms'"
        cluster.sql(f"SELECT outbox.set_topic(%s, attempts => 100000, {quick})", [f"{unique}.*"])
        cluster.sql("SELECT outbox.set_topic(%s, attempts => 3)", [self.tired])
        cluster.sql(f"SELECT outbox.set_topic(%s, attempts => 3, {quick})", [self.tired])
        cluster.sql("SELECT outbox.set_topic(%s, order_on_failure => 'block_key')", [self.blocking])

    def create_next(self, kafka):
        self.existing.append(kafka.create_topic(self.late[len(self.existing) - 3]))


def waiting(cluster, topics):
    """How many are on their way yet: pending, or parked without a reason to be."""
    (counts,) = cluster.sql(
        "SELECT (SELECT sum(pending) FROM outbox.lanes), (SELECT count(*) FROM outbox.lanes WHERE pending IS NULL),"
        " (SELECT count(*) FROM outbox.parked_messages WHERE topic <> %s AND waits_for IS NULL)",
        [topics.never],
    )
    return counts


def left(cluster, topics):
    """What waiting() counts, for the message of a failure."""
    parked = cluster.sql(
        "SELECT p.*, m.resends, m.resent_at, x.id, x.place, x.since_attempt FROM outbox.parked_messages p"
        " JOIN outbox._parked x USING (message_id) LEFT JOIN outbox._dead_letter m USING (message_id)"
        " WHERE p.topic <> %s AND p.waits_for IS NULL ORDER BY x.place",
        [topics.never],
    )
    held = cluster.sql("TABLE outbox._held_topic")
    return f"on their way: {waiting(cluster, topics)}, {parked}, held: {held}, {cluster.sql('TABLE outbox.lanes')}"


def check(cluster, kafka, topics):
    rows = cluster.sql("SELECT message_id::text, topic, key, version FROM event")
    events = {row[0]: Event(*row[1:]) for row in rows}
    with kafka.reader(*topics.existing) as reader:
        records = reader.read_all()
        reader.assert_nothing_more()
    published = {r.id for r in records}
    assert published <= events.keys(), "what was never committed is on a topic"
    counts = collections.Counter()
    for message_id, state, parked, dead, discarded in cluster.sql(PLACES):
        places = [
            name
            for name, is_there in [
                ("published", message_id in published), ("parked", parked), ("dead", dead), ("discarded", discarded)
            ]
            if is_there
        ]  # fmt: skip
        what = f"{message_id}, {events[message_id]}, is {state}: {places}"
        assert len(places) == 1, what
        assert state == {"discarded": "dead"}.get(places[0], places[0]), what
        counts[places[0]] += 1
    assert sum(counts.values()) == len(events)
    check_order(cluster, events, records)
    return counts, len(records)


def check_order(cluster, events, records):
    """By first appearance. A message that was resent takes the key's present end."""
    resent = {row[0] for row in cluster.sql("SELECT message_id::text FROM outbox._dead_letter WHERE resends > 0")}
    versions, seen = collections.defaultdict(list), set()
    for record in sorted(records, key=lambda r: (r.topic, r.partition, r.offset)):
        if record.id not in seen and record.id not in resent:
            event = events[record.id]
            versions[event.topic, event.key].append(event.version)
        seen.add(record.id)
    for (topic, key), found in versions.items():
        at = next((n for n in range(1, len(found)) if found[n] < found[n - 1]), None)
        assert at is None, f"{topic}, {key}: {found[max(at - 5, 0) : at + 10]}"


@pytest.mark.release
def test_every_message_is_in_one_place_after_kills_while_they_fail(cluster, kafka, unique):
    kills = size(5, 50)
    topics = Topics(kafka, unique, late=kills // 2)
    install_outbox(cluster, kafka)
    topics.set(cluster, unique)
    cluster.sql(EVENTS)
    writers = [Writer(cluster, topics.all, [topics.small, topics.blocking], f"writer {n}") for n in range(3)]
    operators = [Operator(cluster, topics.good, f"operator {n}") for n in range(2)]
    rng = seeded("parked kills")
    plan = [KINDS[n % len(KINDS)] for n in range(kills)]
    rng.shuffle(plan)
    sessions = [*writers, *operators]
    for session in sessions:
        session.start()

    def committed():
        assert not (errors := [s.error for s in sessions if s.error is not None]), errors
        return sum(w.counts["committed"] for w in writers)

    for n, kill in enumerate(plan):
        before, more = committed(), rng.randrange(5, 150)
        wait_until(lambda enough=before + more: committed() >= enough, 60, "more commits")
        if n % 2 == 1:
            topics.create_next(kafka)
            sessions[0].stopping.wait(rng.random())  # not for anything: so that it dies at various points
        kill(cluster, kafka)
    for session in sessions:
        session.stop()
    wait_until(lambda: waiting(cluster, topics) == (0, 0, 0), 60, lambda: left(cluster, topics))
    places, records = check(cluster, kafka, topics)
    assert all(places[place] for place in ("published", "parked", "dead", "discarded")), places
    print(places, records, "records", sum((o.counts for o in operators), collections.Counter()))


# The later one is refused and written down while those before it are still on their way.
def test_a_dead_letter_that_blocks_its_key_does_not_keep_back_what_came_before_it(cluster, kafka, unique, monkeypatch):
    monkeypatch.setattr(troubled_kafka, "LATENCY", 0.3)
    topic = kafka.create_topic(unique, partitions=1, config={"max.message.bytes": 2000})
    with troubled_kafka.TroubledKafka(kafka, lambda *_: None) as slow:
        install_outbox(cluster, slow)
        cluster.sql("SELECT outbox.set_topic(%s, order_on_failure => 'block_key')", [topic])
        with cluster.connect("postgres") as c:
            payloads = ["x" * 5000, *map(str, range(6)), "x" * 5000, "last"]
            sent = [c.execute("SELECT outbox.enqueue(%s, %s::text, 'k')", [topic, p]).fetchone()[0] for p in payloads]
        parked = "SELECT message_id, waits_for FROM outbox.parked_messages ORDER BY enqueued_at, message_id"
        wait_until(lambda: cluster.sql(parked) == [(id, sent[0]) for id in sent[1:]], 30, lambda: cluster.sql(parked))
        cluster.sql("SELECT outbox.discard(%s, 'no longer wanted')", [sent[0]])
        with cluster.connect("postgres", autocommit=True) as c:
            dead = "SELECT EXISTS (SELECT FROM outbox.dead_letters WHERE message_id = %s)"
            wait_until(lambda: c.execute(dead, [sent[-2]]).fetchone()[0], 30, interval=0.001)
            terminate_worker(cluster, kafka)
        wait_until(lambda: cluster.sql(parked) == [(sent[-1], sent[-2])], 30, lambda: cluster.sql(parked))
        records = [r.value for r in kafka.read_all(topic)]
        assert list(dict.fromkeys(records)) == [str(n).encode() for n in range(6)]


def test_a_message_that_was_enqueued_before_a_dead_letter_and_committed_after_it_waits_for_it(cluster, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1, config=SMALL_LIMIT)
    install_outbox(cluster, kafka)
    cluster.sql("SELECT outbox.set_topic(%s, order_on_failure => 'block_key')", [topic])
    enqueue, parked = "SELECT outbox.enqueue(%s, %s::text, 'k')", "SELECT count(*) FROM outbox.parked_messages"
    first = cluster.value(enqueue, [topic, TOO_MUCH])
    with cluster.connect("postgres") as slow:
        slow.execute(enqueue, [topic, "slow"])
        cluster.sql(enqueue, [topic, TOO_MUCH])
        wait_until(lambda: cluster.value(parked) == 1, 30)
    wait_until(lambda: cluster.value(parked) == 2, 30)
    cluster.sql("SELECT outbox.discard(%s, 'no longer wanted')", [first])
    wait_until(lambda: cluster.sql("SELECT held_back FROM outbox.dead_letters") == [(1,)], 15)
    cluster.sql("SELECT outbox.discard_all(%s, 'no longer wanted')", [topic])
    wait_until(lambda: cluster.value(parked) == 0, 15, lambda: cluster.sql("TABLE outbox.parked_messages"))
    assert [r.value for r in kafka.read_all(topic)] == [b"slow"]
