"""A captured table becomes a partition of another one, or loses a column."""

import json

import psycopg
import pytest
from harness.followed import T
from harness.followed_at_source import also_at_a_source

from table.databases import listening

WHOLE = "CREATE TABLE whole (id int PRIMARY KEY, v text) PARTITION BY RANGE (id)"
ATTACH = "ALTER TABLE whole ATTACH PARTITION t DEFAULT"
TOPICS = "SELECT topic FROM outbox.captures ORDER BY topic"


@pytest.fixture
def session(warm):
    warm.execute(f"{T}; {WHOLE}")
    return warm


def notices_of(session, statement):
    with listening(session, lambda notice: f"{notice.message_primary}. {notice.message_hint}") as said:
        session.execute(statement)
    return "\n".join(said)


@pytest.mark.versions
@pytest.mark.basic
def test_an_attached_table_is_published_through_its_parent(session):
    session.execute("SELECT outbox.capture('t'), outbox.capture('whole')")
    nested = "CREATE TABLE part (LIKE t) PARTITION BY RANGE (id);" + ATTACH.replace("whole", "part") + ";" + ATTACH.replace(" t ", " part ")
    for attach in (ATTACH, nested):
        with session.transaction(force_rollback=True):
            assert "table public.t is now published through its parent" in notices_of(session, attach)
            session.execute("INSERT INTO t VALUES (21)")
            assert session.execute("SELECT topic FROM outbox.messages").fetchall() == [("public.whole",)]
            [(problem,)] = session.execute("SELECT problem FROM outbox.captures")
            assert "attached with its rows" in problem
    session.execute(f"{ATTACH}; ALTER TABLE whole DETACH PARTITION t")
    assert session.execute(TOPICS).fetchall() == [("public.whole",)]
    assert "outbox.repair(" in notices_of(session, "SELECT outbox.capture('t')")


def test_a_table_is_attached_only_to_a_parent_that_withholds_as_much(session):
    for withholding in ("exclude => '{v}'", "columns => '{id}'", "condition => 'id < 9'"):
        with session.transaction(force_rollback=True):
            session.execute(f"SELECT outbox.capture('t', {withholding}), outbox.capture('whole')")
            with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState) as refusal, session.transaction():
                session.execute(ATTACH)
            for remedy in (refusal.value.diag.message_hint.split("run: ")[1], f"SELECT outbox.capture('whole', {withholding})"):
                with session.transaction(force_rollback=True):
                    session.execute(f"{remedy}; {ATTACH}")
                    assert session.execute(TOPICS).fetchall() == [("public.whole",)]


def test_the_capture_of_a_parent_in_a_followed_schema_ends_that_of_its_partition(session):
    session.execute("DROP TABLE whole; SELECT outbox.capture_schema('public', exclude => '{t.v}', follow => true)")
    session.execute(f"{WHOLE}; {ATTACH}")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState), session.transaction():
        session.execute("SELECT outbox.capture('t', condition => 'id < 9'); SELECT outbox.capture('whole')")
    session.execute("SELECT outbox.capture('whole')")
    assert session.execute("SELECT topic, exclude FROM outbox.captures").fetchall() == [("public.whole", ["v"])]


def test_the_drop_of_a_published_column_names_the_backfill_that_removes_its_values(session):
    session.execute("ALTER TABLE t ADD secret text; SELECT outbox.capture('t', exclude => '{secret}'), outbox.capture('whole')")
    assert notices_of(session, "ALTER TABLE t DROP secret; ALTER TABLE whole DROP v") == ""
    said = notices_of(session, "ALTER TABLE t DROP v")
    assert "dropped column v" in said and said.endswith("CALL outbox.backfill('public.t');")
    assert session.execute("SELECT count(problem) FROM outbox.captures").fetchone() == (0,)


@pytest.mark.release
@also_at_a_source()
@pytest.mark.parametrize("deploys", [1, 2])
def test_a_copy_follows_a_table_into_its_parent_and_a_backfill_removes_a_dropped_column(follow, deploys):
    pair = follow()
    pair.wait_equal("t")
    rows = pair.copy.content("t")
    if deploys == 1:
        pair.deploy(f"{WHOLE}; {ATTACH}", "whole")
    else:
        pair.deploy(WHOLE, "whole")
        pair.deploy(f"SELECT outbox.uncapture('t') WHERE {pair.is_source}; {ATTACH}", "whole")
    pair.deploy("DELETE FROM t WHERE id = 1; ALTER TABLE whole DROP v", "whole")
    assert pair.copy.rows("SELECT target::text FROM outbox.mirrors") == [("whole",)]
    assert pair.copy.content("t") == rows

    pair.deploy("CALL outbox.backfill('public.whole')", "whole")
    pair.deploy("INSERT INTO t VALUES (1)", "whole")

    def fields():
        return {field for value in {its.key: its.value for its in pair.records("whole")}.values() for field in json.loads(value)}

    pair.original.wait(lambda: fields() == {"id"})
    assert pair.original.left_out() == {}


@pytest.mark.release
def test_a_copy_follows_a_parent_that_takes_the_name_of_its_partition(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.deploy(f"{WHOLE}; {ATTACH}; ALTER TABLE t RENAME TO old; ALTER TABLE whole RENAME TO t; DELETE FROM t WHERE id = 1", "t")
    pair.deploy("INSERT INTO t VALUES (21)", "t")


def test_the_warning_of_a_taken_name_says_what_each_answer_does_to_a_followed_schema(session):
    session.execute("SELECT outbox.capture_schema('public', follow => true)")
    said = notices_of(session, "ALTER TABLE t RENAME TO u; CREATE TABLE t (id int PRIMARY KEY)")
    assert "to a topic of its own" in said and "copies then delete" in said and "accept_differences('public.u')" in said


@pytest.mark.parametrize(("side", "argument"), [("capture", "exclude_future"), ("mirror", "exclude")])
def test_a_schema_that_is_ended_gets_its_list_back_with_the_next_call(session, side, argument):
    session.execute(f"SELECT outbox.{side}_schema('public', follow => true, {argument} => '{{cards}}')")
    session.execute(f"SELECT outbox.un{side}_schema('public'); SELECT outbox.{side}_schema('public', follow => true)")
    assert session.execute(f"SELECT {argument} FROM outbox.followed_schemas").fetchall() == [(["cards"],)]
