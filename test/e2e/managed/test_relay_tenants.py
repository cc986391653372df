"""Several teams share a relay, and the owner of a source can replace each function of its script. That harms only this source."""

import base64
import pathlib

import psycopg
import pytest
from harness import wait_until
from harness.altered import PeakMemory, altered, texts
from harness.fixed_registry import remembering_registry
from harness.followed import QUICK, T
from harness.followed_at_source import FollowedAtSource
from harness.inbox import ServiceAtSource
from harness.relay import SHORT_LEASE
from harness.sender import Sender
from harness.source import WITHOUT_LIBRARY, Source, TableSource, source_script

MEASURES_MEMORY = True
LONG_NUMBERS = "'[' || repeat('1e131071,', 1000) || '1]'"
REFUSED = "would not give"


@pytest.fixture
def shop(source, make_cluster, kafka, unique):
    return ServiceAtSource(source, make_cluster(), kafka, unique)


def sessions_of_relay(source):
    return source.sql("SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND usename = 'relay' ORDER BY 1")


@pytest.mark.release
def test_an_answer_that_is_nested_too_deeply_fails_no_batch(shop):
    sender = Sender(shop)
    ids = sender.send("ab")
    nested = "[" * 12_000 + '"1e1000"' + "]" * 12_000
    sender.answer("01890000-0000-7000-8000-000000000000", nested)
    sender.answer(ids["a"], nested)
    sender.answer(ids["b"])
    wait_until(lambda: sender.outcomes().get("b") == "acked", message=lambda: shop.at_reader("TABLE outbox._source_inbox_problem"))
    wait_until(lambda: shop.as_dba("SELECT key, error_code FROM outbox.dead_records") == [(str(ids["a"]), "OX007")])


@pytest.mark.release
def test_an_answer_that_cannot_be_applied_is_dead_and_holds_up_no_other(shop):
    sender = Sender(shop)
    ids = sender.send("ab")
    shop.as_dba("ALTER TABLE outbox._outcome ADD CHECK (result <> '13')")
    sender.answer(ids["a"], "13")
    sender.answer(ids["b"], "14")
    sender.wait_outcomes(b="acked 14")
    wait_until(lambda: shop.as_dba("SELECT key, error_code FROM outbox.dead_records") == [(str(ids["a"]), "23514")])


def test_a_batch_that_fails_holds_up_only_its_subscription_and_raises_an_alert_without_the_record(shop):
    shop.at_reader("SELECT outbox.set_alert('subscription_failing', after => '0')")
    shop.subscribe()
    shop.call("subscribe_inbox('failing', %s)", shop.topic)
    shop.as_dba("ALTER TABLE outbox._inbox ADD CONSTRAINT refuses CHECK (subscription <> 'failing')")
    shop.wait("lag = 0")
    sessions = sessions_of_relay(shop.source)
    shop.produce([("a", "secret")])
    reason = "SELECT reason FROM outbox.subscriptions WHERE name = 'failing'"
    wait_until(lambda: "SQLSTATE 23514" in str(shop.sql(reason)), message=lambda: shop.sql(reason))
    shop.send("a2")
    assert set(sessions) <= set(sessions_of_relay(shop.source))
    (text,) = wait_until(lambda: shop.at_reader("SELECT text FROM outbox.alerts WHERE subject = 'shop/failing' AND text ~ 'batch'"))[0]
    assert "23514" in text and "secret" not in text
    shop.as_dba("ALTER TABLE outbox._inbox DROP CONSTRAINT refuses")
    wait_until(lambda: shop.sql("SELECT waiting, reason FROM outbox.subscriptions WHERE name = 'failing'") == [(2, None)])


@pytest.mark.release
@pytest.mark.parametrize(
    ("function", "column", "json"),
    [
        ("_inbox_figures", "figures", f"""'[{{"subscription": ' || {LONG_NUMBERS} || '}}]'"""),
        ("_captured_tables", "tables", f"""'[[1, ' || {LONG_NUMBERS} || ', "t", true]]'"""),
        ("_captured_tables", "problems", "'[' || repeat('0,', 7000000) || '0]'"),
        ("_guard_topics", "result", f"""'[{{"topic": ' || {LONG_NUMBERS} || '}}]'"""),
        ("_guard_topics", "result", """'[{"topic": "t", "needs": "{' || repeat('a,', 7000000) || 'a}"}]'"""),
        ("_swap_rules", "document", "'[' || repeat('0,', 7000000) || '0]'"),
    ],
    ids=["figures", "tables", "problems", "guard", "array in the guard", "rules"],
)
def test_json_that_grows_when_it_is_parsed_is_refused(shop, function, column, json):
    shop.subscribe()
    with PeakMemory(shop.relay) as peak, altered(shop.source, function, texts(json, column)):
        shop.source.add_to(shop.relay)
        if function == "_swap_rules":
            shop.at_reader("SELECT outbox.keep_rules_in('shop')")
        said = "SELECT reason FROM outbox.sources UNION ALL SELECT text FROM outbox._source_inbox_problem"
        wait_until(lambda: peak.megabytes > 200 or REFUSED in shop.relay.log + str(shop.at_reader(said)))
    assert peak.megabytes <= 200


@pytest.mark.release
def test_headers_that_grow_when_they_are_parsed_make_dead_letters_in_bounded_memory(source, new_relay, orders):
    relay = new_relay({"outbox.source_timeout": "1min"})
    source.sql("SELECT outbox.enqueue(%s, n::text) FROM generate_series(1, 41) AS n", [orders])
    many = """'{"n": [' || repeat('0,', CASE payload WHEN '1' THEN 7000000 ELSE 200000 END) || '0]}'"""
    headers = f"CASE WHEN payload <> '41' THEN {many} END".replace("payload", "real.payload")
    with PeakMemory(relay.cluster) as peak, altered(source, "_fetch", texts(headers, "headers")):
        relay.add(source)
        source.wait_backlog("(waiting, dead) = (0, 40)")
    assert "without its headers" in relay.value("SELECT reason FROM outbox.dead_letters WHERE payload = '1'")
    assert peak.megabytes <= 400


@pytest.mark.release
@pytest.mark.long
def test_a_source_that_lists_very_many_tables_on_the_topic_of_a_neighbour_does_not_stop_the_alerts(source, new_relay, unique):
    relay = new_relay({"outbox.source_timeout": "1min"}).add(source)
    source.sql(source_script())
    source.sql(f"{T}; SELECT outbox.capture_schema('public', topic_prefix => '{unique}.', follow => true)")
    other = Source(source.cluster, "other")
    topic = f"CASE n WHEN 1 THEN repeat('x', 9999) ELSE '{unique}.public.t' END"
    tables = f"(SELECT jsonb_agg(jsonb_build_array(n, 't' || n, {topic}, true))::text FROM generate_series(1, 50000) AS n)"
    with altered(other, "_captured_tables", texts(tables, "tables")):
        relay.add(other).wait("SELECT count(*) = 50000 FROM outbox._source_capture")
        assert relay.alert("capture_broken")


@pytest.mark.release
def test_the_largest_message_of_a_source_is_fetched_whole(source, new_relay, orders):
    relay = new_relay({"outbox.source_timeout": "2min"})
    source.sql("UPDATE outbox.settings SET max_message_bytes = 64000000")
    source.sql("SELECT outbox.enqueue(%s, repeat('x', n)) FROM unnest('{3900000, 63990000}'::integer[]) AS n", [orders])
    with PeakMemory(relay.cluster) as peak:
        relay.add(source)
        source.wait_backlog("dead = 2")
    assert peak.megabytes <= 480
    assert relay.value("SELECT max(octet_length(payload)) FROM outbox._dead_letter") == 63_990_000


def test_no_time_of_a_source_breaks_the_views_of_the_relay(source, new_relay):
    relay = new_relay()
    times = iter([("1", "bigint"), ("'4700-01-01 BC'", "timestamptz"), ("'290000-01-01'", "timestamptz")])
    with altered(source, "_count_waiting", lambda *_: next(times)):
        relay.add(source).wait_source("waiting = 1")
        assert relay.sql("SELECT * FROM outbox.sources")


def test_a_source_gives_no_schema_to_a_topic_to_which_a_neighbour_sends(source, new_relay, orders):
    derived = '{"type": "record", "name": "R", "fields": [], "outbox.derived": "0123456789abcdef"}'
    with remembering_registry(1) as registry:
        relay = new_relay(**{"schema.registry.url": registry}).add(source).add(Source(source.cluster, "nosy"))
        source.sql("SELECT outbox.enqueue(%s, 'x')", [orders])
        relay.wait("SELECT count(*) = 1 FROM outbox._source_topic")
        with pytest.raises(psycopg.errors.DuplicateObject, match="another database"):
            relay.call("_register_for_source('nosy', %s, 'value', %s)", orders, derived)  # as the follower does for a source
        relay.call("_register_for_source('shop', %s, 'value', %s)", orders, derived)


@pytest.mark.release
def test_the_relay_compares_no_topic_of_a_neighbour_for_a_source(make_cluster, kafka, unique):
    managed = make_cluster(WITHOUT_LIBRARY)
    pair = FollowedAtSource(managed, make_cluster(QUICK), kafka, unique, T)
    pair.wait_equal("t")
    topic, origin = pair.original.rows("SELECT topic, outbox.origin() FROM outbox.captures")[0]
    nosy = TableSource(managed, "nosy")
    nosy.sql(f"""
        CREATE TABLE t (id integer PRIMARY KEY);
        SELECT outbox.capture_schema('public', topic_prefix => 'nosy.{unique}.', follow => true);
        CREATE TABLE got (request text, arguments text);
        DROP FUNCTION outbox._serve_follower, outbox._table_to_compare;
        CREATE FUNCTION outbox._serve_follower(request text, arguments text[]) RETURNS SETOF text LANGUAGE sql SECURITY DEFINER AS $$
          INSERT INTO public.got SELECT request, arguments WHERE request = 'fail';
          SELECT unnest(CASE request WHEN 'next' THEN '{{1, verify, nosy.{unique}, t, false, false}}' ELSE '{{true, true}}' END::text[])
          FROM pg_sleep(0.01)
        $$;
        CREATE FUNCTION outbox._table_to_compare(text) RETURNS TABLE (a text, b text, c text, d text) LANGUAGE sql
        AS $$ SELECT '1', 'outbox.agent', 't', '{topic}' $$;
        CREATE FUNCTION outbox.agent(oid, request text, arguments jsonb, outbox._capture_mark) RETURNS TABLE (a text, b text, c text)
        LANGUAGE plpgsql SECURITY DEFINER AS $$
        BEGIN
          IF request = 'describe' THEN
            RETURN QUERY VALUES ('t', '{topic}', 'json'), ('{origin}', NULL, NULL);
          ELSIF request IN ('forms', 'delete') THEN
            INSERT INTO public.got VALUES (request, arguments);
            RETURN QUERY VALUES ('250', '0', NULL);
          END IF;
        END $$;
        GRANT EXECUTE ON FUNCTION outbox._serve_follower, outbox._table_to_compare, outbox.agent TO relay""")
    nosy.add_to(pair.cluster, "relay")
    request, arguments = wait_until(lambda: nosy.sql("SELECT * FROM got LIMIT 1"), 60, pair.original.state)[0]
    assert request == "fail" and "another database" in arguments
    assert nosy.sql("SELECT * FROM got WHERE request <> 'fail'") == []

    pair.relay.run(f"SELECT outbox.allow_reading('nosy', '{{{topic}}}')")
    wait_until(lambda: nosy.sql("SELECT 1 FROM got WHERE request = 'forms'"))


def threads_of(relay, process="outbox relay"):
    pids = [pid for (pid,) in relay.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = %s", [process])]
    return [len(list(pathlib.Path(f"/proc/{pid}/task").iterdir())) for pid in pids]


def make_logins_slow(source):
    """New sessions of the relay's role in this database hash their password for an hour."""
    managed, key = source.cluster, base64.b64encode(bytes(32)).decode()
    # ALTER ROLE would try the empty password, with as many iterations.
    managed.sql(f"UPDATE pg_authid SET rolpassword = 'SCRAM-SHA-256$2000000000:{key}${key}:{key}' WHERE rolname = 'relay'")
    rules = pathlib.Path(managed.data) / "pg_hba.conf"
    rules.write_text(f"host {source.dbname} relay 127.0.0.1/32 scram-sha-256\n{rules.read_text()}")
    managed.reload()

    def asks_for_password():
        try:
            psycopg.connect(source.conninfo).close()
        except psycopg.OperationalError as refusal:
            return "password" in str(refusal)

    wait_until(asks_for_password)


def assert_stops_cleanly(relay):
    relay.stop("fast")
    assert "terminated by signal" not in relay.log and "database system is shut down" in relay.log


def test_a_login_that_takes_an_hour_delays_neither_the_neighbour_nor_a_shutdown(source, make_cluster, kafka, unique):
    shop = ServiceAtSource(source, make_cluster(SHORT_LEASE), kafka, unique)
    shop.subscribe()
    slow = Source(source.cluster, "slow")
    make_logins_slow(slow)
    slow.add_to(shop.relay, conninfo=f"{slow.conninfo} password=secret")
    shop.at_reader("SELECT outbox._note_source_in_need('slow', true)")  # as before its logins became slow
    said = "SELECT reason FROM outbox.sources UNION ALL SELECT text FROM outbox._source_inbox_problem"
    wait_until(lambda: str(shop.at_reader(said)).count("an earlier login") == 2, message=lambda: shop.at_reader(said))
    source.sql("SELECT outbox.enqueue(%s, 'goes on')", [shop.topic])
    wait_until(lambda: "goes on" in shop.states())
    assert threads_of(shop.relay) == [2]
    assert_stops_cleanly(shop.relay)


@pytest.mark.release
@pytest.mark.long
def test_a_login_that_takes_an_hour_holds_up_neither_the_follower_nor_a_session(source, new_relay, unique):
    source.sql(source_script())
    slow = TableSource(source.cluster, "slow")
    relay = new_relay(QUICK | {"outbox.source_timeout": "10min"}).add(source).add(slow, conninfo=f"{slow.conninfo} password=secret")
    relay.wait_source("state = 'running'")
    make_logins_slow(slow)
    slow.sql(f"{T}; SELECT outbox.capture_schema('public', topic_prefix => '{unique}.slow.', follow => true)")
    wait_until(lambda: threads_of(relay.cluster, "outbox follower") == [2])
    source.sql(f"SELECT outbox.capture_schema('public', topic_prefix => '{unique}.', follow => true)")
    source.sql(T)
    wait_until(lambda: source.sql("SELECT 1 FROM outbox.captures"))
    with relay.cluster.connect(autocommit=True) as session, pytest.raises(psycopg.errors.QueryCanceled):
        session.execute("SET statement_timeout = '1s'")
        session.execute("SELECT outbox.verify_source_table('slow', 't')")
    assert_stops_cleanly(relay.cluster)
