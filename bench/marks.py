"""How long outbox.wait_copied() takes, and how far copied_until is behind on a busy schema."""

import time

from many_tables import Pair, new_pair
from report import Line
from stage import Stage, median, number

TABLES = 20
SECONDS = number("BENCH_SECONDS", 30)
AGE = "SELECT extract(epoch FROM clock_timestamp() - copied_until)::float FROM outbox.followed_schemas"


def write(pair: Pair) -> None:
    time.sleep(0.2)
    pair.writer.execute("UPDATE s0.t0 SET a = random()")


def wait_ms(pair: Pair) -> float:
    write(pair)
    began = time.perf_counter()
    token = pair.writer.execute("SELECT outbox.mark('s0')").fetchall()[0][0]
    pair.wait_for(1, "SELECT outbox.wait_copied(%s)::int", token)
    return 1000 * (time.perf_counter() - began)


def age_seconds(pair: Pair) -> float:
    write(pair)
    return float(pair.reader.execute(AGE).fetchall()[0][0])


def measure(_: Stage) -> list[Line]:
    with new_pair(None) as pair:
        pair.create(1, TABLES)
        pair.follow(1, TABLES)
        wait = median(wait_ms(pair) for _turn in range(51))
        age = max(age_seconds(pair) for _turn in range(5 * SECONDS))
    return [
        Line(f"a quiet schema of {TABLES} tables: median time from mark() until wait_copied()", f"{wait:.0f} ms", "< 100 ms", wait < 100),
        Line("a busy schema: greatest age of copied_until", f"{age:.1f} s", "≤ 10 s", age <= 10),
    ]
