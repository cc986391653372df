"""A database that only enqueues runs no code for tables, and its first capture or mirror changes that at once."""

import contextlib

import pytest

CALLED = "SELECT funcname FROM pg_stat_xact_user_functions WHERE schemaname = 'outbox' AND calls > 0"
T = "CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'a')"
MIGRATIONS = """
    CREATE SCHEMA other;
    CREATE TABLE a (id serial PRIMARY KEY, v int UNIQUE, t_id int REFERENCES t);
    CREATE TABLE b AS TABLE a;
    CREATE TABLE whole (id int REFERENCES t) PARTITION BY LIST (id);
    CREATE TABLE part PARTITION OF whole DEFAULT;
    ALTER TABLE a ADD w text DEFAULT '', ALTER v TYPE bigint, ALTER v SET DEFAULT 1;
    ALTER TABLE a RENAME w TO x;
    ALTER TABLE a DROP x, DROP CONSTRAINT a_v_key, DISABLE TRIGGER USER;
    ALTER TABLE b RENAME TO c;
    ALTER TABLE c SET SCHEMA other;
    ALTER TABLE whole DETACH PARTITION part;
    ALTER TABLE whole ATTACH PARTITION part DEFAULT;
    TRUNCATE a, whole
"""


@pytest.fixture
def connect(shared_cluster, database, closing):
    return lambda: closing(contextlib.closing(shared_cluster.connect(database, autocommit=True)))


@pytest.mark.basic
@pytest.mark.versions
def test_ddl_calls_no_function_of_outbox_without_captures_and_mirrors(connect):
    connect().execute(T)
    for past in ("SELECT", "SELECT outbox.capture('t'); SELECT outbox.uncapture('t')"):
        session = connect()
        session.execute(past)
        with session.transaction(force_rollback=True):
            session.execute(f"SET LOCAL track_functions = 'all'; {MIGRATIONS}")
            assert session.execute(CALLED).fetchall() == [], past
            session.execute("SELECT outbox.enqueue('orders', 'x')")
            assert ("enqueue",) in session.execute(CALLED).fetchall()


def test_an_open_transaction_sees_the_first_capture(connect):
    migration, other = connect(), connect()
    other.execute(T)
    migration.execute("BEGIN; CREATE TABLE t_new (id int PRIMARY KEY)")
    other.execute("SELECT outbox.capture('t')")
    warnings = []
    migration.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
    migration.execute("ALTER TABLE t RENAME TO t_old; ALTER TABLE t_new RENAME TO t")
    assert any("may differ" in warning for warning in warnings)


def test_an_open_transaction_sees_the_first_mirror(connect):
    migration, other = connect(), connect()
    other.execute(T)
    migration.execute("BEGIN; CREATE TABLE u (); TRUNCATE u")
    other.execute("SELECT outbox.mirror('t', 'some.topic')")
    migration.execute("TRUNCATE t; COMMIT")
    assert other.execute("SELECT cause FROM outbox._mirror_difference WHERE cause = 'truncated'").fetchall()


def test_a_trigger_counts_that_a_restore_has_made_without_our_rows(connect):
    session = connect()
    session.execute(f"CREATE TYPE mood AS ENUM ('sad'); {T}; ALTER TABLE t ADD m mood DEFAULT 'sad'; SELECT outbox.capture('t')")
    session.execute("DELETE FROM outbox._captured")
    session.execute("ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'")
    assert session.execute("SELECT cause FROM outbox._difference").fetchall() == [("type_altered",)]
