"""What the owner of a captured table has written runs as that role, whoever captures, alters or backfills the table."""

import re

import psycopg
import pytest
from harness.source import TableSource

from operate.test_rights_of_callers_code import trap
from table.databases import listening, warm_on_both_kinds

# A literal of the array is checked when it is parsed, and the function in the index is run when a query is planned.
OWNERS_TABLE = f"""
{trap("domain_check", "", "boolean", "true")};
{trap("predicate", "", "boolean", "true")} IMMUTABLE;
CREATE DOMAIN evil.checked AS integer CHECK (evil.domain_check());
CREATE TABLE t (id integer PRIMARY KEY, v integer, note text);
CREATE INDEX ON t (id) WHERE evil.predicate();
INSERT INTO t VALUES (1, 1);
SELECT outbox.capture('t', condition => $$v = ANY ('{{1}}'::evil.checked[])$$);
"""


def as_new_owner(role):
    return f"""CREATE ROLE {role}; CREATE SCHEMA evil AUTHORIZATION {role}; GRANT CREATE ON SCHEMA public TO {role};
               SELECT outbox.grant_producer('{role}'); SET ROLE {role}; {OWNERS_TABLE} RESET ROLE"""


@pytest.fixture(params=["extension", "source"])
def superuser(request, unique):
    """A session in a database whose table `t` belongs to the role `unique`."""
    if request.param == "source":
        cluster = request.getfixturevalue("cluster_of_sources")
        dbname = TableSource(cluster, unique).dbname
        request.addfinalizer(lambda: cluster.dropdb(dbname))
    else:
        cluster, dbname = request.getfixturevalue("shared_cluster"), request.getfixturevalue("database")
    cluster.sql(as_new_owner(unique), dbname=dbname)
    with cluster.connect(dbname, autocommit=True) as session:
        yield session


def roles_in_traps(session, statement):
    with listening(session, lambda notice: notice.message_primary.split()) as said:
        session.execute(statement)
    return {words[-1] for words in said if words[0] == "trap"}


@pytest.mark.versions
def test_a_condition_is_parsed_as_the_owner_of_its_table(superuser, unique):
    statements = [
        "ALTER TABLE t ENABLE TRIGGER USER; SELECT outbox.capture('t')",
        "SELECT outbox.capture_schema('public', exclude => '{t.note}')",
        "SELECT outbox.capture('t', condition => (SELECT condition FROM outbox.captures))",
        "DROP TRIGGER IF EXISTS outbox_capture_condition ON t; SELECT outbox.capture('t')",
        "CALL outbox.backfill('t')",
        "SELECT outbox.capture('t', 'other')",
        "DROP INDEX t_id_idx; ALTER TABLE t ALTER v TYPE bigint",
        "SELECT outbox.uncapture('t')",
    ]
    found = {statement: roles_in_traps(superuser, statement) for statement in statements}
    assert set().union(*found.values()) == {unique}, found


@warm_on_both_kinds
def test_the_check_of_a_literal_keeps_neither_a_role_nor_a_setting(warm, unique):
    warm.execute(as_new_owner(unique))
    check = """CREATE OR REPLACE FUNCTION evil.domain_check() RETURNS boolean LANGUAGE plpgsql
               AS $$BEGIN RETURN set_config({}, false) IS NOT NULL; END$$"""
    again = "SELECT outbox.capture('t', condition => (SELECT condition FROM outbox.captures))"
    warm.execute(check.format("'application_name', 'changed'") + ";" + again)
    assert warm.execute("SHOW application_name").fetchone() != ("changed",)
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        warm.execute(check.format("'role', 'none'") + ";" + again)


@warm_on_both_kinds
def test_a_condition_is_found_by_the_search_path_of_the_caller(warm, unique):
    warm.execute(as_new_owner(unique))
    warm.execute(f"""
        CREATE SCHEMA postgres; GRANT USAGE ON SCHEMA postgres TO {unique};
        CREATE FUNCTION is_small(n integer) RETURNS boolean IMMUTABLE RETURN n < 9;
        CREATE TABLE public.whole (id integer PRIMARY KEY) PARTITION BY LIST (id); ALTER TABLE whole OWNER TO {unique};
        CREATE TABLE of_another_owner PARTITION OF whole DEFAULT;
        SELECT outbox.capture('whole', condition => 'is_small(id + 1)')""")
    assert warm.execute("SELECT count(*) FROM outbox.captures WHERE condition ~ 'is_small'").fetchone() == (1,)


@pytest.mark.release
def test_a_following_superuser_runs_no_code_of_an_owner(follow):
    pair = follow(as_new_owner("shop"))
    pair.original.wait("SELECT count(*) FROM outbox._originals WHERE description -> 'complete' = 'true'")
    pair.original.run("SET ROLE shop; ALTER TABLE t ENABLE TRIGGER USER")
    pair.original.wait(lambda: not pair.original.problems())
    assert set(re.findall(r"trap \w+ ran as (\w+)", pair.cluster.log)) == {"shop"}
