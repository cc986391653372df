"""Whose table and rows these are: a copy reuses, deletes and empties only what is provably its own."""

import pytest
from harness.followed import T

NEW_T = "CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'new')"
NOTES = "CREATE TABLE notes (id int PRIMARY KEY, v text)"
MINE, THEIRS = "INSERT INTO notes VALUES (1, 'mine')", "INSERT INTO notes VALUES (1, 'theirs')"


def soak(*values):
    return pytest.param(*values, marks=pytest.mark.soak)


def wait_asked(copy, table):
    """Also returns if the copy has taken the table without asking."""
    copy.wait(lambda: table in copy.left_out() or copy.value(f"SELECT count(*) FROM outbox.mirrors WHERE target = '{table}'::regclass"))
    assert "has that name" in copy.left_out().get(table, "it was taken")


def test_a_table_that_was_renamed_and_dropped_is_not_reused_for_a_new_one_on_its_topic(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.deploy("ALTER TABLE t RENAME TO t_2025", "t_2025")
    rows = pair.copy.content("t_2025")
    pair.original.run("DROP TABLE t_2025")
    pair.copy.wait("SELECT count(*) = 0 FROM outbox.mirrors")
    pair.deploy(f"{NEW_T}; SELECT outbox.capture('t', '{pair.prefix}public.t')", "t")
    assert pair.copy.content("t_2025") == rows
    pair.deploy("ALTER TABLE t RENAME TO t_2025", "t_2025")
    assert pair.copy.content("t_2025_former") == rows, "it is still outbox's table, which may be moved aside"


@pytest.mark.parametrize("call", ["later", soak("first"), soak("before the rows")])
def test_a_table_with_rows_is_not_handed_over_for_one_that_the_original_creates_later(follow, call):
    pair = follow()
    pair.wait_equal("t")
    copy = pair.database("other", f"{NOTES}; {MINE}; {pair.mirror}") if call == "first" else pair.copy
    if call != "first":
        copy.run(f"{NOTES}; SELECT outbox.mirror_schema('public'); {MINE}")
    if call == "later":
        copy.run("SELECT outbox.mirror_schema('public')")
    pair.original.run(f"{NOTES}; {THEIRS}")
    wait_asked(copy, "notes")
    assert copy.rows("TABLE notes") == [(1, "mine")]
    copy.run("SELECT outbox.mirror_schema('public')")
    pair.wait_equal("notes", copy=copy)


@pytest.mark.soak
def test_a_table_is_handed_over_for_one_table_of_the_original_only(follow):
    pair = follow(f"{NOTES}; {THEIRS}")
    copy = pair.database("other", f"{NOTES}; {MINE}; CREATE TABLE t (id int PRIMARY KEY, v text); {pair.mirror}")
    pair.wait_equal("notes", copy=copy)
    pair.deploy(NEW_T, "t", copy=copy)  # An empty table may be made ahead of its original.
    pair.original.run("SELECT outbox.uncapture('notes')")
    copy.wait("SELECT count(*) = 1 FROM outbox.mirrors")
    pair.deploy("SELECT outbox.capture('notes'); UPDATE notes SET v = 'again'", "notes", copy=copy)
    pair.original.run("DROP TABLE notes")
    copy.wait("SELECT count(*) = 1 FROM outbox.mirrors")
    pair.original.run(f"{NOTES}; {THEIRS}")
    copy.wait(lambda: "has that name" in copy.left_out().get("notes", "") or copy.rows("TABLE notes") != [(1, "again")])
    assert copy.rows("TABLE notes") == [(1, "again")]


@pytest.mark.soak
def test_tables_with_rows_are_handed_over_before_the_original_follows(follow):
    tables = [f"t{number}" for number in range(8)]
    pair, create = follow(""), ";".join(T.replace(" t ", f" later.{name} ") for name in tables)
    pair.copy.run(f"CREATE SCHEMA later; {create}; {pair.mirror.replace('public', 'later')}")
    pair.original.run(f"CREATE SCHEMA later; {create}; DELETE FROM later.t7; INSERT INTO later.t7 SELECT id, 'x' FROM later.t0")
    pair.deploy(pair.follow.replace("public", "later"), *(f"later.{name}" for name in tables))
