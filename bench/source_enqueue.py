"""What enqueue costs in a managed database without a relay, beside a plain INSERT: in an order's transaction, and in bulk."""

import time
from collections.abc import Callable, Iterator

import relay
import transactions
from harness.source import Source
from report import Line, compared
from stage import Stage, number
from transactions import SMALL, USUAL, Message

TURNS = 5
ROWS = number("BENCH_ROWS", 100_000) // 2
GENERAL_HEADERS = '{"tenant": "acme", "request-id": "f81d4fae-7dec-11d0-a765-00a0c91e6bf6"}'


def orders(source: Source, statement: str) -> float:
    return transactions.orders_a_second(source.cluster, statement, max(transactions.SECONDS // 2, 1), source.dbname)


def bulk(source: Source, statement: str) -> float:
    """Messages a second of one statement, with its commit."""
    with source.connect("owner", autocommit=True) as session:
        began = time.perf_counter()
        session.execute(f"{statement} FROM generate_series(1, {ROWS}) AS i")
        return ROWS / (time.perf_counter() - began)


def lines(source: Source, message: Message, what: str) -> Iterator[Line]:
    def turn(rate: Callable[[Source, str], float], i: str) -> tuple[float, float]:
        source.sql("TRUNCATE outbox._outgoing, bench_message, bench_order")
        return rate(source, message.enqueue("orders", i)), rate(source, message.insert("orders", i))

    for how, rate, i, least in (("an order's transaction", orders, ":i", 0.72), (f"{ROWS:,} in one statement", bulk, "i", 0.35)):
        turns = [turn(rate, i) for _ in range(TURNS)]
        yield compared(f"enqueue on a source / INSERT, {what}: {how}", turns, least if message is USUAL else None)


def measure(_stage: Stage) -> list[Line]:
    with relay.new_source() as source:
        found = [*lines(source, SMALL, SMALL.name), *lines(source, USUAL, USUAL.name)]
        source.cluster.sql(f"ALTER DATABASE {source.dbname} SET outbox.headers = '{GENERAL_HEADERS}'")
        return [*found, *lines(source, USUAL, "the same with outbox.headers")]
