"""Whether the cost of following depends on the number of tables, beside version 0.5. All times are CPU times of the servers."""

import contextlib
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple

import release
import usage
from harness import Cluster, RealKafka, install_outbox, processes, wait_until
from report import Line
from stage import Stage, median, number

TABLES_EACH = 10
FEW_SCHEMAS = 5
MANY_SCHEMAS = number("BENCH_SCHEMAS", 200)
MANY_IN_0_5 = min(MANY_SCHEMAS, 15)  # It would take hours for 200.
IDLE_TABLES = number("BENCH_MIRRORS", 500)
IDLE_SECONDS = number("BENCH_IDLE_SECONDS", 60)
MIGRATIONS = 4
SETTINGS = {"shared_buffers": "256MB", "max_locks_per_transaction": "512", "autovacuum": "on"}
COMPLETE = """
SELECT count(*) FROM outbox._followed_table
WHERE followed LIKE %s AND description -> 'complete' = 'true' AND jsonb_array_length(description -> 'columns') = %s
"""


class Pair:
    """An original and its copy, each in a server of its own."""

    def __init__(self, original: Cluster, copy: Cluster) -> None:
        self.original, self.copy = original, copy
        self.writer, self.reader = original.connect(autocommit=True), copy.connect(autocommit=True)

    def cpu_seconds(self, *clusters: Cluster) -> float:
        """The session that waits for the copy is left out."""
        return sum(
            usage.cpu_seconds(set(processes.processes_in(cluster.data)) - {self.reader.info.backend_pid})
            + usage.cpu_seconds_of_children(cluster.postmaster_pid)
            for cluster in clusters or (self.original, self.copy)
        )

    def cost_of(self, work: Callable[[], object]) -> tuple[float, float]:
        """Returns the CPU time of both servers, and the time that has passed."""
        cpu, began = self.cpu_seconds(), time.monotonic()
        work()
        return self.cpu_seconds() - cpu, time.monotonic() - began

    def wait_for(self, wanted: int, query: str, *values: object, interval: float = 0.25) -> None:
        wait_until(lambda: self.reader.execute(query, values).fetchall()[0][0] >= wanted, 3600, interval=interval)

    def create(self, schemas: int, tables: int) -> None:
        for schema in range(schemas):
            self.copy.sql(f"CREATE SCHEMA s{schema}")
            self.writer.execute(f"CREATE SCHEMA s{schema}")
            for name in (f"s{schema}.t{table}" for table in range(tables)):
                self.writer.execute(f"CREATE TABLE {name} (id int PRIMARY KEY, a text, b date); INSERT INTO {name} VALUES (0)")

    def follow(self, schemas: int, tables: int) -> None:
        with self.copy.connect(autocommit=True) as session:
            for schema in range(schemas):
                self.writer.execute(f"SELECT outbox.capture_schema('s{schema}', follow => true)")
                session.execute(f"SELECT outbox.mirror_schema('s{schema}', follow => true)")
        self.wait_for(schemas * tables, COMPLETE, "%", 3)
        self.wait_for(schemas * tables, "SELECT count(*) FROM outbox._mirror JOIN outbox._subscription USING (name) WHERE consumed > 0")

    def add_columns(self) -> None:
        for schema in range(MIGRATIONS):
            self.writer.execute(f"ALTER TABLE s{schema}.t0 ADD c int DEFAULT 1")
            self.wait_for(1, COMPLETE, f"s{schema}.%", 4)
            time.sleep(3)  # The last plans and the look for alerts belong to the migration.

    def delay_ms(self, table: int, row: int) -> float:
        time.sleep(0.1)
        self.writer.execute(f"INSERT INTO s0.t{table} VALUES ({row})")
        began = time.perf_counter()
        self.wait_for(1, f"SELECT count(*) FROM s0.t{table} WHERE id = %s", row, interval=0.001)
        return 1000 * (time.perf_counter() - began)


@contextlib.contextmanager
def new_pair(pg_config: str | None) -> Iterator[Pair]:
    with (
        RealKafka({"num.partitions": "1"}, heap="3g") as kafka,
        Cluster(SETTINGS, pg_config=pg_config) as original,
        Cluster(SETTINGS, pg_config=pg_config) as copy,
    ):
        install_outbox(original, kafka)
        install_outbox(copy, kafka)
        yield Pair(original, copy)


class Tenants(NamedTuple):
    begin_ms: float  # for each table
    migration_ms: float  # beyond what the idle servers take in that time
    idle_percent: float


def tenants(pg_config: str | None, schemas: int) -> Tenants:
    with new_pair(pg_config) as pair:
        pair.create(schemas, TABLES_EACH)
        begin, _ = pair.cost_of(lambda: pair.follow(schemas, TABLES_EACH))
        time.sleep(IDLE_SECONDS)  # Autovacuum comes by.
        migrations, seconds = pair.cost_of(pair.add_columns)
        idle, _ = pair.cost_of(lambda: time.sleep(seconds))
    result = Tenants(1000 * begin / (schemas * TABLES_EACH), 1000 * (migrations - idle) / MIGRATIONS, 100 * idle / seconds)
    print(f"{schemas} schemas: {result}", flush=True)
    return result


class Idle(NamedTuple):
    percent: float
    transactions: float  # an hour
    delay_of_idle_ms: float
    delay_of_busy_ms: float


def idle_copy(pg_config: str | None) -> Idle:
    counted = "SELECT xact_commit + xact_rollback FROM pg_stat_database WHERE datname = 'postgres'"
    with new_pair(pg_config) as pair:
        pair.create(1, IDLE_TABLES)
        pair.follow(1, IDLE_TABLES)
        time.sleep(IDLE_SECONDS)
        transactions, cpu = pair.copy.value(counted, dbname="template1"), pair.cpu_seconds(pair.copy)
        time.sleep(IDLE_SECONDS)
        return Idle(
            100 * (pair.cpu_seconds(pair.copy) - cpu) / IDLE_SECONDS,
            3600 * (pair.copy.value(counted, dbname="template1") - transactions) / IDLE_SECONDS,
            median(pair.delay_ms(table, 1) for table in range(0, IDLE_TABLES, 10)),
            median(pair.delay_ms(0, row) for row in range(2, 52)),
        )


def growth(version: str, pg_config: str | None, schemas: int) -> Iterator[Line]:
    few, many = tenants(pg_config, FEW_SCHEMAS), tenants(pg_config, schemas)
    sizes = f"{version}, {schemas} / {FEW_SCHEMAS} schemas of {TABLES_EACH} tables"
    for what, more, less, most in (
        ("follow one ADD COLUMN", many.migration_ms, few.migration_ms, 2),
        ("begin following, for each table", many.begin_ms, few.begin_ms, 1.5),
    ):
        name, result = f"{sizes}: CPU time to {what}", f"{more:.0f} / {less:.0f} ms = {more / less:.2f}"
        yield Line(name, result) if pg_config else Line(name, result, f"≤ {most}", more / less <= most)
    yield Line(f"{sizes}: both servers while idle", f"{many.idle_percent:.1f} / {few.idle_percent:.1f} % of a core")


def measure(_: Stage) -> list[Line]:
    released = release.install("0.5")
    lines = [*growth("this code", None, MANY_SCHEMAS), *growth("0.5", released, MANY_IN_0_5)]
    ours, theirs = idle_copy(None), idle_copy(released)
    what = f"an idle copy of {IDLE_TABLES} tables, this code / 0.5"
    lines += [
        Line(f"{what}: CPU time", f"{ours.percent:.1f} / {theirs.percent:.1f} % of a core", "≤ 0.25", ours.percent <= theirs.percent / 4),
        Line(f"{what}: transactions an hour", f"{ours.transactions:,.0f} / {theirs.transactions:,.0f}", "10,000", ours.transactions <= 1e4),
    ]
    for table, delay, before in zip(("an idle", "a busy"), ours[2:], theirs[2:], strict=True):
        lines.append(Line(f"{what}: median delay of {table} table", f"{delay:.1f} / {before:.1f} ms", "no higher", delay <= before))
    return lines
