"""A fast subscription beside one whose function takes a second for each call, with one consumer process and with two."""

import consuming
from consuming import RECORDS
from harness import wait_until
from report import Line, compared
from stage import Stage

SLOW = """
CREATE FUNCTION bench_slow(text, integer, bigint, bytea, bytea, jsonb, timestamptz) RETURNS void LANGUAGE sql AS 'SELECT pg_sleep(1)'
"""
CONSUMED = "SELECT consumed FROM outbox.subscriptions WHERE name = 'slow'"


def beside_slow(stage: Stage, topic: str) -> float:
    stage.sql("SELECT outbox.subscribe('slow', %s, 'bench_slow')", [topic])
    wait_until(lambda: stage.value(CONSUMED), 60, "the slow subscription runs")
    rate = consuming.by_subscription(stage, topic, deduplicate=True)
    stage.sql("SELECT outbox.unsubscribe('slow')")
    return rate


def with_processes(stage: Stage, topic: str, processes: int, least: float) -> Line:
    stage.sql(f"ALTER SYSTEM SET outbox.consumers_per_database = {processes}")
    stage.sql("SELECT pg_reload_conf()")
    turns = [(beside_slow(stage, topic), consuming.by_subscription(stage, topic, deduplicate=True)) for _ in range(3)]
    return compared(f"a subscription beside one that takes 1 s a call / alone, `consumers_per_database = {processes}`", turns, least)


def measure(stage: Stage) -> list[Line]:
    consuming.make_tables(stage)
    stage.sql(SLOW)
    topic = consuming.filled_topic(stage, RECORDS)
    lines = [with_processes(stage, topic, 1, 0.33), with_processes(stage, topic, 2, 0.8)]
    stage.sql("ALTER SYSTEM RESET outbox.consumers_per_database")
    stage.sql("SELECT pg_reload_conf()")
    return lines
