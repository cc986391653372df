"""What capturing a table costs its writers, and how fast a backfill is."""

import contextlib
import time
from collections.abc import Iterator

import mirror
from report import Line, compared, ratio_of
from stage import Stage, median, number
from transactions import tps

RUNS = 5
ROWS = number("BENCH_ROWS", 100_000)
BULK = f"one INSERT of {ROWS:,} rows"
BACKFILL = "CALL outbox.backfill('bench_row_captured')"
KINDS = ("plain", "captured", "triggered")

TABLE = """
CREATE TABLE bench_row_{kind} (id bigint PRIMARY KEY, name text NOT NULL, amount numeric NOT NULL, changed_at timestamptz NOT NULL);
"""
INSERT = f"INSERT INTO bench_row_{{kind}} SELECT i, lpad(i::text, 100, 'x'), 0, now() FROM generate_series(1, {ROWS}) i;"
CAPTURE = "SELECT outbox.capture('bench_row_{kind}', '{topic}');"

# The trigger is that of docs/clients.md.
TRIGGER = """
CREATE FUNCTION bench_announce() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM outbox.enqueue('{topic}', NEW, NEW.id, json_build_object('operation', TG_OP));
  RETURN NULL;
END
$$;
CREATE TRIGGER announce AFTER INSERT OR UPDATE ON bench_row_triggered FOR EACH ROW EXECUTE FUNCTION bench_announce();
"""

UPDATE = "\\set i random(1, {rows})\nUPDATE bench_row_{kind} SET amount = amount + 1, changed_at = now() WHERE id = :i;\n"


def updates(stage: Stage, kind: str) -> float:
    rate = tps(stage, UPDATE.format(kind=kind, rows=ROWS))
    stage.drain()
    return rate


def rows_a_second(stage: Stage, statement: str) -> float:
    with stage.session() as session:
        began = time.monotonic()
        session.execute(statement)
        took = time.monotonic() - began
    stage.drain()
    return ROWS / took


def bulk_insert(stage: Stage, topic: str | None) -> float:
    """Rows a second into a new table, which is captured if there is a topic."""
    stage.cluster.psql(TABLE.format(kind="bulk") + (CAPTURE.format(kind="bulk", topic=topic) if topic else ""))
    rate = rows_a_second(stage, INSERT.format(kind="bulk"))
    stage.sql("DROP TABLE bench_row_bulk")
    return rate


def ten_columns(stage: Stage, topic: str | None) -> float:
    """The same for the table of the measure `mirror`. Its rows are computed before, which would hide a part of the cost."""
    mirror.make_table(stage.cluster)
    stage.sql(mirror.FILL % (1, ROWS) + "; CREATE UNLOGGED TABLE bench_people AS TABLE people; TRUNCATE people")
    if topic:
        stage.sql("SELECT outbox.capture('people', %s)", [topic])
    rate = rows_a_second(stage, "INSERT INTO people TABLE bench_people")
    stage.sql("DROP TABLE people, bench_people")
    return rate


@contextlib.contextmanager
def tables(stage: Stage) -> Iterator[str]:
    """A table of each kind, with its rows, and their topic."""
    topic = stage.topic()
    stage.cluster.psql("".join((TABLE + INSERT).format(kind=kind) for kind in KINDS))
    stage.cluster.psql((CAPTURE + TRIGGER).format(kind="captured", topic=topic))
    yield topic
    stage.cluster.psql("DROP TABLE bench_row_plain, bench_row_captured, bench_row_triggered; DROP FUNCTION bench_announce")


def measure(stage: Stage) -> list[Line]:
    with tables(stage) as topic:
        rates = [{kind: updates(stage, kind) for kind in KINDS} for _ in range(RUNS)]
        select = f"SELECT count(outbox.enqueue('{topic}', t, t.id)) FROM bench_row_captured t"
        backfills = [(rows_a_second(stage, BACKFILL), rows_a_second(stage, select)) for _ in range(RUNS)]
        bulk = [(bulk_insert(stage, topic), bulk_insert(stage, None)) for _ in range(RUNS)]
        wide = [(ten_columns(stage, topic), ten_columns(stage, None)) for _ in range(RUNS)]
    return [
        compared("UPDATEs of one row, captured and published / not captured", [(run["captured"], run["plain"]) for run in rates], 0.88),
        compared("the same / with a trigger in PL/pgSQL", [(run["captured"], run["triggered"]) for run in rates], 1),
        compared(f"{BULK} of ten columns, captured / not captured", wide, None),
        Line("the same with four columns", ratio_of(*map(median, zip(*bulk, strict=True)))),
        compared("rows a second of a backfill / of SELECT outbox.enqueue() FROM the table", backfills, 0.5),
    ]
