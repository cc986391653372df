"""Everything at once, by chance: topics that fail and work again, rules, servers and lanes that change, segments that go, workers that end."""

import collections
import contextlib
import time

import psycopg
import pytest
from harness import seeded, size, wait_until

from send.test_parked_kills import EVENTS, Writer

RULED = ["a", "b", "c"]  # rules and Kafka servers of these change
STRICT, BLOCKING = "strict", "blocking"
ALL = [*RULED, STRICT, BLOCKING]
TOPIC_ERRORS = ["UNKNOWN_TOPIC_OR_PART", "TOPIC_AUTHORIZATION_FAILED"]
PRODUCE_ERRORS = [
    "MSG_SIZE_TOO_LARGE", "INVALID_RECORD", "TOPIC_AUTHORIZATION_FAILED", "POLICY_VIOLATION", "NOT_LEADER_FOR_PARTITION",
    "REQUEST_TIMED_OUT", "OUT_OF_ORDER_SEQUENCE_NUMBER", "_TRANSPORT",
]  # fmt: skip
SECONDS = size(8, 300)


class Chaos:
    """One method for each thing that may happen."""

    def __init__(self, cluster, servers, rng):
        self.cluster, self.servers, self.rng = cluster, servers, rng
        self.happened = collections.Counter()

    def next(self):
        methods = [name for name in dir(self) if name.startswith("do_")]
        name = self.rng.choice(methods)
        self.happened[name] += 1
        getattr(self, name)()

    def sql(self, statement, *parameters):
        # no rule to reset, nothing to resend any more, the server was just stopped, or messages wait for a topic's old server
        with contextlib.suppress(psycopg.errors.UndefinedObject, psycopg.errors.NoDataFound, psycopg.errors.ObjectInUse):
            self.cluster.sql(statement, list(parameters))

    def kafka(self):
        return self.rng.choice(list(self.servers.values()))

    def topic_fails(self):
        self.kafka().topic_error(self.rng.choice(ALL), self.rng.choice(TOPIC_ERRORS))

    do_topic_fails = do_topic_fails_more = topic_fails

    def do_topics_work(self):
        for kafka in self.servers.values():
            kafka.topic_error(self.rng.choice(ALL), "NO_ERROR")

    def do_requests_fail(self):
        self.kafka().inject("Produce", self.rng.choice(PRODUCE_ERRORS), self.rng.choice([1, 3, 10]))

    def do_partition_without_leader(self):
        kafka, topic = self.kafka(), self.rng.choice(ALL)
        kafka.set_leader(topic, 0, None)
        time.sleep(self.rng.random() * 2)  # the length of the failure, not a wait
        kafka.set_leader(topic, 0, 1)

    def do_outage(self):
        kafka = self.kafka()
        kafka.down()
        time.sleep(self.rng.random() * 2)  # likewise
        kafka.up()

    def do_rule(self):
        self.sql(
            "SELECT outbox.set_topic(%s, attempts => %s, backoff => '20 ms', backoff_cap => '300 ms', order_on_failure => %s, strict => %s)",
            *(self.rng.choice(RULED), self.rng.choice([1, 2, 5, 20])),
            *(self.rng.choice(["until_dead", "block_key", "lax"]), self.rng.random() < 0.3),
        )

    def do_no_rule(self):
        self.sql("SELECT outbox.reset_topic(%s)", self.rng.choice(RULED))

    def do_other_server(self):
        self.sql("SELECT outbox.set_topic(%s, server => %s)", self.rng.choice(RULED), self.rng.choice(list(self.servers)))

    def do_other_lanes(self):
        self.sql("SELECT outbox.set_lanes(%s, %s)", self.rng.randrange(1, 5), self.rng.choice(list(self.servers)))

    def do_resend_some(self):
        self.sql("SELECT outbox.resend(message_id) FROM outbox.dead_letters WHERE topic <> %s ORDER BY random() LIMIT 3", BLOCKING)

    def do_resend_all(self):
        self.sql("SELECT outbox.resend_all(%s)", self.rng.choice(RULED))

    def do_discard(self):
        self.sql("SELECT outbox.discard(message_id, 'by chance') FROM outbox.dead_letters WHERE topic <> %s ORDER BY random() LIMIT 1", BLOCKING)

    def do_other_time(self):
        statement = "UPDATE outbox.parked_messages SET next_attempt_at = now() + %s::interval WHERE topic = %s"
        self.sql(statement, self.rng.choice(["0", "1 hour", "-1 hour"]), self.rng.choice(ALL))

    def do_roll(self):
        self.sql("SELECT outbox.roll()")

    def do_end_worker(self):
        workers = "SELECT pid FROM outbox.workers WHERE process = 'outbox worker' AND pid IS NOT NULL"
        self.sql(f"SELECT pg_terminate_backend(pid) FROM ({workers} ORDER BY random() LIMIT 1) w")

    def do_restart(self):
        if self.rng.random() < 0.3:
            self.cluster.restart("immediate")

    def heal(self):
        for kafka in self.servers.values():
            kafka.clear("Produce")
            for topic in ALL:
                kafka.topic_error(topic, "NO_ERROR")


class Log:
    """What is known of messages while some are dead: of these the order is not asked for."""

    def __init__(self, cluster):
        self.cluster, self.ever_dead = cluster, set()

    def look(self):
        self.ever_dead |= {row[0] for row in self.cluster.sql("SELECT message_id::text FROM outbox._dead_letter")}

    def all_is_published(self):
        """As far as it is up to an operator."""
        self.cluster.sql("UPDATE outbox.parked_messages SET next_attempt_at = now()")
        self.cluster.sql("SELECT outbox.resend_all()")
        self.look()
        return self.cluster.value("SELECT outbox.drain('1 s')") and not self.cluster.value("SELECT count(*) FROM outbox.dead_letters")

    def left(self):
        views = ("workers", "lanes", "topics", "_held_topic", "_parked", "_layout")
        return {view: self.cluster.sql(f"TABLE outbox.{view}")[:20] for view in views}


def published_before_a_blocking_dead_letter(cluster):
    return cluster.sql(
        """SELECT e.key, e.version, first.version
           FROM (SELECT e.key, min(e.version) AS version FROM outbox.dead_letters d JOIN event e USING (message_id)
                 WHERE d.topic = %(topic)s GROUP BY 1) first
           JOIN event e ON e.topic = %(topic)s AND e.key = first.key AND e.version > first.version
           WHERE (SELECT m.state FROM outbox.get_message(e.message_id) m) = 'published'""",
        {"topic": BLOCKING},
    )


def assert_nothing_is_lost(cluster, servers, ever_dead):
    events = {row[0]: row[1:] for row in cluster.sql("SELECT message_id::text, topic, key, version FROM event")}
    discarded = {r[0] for r in cluster.sql("SELECT message_id::text FROM outbox.settled_dead_letters WHERE outcome = 'discarded'")}
    seen, versions = set(), collections.defaultdict(list)
    for kafka in servers.values():
        for record in sorted(kafka.read_all(*ALL), key=lambda r: (r.topic, r.partition, r.offset)):
            assert record.id in events, "what was never committed is on a topic"
            if record.topic in (STRICT, BLOCKING) and record.id not in seen | ever_dead:
                versions[record.topic, record.key].append(events[record.id][2])
            seen.add(record.id)
    assert {message: events[message] for message in events.keys() - seen - discarded} == {}
    for key, found in versions.items():
        assert found == sorted(found), key


@pytest.mark.parametrize("workers", size([2], [1, 2]))
@pytest.mark.long
def test_nothing_is_lost_or_stuck_and_the_order_stays_whatever_fails(workers, make_cluster, make_embedded, unique):
    rng = seeded(unique)
    options = {"outbox.workers_per_database": workers, "outbox.retention": rng.choice(["1s", "7d"]), "outbox.segment_max_age": "1s"}
    cluster = make_cluster(options | {"outbox.topic_stall_timeout": rng.choice(["1s", "30s"])})
    servers = {"kafka": make_embedded(brokers=2), "second": make_embedded(brokers=2)}
    cluster.create_extension()
    for name, kafka in servers.items():
        cluster.sql(f"CREATE SERVER {name} FOREIGN DATA WRAPPER outbox_kafka OPTIONS (\"bootstrap.servers\" '{kafka.bootstrap}')")
        for topic in ALL:
            kafka.create_topic(topic, 2)
    quick = "backoff => '50 ms', backoff_cap => '200 ms', strict => true"
    cluster.sql(f"SELECT outbox.set_topic(%s, attempts => 1000000, {quick})", [STRICT])
    cluster.sql(f"SELECT outbox.set_topic(%s, attempts => 3, order_on_failure => 'block_key', {quick})", [BLOCKING])
    cluster.sql(EVENTS)
    writers = [Writer(cluster, ALL, [], f"w{n}") for n in range(3)]
    chaos, log = Chaos(cluster, servers, rng), Log(cluster)
    for writer in writers:
        writer.start()
    deadline = time.monotonic() + SECONDS
    while time.monotonic() < deadline:
        chaos.next()
        time.sleep(rng.random() * 0.3)  # the pace of what happens, not a wait
    for writer in writers:
        writer.stop()
    chaos.heal()
    log.look()
    assert published_before_a_blocking_dead_letter(cluster) == []
    wait_until(log.all_is_published, 120, lambda: f"{chaos.happened}, {log.left()}")
    assert_nothing_is_lost(cluster, servers, log.ever_dead)
    print(f"{cluster.value('SELECT count(*) FROM event')} messages, {len(log.ever_dead)} were dead; {dict(chaos.happened)}")
