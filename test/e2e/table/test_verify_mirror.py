"""outbox.verify_mirror() and outbox.repair_mirror(), for records of any producer."""

import concurrent.futures
import contextlib

import psycopg
import pytest
from harness import seeded, size, wait_until
from harness.background import InBackground
from harness.copied import Copied

from table.test_mirror import MARK, UNCHANGED, copy, envelope, server  # noqa: F401


def verify(copy):  # noqa: F811
    """The number of rows, and the missing, stale and extra keys."""
    ((rows, *counts, missing, stale, extra),) = copy.sql("SELECT * FROM outbox.verify_mirror('t')")
    assert counts == [len(missing), len(stale), len(extra)]
    return rows, sorted(missing), sorted(stale), sorted(extra)


def repair(copy, arguments=""):  # noqa: F811
    """Returns the notices and warnings."""
    said = []
    with copy.cluster.connect(user=copy.name, autocommit=True) as session:
        session.add_notice_handler(lambda notice: said.append(notice.message_primary))
        session.execute(f"CALL outbox.repair_mirror('t'{arguments and ', ' + arguments})")
    return "\n".join(said)


@pytest.fixture
def mirrored(copy):  # noqa: F811
    return copy


def test_only_the_rows_that_differ_are_written_and_columns_of_the_copy_do_not_count(mirrored):
    mirrored.mirror("id int PRIMARY KEY, a text, n numeric(5, 2), tags text[], own timestamptz DEFAULT now()")
    mirrored.send(*({"id": key, "a": "first", "n": 1.5, "tags": ["x"]} for key in range(1, 8)), {"id": 2, "a": "second"}, (b"7", None))
    assert verify(mirrored) == (6, [], [], [])
    mirrored.sql("""UPDATE t SET own = NULL; UPDATE t SET tags = '{y}' WHERE id = 1; UPDATE t SET a = NULL WHERE id = 2;
                    DELETE FROM t WHERE id = 3; INSERT INTO t (id) VALUES (7), (8)""")
    assert verify(mirrored) == (7, ["3"], ["1", "2"], ["7", "8"])
    before = dict(mirrored.rows("id, xmin::text"))
    assert "has found 3 rows to write and 1 to delete" in repair(mirrored)
    assert [key for key, version in mirrored.rows("id, xmin::text") if before.get(key) != version] == [1, 2, 3]
    assert (verify(mirrored), mirrored.shown("problem")) == ((7, [], [], ["8"]), None)
    repair(mirrored, "deletes => true")
    assert verify(mirrored) == (6, [], [], [])


def test_a_difference_that_a_comparison_finds_is_a_problem_until_the_repair(mirrored):
    mirrored.mirror("id int PRIMARY KEY, a text")
    mirrored.send({"id": 1, "a": "first"}, {"id": 2}, (b"2", None))
    for change in ("DELETE FROM t", "UPDATE t SET a = 'changed'", "INSERT INTO t VALUES (2)"):
        mirrored.sql(change)
        verify(mirrored)
        assert "a comparison has found" in mirrored.shown("problem"), change
        repair(mirrored)
        assert (verify(mirrored), mirrored.shown("problem")) == ((1, [], [], []), None), change


def test_a_repaired_row_gets_the_columns_that_only_earlier_records_have(mirrored):
    mirrored.mirror("a int, b text, large text, small int, PRIMARY KEY (a, b)")
    mirrored.send(envelope("c", {"a": 1, "b": "x", "large": "kept", "small": 1}))
    mirrored.send(envelope("u", {"a": 1, "b": "x", "large": UNCHANGED, "small": 2}))
    mirrored.sql("DELETE FROM t")
    assert verify(mirrored) == (0, ["(1, x)"], [], [])
    repair(mirrored)
    assert mirrored.rows() == [(1, "x", "kept", 2)]
    mirrored.sql("UPDATE t SET large = NULL, small = NULL")
    repair(mirrored)
    assert mirrored.rows() == [(1, "x", "kept", 2)]


@pytest.mark.parametrize("kind", ["integer", "numeric"])
def test_the_highest_version_counts_in_any_partition_and_a_newer_row_stays(mirrored, kind):
    mirrored.mirror(f"id int PRIMARY KEY, v {kind}, a text", "version_column => 'v'")
    mirrored.send({"id": 1, "v": 10, "a": "newest"}, {"id": 1, "v": 9, "a": "late"}, {"id": 2, "v": 10, "a": "newest"}, {"id": 3, "v": 1})
    mirrored.send({"id": 2, "v": 9, "a": "late"}, partition=1)
    mirrored.sql("UPDATE t SET v = 5, a = 'newer' WHERE id = 3")
    assert verify(mirrored) == (3, [], [], [])
    mirrored.sql("UPDATE t SET a = 'changed' WHERE id < 3")
    repair(mirrored)
    assert [a for (_, a) in mirrored.rows("id, a")] == ["newest", "newest", "newer"]


def test_between_partitions_the_time_decides_and_a_tie_is_not_guessed(mirrored):
    mirrored.mirror("id int PRIMARY KEY, a text")
    mirrored.send({"id": 1, "a": "later"}, {"id": 2, "a": "one"}, timestamp=2000)
    mirrored.send({"id": 1, "a": "earlier"}, partition=1, timestamp=1000)
    mirrored.send({"id": 2, "a": "other"}, partition=1, timestamp=2000)
    assert "left out 1 keys that have different records of the same time" in repair(mirrored)
    assert mirrored.rows() == [(1, "later"), (2, "other")]
    assert "nothing tells which is the last" in mirrored.shown("problem")
    assert "One of them is" not in mirrored.cluster.log


def test_a_repair_settles_the_dead_records_that_it_replaces_and_shows_no_value_of_the_table(mirrored):
    mirrored.sql("CREATE TABLE closed (id int); INSERT INTO closed VALUES (1), (2), (3)")
    mirrored.sql(f"""CREATE TABLE t (id int PRIMARY KEY, own text DEFAULT '{MARK}');
                     CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$ BEGIN
                       IF NEW.id IN (TABLE closed) THEN RAISE 'closed: %', NEW; END IF; RETURN NEW; END $$;
                     CREATE TRIGGER fire BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION fire()""")
    mirrored.mirror()
    mirrored.send({"id": 1}, {"id": 2}, {"id": 3})
    mirrored.sql("""DELETE FROM closed WHERE id = 1;
                    SELECT outbox.discard_record(record_id, 'unwanted') FROM outbox.dead_records WHERE "offset" = 2""")
    repair(mirrored)
    assert mirrored.rows("id") == [(1,)]
    assert mirrored.sql('SELECT "offset", strpos(reason, %s) FROM outbox.dead_records', [MARK]) == [(1, 0)]
    mirrored.sql("DELETE FROM closed")
    repair(mirrored)
    assert (mirrored.rows("id"), mirrored.dead(), mirrored.shown("problem")) == ([(1,), (2,), (3,)], [], None)


def test_a_dead_delete_beside_a_row_of_the_copys_own_stays_one_dead_record_until_it_is_written(mirrored):
    mirrored.sql("""CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (9);
                    CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE check_violation; END $$;
                    CREATE TRIGGER fire BEFORE DELETE ON t FOR EACH ROW EXECUTE FUNCTION fire()""")
    mirrored.mirror()
    mirrored.send({"id": 1})
    mirrored.send(envelope("d", {"id": 1}))
    repair(mirrored)
    assert (mirrored.rows(), len(mirrored.dead())) == ([(1,), (9,)], 1)
    mirrored.sql("CREATE OR REPLACE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN DELETE FROM absent; END $$")
    with pytest.raises(psycopg.errors.UndefinedTable):
        repair(mirrored)
    mirrored.send({"id": 2})  # The failed repair does not hold the mirror up.
    mirrored.sql("CREATE OR REPLACE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN OLD; END $$")
    repair(mirrored)
    assert (mirrored.rows(), mirrored.dead(), mirrored.shown("problem")) == ([(2,), (9,)], [], None)


def test_a_dead_record_whose_key_was_refused_is_not_written_over_a_later_one(mirrored):
    mirrored.mirror("id numeric(4, 1) PRIMARY KEY, a text")
    mirrored.send({"id": "1.250", "a": "old"})
    mirrored.sql(f"SELECT outbox.pause_subscription('{mirrored.name}.t'); ALTER TABLE t ALTER id TYPE numeric(4, 3)")
    mirrored.produce({"id": "1.250", "a": "new"})
    mirrored.sql(f"SELECT outbox.resume_subscription('{mirrored.name}.t')")
    mirrored.send()
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="might overwrite a newer row"):
        mirrored.resend()
    repair(mirrored)
    assert (mirrored.rows("a"), mirrored.dead()) == ([("new",)], [])


@pytest.mark.release
def test_a_late_column_is_filled_from_an_earlier_record_and_a_truncate_of_debezium_is_not_undone(mirrored):
    mirrored.mirror("id int PRIMARY KEY")
    mirrored.send(envelope("c", {"id": 1}), envelope("c", {"id": 2}), timestamp=1000)
    mirrored.send(envelope("t", None), timestamp=1000)
    mirrored.send(envelope("c", {"id": 3, "large": "kept"}), envelope("u", {"id": 3, "large": UNCHANGED}), timestamp=1000)
    mirrored.sql("DELETE FROM t WHERE id = 1; ALTER TABLE t ADD large text")
    repair(mirrored)
    assert "deletes => true" in mirrored.shown("problem")
    repair(mirrored, "deletes => true")
    assert (mirrored.rows(), mirrored.shown("problem")) == ([(3, "kept")], None)


def test_a_conflict_of_a_deferred_constraint_stays_a_dead_record(mirrored):
    mirrored.mirror("id int PRIMARY KEY, email text UNIQUE DEFERRABLE INITIALLY DEFERRED")
    mirrored.send({"id": 1, "email": "a"}, {"id": 2, "email": "a"})
    repair(mirrored)
    assert (len(mirrored.rows()), len(mirrored.dead())) == (1, 1)


def test_rows_that_have_swapped_a_unique_value_are_repaired(mirrored):
    mirrored.mirror("id int PRIMARY KEY, email text UNIQUE")
    mirrored.send({"id": 1, "email": "a"}, {"id": 2, "email": "b"})
    mirrored.sql("DELETE FROM t; INSERT INTO t VALUES (1, 'b'), (2, 'a')")
    repair(mirrored)
    assert (mirrored.rows(), mirrored.dead()) == ([(1, "a"), (2, "b")], [])


def test_deletes_are_refused_where_the_topic_may_lack_rows(mirrored):
    mirrored.mirror("id int PRIMARY KEY")
    mirrored.sql("INSERT INTO t VALUES (1)")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="It has no records"):
        repair(mirrored, "deletes => true")
    mirrored.sql(f"SELECT outbox.pause_subscription('{mirrored.name}.t')")
    mirrored.produce(({"nr": 1}, {"nr": 1}))
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="keys cannot be read yet"):
        repair(mirrored, "deletes => true")
    mirrored.sql(f"SELECT outbox.resume_subscription('{mirrored.name}.t')")
    mirrored.send()
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="key does not fit the table"):
        repair(mirrored, "deletes => true")
    assert mirrored.rows() == [(1,)]


def test_only_who_may_mirror_a_table_compares_it_and_not_one_that_only_appends(mirrored):
    mirrored.mirror("id int")
    stranger = f"{mirrored.name}_2"
    mirrored.cluster.sql(f"CREATE ROLE {stranger} LOGIN; SELECT outbox.grant_operator('{stranger}')")
    mirrored.sql(f"GRANT ALL ON SCHEMA {mirrored.name} TO {stranger}")
    for call in ("SELECT outbox.verify_mirror('{}')", "CALL outbox.repair_mirror('{}')"):
        with pytest.raises(psycopg.errors.InsufficientPrivilege, match="must be owner"):
            mirrored.cluster.sql(call.format(f"{mirrored.name}.t"), user=stranger)
        with pytest.raises(psycopg.errors.FeatureNotSupported, match="only appends rows"):
            mirrored.sql(call.format("t"))
        with pytest.raises(psycopg.errors.UndefinedObject, match="is not mirrored"):
            mirrored.sql(call.format("pg_class"))


@pytest.mark.release
def test_a_repair_holds_only_its_own_mirror_and_a_cancel_lets_that_go_on(mirrored):
    mirrored.mirror("id int PRIMARY KEY, a text")
    mirrored.sql(f"CREATE TABLE other (LIKE t INCLUDING ALL); SELECT outbox.mirror('other', '{mirrored.topic}')")
    mirrored.send({"id": 1, "a": "right"})
    mirrored.sql("UPDATE t SET a = 'wrong'")
    with (
        concurrent.futures.ThreadPoolExecutor() as threads,
        mirrored.cluster.connect(user=mirrored.name) as holder,
        mirrored.cluster.connect(user=mirrored.name, autocommit=True) as session,
    ):
        holder.execute("SELECT FROM t FOR UPDATE")
        call = threads.submit(session.execute, "CALL outbox.repair_mirror('t')")
        try:
            wait_until(lambda: mirrored.cluster.sql("TABLE outbox._held_subscriptions"))
            mirrored.produce({"id": 2})
            wait_until(lambda: len(mirrored.sql("TABLE other")) == 2)
            mirrored.wait("reason = 'it waits for the end of outbox.repair_mirror()'")
            assert mirrored.rows() == [(1, "wrong")]
        finally:
            wait_until(lambda: call.done() or session.cancel())
        assert isinstance(call.exception(), psycopg.errors.QueryCanceled)
        mirrored.send()
    assert mirrored.rows() == [(1, "wrong"), (2, None)]


@pytest.mark.basic
@pytest.mark.smoke
@pytest.mark.memcheck
def test_each_step_of_a_message_in_a_mirror_up_to_its_repair(cluster, kafka, unique):
    """Small, since make memcheck runs it under valgrind."""
    columns = "id int, k text, doc jsonb, v real, PRIMARY KEY (id, k)"
    with Copied(cluster, "postgres", kafka, kafka.create_topic(unique, 1), columns) as pair:
        pair.write("INSERT INTO t SELECT generate_series(1, 3), 'k', 'null', 0.123456789; DELETE FROM t WHERE id = 3")
        pair.run("UPDATE copy SET doc = NULL; DELETE FROM copy WHERE id = 2; INSERT INTO copy VALUES (3, 'k'), (4, 'k')")
        pair.write("INSERT INTO t SELECT generate_series(1, 10), 'enough rows for a batch'")
        assert pair.verify_copy() == (13, 1, 1, 2)
        pair.run("CALL outbox.repair_mirror('copy', deletes => true)")
        assert pair.odd_rows() == []


@pytest.mark.release
def test_changes_by_hand_are_found_exactly_and_repaired_while_four_sessions_write(shared_cluster, database, kafka, unique, closing):
    rows = size(400, 50_000)
    pair = closing(Copied(shared_cluster, database, kafka, kafka.create_topic(unique, 3), "id int PRIMARY KEY, n int"))
    pair.write(f"INSERT INTO t SELECT generate_series(1, {rows}), 0")

    def writer(number):
        chance = seeded(f"writer {number}")
        statements = ["INSERT INTO t VALUES (%s, 0) ON CONFLICT (id) DO UPDATE SET n = t.n + 1"] * 3 + ["DELETE FROM t WHERE id = %s"]
        return InBackground(shared_cluster, lambda c: c.execute(chance.choice(statements), [chance.randint(1, 100)]), 0.002, database)

    with contextlib.ExitStack() as stack:
        writers = [stack.enter_context(writer(number)) for number in range(4)]
        wait_until(lambda: all(one.turns > 20 for one in writers))
        for _ in range(size(2, 20)):
            assert pair.verify_copy()[1:] == (0, 0, 0)
            pair.run("UPDATE copy SET n = -1 WHERE id IN (201, 202)")
            pair.run(f"DELETE FROM copy WHERE id = 203; INSERT INTO copy VALUES ({rows + 1})")
            assert pair.verify_copy()[1:] == (1, 2, 1)
            for key in range(1, 100, 3):
                pair.run(f"UPDATE copy SET n = -1 WHERE id = {key}")
                pair.run(f"DELETE FROM copy WHERE id = {key + 1}")
            pair.run("CALL outbox.repair_mirror('copy', deletes => true)")
            pair.catch_up()
    pair.catch_up()
    assert (pair.odd_rows(), pair.problem_of_copy) == ([], None)
