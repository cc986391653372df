"""A function that got other arguments keeps its rights: through an update, and in the GRANTs of a dump."""

import pytest
from harness import Cluster, released, wait_until
from harness.source import WITHOUT_LIBRARY, Source, TableSource, released_script, source_script
from psycopg import errors

OVERLOADED = "SELECT proname FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace GROUP BY 1 HAVING count(*) > 1"
CALLABLE = """
SELECT proname FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace AND proname !~ '^_'
GROUP BY 1 HAVING every(has_function_privilege(%s, oid, 'EXECUTE'))"""
OLD_SET_TOPIC = "outbox.set_topic(text, integer, interval, interval, text, boolean, integer, name, text, text)"
BY_HAND = """
GRANT EXECUTE ON FUNCTION outbox.cancel(uuid) TO {role} WITH GRANT OPTION;
GRANT EXECUTE ON FUNCTION outbox.subscribe_inbox TO {role};
GRANT EXECUTE ON FUNCTION outbox.capture_schema(regnamespace, text[], text, text, boolean) TO {role}"""


def callable_by(query, role):
    return {name for (name,) in query(CALLABLE, [role])}


@pytest.fixture(scope="module")
def server(extensions):
    """It has the script of 1.0 too, and updates only when it is told to."""
    pg_config, folder = extensions
    released.add_script(folder, "1.0")
    with Cluster({"outbox.auto_update": "off"}, pg_config=pg_config) as cluster:
        cluster.psql("CREATE ROLE owner SUPERUSER LOGIN; CREATE ROLE app LOGIN; CREATE ROLE ops LOGIN; CREATE ROLE odd LOGIN")
        yield cluster


@pytest.fixture
def old(server, unique):
    """Runs a statement in a new database of 1.0."""
    server.sql("CREATE EXTENSION outbox VERSION '1.0'", dbname=server.createdb(unique), user="owner")
    yield lambda query, params=None, **more: server.sql(query, params, dbname=unique, **more)
    server.dropdb(unique)


def update(query):
    def attempt():
        try:
            query("ALTER EXTENSION outbox UPDATE")
        except errors.LockNotAvailable:
            return False
        return True

    wait_until(attempt, 120, "the extension is updated")


@pytest.mark.basic
def test_a_function_has_further_signatures_only_for_arguments_of_other_types(shared_cluster, database, cluster_of_sources, unique):
    in_both = {("enqueue",), ("consume_once",), ("capture_schema",)}
    assert set(shared_cluster.sql(OVERLOADED, dbname=database)) == in_both | {("mirror_schema",), ("replay",)}
    assert set(TableSource(cluster_of_sources, unique).sql(OVERLOADED)) == in_both
    cluster_of_sources.dropdb(unique)


def test_calls_that_fitted_several_signatures_or_none_work(shared_cluster, database):
    shared_cluster.psql(
        """CREATE TABLE t (id integer PRIMARY KEY, s text); CREATE SCHEMA copy;
           SELECT outbox.capture('t', NULL, NULL, NULL, NULL, NULL, '{s}');
           GRANT EXECUTE ON FUNCTION outbox.set_topic TO pg_monitor;
           SELECT outbox.capture_schema('public'::regnamespace, follow => false), outbox.capture_schema(current_schema());
           SELECT outbox.mirror_schema('copy'::regnamespace, include => '{*}'), outbox.mirror_schema('copy'::name)""",
        database,
    )
    assert shared_cluster.sql("SELECT exclude FROM outbox.captures", dbname=database) == [(["s"],)]


@pytest.mark.release
def test_an_update_passes_rights_on_and_brings_back_none_that_was_revoked(server, old, unique):
    old("SELECT outbox.grant_producer('app'), outbox.grant_subscriber('app'), outbox.grant_operator('ops')")
    old(BY_HAND.format(role="odd"))
    old("REVOKE EXECUTE ON FUNCTION outbox.adopt(), outbox.set_subscription, outbox.replay(uuid) FROM ops")
    before = {role: callable_by(old, role) for role in ("app", "ops")}
    update(old)
    assert callable_by(old, "odd") == {"cancel", "subscribe_inbox", "capture_schema"}
    assert callable_by(old, "public") == set(), "1.0 let everybody call four signatures"
    for role, names in before.items():
        assert names <= callable_by(old, role)
    assert not {"adopt", "set_subscription", "replay"} & callable_by(old, "ops")
    assert old("SELECT count(*) FROM outbox.topics", user="ops") == [(0,)]
    assert old("SELECT DISTINCT proowner::regrole::text FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace") == [("owner",)]

    server.restore(server.dump(dbname=unique), server.createdb(f"{unique}_new"))

    def restored(query, params):
        return server.sql(query, params, dbname=f"{unique}_new")

    for role in ("app", "ops", "odd"):
        assert callable_by(restored, role) == callable_by(old, role)
    assert restored("SELECT has_function_privilege(%s, 'outbox.cancel'::regproc, 'EXECUTE WITH GRANT OPTION')", ["odd"]) == [(True,)]
    server.dropdb(f"{unique}_new")


@pytest.mark.release
def test_the_jobs_of_pg_restore_pass_on_the_rights_of_all_twins(server, old, unique):
    old("SELECT outbox.grant_producer('app'), outbox.grant_subscriber('app'), outbox.grant_operator('ops')")
    old("GRANT USAGE ON SCHEMA outbox TO odd; GRANT SELECT ON outbox.topics TO odd; GRANT EXECUTE ON FUNCTION outbox._rule TO odd")
    server.run("pg_dump", "-Fc", "-f", f"{unique}.dump", unique)
    copy = server.createdb(f"{unique}_new")
    server.run("pg_restore", "--jobs=8", "--exit-on-error", "-d", copy, f"{unique}.dump")

    def restored(query, params=None, **more):
        return server.sql(query, params, dbname=copy, **more)

    for role in ("app", "ops"):
        assert callable_by(old, role) <= callable_by(restored, role)
    assert restored("TABLE outbox.topics", user="odd") == []
    assert restored("SELECT has_function_privilege('odd', 'outbox._latest_messages'::regproc, 'EXECUTE')") == [(False,)]
    server.dropdb(copy)


@pytest.mark.release
def test_an_update_names_the_view_and_the_function_that_are_in_its_way(old):
    old("CREATE VIEW reminders AS SELECT outbox.cancel(gen_random_uuid())")
    old("CREATE FUNCTION forget(id uuid) RETURNS boolean RETURN outbox.cancel(id)")
    with pytest.raises(errors.DependentObjectsStillExist, match=r"used by function public.forget\(uuid\), view public.reminders"):
        update(old)
    assert old("TABLE reminders") == [(False,)]
    old("DROP VIEW reminders; DROP FUNCTION forget")
    update(old)


@pytest.mark.release
def test_the_owners_default_privileges_cause_no_warning(server, old):
    old("ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO odd", user="owner")
    old("SELECT outbox.grant_operator('ops')")
    update(old)
    assert "private functions of outbox are for its owner" not in server.log
    assert callable_by(old, "odd") == set()


def test_only_a_superuser_updates_and_only_while_the_owner_is_one(old):
    with pytest.raises(errors.InsufficientPrivilege, match="must be owner"):
        old("ALTER EXTENSION outbox UPDATE", user="ops")
    with pytest.raises(errors.InsufficientPrivilege, match='belongs to "owner"'):
        old("ALTER ROLE owner NOSUPERUSER; ALTER EXTENSION outbox UPDATE")


def test_the_script_passes_rights_on_and_names_a_view_that_is_in_its_way(cluster_of_sources, unique):
    source = Source(cluster_of_sources, unique, script=released_script("1.0"))
    cluster_of_sources.sql(f"CREATE ROLE {unique}")
    source.sql(BY_HAND.format(role=unique))
    source.sql("CREATE VIEW reminders AS SELECT outbox.cancel(gen_random_uuid())")
    with pytest.raises(errors.DependentObjectsStillExist, match="view public.reminders"):
        source.sql(source_script())
    source.sql("DROP VIEW reminders")
    source.sql(source_script())
    assert callable_by(source.sql, unique) == {"cancel", "subscribe_inbox", "capture_schema"}
    cluster_of_sources.dropdb(unique)


@pytest.mark.versions
@pytest.mark.parametrize("options", [None, WITHOUT_LIBRARY], ids=["preloaded", "not preloaded"])
def test_a_grant_and_a_revoke_may_name_a_retired_signature_and_no_other(make_cluster, options):
    cluster = make_cluster(options)
    with cluster.connect(autocommit=True) as session:

        def query(text, params=None):
            return session.execute(text, params).fetchall()

        session.execute("CREATE ROLE odd; CREATE EXTENSION IF NOT EXISTS outbox; SET quote_all_identifiers = on")
        session.execute(f"GRANT ALL ON FUNCTION {OLD_SET_TOPIC}, outbox.pause(), outbox._gone(text) TO odd")
        session.execute("GRANT ALL ON FUNCTION outbox._gone(text) TO odd")
        session.execute('GRANT ALL ON FUNCTION "outbox"."cancel"("message_id" "uuid") TO "odd"')
        assert callable_by(query, "odd") == {"set_topic", "pause", "cancel"}
        session.execute(f"REVOKE ALL ON FUNCTION {OLD_SET_TOPIC} FROM odd")
        for typing_mistake in ("outbox.set_topic(text)", "outbox.cancle(uuid)"):
            with pytest.raises(errors.UndefinedFunction):
                session.execute(f"GRANT ALL ON FUNCTION {typing_mistake} TO odd")
        session.execute("GRANT USAGE ON SCHEMA outbox TO odd; SET ROLE odd")
        for function in (OLD_SET_TOPIC, "outbox._rule(text)"):
            with pytest.raises(errors.InsufficientPrivilege):
                session.execute(f"GRANT ALL ON FUNCTION {function} TO odd")
        assert callable_by(query, "odd") == {"pause", "cancel"}
