"""outbox.metrics counts what has happened."""

import pytest
from harness import install_outbox, wait_until


@pytest.fixture
def c(shared_cluster, database, embedded):
    install_outbox(shared_cluster, embedded, database)
    with shared_cluster.connect(database, autocommit=True) as connection:
        yield connection


def metrics(c):
    return dict(c.execute("SELECT substr(name, length('outbox_') + 1), sum(value) FROM outbox.metrics GROUP BY name").fetchall())


def wait_for(c, **expected):
    wait_until(lambda: expected.items() <= metrics(c).items(), message=lambda: metrics(c))


@pytest.mark.basic
def test_a_known_workload_is_counted_and_the_counts_outlast_the_worker(c, shared_cluster, database, embedded):
    for topic in ("missing", "dead"):
        embedded.topic_error(topic, "UNKNOWN_TOPIC_OR_PART")
    c.execute("SELECT outbox.set_topic('dead', attempts => 1), outbox.set_lanes(2)")
    enqueue = "SELECT outbox.enqueue(%s, 'abcd', n %% 10) FROM generate_series(1, %s) n"
    with c.transaction(force_rollback=True):
        c.execute(enqueue, ["good", 1000])
    c.execute(enqueue, ["good", 100])
    wait_for(c, messages_enqueued_total=100, messages_published_total=100, published_bytes_total=500, pending_messages=0)
    c.execute(enqueue, ["missing", 5])
    wait_for(c, messages_parked_total=5, parked_messages=5)
    c.execute(enqueue, ["dead", 3])
    wait_for(c, dead_letters=3, messages_dead_total=3)
    c.execute("SELECT pg_terminate_backend(%s)", [worker := shared_cluster.wait_worker(database)])
    shared_cluster.wait_worker(database, other_than=[worker])
    embedded.topic_error("missing", "NO_ERROR")
    wait_for(c, messages_enqueued_total=108, messages_published_total=105, publish_latency_seconds_count=105, messages_dead_total=3)
    wait_for(c, parked_messages=0, segments=1, process_state=2, alerts=1)
    assert metrics(c)["messages_repeated_total"] >= 5 and metrics(c)["log_size_bytes"] > 0

    buckets = c.execute("SELECT (labels ->> 'le')::float8, value FROM outbox.metrics WHERE name LIKE '%bucket'").fetchall()
    assert buckets == sorted(buckets) == sorted(buckets, key=lambda its: its[1]) and buckets[-1] == (float("inf"), 105)
    assert dict(buckets)[0.25] <= 100, "a topic is looked for half a second before its messages are parked"
    c.execute("SELECT outbox.reset_counters()")
    assert c.execute("SELECT max(value) FROM outbox.metrics WHERE type <> 'gauge'").fetchone() == (0,)


def test_times_count_from_the_commit_and_not_from_the_call(c):
    """As for a long transaction, a resend or a replay."""
    c.execute("SELECT outbox.roll(), outbox.pause()")
    wait_for(c, pending_messages=0)
    c.execute("SELECT outbox._append('t', NULL, 'x', NULL, gen_random_uuid(), now() - interval '1 day')")
    assert wait_until(lambda: (age := metrics(c)["oldest_pending_age_seconds"]) > 0.5 and age) < 3600
    assert c.execute("SELECT oldest_pending_age > '23 hours' FROM outbox.lanes").fetchone() == (True,)
    c.execute("SELECT outbox.resume()")
    wait_for(c, publish_latency_seconds_count=1, oldest_pending_age_seconds=0)
    assert 0.5 < metrics(c)["publish_latency_seconds_sum"] < 3600


@pytest.mark.release
def test_a_message_from_a_clock_that_is_ahead_ages_from_its_commit(c):
    c.execute("SELECT outbox.roll(), outbox.pause()")
    wait_for(c, pending_messages=0)
    c.execute("SELECT outbox._append('t', NULL, 'x', NULL, gen_random_uuid(), now() + interval '1 day')")
    assert wait_until(lambda: metrics(c)["oldest_pending_age_seconds"]) < 3600


def test_messages_that_wait_for_their_new_lanes_have_an_age(c, shared_cluster, database):
    with shared_cluster.connect(database) as writer:
        c.execute("SELECT outbox.roll()")
        writer.execute("SELECT outbox.enqueue('t', 'keeps the old lanes')")
        c.execute("SELECT outbox.set_lanes(2)")
        c.execute("SELECT outbox.enqueue('t', 'waits')")
        wait_until(lambda: metrics(c).get("oldest_pending_age_seconds", 0) > 2, message=lambda: metrics(c))
    wait_for(c, messages_published_total=2, oldest_pending_age_seconds=0)


def test_messages_are_counted_for_a_bounded_number_of_topics(shared_cluster, database, embedded):
    install_outbox(shared_cluster, embedded, database)

    def rows(query):
        return shared_cluster.sql(query, dbname=database)

    rows("SELECT outbox.enqueue('orders', n) FROM generate_series(1, 30) n")
    assert rows("SELECT outbox.drain('2 min')") == [(True,)]
    rows("SELECT outbox.pause()")
    wait_until(lambda: rows("SELECT state FROM outbox.workers WHERE worker = 1") == [("paused",)])
    rows("SELECT outbox.enqueue('t' || n, n) FROM generate_series(1, 260) n")
    rows("SELECT outbox.enqueue('orders', n) FROM generate_series(31, 32) n")
    assert rows("SELECT count(*), max(pending), every(is_complete) FROM outbox._topic_backlog()") == [(261, 2, True)]
    latest = [(str(n), "pending" if n > 30 else "published") for n in range(32, 12, -1)]
    assert rows("SELECT payload, state FROM outbox._latest_messages('orders')") == latest
    rows("SELECT outbox.resume()")
    assert rows("SELECT outbox.drain('2 min')") == [(True,)]
    counted = "SELECT labels ->> 'topic', value FROM outbox.metrics WHERE name = 'outbox_topic_messages_published_total'"
    counts = dict(rows(counted))
    assert (len(counts), counts["orders"], counts["*"], sum(counts.values())) == (257, 32, 5, 292)
    assert rows("SELECT * FROM outbox._topic_backlog()") == []
    rows("SELECT outbox.reset_counters()")
    assert rows(counted) == []
