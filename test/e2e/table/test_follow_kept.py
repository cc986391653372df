"""What a person has kept in a copy stays there, whatever outbox does unasked or advises."""

import psycopg
import pytest
from harness.followed import QUICK, T, like_t
from harness.followed_at_source import also_at_a_source
from harness.registry import Registry


def partitioned(name):
    return f"""CREATE TABLE {name} (id int PRIMARY KEY, v int, w int, x numeric, y int) PARTITION BY LIST (id);
        CREATE TABLE {name}0 PARTITION OF {name} FOR VALUES IN (0); CREATE TABLE {name}1 PARTITION OF {name} FOR VALUES IN (1);
        CREATE TABLE {name}2 PARTITION OF {name} DEFAULT; INSERT INTO {name} SELECT n, 7, 8, 9.5, 10 FROM generate_series(0, 2) n"""


def archive(follow, *tables):
    """Only the copy has row 0 of each table."""
    pair = follow(";".join(map(partitioned, tables)))
    pair.wait_equal(*tables)
    pair.deploy(";".join(f"DROP TABLE {table}0; SELECT outbox.accept_differences('{table}')" for table in tables))
    return pair


def wait_repaired(pair):
    pair.pass_a_turn()
    pair.copy.wait(lambda: not pair.original.tasks() and not pair.copy.tasks())


@also_at_a_source()
@pytest.mark.release
def test_a_large_copy_deletes_nothing_until_the_topic_has_all_rows_again(follow):
    pair = follow("")
    pair.configure(follow_max_size="8kB")
    pair.deploy(T, "t")
    pair.original.run("ALTER TABLE t ALTER v TYPE int USING v::int")
    assert "CALL" not in pair.copy.wait_problem("waits for the original, which")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="no rows are deleted"):
        pair.copy.run("CALL outbox.repair_mirror('t', deletes => true)")
    assert len(pair.copy.content("t")) == 20
    late = pair.database("late", pair.mirror)
    late.wait_problem("waits for the original, which")

    pair.original.run("CALL outbox.backfill('t')")
    pair.copy.run(pair.copy.wait_problem("deletes => true").partition("Run: ")[2])
    pair.wait_equal("t")
    pair.wait_equal("t", copy=late)


@pytest.mark.release
@pytest.mark.long
def test_a_table_is_the_users_after_unmirror_or_after_a_rename(follow):
    pair = follow(like_t("t", "stays", "goes"))
    pair.wait_equal("t", "stays", "goes")
    pair.original.run("DROP TABLE t")
    for table in ("stays", "goes"):
        pair.copy.run(f"SELECT outbox.unmirror('{table}'); INSERT INTO {table} VALUES (99); UPDATE {table} SET v = 'mine'")
    pair.copy.wait("SELECT count(*) = 0 FROM outbox.mirrors")
    pair.copy.run("ALTER TABLE t RENAME TO kept; SELECT outbox.mirror_schema('public', exclude => '{logs}')")
    pair.original.run("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (50); ALTER TABLE goes ADD w int DEFAULT 1")
    pair.copy.wait("SELECT count(*) = 2 FROM outbox.mirrors WHERE problem ~ 'rows of yours.*To delete them' AND state = 'paused'")
    wait_repaired(pair)
    assert pair.copy.value("SELECT count(*) FROM stays JOIN goes USING (id, v) WHERE v = 'mine'") == 21

    pair.copy.run("SELECT outbox.accept_differences('stays')")
    pair.copy.run("CALL outbox.repair_mirror('goes', deletes => true)")
    pair.wait_equal("t", "goes")
    pair.copy.wait("SELECT array_agg(id) = '{99}' FROM stays WHERE v = 'mine'")
    assert pair.copy.value("SELECT count(v) FROM kept") == 20


@pytest.mark.long
def test_an_archive_outlasts_its_capture_and_keeps_its_values_through_migrations(follow):
    pair = archive(follow, "t")
    pair.original.run("SELECT outbox.uncapture('t')")
    pair.copy.wait("SELECT count(*) = 0 FROM outbox.mirrors")
    pair.original.run("SELECT outbox.capture('t')")
    pair.original.run(pair.original.wait_problem("keys without a row").partition("run: ")[2])
    pair.original.run("DROP TABLE t1")
    pair.original.run("ALTER TABLE t ALTER v TYPE timestamptz USING to_timestamp(v), DROP w, ALTER x TYPE int, ALTER y TYPE text")
    assert "DROP COLUMN" in pair.copy.wait_problem("set aside")
    pair.copy.wait("SELECT v = to_timestamp(7) AND x = 10 FROM t WHERE id = 2")
    wait_repaired(pair)
    assert pair.live_keys("t") == {0, 1, 2}
    assert pair.copy.rows("SELECT v_former, w_former, x_former, y FROM t WHERE id < 2") == [(7, 8, 9.5, "10")] * 2

    pair.copy.run(pair.copy.wait_problem("set aside").partition("run: ")[2])
    pair.copy.run("SELECT outbox.accept_differences('t')")
    pair.wait_equal()
    assert len([name for name in pair.copy.columns("t") if name.endswith("_former")]) == 2


@pytest.mark.release
def test_an_answer_for_a_partition_does_not_cancel_a_repair_that_is_due(follow):
    pair = follow(partitioned("t"))
    pair.wait_equal("t")
    pair.original.run("ALTER TABLE t DISABLE TRIGGER USER; UPDATE t SET v = 0 WHERE id = 2; DROP TABLE t0")
    pair.original.run("ALTER TABLE t ENABLE TRIGGER USER, DROP w")
    pair.copy.wait_problem("set aside as w_former")
    pair.original.run("SELECT outbox.accept_differences('t')")
    pair.copy.wait("SELECT v = 0 FROM t WHERE id = 2")


@pytest.mark.release
def test_accepted_rows_stay_through_repairs_and_hide_no_further_ones(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.original.run("DELETE FROM t WHERE id = 5")
    pair.wait_equal("t")
    pair.copy.run("INSERT INTO t VALUES (5), (99)")
    pair.configure(verify_interval="1s")
    pair.copy.wait_problem("topic knows nothing")
    pair.copy.run("SELECT outbox.accept_differences('t'); INSERT INTO t VALUES (98)")
    pair.copy.wait_problem("topic knows nothing")
    pair.configure(verify_interval="0")
    pair.copy.run("SELECT outbox.accept_differences('t')")
    pair.copy.run("SELECT outbox.seek('public.t', 'latest')")
    pair.copy.wait("SELECT lag = 0 FROM outbox.mirrors")
    pair.copy.run("CALL outbox.repair_mirror('t')")
    pair.pass_a_turn()
    assert "topic knows nothing" in pair.copy.problems()[0]
    assert pair.copy.value("SELECT count(*) FROM t WHERE id IN (5, 98, 99)") == 3


@pytest.mark.release
def test_a_table_that_is_restored_in_the_copy_is_repaired_and_followed_again(follow):
    calls = {"t": "mirror('public.t')", "u": "mirror_schema('public')"}
    pair = follow(like_t(*calls))
    pair.wait_equal(*calls)
    dumps = {table: pair.cluster.dump(f"--table={table}", "--clean", dbname="copy") for table in calls}
    changes = "ALTER TABLE {t} ALTER id TYPE bigint, ADD w int; UPDATE {t} SET v = 'new', w = 1; DELETE FROM {t} WHERE id = 1"
    pair.deploy(";".join(changes.format(t=table) for table in calls), *calls)
    for table, call in calls.items():
        pair.cluster.restore(dumps[table], "copy")
        assert f"outbox.mirror('public.{table}')" in pair.copy.problems()[0], call
        with pair.cluster.connect("copy") as session:
            session.execute(f"SELECT outbox.{call}")
            (problem,) = session.execute(f"SELECT problem FROM outbox.mirrors WHERE target = '{table}'::regclass").fetchone()
            assert "may have older rows" in problem, call
        pair.wait_equal(table)
        assert pair.copy.columns(table) == pair.original.columns(table), call


@pytest.mark.release
def test_rows_are_neither_lost_nor_doubled_by_other_ways_to_keep_them(follow):
    tables = like_t("accepted", "excluded")
    pair = follow(f"{tables}; CREATE TABLE events (n int)", ", keyless => true")
    pair.deploy("INSERT INTO events VALUES (1)", "accepted", "excluded", "events")
    pair.copy.run("SELECT outbox.mirror_schema('public', exclude => '{excluded}')")
    pair.copy.wait("SELECT count(*) = 2 FROM outbox.mirrors")
    pair.copy.run("""INSERT INTO excluded VALUES (99); INSERT INTO accepted VALUES (99);
                     SELECT outbox.accept_differences('accepted'), outbox.unmirror('events');
                     SELECT outbox.mirror_schema('public', exclude => '{}')""")
    pair.original.run("ALTER TABLE accepted ALTER v TYPE int USING v::int; INSERT INTO events VALUES (2)")
    # No comparison has counted the accepted row, so it might be one whose delete the migration has skipped.
    pair.copy.wait("SELECT count(*) = 2 FROM outbox.mirrors WHERE problem ~ 'topic knows nothing'")
    pair.copy.run("SELECT outbox.accept_differences('excluded'), outbox.accept_differences('accepted')")
    wait_repaired(pair)
    pair.wait_equal("events")
    assert pair.copy.value("SELECT count(*) FROM accepted JOIN excluded USING (id)") == 21


@pytest.mark.release
def test_a_renamed_table_keeps_its_rows_when_one_deploy_creates_its_original_anew(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.copy.run("ALTER TABLE t RENAME TO kept; INSERT INTO kept VALUES (99, 'mine')")
    pair.deploy("DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (50)", "t")
    assert pair.copy.rows("SELECT v FROM kept WHERE id = 99") == [("mine",)]


@pytest.mark.release
def test_a_new_key_waits_for_a_decision_on_kept_rows_also_if_their_table_is_renamed(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.copy.run("INSERT INTO t VALUES (99); SELECT outbox.accept_differences('t')")
    pair.original.run("ALTER TABLE t RENAME TO u; ALTER TABLE u DROP id, ADD n serial PRIMARY KEY")
    advice = pair.copy.wait_problem("To delete all rows")
    assert len(pair.copy.content("t")) == 21
    pair.copy.run(advice.partition("run: ")[2].partition(";")[0])
    pair.wait_equal("u")


@pytest.mark.release
def test_the_advice_for_a_users_table_runs_although_its_records_have_a_new_schema(make_followed, make_cluster, kafka, unique, closing):
    options = {"schema.registry.url": closing(Registry()).url}
    pair = make_followed(make_cluster(QUICK), kafka, unique, T, ", format => 'avro'", options)
    pair.wait_equal("t")
    pair.copy.run("SELECT outbox.unmirror('t'); INSERT INTO t VALUES (99)")
    pair.deploy("ALTER TABLE t RENAME id TO n")
    pair.copy.run(pair.mirror)
    pair.copy.run(pair.copy.wait_problem("To delete them").partition("run: ")[2])
    pair.wait_equal("t")


@pytest.mark.release
def test_the_advice_for_a_new_key_of_a_large_table_says_what_copies_lose(follow):
    pair = follow("")
    pair.configure(follow_max_size="8kB")
    pair.deploy(T, "t")
    pair.original.run("ALTER TABLE t DROP id, ADD k serial PRIMARY KEY")
    assert "lose the values of columns that were added there" in pair.original.wait_problem("deletes => true")


@pytest.mark.release
def test_a_delete_that_a_new_capture_or_a_heavy_migration_skips_does_not_pass_for_an_accepted_row(follow):
    pair = follow(like_t("t", "u"))
    pair.wait_equal("t", "u")
    for statement in ("INSERT INTO t VALUES (21)", "CALL outbox.repair_mirror('t')", "SELECT outbox.accept_differences('t')"):
        pair.copy.run(statement)
    pair.copy.run("INSERT INTO u VALUES (21); SELECT outbox.accept_differences('u')")
    pair.original.run("SELECT outbox.uncapture('t')")
    pair.copy.wait("SELECT count(*) = 1 FROM outbox.mirrors")
    pair.original.run("SELECT outbox.capture('t'); UPDATE t SET id = 21 WHERE id = 1")
    pair.original.run("ALTER TABLE u ADD w int, ALTER v TYPE int USING 0; UPDATE u SET w = 0; DELETE FROM u WHERE id = 1")
    pair.copy.wait_problem("knows nothing", of="t")
    pair.copy.wait("SELECT count(*) FROM outbox._mirror_findings WHERE mirror = 'public.u' AND cause = 'rows_unknown'")


@pytest.mark.release
def test_a_skipped_delete_does_not_pass_for_an_accepted_row_that_is_gone(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.copy.run("INSERT INTO t VALUES (99); SELECT outbox.accept_differences('t')")
    pair.copy.run("CALL outbox.repair_mirror('t')")
    pair.original.run("ALTER TABLE t ALTER v TYPE int USING v::int")
    pair.copy.wait_problem("not converted")
    pair.copy.run("SELECT outbox.accept_differences('t')")
    assert pair.copy.has_copied(pair.original)
    pair.copy.run("DELETE FROM t WHERE id = 99; SELECT outbox.pause_subscription('public.t')")
    pair.original.run("ALTER TABLE t ALTER v TYPE text; DELETE FROM t WHERE id = 2")
    pair.pass_a_turn()
    pair.copy.run("SELECT outbox.resume_subscription('public.t')")
    pair.copy.wait(lambda: "knows nothing" in str(pair.copy.problems()) or pair.copy.has_copied(pair.original, "2 s"))
    # The mirror may apply the delete before the description makes it skip that record.
    assert "knows nothing" in str(pair.copy.problems()) or not pair.copy.rows("SELECT * FROM t WHERE id = 2")
