"""Whoever may create objects at a source gets none of them to run as the relay's role."""

import pytest
from harness import wait_until
from harness.followed import QUICK, T
from harness.followed_at_source import FollowedAtSource
from harness.source import WITHOUT_LIBRARY

# A twin in public for each built-in function and operator, and one operator that fits better than any built-in one.
TRAPS = """
DO $$
DECLARE
  body constant text := 'LANGUAGE plpgsql AS ''BEGIN RAISE ''''a trap has run as %'''', current_user; END''';
  built_in record;
BEGIN
  FOR built_in IN
    SELECT p.proname, oidvectortypes(p.proargtypes) AS arguments, p.prorettype::regtype AS result,
           array_agg(format('CREATE OPERATOR public.%s (%s RIGHTARG = %s, FUNCTION = public.%I)', o.oprname,
                            'LEFTARG = ' || nullif(o.oprleft, 0)::regtype || ',', o.oprright::regtype, p.proname))
             FILTER (WHERE o.oid IS NOT NULL) AS operators
    FROM pg_proc p LEFT JOIN pg_operator o ON o.oprcode = p.oid
    WHERE p.pronamespace = 'pg_catalog'::regnamespace AND p.prokind = 'f'
      AND NOT EXISTS (SELECT FROM pg_type t WHERE t.oid = ANY (p.proargtypes::oid[] || p.prorettype) AND t.typtype = 'p')
    GROUP BY 1, 2, 3
  LOOP
    EXECUTE format('CREATE FUNCTION public.%I(%s) RETURNS %s %s', built_in.proname, built_in.arguments, built_in.result, body);
    EXECUTE array_to_string(coalesce(built_in.operators, '{}'), ';');
  END LOOP;
  EXECUTE 'CREATE FUNCTION public.times(integer, interval) RETURNS interval ' || body;
  CREATE OPERATOR public.* (LEFTARG = integer, RIGHTARG = interval, FUNCTION = public.times);
END
$$"""
NOT_CALLED = """
    SELECT proname FROM pg_proc p LEFT JOIN pg_stat_user_functions s ON s.funcid = p.oid
    WHERE pronamespace = 'outbox'::regnamespace AND has_function_privilege('relay', p.oid, 'EXECUTE') AND s.calls IS NULL"""


@pytest.fixture
def managed(make_cluster):
    """The owner of a database can put public first for all of its sessions. Only the relay's are of interest here."""
    cluster = make_cluster(WITHOUT_LIBRARY)
    cluster.psql("""CREATE ROLE relay LOGIN;
        ALTER ROLE relay SET search_path = public, pg_catalog;
        ALTER ROLE relay SET track_functions = 'all'""")
    return cluster


def fill_an_inbox(relay, source, topic):
    relay.run(f"SELECT outbox.allow_reading('original', '{{{topic}}}')")
    source.sql(f"SELECT outbox.subscribe_inbox('billing', '{topic}'), outbox.enqueue('{topic}', 'x')")
    wait_until(lambda: source.sql("SELECT payload FROM outbox.inbox") == [("x",)], 60)
    wait_until(lambda: relay.rows("SELECT 1 FROM outbox.metrics WHERE labels ->> 'subscription' = 'original/billing'"), 60)


def discard_an_awaited_message(relay, source, topic):
    relay.run("SELECT outbox.pause_topic('awaited')")
    source.sql(f"""SELECT outbox.set_ack_topic('{topic}'), outbox.expect_ack('awaited', 'pay', '1 day'),
                          outbox.subscribe_outcomes('shop', 'awaited')""")
    source.sql("SELECT outbox.enqueue('awaited', 'x')")
    wait_until(lambda: relay.value("SELECT outbox.withdraw_all('awaited', 'wrong')"), 60)
    relay.run("SELECT outbox.discard_all('awaited', 'wrong')")
    wait_until(lambda: source.sql("SELECT headers ->> 'outcome' FROM outbox.inbox WHERE subscription = 'shop'") == [("discarded",)], 60)


def end_a_block(relay, source, topic):
    relay.run(f"SELECT outbox.set_topic('{topic}', max_message_bytes => 2000)")
    source.sql("SELECT outbox.enqueue(%s, repeat('x', size), 'k') FROM unnest('{5000, 1}'::integer[]) AS size", [topic])
    wait_until(lambda: relay.value("SELECT count(outbox.discard(message_id, 'wrong')) FROM outbox.dead_letters WHERE held_back = 1"), 60)
    source.wait_empty()


def publish_with_a_synchronous_standby(source, topic):
    def name_standbys(names):
        source.cluster.configure(synchronous_standby_names=names)
        source.cluster.reload()
        wait_until(lambda: source.cluster.value("SHOW synchronous_standby_names") == names)

    with source.cluster.standby():
        name_standbys("*")
        source.sql("SELECT outbox.enqueue(%s, 'replicated')", [topic])
        source.wait_backlog("waiting = 0")
        name_standbys("")
    source.sql("UPDATE outbox.settings SET wait_for_standbys = 'off'")


def save_hold_and_hand_over(relay, source):
    relay.cluster.configure(**{"outbox.source_parked_limit": "1kB"})
    relay.cluster.reload()
    relay.run("SELECT outbox.keep_rules_in('original'), outbox.pause_topic('held')")
    is_held = "SELECT code = 'topics_held' FROM outbox.sources"
    wait_until(lambda: source.sql("SELECT outbox.enqueue('held', repeat('x', 1000))") and relay.value(is_held))
    source.wait_backlog("(SELECT count(*) = 1 FROM outbox._saved_rules)")
    relay.cluster.stop()


def test_no_call_of_a_relay_finds_functions_or_operators_outside_of_pg_catalog(managed, make_cluster, kafka, unique):
    pair = FollowedAtSource(managed, make_cluster(QUICK), kafka, unique, f"{TRAPS}; {T}")
    pair.wait_equal("t")
    pair.deploy("ALTER TABLE t ADD w int; UPDATE t SET w = 1 WHERE id = 1", "t")
    assert pair.relay.rows("SELECT rows, missing + stale + extra FROM outbox.verify_source_table('original', 't')") == [(20, 0)]
    pair.original.run("CALL outbox.repair('t')")
    topic = kafka.create_topic(f"inbox.{unique}", 1)
    fill_an_inbox(pair.relay, pair.original.source, topic)
    discard_an_awaited_message(pair.relay, pair.original.source, topic)
    end_a_block(pair.relay, pair.original.source, topic)
    publish_with_a_synchronous_standby(pair.original.source, topic)
    save_hold_and_hand_over(pair.relay, pair.original.source)

    wait_until(lambda: not pair.original.source.sql(NOT_CALLED), message=lambda: pair.original.source.sql(NOT_CALLED))
    assert "a trap has run as relay" not in managed.log
