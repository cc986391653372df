"""A second PostgreSQL, without the library, as a source of a relay: its backlog, its latency, its transactions, and its idle time."""

import contextlib
import re
import time
from collections.abc import Iterator

import capture
import drain
import latency
import transactions
import usage
from harness import Cluster, wait_until
from harness.source import WITHOUT_LIBRARY, Source, source_script, wait_source
from harness.wire import Wire
from report import Line, compared
from stage import FILL, ROOT, SETTINGS, Stage, median, number

RUNS = 5
MESSAGES = number("BENCH_MESSAGES", 500_000)
IDLE_SECONDS = 10
TRAFFIC_SECONDS = 120  # a relay does some things every 40 s, and some once a minute


def settings_of_the_command() -> dict[str, str]:
    """Those of outbox-relay's server, except where it listens. It must take the first message of each topic."""
    found = re.findall(r"^([\w.]+) = '?([^'#\n]*?)'?\s*(?:#.*)?$", (ROOT / "relay/postgresql.conf").read_text(), re.MULTILINE)
    return {name: value for name, value in found if name not in ("listen_addresses", "port", "outbox.throwaway")}


def pgbench(source: Source, script: str, *args: object) -> str:
    return transactions.pgbench(source.cluster, script, *args, dbname=source.dbname)


@contextlib.contextmanager
def new_source(script: str | None = None, **settings: str) -> Iterator[Source]:
    with Cluster({name: value for name, value in SETTINGS.items() if "." not in name} | WITHOUT_LIBRARY | settings) as cluster:
        source = Source(cluster, script=script)
        source.sql(FILL + ";" + transactions.TABLES)
        yield source


@contextlib.contextmanager
def fetched(stage: Stage, source: Source) -> Iterator[None]:
    source.add_to(stage.cluster)
    wait_source(stage.cluster, "state = 'running'")
    yield
    stage.sql("SELECT outbox.drop_source(%s)", [source.dbname])


def backlog_rate(stage: Stage, source: Source, messages: int = MESSAGES) -> float:
    topic = stage.topic()
    source.sql("CALL bench_fill(%s, %s, 1000)", [topic, messages])
    source.sql("VACUUM outbox._outgoing")
    for cluster in (source.cluster, stage.cluster):
        cluster.sql("CHECKPOINT")
    last = source.value("SELECT max(id) FROM outbox._outgoing")
    began = time.perf_counter()
    source.add_to(stage.cluster)
    wait_until(lambda: source.value("SELECT NOT EXISTS (SELECT FROM outbox._outgoing WHERE id = %s)", [last]), 600, interval=0.02)
    seconds = time.perf_counter() - began
    source.wait_empty()
    stage.sql("SELECT outbox.drop_source(%s)", [source.dbname])
    assert stage.records_on(topic) == messages + 1
    stage.kafka.delete_topic(topic)
    print(f"relay: a backlog leaves the source in {seconds:.2f} s", flush=True)
    return messages / seconds


def p50_ms(stage: Stage, source: Source) -> float:
    topic = stage.topic({"message.timestamp.type": "LogAppendTime"})
    pgbench(source, latency.SCRIPT.format(topic=topic), "-c", latency.CLIENTS, "-R", latency.RATE, "-T", latency.SECONDS)
    source.wait_empty()
    return float(median(r.timestamp + 0.5 - int(r.value) / 1000 for r in stage.kafka.read_all(topic) if r.value != b"first"))


def published_orders(source: Source, statement: str) -> float:
    """Orders a second. Returns when the relay has published their messages."""
    rate = transactions.orders_a_second(source.cluster, statement, dbname=source.dbname)
    source.wait_empty()
    return rate


def orders(source: Source, topic: str, message: transactions.Message) -> Line:
    turns = [(published_orders(source, message.enqueue(topic)), published_orders(source, message.insert(topic))) for _ in range(RUNS)]
    return compared(f"an order's transaction on a source with enqueue, published / with the INSERT, {message.name}", turns, 0.7)


def update_rates(source: Source, topic: str) -> list[tuple[float, float]]:
    """Transactions a second on a captured table, whose messages the relay fetches meanwhile, and on one that is not captured."""
    kinds = ("captured", "plain")
    source.sql("".join((capture.TABLE + capture.INSERT).format(kind=kind) for kind in kinds))
    source.sql(capture.CAPTURE.format(kind="captured", topic=topic))

    def rate(kind: str) -> float:
        script, clients = capture.UPDATE.format(kind=kind, rows=capture.ROWS), transactions.CLIENTS
        output = pgbench(source, script, "-c", clients, "-j", clients, "-T", transactions.SECONDS)
        source.wait_empty()
        return transactions.rate_in(output)

    return [(rate("captured"), rate("plain")) for _ in range(RUNS)]


def idle_percent(source: Source) -> float:
    pid = source.cluster.value("SELECT pid FROM pg_stat_activity WHERE usename = 'relay'")
    time.sleep(6)  # the relay asks less often after five seconds without a message
    before = usage.cpu_nanoseconds(pid)
    time.sleep(IDLE_SECONDS)
    return float(usage.cpu_nanoseconds(pid) - before) / 1e9 / IDLE_SECONDS * 100


def idle_gigabytes(stage: Stage, source: Source) -> float:
    """In a month of 30 days."""
    with Wire(source.cluster) as wire:
        source.add_to(stage.cluster, conninfo=f"{source.conninfo} port={wire.port}")
        wait_until(lambda: wire.traffic)
        time.sleep(6)
        wait_source(stage.cluster, "state = 'running'")
        follower = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'outbox follower'"
        wait_until(lambda: not source.cluster.value(follower), 120, interval=1)
        time.sleep(10)
        before = wire.traffic
        time.sleep(TRAFFIC_SECONDS)
        return float(wire.traffic - before) / TRAFFIC_SECONDS * 30 * 86_400 / 1e9


def follow_tables(source: Source, prefix: str, count: int = 50) -> None:
    """Returns when the follower has done its work."""
    source.sql("CREATE SCHEMA shop; GRANT USAGE ON SCHEMA shop TO relay")
    source.sql(";".join(f"CREATE TABLE shop.t{n} (id int PRIMARY KEY, v text)" for n in range(count)))
    source.sql("SELECT outbox.capture_schema('shop', topic_prefix => %s, follow => true)", [f"{prefix}."])
    complete = "SELECT count(*) FROM outbox._originals WHERE description -> 'complete' = 'true'"
    wait_until(lambda: source.value(complete) == count, 600, interval=1)


def measure(extension: Stage) -> list[Line]:
    with new_source(source_script()) as source, Stage(extension.kafka, settings=settings_of_the_command()) as stage:
        backlogs = [(backlog_rate(stage, source), MESSAGES / drain.outbox_once(extension, messages=MESSAGES).seconds) for _ in range(RUNS)]
        source.add_to(stage.cluster)
        wait_source(stage.cluster, "state = 'running'")
        p50 = median(p50_ms(stage, source) for _ in range(RUNS))
        topic = stage.topic()
        of_orders = [orders(source, topic, message) for message in transactions.MESSAGES]
        updates = update_rates(source, stage.topic())
        idle = idle_percent(source)
        follow_tables(source, stage.topic())
        traffic = idle_gigabytes(stage, source)
        stage.sql("SELECT outbox.drop_source(%s)", [source.dbname])
    return [
        compared(f"a backlog of {MESSAGES:,} leaves a source / is drained by the extension", backlogs, None),
        Line(f"{latency.RATE:,} transactions/s on a source: enqueue to LogAppendTime, p50", f"{p50:.1f} ms", "≤ 25 ms", p50 <= 25),
        *of_orders,
        compared("UPDATEs of one row on a source, captured and published / not captured", updates, 0.6),
        Line("CPU of the relay's session on an idle source", f"{idle:.2f} %", "< 1 %", idle < 1),
        Line("traffic of an idle source that follows 50 tables, in a month", f"{traffic:.2f} GB", "< 1 GB", traffic < 1),
    ]
