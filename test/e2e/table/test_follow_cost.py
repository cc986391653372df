"""What following costs a server that is idle, and an application during a remedy."""

import os
import random
import statistics
import time
from pathlib import Path

import pytest
from harness import assert_fast
from harness.followed import Followed

pytestmark = pytest.mark.soak


def cpu_seconds(side):
    pids = side.rows("SELECT pid FROM outbox.workers WHERE pid IS NOT NULL")
    ticks = sum(int(field) for (pid,) in pids for field in Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13])
    return ticks / os.sysconf("SC_CLK_TCK")


def idle(sides, seconds=60):
    """For each side, the part of a core and the bytes of WAL. The server logs its running transactions once after the last write."""
    time.sleep(35)
    wal = "SELECT pg_current_wal_insert_lsn() - '0/0'"
    before = [(cpu_seconds(side), side.value(wal)) for side in sides]
    time.sleep(seconds)
    return [((cpu_seconds(side) - cpu) / seconds, int(side.value(wal) - at)) for side, (cpu, at) in zip(sides, before, strict=True)]


@pytest.mark.timeout(1200)
def test_500_idle_tables_take_under_a_hundredth_of_a_core_more_and_write_no_wal(make_cluster, make_real_kafka):
    still = {"autovacuum": "off", "checkpoint_timeout": "1d"}
    tables = ";".join(f"CREATE TABLE t{n} (id int PRIMARY KEY, a text, b date); INSERT INTO t{n} VALUES (1)" for n in range(500))
    began = time.monotonic()
    pair = Followed(make_cluster(still), make_real_kafka({"num.partitions": "1"}), "x", tables, copy_cluster=make_cluster(still))
    pair.copy.wait("SELECT count(*) = 500, pg_sleep(1) FROM outbox._copies WHERE description -> 'complete' = 'true'", 600)
    pair.wait_equal("t0", "t499")
    print(f"500 tables are copied after {time.monotonic() - began:.0f} s")
    sides = [pair.original, pair.copy]
    following = idle(sides)
    pair.original.run("SELECT outbox.capture_schema('public', follow => false)")
    pair.copy.run("SELECT outbox.mirror_schema('public', follow => false)")
    without = idle(sides)
    print(f"original and copy, following: {following}, without: {without}")
    assert [wal for _, wal in following] == [0, 0]
    assert_fast(all(more - less < 0.01 for (more, _), (less, _) in zip(following, without, strict=True)), (following, without))


@pytest.mark.parametrize("remedy", ["backfill", "repair"])
def test_a_remedy_at_most_doubles_the_p99_of_writes(make_cluster, kafka, unique, remedy):
    rows = 400_000
    table = f"""CREATE TABLE t (id int PRIMARY KEY, n int) PARTITION BY RANGE (id); CREATE TABLE rest PARTITION OF t DEFAULT;
                CREATE TABLE old PARTITION OF t FOR VALUES FROM (MINVALUE) TO (0);
                INSERT INTO t SELECT generate_series(-50000, {rows}), 0"""
    pair = Followed(make_cluster({"fsync": "on"}), kafka, unique, table)
    pair.cluster.dropdb("copy")
    original, chance = pair.original, random.Random(1)
    original.wait("SELECT count(*) FROM outbox._originals WHERE description -> 'complete' = 'true'", 120)

    with pair.cluster.connect("original", autocommit=True) as session:

        def p99_while(goes_on):
            times = []
            while goes_on(len(times)):
                for _ in range(100):
                    began = time.perf_counter()
                    session.execute("UPDATE t SET n = n + 1 WHERE id = %s", [chance.randrange(rows)])
                    times.append(time.perf_counter() - began)
                    time.sleep(0.002)
            return statistics.quantiles(times, n=100)[98]

        before = p99_while(lambda count: count < 4000)
        original.run("ALTER TABLE t ADD w int DEFAULT 1" if remedy == "backfill" else "TRUNCATE old")
        is_running = f"SELECT count(*) FROM outbox._follow_task WHERE work = '{remedy}' AND NOT is_done"
        original.wait(is_running)
        during = p99_while(lambda _: session.execute(is_running).fetchone()[0])
        after = p99_while(lambda count: count < 4000)
    print(f"p99 before, during and after a {remedy}: {before * 1000:.2f}, {during * 1000:.2f}, {after * 1000:.2f} ms")
    assert_fast(during <= 2 * statistics.mean([before, after]), (before, during, after))
