"""Topics that work beside one that does not exist, in one backlog: how fast they go beside the same one that does exist.

In turns. The other topic's messages are parked in the lane that all share, and tried again while the topics that work go on.
"""

import time

from harness import wait_until
from report import Line
from stage import median, number

RUNS = 5
MESSAGES = number("BENCH_PARKED", 200_000)  # to each topic

FILL = """
SELECT count(outbox.enqueue((%s::text[])[1 + i %% 3], lpad(i::text, 200, 'x'), 'key-' || i %% 10000))
  FROM generate_series(1, %s::integer) i
"""


def published(stage):
    return stage.value("SELECT sum(published) FROM outbox.lanes")


def once(stage, good, other, parked):
    """Seconds until all that can be is published."""
    stage.pause()
    before = published(stage)
    stage.sql(FILL, [[*good, other], 3 * MESSAGES])
    stage.sql("CHECKPOINT")
    stage.sql("ALTER SYSTEM RESET outbox.enabled")
    expected = before + (2 if parked else 3) * MESSAGES
    started = time.perf_counter()
    stage.sql("SELECT pg_reload_conf()")
    wait_until(lambda: published(stage) >= expected, 300, "the others are published", interval=0.005)
    return time.perf_counter() - started


def measure(stage):
    good, there = [stage.topic(), stage.topic()], stage.topic()
    normal, beside, again = [], [], []
    for run in range(RUNS):
        normal.append(once(stage, good, there, parked=False))
        missing = f"bench-missing-{run}"
        beside.append(once(stage, good, missing, parked=True))
        wait_until(lambda: stage.value("SELECT sum(pending) FROM outbox.lanes") == 0, 300, "all is parked")
        again.append(once(stage, good, missing, parked=True))
        stage.kafka.create_topic(missing, 1)
        wait_until(lambda: not stage.value("SELECT count(*) FROM outbox.parked_messages"), 300, "nothing is parked")
        print(f"parking: {normal[-1]:.2f} s, beside a missing topic {beside[-1]:.2f} s, a known one {again[-1]:.2f} s", flush=True)
    stage.sql("VACUUM outbox._parked")  # autovacuum sleeps here, and later measures would read the pages of all these rows

    def line(what, seconds):
        ratio = median(normal) / median(seconds)
        return Line(
            f"two topics beside a third with as many messages that {what} / a third that works",
            f"{ratio:.2f} ({2 * MESSAGES / median(seconds):,.0f}/s / {2 * MESSAGES / median(normal):,.0f}/s)",
            "0.8",
            ratio >= 0.8,
        )

    return [line("does not exist", beside), line("is known not to exist", again)]
