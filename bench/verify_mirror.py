"""How long outbox.verify_mirror() takes beside filling the mirror, and how its memory grows."""

import concurrent.futures
import time

import usage
from report import Line
from stage import PARTITIONS, Stage, median, number

import mirror

RUNS = 3
ROWS = number("BENCH_ROWS", 2_000_000)


def filling(stage: Stage, topic: str, rows: int) -> float:
    """The clock starts with the first batch, since a new mirror first asks for its offsets."""
    with stage.session() as session:
        session.execute("SELECT outbox.unmirror(target) FROM outbox.mirrors; TRUNCATE people_copy")
        session.execute("SELECT outbox.mirror('people_copy', %s)", [topic])
        mirror.wait_for(session, "SELECT consumed > 0 FROM outbox._subscription")
        began = time.monotonic()
        mirror.wait_for(session, f"SELECT consumed >= {rows} FROM outbox._subscription")
    return time.monotonic() - began


def verifying(stage: Stage) -> tuple[float, float]:
    """Seconds, and the most private memory of the session in MB."""
    with stage.session() as session, concurrent.futures.ThreadPoolExecutor() as threads:
        pid, began, most_kb = session.info.backend_pid, time.monotonic(), 0
        call = threads.submit(session.execute, "SELECT missing + stale + extra FROM outbox.verify_mirror('people_copy')")
        while concurrent.futures.wait([call], timeout=0.05).not_done:
            most_kb = max(most_kb, usage.rss_anon_kb(pid))
        assert call.result().fetchone() == (0,)
    return time.monotonic() - began, most_kb / 1024


def measure(stage: Stage) -> list[Line]:
    topic = stage.kafka.create_topic("bench-verified-mirror", PARTITIONS)
    stage.sql(f"{mirror.TABLE}; CREATE TABLE people_copy (LIKE people INCLUDING ALL); SELECT outbox.capture('people', '{topic}')")
    results = []
    for first, last in ((1, ROWS // 10), (ROWS // 10 + 1, ROWS)):
        stage.cluster.sql(mirror.FILL, [first, last])
        stage.drain()
        runs = [(filling(stage, topic, last), *verifying(stage)) for _ in range(RUNS)]
        results.append([*map(median, zip(*runs, strict=True))])
    stage.sql("SELECT outbox.unmirror('people_copy'), outbox.uncapture('people'); DROP TABLE people, people_copy")
    (_, _, tenth_mb), (filled, verified, mb) = results
    ratio = f"{verified / filled:.2f} ({verified:.1f} s / {filled:.1f} s)"
    memory = f"{mb / tenth_mb:.2f} ({mb:.0f} MB / {tenth_mb:.0f} MB)"
    return [
        Line(f"time of verify_mirror for {ROWS:,} rows / of filling the mirror", ratio, "at most 1", verified <= filled),
        Line("its memory / for a tenth of the rows", memory, "at most 1.1", mb <= 1.1 * tenth_mb),
    ]
