"""The bulk calls after a bad deploy, beside the time that it took to enqueue the messages.

The messages are still pending if the database is paused. If only their topic is, the worker has parked them.
"""

import time
from typing import Literal

import psycopg
from harness import wait_until
from report import Line, at_most
from stage import Stage, number

MESSAGES = number("BENCH_MESSAGES", 200_000)
TARGET = 10

State = Literal["pending", "parked"]
Outcome = Literal["discarded", "redirected"]


def seconds_of(session: psycopg.Connection, call: str, *arguments: str) -> float:
    began = time.perf_counter()
    counts = session.execute(f"SELECT outbox.{call}", arguments).fetchall()
    seconds = time.perf_counter() - began
    assert counts == [(MESSAGES,)], f"{call} returned {counts}"
    return seconds


def park(stage: Stage, topic: str) -> None:
    stage.sql("SELECT outbox.pause_topic(%s)", [topic])
    stage.sql("SELECT outbox.resume()")
    wait_until(lambda: stage.value("SELECT count(*) FROM outbox._parked") == MESSAGES, 300, "all are parked", interval=0.5)


def once(stage: Stage, state: State, outcome: Outcome) -> Line:
    wrong, right = stage.topic(), stage.topic()
    stage.sql("SELECT outbox.pause()")
    wait_until(lambda: stage.value("SELECT state FROM outbox.workers") == "paused", 30, "the worker is paused")
    stage.sql("CHECKPOINT")
    with stage.session() as session:
        began = time.perf_counter()
        stage.fill(session, wrong, MESSAGES)
        enqueue = time.perf_counter() - began
        if state == "parked":
            park(stage, wrong)
        session.execute("SET ROLE bench_operator")
        withdraw = seconds_of(session, "withdraw_all(%s, 'a bad deploy')", wrong)
        if outcome == "discarded":
            then = seconds_of(session, "discard_all(%s, 'a bad deploy')", wrong)
        else:
            then = seconds_of(session, "resend_all(%s, target_topic => %s)", wrong, right)
    stage.sql(f"SELECT outbox.resume_topic('{wrong}')" if state == "parked" else "SELECT outbox.resume()")
    stage.drain()
    published = stage.records_on(wrong) - 1, stage.records_on(right) - 1
    assert published == (0, MESSAGES if outcome == "redirected" else 0), published
    what = f"{MESSAGES:,} {state} messages withdrawn and {outcome} / enqueued"
    return at_most(what, (withdraw + then) / enqueue, f"{withdraw:.1f} s + {then:.1f} s / {enqueue:.2f} s", TARGET)


def measure(stage: Stage) -> list[Line]:
    with Stage(stage.kafka) as own:  # The dead letters would be in the way of later measures.
        own.cluster.psql("CREATE ROLE bench_operator; SELECT outbox.grant_operator('bench_operator')")
        states: tuple[State, ...] = ("pending", "parked")
        return [line for state in states for line in (once(own, state, "discarded"), once(own, state, "redirected"))]
