"""The work for one schema does not depend on the others. Each test stays in one transaction, so that no follower sees it."""

import psycopg
import pytest
from harness.source import TableSource

# Each side reads the definition of a capture through one of these.
READINGS = "SELECT sum(calls) FROM pg_stat_xact_user_functions WHERE funcname IN ('_trigger_arguments', '_follow')"


@pytest.fixture
def session(request, unique):
    is_source = getattr(request, "param", None) == "source"
    cluster = request.getfixturevalue("cluster_of_sources" if is_source else "shared_cluster")
    dbname = TableSource(cluster, unique).dbname if is_source else cluster.createdb_with_extension(unique)
    with cluster.connect(dbname) as session:
        yield session
        session.rollback()
    cluster.dropdb(dbname)


def value(session, query, *values):
    return session.execute(query, values).fetchone()[0]


def follow(session, schema, tables):
    session.execute(f"CREATE SCHEMA {schema}")
    for number in range(tables):
        session.execute(f"CREATE TABLE {schema}.t{number} (id int PRIMARY KEY)")
    session.execute(f"SELECT outbox.capture_schema('{schema}', follow => true)")
    session.execute("UPDATE outbox._followed_schema SET holder = outbox.origin()")


@pytest.mark.parametrize("session", ["extension", pytest.param("source", marks=pytest.mark.release)], indirect=True)
def test_a_migration_has_only_its_own_schema_planned_and_no_other_capture_read(session):
    def readings_for_a_plan():
        before = value(session, READINGS)
        session.execute("SELECT outbox._plan_tasks('{a._tables}')")
        return value(session, READINGS) - before

    # Tables of a few rows would be scanned whole.
    session.execute("SET track_functions = 'all'; SET enable_seqscan = off; SET jit = off")
    follow(session, "a", 2)
    alone = readings_for_a_plan()
    follow(session, "b", 10)
    assert 0 < readings_for_a_plan() <= alone
    assert value(session, "SELECT array_agg(name ORDER BY name) FROM outbox._follow_task") == ["a.t0", "a.t1"]

    catalogs = value(session, "SELECT outbox._catalog_signatures()::text")
    earlier = value(session, "SELECT news FROM outbox._signatures(%s)", catalogs)
    session.execute("ALTER TABLE b.t3 ADD c int")
    news = value(session, "SELECT news FROM outbox._signatures(outbox._catalog_signatures(%s, ARRAY['b.t3'::regclass::oid]))", catalogs)
    assert value(session, "SELECT outbox._schemas_with_news(%s, %s)", earlier, news) == ["b._tables"]


def test_too_many_schemas_or_tables_are_refused(session):
    session.execute("""
        INSERT INTO outbox._followed_schema (topic, schema, is_copy, topic_prefix, role)
        SELECT n, n::text, true, '', current_user FROM generate_series(1, 499) AS n;
        INSERT INTO outbox._followed_table (followed, topic, is_copy, relation) SELECT 1, n, true, n FROM generate_series(1, 4999) AS n""")
    with pytest.raises(psycopg.errors.ProgramLimitExceeded, match="too many followed tables"), session.transaction():
        follow(session, "a", 2)
    follow(session, "a", 1)
    with pytest.raises(psycopg.errors.ProgramLimitExceeded, match="too many followed schemas"):
        follow(session, "b", 0)
