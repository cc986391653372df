"""What an application's developers meet around outbox: their driver, test suites, dumps, a trigger. docs/testing.md shows much of it."""

import uuid

import psycopg
import pytest
from harness import install_outbox, wait_until
from psycopg.types.json import Json

STATES = "SELECT state, count(*) FROM outbox.messages GROUP BY state"


@pytest.fixture
def app(shared_cluster, database, unique):
    """A producer that owns the database and is no superuser."""
    shared_cluster.psql(
        f"CREATE ROLE {unique} LOGIN; ALTER DATABASE {database} OWNER TO {unique};"
        f" SELECT outbox.grant_producer('{unique}')",
        database,
    )
    return unique


@pytest.mark.basic
def test_values_of_python_reach_kafka_without_a_cast(shared_cluster, database, app, kafka):
    topic, key = kafka.create_topic(app, partitions=1), uuid.uuid4()
    install_outbox(shared_cluster, kafka, database)
    with shared_cluster.connect(database, user=app) as c:
        c.execute("SELECT outbox.enqueue(%s, %s, %s)", [topic, "text", 42])
        c.execute("SELECT outbox.enqueue(%s, %s, %s, %s)", [topic, b"\x00", key, None])
        c.execute("SELECT outbox.enqueue(%s, %s, %s, %s)", [topic, Json([1]), "k", Json({"a": 3, "b": [True, False, -1.5, None]})])
    assert [(r.key, r.value, r.headers[1:]) for r in kafka.consume(topic, until=3)] == [
        (b"42", b"text", []),
        (str(key).encode(), b"\x00", []),
        (b"k", b"[1]", [("a", b"3"), ("b", b"true"), ("b", b"false"), ("b", b"-1.5"), ("b", None)]),
    ]


@pytest.mark.versions
def test_a_function_of_a_producer_gets_nothing_of_the_messages_nor_of_their_statistics(shared_cluster, database, app):
    shared_cluster.psql("SELECT count(outbox.enqueue('t', 'secret')) FROM generate_series(1, 100); ANALYZE", database)
    with shared_cluster.connect(database, user=app) as c:
        c.execute("CREATE FUNCTION tell(bytea, bytea) RETURNS boolean LANGUAGE plpgsql COST 0.001 STABLE AS 'BEGIN RAISE ''%'', $1; END'")
        c.execute("CREATE OPERATOR === (FUNCTION = tell, LEFTARG = bytea, RIGHTARG = bytea, RESTRICT = eqsel)")
        for value in ("payload_bytes", "payload::bytea", "topic::bytea", "uuid_send(message_id)"):
            found = f"(SELECT * FROM outbox.messages WHERE {value} === '') AS found"
            for join in (
                f"JOIN {found} ON true",
                f"LEFT JOIN outbox.messages ON {value} === ''",
                f"LEFT JOIN ({found} LEFT JOIN pg_am ON amname = topic) ON true",
                f"FULL JOIN {found} ON lane = n",
            ):
                assert c.execute(f"SELECT count(topic) FROM generate_series(1, 1) AS n {join}").fetchone() == (0,)
            for negation, count in (("", 0), ("NOT", 1)):
                query = f"SELECT count(*) FROM generate_series(1, 1) AS n WHERE {negation} EXISTS (SELECT FROM {found} WHERE lane = n)"
                assert c.execute(query).fetchone() == (count,)


def test_a_search_works_out_text_and_offset_only_of_the_messages_that_it_finds(shared_cluster, database):
    with shared_cluster.connect(database) as c:
        c.execute("SELECT count(outbox.enqueue('t', 'x', headers => json_build_object('n', n))) FROM generate_series(1, 100) n")
        c.execute("SET track_functions = 'all'")
        assert len(c.execute("SELECT * FROM outbox.messages WHERE headers ->> 'n' = '7'").fetchall()) == 1
        assert c.execute("SELECT pg_stat_get_xact_function_calls('outbox._kafka_offset'::regproc)").fetchone() == (1,)


def test_a_trigger_enqueues_for_a_role_that_is_no_producer_where_it_is_security_definer(warm):
    warm.execute("""
        CREATE ROLE shop; CREATE ROLE clerk; SELECT outbox.grant_producer('shop');
        CREATE TABLE orders (id bigint);
        GRANT INSERT ON orders TO clerk;
        CREATE FUNCTION announce_order() RETURNS trigger LANGUAGE plpgsql
        AS $$ BEGIN PERFORM outbox.enqueue('orders', NEW, NEW.id); RETURN NULL; END $$;
        ALTER FUNCTION announce_order OWNER TO shop;
        CREATE TRIGGER announce AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION announce_order()""")
    with pytest.raises(psycopg.errors.InsufficientPrivilege), warm.transaction():
        warm.execute("SET ROLE clerk; INSERT INTO orders VALUES (1)")
    warm.execute("ALTER FUNCTION announce_order SECURITY DEFINER SET search_path = pg_catalog, pg_temp")
    warm.execute("SET ROLE clerk; INSERT INTO orders VALUES (2); RESET ROLE")
    assert warm.execute("SELECT key, payload FROM outbox.messages").fetchall() == [("2", '{"id":2}')]


@pytest.mark.release
def test_the_owner_of_a_database_dumps_it_with_pg_read_all_data(shared_cluster, database, app):
    shared_cluster.sql("SELECT outbox.enqueue('orders', 'in the dump')", dbname=database, user=app)
    assert "permission denied" in shared_cluster.run("pg_dump", "-U", app, database, check=False).stderr
    assert "CREATE EXTENSION" in shared_cluster.dump("-U", app, "-N", "outbox", dbname=database)
    shared_cluster.sql(f"GRANT pg_read_all_data TO {app}")
    assert b"in the dump".hex() in shared_cluster.dump("-U", app, dbname=database)


@pytest.mark.release
def test_pg_repack_works_on_the_schema_of_the_application(shared_cluster, database, app):
    if not shared_cluster.sql("SELECT 1 FROM pg_available_extensions WHERE name = 'pg_repack'"):
        pytest.skip("this PostgreSQL has no pg_repack")
    shared_cluster.psql("CREATE EXTENSION pg_repack; CREATE TABLE orders (id int PRIMARY KEY); SELECT outbox.enqueue('t', 'x')", database)
    assert "CREATE TRIGGER is not possible" in shared_cluster.run("pg_repack", "-d", database, check=False).stderr
    assert 'repacking table "public.orders"' in shared_cluster.run("pg_repack", "-d", database, "-c", "public").stderr
    assert shared_cluster.sql(STATES, dbname=database) == [("pending", 1)]


def test_a_reset_needs_the_consent_of_a_superuser(shared_cluster, database, app):
    with shared_cluster.connect(database, user=app, autocommit=True) as c:
        c.execute("SELECT outbox.enqueue('orders', 'stays')")
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match=f"ALTER DATABASE {database} SET outbox.allow_data_loss"):
            c.execute("SELECT outbox.reset_for_tests()")
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            c.execute(f"ALTER DATABASE {database} SET outbox.allow_data_loss = on")
    assert shared_cluster.sql(STATES, dbname=database) == [("pending", 1)]


def test_after_a_reset_nothing_of_before_is_published_and_what_comes_is(shared_cluster, database, app, embedded):
    install_outbox(shared_cluster, embedded, database)
    shared_cluster.sql(f"ALTER DATABASE {database} SET outbox.allow_data_loss = on")
    for topic in ("missing", "dead"):
        embedded.topic_error(topic, "UNKNOWN_TOPIC_OR_PART")
    with shared_cluster.connect(database, autocommit=True) as admin, shared_cluster.connect(database, user=app, autocommit=True) as c:
        admin.execute("SELECT outbox.set_topic('dead', attempts => 1)")
        c.execute("SELECT outbox.enqueue(t, 'first', 'k') FROM unnest(ARRAY['good', 'missing', 'dead']) t")
        wait_until(lambda: dict(admin.execute(STATES).fetchall()) == {"published": 1, "parked": 1, "dead": 1})
        admin.execute("SELECT outbox.roll()")
        embedded.down()
        c.execute("SELECT outbox.enqueue('good', 'read ahead', 'k')")
        wait_until(lambda: admin.execute("SELECT state FROM outbox.workers").fetchone() == ("backing_off",))
        with c.transaction(force_rollback=True):
            c.execute("SELECT outbox.reset_for_tests()")
        assert len(admin.execute(STATES).fetchall()) == 4
        wait_until(lambda: admin.execute("SELECT state FROM outbox.workers").fetchone() == ("backing_off",))

        c.execute("SELECT outbox.reset_for_tests()")
        assert admin.execute(STATES).fetchall() == admin.execute("SELECT * FROM outbox.failures").fetchall() == []
        embedded.up()
        embedded.topic_error("missing", "NO_ERROR")
        c.execute("SELECT outbox.enqueue(t, 'next test', 'k') FROM unnest(ARRAY['good', 'missing']) t")
        assert admin.execute("SELECT outbox.drain('2 min')").fetchone() == (True,)
        wait_until(lambda: admin.execute("SELECT pending FROM outbox.lanes").fetchall() == [(0,)])
        assert admin.execute("SELECT rule FROM outbox.topics").fetchall() == [("dead",)]
    assert [r.value for r in embedded.read_all("good")] == [b"first", b"next test"]
    assert [r.value for r in embedded.read_all("missing")] == [b"next test"]


def test_a_suite_needs_neither_kafka_nor_a_preloaded_library_and_may_use_a_template(make_cluster):
    cluster = make_cluster({"shared_preload_libraries": ""})
    cluster.psql(
        "CREATE ROLE app LOGIN; SELECT outbox.grant_producer('app'), outbox.grant_operator('app');"
        " SELECT outbox.enqueue('orders', 'of the template')",
        cluster.createdb_with_extension("template"),
    )
    cluster.createdb("test", template="template")
    cluster.sql("ALTER DATABASE test SET outbox.allow_data_loss = on")
    with cluster.connect("test", user="app", autocommit=True) as c:
        c.execute("SELECT outbox.reset_for_tests()")
        with c.transaction(force_rollback=True):
            c.execute("SELECT outbox.enqueue('orders', 'of a test')")
            assert c.execute("SELECT payload FROM outbox.messages").fetchall() == [("of a test",)]
        assert c.execute(STATES).fetchall() == []
