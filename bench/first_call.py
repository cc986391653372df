"""The first statement of a new session, which an application without a pool pays at each request, beside release 0.6."""

import time

import release
import transactions
from report import Line, at_most
from stage import Stage, median
from transactions import USUAL

SESSIONS = 101
VALUES = "'{topic}', repeat('x', 200), 'key-{number}'"
YARDSTICK = f"INSERT INTO bench_message (topic, payload, key) VALUES ({VALUES})"
CALLS = {
    "enqueue": (f"SELECT outbox.enqueue({VALUES})", 1.5),
    f"enqueue of {USUAL.name}": ("{usual}", 4),
    "enqueue with dedup_key": (f"SELECT outbox.enqueue({VALUES}, dedup_key => '{{number}}')", 4),
    "INSERT INTO outbox.messages": (f"INSERT INTO outbox.messages (topic, payload, key) VALUES ({VALUES})", 4),
    "INSERT into a captured table": ("INSERT INTO bench_captured VALUES ({number}, repeat('x', 200))", 4),
}
SETUP = """
CREATE TABLE bench_captured (id integer PRIMARY KEY, note text);
SELECT outbox.capture('bench_captured', '{topic}');
CREATE ROLE bench_application LOGIN;
SELECT outbox.grant_producer('bench_application');
GRANT INSERT ON bench_message, bench_captured TO bench_application;
GRANT USAGE ON bench_message_id_seq TO bench_application;
"""


def prepare(stage: Stage) -> str:
    topic: str = stage.topic()
    stage.cluster.psql(transactions.TABLES + SETUP.format(topic=stage.topic()))
    return topic


def first_ms(stage: Stage, statement: str) -> float:
    """The clock includes the commit, but not the connection. A wait for the disk would hide the differences."""
    with stage.cluster.connect(user="bench_application", autocommit=True, options="-c synchronous_commit=off") as session:
        began = time.perf_counter()
        session.execute(statement)
        return (time.perf_counter() - began) * 1000


def measure(stage: Stage) -> list[Line]:
    statements = [YARDSTICK, *(statement for statement, _ in CALLS.values())]
    with Stage(stage.kafka) as ours, Stage(stage.kafka, release.install("0.6")) as released:
        topics = {side: prepare(side) for side in (ours, released)}
        turns = [
            [
                first_ms(side, statement.format(topic=topic, number=number, usual=USUAL.enqueue(topic, str(number))))
                for side, topic in topics.items()
                for statement in statements
            ]
            for number in range(SESSIONS)
        ]
    medians = [*map(median, zip(*turns, strict=True))]
    (insert, *calls), (released_insert, *released_calls) = medians[: len(statements)], medians[len(statements) :]
    lines = []
    for (what, (_, target)), call, released_call in zip(CALLS.items(), calls, released_calls, strict=True):
        figures = f"{call:.2f} ms / {insert:.2f} ms; 0.6: {released_call / released_insert:.2f}"
        lines.append(at_most(f"a session's first {what} / its first INSERT into a message table", call / insert, figures, target))
    return lines
