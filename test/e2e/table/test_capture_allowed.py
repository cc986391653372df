"""What a call has allowed stays allowed, also in dumps and updates. test/pgtap/capture_allowed.sql has each statement."""

import psycopg
import pytest
from harness import released

from table import test_capture_secrets as secrets
from table.databases import Database
from upgrade.updating import wait_updated, with_present_library

either = secrets.either
ALLOW = """CREATE TABLE t (id integer PRIMARY KEY, token text, pin text);
           SELECT outbox.capture_schema('public', exclude_future => '{*.*token*, *.pin}', follow => true);
           SELECT outbox.capture('t', exclude => '{}'); SELECT outbox.capture('t', exclude => '{pin}')"""


def assert_stays_allowed(database):
    database.run("ALTER TABLE t RENAME TO u; ALTER TABLE u ADD api_token text")
    assert database.sent("u") == ',"token":null}'
    database.run("SELECT outbox.capture_schema('public')")
    assert database.sent("u") == ',"token":null}'


@pytest.mark.parametrize("warm", ["source"], indirect=True)
@pytest.mark.release
def test_swapped_schemas_keep_their_lists_at_a_source_and_only_an_owner_passes_them_on(warm, unique):
    database = Database(warm)
    for schema, included in ("live", "a"), ("staging", "b"):
        database.run(f"CREATE SCHEMA {schema} CREATE TABLE a (a integer PRIMARY KEY) CREATE TABLE b (b integer PRIMARY KEY)")
        database.run(f"SELECT outbox.capture_schema('{schema}', include => '{{{included}}}')")
    database.run("ALTER SCHEMA live RENAME TO old; ALTER SCHEMA staging RENAME TO live")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match=r"capture_schema\('old'\)"), warm.transaction():
        database.run("SELECT outbox.capture_schema('live')")
    database.run(f"CREATE ROLE {unique}_other; SELECT outbox.grant_producer('{unique}_other')")
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match="what is followed"), warm.transaction():
        database.run(f"SET LOCAL ROLE {unique}_other; SELECT outbox._notice_new_name('old'::regnamespace)")
    database.run("SELECT outbox.capture_schema('old'); SELECT outbox.capture_schema('live'); SELECT outbox.capture_schema('old')")
    assert sorted(database.run("SELECT source::text FROM outbox.captures")) == [("live.b",), ("old.a",)]


@pytest.mark.release
def test_a_dump_carries_what_was_allowed(either, closing):
    cluster, dbname = either
    closing(Database.connect(cluster, dbname)).run(ALLOW)
    name = cluster.createdb(f"{dbname}_copy")
    cluster.restore(cluster.dump(dbname=dbname), name)
    with Database.connect(cluster, name) as copy:
        assert_stays_allowed(copy)
    cluster.dropdb(name)


@pytest.mark.release
@pytest.mark.timeout(1800)  # the release may have to be compiled
def test_a_key_that_was_allowed_under_0_6_fails_no_migration_after_the_update(make_cluster, closing):
    cluster = make_cluster(pg_config=closing(released.installed("0.6")))
    database = closing(Database.connect(cluster, "postgres"))
    database.run("CREATE EXTENSION outbox")
    database.run("SELECT outbox.capture_schema('public', exclude_future => '{*.*token*}', follow => true)")
    database.run("CREATE TABLE sessions (token integer PRIMARY KEY); SELECT outbox.capture('sessions', exclude => '{}')")
    with_present_library(cluster)
    wait_updated("0.6", cluster)
    database = closing(Database.connect(cluster, "postgres"))
    database.run("CREATE TABLE IF NOT EXISTS sessions (); ALTER TABLE sessions RENAME TO logins")
