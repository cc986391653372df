"""One large transaction, from its commit to Kafka. Unlike in drain.py, the worker is running and no checkpoint lies between."""

import time

import drain
import release
from report import Line, compared, ratio_of
from stage import KEY, PAYLOAD, Stage, median, number

MESSAGES = number("BENCH_MESSAGES", 200_000)
RUNS = 5
TARGET = 0.85


def rate(stage: Stage) -> float:
    topic = stage.topic()
    with stage.session() as session:
        session.execute(f"SELECT count(outbox.enqueue('{topic}', {PAYLOAD}, {KEY})) FROM generate_series(1, {MESSAGES}) i")
        committed = time.perf_counter()
        assert session.execute("SELECT outbox.drain('10 minutes')").fetchone() == (True,)
        seconds = time.perf_counter() - committed
    assert stage.records_on(topic) == MESSAGES + 1
    stage.kafka.delete_topic(topic)
    return MESSAGES / seconds


def measure(stage: Stage) -> list[Line]:
    with Stage(stage.kafka) as ours, Stage(stage.kafka, release.install("0.6")) as released:
        turns = [(rate(ours), rate(released), MESSAGES / drain.bare_once(stage, MESSAGES).seconds) for _ in range(RUNS)]
    _, before, bare = map(median, zip(*turns, strict=True))
    what = f"{MESSAGES:,} messages from their commit to Kafka / bare librdkafka"
    return [compared(what, [(turn[0], turn[2]) for turn in turns], TARGET), Line("the same with 0.6", ratio_of(before, bare))]
