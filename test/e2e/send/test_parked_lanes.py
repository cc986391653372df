"""What is parked when lanes change and segments are dropped."""

import concurrent.futures
import json
import threading

import psycopg
import pytest
from harness import install_outbox, troubled_kafka, wait_until

MISSING = "missing"


def count(cluster, relation):
    return cluster.value(f"SELECT count(*) FROM outbox.{relation}")


def enqueue_many(cluster, topic, first, number):
    query = "SELECT count(outbox.enqueue(%s, n::text, 'k' || n %% 17)) FROM generate_series(%s::int, %s::int) n"
    cluster.sql(query, [topic, first, first + number - 1])


def assert_in_order(records, number):
    keys = {}
    for r in records:
        keys.setdefault(r.key, []).append(int(r.value))
    for key, numbers in keys.items():
        assert numbers == sorted(set(numbers)), f"key {key}"
    assert sorted(n for numbers in keys.values() for n in numbers) == list(range(number))


def test_parked_messages_follow_their_keys_when_lanes_change(make_cluster, kafka, unique):
    cluster = make_cluster({"outbox.workers_per_database": 2})
    install_outbox(cluster, kafka)
    for n, lanes in enumerate((1, 4, 2)):
        cluster.sql("SELECT outbox.set_lanes(%s)", [lanes])
        enqueue_many(cluster, unique, n * 200, 200)
        wait_until(lambda n=n: count(cluster, "parked_messages") == (n + 1) * 200, 60, lambda: count(cluster, "parked_messages"))
    # Also while new ones of the keys come, from other lanes than those in which they were parked.
    kafka.create_topic(unique, partitions=3)
    enqueue_many(cluster, unique, 600, 200)
    with kafka.reader(unique) as reader:
        records = reader.read(until=800)
        assert cluster.value("SELECT outbox.drain('2 min')")
        reader.assert_nothing_more()
    assert_in_order(records, 800)
    assert count(cluster, "_parked") == 0 and count(cluster, "_held_topic") == 0


def test_parked_messages_outlive_their_segments(make_cluster, kafka, unique):
    cluster = make_cluster({"outbox.retention": "0", "autovacuum": "off"})
    install_outbox(cluster, kafka)
    enqueue_many(cluster, unique, 0, 100)
    wait_until(lambda: count(cluster, "parked_messages") == 100, 30)
    first = cluster.value("SELECT min(segment) FROM outbox.segments")
    cluster.sql("SELECT outbox.roll()")
    wait_until(lambda: cluster.value("SELECT min(segment) FROM outbox.segments") > first, 60)
    assert count(cluster, "_parked_message") == 100
    assert cluster.sql("SELECT payload::int, state FROM outbox.messages ORDER BY 1") == [(n, "parked") for n in range(100)]
    enqueue_many(cluster, unique, 100, 50)
    message = cluster.value("SELECT message_id FROM outbox.parked_messages LIMIT 1")
    assert cluster.value("SELECT state FROM outbox.explain(%s)", [message]) == "parked"
    assert cluster.value("SELECT state FROM outbox.get_message(%s)", [message]) == "parked"
    explanation = "SELECT explanation FROM outbox.explain(%s)"
    assert "worker" not in cluster.value(explanation, [message])
    cluster.sql("SELECT outbox.pause()")
    wait_until(lambda: "has the lane and is paused" in cluster.value(explanation, [message]), 30)
    cluster.sql("SELECT outbox.resume()")
    kafka.create_topic(unique, partitions=2)
    with kafka.reader(unique) as reader:
        assert_in_order(reader.read(until=150), 150)
    wait_until(lambda: count(cluster, "_parked") == 0, 30)
    assert count(cluster, "_parked_message") == 0


@pytest.mark.release
def test_who_waits_for_a_parked_message_hears_of_it_although_its_segment_is_gone_and_its_lane_is_another(make_cluster, kafka, unique):
    cluster = make_cluster({"outbox.retention": "0"})
    install_outbox(cluster, kafka)
    sent, dead = (cluster.value("SELECT outbox.enqueue(%s, 'x', 'k')", [f"{unique}-{name}"]) for name in ("sent", "dead"))
    wait_until(lambda: count(cluster, "parked_messages") == 2, 30)

    def lose_segments():
        newest = cluster.value("SELECT max(segment) FROM outbox.segments")
        cluster.sql("SELECT outbox.roll()")
        wait_until(lambda: cluster.value("SELECT min(segment) FROM outbox.segments") > newest, 60, "the segments are gone")

    lose_segments()
    cluster.sql("SELECT outbox.set_lanes(7)")
    moved = "SELECT bool_and(p.layout = (SELECT max(layout) FROM outbox._layout)) FROM outbox._parked p"
    wait_until(lambda: cluster.value(moved), 30, "other lanes have them")

    def wait(message):
        return cluster.value("SELECT outbox.wait_published(%s, '2 min')", [message])

    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        waiting = [pool.submit(wait, message) for message in (sent, dead)]
        both = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE '%wait_published%' AND wait_event_type = 'Extension'"
        wait_until(lambda: cluster.value(both) == 2, 30, "both wait")
        kafka.create_topic(f"{unique}-sent", partitions=1)
        cluster.sql("SELECT outbox.set_topic(%s, attempts => 1)", [f"{unique}-dead"])
        cluster.sql("UPDATE outbox.parked_messages SET next_attempt_at = now()")
        assert waiting[0].result() is True
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="is a dead letter"):
            waiting[1].result()
    # nothing of it is in the log any more
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="is a dead letter"):
        wait(dead)
    cluster.sql("SELECT outbox.resend(%s, %s)", [dead, json.dumps({"topic": f"{unique}-sent"})])
    assert wait(dead)
    lose_segments()
    assert cluster.value("SELECT state FROM outbox.explain(%s)", [dead]) == "published"
    assert wait(dead)


@pytest.mark.release
def test_new_messages_do_not_pass_those_that_were_parked_in_another_lane(cluster, embedded):
    number = 3000  # keys with one parked message each, so that feeding them takes several rounds
    embedded.create_topic("t", 3)
    embedded.topic_error("t", "UNKNOWN_TOPIC_OR_PART")
    install_outbox(cluster, embedded)
    cluster.sql("SELECT outbox.set_topic('t', backoff => '1 h', backoff_cap => '1 h')")
    enqueue_one_a_key = "SELECT count(outbox.enqueue('t', %s, 'k' || n)) FROM generate_series(1, %s) n"
    cluster.sql(enqueue_one_a_key, ["first", number])
    wait_until(lambda: count(cluster, "parked_messages") == number, 60)
    cluster.sql("SELECT outbox.set_lanes(4)")
    wait_until(lambda: cluster.value("SELECT count(DISTINCT lane) FROM outbox.parked_messages") == 4, 60)
    embedded.delay(30)
    embedded.topic_error("t", "NO_ERROR")
    cluster.sql("UPDATE outbox.parked_messages SET next_attempt_at = now()")
    with cluster.connect("postgres", autocommit=True) as c:
        # from the key that is fed last
        for n in range(number, 0, -1):
            c.execute("SELECT outbox.enqueue('t', 'second', %s)", [f"k{n}"])
    embedded.delay(0)
    assert cluster.value("SELECT outbox.drain('2 min')")
    keys = {}
    for record in embedded.read_all("t"):
        keys.setdefault(record.key, []).append(record.value)
    wrong = [key for key, values in keys.items() if values != [b"first", b"second"]]
    assert len(keys) == number and wrong == []


def test_a_topic_that_works_while_its_segment_is_dropped_gets_what_was_parked(make_cluster, embedded):
    """The worker knows what is parked, waits for a lock, and when it looks for the messages the segment is gone."""
    cluster = make_cluster({"autovacuum": "off"})
    embedded.create_topic("t", 1)
    embedded.topic_error("t", "UNKNOWN_TOPIC_OR_PART")
    install_outbox(cluster, embedded)
    cluster.sql("SELECT outbox.set_topic('t', backoff => '1 h', backoff_cap => '1 h')")
    cluster.sql("SELECT count(outbox.enqueue('t', n::text, 'k')) FROM generate_series(0, 9) n")
    wait_until(lambda: count(cluster, "parked_messages") == 10, 30)
    segment = cluster.value("SELECT max(segment) FROM outbox.segments")
    cluster.sql("SELECT outbox.roll()")
    state = "SELECT state FROM outbox.segments WHERE segment = %s"
    wait_until(lambda: cluster.value(state, [segment]) == "archived", 30)
    waits = """SELECT EXISTS (SELECT FROM pg_locks l JOIN pg_stat_activity a USING (pid)
               WHERE l.relation = 'outbox._dead_letter'::regclass AND NOT l.granted AND a.backend_type = 'outbox worker')"""
    gone = "SELECT to_regclass(%s) IS NULL"
    table = f"outbox._message_{segment}"
    with cluster.connect("postgres") as holder, cluster.connect("postgres", autocommit=True) as c:
        holder.execute("LOCK TABLE outbox._dead_letter IN ACCESS EXCLUSIVE MODE")
        embedded.topic_error("t", "NO_ERROR")
        c.execute("UPDATE outbox._held_topic SET next_attempt_at = now()")
        wait_until(lambda: c.execute(waits).fetchone()[0], 30)
        c.execute("ALTER SYSTEM SET outbox.retention = 0")
        c.execute("SELECT pg_reload_conf()")
        # The worker waits for a second at most, and then begins anew.
        wait_until(lambda: c.execute(gone, [table]).fetchone()[0] or not c.execute(waits).fetchone()[0], 30)
        holder.rollback()
    wait_until(lambda: count(cluster, "parked_messages") == 0, 30, lambda: cluster.sql("SELECT * FROM outbox.parked_messages"))
    wait_until(lambda: cluster.value(gone, [table]), 30)
    assert [int(r.value) for r in embedded.read_all("t")] == list(range(10))


def test_what_is_on_its_way_again_when_its_layout_ends_and_goes(make_cluster, embedded):
    """The worker awaits Kafka's answer before it turns to the next layout; meanwhile the last segment of this one is dropped."""
    cluster = make_cluster({"outbox.retention": "0"})
    embedded.create_topic("t", 1)
    embedded.topic_error("t", "UNKNOWN_TOPIC_OR_PART")
    install_outbox(cluster, embedded)
    cluster.sql("SELECT outbox.set_topic('t', backoff => '1 h', backoff_cap => '1 h')")
    with cluster.connect("postgres", autocommit=True) as c:
        c.execute("SELECT outbox.enqueue('t', 'parked', 'k')")
        wait_until(lambda: count(cluster, "parked_messages") == 1, 30)
        table = f"outbox._message_{cluster.value('SELECT max(segment) FROM outbox.segments')}"
        embedded.set_leader("t", 0, None)
        embedded.topic_error("t", "NO_ERROR")
        c.execute("UPDATE outbox.parked_messages SET next_attempt_at = now()")
        state = "SELECT state FROM outbox.workers WHERE process = 'outbox worker'"
        wait_until(lambda: c.execute(state).fetchone()[0] == "running", 30)  # on its way
        c.execute("SELECT outbox.set_lanes(2)")
        wait_until(lambda: c.execute("SELECT to_regclass(%s)", [table]).fetchone()[0] is None, 30)
        embedded.set_leader("t", 0, 1)
        after = c.execute("SELECT outbox.enqueue('t', 'after', 'k')").fetchone()[0]
        assert c.execute("SELECT outbox.wait_published(%s, '2 min')", [after]).fetchone()[0]
    assert count(cluster, "parked_messages") == 0
    assert [r.value for r in embedded.read_all("t")] == [b"parked", b"after"]


def test_an_operator_who_is_not_ready_yet_does_not_hold_up_a_change_of_lanes(cluster, kafka, unique):
    good = kafka.create_topic(unique, partitions=1)
    install_outbox(cluster, kafka)
    cluster.sql("SELECT outbox.set_lanes(2)")
    enqueue_many(cluster, MISSING, 0, 20)
    wait_until(lambda: count(cluster, "parked_messages") == 20, 30)
    with cluster.connect() as operator:
        operator.execute("UPDATE outbox.parked_messages SET next_attempt_at = now() + '60 s'")
        cluster.sql("SELECT outbox.set_lanes(3)")
        sent = cluster.value("SELECT outbox.enqueue(%s, 'x'::text)", [good])
        assert cluster.value("SELECT outbox.wait_published(%s, '2 min')", [sent])
        operator.commit()
    assert count(cluster, "parked_messages") == 20


@pytest.mark.release
def test_what_another_worker_buries_while_lanes_change_blocks_its_key(make_cluster, kafka, unique, monkeypatch):
    monkeypatch.setattr(troubled_kafka, "LATENCY", 0.3)  # so that it is on its way when lanes change
    topic = kafka.create_topic(unique, partitions=1, config={"max.message.bytes": 2000})
    cluster = make_cluster({"outbox.workers_per_database": 2, "outbox.check_topic_limits": "off"})
    with troubled_kafka.TroubledKafka(kafka, lambda *_: None) as slow, cluster.connect(autocommit=True) as c:
        install_outbox(cluster, slow)
        c.execute("SELECT outbox.set_topic(%s, order_on_failure => 'block_key', strict => true)", [topic])
        c.execute("SELECT outbox.set_lanes(2)")

        def enqueue(payload, key):
            return c.execute("SELECT outbox.enqueue(%s, %s::text, %s)", [topic, payload, key]).fetchone()[0]

        def wait(what, *values):
            wait_until(lambda: c.execute(f"SELECT {what}", values).fetchone()[0], 30, what)

        for n in range(6):
            first, second = enqueue("x" * 5000, f"k{n}"), enqueue("x" * 5000, f"k{n}")
            wait("EXISTS (SELECT FROM outbox.parked_messages WHERE waits_for = %s)", first)
            c.execute("SELECT outbox.discard(%s, 'so that the second one goes out')", [first])
            c.execute("SELECT outbox.set_lanes(%s)", [3 - n % 2])
            later = enqueue("small", f"k{n}")
            wait("EXISTS (SELECT FROM outbox.dead_letters WHERE blocks_key AND message_id = %s)", second)
            wait("state <> 'pending' FROM outbox.get_message(%s)", later)
            assert c.execute("SELECT waits_for FROM outbox.explain(%s)", [later]).fetchone()[0] == second, f"try {n}"


@pytest.mark.release
def test_workers_that_come_and_go_keep_the_order_of_what_is_parked(make_cluster, kafka, unique):
    cluster = make_cluster({"outbox.workers_per_database": 2})
    install_outbox(cluster, kafka)
    cluster.sql("SELECT outbox.set_lanes(4)")
    stop = threading.Event()
    number = [0]

    def write():
        with cluster.connect("postgres", autocommit=True) as c:
            while not stop.wait(0.003):
                n = number[0]
                c.execute("SELECT outbox.enqueue(%s, %s::text, %s)", [unique, str(n), f"k{n % 17}"])
                number[0] += 1

    writer = threading.Thread(target=write)
    writer.start()
    try:
        for turn in range(4):
            wait_until(lambda turn=turn: number[0] > (turn + 1) * 150, 30)
            terminate = "SELECT pg_terminate_backend(pid) FROM outbox.workers WHERE process = 'outbox worker' AND worker = %s"
            cluster.sql(terminate, [1 + turn % 2])
            if turn == 1:
                kafka.create_topic(unique, partitions=3)
        wait_until(lambda: count(cluster, "parked_messages") == 0, 60, lambda: cluster.sql("SELECT * FROM outbox._held_topic"))
    finally:
        stop.set()
        writer.join()
    assert cluster.value("SELECT outbox.drain('2 min')")
    with kafka.reader(unique) as reader:
        records = reader.read(until=number[0])
    # A worker that is ended repeats nothing: it writes down what Kafka has acknowledged.
    assert_in_order(records, number[0])
