"""The script with outbox-relay beside Debezium's outbox event router, in turns on one server and one broker."""

import contextlib
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple

import change_capture
import latency
import relay
import source_enqueue
import transactions
import usage
from harness import cache, wait_until
from harness.debezium import Debezium
from harness.relay_command import Machine
from harness.source import Source
from report import Line, compared
from stage import Stage, median, number

TURNS = number("BENCH_RUNS", 2)
RUNS = 3  # in each turn
RATE = 500
BACKLOG = number("BENCH_MESSAGES", 200_000)
TABLE = """
CREATE TABLE bench_event (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text, payload text, aggregateid text, headers jsonb)
"""
ROUTER = change_capture.TUNED | {
    "poll.interval.ms": 10,
    "table.include.list": "public.bench_event",
    "snapshot.mode": "no_data",
    "transforms": "outbox",
    "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter",
    "transforms.outbox.route.topic.replacement": "${routedByValue}",
}
# Each takes the topic, the payload, the key and the headers.
ENQUEUE = "SELECT outbox.enqueue({})"
INSERT = "INSERT INTO bench_event (aggregatetype, payload, aggregateid, headers) SELECT {}"
NOW = "lpad((extract(epoch FROM clock_timestamp()) * 1000000)::bigint::text, 200, '0')"
READER = "SELECT min(pid) FROM pg_stat_activity WHERE usename = 'relay' OR backend_type = 'walsender'"


class Run(NamedTuple):
    p50: float  # milliseconds
    cpu: float  # of the session that reads the messages, in percent of a core
    statement: float  # These are rates a second.
    backlog: float
    orders: float


def wait_for_records(stage: Stage, topic: str, count: int) -> None:
    with stage.kafka.reader(topic) as reader:
        wait_until(lambda: sum(reader.end_offsets().values()) > count, 300, interval=0.05)


def run_orders(stage: Stage, source: Source, topic: str, statement: str, *options: object) -> float:
    """Orders a second. Returns when Kafka has their messages."""
    source.sql("TRUNCATE bench_order")
    output = relay.pgbench(source, transactions.ORDER.format(message=statement), *options)
    wait_for_records(stage, topic, source.value("SELECT count(*) FROM bench_order"))
    return transactions.rate_in(output)


def paced(stage: Stage, source: Source, call: str) -> tuple[float, float]:
    """The first two figures of a Run. Debezium sends the payload as a string of JSON."""
    topic = stage.topic({"message.timestamp.type": "LogAppendTime"})
    pid = source.cluster.value(READER)
    before = usage.cpu_nanoseconds(pid)
    statement = call.format(f"'{topic}', {NOW}, 'key-' || :i, NULL::jsonb")
    run_orders(stage, source, topic, statement, "-c", latency.CLIENTS, "-R", RATE, "-T", latency.SECONDS)
    cpu = float(usage.cpu_nanoseconds(pid) - before) / 1e7 / latency.SECONDS
    records = (record for record in stage.kafka.read_all(topic) if record.value != b"first")
    return float(median(record.timestamp + 0.5 - int(record.value.strip(b'"')) / 1000 for record in records)), cpu


def in_bulk(stage: Stage, source: Source, call: str) -> tuple[float, float]:
    """The rate of one statement, and the rate at which its messages reach Kafka after the commit."""
    topic = stage.topic()
    statement = source_enqueue.bulk(source, call.format(transactions.SMALL.arguments(topic, "i")), BACKLOG)
    began = time.perf_counter()
    wait_for_records(stage, topic, BACKLOG)
    return statement, BACKLOG / (time.perf_counter() - began)


def once(stage: Stage, source: Source, call: str) -> Run:
    topic, clients = stage.topic(), transactions.CLIENTS
    order = call.format(transactions.SMALL.arguments(topic, ":i"))
    orders = run_orders(stage, source, topic, order, "-c", clients, "-j", clients, "-T", transactions.SECONDS)
    run = Run(*paced(stage, source, call), *in_bulk(stage, source, call), orders)
    source.wait_empty()
    source.sql("TRUNCATE bench_event, outbox._outgoing")
    print("router:", call.split(" (")[0], *(f"{name} {value:,.1f}" for name, value in run._asdict().items()), flush=True)
    return run


def runs(stage: Stage, source: Source, call: str) -> list[Run]:
    """Java compiles its code while it runs, so the first one does not count."""
    return [once(stage, source, call) for _ in range(1 + RUNS)][1:]


@contextlib.contextmanager
def debezium(stage: Stage, source: Source) -> Iterator[None]:
    properties = ROUTER | {"database.dbname": source.dbname, "producer.bootstrap.servers": stage.kafka.bootstrap}
    with Debezium(source.cluster, properties, change_capture.JAVA):
        wait_until(lambda: source.cluster.value("SELECT bool_or(state = 'streaming') FROM pg_stat_replication"), 120)
        yield
    wait_until(lambda: source.sql("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active", user="postgres"))


def lines(ours: list[Run], theirs: list[Run], idle: float) -> Iterator[Line]:
    def rates(what: str, figure: Callable[[Run], float]) -> Line:
        return compared(f"{what}: outbox-relay / Debezium's router", [*zip(map(figure, ours), map(figure, theirs), strict=True)], None)

    we, they = (Run(*map(median, zip(*its, strict=True))) for its in (ours, theirs))
    yield rates("orders while publishing", lambda run: run.orders)
    yield rates(f"one statement of {BACKLOG:,} messages", lambda run: run.statement)
    yield rates("from its commit until Kafka has them", lambda run: run.backlog)
    what, quicker = f"{RATE} orders/s, from enqueue to LogAppendTime, p50: Debezium's router / outbox-relay", they.p50 / we.p50
    yield Line(what, f"{quicker:.2f} ({they.p50:.1f} ms / {we.p50:.1f} ms)", "1.5", quicker >= 1.5)
    yield Line("CPU at that rate: the relay's session; Debezium's WAL sender", f"{we.cpu:.1f} %; {they.cpu:.1f} %")
    yield Line("CPU of the session of outbox-relay on an idle source", f"{idle:.2f} %", "< 1 %", idle < 1)


def measure(stage: Stage) -> list[Line]:
    ours, theirs, idle = [], [], []
    latency.warm_up(stage)
    with relay.new_source(wal_level="logical") as source, Machine(stage.kafka) as machine:
        source.sql(TABLE)
        for _ in range(TURNS):
            try:
                with debezium(stage, source):
                    theirs += runs(stage, source, INSERT)
            except cache.Unavailable as reason:
                return [Line("outbox-relay / Debezium's router", f"skipped: {reason}")]
            command = machine.start(source).wait_ready()
            ours += runs(stage, source, ENQUEUE)
            idle.append(relay.idle_percent(source))
            command.stop()
    return [*lines(ours, theirs, median(idle))]
