"""Whole schemas beside other sessions. test/pgtap/capture_schema.sql has the outcomes, and test_mirror_schema.py the shop."""

import concurrent.futures
import contextlib
import time

import psycopg
import pytest
from harness import install_outbox, measured, seeded, size, wait_until
from harness.background import InBackground

BACKFILLED = "SELECT array_agg(source::text ORDER BY source::text) FROM outbox.captures WHERE backfill_finished_at IS NOT NULL"


def make_tables(cluster, dbname, names, rows=0):
    table = "CREATE TABLE {0} (id integer PRIMARY KEY, n integer, hash text DEFAULT 'SECRET');"
    cluster.sql("".join(f"{table.format(name)} INSERT INTO {name} SELECT generate_series(1, {rows}), 0;" for name in names), dbname=dbname)


@pytest.fixture
def tables(shared_cluster, database):
    make_tables(shared_cluster, database, "abc", rows=3)
    with shared_cluster.connect(database, autocommit=True) as session, shared_cluster.connect(database) as other:
        yield session, other


@pytest.mark.parametrize(("call", "captured"), [("capture_schema", 3), ("uncapture_schema", 0)])
def test_no_table_stays_locked_while_a_busy_one_is_waited_for(shared_cluster, database, tables, call, captured):
    session, other = tables
    if not captured:
        session.execute("SELECT outbox.capture_schema('public')")
    other.execute("UPDATE c SET n = 1")
    session.execute("SET lock_timeout = '50ms'")
    with pytest.raises(psycopg.errors.LockNotAvailable, match=r"could not lock table public\.c"):
        session.execute(f"SELECT outbox.{call}('public')")
    session.execute("SET lock_timeout = '1h'")
    locks = """SELECT array_agg(relation::regclass || ' ' || granted) FROM pg_locks
               WHERE pid = %s AND locktype = 'relation' AND mode IN ('ShareRowExclusiveLock', 'AccessExclusiveLock')"""
    pid = session.info.backend_pid
    with concurrent.futures.ThreadPoolExecutor() as threads:
        future = threads.submit(session.execute, f"SELECT outbox.{call}('public')")
        try:
            wait_until(lambda: shared_cluster.value(locks, [pid], dbname=database) == ["c false"])
            other.execute("UPDATE a SET n = 1")
        finally:
            other.commit()
        future.result()
    assert session.execute("SELECT count(*) FROM outbox.captures").fetchone()[0] == captured


@pytest.mark.basic
def test_a_backfill_of_a_schema_goes_on_after_a_cancel(shared_cluster, database, tables):
    session, other = tables
    notices = []
    session.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    session.execute("CREATE TABLE log (line text); SELECT outbox.capture_schema('public', keyless => true)")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="captured without a key"):
        session.execute("CALL outbox.backfill('log')")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="captured without a key"):
        session.execute("CALL outbox.repair('log')")
    other.execute("SELECT FROM b WHERE id = 3 FOR UPDATE")
    with concurrent.futures.ThreadPoolExecutor() as threads:
        future = threads.submit(session.execute, "CALL outbox.backfill_schema('public')")
        try:
            wait_until(lambda: shared_cluster.value("SELECT sum(backfill_rows) = 5 FROM outbox.captures", dbname=database))
        finally:
            wait_until(lambda: future.done() or session.cancel())
    assert session.execute(BACKFILLED).fetchone()[0] == ["a"]
    other.commit()
    session.execute("CREATE TABLE d (id integer PRIMARY KEY)")
    for _ in range(2):
        session.execute("CALL outbox.backfill_schema('public')")
    assert session.execute(BACKFILLED).fetchone()[0] == ["a", "b", "c"]
    assert session.execute("SELECT count(*) FROM outbox.messages").fetchone()[0] == 9
    assert "backfill of schema public: table 1 of 2, b" in notices
    assert "these tables of schema public are neither captured nor excluded: d" in notices
    session.execute("ALTER TABLE b RENAME n TO m")
    session.execute("CALL outbox.backfill_schema('public')")
    assert session.execute("SELECT count(*), (SELECT count(problem) FROM outbox.captures) FROM outbox.messages").fetchone() == (12, 0)


@pytest.mark.release
@pytest.mark.timed
def test_hundreds_of_tables_are_captured_and_mirrored_beside_traffic(cluster, kafka, unique):
    names = [f"t{n}" for n in range(size(20, 500))]
    copy = cluster.createdb("copy")
    for dbname in ("postgres", copy):
        make_tables(cluster, dbname, names, rows=20 if dbname == "postgres" else 0)
        install_outbox(cluster, kafka, dbname)
    waits = []

    def writer(number):
        chance = seeded(f"schema writer {number}")

        def write(session):
            with session.transaction():
                for name in chance.sample(names, 2):
                    began = time.monotonic()
                    session.execute(f"UPDATE {name} SET n = n + 1, hash = hash || '.' WHERE id = %s", [number + 1])
                    waits.append(time.monotonic() - began)

        return InBackground(cluster, write, 0.002)

    with contextlib.ExitStack() as writers, cluster.connect(autocommit=True) as session:
        for number in range(size(3, 16)):
            writers.enter_context(writer(number))
        wait_until(lambda: len(waits) > 100)
        call = "SELECT bool_and(outcome <> 'busy') FROM outbox.capture_schema('public', '{*.hash}', %s)"
        session.execute(size("SET lock_timeout = '30s'", "RESET lock_timeout"))
        wait_until(lambda: session.execute(call, [f"{unique}."]).fetchone()[0])
        session.execute("CALL outbox.backfill_schema('public')")
    print(f"the longest write took {max(waits):.2f} s")
    measured("seconds of the slowest write", max(waits), below=3)
    assert cluster.value("SELECT outbox.drain('2 min')")
    cluster.sql("SELECT outbox.mirror_schema('public', topic_prefix => %s)", [f"{unique}."], dbname=copy)
    rows = " UNION ALL ".join(f"SELECT '{name}', id, n FROM {name}" for name in names) + " ORDER BY 1, 2"
    expected = cluster.sql(rows)
    wait_until(lambda: cluster.sql(rows, dbname=copy) == expected, 120, interval=0.5)
    assert cluster.sql("SELECT problem FROM outbox.captures WHERE problem IS NOT NULL") == []
    assert cluster.value("SELECT count(*) FROM outbox.messages WHERE payload LIKE '%SECRET%'") == 0
