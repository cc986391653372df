"""The scripts keep roles apart. Most tests have the whole one, since it has all rights of the small one."""

import psycopg
import pytest
from harness import released
from harness.source import Source, TableSource, events_script, released_script, source_script
from psycopg import errors

from managed.test_source import LATER, ROLES
from operate.test_rights_of_callers_code import traps_that_run


@pytest.fixture(scope="module")
def managed(managed):
    managed.dropdb(TableSource(managed).dbname)  # That leaves the roles of a source.
    managed.sql(ROLES)
    return managed


@pytest.fixture
def source(managed, unique):
    yield TableSource(managed, unique)
    managed.dropdb(unique)


RIGHTS = """
SELECT p || ' on schema' FROM unnest('{USAGE, CREATE}'::text[]) p WHERE has_schema_privilege(%(role)s, 'outbox', p)
UNION SELECT p || ' on ' || relname FROM pg_class c, unnest('{SELECT, INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER}'::text[]) p
      WHERE relnamespace = 'outbox'::regnamespace AND relkind IN ('r', 'v', 'S') AND has_table_privilege(%(role)s, c.oid, p)
UNION SELECT 'REFERENCES on a column of ' || relname FROM pg_class
      WHERE relnamespace = 'outbox'::regnamespace AND relkind = 'r' AND has_any_column_privilege(%(role)s, oid, 'REFERENCES')
UNION SELECT proname FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace AND has_function_privilege(%(role)s, oid, 'EXECUTE')"""
OF_MONITORS = {"USAGE on schema", "SELECT on backlog"}
OF_RELAYS = OF_MONITORS | {"_take", "_open_window", "_fetch", "_settle", "_tidy", "REFERENCES on a column of _relay"}
OF_RELAYS |= {"_await_window", "_count_waiting", "_captured_tables", "_table_to_compare", "_last_unpublished"}
OF_PRODUCERS = OF_MONITORS | {"enqueue", "cancel", "reschedule", "consume_once", "SELECT on messages", "INSERT on messages"}
OF_PRODUCERS |= {"_enqueue", "_text", "_refuse_as_replica"}
OF_PRODUCERS |= {"capture", "uncapture", "backfill", "accept_differences", "capture_schema", "uncapture_schema", "backfill_schema"}
OF_PRODUCERS |= {"_send_change", "_note_difference", "_look_at", "_has_dead_letters", "DELETE on _own_differences"}
OF_PRODUCERS |= {f"SELECT on {name}" for name in ("captures", "_captures", "_capture_triggers", "_table_names", "_difference")}
OF_PRODUCERS |= {"avro_schema", "SELECT on _relay_schema", "origin", "SELECT on _origin", "SELECT on _all_differences"}
OF_PRODUCERS |= {"SELECT on _known_differences", "SELECT on _acceptable_differences", "SELECT on _rows_since"}
OF_PRODUCERS |= {"SELECT on _own_captured", "SELECT on _own_differences", "SELECT on _own_ended", "DELETE on _own_ended"}
OF_PRODUCERS |= {"SELECT on _partition_trees", "SELECT on _generated_columns"}
OF_PRODUCERS |= {f"SELECT on {name}" for name in ("_stored_definitions", "_topic_tables", "_shapes", "_change_cause_list", "_differences")}
OF_PRODUCERS |= {f"SELECT on {name}" for name in ("_present_causes", "_worded_findings", "_capture_problems")}
OF_PRODUCERS |= {f"{right} on _own_schemas" for right in ("SELECT", "INSERT", "UPDATE", "DELETE")}
OF_PRODUCERS |= {"allow_repair", "_send_former_key", "SELECT on _agents", "SELECT on _defaulted_columns"}
OF_PRODUCERS |= {f"SELECT on {name}" for name in ("followed_schemas", "left_out_tables", "_consents", "_own_order", "_leaving_backlog")}
OF_PRODUCERS |= {"SELECT on _lasting_causes", "SELECT on _local_causes"}
OF_PRODUCERS |= {"_note_shape", "SELECT on _light_causes", "SELECT on _unrewritten_tables"}
SHOW_ONLY_NAMES = {
    "avro_schema",
    "_declared_for",
    "_declared_meanwhile",
    "_secrets_of_dropped",
    "_problem_of_followed",
    "_read_include",
    "_is_included",
    "_unmatched_entries",
    "_warn_of_include",
    "_uncapture_unlisted",
    "_end_rewriting",
    "mark",
}
SHOW_ONLY_NAMES |= {"_promise_for", "_exclusions", "_plan_schema", "_new_shape", "_listed_patterns", "_withheld_partitions"}
SHOW_ONLY_NAMES |= {"_is_bound", "_restored_tables", "_role_id_prefix", "_former_schema_name", "_kept_exclusions"}
OF_PRODUCERS |= SHOW_ONLY_NAMES | {"_give_way", "_bind_tables"}
OF_RELAYS |= {"_serve_follower", "_answer_follower", "_poll", "_hold_topics", "_swap_rules", "_guard_topics", "_give_up"}
OF_RELAYS |= {"_swap_alerts", "_admit", "_look_at_standbys", "_commit_on_standbys", "_fetch_by_ids"}
OF_MONITORS |= {"_problem_of_followed", *(f"SELECT on {name}" for name in ("followed_schemas", "left_out_tables", "captured_schemas"))}
OF_PRODUCERS |= OF_MONITORS | {"reset_for_tests", "ack", "nack"}
FILLING_INBOXES = {"_list_subscriptions", "_list_with_filters", "_tend_subscription", "_store_batch", "_inbox_figures"}
FILLING_INBOXES |= {"_tend_answers", "_note_discarded"}
OF_RELAYS |= FILLING_INBOXES
CALLS_OF_SUBSCRIBERS = {"_subscribe_inbox", "set_subscription", "set_consumer", "unsubscribe", "_seek_as_caller"}
CALLS_OF_SUBSCRIBERS |= {"pause_subscription", "resume_subscription", "recover_subscription", "_add_record_as_caller"}
CALLS_OF_SUBSCRIBERS |= {"receive", "complete", "fail", "snooze", "extend_lease", "subscribe_outcomes"}
CALLS_OF_SUBSCRIBERS |= {"receive_batch", "complete_batch", "fail_batch"}
CALLS_OF_SUBSCRIBERS |= {"retry_record", "resend_record", "discard_record", "resend_records", "discard_records", "resend_answers"}
FOR_SUBSCRIPTIONS = CALLS_OF_SUBSCRIBERS | {"subscribe_inbox", "seek", "add_record_for_tests", "_text"}
FOR_SUBSCRIPTIONS |= {f"SELECT on {name}" for name in ("backlog", "subscriptions", "inbox", "dead_records", "settled_dead_records")}
FOR_SUBSCRIPTIONS |= {"USAGE on schema", "DELETE on settled_dead_records"}
OF_SUBSCRIBERS = FOR_SUBSCRIPTIONS | {"REFERENCES on a column of _subscription"}
OF_OPERATORS = FOR_SUBSCRIPTIONS | {"REFERENCES on a column of _inbox_visit", "adopt", "cancel", "reschedule"}
OF_OPERATORS |= {f"SELECT on {name}" for name in ("messages", "_outgoing", "scheduled_messages")}
OF_OPERATORS |= {"expect_ack", "unexpect_ack", "set_ack_topic", "ack", "nack", "waive_ack", "waive_acks", "DELETE on waived_acks"}
OF_OPERATORS |= {f"SELECT on {name}" for name in ("expected_acks", "missing_acks", "waived_acks")}
OF_OPERATORS |= {"_try_decode", "SELECT on _inbox_problems"}  # for the console
STEPS = "SELECT proname FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace AND proname ~ '^_' AND NOT prosecdef"


def rights(cluster, dbname, role):
    """The many private steps of capture() are left out for who may call it, since they have only their caller's rights."""
    found = {right for (right,) in cluster.sql(RIGHTS, {"role": role}, dbname)}
    steps = {name for (name,) in cluster.sql(STEPS, dbname=dbname)} - OF_PRODUCERS - OF_RELAYS
    return found - steps if "capture" in found else found


def test_each_role_has_the_rights_that_it_needs_and_no_other(source, managed):
    found = [rights(managed, source.dbname, role) for role in ("stranger", "monitor", "app", "relay")]
    assert found == [set(), OF_MONITORS, OF_PRODUCERS, OF_RELAYS]


def test_the_small_script_gives_no_right_for_tables(managed, unique):
    source = Source(managed, unique)
    monitor = {"USAGE on schema", "SELECT on backlog"}
    producer = monitor | {"enqueue", "cancel", "reschedule", "consume_once", "ack", "nack", "reset_for_tests"}
    producer |= {"SELECT on messages", "INSERT on messages", "_enqueue", "_text", "_refuse_as_replica", "_refuse_topic"}
    relay = OF_RELAYS - {"_table_to_compare", "_last_unpublished", "_serve_follower", "_answer_follower"}
    assert [rights(managed, unique, role) for role in ("stranger", "monitor", "app", "relay")] == [set(), monitor, producer, relay]
    restore_without_privileges(source)
    source.sql("GRANT USAGE ON SCHEMA outbox TO PUBLIC")
    assert calls_that_go_through(source, "stranger") == set()


def test_default_privileges_give_no_right(managed, unique):
    kinds = "TABLES", "SEQUENCES", "FUNCTIONS", "SCHEMAS"
    defaults = [f"ALTER DEFAULT PRIVILEGES GRANT ALL ON {kind} TO stranger, PUBLIC;" for kind in kinds]
    source = Source(managed, unique, script="".join(defaults) + events_script())
    assert rights(managed, unique, "stranger") == set()
    source.sql(source_script())  # as an update, it brings new tables, and private and public functions
    assert rights(managed, unique, "stranger") == set()


@pytest.mark.basic
def test_a_producer_sees_no_message_and_cannot_fetch_and_a_relay_cannot_enqueue(source):
    source.sql(f"SELECT outbox.enqueue('t', 'secret'), outbox.enqueue('t', 'secret', {LATER})", user="app")
    assert source.sql("SELECT 1 FROM outbox.messages WHERE payload::integer = 1 OR true", user="app") == []
    assert source.value("SELECT count(*) FROM outbox.messages") == 2
    for user, statement in [
        ("app", "TABLE outbox._outgoing"),
        ("app", "SELECT outbox._take('me', 1000)"),
        ("app", "SELECT outbox.grant_relay('app')"),
        ("relay", "SELECT outbox.enqueue('t', 'x')"),
        ("relay", "INSERT INTO outbox.messages (topic) VALUES ('t')"),
    ]:
        with pytest.raises(errors.InsufficientPrivilege):
            source.sql(statement, user=user)


def test_revoke_takes_back_one_kind_of_rights(source, managed):
    cases = [
        ("producer", "relay", OF_RELAYS),
        ("relay", "producer", OF_PRODUCERS),
        ("operator", "subscriber", OF_SUBSCRIBERS),
        ("subscriber", "operator", OF_OPERATORS),
    ]
    for first, second, left in cases:
        role = f"former_{first}"
        managed.sql(f"CREATE ROLE {role}")
        source.sql(f"SELECT outbox.grant_{first}('{role}'), outbox.grant_{second}('{role}'), outbox.revoke_{first}('{role}')")
        assert rights(managed, source.dbname, role) == left, role
        source.sql(f"SELECT outbox.revoke_{second}('{role}')")
    source.sql(source_script())
    for first, *_ in cases:
        assert rights(managed, source.dbname, f"former_{first}") == set(), first


def test_revoke_leaves_the_owner_its_rights(source, managed):
    before = rights(managed, source.dbname, "owner")
    source.sql("SELECT outbox.revoke_producer('owner'), outbox.revoke_relay('owner')")
    assert rights(managed, source.dbname, "owner") == before


def calls_that_go_through(source, role):
    """The functions with the owner's rights, and those that grant, which do not refuse the role. It pretends to have taken the source."""
    calls = source.sql("""
        SELECT proname, format('SELECT outbox.%I(%s)', proname,
                               (SELECT string_agg('NULL::' || t::regtype, ', ' ORDER BY n)
                                FROM unnest(proargtypes) WITH ORDINALITY a (t, n)))
        FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace AND (prosecdef OR proname ~ '^(grant|revoke)_')
          AND prorettype <> 'trigger'::regtype""")
    assert len(calls) >= 13
    passed = set()
    with source.connect(role, autocommit=True) as session:
        session.execute(f"SET outbox_source.relay = 'me'; SET outbox_source.relay_version = '{released.LAST}'")
        for name, call in calls:
            try:
                with session.transaction(force_rollback=True):
                    session.execute(call.replace("(NULL::text", "('me'"))
            except errors.InsufficientPrivilege:
                continue
            except psycopg.Error:
                pass
            passed.add(name)
    # _bind_tables takes no argument, and does what the next look would do. A subscriber's calls check their arguments first.
    return passed - SHOW_ONLY_NAMES - {"_bind_tables"} - CALLS_OF_SUBSCRIBERS


CALLS_OF_PRODUCERS = {"_enqueue", "cancel", "reschedule", "consume_once", "ack", "nack"}
CALLS_OF_PRODUCERS |= {"_send_change", "_note_difference", "_look_at", "_has_dead_letters", "_note_shape", "reset_for_tests"}
CALLS_OF_RELAYS_IN_0_3 = {"_take", "_open_window", "_fetch", "_settle", "_tidy"}
CALLS_OF_RELAYS = CALLS_OF_RELAYS_IN_0_3 | {"_count_waiting", "_captured_tables", "_table_to_compare", "_last_unpublished"}
CALLS_OF_RELAYS |= {"_answer_follower", "_poll", "_hold_topics", "_swap_rules", "_guard_topics", "_give_up"} | FILLING_INBOXES
CALLS_OF_RELAYS |= {"_swap_alerts", "_admit", "_look_at_standbys", "_commit_on_standbys", "_fetch_by_ids"}


def restore_without_privileges(source):
    dump = source.cluster.dump("--no-acl", dbname=source.dbname)
    source.sql("DROP SCHEMA outbox CASCADE")
    source.cluster.restore(dump, source.dbname)


@pytest.mark.release
def test_after_a_restore_without_privileges_functions_refuse_and_nobody_else_sees_or_changes_a_subscription(source):
    source.sql("SELECT outbox.allow_data_loss(true), outbox.subscribe_inbox('s', 't')")
    source.sql("SELECT outbox.add_record_for_tests('s', 'secret', key) FROM unnest('{a, b}'::text[]) key")
    (lease, leased), (failed, dead) = source.sql("SELECT lease, record_id FROM outbox.receive('s', 2)")
    source.sql("SELECT outbox.fail(%s, 'declined', false)", [failed])
    restore_without_privileges(source)
    source.sql("GRANT USAGE ON SCHEMA outbox TO PUBLIC")
    assert calls_that_go_through(source, "stranger") == set()
    assert calls_that_go_through(source, "owner") >= CALLS_OF_PRODUCERS | CALLS_OF_RELAYS
    arguments = {name: "'s'" for name in CALLS_OF_SUBSCRIBERS} | {
        "_subscribe_inbox": "'new', 't', 'earliest', 1, '1 s', '1 s', 1, '1 s', true",
        "subscribe_outcomes": "'new', 't'",
        "_seek_as_caller": "'s', 'earliest', NULL",
        "_add_record_as_caller": "'s', 'x', NULL, NULL",
        "set_consumer": "'s', 'c'",
        "complete": f"'{lease}'",
        "fail": f"'{lease}', 'why'",
        "complete_batch": f"'{{{lease}}}'",
        "fail_batch": f"'{{{lease}}}', 'why'",
        "snooze": f"'{lease}', '1 s'",
        "extend_lease": f"'{lease}', '1 s'",
        "retry_record": f"'{leased}'",
        "resend_record": f"'{dead}'",
        "discard_record": f"'{dead}', 'why'",
        "discard_records": "'s', 'why'",
        "resend_answers": "'s', NULL",
    }
    with source.connect("stranger", autocommit=True) as session:
        for name, given in arguments.items():
            with pytest.raises(errors.InsufficientPrivilege, match="not a subscriber"):
                session.execute(f"SELECT outbox.{name}({given})")
        for statement in ("SELECT outbox.allow_data_loss(false)", "TABLE outbox.inbox", "TABLE outbox.dead_records"):
            with pytest.raises(errors.InsufficientPrivilege):
                session.execute(statement)


@pytest.mark.release
def test_after_a_restore_without_privileges_a_grant_gives_what_it_gives_at_a_new_source(source, managed):
    restore_without_privileges(source)
    source.sql("GRANT ALL ON outbox._outgoing TO app")  # as default privileges do
    source.sql("SELECT outbox.grant_producer('app')")
    assert calls_that_go_through(source, "app") == CALLS_OF_PRODUCERS
    source.sql("SELECT outbox.grant_relay('relay')")
    found = [rights(managed, source.dbname, role) for role in ("stranger", "monitor", "app", "relay")]
    assert found == [set(), OF_MONITORS, OF_PRODUCERS, OF_RELAYS]


def test_a_grant_on_all_functions_makes_no_relay(source):
    source.sql("GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA outbox TO app")
    assert calls_that_go_through(source, "app") == CALLS_OF_PRODUCERS
    source.sql(source_script())
    assert calls_that_go_through(source, "app") == CALLS_OF_PRODUCERS
    assert calls_that_go_through(source, "relay") == CALLS_OF_RELAYS


@pytest.mark.release
def test_an_update_closes_what_was_open_at_a_source_of_0_3(managed, unique):
    source = Source(managed, unique, script=released_script("0.3"))
    source.sql("GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA outbox TO app, PUBLIC")
    assert calls_that_go_through(source, "app") >= CALLS_OF_RELAYS_IN_0_3
    source.sql(source_script())
    assert [calls_that_go_through(source, role) for role in ("app", "relay")] == [CALLS_OF_PRODUCERS, CALLS_OF_RELAYS]
    managed.dropdb(unique)


def test_a_function_of_the_application_enqueues_with_the_rights_of_its_owner(source, managed):
    managed.psql(
        """CREATE FUNCTION place_order() RETURNS uuid LANGUAGE sql SECURITY DEFINER AS $$ SELECT outbox.enqueue('t', 'x') $$;
           ALTER FUNCTION place_order OWNER TO app""",
        source.dbname,
    )
    assert source.value("SELECT place_order()", user="stranger")


def test_casts_output_functions_checks_and_operators_run_as_the_caller(source, managed):
    found = traps_that_run(managed, source.dbname, "app")
    assert {its for its in found if its[2] != "app"} == set()
    assert {its[:2] for its in found} >= {("enqueue", "cast_text"), ("enqueue", "cast_json"), ("cancel", "domain_check")}, "the traps work"


def test_each_function_with_the_rights_of_the_owner_sets_its_search_path_and_takes_no_argument_of_any_type(source):
    assert not source.sql("""
        SELECT oid::regprocedure FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace AND prosecdef
        AND ('search_path=pg_catalog, pg_temp' = ANY (proconfig) IS NOT TRUE
             OR EXISTS (SELECT FROM pg_type t WHERE t.oid = ANY (proargtypes) AND t.typtype = 'p'))""")
