"""What following a schema costs a server that is idle, and an application during a backfill or a repair."""

import random
import statistics
import time
from collections.abc import Callable

import psycopg
import usage
from harness import Cluster, RealKafka
from harness.followed import Followed, Side
from report import Line
from stage import Stage, number

TABLES = number("BENCH_MIRRORS", 500)
IDLE_SECONDS = number("BENCH_IDLE_SECONDS", 60)
ROWS = number("BENCH_ROWS", 400_000)
WRITES = 4000
DURABLE = {"fsync": "on", "wal_init_zero": "on"}
STILL = DURABLE | {"autovacuum": "off", "checkpoint_timeout": "1d"}
PARTITIONED = f"""
CREATE TABLE t (id int PRIMARY KEY, n int) PARTITION BY RANGE (id);
CREATE TABLE rest PARTITION OF t DEFAULT;
CREATE TABLE old PARTITION OF t FOR VALUES FROM (MINVALUE) TO (0);
INSERT INTO t SELECT generate_series(-{ROWS // 8}, {ROWS}), 0
"""
CAUSES = {"backfill": "ALTER TABLE t ADD w int DEFAULT 1", "repair": "TRUNCATE old"}


def cpu_seconds(side: Side) -> float:
    return usage.cpu_seconds(pid for (pid,) in side.rows("SELECT pid FROM outbox.workers WHERE pid IS NOT NULL"))


def idle(sides: list[Side]) -> list[tuple[float, int]]:
    """For each side, the percentage of a core and the bytes of WAL."""
    time.sleep(35)  # The server logs its running transactions once after the last write.
    wal = "SELECT pg_current_wal_insert_lsn() - '0/0'"
    before = [(side, cpu_seconds(side), side.value(wal)) for side in sides]
    time.sleep(IDLE_SECONDS)
    return [(100 * (cpu_seconds(side) - cpu) / IDLE_SECONDS, int(side.value(wal) - at)) for side, cpu, at in before]


def idle_tables() -> list[Line]:
    tables = ";".join(f"CREATE TABLE t{n} (id int PRIMARY KEY, a text, b date); INSERT INTO t{n} VALUES (1)" for n in range(TABLES))
    with RealKafka({"num.partitions": "1"}) as kafka, Cluster(STILL) as cluster, Cluster(STILL) as copy_cluster:
        began = time.monotonic()
        pair = Followed(cluster, kafka, "x", tables, copy_cluster=copy_cluster)
        pair.copy.wait(f"SELECT count(*) = {TABLES}, pg_sleep(1) FROM outbox._copies WHERE description -> 'complete' = 'true'", 600)
        pair.wait_equal("t0", f"t{TABLES - 1}")
        lines = [Line(f"{TABLES} followed tables: until the copy has them", f"{time.monotonic() - began:.0f} s")]
        sides = [pair.original, pair.copy]
        following = idle(sides)
        pair.original.run("SELECT outbox.capture_schema('public', follow => false)")
        pair.copy.run("SELECT outbox.mirror_schema('public', follow => false)")
        without = idle(sides)
    for side, (more, wal), (less, _) in zip(sides, following, without, strict=True):
        what = f"{TABLES} idle tables, {side.dbname}"
        lines += [
            Line(f"{what}: part of a core with follow; without", f"{more:.2f} %; {less:.2f} %", "1 % of a core more", more - less < 1),
            Line(f"{what}: WAL in {IDLE_SECONDS} s", f"{wal} bytes", "0", wal == 0),
        ]
    return lines


def p99_ms(session: psycopg.Connection, chance: random.Random, goes_on: Callable[[int], object]) -> float:
    times: list[float] = []
    while not times or goes_on(len(times)):
        for _ in range(100):
            began = time.perf_counter()
            session.execute("UPDATE t SET n = n + 1 WHERE id = %s", [chance.randrange(ROWS)])
            times.append(time.perf_counter() - began)
            time.sleep(0.002)
    return 1000 * statistics.quantiles(times, n=100)[98]


def writes_during(stage: Stage, remedy: str) -> Line:
    is_running = f"SELECT true FROM outbox._follow_task WHERE work = '{remedy}' AND NOT is_done"
    with Cluster(DURABLE) as cluster:
        original = Followed(cluster, stage.kafka, f"bench-{remedy}", PARTITIONED).original
        cluster.dropdb("copy")
        original.wait("SELECT count(*) FROM outbox._originals WHERE description -> 'complete' = 'true'", 120)
        session, chance = cluster.connect("original", autocommit=True), random.Random(1)
        before = p99_ms(session, chance, lambda count: count < WRITES)
        original.run(CAUSES[remedy])
        original.wait(is_running)
        during = p99_ms(session, chance, lambda _: session.execute(is_running).fetchone())
        after = p99_ms(session, chance, lambda count: count < WRITES)
    result, held = f"{before:.1f}; {during:.1f}; {after:.1f} ms", during <= 2 * statistics.mean([before, after])
    return Line(f"p99 of writes before, during and after a {remedy}", result, "at most doubled", held)


def measure(stage: Stage) -> list[Line]:
    return [*idle_tables(), *(writes_during(stage, remedy) for remedy in CAUSES)]
