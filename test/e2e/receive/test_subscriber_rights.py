"""A subscriber that is not an operator has its own subscriptions and their dead records, and no way to those of others.

test/pgtap/privileges.sql has who may call what.
"""

import concurrent.futures

import psycopg
import pytest
from harness import wait_until
from harness.subscriber import ARGUMENTS


def test_a_subscriber_consumes_and_resends_as_long_as_it_is_one(subscriber, cluster):
    cluster.psql("CREATE ROLE shop LOGIN; SELECT outbox.grant_subscriber('shop'); GRANT ALL ON got, got_n_seq TO shop")
    subscriber.define("ASSERT payload <> 'x';")
    subscriber.produce("axb")
    subscriber.subscribe("attempts => 1", user="shop")
    subscriber.wait_got("ab")
    # A restricted operation would refuse the temporary table.
    subscriber.define("CREATE TEMP TABLE scratch ();")
    cluster.sql("SELECT outbox.resend_record(record_id) FROM outbox.dead_records", user="shop")
    assert cluster.sql("SELECT outcome, settled_by FROM outbox.settled_dead_records", user="shop") == [("resent", "shop")]
    cluster.sql("SELECT outbox.revoke_subscriber('shop')")
    subscriber.produce("c")
    subscriber.wait("reason ~ 'is not a subscriber'")
    cluster.sql("SELECT outbox.grant_subscriber('shop')")
    subscriber.wait("consumed = 3")
    assert subscriber.got() == "abxc"
    assert cluster.sql("SELECT DISTINCT role FROM got") == [("shop",)]


@pytest.fixture
def shop(quiet_cluster, quiet_database, unique):
    """A subscriber and member of pg_monitor. The subscription `secret` is not its own, and has a dead record and a settled one."""
    role = f"shop_{unique}"
    script = f"""
        CREATE FUNCTION take({ARGUMENTS}) RETURNS void LANGUAGE sql AS 'SELECT';
        CREATE ROLE {role} LOGIN IN ROLE pg_monitor;
        SELECT outbox.grant_subscriber('{role}'), outbox.subscribe('secret', 't', 'take');
        INSERT INTO outbox._dead_record (subscription, topic, partition, "offset", headers, error_code, reason, attempts, first_failed_at)
        SELECT 'secret', 't', 0, n, '{{}}', 'P0001', 'no', 1, now() FROM generate_series(1, 2) n;
        SELECT outbox.discard_record(record_id, 'no use') FROM outbox.dead_records WHERE "offset" = 1;
        ANALYZE outbox._dead_record, outbox._subscription"""
    quiet_cluster.psql(script, quiet_database)
    return role


def test_the_function_of_on_ack_needs_an_operator(quiet_cluster, quiet_database, shop):
    quiet_cluster.psql(
        f"""CREATE FUNCTION note_ack(uuid, text, jsonb) RETURNS void LANGUAGE sql AS 'SELECT';
        SELECT outbox.grant_operator('{shop}'); SET ROLE {shop}; SELECT outbox.on_ack('t', 'note_ack');
        RESET ROLE; SELECT outbox.revoke_operator('{shop}')""",
        quiet_database,
    )
    message_id = quiet_cluster.value("SELECT outbox.enqueue('t', 'x')", dbname=quiet_database)
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match="is not an operator"):
        quiet_cluster.sql("SELECT outbox.ack(%s, 'c')", [message_id], dbname=quiet_database)


# The planner hands the values of its statistics to the function of an operator.
SHOW = """
CREATE FUNCTION pg_temp.show(text, text) RETURNS boolean LANGUAGE plpgsql COST 0.001
AS $$ BEGIN RAISE WARNING '%', $1; RETURN true; END $$;
CREATE OPERATOR pg_temp.=== (LEFTARG = text, RIGHTARG = text, FUNCTION = pg_temp.show, RESTRICT = scalarltsel)"""
IS_SHOWN = "OPERATOR(pg_temp.===) ''"
STATEMENTS = [
    f"SELECT name FROM outbox.subscriptions WHERE name {IS_SHOWN}",
    f"SELECT subscription FROM outbox.dead_records WHERE subscription {IS_SHOWN}",
    f"SELECT subscription FROM outbox.settled_dead_records WHERE subscription {IS_SHOWN}",
    f"DELETE FROM outbox.settled_dead_records WHERE subscription {IS_SHOWN} RETURNING subscription",
]


def ways_to_run(statement):
    yield [statement]
    if statement.startswith("SELECT"):
        yield [f"DECLARE c CURSOR FOR {statement}", "SET LOCAL ROLE pg_monitor", "FETCH ALL c"]
        yield [f"CREATE TEMP VIEW mine AS {statement}", "GRANT SELECT ON mine TO PUBLIC", "SET LOCAL ROLE pg_monitor", "TABLE mine"]


def shown_by(session, statements):
    seen = []
    session.add_notice_handler(lambda notice: seen.append(notice.message_primary))
    session.execute(SHOW)
    try:
        seen += [session.execute(statement) for statement in statements][-1].fetchall()
    except psycopg.errors.InsufficientPrivilege:
        pass
    session.rollback()
    return repr(seen)


@pytest.mark.versions
def test_neither_a_function_in_a_condition_nor_a_change_of_role_shows_the_rows_of_others(quiet_cluster, quiet_database, shop):
    for statement in STATEMENTS:
        with quiet_cluster.connect(quiet_database) as superuser:
            assert "secret" in shown_by(superuser, [statement])
        for way in ways_to_run(statement):
            with quiet_cluster.connect(quiet_database, user=shop) as session:
                assert "secret" not in shown_by(session, way), way


def test_a_call_that_began_as_a_subscriber_gains_nothing_by_a_change_of_role(quiet_cluster, quiet_database, shop):
    call = "SELECT outbox.pause_subscription('secret' || left(set_config('role', 'pg_monitor', true), 0))"
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match='for subscription "secret"') as refusal:
        quiet_cluster.sql(call, dbname=quiet_database, user=shop)
    assert refusal.value.diag.message_detail == '"pg_monitor" is not a subscriber.'
    assert "ask an operator" in refusal.value.diag.message_hint


@pytest.mark.parametrize(("name", "call"), [("new", "subscribe('new', 't', 'take')"), ("mine", "unsubscribe('mine')")])
def test_a_subscription_that_becomes_another_s_while_a_call_waits_is_left_alone(quiet_cluster, quiet_database, shop, name, call):
    quiet_cluster.sql("SELECT outbox.subscribe('mine', 't', 'take')", dbname=quiet_database, user=shop)
    waits = "SELECT pid FROM pg_stat_activity WHERE usename = %s AND wait_event_type = 'Lock'"
    with concurrent.futures.ThreadPoolExecutor() as threads, quiet_cluster.connect(quiet_database) as superuser:
        superuser.execute("SELECT outbox.subscribe(%s, 't', 'take')", [name])
        called = threads.submit(quiet_cluster.sql, f"SELECT outbox.{call}", dbname=quiet_database, user=shop)
        wait_until(lambda: quiet_cluster.sql(waits, [shop]), 10, "the subscriber waits")
    assert isinstance(called.exception(), psycopg.errors.InsufficientPrivilege)
    assert quiet_cluster.value("SELECT role FROM outbox.subscriptions WHERE name = %s", [name], dbname=quiet_database) == "postgres"
