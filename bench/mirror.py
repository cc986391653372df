"""A mirror beside upserts of the same JSON without Kafka, and table to table beside logical replication."""

import contextlib
import time
from collections.abc import Iterator

import psycopg
import transactions
from harness import Cluster, install_outbox, wait_until
from report import Line, compared
from stage import PARTITIONS, SETTINGS, Stage, median, number

ROWS = number("BENCH_ROWS", 200_000)
TURNS = 5
RATE = 1000
SECONDS = number("BENCH_SECONDS", 4)
COLUMNS = {
    "id": "bigint PRIMARY KEY", "name": "text", "email": "text", "status": "text", "visits": "integer", "balance": "numeric(12, 2)",
    "active": "boolean", "token": "uuid", "created_at": "timestamptz", "facts": "jsonb",
}  # fmt: skip
TABLE = f"CREATE TABLE people ({', '.join(f'{name} {kind}' for name, kind in COLUMNS.items())})"
FILL = """
INSERT INTO people
SELECT i, 'Name ' || i, 'mail' || i || '@example.com', 'active', i %% 100, i / 7.0, i %% 2 = 0, md5(i::text)::uuid, now(),
       jsonb_build_object('plan', 'basic', 'seats', i %% 9)
FROM generate_series(%s::integer, %s::integer) i
"""
UPSERT = f"""
INSERT INTO people SELECT * FROM json_populate_recordset(NULL::people, %s)
ON CONFLICT (id) DO UPDATE SET {", ".join(f"{name} = excluded.{name}" for name in [*COLUMNS][1:])}
"""
BATCHES = "SELECT json_agg(p ORDER BY id)::text FROM people p WHERE id > 0 GROUP BY (id - 1) / 1000 ORDER BY min(id)"


def make_table(*clusters: Cluster, has_rows: bool = False) -> None:
    rows = FILL.replace("'active'", "'former'") % (0, ROWS) + "; VACUUM people" if has_rows else ""
    for cluster in clusters:
        cluster.psql(f"SET client_min_messages = warning; DROP TABLE IF EXISTS people; {TABLE}; {rows}; CHECKPOINT")


def wait_for(session: psycopg.Connection, query: str) -> None:
    wait_until(lambda: session.execute(query).fetchone() == (True,), 600, query, interval=0.01)


def by_upserts(copy: Cluster, batches: list[str], has_rows: bool = False) -> float:
    """Rows a second."""
    make_table(copy, has_rows=has_rows)
    with copy.connect(autocommit=True) as session:
        started = time.perf_counter()
        for batch in batches:
            session.execute(UPSERT, [batch])
        return ROWS / (time.perf_counter() - started)


def by_mirror(copy: Cluster, topic: str, has_rows: bool = False) -> float:
    """The same for a topic that has all rows. The clock starts with the first batch, since a new mirror first asks for its offsets."""
    make_table(copy, has_rows=has_rows)
    with copy.connect(autocommit=True) as session:
        session.execute("SELECT outbox.mirror('people', %s)", [topic])
        wait_for(session, "SELECT consumed > 0 FROM outbox._subscription")
        started = time.perf_counter()
        ((before,),) = session.execute("SELECT consumed FROM outbox._subscription").fetchall()
        wait_for(session, f"SELECT consumed > {ROWS} FROM outbox._subscription")
        rate: float = (ROWS - before) / (time.perf_counter() - started)
        session.execute("SELECT outbox.unmirror('people')")
    assert copy.value("SELECT count(*) FROM people WHERE status = 'active'") == ROWS + 1
    return rate


def table_to_table(original: Cluster, copy: Cluster, has_arrived: str) -> float:
    """From the start of one INSERT to the last row of the copy. A first row shows that the way is open."""
    with copy.connect(autocommit=True) as session:
        original.sql(FILL, [0, 0])
        wait_for(session, "SELECT EXISTS (SELECT FROM people)")
        started = time.perf_counter()
        original.sql(FILL, [1, ROWS])
        wait_for(session, has_arrived)
        seconds = time.perf_counter() - started
    assert copy.value("SELECT count(*) FROM people") == ROWS + 1
    return ROWS / seconds


def delays_ms(original: Cluster, copy: Cluster) -> list[float]:
    """p50 and p99 from the INSERT of a row, just before its commit, to its INSERT in the copy. The first second does not count."""
    copy.sql("ALTER TABLE people ADD arrived_at timestamptz DEFAULT clock_timestamp()")
    original.sql("CREATE SEQUENCE people_id OWNED BY people.id;" + FILL % (0, 0))
    one_row = FILL.replace("now()", "clock_timestamp()").replace("%%", "%").partition("FROM")[0] + "FROM nextval('people_id') i;"
    with copy.connect(autocommit=True) as session:
        wait_for(session, "SELECT EXISTS (SELECT FROM people)")
        transactions.pgbench(original, one_row, "-c", 4, "-R", RATE, "-T", SECONDS + 1)
        wait_for(session, f"SELECT count(*) = {original.value('SELECT count(*) FROM people')} FROM people")
    ordered = "WITHIN GROUP (ORDER BY extract(epoch FROM arrived_at - created_at) * 1000)"
    later = "created_at > (SELECT created_at + '1 s' FROM people WHERE id = 1)"
    return list(copy.value(f"SELECT percentile_cont(ARRAY[0.5, 0.99]) {ordered} FROM people WHERE {later}"))


@contextlib.contextmanager
def through_kafka(original: Cluster, copy: Cluster, topic: str) -> Iterator[None]:
    make_table(original, copy)
    original.sql("SELECT outbox.capture('people', %s)", [topic])
    copy.sql("SELECT outbox.mirror('people', %s)", [topic])
    yield
    copy.sql("SELECT outbox.unmirror('people')")
    original.sql("SELECT outbox.uncapture('people')")


@contextlib.contextmanager
def by_replication(original: Cluster, copy: Cluster) -> Iterator[None]:
    make_table(original, copy)
    original.sql("CREATE PUBLICATION people FOR TABLE people")
    address = f"host={original.host} port={original.port} user=postgres dbname=postgres"
    copy.psql(f"CREATE SUBSCRIPTION people CONNECTION '{address}' PUBLICATION people WITH (copy_data = false)")
    yield
    copy.psql("DROP SUBSCRIPTION people")
    original.sql("DROP PUBLICATION people")


def both_rates(original: Cluster, copy: Cluster, topic: str) -> tuple[float, float]:
    with through_kafka(original, copy, topic):
        ours = table_to_table(original, copy, f"SELECT consumed > {ROWS} FROM outbox._subscription")
    with by_replication(original, copy):
        return ours, table_to_table(original, copy, f"SELECT EXISTS (SELECT FROM people WHERE id = {ROWS})")


def both_delays(original: Cluster, copy: Cluster, topic: str) -> list[float]:
    with through_kafka(original, copy, topic):
        ours = delays_ms(original, copy)
    with by_replication(original, copy):
        return ours + delays_ms(original, copy)


def measure(stage: Stage) -> list[Line]:
    with Cluster(SETTINGS | {"wal_level": "logical"}) as original, Cluster(SETTINGS) as copy:
        for cluster in (original, copy):
            install_outbox(cluster, stage.kafka)
        topics = [stage.kafka.create_topic(f"bench-mirror-{turn}", PARTITIONS) for turn in range(TURNS)]
        rates = [both_rates(original, copy, topic) for topic in topics]
        batches = [batch for (batch,) in original.sql(BATCHES)]
        new = [(by_mirror(copy, topic), by_upserts(copy, batches)) for topic in topics]
        changed = [(by_mirror(copy, topic, has_rows=True), by_upserts(copy, batches, has_rows=True)) for topic in topics]
        delays = [both_delays(original, copy, stage.kafka.create_topic(f"{topic}-paced", PARTITIONS)) for topic in topics]
    shown = "{:.1f} ms; {:.1f} ms (logical replication: {:.1f} ms; {:.1f} ms)".format(*map(median, zip(*delays, strict=True)))
    return [
        compared("a mirror / upserts of 1,000 JSON rows without Kafka: new rows", new, None),
        compared("the same: changed rows", changed, None),
        compared("table to table: capture and mirror / logical replication", rates, None),
        Line(f"{RATE:,} transactions/s: from the commit to the row in the copy, p50; p99", shown),
    ]
