"""The worker for Spring, with handlers that mostly wait: how much of their time it keeps them busy."""

import os
import pathlib
import subprocess
import tempfile

from harness import cache, wait_until
from report import Line, compared
from stage import Stage, number

from receive.workers import java

HANDLERS, WORK_MS = 8, 50
POSSIBLE = HANDLERS * 1000 / WORK_MS
TURN, TURNS = number("BENCH_WORKER", 1000), 3  # One more turn comes first, in which the JVM warms up.
RECORDS, KEYS = TURN * (TURNS + 1), 500
SUBSCRIPTIONS = ("deposits", "refunds", "closures")  # Only the first has records.
WHAT = f"the Spring worker, {HANDLERS} handlers of {WORK_MS} ms, two of three subscriptions idle / the possible rate"
TABLE = """
CREATE TABLE effects (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, subscription text, key text, n integer, attempt integer,
                      began_at timestamptz DEFAULT clock_timestamp())
"""
FILL = f"""
SELECT count(outbox.enqueue(%s, jsonb_build_object('n', n, 'sleep_ms', {WORK_MS}, 'fail_until', 0), 'key-' || n %% {KEYS}))
FROM generate_series(1, {RECORDS}) n
"""


def fill(stage: Stage) -> None:
    topics = {name: stage.kafka.create_topic(f"bench-{name}") for name in SUBSCRIPTIONS}
    stage.kafka.create_topic("receipts")
    stage.sql(TABLE)
    for name, topic in topics.items():
        stage.sql("SELECT outbox.subscribe_inbox(%s, %s)", [name, topic])
        stage.sql("SELECT outbox.set_consumer(%s, 'billing')", [name])
    stage.sql(FILL, [topics["deposits"]])
    wait_for(stage, f"waiting = {RECORDS}")


def wait_for(stage: Stage, condition: str) -> None:
    wait_until(lambda: stage.value(f"SELECT {condition} FROM outbox.subscriptions WHERE name = 'deposits'"), 600, interval=1)


def rates(stage: Stage) -> list[float]:
    """Records a second in each turn but the first."""
    times = [began_at for (began_at,) in stage.sql("SELECT began_at FROM effects ORDER BY began_at")]
    return [TURN / (times[end] - times[end - TURN]).total_seconds() for end in range(2 * TURN - 1, RECORDS, TURN)]


def measure(stage: Stage) -> list[Line]:
    with tempfile.TemporaryDirectory() as folder:
        try:
            command = java.effects(pathlib.Path(folder), "logging.level.root=warn", "spring.main.banner-mode=off")
        except cache.Unavailable as reason:
            return [Line(WHAT, f"skipped: {reason}")]
        fill(stage)
        url = f"postgresql://127.0.0.1:{stage.cluster.port}/postgres?user={stage.value('SELECT current_user')}"
        with subprocess.Popen(command, cwd=folder, env=os.environ | {"DATABASE_URL": url, "CONCURRENCY": str(HANDLERS)}) as service:
            try:
                wait_for(stage, f"consumed = {RECORDS}")
            finally:
                service.kill()
    line = compared(WHAT, [(rate, POSSIBLE) for rate in rates(stage)], 0.8)
    for name in SUBSCRIPTIONS:
        stage.sql("SELECT outbox.unsubscribe(%s)", [name])
    stage.sql("DROP TABLE effects")
    return [line]
