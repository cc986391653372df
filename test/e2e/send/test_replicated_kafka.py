"""Events, a subscription, a relay and a followed schema go through what happens to a cluster of three brokers.

The seed chooses the order of the troubles and their victims. The test prints what operators see meanwhile, for docs/kafka.md.
"""

import collections
import contextlib
import json
import time

import pytest
from harness import seeded, wait_until
from harness.background import InBackground
from harness.followed import QUICK, Followed, Side, T
from harness.load import Load, assert_nothing_is_left, check, drain
from harness.replicated_kafka import ReplicatedKafka
from harness.source import WITHOUT_LIBRARY, Source
from harness.subscriber import Subscriber

FIRST_ROWS = 20  # of the table T
SIGNS_OF_TROUBLE = """
SELECT 'worker ' || state, reason FROM outbox.workers WHERE state NOT IN ('running', 'idle')
UNION ALL SELECT 'subscription ' || state, reason FROM outbox.subscriptions WHERE state <> 'running'
UNION ALL SELECT 'source ' || state, reason FROM outbox.sources WHERE state <> 'running'
UNION ALL SELECT 'parked', last_error FROM outbox.topics WHERE parked > 0
UNION ALL SELECT 'dead letter', reason FROM outbox.dead_letters
UNION ALL SELECT 'dead record', subscription FROM outbox.dead_records
UNION ALL SELECT 'alert ' || code, text FROM outbox.alerts WHERE ended_at IS NULL
"""


class Traffic:
    """The database `postgres` enqueues events, subscribes to them and is a relay. Two further ones are an original and its copy."""

    def __init__(self, cluster, source_cluster, kafka):
        self.cluster, self.kafka = cluster, kafka
        Subscriber(cluster, kafka, kafka.create_topic("events")).subscribe()
        self.source = Source(source_cluster).add_to(cluster)
        self.events = Load(cluster, "events", writers=2, pause_s=0.5, name="events")
        self.relayed = Load(source_cluster, kafka.create_topic("relayed"), self.source.dbname, writers=1, pause_s=0.5, name="relayed")
        self.followed = Followed(cluster, kafka, "shop", T)
        self.followed.wait_equal("t")
        self.tables = ["t"]
        self.sides = [Side(cluster, "postgres"), self.followed.original, self.followed.copy]
        self._last_row = FIRST_ROWS
        self._began, self._shown = time.monotonic(), set()

    @contextlib.contextmanager
    def running(self):
        with self.events, self.relayed, InBackground(self.cluster, self._change_rows, 0.3, "original"):
            with InBackground(self.cluster, self._print_new_signs, 2):
                yield

    def _change_rows(self, session):
        """Old rows are left alone, so that no later change covers up a lost one."""
        self._last_row = row = self._last_row + 1
        session.execute(f"""INSERT INTO t VALUES ({row}, 'new');
                            UPDATE t SET v = '{row}' WHERE id IN ({row - 1}, {row - 2});
                            DELETE FROM t WHERE id = {row - 3} AND id % 3 = 0""")

    def migrate(self):
        name = f"t{len(self.tables)}"
        self.followed.original.run(f"""CREATE TABLE {name} (id int PRIMARY KEY); INSERT INTO {name} SELECT generate_series(1, 10);
                                       ALTER TABLE t ADD with_{name} int""")
        self.tables.append(name)

    def say(self, text):
        print(f"{time.monotonic() - self._began:4.0f} s  {text}")

    def signs(self):
        return {f"{side.dbname}: {sign}": text for side in self.sides for sign, text in side.rows(SIGNS_OF_TROUBLE)}

    def _print_new_signs(self, _session):
        signs = self.signs()
        for sign in sorted(signs.keys() ^ self._shown):
            self.say(f"    {sign}: {signs.get(sign, 'over')}")
        self._shown = set(signs)

    def wait_flowing(self):
        """Until something that is written from now on has arrived on each way."""
        row = self._last_row + 1
        for load in (self.events, self.relayed):
            load.wait_for_more(5)
        events = len(self.events.events())
        drain(self.cluster)
        self.say("  events are published")
        self.source.wait_empty()
        self.sides[0].wait(f"SELECT count(*) >= {events} FROM got")
        self.followed.copy.wait(f"SELECT max(id) >= {row} FROM t")
        self.say("  the relay, the subscription and the copy go on")

    def assert_all_has_arrived(self):
        """Kafka may have a message twice after a broker has hung. The subscription's function gets it once."""
        self.source.wait_empty()
        drain(self.cluster)
        for load in (self.events, self.relayed):
            records = self.kafka.read_all(load.topic)
            self.say(f"{load.topic}: {len(records)} records, of which {check(load, records, repeats=True)} are repeats")
        self.sides[0].wait("SELECT count(*) >= (SELECT count(*) FROM event) FROM got")
        got = "SELECT convert_from(key, 'UTF8'), array_agg(headers ->> 'id' ORDER BY n) FROM got GROUP BY key"
        committed = "SELECT key, array_agg(message_id::text ORDER BY version) FROM event GROUP BY key"
        assert dict(self.cluster.sql(got)) == dict(self.cluster.sql(committed))
        self.followed.wait_equal(*self.tables)
        self._assert_each_change_is_on_its_topic()

    def _assert_each_change_is_on_its_topic(self):
        """An equal copy does not prove that, since the follower repairs what differs."""
        values = collections.defaultdict(list)
        for record in self.followed.records("t"):
            if record.value:
                values[int(record.key)].append(json.loads(record.value)["v"])
        for row in range(FIRST_ROWS + 1, self._last_row - 1):
            assert list(dict.fromkeys(values[row])) == ["new", str(row + 1), str(row + 2)]

    def assert_nothing_waits_for_a_person(self):
        wait_until(lambda: not self.signs(), 120, self.signs, interval=1)
        for side in self.sides:
            assert_nothing_is_left(self.cluster, side.dbname)
            assert (side.problems(), side.left_out()) == ([], {})


def rolling_restart(kafka, traffic, rng):
    traffic.migrate()
    for node in rng.sample(kafka.nodes, 3):
        node.stop(timeout=300)
        node.start_without_waiting()
        kafka.wait_in_sync()


def kill(kafka, traffic, rng):
    node = rng.choice(kafka.nodes)
    node.kill()
    traffic.migrate()
    traffic.wait_flowing()
    node.start_without_waiting()


def hang(kafka, traffic, rng):
    node = rng.choice(kafka.nodes)
    node.pause()
    traffic.migrate()
    traffic.wait_flowing()
    node.resume()


def two_brokers_away(kafka, traffic, rng):
    stopped, killed = rng.sample(kafka.nodes, 2)
    stopped.stop(timeout=300)
    killed.kill()
    traffic.migrate()
    traffic.events.run_for(40)  # longer than outbox.topic_stall_timeout
    traffic.say("  the brokers start")
    for node in (stopped, killed):
        node.start_without_waiting()


def reassignment(kafka, traffic, rng):
    """Each broker has every partition, so one of them gives up its replicas and then fetches them anew."""
    ids = [node.id for node in kafka.nodes]
    traffic.migrate()
    for holders in (rng.sample(ids, 2), ids):
        kafka.reassign({place: rng.sample(holders, len(holders)) for place in sorted(kafka.replicas())})
        traffic.wait_flowing()


def empty_disk(kafka, traffic, rng):
    node = rng.choice(kafka.nodes)
    node.kill()
    node.replace_disk()
    traffic.migrate()
    traffic.wait_flowing()
    node.start_without_waiting()


TROUBLES = [rolling_restart, kill, hang, two_brokers_away, reassignment, empty_disk]


@pytest.mark.release
@pytest.mark.alone
@pytest.mark.parametrize(
    "with_librdkafka", ["installed", pytest.param("current", marks=pytest.mark.soak("version", of="installed"))], indirect=True
)
def test_three_brokers_in_trouble_lose_nothing_and_leave_nothing_to_do(closing, make_cluster, with_librdkafka):
    kafka = closing(ReplicatedKafka())
    traffic = Traffic(make_cluster(QUICK, environment=with_librdkafka), make_cluster(WITHOUT_LIBRARY), kafka)
    with traffic.running():
        traffic.wait_flowing()
        for trouble in seeded("troubles").sample(TROUBLES, len(TROUBLES)):
            traffic.say(trouble.__name__)
            trouble(kafka, traffic, seeded(trouble.__name__))
            kafka.wait_in_sync()
            traffic.say("  all replicas are in sync")
            traffic.wait_flowing()
    traffic.assert_all_has_arrived()
    traffic.assert_nothing_waits_for_a_person()
