"""outbox-source.sql without a relay: it treats calls as the extension does, installs without a superuser, and keeps roles apart."""

import datetime
import itertools

import psycopg
import pytest
from harness import Cluster, seeded, size, wait_until
from harness.source import WITHOUT_LIBRARY, Source, released_script, source_script
from psycopg import errors

from operate.test_rights_of_callers_code import traps_that_run


@pytest.fixture(scope="module")
def managed():
    with Cluster(WITHOUT_LIBRARY) as cluster:
        cluster.psql("CREATE ROLE owner LOGIN; CREATE ROLE app LOGIN; CREATE ROLE relay LOGIN; CREATE ROLE stranger LOGIN")
        cluster.sql("CREATE ROLE monitor LOGIN IN ROLE pg_monitor")
        yield cluster


@pytest.fixture
def source(managed, unique):
    yield Source(managed, unique)
    managed.dropdb(unique)


@pytest.fixture
def empty(managed, unique):
    """The name of an empty database of the role `owner`."""
    managed.sql(f"CREATE DATABASE {unique} OWNER owner")
    yield unique
    managed.dropdb(unique)


# ---- the same calls in the extension and at a source

TYPES = """
CREATE TYPE mood AS ENUM ('glad');
CREATE TYPE pair AS (id bigint, note text);
CREATE DOMAIN blob AS bytea; CREATE DOMAIN word AS text; CREATE DOMAIN doc AS jsonb; CREATE DOMAIN number AS bigint;
CREATE DOMAIN checked_pair AS pair; CREATE DOMAIN inner_blob AS blob;
SELECT outbox.enqueue('first', 'The extension makes its first segment.');
"""
UUID = "'01890000-0000-7000-8000-00000000000A'"
TOPICS = ["'t'", "'t'::text", "'t'::varchar", "'t'::name", "'t'::word"]
PAYLOADS = [
    "'é'", "''", "NULL", "'é'::text", "'é'::varchar", "'é'::char(4)", "'é'::name", "'é'::word", "NULL::text", "NULL::bytea", "NULL::jsonb",
    """'{"é" :1}'::json""", """'{"é" :1}'::jsonb""", """'{"é" :1}'::doc""", "'null'::jsonb", r"'\x00ff'::bytea", r"'\x00ff'::blob",
    r"'\x00ff'::inner_blob", "''::bytea", "1", "1.50", "1.5::float8", "true", "ARRAY[1, 2]", "ARRAY[(1, 'é')::pair]", "'glad'::mood",
    f"{UUID}::uuid", "'2030-01-01'::date", "ROW(1, NULL::text)", "(1, 'é')::pair", "(1, 'é')::checked_pair", "NULL::pair",
    "(NULL, NULL)::pair", "(SELECT r FROM (SELECT 1 AS a, 'é' AS b) r)", "'127.0.0.1'::inet",
]  # fmt: skip
KEYS = [
    "'é'", "''", "NULL", "'042'", "'é'::text", "'é'::varchar", "'é'::char(4)", "'é'::word", "7::smallint", "-7", "9007199254740993", "1.50",
    "7::number", "NULL::bigint", f"{UUID}::uuid", "NULL::uuid", r"'\x00ff'::bytea", r"'\x00ff'::blob", "NULL::bytea",
]  # fmt: skip
HEADERS = [
    "{}", "null", '{"é": "ü", "": ""}', '{"a": null, "b": [], "c": ["y", 1.50, null, true], "d": 1e3}', '{"outbox": 1, "id2": 1, "ID": 1}',
    "[]", '"a"', "1", "no JSON", "", '{"a": {}}', '{"a": [[]]}', '{"a": [{}]}', '{"id": 1}', '{"id": null}', '{"id": []}', '{"outbox-": 1}',
    r'{"a": "\u0000"}', '{"outbox-partition": 3, "outbox-timestamp": "2027-01-01 10:00+01"}', '{"outbox-partition": null}',
    '{"outbox-partition": -1}', '{"outbox-timestamp": "2027-01-01 10:00"}', '{"outbox-timestamp": [1]}', '["outbox-partition"]',
    '{"outbox-partitioner": "fnv1a_random"}',
]  # fmt: skip
ILLEGAL_TOPICS = ["NULL", "''", "'.'", "'..'", "'a b'", "'größe'", r"E'a\n'", "repeat('x', 250)", "repeat('x', 300)", "repeat('é', 200)"]
PARAMETERS = ["unknown", "text", "varchar"]
LATER = "publish_at => '2100-01-01'"


def enqueue(arguments):
    return f"SELECT outbox.enqueue({arguments}) IS NOT NULL"


def calls_with_types():
    for topic, payload, key in itertools.product(TOPICS, ["'x'", "'{}'::jsonb", "'x'::bytea", "ROW(1)"], ["", ", 'k'", ", 1"]):
        yield [enqueue(f"{topic}, {payload}{key}")]
    for payload, key in itertools.product(PAYLOADS, ["", ", 'k'", ", 1", f", {UUID}::uuid", ", 'k'::bytea"]):
        yield [enqueue(f"'t', {payload}{key}")]
    # Beside a bytea key the extension takes a payload without a type as bytea, and a source as text.
    for payload, rest in itertools.product([r"'\x7b7D'", r"'\x'", r"'\x7b and more'"], ["", ", 1", "::text, 'k'::bytea"]):
        yield [enqueue(f"'t', {payload}{rest}")]
    for payload, key in itertools.product(["'x'", "'x'::text", "'{}'::jsonb", "'x'::bytea"], KEYS):
        yield [enqueue(f"'t', {payload}, {key}")]
    for payload, cast in itertools.product(["'x'", "'x'::bytea", "ROW(1)"], ["", "::jsonb", "::json", "::text", "::varchar", "::doc"]):
        for headers in ("""'{"h": "é"}'""", "NULL"):
            yield [enqueue(f"'t', {payload}, 1, {headers}{cast}")]
            yield [enqueue(f"headers => {headers}{cast}, payload => {payload}, topic => 't'")]
    for types in itertools.product(PARAMETERS, [*PARAMETERS, "json", "jsonb", "bytea"], [*PARAMETERS, "bigint"], [*PARAMETERS, "jsonb"]):
        prepare = f"PREPARE call ({', '.join(types)}) AS {enqueue('$1, $2, $3, $4, $5, $6')}"
        yield [prepare, """EXECUTE call('t', '{"a" :1}', '042', '{"h": 1}', NULL, 'once')"""]


def some_calls_with_types():
    """A third of them, chosen by the seed; in full size all."""
    chance = seeded("types")
    return [call for call in calls_with_types() if chance.random() < size(1 / 3, 1)]


def calls_with_checks():
    for topic in [*ILLEGAL_TOPICS, "repeat('x', 249)", "'...'", "'azAZ09._-'"]:
        yield [enqueue(f"{topic}, 'x'")]
    for headers in HEADERS:
        yield [enqueue(f"'t', 'x', headers => '{headers}'")]
        yield [f"SET LOCAL outbox.headers = '{headers}'", enqueue("'t', 'x'"), enqueue("""'t', 'x', 1, '{"a": "own", "z": 1}'""")]
    yield ["""SET LOCAL outbox.headers = '{"a": 1}'""", enqueue("'t', 'x', 1, 'null'"), enqueue("'t', 'x', 1, '[]'")]
    yield ["""SET LOCAL outbox.headers = '{"a": 1}'""", enqueue("'t', repeat('x', 999990)"), enqueue("'t', repeat('x', 999991)")]
    for size in (32759, 32760):
        yield [f"""SET LOCAL outbox.headers = '{{"a": "{"x" * size}"}}'""", enqueue("'t', 'x'")]
    fitting = {"": 1000000, ", 'é'": 999998, """, 123, '{"name": "éa"}'""": 999982, """, NULL, '{"a": [1, null]}'""": 999981}
    fitting[""", NULL, '{"name": []}'"""] = 999988
    for rest, size in fitting.items():
        yield [enqueue(f"'t', repeat('x', {size}){rest}")]
        yield [enqueue(f"'t', repeat('x', {size + 1}){rest}")]
    yield [enqueue("""'t', repeat('x', 900000), headers => '{"large": 1e100000}'""")]
    writes = ["enqueue('t', 'x')", f"cancel({UUID})", f"reschedule({UUID}, now())", "consume_once('c', 'm')"]
    for statement in [*(f"SELECT outbox.{call}" for call in writes), "INSERT INTO outbox.messages (topic) VALUES ('t')"]:
        yield ["SET TRANSACTION READ ONLY", statement]


def calls_for_once_and_later():
    for key in ("'é'", "''", "NULL", "repeat('k', 2000)", "repeat('k', 2001)"):
        for topic in ("t", "other"):
            yield [f"SELECT outbox.enqueue('t', '1', dedup_key => {key}) = outbox.enqueue('{topic}', '2', dedup_key => {key})"]
    for moment in ("'2100-01-01'", "'2000-01-01'", "now()", "NULL", "'infinity'", "'-infinity'"):
        yield [enqueue(f"'t', 'x', publish_at => {moment}")]
        yield [f"SELECT outbox.cancel(outbox.enqueue('t', 'x', publish_at => {moment}))"]
        yield [f"SELECT outbox.reschedule(outbox.enqueue('t', 'x', {LATER}), {moment})"]
    for keep in ("", ", true", ", false", ", NULL"):
        yield [f"SELECT outbox.cancel(outbox.enqueue('t', '1', {LATER}, dedup_key => 'k'){keep})", enqueue("'t', '2', dedup_key => 'k'")]
    for message_id in (UUID, "NULL"):
        yield [f"SELECT outbox.cancel({message_id})"]
        yield [f"SELECT outbox.reschedule({message_id}, now())"]
    for consumer, message_id in itertools.product(
        ["'c'", "''", "NULL", "repeat('c', 255)", "repeat('c', 256)"], ["'m'", "''", "NULL", "NULL::uuid", "repeat('m', 2001)"]
    ):
        yield [f"SELECT outbox.consume_once({consumer}, {message_id})"] * 2 + [f"SELECT outbox.consume_once('other', {message_id})"]
    yield [f"SELECT outbox.consume_once('c', {its})" for its in (f"{UUID}::uuid", UUID.lower(), UUID)]


def inserts():
    for columns, values in [
        ("", ""), (", key, payload, headers", """, 'é', 'ü', '{"h": 1}'"""), (", key_bytes, payload_bytes", r", '\xff', '\x00'"),
        (", key, key_bytes", ", 'k', 'k'"), (", payload, payload_bytes", ", 'p', 'p'"), (", headers", ", 'null'"),
        (", headers", """, '{"id": 1}'"""), (", payload", r", '\x7b7d'"), (", message_id", f", {UUID}"), (", lane", ", 1"),
        (", state", ", 'dead'"), (", kafka_offset", ", 1"), (", enqueued_at", ", now()"), (", message_id, lane", ", NULL, NULL"),
    ]:  # fmt: skip
        returning = "message_id IS NULL, topic, key, payload, key_bytes, payload_bytes, headers, state"
        yield [f"INSERT INTO outbox.messages (topic{columns}) VALUES ('t'{values}) RETURNING {returning}"]
    yield ["INSERT INTO outbox.messages (payload) VALUES ('x')"]
    yield ["RESET ROLE", "SET LOCAL session_replication_role = replica", "INSERT INTO outbox.messages (topic) VALUES ('t')"]


def calls_with_encodings():
    for text in ("'é'", r"convert_from('\xe9', 'LATIN1')", r"(SELECT E'\351')"):
        yield [enqueue(f"'t', {text}")]
        yield [enqueue(f"'t', 'x', {text}")]
        yield [enqueue(f"'t', ROW({text}::text)")]
        yield [enqueue(f"'t', jsonb_build_array({text})")]
        yield [enqueue(f"'t', 'x', 1, jsonb_build_object({text}, {text})")]
        yield [enqueue(f"'t', 'x', dedup_key => {text}")]
    yield [enqueue("'t', repeat('é', 500000)")]
    yield [enqueue("'t', repeat('é', 500001)")]


def outcome(session, statements):
    """What a producer is told, and the messages that it leaves. Nothing stays."""
    said = []

    def listen(notice):
        # Its hint names calls that a source does not have.
        if notice.message_primary != "the message is not scheduled":
            said.append((notice.severity, notice.message_primary))

    session.add_notice_handler(listen)
    try:
        with session.transaction(force_rollback=True):
            session.execute("SET LOCAL ROLE app")
            for statement in statements:
                cursor = session.execute(statement)
                said += cursor.fetchall() if cursor.description else []
            session.execute("RESET ROLE")
            said += session.execute("""
                SELECT topic, md5(key_bytes), left(encode(payload_bytes, 'escape'), 60), md5(payload_bytes), md5(headers::text), state
                FROM outbox.messages WHERE topic <> 'first' ORDER BY 1, 2, 4, 5""").fetchall()
    except psycopg.Error as error:
        # Text that is not UTF-8 is refused in PostgreSQL's words at a source.
        said.append((error.sqlstate, None if isinstance(error, errors.CharacterNotInRepertoire) else error.diag.message_primary))
    session.remove_notice_handler(listen)
    session.execute("DEALLOCATE ALL")
    return said


@pytest.mark.versions
@pytest.mark.parametrize(
    ("encoding", "calls"),
    [
        *(("UTF8", calls) for calls in (some_calls_with_types, calls_with_checks, calls_for_once_and_later, inserts)),
        ("LATIN1", calls_with_encodings),
        ("SQL_ASCII", calls_with_encodings),
    ],
)
def test_a_call_has_the_same_outcome_as_in_the_extension(encoding, calls, managed, shared_cluster, unique):
    Source(managed, unique, encoding)
    shared_cluster.createdb(unique, encoding)
    if not shared_cluster.value("SELECT to_regrole('app')"):
        shared_cluster.sql("CREATE ROLE app LOGIN")
    shared_cluster.psql("CREATE EXTENSION outbox; SELECT outbox.grant_producer('app')", unique)
    outcomes = []
    for cluster in (shared_cluster, managed):
        with cluster.connect(unique, autocommit=True, prepare_threshold=None, client_encoding="UTF8") as session:
            session.execute(TYPES)
            outcomes.append({"; ".join(call): outcome(session, call) for call in calls()})
        cluster.dropdb(unique)
    extension, source = outcomes
    differing = [f"{call[:200]}\n  extension: {its}\n  source:    {source[call]}" for call, its in extension.items() if its != source[call]]
    assert not differing, "\n".join(differing)


def test_the_name_of_a_header_without_values_counts_towards_the_limit(source, shared_cluster, database):
    call = "SELECT outbox.enqueue('t', '', headers => jsonb_build_object(repeat('n', %s), '[]'::jsonb))"
    for cluster, dbname in [(shared_cluster, database), (source.cluster, source.dbname)]:
        cluster.sql(call, [999_992], dbname)
        with pytest.raises(errors.ProgramLimitExceeded, match="message of 1000001 bytes"):
            cluster.sql(call, [999_993], dbname)


def test_an_id_is_a_uuid_of_version_7_with_the_time_of_the_call(source):
    made = source.sql("SELECT clock_timestamp(), outbox.enqueue('t', n), clock_timestamp() FROM generate_series(1, 500) n", user="app")
    epoch, ms = datetime.datetime.fromtimestamp(0, datetime.UTC), datetime.timedelta(milliseconds=1)
    assert len({its for _, its, _ in made}) == 500
    for before, its, after in made:
        assert its.version == 7
        assert (before - epoch) // ms <= its.int >> 80 <= (after - epoch) // ms


# ---- the script

SETTINGS = "SELECT name, setting FROM pg_settings ORDER BY 1"
GRANTS = """
SELECT oid::regprocedure::text, proacl::text FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace
UNION ALL SELECT relname, relacl::text FROM pg_class WHERE relnamespace = 'outbox'::regnamespace
UNION ALL SELECT nspname, nspacl::text FROM pg_namespace WHERE nspname = 'outbox' ORDER BY 1"""


@pytest.mark.parametrize("options", [[], ["--single-transaction"]], ids=["statement by statement", "in one transaction"])
@pytest.mark.basic
def test_the_owner_of_the_database_runs_the_script_in_psql_without_a_word(options, managed, empty):
    done = managed.run("psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-U", "owner", "-d", empty, *options, "-f", "-", input=source_script() * 2)
    assert (done.stdout, done.stderr or "") == ("", "")
    assert managed.value("SELECT outbox.enqueue('t', 'x')", dbname=empty, user="owner")


def test_the_script_and_the_calls_change_no_setting_of_the_session(managed, empty):
    with managed.connect(empty, "owner") as session:
        session.execute("DO $$ BEGIN END $$; SET search_path = ''")
        before = session.execute(SETTINGS).fetchall()
        session.execute(source_script())
        session.execute(f"SELECT outbox.cancel(outbox.enqueue('t', 'x', {LATER}, dedup_key => 'k')), outbox.consume_once('c', 'm')")
        assert session.execute(SETTINGS).fetchall() == before


def test_a_second_run_keeps_rights_and_data_and_waits_for_no_producer(source):
    source.sql("UPDATE outbox.settings SET max_message_bytes = 2000")
    first = source.value("SELECT outbox.enqueue('t', 'x', dedup_key => 'k')", user="app")
    grants = source.sql(GRANTS)
    with source.connect() as producer:
        producer.execute(f"SELECT outbox.enqueue('t', 'x'), outbox.enqueue('t', repeat('x', 1500), {LATER}, dedup_key => 'other')")
        producer.execute("INSERT INTO outbox.messages (topic) VALUES ('t')")
        source.sql("SET lock_timeout = '1s';" + source_script())
        assert producer.execute("SELECT outbox.enqueue('t', 'x', dedup_key => 'k')").fetchone() == (first,)
    assert source.sql(GRANTS) == grants
    assert source.sql("SELECT waiting, scheduled, max_message_bytes FROM outbox.backlog, outbox.settings") == [(3, 1, 2000)]


def test_the_script_refuses_a_database_with_the_extension(shared_cluster, database):
    with pytest.raises(errors.DuplicateObject, match="has the extension outbox"):
        shared_cluster.sql(source_script(), dbname=database)


@pytest.mark.parametrize("content", ["TABLE outbox.events ()", "FUNCTION outbox.f() RETURNS integer RETURN 1", "TYPE outbox.t AS ()"])
def test_the_script_takes_a_schema_outbox_only_if_it_is_empty(content, managed, empty):
    with managed.connect(empty, "owner", autocommit=True) as session:
        session.execute(f"CREATE SCHEMA outbox; CREATE {content}")
        with pytest.raises(errors.DuplicateSchema):
            session.execute(source_script())
        session.execute("DROP SCHEMA outbox CASCADE; CREATE SCHEMA outbox")
        session.execute(source_script())


def test_the_script_refuses_the_schema_of_another_role(managed, empty):
    managed.sql("CREATE SCHEMA outbox AUTHORIZATION stranger; GRANT ALL ON SCHEMA outbox TO owner", dbname=empty)
    with pytest.raises(errors.DuplicateSchema, match="stranger"):
        managed.sql(source_script(), dbname=empty, user="owner")


# ---- rights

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
    "_reasons_to_leave_out",
    "_problem_of_followed",
    "_read_include",
    "_is_included",
    "_unmatched_entries",
    "_warn_of_include",
    "_uncapture_unlisted",
    "_end_rewriting",
    "mark",
}
SHOW_ONLY_NAMES |= {"_promise_for", "_exclusions", "_plan_schema", "_new_shape"}
SHOW_ONLY_NAMES |= {"_is_bound", "_restored_tables", "_role_id_prefix", "_former_schema_name", "_kept_exclusions"}
OF_PRODUCERS |= SHOW_ONLY_NAMES | {"_give_way", "_bind_tables"}
OF_RELAYS |= {"_serve_follower", "_answer_follower", "_poll", "_hold_topics", "_swap_rules", "_guard_topics", "_give_up"}
OF_RELAYS |= {"_note_cluster", "_swap_alerts"}
OF_MONITORS |= {"_problem_of_followed", *(f"SELECT on {name}" for name in ("followed_schemas", "left_out_tables", "captured_schemas"))}
OF_PRODUCERS |= OF_MONITORS | {"reset_for_tests", "ack", "nack"}
FILLING_INBOXES = {"_list_subscriptions", "_tend_subscription", "_store_batch", "_inbox_figures", "_tend_answers", "_note_discarded"}
OF_RELAYS |= FILLING_INBOXES
CALLS_OF_SUBSCRIBERS = {"_subscribe_inbox", "set_subscription", "set_consumer", "unsubscribe", "_seek_as_caller"}
CALLS_OF_SUBSCRIBERS |= {"pause_subscription", "resume_subscription", "recover_subscription", "_add_record_as_caller"}
CALLS_OF_SUBSCRIBERS |= {"receive", "complete", "fail", "snooze", "extend_lease", "subscribe_outcomes"}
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


@pytest.mark.parametrize("grantee", ["stranger", "PUBLIC"])
def test_default_privileges_give_no_right(grantee, managed, empty):
    defaults = [f"ALTER DEFAULT PRIVILEGES GRANT ALL ON {what} TO {grantee};" for what in ("TABLES", "SEQUENCES", "FUNCTIONS", "SCHEMAS")]
    managed.sql("".join(defaults) + source_script(), dbname=empty, user="owner")
    assert rights(managed, empty, "stranger") == set()
    # An update brings new functions.
    managed.sql("DROP FUNCTION outbox._tidy, outbox._check_size;" + source_script(), dbname=empty, user="owner")
    assert rights(managed, empty, "stranger") == set()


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


@pytest.mark.parametrize(
    ("first", "second", "left"),
    [
        ("producer", "relay", OF_RELAYS),
        ("relay", "producer", OF_PRODUCERS),
        ("operator", "subscriber", OF_SUBSCRIBERS),
        ("subscriber", "operator", OF_OPERATORS),
    ],
)
def test_revoke_takes_back_one_kind_of_rights(first, second, left, source, managed):
    source.sql(f"SELECT outbox.grant_{first}('stranger'), outbox.grant_{second}('stranger'), outbox.revoke_{first}('stranger')")
    assert rights(managed, source.dbname, "stranger") == left
    source.sql(f"SELECT outbox.revoke_{second}('stranger');" + source_script())
    assert rights(managed, source.dbname, "stranger") == set()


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
        session.execute("SET outbox_source.relay = 'me'")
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
CALLS_OF_RELAYS |= {"_note_cluster", "_swap_alerts"}


def restore_without_privileges(source):
    dump = source.cluster.dump("--no-acl", dbname=source.dbname)
    source.sql("DROP SCHEMA outbox CASCADE")
    source.cluster.restore(dump, source.dbname)


def test_after_a_restore_without_privileges_functions_refuse_although_everybody_may_call_them(source):
    restore_without_privileges(source)
    source.sql("GRANT USAGE ON SCHEMA outbox TO PUBLIC")
    assert calls_that_go_through(source, "stranger") == set()
    assert calls_that_go_through(source, "owner") >= CALLS_OF_PRODUCERS | CALLS_OF_RELAYS


def test_after_a_restore_without_privileges_nobody_else_sees_or_changes_a_subscription(source):
    source.sql("SELECT outbox.allow_data_loss(true), outbox.subscribe_inbox('s', 't')")
    source.sql("SELECT outbox.add_record_for_tests('s', 'secret', key) FROM unnest('{a, b}'::text[]) key")
    (lease, leased), (failed, dead) = source.sql("SELECT lease, record_id FROM outbox.receive('s', 2)")
    source.sql("SELECT outbox.fail(%s, 'declined', false)", [failed])
    restore_without_privileges(source)
    source.sql("GRANT USAGE ON SCHEMA outbox TO PUBLIC")
    arguments = {name: "'s'" for name in CALLS_OF_SUBSCRIBERS} | {
        "_subscribe_inbox": "'new', 't', 'earliest', 1, '1 s', '1 s', 1, '1 s', true",
        "subscribe_outcomes": "'new', 't'",
        "_seek_as_caller": "'s', 'earliest', NULL",
        "_add_record_as_caller": "'s', 'x', NULL, NULL",
        "set_consumer": "'s', 'c'",
        "complete": f"'{lease}'",
        "fail": f"'{lease}', 'why'",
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


@pytest.mark.parametrize("grantee", ["app", "PUBLIC"])
def test_an_update_closes_what_was_open_at_a_source_of_0_3(grantee, managed, unique):
    source = Source(managed, unique, script=released_script("0.3"))
    source.sql(f"GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA outbox TO {grantee}")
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


# ---- old keys, outbox.settings and outbox.backlog


def test_a_key_counts_for_its_retention(source):
    both = "SELECT outbox.enqueue('t', 'x', dedup_key => 'k'), outbox.consume_once('c', 'm')"
    ((first, _),) = source.sql(both, user="app")
    source.sql("UPDATE outbox._seen SET seen_at = now() - interval '23 h'")
    assert source.sql(both, user="app") == [(first, False)]
    source.sql("UPDATE outbox._seen SET seen_at = now() - interval '25 h'")
    ((second, is_new),) = source.sql(both, user="app")
    assert (second == first, is_new) == (False, False)
    source.sql("UPDATE outbox.settings SET inbox_retention = '1 day'")
    assert source.sql(both, user="app") == [(second, True)]


def test_a_database_that_only_consumes_deletes_its_old_keys(source):
    source.sql("SELECT outbox.consume_once(c, n::text) FROM unnest('{old, young}'::text[]) c, generate_series(1, 10) n", user="app")
    source.sql("UPDATE outbox._seen SET seen_at = now() - interval '8 days' WHERE scope = 'old'")

    def are_gone():
        source.sql("SELECT outbox.consume_once('young', '1') FROM generate_series(1, 200)", user="app")
        return source.sql("SELECT scope, count(*) FROM outbox._seen GROUP BY 1") == [("young", 10)]

    wait_until(are_gone, message="the old keys are gone")


def test_the_limit_of_a_message_is_that_of_the_settings(source):
    source.sql("UPDATE outbox.settings SET max_message_bytes = 1000")
    source.sql("SELECT outbox.enqueue('t', repeat('x', 1000))", user="app")
    with pytest.raises(errors.ProgramLimitExceeded, match="may have 1000 bytes"):
        source.sql("SELECT outbox.enqueue('t', repeat('x', 1001))", user="app")
    for change in ("max_message_bytes = 999", "dedup_retention = '0'", "inbox_retention = '-1 day'", "one_row = false"):
        with pytest.raises(errors.CheckViolation):
            source.sql(f"UPDATE outbox.settings SET {change}")


@pytest.mark.basic
def test_the_backlog_counts_what_is_committed_and_names_the_relay_while_it_is_connected(source):
    counts = "SELECT waiting, waiting_since, dead, scheduled, relay FROM outbox.backlog"
    assert source.sql(counts, user="monitor") == [(0, None, 0, 0, None)]
    source.sql(f"SELECT outbox.enqueue('t', n), outbox.enqueue('t', n, {LATER}) FROM generate_series(1, 3) n", user="app")
    source.sql("UPDATE outbox._outgoing SET dead_reason = 'refused' WHERE payload = '1'")
    since = source.value("SELECT enqueued_at FROM outbox._outgoing WHERE payload = '2'")
    with source.connect() as producer, source.connect("relay", autocommit=True) as relay:
        producer.execute("SELECT outbox.enqueue('t', 'not committed')")
        relay.execute("SELECT outbox._take('north', 600000)")
        assert source.sql(counts, user="monitor") == [(2, since, 1, 3, "north")]
    source.wait_backlog("relay IS NULL")
