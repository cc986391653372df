"""Scheduled messages: how late a rush of them is, and what it costs others that many wait."""

import time

import idle
import latency
import usage
from harness import wait_until
from report import Line
from stage import KEY, PAYLOAD, Stage, median, number

DUE = number("BENCH_DUE", 100_000)
WAITING = number("BENCH_WAITING", 1_000_000)
IDLE_SECONDS = 30  # with one look at the catalogs

RUSH = f"""
SELECT count(outbox.enqueue('{{topic}}', lpad(floor(extract(epoch FROM due) * 1000)::text, 200, '0'), {KEY}, publish_at => due))
FROM generate_series(1, {DUE}) i, LATERAL (SELECT now() + interval '5 s' + interval '10 s' * i / {DUE}) t (due)
"""
NEXT_YEAR = f"""
SELECT count(outbox.enqueue('later', {PAYLOAD}, {KEY}, publish_at => now() + interval '1 year' + i * interval '1 s'))
FROM generate_series(1, {WAITING}) i
"""


def rush(stage: Stage) -> Line:
    topic = stage.topic({"message.timestamp.type": "LogAppendTime"})
    stage.sql(RUSH.format(topic=topic))
    wait_until(lambda: stage.records_on(topic) > DUE, 120, "all are published", interval=2)
    late = [r.timestamp - int(r.value) for r in stage.kafka.read_all(topic) if r.value != b"first"]
    return Line(
        f"{DUE:,} scheduled messages due within 10 s: publish_at to LogAppendTime, least; p50; most",
        f"{min(late)} ms; {median(late):.0f} ms; {max(late)} ms",
        "0 ms … 2 s",
        min(late) >= 0 and max(late) <= 2000,
    )


def live_and_idle(stage: Stage) -> tuple[float, float, float]:
    """p50 and p99 of messages without publish_at, and the share of a core that the idle worker takes."""
    stage.sql("CHECKPOINT")
    runs = [latency.outbox_once(stage) for _ in range(latency.RUNS)]
    worker = stage.worker_pid()
    idle.wait_still(worker)
    before = usage.cpu_nanoseconds(worker)
    time.sleep(IDLE_SECONDS)
    return median(run[0] for run in runs), median(run[1] for run in runs), (usage.cpu_nanoseconds(worker) - before) / (IDLE_SECONDS * 1e9)


def measure(stage: Stage) -> list[Line]:
    none = live_and_idle(stage)
    stage.sql(NEXT_YEAR)
    many = live_and_idle(stage)
    figures = "{:.1f} ms; {:.1f} ms; {:.3%}"
    return [
        Line(
            f"{WAITING:,} scheduled for next year: p50; p99 of other messages; CPU of the idle worker",
            f"{figures.format(*many)} (without: {figures.format(*none)})",
        ),
        rush(stage),
    ]
