"""A source writes under a snapshot that is older than a migration or another change, and publishes no secret and no deleted row."""

import pytest

from table.databases import databases, schema  # noqa: F401 (fixtures)

# ruff: noqa: F811 (the imported fixtures are arguments)

pytestmark = pytest.mark.parametrize("schema", ["source"], indirect=True)
WITH_SECRET = "CREATE TABLE t (id integer PRIMARY KEY, hash text); SELECT outbox.capture('t', exclude => '{hash}')"
BEGIN = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT"


@pytest.mark.release
def test_an_old_snapshot_leaves_out_the_columns_that_it_cannot_judge(schema):
    schema.other.execute(WITH_SECRET)
    schema.run(BEGIN)
    schema.other.execute("ALTER TABLE t ADD search text GENERATED ALWAYS AS (hash || '!') STORED, ADD v text")
    schema.run("INSERT INTO t (id, hash, v) VALUES (1, 'SECRET', 'a'); COMMIT")
    assert schema.messages() == ['{"id":1}']
    assert "may lack a new column. Run: CALL outbox.backfill" in schema.problem("t")


def test_what_an_old_snapshot_has_left_out_is_sent_in_the_next_transaction(schema):
    schema.run(WITH_SECRET)
    schema.run(BEGIN)
    schema.other.execute("ALTER TABLE t ADD w text, ADD x text; ALTER TABLE t RENAME id TO n")
    schema.run("INSERT INTO t (n, w) VALUES (1, 'a'); COMMIT")
    schema.run("INSERT INTO t (n, w) VALUES (2, 'b')")
    assert schema.messages() == ['{"n":1}', '{"n":2,"w":"b","x":null}']


def test_an_old_snapshot_does_not_hide_the_rename_of_a_generated_secret(schema):
    schema.run(WITH_SECRET)
    schema.run("ALTER TABLE t ADD g text GENERATED ALWAYS AS (hash) STORED")
    schema.run(BEGIN)
    schema.other.execute("SELECT outbox._look_at('t'); ALTER TABLE t RENAME g TO h")
    schema.run("INSERT INTO t VALUES (1, 'SECRET'); COMMIT")
    schema.run("INSERT INTO t VALUES (2, 'SECRET')")
    assert schema.messages() == ['{"id":1}', '{"id":2}']


def test_an_old_snapshot_does_not_hide_a_swap_of_columns(schema):
    schema.other.execute("CREATE TABLE t (id integer PRIMARY KEY, v text, hash text); SELECT outbox.capture('t', exclude => '{hash}')")
    schema.run("INSERT INTO t VALUES (1, 'a', 'SECRET')")
    schema.run(BEGIN)
    schema.other.execute("ALTER TABLE t RENAME v TO w; ALTER TABLE t RENAME hash TO v")
    schema.run("INSERT INTO t VALUES (2, 'b', 'SECRET'); COMMIT")
    assert schema.messages() == ['{"id":1,"v":"a"}', '{"id":2,"w":"b"}']


def test_an_old_snapshot_does_not_bring_back_a_deleted_row(schema):
    schema.other.execute("CREATE TABLE t (id integer PRIMARY KEY, n integer); INSERT INTO t VALUES (1, 0); SELECT outbox.capture('t')")
    schema.run(BEGIN)
    schema.other.execute("DELETE FROM t")
    schema.run("INSERT INTO t VALUES (1, 7); DELETE FROM t WHERE n = 7; COMMIT")
    ops = schema.run(f"SELECT headers ->> 'op' FROM outbox._outgoing WHERE topic = '{schema.name}.t' ORDER BY id")
    assert [op for (op,) in ops] == ["delete", "insert", "delete"]
