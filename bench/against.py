"""This code and a released version in turns: a PostgreSQL for each, and one Kafka for both. The runs are shorter than usual."""

import contextlib
import functools
from collections.abc import Callable, Iterator
from typing import Literal, TypeVar

import answers_against
import backlog
import commit_order
import consuming
import drain
import inbox
import latency
import relay
import release
import transactions
from harness import released
from harness.source import Source, source_script
from stage import Stage, median, number

RUNS = number("BENCH_RUNS", 3)
MESSAGES = number("BENCH_MESSAGES", 300_000)
SECONDS = number("BENCH_SECONDS", 2)
NOISE = 0.1  # A smaller difference does not count as slower.
RATE = "{:,.0f}/s"

Better = Literal["more", "less"]
T = TypeVar("T")
Both = tuple[Stage, Stage]  # this code, and the release


def in_turns(both: Both, once: Callable[[Stage], T]) -> list[list[T]]:
    """The results of each of the two. They take turns at being first, since the second of two runs tends to be faster."""
    results: list[list[T]] = [[], []]
    for run in range(RUNS):
        for side in (run % 2, 1 - run % 2):
            results[side].append(once(both[side]))
    return results


def row(what: str, results: list[list[T]], figure: Callable[[T], float], form: str, better: Better, noise: float = NOISE) -> str:
    """A median that is worse by more than the noise does not hold. That is unclear if the single runs of the two versions overlap."""
    figures = [[*map(figure, side)] for side in results]
    ours, theirs = map(median, figures)
    ratio = f"{ours / theirs:.2f}" if theirs else ""
    if better == "more":
        target, worse = f"≥ {1 - noise}", ours < theirs * (1 - noise)
    else:
        target, worse = f"≤ {1 + noise}", ours > theirs * (1 + noise)
    overlap = max(map(min, figures)) <= min(map(max, figures))
    held = "yes" if not worse else "unclear" if overlap else "**no**"
    return f"| {what} | {form.format(ours)} | {form.format(theirs)} | {ratio} | {target} | {held} |"


def drain_once(stage: Stage) -> tuple[drain.Run, float]:
    """The run, and the worker's peak memory in MB."""
    with backlog.Sampler(stage) as sampler:
        run = drain.outbox_once(stage, messages=MESSAGES)
    print(f"drain: {run.seconds:.2f} s", flush=True)
    return run, sampler.peak_kb / 1024


def draining(both: Both) -> Iterator[str]:
    runs = in_turns(both, drain_once)
    yield row(f"drain of {MESSAGES:,} committed messages", runs, lambda run: MESSAGES / run[0].seconds, RATE, "more")
    yield row("the same: WAL a message, enqueue", runs, lambda run: run[0].wal_enqueue / MESSAGES, "{:.0f} B", "less")
    yield row("the same: WAL a message, drain", runs, lambda run: run[0].wal_drain / MESSAGES, "{:.1f} B", "less")
    yield row("the same: peak RssAnon of the worker", runs, lambda run: run[1], "{:.0f} MB", "less")


@contextlib.contextmanager
def sources_of(both: Both) -> Iterator[dict[Stage, Source]]:
    """Each relay has a source with the script of its own version."""
    version = both[1].value("SELECT extversion FROM pg_extension WHERE extname = 'outbox'")
    script = (released.scripts(version) / "outbox-source.sql").read_text()
    with relay.new_source(source_script()) as first, relay.new_source(script) as second:
        yield dict(zip(both, (first, second), strict=True))


def relayed(both: Both) -> Iterator[str]:
    with sources_of(both) as sources:
        runs = in_turns(both, lambda stage: relay.backlog_rate(stage, sources[stage], MESSAGES // 3))
    yield row(f"a backlog of {MESSAGES // 3:,} leaves a source", runs, float, RATE, "more")
    latency.warm_up(both[0])
    with sources_of(both) as sources, contextlib.ExitStack() as stack:
        for stage in both:
            stack.enter_context(relay.fetched(stage, sources[stage]))
        times = in_turns(both, lambda stage: relay.p50_ms(stage, sources[stage]))
    yield row("enqueue through a relay to LogAppendTime, p50", times, float, "{:.2f} ms", "less")


def in_commit_order(both: Both) -> Iterator[str]:
    topics = {stage: transactions.prepare(stage) for stage in both}

    def rows(kind: str, sources: dict[Stage, Source], bulk: int, noise: float) -> Iterator[str]:
        def once(stage: Stage, measure: Callable[..., float], *arguments: object) -> float:
            source = sources.get(stage)
            rate = measure(source.cluster if source else stage.cluster, source.dbname if source else "postgres", topics[stage], *arguments)
            source.wait_empty() if source else stage.drain()
            return rate

        def turns(measure: Callable[..., float], *arguments: object) -> list[list[float]]:
            return in_turns(both, lambda stage: once(stage, measure, *arguments))

        for sessions in 2, 16:
            yield row(f"{kind}: orders of {sessions} sessions", turns(commit_order.orders_a_second, sessions), float, RATE, "more", noise)
        for how, is_beside in ("alone", False), ("beside live traffic", True):
            yield row(f"{kind}: {bulk:,} in one statement, {how}", turns(commit_order.rows_a_second, bulk, is_beside), float, RATE, "more")

    yield from rows("the extension", {}, MESSAGES, noise=0.03)
    with sources_of(both) as sources, contextlib.ExitStack() as stack:
        for stage in both:
            stack.enter_context(relay.fetched(stage, sources[stage]))
        yield from rows("the script", sources, MESSAGES // 6, noise=NOISE)


def paced(both: Both) -> Iterator[str]:
    latency.warm_up(both[0])
    runs = in_turns(both, lambda stage: latency.outbox_once(stage, latency.RATE, SECONDS + 1))
    what = f"{latency.RATE:,} transactions/s"
    yield row(f"{what}: CPU of the worker a message", runs, lambda run: run.cpu_us, "{:.0f} µs", "less")
    yield row(f"{what}: enqueue to LogAppendTime, p50", runs, lambda run: run.p50, "{:.2f} ms", "less")
    yield row(f"{what}: enqueue to LogAppendTime, p99", runs, lambda run: run.p99, "{:.1f} ms", "less")
    yield row(f"{what}: WAL a transaction", runs, lambda run: run.wal, "{:.0f} B", "less")
    runs = in_turns(both, lambda stage: latency.outbox_once(stage, latency.LOW_RATE, SECONDS))
    yield row(f"{latency.LOW_RATE} transactions/s: CPU of the worker a message", runs, lambda run: run.cpu_us, "{:.0f} µs", "less")


def received(both: Both) -> Iterator[str]:
    with both[0].session() as first, both[1].session() as second:
        sessions = dict(zip(both, (first, second), strict=True))
        for stage in both:
            consuming.make_tables(stage)
            stage.sql(inbox.TABLES)
            inbox.fill(stage, inbox.RECORDS)
        for most in 10, 1:
            calls = (f"SELECT lease, key, payload FROM outbox.receive('bench', {most})", inbox.INBOX[1])
            once = functools.partial(lambda stage, calls: inbox.work(sessions[stage], calls, 3 * inbox.TURN), calls=calls)
            yield row(f"a program on one subscription, {most} at a time", in_turns(both, once), float, RATE, "more")
    for stage in both:
        inbox.unsubscribe(stage)


def answered(both: Both) -> Iterator[str]:
    for way in answers_against.WAYS:
        yield row(f"answers {way}", in_turns(both, functools.partial(answers_against.reading_rate, way=way)), float, RATE, "more")
    with sources_of(both) as sources:
        runs = in_turns(both, lambda stage: answers_against.answering_rate(stage, sources[stage]))
    yield row("a program at a source that answers each record", runs, float, RATE, "more")


PARTS = {
    "drain": draining, "relay": relayed, "latency": paced, "inbox": received, "answers": answered, "commit_order": in_commit_order,
}  # fmt: skip


def table(stage: Stage, version: str, names: list[str]) -> list[str]:
    with Stage(stage.kafka, release.install(version)) as other:
        rows = [line for name in names for line in PARTS[name]((stage, other))]
    return [f"| measure | this code | {version} | ratio | target | held |", "|---|---|---|---|---|---|", *rows]
