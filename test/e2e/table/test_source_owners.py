"""What the trigger function of a captured table at a source needs: an owner who is a producer, and its schema."""

import pytest
from harness.source import TableSource
from psycopg import errors

PROBLEM = "SELECT problem FROM outbox.captures"


@pytest.fixture
def source(cluster_of_sources, unique):
    yield TableSource(cluster_of_sources, unique)
    cluster_of_sources.dropdb(unique)


def test_an_owner_who_may_write_all_data_is_no_producer_by_that(source, unique):
    source.sql(f"CREATE ROLE {unique} IN ROLE pg_write_all_data ROLE owner; GRANT CREATE ON SCHEMA public TO {unique}", user="postgres")
    source.sql(f"CREATE TABLE t (id integer PRIMARY KEY); ALTER TABLE t OWNER TO {unique}")
    with pytest.raises(errors.InsufficientPrivilege, match="is not a producer"):
        source.sql("SELECT outbox.capture('t')")

    # The trigger function can get such an owner later.
    source.sql("ALTER TABLE t OWNER TO owner; SELECT outbox.capture('t')")
    function = source.value("SELECT tgfoid::regprocedure::text FROM pg_trigger WHERE tgname = 'outbox_capture'")
    source.sql(f"ALTER TABLE t OWNER TO {unique}; ALTER FUNCTION {function} OWNER TO {unique}")
    source.sql("INSERT INTO t VALUES (1)")
    assert "its owner is not a producer" in source.value(PROBLEM)
    source.sql(f"SELECT outbox.grant_producer('{unique}'); INSERT INTO t VALUES (2)")
    assert source.sql("SELECT key FROM outbox.messages") == [("2",)]
    assert "repair_source_table" in source.value(PROBLEM)


@pytest.mark.release
def test_a_schema_can_be_dropped_after_its_captured_tables_have_left_as_the_manual_says(source):
    source.sql("CREATE SCHEMA old; CREATE TABLE old.moved (id integer PRIMARY KEY); CREATE TABLE old.dropped (id integer PRIMARY KEY)")
    source.sql("SELECT outbox.capture('old.moved'), outbox.capture('old.dropped')")
    source.sql("ALTER TABLE old.moved SET SCHEMA public; DROP TABLE old.dropped")
    with source.connect("owner") as session:
        session.execute("DROP SCHEMA old CASCADE")
        assert "trigger" in session.execute(PROBLEM).fetchone()[0]
        session.rollback()

    source.sql("SELECT outbox.capture('moved')")
    with pytest.raises(errors.DependentObjectsStillExist) as refusal:
        source.sql("DROP SCHEMA old")
    (left,) = refusal.value.diag.message_detail.splitlines()
    source.sql(f"DROP FUNCTION {left.split()[1]}; DROP SCHEMA old; INSERT INTO moved VALUES (1)")
    assert source.sql("SELECT topic FROM outbox.messages") == [("old.moved",)]
    assert source.sql(PROBLEM) == [(None,)]
