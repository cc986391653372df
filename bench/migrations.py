"""How far a following copy falls behind through migrations and through a repair, and what they cost the original."""

import contextlib
import dataclasses
import random
import time
from collections.abc import Iterator

import psycopg
from harness import Cluster
from harness.background import InBackground
from harness.followed import Followed
from harness.followed_at_source import FollowedAtSource
from harness.source import WITHOUT_LIBRARY
from report import Line
from stage import Stage, number

ROWS = number("BENCH_ROWS", 1_000_000)
WRITES_A_SECOND = 200
SECONDS = number("BENCH_SECONDS", 8)  # more than outbox.follow_delay
DURABLE = {"fsync": "on", "shared_buffers": "256MB", "max_wal_size": "2GB"}
TABLE = "CREATE TABLE t (id int PRIMARY KEY, written float8, code varchar(10), amount int)"
NO_REWRITE = ", rewrite_topics => false"
LIGHT = {
    "add": "ALTER TABLE t ADD memo text",
    "add with a default": "ALTER TABLE t ADD flag boolean NOT NULL DEFAULT false; ALTER TABLE t ALTER flag DROP DEFAULT",
    "set a default": "ALTER TABLE t ALTER memo SET DEFAULT ''",
    "rename": "ALTER TABLE t RENAME memo TO remark",
    "widen": "ALTER TABLE t ALTER code TYPE varchar(40); UPDATE t SET code = repeat('x', 40) WHERE id = 1",
    "drop": "ALTER TABLE t DROP remark",
    "rename the table": "ALTER TABLE t RENAME TO u",
}
# Writer and reader use this view, which outlasts the rename.
VIEW = "CREATE VIEW times AS SELECT id, written FROM t"
RESTS = """SELECT count(*) = 1 AND NOT EXISTS (TABLE outbox._follow_task), pg_sleep(0.4)
           FROM outbox._followed_table WHERE description -> 'complete' = 'true'"""


@dataclasses.dataclass
class Cost:
    seconds: float
    log_mb: float
    wal_mb: float

    def __str__(self) -> str:
        return f"{self.seconds:.0f} s; {self.log_mb:.0f} MB; {self.wal_mb:.0f} MB"


class Traffic:
    """Updates random rows. Each tenth write goes to row 1, whose age in the copy is the lag."""

    def __init__(self, rows: int) -> None:
        self.rows, self.chance = rows, random.Random(1)
        self.writes, self.due_at = 0, time.time()
        self.committed: list[float] = []
        self.worst_lag = 0.0

    def write(self, session: psycopg.Connection) -> None:
        self.due_at = max(self.due_at + 1 / WRITES_A_SECOND, time.time() - 1)
        time.sleep(max(0, self.due_at - time.time()))
        self.writes += 1
        row = self.chance.randint(2, self.rows) if self.writes % 10 else 1
        session.execute("UPDATE times SET written = %s WHERE id = %s", [len(self.committed) + 1, row])
        if row == 1:
            self.committed.append(time.time())

    def read(self, session: psycopg.Connection) -> None:
        ((arrived,),) = session.execute("SELECT written::int FROM times WHERE id = 1").fetchall()
        if arrived < len(self.committed):
            self.worst_lag = max(self.worst_lag, time.time() - self.committed[arrived])


@contextlib.contextmanager
def traffic_on(pair: Followed, rows: int) -> Iterator[Traffic]:
    traffic = Traffic(rows)
    pair.original.run(VIEW)
    pair.copy.run(VIEW)
    with InBackground(pair.original.cluster, traffic.write, 0, "original"), InBackground(pair.copy.cluster, traffic.read, 0.05, "copy"):
        time.sleep(SECONDS)
        yield traffic


def filling(rows: int) -> str:
    return f"INSERT INTO t SELECT n, 0, n, n FROM generate_series(1, {rows}) n"


def wait_for_rest(pair: Followed) -> None:
    time.sleep(SECONDS)
    pair.original.wait(RESTS, 3600)
    pair.copy.wait(RESTS, 3600)
    pair.copy.wait("SELECT lag < 500 AND problem IS NULL, pg_sleep(0.4) FROM outbox.mirrors", 3600)


def lag_of(pair: Followed, traffic: Traffic, statements: str) -> float:
    traffic.worst_lag = 0
    pair.original.run(statements)
    wait_for_rest(pair)
    return traffic.worst_lag


def spent(pair: Followed, before: Cost | None = None) -> Cost:
    ((log, wal),) = pair.original.rows("""SELECT sum(pg_total_relation_size(oid)) / 1e6, (pg_current_wal_insert_lsn() - '0/0') / 1e6
                                          FROM pg_class WHERE relnamespace = 'outbox'::regnamespace AND relkind = 'r'""")
    before = before or Cost(0, 0, 0)
    return Cost(time.monotonic() - before.seconds, float(log) - before.log_mb, float(wal) - before.wal_mb)


def light_migrations(pair: Followed, traffic: Traffic, title: str, most_s: int) -> Line:
    lags = [lag_of(pair, traffic, migration) for migration in LIGHT.values()]
    result = "; ".join(f"{lag:.1f}" for lag in lags)
    return Line(f"{title}: lag through {'; '.join(LIGHT)}", f"{result} s", f"at most {most_s} s", max(lags) <= most_s)


def repair(pair: Followed, traffic: Traffic, title: str) -> Line:
    pair.copy.run("DELETE FROM u WHERE id % 100 = 0")
    traffic.worst_lag, began = 0, time.monotonic()
    pair.copy.run("CALL outbox.repair_mirror('u')")
    result = f"{traffic.worst_lag:.1f} s; {time.monotonic() - began:.0f} s"
    return Line(f"{title}: lag through a repair of 1 % of the rows; its time", result, "at most 3 s", traffic.worst_lag <= 3)


def migrations_with_backfill(pair: Followed, traffic: Traffic, title: str) -> Iterator[Line]:
    for name, statements in {
        "the rewrite after light migrations": "SELECT outbox.capture_schema('public', rewrite_topics => true)",
        "a heavy migration": "ALTER TABLE u ALTER amount TYPE bigint USING amount * 100",
    }.items():
        before = spent(pair)
        lag = lag_of(pair, traffic, statements)
        yield Line(f"{title}: {name}: lag; time; log; WAL", f"{lag:.1f} s; {spent(pair, before)}")


def in_extension(stage: Stage, rows: int) -> Iterator[Line]:
    title = f"{rows:,} rows"
    with Cluster(DURABLE) as cluster, Cluster(DURABLE) as copy_cluster:
        table = f"{TABLE}; {filling(rows)}; SELECT outbox.pause()"
        pair = Followed(cluster, stage.kafka, f"migrations-{rows}", table, NO_REWRITE, copy_cluster=copy_cluster)
        size, before = pair.original.value("SELECT pg_total_relation_size('t') / 1000000"), spent(pair)
        pair.original.run("SELECT outbox.resume()")
        wait_for_rest(pair)
        yield Line(f"{title}: the first copy of {size} MB: time; log; WAL", str(spent(pair, before)))
        with traffic_on(pair, rows) as traffic:
            yield light_migrations(pair, traffic, title, most_s=3)
            yield repair(pair, traffic, title)
            if rows == ROWS:
                yield from migrations_with_backfill(pair, traffic, title)


def at_source(stage: Stage, rows: int) -> Line:
    """No light migration reads the topic, so both tables get their rows directly."""
    with Cluster(WITHOUT_LIBRARY | DURABLE) as of_source, Cluster(DURABLE) as cluster:
        pair = FollowedAtSource(of_source, cluster, stage.kafka, f"migrations-source-{rows}", TABLE, NO_REWRITE)
        wait_for_rest(pair)
        pair.original.run(f"""ALTER TABLE t DISABLE TRIGGER outbox_capture; {filling(rows)};
                              ALTER TABLE t ENABLE ALWAYS TRIGGER outbox_capture""")
        pair.copy.run(filling(rows))
        with traffic_on(pair, rows) as traffic:
            return light_migrations(pair, traffic, f"{rows:,} rows at a source", most_s=20)


def measure(stage: Stage) -> list[Line]:
    return [line for rows in (ROWS, 10 * ROWS) for line in (*in_extension(stage, rows), at_source(stage, rows))]
