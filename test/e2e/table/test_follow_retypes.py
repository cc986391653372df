"""A copy waits for the description of a new type, and keeps or names what that type would lose."""

import pytest
from harness.followed import T

pytestmark = pytest.mark.release

NOCASE = "CREATE COLLATION nocase (provider = icu, locale = 'und-u-ks-level2', deterministic = false)"
WAITS = "SELECT code = 'awaits_description' FROM outbox.subscriptions WHERE name = 'public.t'"


def test_a_collation_that_changes_equality_is_a_problem_until_the_copy_has_it_and_then_survives_a_retype(follow):
    pair = follow(f"""{NOCASE}; CREATE TABLE t (id int PRIMARY KEY, email varchar(9) COLLATE nocase, name varchar(9) COLLATE "C");
                      INSERT INTO t VALUES (1, 'Ann', '1')""")
    assert "collation nocase" in pair.copy.wait_problem("column email")
    assert pair.copy.has_copied(pair.original)
    pair.copy.run(f'{NOCASE}; ALTER TABLE t ALTER email TYPE varchar(9) COLLATE nocase, ALTER name TYPE varchar(9) COLLATE "C"')
    assert pair.copy.problems() == []
    pair.deploy("ALTER TABLE t ALTER email TYPE text COLLATE nocase, ALTER name TYPE int USING name::int", "t")
    assert pair.copy.columns("t") == pair.original.columns("t")
    assert pair.copy.rows("SELECT id FROM t WHERE email = 'ANN'") == [(1,)]


def test_a_missing_collation_can_be_accepted_and_ends_with_that_of_the_original(follow):
    pair = follow(f"{NOCASE}; {T}; ALTER TABLE t ADD w text")
    pair.wait_equal("t")
    pair.original.run("ALTER TABLE t ALTER v TYPE text COLLATE nocase")
    pair.copy.wait_problem("column v")
    pair.copy.run("SELECT outbox.accept_differences('t')")
    pair.deploy("ALTER TABLE t ADD x int", "t")
    pair.original.run("ALTER TABLE t ALTER w TYPE text COLLATE nocase")
    pair.copy.wait_problem("column w")
    pair.deploy("ALTER TABLE t ALTER w TYPE text", "t")
    pair.deploy("ALTER TABLE t DROP v", "t")  # The answer was not about rows, so no column is set aside for them.


def test_the_records_of_a_retyped_key_wait_until_the_table_has_that_type(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.configure(follow_delay="1h")
    pair.original.run("ALTER TABLE t ALTER id TYPE uuid USING md5(id::text)::uuid; INSERT INTO t VALUES (gen_random_uuid())")
    with pair.original.connect() as locker:
        locker.execute("SELECT FROM t WHERE v = '16' FOR UPDATE")
        pair.configure(follow_delay="300ms")
        pair.copy.wait("SELECT attempts > 3 FROM outbox._follow_task WHERE work = 'alter'")
        assert pair.copy.rows("SELECT reason FROM outbox.dead_records") == []
        pair.copy.wait(WAITS)
    pair.wait_equal("t")


def test_a_row_without_a_key_waits_for_a_new_column_however_long_it_takes_but_not_for_other_misfits(follow):
    pair = follow("CREATE TABLE t (n numeric)", ", keyless => true")
    pair.deploy("INSERT INTO t VALUES (1)", "t")
    pair.copy.run(f"SELECT outbox.pause_subscription('{pair.topic}'); ALTER TABLE t ALTER n TYPE numeric(1)")
    pair.original.run("INSERT INTO t VALUES (22); ALTER TABLE t ADD w int; INSERT INTO t VALUES (3, 3)")
    pair.copy.wait(WAITS)
    pair.copy.run("UPDATE outbox._mirror SET awaits_since = awaits_since - interval '1 day'")
    pair.copy.wait("SELECT count(*) = 1 FROM outbox.dead_records")
    pair.copy.wait(WAITS)
    pair.copy.run(f"SELECT outbox.resume_subscription('{pair.topic}')")
    pair.copy.wait(lambda: pair.copy.rows("SELECT * FROM t ORDER BY n") == [(1, None), (3, 3)])


def test_an_object_that_postgresql_cannot_rebuild_for_a_new_type_is_named(follow):
    pair = follow()
    pair.wait_equal("t")
    # As an extension does for a table that it derives from a column.
    pair.copy.run("""CREATE TABLE derived ();
                     INSERT INTO pg_depend
                     VALUES ('pg_class'::regclass, 'derived'::regclass, 0, 'pg_class'::regclass, 't'::regclass, 2, 'n')""")
    pair.original.run("ALTER TABLE t ALTER v TYPE varchar(5)")
    assert "In its way: table public.derived" in pair.copy.wait_problem("it cannot follow the original")
    pair.copy.run("DROP TABLE derived")
    pair.wait_equal("t")
