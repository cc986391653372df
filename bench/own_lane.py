"""How long live events wait while a bulk job of another topic is published, with set_own_lane() for the bulk and without."""

import time

import release
from report import Line, at_most
from search import wait_archived
from stage import KEY, PAYLOAD, Stage, median, number

BULK = number("BENCH_MESSAGES", 1_000_000)
PAUSE_SECONDS = 0.02
TARGET = 0.02
LIVE_EVENT = "SELECT outbox.enqueue(%s, extract(epoch FROM clock_timestamp())::text, 'live')"


def once(stage: Stage, has_own_lane: bool) -> tuple[float, float]:
    """The median wait of the events that are enqueued between the bulk's commit and its end, and that time, in seconds."""
    live, bulk = stage.topic({"message.timestamp.type": "LogAppendTime"}), stage.topic()
    if has_own_lane:
        stage.sql("SELECT outbox.set_own_lane(%s)", [bulk])
        wait_archived(stage)
    for topic in (live, bulk):  # A new lane has a new producer, which has yet to connect.
        stage.sql("SELECT outbox.enqueue(%s, 'first', 'key')", [topic])
    stage.drain()
    with stage.session() as session, stage.kafka.reader(bulk) as reader:
        published = sum(reader.end_offsets().values())
        session.execute(f"SELECT count(outbox.enqueue('{bulk}', {PAYLOAD}, {KEY})) FROM generate_series(1, {BULK}) i")
        committed = time.perf_counter()
        while sum(reader.end_offsets().values()) < published + BULK:
            assert time.perf_counter() - committed < 600, "the bulk was not published"
            session.execute(LIVE_EVENT, [live])
            time.sleep(PAUSE_SECONDS)
        seconds = time.perf_counter() - committed
    stage.drain()
    # LogAppendTime is cut to whole milliseconds, so half of one is added.
    waits = [(record.timestamp + 0.5) / 1000 - float(record.value) for record in stage.kafka.read_all(live) if record.value != b"first"]
    stage.kafka.delete_topic(bulk)
    print(f"own_lane: {len(waits)} live events, the longest wait {max(waits) * 1000:,.0f} ms", flush=True)
    return median(waits), seconds


def measure(stage: Stage) -> list[Line]:
    cases = (("with its own lane", None, True), ("in the same lane", None, False), ("in the same lane, 0.6", release.install("0.6"), False))
    lines = []
    for how, pg_config, has_own_lane in cases:
        with Stage(stage.kafka, pg_config) as own:
            wait, seconds = once(own, has_own_lane)
        what = f"a live event's median wait / the time of a bulk of {BULK:,} {how}"
        lines.append(at_most(what, wait / seconds, f"{wait * 1000:,.1f} ms / {seconds:.2f} s", TARGET if has_own_lane else None))
    return lines
