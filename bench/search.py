"""An operator's questions to outbox.messages in a large log, beside one scan of that log. The plan of a slow one is printed."""

import dataclasses
import time
from collections.abc import Sequence

import psycopg
from harness import wait_until
from harness.segments import roll, wait_states
from report import Line, at_most
from stage import Stage, median, number

PUBLISHED = number("BENCH_BACKLOG", 10_000_000)
BACKLOG = PUBLISHED // 5
SEGMENTS = 7  # a week; the last one is open
TOPICS = 5
RECENT = 1000
PENDING = 100
RUNS = 5
SEARCH_TARGET = 0.05
COUNT_TARGET = 3

# The messages of a key are spread evenly, which is the worst case for an index of page ranges. A key with "c" has one in
# a million messages, and a key with "f" one in 100,000.
FILL = """
SELECT count(outbox.enqueue((%(topics)s::text[])[1 + i %% cardinality(%(topics)s::text[])], lpad(i::text, %(bytes)s::integer, 'x'),
                            CASE WHEN i %% 10 = 0 THEN 'f' || i / 10 %% 10000 ELSE 'c' || i %% 1000000 END))
FROM generate_series(%(first)s::integer, %(last)s::integer) AS i
"""
SCAN = "SELECT count(*) FROM outbox.{table} WHERE payload IS NOT NULL"
INDEX_BYTES = "SELECT sum(pg_indexes_size(inhrelid)) FROM pg_inherits WHERE inhparent = 'outbox._message'::regclass"


@dataclasses.dataclass
class Question:
    what: str
    query: str
    rows: int
    parameters: Sequence[object] | None = None
    target: float | None = SEARCH_TARGET


def fill(stage: Stage, topics: list[str], numbers: range, payload_bytes: int = 20) -> None:
    """In transactions of 50,000."""
    with stage.session() as session:
        for first in numbers[::50_000]:
            last = min(first + 50_000, numbers.stop) - 1
            session.execute(FILL, {"topics": topics, "bytes": payload_bytes, "first": first, "last": last})


def wait_archived(stage: Stage) -> None:
    wait_states(stage.cluster, lambda states: set(states.values()) <= {"open", "archived"}, 600, "the segments are archived")


def wait_summarised(stage: Stage) -> None:
    """Maintenance looks for ranges without a summary every five seconds, so it is done when the indexes rest for longer."""
    size, grown_at = None, time.monotonic()

    def indexes_rest() -> bool:
        nonlocal size, grown_at
        if (now := stage.value(INDEX_BYTES)) != size:
            size, grown_at = now, time.monotonic()
        return time.monotonic() - grown_at > 6

    wait_until(indexes_rest, 600, "the open segment is summarised", interval=0.5)


def timed(session: psycopg.Connection, question: Question) -> float:
    began = time.perf_counter()
    rows = session.execute(question.query, question.parameters, prepare=False).fetchall()
    seconds = time.perf_counter() - began
    assert len(rows) == question.rows, f"{question.what}: {len(rows)} rows instead of {question.rows}"
    return seconds


def ask(stage: Stage, questions: list[Question], table: str, yardstick: str) -> list[Line]:
    scan = Question(yardstick, SCAN.format(table=table), 1)
    with stage.session() as owner, stage.cluster.connect(user="bench_operator", autocommit=True) as operator:
        turns = [[timed(owner, scan), *(timed(operator, question) for question in questions)] for _ in range(RUNS)]
        scanned, *answered = map(median, zip(*turns, strict=True))
        lines = []
        for question, seconds in zip(questions, answered, strict=True):
            figures = f"{seconds * 1000:,.1f} ms / {scanned * 1000:,.0f} ms"
            lines.append(at_most(f"{question.what} / {yardstick}", seconds / scanned, figures, question.target))
            if lines[-1].held is False:
                plan = operator.execute(f"EXPLAIN (ANALYZE, BUFFERS, COSTS OFF) {question.query}", question.parameters)
                print(question.query, *(row for (row,) in plan if "never executed" not in row), sep="\n", flush=True)
    return lines


def searches(stage: Stage, topics: list[str]) -> list[Line]:
    old = range(PUBLISHED - RECENT)
    for segment in range(SEGMENTS):
        if segment:
            roll(stage.cluster)
        fill(stage, topics, old[len(old) * segment // SEGMENTS : len(old) * (segment + 1) // SEGMENTS])
    since = stage.value("SELECT clock_timestamp()")
    fill(stage, topics, range(old.stop, PUBLISHED))
    stage.drain()
    wait_archived(stage)
    wait_summarised(stage)
    stage.pause()
    everything = range(PUBLISHED + PENDING)
    fill(stage, topics, everything[PUBLISHED:])
    message_id = stage.value("SELECT message_id FROM outbox._message WHERE id = %s", [PUBLISHED // 2])
    of_key, of_frequent_key = len(everything[4711::1_000_000]), len(everything[4710::100_000])
    where = "SELECT * FROM outbox.messages WHERE "
    recent = (RECENT + PENDING) // TOPICS
    questions = [
        Question(f"key =, with {of_key:,} messages", where + "key = %s", of_key, ["c4711"]),
        Question(f"key =, with {of_frequent_key:,} messages", where + "key = %s", of_frequent_key, ["f471"], target=None),
        Question("message_id =", where + "message_id = %s", 1, [message_id]),
        Question(f"topic = AND enqueued_at >, with {recent}", where + "topic = %s AND enqueued_at > %s", recent, [topics[0], since]),
        Question(f"state = 'pending', with {PENDING}", where + "state = 'pending'", PENDING),
        Question("latest_messages()", "SELECT * FROM outbox.latest_messages()", 20),
    ]
    return ask(stage, questions, "_message", f"one scan of {PUBLISHED:,} messages")


def counts(stage: Stage, topics: list[str]) -> list[Line]:
    """The backlog has a segment of its own, so that the yardstick reads nothing else."""
    with stage.session() as session:
        stage.resume_and_drain(session)
    segment = roll(stage.cluster)
    wait_archived(stage)
    stage.pause()
    fill(stage, topics, range(BACKLOG))
    wait_summarised(stage)
    queries = {
        "a count by topic in outbox.messages": "SELECT topic, count(*) FROM outbox.messages WHERE state = 'pending' GROUP BY 1",
        "the console's count by topic": "SELECT topic, pending FROM outbox._topic_backlog()",
    }
    questions = [Question(what, query, TOPICS, target=COUNT_TARGET) for what, query in queries.items()]
    lines = ask(stage, questions, f"_message_{segment}", f"one scan of the {BACKLOG:,} pending messages")
    for query in queries.values():
        assert dict(stage.sql(query)) == dict.fromkeys(topics, BACKLOG // TOPICS), query
    return lines


def measure(stage: Stage) -> list[Line]:
    with Stage(stage.kafka) as own:
        own.cluster.psql("CREATE ROLE bench_operator LOGIN; SELECT outbox.grant_operator('bench_operator')")
        topics = [own.topic() for _ in range(TOPICS)]
        lines = [*searches(own, topics), *counts(own, topics)]
    for topic in topics:
        stage.kafka.delete_topic(topic)
    return lines
