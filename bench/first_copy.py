"""The first copy of a large table by `follow`, beside version 0.5 and the initial copy of logical replication."""

import contextlib
import time
from collections.abc import Iterator

import mirror
import release
from harness import Cluster, install_outbox, wait_until
from report import Line, ratio_of
from stage import PARTITIONS, SETTINGS, Stage, median, number

ROWS = number("BENCH_ROWS", 1_000_000)
TURNS = number("BENCH_RUNS", 5)
IS_COPIED = f"""
SELECT EXISTS (SELECT FROM outbox._followed_table WHERE description -> 'complete' = 'true')
   AND EXISTS (SELECT FROM outbox._subscription WHERE consumed >= {ROWS})
"""

Pair = tuple[Cluster, Cluster]


@contextlib.contextmanager
def servers(pg_config: str | None = None) -> Iterator[Pair]:
    """The original has the rows in the database `filled`."""
    with Cluster(SETTINGS | {"wal_level": "logical"}, pg_config=pg_config) as original, Cluster(SETTINGS, pg_config=pg_config) as copy:
        original.psql("CREATE DATABASE filled")
        original.psql(f"{mirror.TABLE}; {mirror.FILL % (1, ROWS)}; VACUUM ANALYZE people", "filled")
        yield original, copy


@contextlib.contextmanager
def new_databases(pair: Pair) -> Iterator[Pair]:
    for cluster, template in zip(pair, ("filled", "template0"), strict=True):
        cluster.psql(f"CREATE DATABASE shop TEMPLATE {template}; CHECKPOINT")
    yield pair
    assert pair[1].value("SELECT count(*) FROM people", dbname="shop") == ROWS
    for cluster in pair:
        cluster.psql("DROP DATABASE shop (FORCE)")


def rate_until(copy: Cluster, query: str, began: float) -> float:
    with copy.connect("shop", autocommit=True) as session:
        wait_until(lambda: session.execute(query).fetchone() == (True,), 900, query, interval=0.1)
    seconds = time.perf_counter() - began
    print(f"first copy: {seconds:.1f} s", flush=True)
    return ROWS / seconds


def by_follow(stage: Stage, pair: Pair) -> float:
    prefix = f"{stage.topic()}."
    topic = stage.kafka.create_topic(f"{prefix}public.people", PARTITIONS, {"cleanup.policy": "compact"})
    with new_databases(pair) as (original, copy):
        for cluster in pair:
            install_outbox(cluster, stage.kafka, "shop")
        began = time.perf_counter()
        original.sql("SELECT outbox.capture_schema('public', topic_prefix => %s, follow => true)", [prefix], dbname="shop")
        copy.sql("SELECT outbox.mirror_schema('public', topic_prefix => %s, follow => true)", [prefix], dbname="shop")
        rate = rate_until(copy, IS_COPIED, began)
    stage.kafka.delete_topic(topic)
    return rate


def by_replication(pair: Pair) -> float:
    with new_databases(pair) as (original, copy):
        address = f"host={original.host} port={original.port} user=postgres dbname=shop"
        began = time.perf_counter()
        original.psql("CREATE PUBLICATION people FOR TABLE people", "shop")
        copy.psql(f"{mirror.TABLE}; CREATE SUBSCRIPTION people CONNECTION '{address}' PUBLICATION people", "shop")
        rate = rate_until(copy, "SELECT srsubstate IN ('f', 's', 'r') FROM pg_subscription_rel", began)
        copy.psql("DROP SUBSCRIPTION people", "shop")
    return rate


def measure(stage: Stage) -> list[Line]:
    with servers() as present, servers(release.install("0.5")) as released:
        turns = [(by_follow(stage, present), by_follow(stage, released), by_replication(present)) for _ in range(TURNS)]
    ours, before, replication = map(median, zip(*turns, strict=True))
    return [
        Line(f"a first copy of {ROWS:,} rows by follow / by logical replication", ratio_of(ours, replication)),
        Line("the same with 0.5", ratio_of(before, replication)),
        Line("this code / 0.5", ratio_of(ours, before), "3", ours >= 3 * before),
    ]
