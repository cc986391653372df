"""A refill or a repair shows how far it is, and keeps neither readers, nor its mirror, nor other tables waiting."""

import os
import signal

import psycopg
import pytest
from harness.followed import T

pytestmark = pytest.mark.release

NEW_KEY = "ALTER TABLE t DROP id, ADD k int GENERATED ALWAYS AS IDENTITY (START 101) PRIMARY KEY"
# A repair cannot write row 20 while the test has the advisory lock.
BRAKE = """
CREATE SEQUENCE tries;
CREATE FUNCTION brake() RETURNS trigger LANGUAGE plpgsql
AS $$ BEGIN PERFORM nextval('public.tries'), pg_advisory_xact_lock(1) WHERE NEW.id = 20; RETURN NEW; END $$;
CREATE TRIGGER brake BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION brake(); ALTER TABLE t ENABLE ALWAYS TRIGGER brake"""


def test_a_mirror_goes_on_during_its_repair_which_leaves_newer_rows_alone(follow, closing):
    pair = follow(f"{T}; CREATE TABLE u (id int PRIMARY KEY)")
    pair.wait_equal("t", "u")
    pair.copy.run(f"{BRAKE}; DELETE FROM t")
    brake = closing(pair.cluster.connect("copy"))
    brake.execute("SELECT pg_advisory_xact_lock(1)")
    with pair.cluster.connect("copy", autocommit=True) as session:
        session.pgconn.send_query(b"CALL outbox.repair_mirror('t', deletes => true)")
        pair.copy.wait("SELECT is_called FROM tries")
        pair.original.run("UPDATE t SET v = 'newer' WHERE id < 10; DELETE FROM t WHERE id BETWEEN 10 AND 18; INSERT INTO t VALUES (21)")
        pair.copy.wait("SELECT consumed = 39 FROM outbox.mirrors WHERE target = 't'::regclass")
        brake.commit()
        assert session.pgconn.get_result().error_message == b""
        assert session.pgconn.get_result() is None
    assert pair.copy.content("t") == pair.original.content("t")
    assert pair.copy.rows("TABLE outbox._written_key") == []

    brake.execute("SELECT pg_advisory_xact_lock(1)")
    pair.copy.run("ALTER SEQUENCE tries RESTART; TRUNCATE t")
    pair.copy.wait("SELECT is_called FROM tries")
    pair.original.run("ALTER TABLE u ADD w int; INSERT INTO u VALUES (1, 2)")
    pair.copy.wait(lambda: pair.copy.rows("TABLE u") == [(1, 2)])
    brake.commit()
    pair.wait_equal("t", "u")


def test_a_new_key_that_the_rows_lack_takes_no_lock_and_deletes_no_row(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.copy.run("ALTER TABLE t ADD mine text DEFAULT 'kept'")
    with pair.cluster.connect("copy") as reader:
        reader.execute("TABLE t")
        pair.original.run(NEW_KEY)
        pair.copy.wait_problem("The values of your columns would be lost")
    pair.original.wait(lambda: pair.live_keys("t") == set(range(101, 121)))
    pair.copy.wait("SELECT code = 'awaits_description' FROM outbox.subscriptions WHERE name = 'public.t'")
    assert pair.copy.value("SELECT count(mine) FROM t") == 20, "the tombstones of the old keys were applied"
    pair.copy.run("TRUNCATE t")
    pair.wait_equal("t", without=["mine"])


def test_a_refill_shows_how_far_it_is_and_waits_while_kafka_is_behind(follow):
    pair = follow(f"{T}; ANALYZE t")
    pair.wait_equal("t")
    pair.configure(follow_delay="1h")
    pair.original.run("ALTER TABLE t ALTER v TYPE int USING v::int * 2")
    with pair.cluster.connect("original") as locker:
        locker.execute("SELECT FROM t WHERE id = 16 FOR UPDATE")
        pair.configure(follow_delay="300ms")
        pair.original.wait("SELECT work ~ '^backfill: the table is being refilled, 15 of about 20 rows are sent' FROM outbox.captures")
        pair.copy.wait("SELECT work ~ '^refill: the table is being refilled, [0-9]+ of about 20 rows have come' FROM outbox.mirrors")
        worker = pair.original.value("SELECT pid FROM outbox.workers WHERE worker = 1")
        os.kill(worker, signal.SIGSTOP)
        try:
            pair.original.run("INSERT INTO t SELECT generate_series(100, 12000)")
            locker.commit()
            pair.original.wait("SELECT work ~ 'it waits while Kafka is behind' FROM outbox.captures")
        finally:
            os.kill(worker, signal.SIGCONT)
    pair.wait_equal("t")
    assert pair.copy.value("SELECT work FROM outbox.mirrors") is None


def test_a_repair_makes_no_dead_record_of_what_the_mirror_has_replaced(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.deploy("UPDATE t SET v = 'too long' WHERE id < 20; UPDATE t SET v = 'v' WHERE id = 20", "t")
    pair.copy.run(f"{BRAKE}; DELETE FROM t; ALTER TABLE t ALTER v TYPE varchar(3)")
    with pair.cluster.connect("copy", autocommit=True) as session, pair.cluster.connect("copy") as brake:
        brake.execute("SELECT pg_advisory_xact_lock(1)")
        session.pgconn.send_query(b"CALL outbox.repair_mirror('t')")
        pair.copy.wait("SELECT is_called FROM tries")
        pair.original.run("UPDATE t SET v = 'new' WHERE id < 20")
        pair.copy.wait("SELECT count(*) = 19 FROM t")
        brake.commit()
        assert session.pgconn.get_result().error_message == b""
        assert session.pgconn.get_result() is None
    assert pair.copy.rows("SELECT reason FROM outbox.dead_records") == []


def test_a_table_that_is_about_to_end_holds_up_a_mark_and_is_not_ended_by_old_ends_of_its_partitions(follow):
    pair = follow()
    pair.wait_equal("t")
    with pair.copy.connect() as session:
        session.execute("""UPDATE outbox._description SET description = '{"ended": true}' WHERE topic LIKE '%.t'""")
        session.execute("UPDATE outbox._copies SET description = description - 'name'")  # as when it is moved aside
        assert "public.t" in session.execute("SELECT outbox._missing_tables(followed) FROM outbox._copies").fetchone()[0]
        session.rollback()

        session.execute("""
            SELECT outbox._store_description(followed, description - 'name' || '{"ended": true}', now()) FROM outbox._description;
            UPDATE outbox._description SET read_at = now() - interval '1 min'""")
        with pytest.raises(psycopg.errors.ObjectInUse):
            session.execute("SELECT outbox._require_caught_up(state, allowed_lag => 0) FROM outbox._copy_states AS state")
    pair.original.run("INSERT INTO t VALUES (21); DROP TABLE t")
    pair.copy.wait("SELECT count(*) = 0 FROM outbox.mirrors")
    assert pair.copy.value("SELECT count(*) FROM t") == 21
