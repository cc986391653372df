"""The effects of a subscription happen once and in order, whatever is killed; only the original database consumes."""

import contextlib
import itertools
import os
import signal
import time

import psycopg
import pytest
from harness import size, wait_until

# Of two processes the one that has had a batch last.
CONSUMER = """
SELECT (SELECT pid FROM pg_stat_activity WHERE backend_type = 'outbox consumer' ORDER BY query_start DESC NULLS LAST LIMIT 1), count(*)
FROM got
"""
OUT_OF_ORDER = """
SELECT * FROM (SELECT "offset", row_number() OVER (PARTITION BY partition ORDER BY n) - 1 AS place FROM got) g WHERE "offset" <> place
"""


@pytest.mark.long
@pytest.mark.parametrize("processes", size([2], [1, 2]))
@pytest.mark.basic
def test_effects_happen_once_and_in_order_while_the_process_is_ended_and_killed(subscriber, cluster, processes):
    cluster.configure(**{"outbox.consumers_per_database": processes})
    cluster.reload()
    records, pause, ends_per_kill, most_ends = 20_000, size(0.3, 2), size(3, 7), size(9, 100)
    subscriber.define(f'IF "offset" % 10 = 0 THEN PERFORM pg_sleep({size(0.001, 0.025)}); END IF;')
    for partition in (0, 1):
        subscriber.produce(range(records // 2), partition)
    subscriber.subscribe()
    pid, done = None, 0

    def next_process():
        with contextlib.suppress(psycopg.OperationalError):
            (found,) = cluster.sql(CONSUMER)
            return found[0] not in (None, pid) and (found[1] > done or done == records) and found

    for turn in itertools.count(1):
        pid, done = wait_until(next_process, 30)
        if done >= records or turn > most_ends:  # a slow machine would otherwise spend minutes on restarts
            break
        time.sleep(pause)  # not for anything: the process works meanwhile
        with contextlib.suppress(ProcessLookupError):  # The restart after the last kill may have ended it.
            if turn % ends_per_kill == 1:
                cluster.kill9(pid)
            else:
                os.kill(pid, signal.SIGTERM)
    while done < records:
        done = wait_until(lambda before=done: (count := cluster.value("SELECT count(*) FROM got")) > before and count, 30)
    subscriber.wait("lag = 0")
    assert cluster.sql(OUT_OF_ORDER) == []
    assert cluster.value("SELECT count(*) FROM got") == subscriber.shown("consumed") == records
    # After a kill the records go one by one for a while. How many do depends on the moment of the kill.
    transactions = "SELECT count(DISTINCT xid) FROM got"
    before = cluster.value(transactions)
    assert before < records, "several records a transaction"
    subscriber.produce(range(100), options={"linger.ms": 500})
    subscriber.wait(f"consumed = {records + 100}")
    assert cluster.value(transactions) - before < 50, "and again when the last kill is behind"


@pytest.mark.versions
def test_a_record_that_kills_its_process_stops_the_subscription_after_two_restarts(subscriber, cluster):
    subscriber.define("IF payload = 'x' THEN EXECUTE format('COPY (SELECT) TO PROGRAM %L', 'kill -9 ' || pg_backend_pid()); END IF;")
    subscriber.produce("abxc", options={"linger.ms": 500})
    subscriber.subscribe()

    def stopped():
        with contextlib.suppress(psycopg.OperationalError):
            return subscriber.shown("code") == "function_crashed"

    wait_until(stopped, 30)
    assert cluster.log.count("was terminated by signal 9") == 2
    assert "partition 0, offset 2" in subscriber.shown("reason")
    assert cluster.value("SELECT count(DISTINCT xid) FROM got") == 2, "a and b, record by record"
    subscriber.wait_alerts("subscription_stopped")
    cluster.sql("SELECT outbox.seek('s', 3, 0)")
    subscriber.wait_got("abc")


@pytest.mark.release
def test_after_a_crash_only_the_records_of_its_partition_go_one_by_one(subscriber, cluster):
    subscriber.subscribe()
    subscriber.produce("a", 1)
    subscriber.wait_got("a")
    cluster.sql("UPDATE outbox._position SET crashed_at = next + 10 WHERE partition = 1")
    subscriber.produce(range(100), 0, options={"linger.ms": 500})
    subscriber.wait("consumed = 101")
    assert cluster.value("SELECT count(DISTINCT xid) FROM got") < 50


@pytest.mark.release
def test_a_crash_of_another_process_is_not_blamed_on_the_record(subscriber, cluster):
    subscriber.define("PERFORM pg_sleep(3600);")
    subscriber.produce("a")
    subscriber.subscribe()

    def sleeps():
        with contextlib.suppress(psycopg.OperationalError):
            return [its["pid"] for its in cluster.backends("outbox consumer") if its["wait_event"] == "PgSleep"]

    before = wait_until(sleeps)
    cluster.kill9(cluster.wait_worker())
    wait_until(lambda: sleeps() not in (None, [], before))
    assert subscriber.shown("last_error") is None


@pytest.mark.release
def test_a_standby_that_was_behind_goes_on_from_its_own_position(subscriber, cluster, closing):
    subscriber.subscribe()
    subscriber.produce("ab")
    subscriber.wait_got("ab")
    standby = closing(cluster.standby())
    standby.stop()
    subscriber.produce("cd")
    subscriber.wait_got("abcd")
    cluster.crash()
    standby.start()
    subscriber.cluster = standby
    assert (subscriber.got(), subscriber.shown("code")) == ("ab", "standby")
    standby.promote()
    subscriber.produce("e")
    subscriber.wait_got("abcde")


@pytest.mark.parametrize("way", [pytest.param("dump", marks=pytest.mark.release), "base_backup"])
def test_a_copy_consumes_only_after_adopt(subscriber, cluster, make_cluster, closing, way):
    subscriber.subscribe()
    subscriber.produce("a", headers={"id": "1"})
    subscriber.wait_got("a")
    if way == "dump":
        copy = make_cluster()
        copy.psql(cluster.dump())
    else:
        copy = closing(cluster.base_backup())
    subscriber.produce("A", headers={"id": "1"})
    subscriber.produce("b")
    subscriber.wait_got("ab")
    subscriber.cluster = copy
    subscriber.wait("state = 'awaiting_adoption'")
    assert (subscriber.got(), copy.backends("outbox consumer")) == ("a", [])
    copy.sql("SELECT outbox.adopt()")
    subscriber.wait_got("ab")
