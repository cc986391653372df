"""The server's clock is set, forth and back: what is planned for later happens neither at once for ever nor never."""

import ctypes
import mmap
import pathlib
import subprocess

import harness
import pytest
from harness import Cluster, install_outbox, processes, seeded, segments, size, wait_until
from harness.load import Load, check, drain

CAP_S = 2
# Kafka refuses what is from later than in an hour
ANY_TIME = {"message.timestamp.after.max.ms": 10 * 86_400_000}


class Clock:
    """That of a server which was started with `environment`, beside the right time."""

    def __init__(self, folder):
        library, path = folder / "stepped_clock.so", folder / "seconds"
        source = pathlib.Path(harness.__file__).with_name("stepped_clock.cpp")
        subprocess.run(["c++", "-std=c++20", "-O1", "-shared", "-fPIC", "-o", library, source], check=True)
        path.write_bytes(bytes(8))
        path.chmod(0o644)
        with open(path, "r+b") as file:
            # one store: nobody is to read half of it
            self._seconds = ctypes.c_int64.from_buffer(mmap.mmap(file.fileno(), 8))
        self.environment = {"LD_PRELOAD": str(library), "STEPPED_CLOCK": str(path)}

    def step(self, seconds):
        self._seconds.value += seconds


@pytest.fixture
def clock():
    folder = processes.make_folder("clock-", for_server=True)
    yield Clock(folder)
    processes.remove_folder(folder)


@pytest.fixture
def stepped(clock):
    with Cluster(environment=clock.environment) as cluster:
        yield cluster


def attempts(cluster, topic):
    return cluster.value("SELECT coalesce(max(attempts), 0) FROM outbox.parked_messages WHERE topic = %s", [topic])


def assert_tried_at_its_pace(cluster, topic):
    """Soon, and then about once in half the cap and not all the time."""
    before = attempts(cluster, topic)
    by_this_clock = "abs(extract(epoch FROM clock_timestamp() - last_failed_at)) < 60"
    tried = f"SELECT count(*) FROM outbox.parked_messages WHERE topic = %s AND attempts > %s AND {by_this_clock}"
    wait_until(lambda: cluster.value(tried, [topic, before]) > 0, CAP_S + 10, "tried again, and the worker's clock was set")
    tried, seconds = attempts(cluster, topic), 6
    cluster.sql("SELECT pg_sleep(%s)", [seconds])  # how many there are in a time is what is measured
    tried = attempts(cluster, topic) - tried
    assert tried <= seconds * 8, f"{tried} attempts in {seconds} s"


@pytest.mark.release
def test_a_clock_that_is_set_neither_stops_retries_nor_makes_them_storm(stepped, clock, kafka, unique):
    missing, topic = f"{unique}.missing", kafka.create_topic(unique, partitions=2, config=ANY_TIME)
    install_outbox(stepped, kafka)
    began = stepped.value("SELECT clock_timestamp()")
    rule = "attempts => 100000, backoff => '500 ms', backoff_cap => %s"
    stepped.sql(f"SELECT outbox.set_topic(%s, {rule})", [missing, f"{CAP_S} s"])
    stepped.sql("SELECT count(outbox.enqueue(%s, n::text, 'k')) FROM generate_series(1, 50) n", [missing])
    wait_until(lambda: attempts(stepped, missing) > 0, 30, "parked")
    rng, stepped_by = seeded("clock"), 0
    steps = [-600, 1200, -3600, 7200, -86_400, 172_800, *(rng.randrange(-90_000, 90_000) for _ in range(size(0, 20)))]
    with Load(stepped, topic, writers=2) as load:
        for step in steps:
            clock.step(step)
            stepped_by += step
            moved = stepped.value("SELECT extract(epoch FROM clock_timestamp() - %s)::float8", [began])
            assert abs(moved - stepped_by) < 900, "the server's clock was not set"
            assert_tried_at_its_pace(stepped, missing)
            load.wait_for_more(20)
    drain_topic(stepped, kafka, missing)
    drain(stepped)
    check(load, kafka.read_all(topic))
    assert [r.value for r in kafka.read_all(missing)] == [str(n).encode() for n in range(1, 51)]
    assert stepped.value("SELECT count(*) FROM outbox.dead_letters") == 0


def drain_topic(cluster, kafka, topic):
    kafka.create_topic(topic, partitions=1, config=ANY_TIME)
    left = "SELECT count(*) FROM outbox.parked_messages"
    state = "SELECT h.*, clock_timestamp() FROM outbox._held_topic h"
    wait_until(lambda: cluster.value(left) == 0, 30, lambda: f"{cluster.value(left)} parked, {cluster.sql(state)}")


@pytest.mark.release
def test_a_clock_that_is_set_back_does_not_put_off_the_start_of_a_worker(stepped, clock):
    stepped.sql("CREATE EXTENSION outbox", dbname=stepped.createdb("shop"))
    worker = stepped.wait_worker("shop")
    began = stepped.value("SELECT clock_timestamp()")
    with stepped.connect() as c:
        c.execute("ALTER DATABASE shop RENAME TO store")  # ends the worker; the next one may start after the commit
        wait_until(lambda: not pathlib.Path(f"/proc/{worker}").exists(), message="the worker has ended")
        # A launcher that starts a worker for another database has seen that end, and has planned the next start.
        stepped.sql("CREATE EXTENSION outbox")
        stepped.wait_worker()
        clock.step(-86_400)
    assert stepped.value("SELECT clock_timestamp()") < began, "the server's clock was not set"
    stepped.wait_worker("store")


@pytest.mark.release
def test_segments_from_a_clock_that_was_ahead_are_rolled_archived_and_dropped(stepped, clock, embedded):
    take = "CREATE OR REPLACE FUNCTION take(segment regclass) RETURNS void LANGUAGE plpgsql AS $$ BEGIN {}; END $$"
    install_outbox(stepped, embedded)
    segments.configure(stepped, archive_mode="function")
    clock.step(5 * 3600)
    stepped.sql(take.format("RAISE 'the disk is full'"))
    stepped.sql("SELECT outbox.set_archive_function('take(regclass)'), outbox.enqueue('orders', 'first')")
    assert segments.roll(stepped) == 2
    wait_until(lambda: "has failed" in segments.waits_for(stepped).get(1, ""), message=lambda: segments.describe(stepped))
    stepped.sql(take.format("NULL"))
    clock.step(-5 * 3600)
    stepped.sql("SELECT outbox.enqueue('orders', 'second')")
    segments.configure(stepped, **segments.BUSY)
    segments.wait_dropped(stepped, 1, 2)
