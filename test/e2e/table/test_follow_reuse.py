"""Whose table and rows these are: a copy reuses, deletes and empties only what is provably its own."""

import pytest
from harness.followed import like_t

from .test_follow_kept import archive, wait_repaired

NEW_T = "CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'new')"
NOTES = "CREATE TABLE notes (id int PRIMARY KEY, v text)"
MINE, THEIRS = "INSERT INTO notes VALUES (1, 'mine')", "INSERT INTO notes VALUES (1, 'theirs')"


def wait_asked(copy, table):
    """Also returns if the copy has taken the table without asking."""
    copy.wait(lambda: table in copy.left_out() or copy.value(f"SELECT count(*) FROM outbox.mirrors WHERE target = '{table}'::regclass"))
    assert "has that name" in copy.left_out().get(table, "it was taken")


@pytest.mark.release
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


@pytest.mark.release
def test_a_renamed_table_stays_although_the_copy_never_hears_of_its_drop(follow):
    pair = follow(like_t("t", "u"))
    pair.wait_equal("t", "u")
    pair.deploy("ALTER TABLE t RENAME TO t_2025; ALTER TABLE u RENAME TO u_2025", "t_2025", "u_2025")
    for table, call in ("t", ""), ("u", "SELECT outbox.capture_schema('public')"):
        rows = pair.copy.content(f"{table}_2025")
        pair.deploy(f"DROP TABLE {table}_2025; {NEW_T.replace(' t ', f' {table} ')}; {call}", table)
        topic = pair.original.value(f"SELECT topic FROM outbox.captures WHERE source = '{table}'::regclass")
        assert topic == f"{pair.prefix}public.{table}.2"
        assert pair.copy.content(f"{table}_2025") == rows, table


@pytest.mark.release
def test_a_table_with_rows_is_not_handed_over_for_one_that_the_original_creates_later(follow):
    """`early` has its rows at the first call of mirror_schema, `later` at a later one, and `never` at none."""

    def of(table, *statements):
        return ";".join(statements).replace("notes", table)

    offer = "SELECT outbox.mirror_schema('public')"
    pair = follow()
    pair.wait_equal("t")
    other = pair.database("other", of("early", NOTES, MINE, pair.mirror))
    pair.copy.run(of("later", NOTES, offer, MINE))
    pair.copy.run(of("never", NOTES, offer, MINE))
    pair.original.run(";".join(of(table, NOTES, THEIRS) for table in ("early", "later", "never")))
    for copy, tables in (other, ["early"]), (pair.copy, ["later", "never"]):
        for table in tables:
            wait_asked(copy, table)
            assert copy.rows(f"TABLE {table}") == [(1, "mine")], table
        named = copy.notices(offer).partition("in your tables: ")[2]
        assert all(f"public.{table}" in named for table in tables), named
        pair.wait_equal(*tables, copy=copy)


@pytest.mark.release
def test_the_offer_also_ends_if_no_table_of_the_original_is_complete(follow):
    pair = archive(follow, "t")
    pair.copy.wait("SELECT bool_and(description -> 'kept' = 'true') FROM outbox._description")
    pair.copy.run(f"{NOTES}; {MINE}; SELECT outbox.mirror_schema('public')")
    pair.original.run(f"{NOTES}; {THEIRS}")
    wait_asked(pair.copy, "notes")


@pytest.mark.release
def test_a_table_is_handed_over_for_one_table_of_the_original_only(follow):
    pair = follow(f"{NOTES}; {THEIRS}", in_copy=f"{NOTES}; {MINE}; CREATE TABLE t (id int PRIMARY KEY, v text)")
    copy = pair.copy
    copy.run(pair.mirror)
    pair.wait_equal("notes")
    pair.deploy(NEW_T, "t")  # An empty table may be made ahead of its original.
    pair.original.run("SELECT outbox.uncapture('notes')")
    copy.wait("SELECT count(*) = 1 FROM outbox.mirrors")
    pair.deploy("SELECT outbox.capture('notes'); UPDATE notes SET v = 'again'", "notes")
    pair.original.run("DROP TABLE notes")
    copy.wait("SELECT count(*) = 1 FROM outbox.mirrors")
    pair.original.run(f"{NOTES}; {THEIRS}")
    copy.wait(lambda: "has that name" in copy.left_out().get("notes", "") or copy.rows("TABLE notes") != [(1, "again")])
    assert copy.rows("TABLE notes") == [(1, "again")]


@pytest.mark.release
def test_tables_with_rows_are_handed_over_before_the_original_follows(follow):
    tables = [f"t{number}" for number in range(8)]
    pair, create = follow(""), like_t(*(f"later.{name}" for name in tables))
    pair.copy.run(f"CREATE SCHEMA later; {create}; {pair.mirror.replace('public', 'later')}")
    pair.original.run(f"CREATE SCHEMA later; {create}; DELETE FROM later.t7; INSERT INTO later.t7 SELECT id, 'x' FROM later.t0")
    pair.deploy(pair.follow.replace("public", "later"), *(f"later.{name}" for name in tables))


def test_only_deletes_end_the_answer_that_rows_are_to_stay(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.copy.run("SELECT outbox.accept_differences('t')")
    pair.deploy("ALTER TABLE t ALTER v TYPE int USING v::int", "t")
    pair.copy.run("INSERT INTO t VALUES (99)")
    pair.original.run("ALTER TABLE t ALTER v TYPE text")
    pair.copy.wait(lambda: "knows nothing" in str(pair.copy.problems()) or len(pair.copy.content("t")) == 20)
    assert len(pair.copy.content("t")) == 21
    pair.copy.run("CALL outbox.repair_mirror('t', deletes => true)")
    pair.deploy("ALTER TABLE t DROP v", "t")


@pytest.mark.release
def test_the_answer_counts_after_a_comparison_has_repaired_a_row(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.copy.run("DELETE FROM t WHERE id = 1")
    pair.configure(verify_interval="1s")
    pair.copy.wait_alert("unexplained_difference")
    pair.configure(verify_interval="0")
    pair.wait_equal("t")
    pair.copy.run("INSERT INTO t VALUES (99); SELECT outbox.accept_differences('t')")
    pair.original.run("ALTER TABLE t ALTER v TYPE int USING v::int")
    pair.copy.wait(lambda: "knows nothing" in str(pair.copy.problems()) or len(pair.copy.content("t")) == 20)
    assert len(pair.copy.content("t")) == 21


@pytest.mark.release
def test_the_answer_stops_a_repair_that_is_about_to_delete(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.copy.run("""INSERT INTO t VALUES (99); CREATE SEQUENCE tries; CREATE TABLE barrier ();
        CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN PERFORM nextval('public.tries'); LOCK public.barrier IN SHARE MODE NOWAIT; RETURN OLD; END $$;
        CREATE TRIGGER hold BEFORE DELETE ON t FOR EACH ROW EXECUTE FUNCTION hold(); ALTER TABLE t ENABLE ALWAYS TRIGGER hold""")
    with pair.copy.connect() as session:
        session.execute("LOCK barrier")
        pair.original.run("ALTER TABLE t ALTER v TYPE int USING v::int")
        pair.copy.wait("SELECT is_called FROM tries")
        pair.copy.run("SELECT outbox.accept_differences('t')")
    pair.copy.wait(lambda: "knows nothing" in str(pair.copy.problems()) or len(pair.copy.content("t")) == 20)
    assert len(pair.copy.content("t")) == 21


@pytest.mark.release
def test_a_dropped_column_is_set_aside_for_each_kind_of_row_that_is_not_sent_again(follow):
    tables, row = ("keyless", "repaired", "skipped"), "VALUES (99, 'only here')"
    pair = follow(f"CREATE TABLE keyless (id int, v text); {like_t('repaired', 'skipped')}; INSERT INTO skipped {row}", ", keyless => true")
    pair.deploy(f"INSERT INTO keyless {row}", *tables)
    pair.copy.run(f"INSERT INTO repaired {row}")
    pair.copy.run("CALL outbox.repair_mirror('repaired')")
    pair.copy.run("SELECT outbox.pause_subscription('public.skipped')")
    pair.original.run("DELETE FROM keyless; DELETE FROM skipped WHERE id = 99")
    pair.copy.wait(lambda: 99 not in pair.live_keys("skipped"))
    pair.copy.run("SELECT outbox.seek('public.skipped', 'latest'), outbox.resume_subscription('public.skipped')")

    pair.original.run(";".join(f"ALTER TABLE {table} DROP v" for table in tables))
    for table in tables:
        pair.copy.wait(lambda table=table: "v" not in pair.copy.columns(table))
        assert pair.copy.rows(f"SELECT v_former FROM {table} WHERE id = 99") == [("only here",)], table


@pytest.mark.release
def test_a_migration_deletes_no_row_that_a_repair_has_left_and_none_if_the_topic_may_forget_rows(follow):
    tables = "repaired", "forgetful"
    pair = follow(like_t(*tables))
    pair.wait_equal(*tables)
    pair.kafka.alter_topic(f"{pair.prefix}public.forgetful", {"cleanup.policy": "compact,delete"})
    pair.copy.run("INSERT INTO repaired VALUES (99); INSERT INTO forgetful VALUES (99)")
    pair.copy.run("CALL outbox.repair_mirror('repaired')")
    pair.original.run("ALTER TABLE repaired ALTER v TYPE text USING v || 'x'; ALTER TABLE forgetful ALTER v TYPE int USING v::int")
    for table in tables:
        pair.copy.wait(lambda table=table: "knows nothing" in pair.copy.problem_of(table) or len(pair.copy.content(table)) == 20)
        assert len(pair.copy.content(table)) == 21, table


@pytest.mark.release
def test_a_problem_says_that_kept_rows_have_missed_a_conversion(follow):
    types = {"widened": "bigint", "same": "int"}
    pair = archive(follow, *types)
    pair.original.run(";".join(f"ALTER TABLE {table} ALTER v TYPE {type_} USING v * 100" for table, type_ in types.items()))
    pair.copy.wait("SELECT widened.v = 700 AND same.v = 700 FROM widened JOIN same USING (id) WHERE id = 2")
    wait_repaired(pair)
    for table in types:
        assert "not converted" in pair.copy.problem_of(table), table
        pair.copy.run(f"UPDATE {table} SET v = v * 100 WHERE id = 0; SELECT outbox.accept_differences('{table}')")
    pair.wait_equal()
    assert [pair.copy.rows(f"SELECT v FROM {table}") for table in types] == [[(700,)] * 3] * 2
