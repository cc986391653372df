"""Orders a second of two clients: each transaction has an enqueue that is published, or an INSERT that nobody publishes."""

import json
import re
from typing import NamedTuple

from harness import Cluster
from report import Line, compared
from stage import Stage, number

RUNS = 5
CLIENTS = 2
SECONDS = number("BENCH_SECONDS", 4)
TARGET = 0.9
WHAT = "an order's transaction with enqueue, published / with an INSERT into a message table that nobody publishes"

# The message table is the one that a polling publisher would need.
TABLES = """
CREATE TABLE IF NOT EXISTS bench_order (
  id bigserial PRIMARY KEY, customer integer NOT NULL, amount numeric NOT NULL, created_at timestamptz NOT NULL DEFAULT now());
CREATE TABLE IF NOT EXISTS bench_message (
  id bigserial PRIMARY KEY, message_id uuid NOT NULL UNIQUE DEFAULT gen_random_uuid(), topic text NOT NULL, key text, payload text,
  headers jsonb, status text NOT NULL DEFAULT 'pending', created_at timestamptz NOT NULL DEFAULT now());
CREATE INDEX IF NOT EXISTS bench_message_status ON bench_message (status, created_at);
"""

ORDER = "\\set i random(0, 9999)\nBEGIN;\nINSERT INTO bench_order (customer, amount) VALUES (:i, 19.99);\n{message};\nCOMMIT;\n"
HEADERS = {"type": "OrderPlaced", "content-type": "application/json", "traceparent": f"00-{'0af76519' * 4}-b7ad6b7169203331-01"}


class Message(NamedTuple):
    """Its statements take the number of the message from `i`, which is by default a variable of pgbench."""

    name: str
    size: int
    headers: str

    def arguments(self, topic: str, i: str) -> str:
        return f"'{topic}', lpad(({i})::text, {self.size}, 'x'), 'key-' || {i}, {self.headers}::jsonb"

    def insert(self, topic: str, i: str = ":i") -> str:
        return f"INSERT INTO bench_message (topic, payload, key, headers) SELECT {self.arguments(topic, i)}"

    def enqueue(self, topic: str, i: str = ":i") -> str:
        return f"SELECT outbox.enqueue({self.arguments(topic, i)})"


SMALL = Message("200 bytes", 200, "NULL")
USUAL = Message("1,500 bytes and three headers", 1500, f"'{json.dumps(HEADERS)}'")
MESSAGES = (SMALL, USUAL)


def pgbench(cluster: Cluster, script: str, *args: object, dbname: str = "postgres") -> str:
    """Run a script and return what pgbench prints. Its statements are prepared, so that neither side is hidden behind parsing."""
    path = cluster.folder / "script.sql"
    path.write_text(script)
    common = ["-n", "-M", "prepared", "-f", path]
    return str(cluster.run("pgbench", *common, *args, dbname).stdout)


def rate_in(output: str) -> float:
    found = re.search(r"tps = ([0-9.]+)", output)
    assert found
    return float(found[1])


def orders_a_second(cluster: Cluster, statement: str, seconds: int = SECONDS, dbname: str = "postgres") -> float:
    return rate_in(pgbench(cluster, ORDER.format(message=statement), "-c", CLIENTS, "-j", CLIENTS, "-T", seconds, dbname=dbname))


def tps(stage: Stage, script: str) -> float:
    return rate_in(pgbench(stage.cluster, script, "-c", CLIENTS, "-j", CLIENTS, "-T", SECONDS))


def prepare(stage: Stage) -> str:
    """Makes the tables, lets their files grow for the first time, and returns the topic."""
    stage.cluster.psql(TABLES)
    topic: str = stage.topic()
    orders_a_second(stage.cluster, SMALL.insert(topic), 1)
    orders_a_second(stage.cluster, SMALL.enqueue(topic), 1)
    stage.drain()
    return topic


def once(stage: Stage, topic: str, message: Message) -> tuple[float, float]:
    """Transactions a second with enqueue, and with the INSERT."""
    inserted = orders_a_second(stage.cluster, message.insert(topic))
    enqueued = orders_a_second(stage.cluster, message.enqueue(topic))
    stage.drain()
    print(f"transactions: INSERT {inserted:.0f}/s, enqueue {enqueued:.0f}/s", flush=True)
    return enqueued, inserted


def measure(stage: Stage) -> list[Line]:
    topic = prepare(stage)
    return [compared(f"{WHAT}, {message.name}", [once(stage, topic, message) for _ in range(RUNS)], TARGET) for message in MESSAGES]
