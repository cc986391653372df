"""A broker that is away costs time and nothing else: no message, no order, no dead letter, no open transaction."""

import collections
import contextlib
import threading
import time

import psycopg
import pytest
from harness import install_outbox, measured, seeded, size, wait_until
from harness.load import Load, assert_nothing_is_left, check, drain

MEASURES_MEMORY = True
SAMPLE = """
SELECT backend_xid, backend_xmin, extract(epoch FROM clock_timestamp() - xact_start)::float8
FROM pg_stat_activity WHERE backend_type = 'outbox worker' AND datname = current_database()
"""

# Whether a message ever was, and how many topics count attempts.
EVER_PARKED = "SELECT is_called, (SELECT count(*) FROM outbox._held_topic) FROM outbox._parked_place"


class Samples:
    """Looks at the worker's transaction and at `pending` all the time, within `with`.

    While commits come the worker reads them, in transactions of milliseconds that a sample may meet; one that waits for
    Kafka would be met in every sample, and grow old.
    """

    def __init__(self, cluster, dbname="postgres"):
        self.cluster, self.dbname = cluster, dbname
        self.all, self.longest, self.pending, self.error = [], 0.0, [], None
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def _run(self):
        try:
            with psycopg.connect(
                host=self.cluster.host, port=self.cluster.port, dbname=self.dbname, user="postgres", autocommit=True
            ) as c:
                while not self._stop.wait(0.01):
                    for xid, xmin, age in c.execute(SAMPLE).fetchall():
                        self.all.append((xid, xmin, age) != (None, None, None))
                        self.longest = max(self.longest, age or 0)
                    self.pending.append(c.execute("SELECT sum(pending) FROM outbox.lanes").fetchone()[0])
        except psycopg.Error as error:
            self.error = error

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._stop.set()
        self._thread.join()

    def assert_no_transaction_waited(self, busy=0.5):
        """busy: the share of the samples in which the worker may have been met in a transaction."""
        assert self.error is None, self.error
        assert len(self.all) > 50, "the worker was hardly seen"
        measured("seconds of the longest transaction", self.longest, below=2)
        measured("share of the samples in a transaction", sum(self.all) / len(self.all), below=busy)

    def wait_without_transaction(self, number):
        """Until the worker was seen so many times, and 50 times running without a transaction."""
        wait_until(lambda: len(self.all) > number and not any(self.all[-50:]), 60, lambda: f"no transaction: {self.all[-50:]}")


def worker_state(cluster):
    return cluster.sql("SELECT state, reason FROM outbox.workers")[0]


def wait_backing_off(cluster, why=""):
    def found():
        state, reason = worker_state(cluster)
        return state == "backing_off" and reason and why in reason

    wait_until(found, 20, lambda: f"backing off, {why}: {worker_state(cluster)}")


def wait_recovered(cluster, seconds):
    """Everything is published within so many seconds from now."""
    started = time.monotonic()
    drain(cluster, seconds=60)
    took = time.monotonic() - started
    measured("seconds until the backlog is published", took, below=seconds)
    wait_until(lambda: worker_state(cluster)[0] in ("idle", "running"), 5, lambda: f"fine again: {worker_state(cluster)}")


def check_topic(kafka, topic, *loads, repeats=True):
    """repeats: where connections broke librdkafka may have sent something again; see docs/guarantees.md."""
    with kafka.reader(topic) as reader:
        records = reader.read_all()
        repeated = sum(check(load, [r for r in records if r.key.decode() in load.keys], repeats) for load in loads)
        assert len(records) == repeated + sum(len(load.events()) for load in loads)
        reader.assert_nothing_more()


@pytest.fixture
def topic(own_kafka):
    return own_kafka.create_topic("t", partitions=3)


@pytest.mark.timed
def test_a_broker_that_is_down_costs_no_attempt_and_holds_no_transaction(make_cluster, embedded):
    cluster = make_cluster({"outbox.topic_stall_timeout": "1s"})  # A cluster that is silent as a whole has no stuck topic.
    for topic in ("one", "two"):
        embedded.create_topic(topic, partitions=1)
    install_outbox(cluster, embedded)
    cluster.sql("SELECT outbox.enqueue('one', '0'), outbox.enqueue('two', '0')")
    drain(cluster)
    embedded.down()
    cluster.sql("SELECT count(outbox.enqueue(topic, n::text, 'k')) FROM generate_series(1, 50) n, unnest('{one, two}'::text[]) topic")
    wait_backing_off(cluster, "down")
    with Samples(cluster) as samples:
        samples.wait_without_transaction(150)
    samples.assert_no_transaction_waited(busy=0.05)
    assert set(samples.pending) == {100}
    assert cluster.sql(EVER_PARKED) == [(False, 0)]
    embedded.up()
    wait_recovered(cluster, 10)
    assert cluster.value("SELECT count(*) FROM outbox._overtaken") == 0
    for topic in ("one", "two"):
        numbers = [int(record.value) for record in embedded.read_all(topic)]
        assert numbers == sorted(numbers) and set(numbers) == set(range(51)), topic
    assert_nothing_is_left(cluster)


@pytest.mark.release
@pytest.mark.timed
def test_a_broker_that_is_killed_under_load_loses_nothing_and_keeps_the_order(cluster, own_kafka, topic):
    install_outbox(cluster, own_kafka)
    rng = seeded("broker kills")
    with Samples(cluster) as samples, Load(cluster, topic) as load:
        for n in range(size(2, 10)):
            load.wait_for_more(rng.randrange(20, 100))
            own_kafka.kill()
            load.wait_for_more(50)
            wait_backing_off(cluster)
            assert cluster.sql("SELECT last_error <> '', failures FROM outbox.lanes") == [(True, 0)]
            load.run_for(size(5, 60) if n == 0 else rng.random() * 3)
            own_kafka.start()
            wait_until(lambda: worker_state(cluster)[0] in ("idle", "running"), 10, "publishes again under load")
    samples.assert_no_transaction_waited()
    wait_recovered(cluster, 10)
    assert cluster.sql(EVER_PARKED) == [(False, 0)]
    check_topic(own_kafka, topic, load)
    assert_nothing_is_left(cluster)


# With a long one the answers come late on the connection that asked, and nothing is sent twice; else it is given up, and the requests
# are repeated, which the broker does not always see.
LONG_SOCKET_TIMEOUT = {"socket.timeout.ms": 200_000}


@pytest.mark.release
def test_reports_that_come_late_count(cluster, own_kafka):
    topics = {"postgres": {}, cluster.createdb("patient"): LONG_SOCKET_TIMEOUT}
    with contextlib.ExitStack() as stack:
        for name, options in topics.items():
            own_kafka.create_topic(name)
            install_outbox(cluster, own_kafka, name, options=options)
        loads = [stack.enter_context(Load(cluster, name, name, writers=4, name=name)) for name in topics]
        for load in loads:
            load.wait_for_more(50)
        own_kafka.pause()
        counters = "SELECT published, failures FROM outbox.lanes"
        loads[0].run_for(size(15, 60))
        before = {name: cluster.sql(counters, dbname=name)[0] for name in topics}
        loads[1].wait_for_more(1)
        assert {name: cluster.sql(counters, dbname=name)[0] for name in topics} == before, "nothing is acknowledged meanwhile"
        own_kafka.resume()
        for load in loads:
            load.wait_for_more(50)  # at once more of the same keys
    for load in loads:
        drain(cluster, load.dbname)
        assert cluster.sql(EVER_PARKED, dbname=load.dbname) == [(False, 0)], "nothing was ever parked, and no attempt counted"
        check_topic(own_kafka, load.topic, load, repeats=load.name != "patient")
        assert_every_message_is_counted_once(cluster, own_kafka, load)
        assert_nothing_is_left(cluster, load.dbname)


def assert_every_message_is_counted_once(cluster, kafka, load):
    """The counters and the receipts are what is on the topic."""
    places = collections.defaultdict(set)
    for r in kafka.read_all(load.topic):
        places[r.id] |= {(r.partition, r.offset), (r.partition, None)}
    assert cluster.value("SELECT published FROM outbox.lanes", dbname=load.dbname) == len(places)
    query = "SELECT message_id::text, kafka_partition, kafka_offset FROM outbox.messages"
    found = {row[0]: row[1:] for row in cluster.sql(query, dbname=load.dbname)}
    assert found.keys() == places.keys()
    # of a repeated request the broker may not tell the offset any more
    wrong = {i: place for i, place in found.items() if place not in places[i]}
    assert not wrong
    unknown = sum(place[1] is None for place in found.values())
    print(f"{load.name}: {len(places)} published, {unknown} without an offset")
    assert load.name != "patient" or unknown == 0


@pytest.mark.release
@pytest.mark.timed
def test_a_broker_that_is_down_or_hangs_holds_up_no_transaction_and_no_fast_shutdown(cluster, own_kafka, topic):
    install_outbox(cluster, own_kafka)
    loads = []
    for go_away, come_back in [(own_kafka.stop, own_kafka.start), (own_kafka.pause, own_kafka.resume)]:
        with Load(cluster, topic, name=go_away.__name__) as load:
            load.wait_for_more(30)
            go_away()
            load.wait_for_more(60)
        wait_backing_off(cluster)
        with Samples(cluster) as samples:
            samples.wait_without_transaction(size(150, 2000))
        samples.assert_no_transaction_waited(busy=0.05)
        assert 0 not in samples.pending and None not in samples.pending
        for _ in range(2):  # with messages on their way, and just after the start
            cluster.stop("fast", timeout=5)
            cluster.start()
            cluster.wait_worker()
        wait_backing_off(cluster)
        come_back()
        wait_recovered(cluster, 15)
        loads.append(load)
    with own_kafka.reader(topic) as reader:
        records = reader.read_all()
        for load in loads:  # what the broker took without its answer being heard comes again
            check(load, [r for r in records if r.key.decode() in load.keys], repeats=True)
    assert_nothing_is_left(cluster)
