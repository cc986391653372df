"""Worker, broker and server die at random points under load: nothing is missing, and repeats carry the same id."""

import os
import signal
import time

import psycopg
import pytest
from harness import install_outbox, limit, measured, seeded, size
from harness.load import Load, assert_nothing_is_left, check, drain


def wait_worker_back(cluster, gone):
    """A worker other than `gone` is there within limit(5), counted from when the server answers again."""
    answers_since = time.monotonic()
    found = []
    while not found:
        try:
            found = [pid for pid in cluster.worker_pids() if pid != gone]
        except psycopg.OperationalError:  # it has only now noticed, or is recovering
            answers_since = time.monotonic()
        assert time.monotonic() - answers_since < limit(5), "no worker is back"
        time.sleep(0.02)


def terminate_worker(cluster, kafka):
    pid = cluster.wait_worker()
    os.kill(pid, signal.SIGTERM)
    wait_worker_back(cluster, pid)


def kill_worker(cluster, kafka):
    pid = cluster.wait_worker()
    cluster.kill9(pid)
    wait_worker_back(cluster, pid)
    cluster.wait_ready()


def kill_broker(cluster, kafka):
    kafka.kill()
    kafka.start()


def kill_postmaster(cluster, kafka):
    cluster.kill9()
    cluster.start()
    wait_worker_back(cluster, None)


def stop_immediately(cluster, kafka):
    cluster.crash()
    cluster.start()
    wait_worker_back(cluster, None)


KILLS = [terminate_worker, kill_worker, kill_broker, kill_postmaster, stop_immediately]


def plan(rng, count):
    """Each kind about equally often, in random order."""
    kinds = [KILLS[i % len(KILLS)] for i in range(count)]
    rng.shuffle(kinds)
    return kinds


def measure_old_repeats(records, kills):
    """What is repeated was first appended shortly before a kill; nothing begins again further back.

    3 s: PostgreSQL loses up to 0.6 s of asynchronous commits, a slow machine adds to that.
    """
    first, repeats = {}, set()
    for record in sorted(records, key=lambda r: (r.partition, r.offset)):
        if record.id in first:
            repeats.add(record.id)
        else:
            first[record.id] = record.timestamp / 1000
    old = [first[i] for i in repeats if not any(kill - 3 < first[i] < kill + 2 for kill in kills)]
    measured("repeats that were first sent long before a kill", len(old), below=1)


@pytest.mark.release
@pytest.mark.long
@pytest.mark.timed
def test_nothing_is_missing_after_kills_at_random_points_under_load(cluster, own_kafka):
    topic = own_kafka.create_topic("t", partitions=3, config={"message.timestamp.type": "LogAppendTime"})
    install_outbox(cluster, own_kafka)
    rng = seeded("kills")
    kills = []
    with Load(cluster, topic, pause_s=0.02, asynchronous=0.3, through_crashes=True) as load:
        for kill in plan(rng, size(5, 50)):
            load.wait_for_more(rng.randrange(5, 120))
            load.run_for(rng.random() * 0.3)
            kills.append(time.time())
            kill(cluster, own_kafka)
    drain(cluster)
    with own_kafka.reader(topic) as reader:
        records = reader.read_all()
        repeated = check(load, records, repeats=True)
        reader.assert_nothing_more()
    measure_old_repeats(records, kills)
    assert_nothing_is_left(cluster)
    print(load.counts, len(records), "records, repeated:", repeated)
