"""The script without a relay: it treats calls as the extension does, and installs without a superuser."""

import datetime
import itertools

import psycopg
import pytest
from harness import seeded, size, wait_until
from harness.source import Source, events_script
from psycopg import errors

ROLES = "CREATE ROLE stranger LOGIN; CREATE ROLE monitor LOGIN IN ROLE pg_monitor"


@pytest.fixture(scope="module")
def managed(managed):
    managed.dropdb(Source(managed).dbname)  # That leaves the roles of a source.
    managed.sql(ROLES)
    return managed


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
    for payload, rest in itertools.product([r"'\x7b7D'", r"'\x'", r"'\x7b and more'"], ["", ", 1", ", 'k'::bytea"]):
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


@pytest.mark.parametrize(
    ("encoding", "calls"),
    [
        *(pytest.param("UTF8", calls, marks=pytest.mark.versions) for calls in (some_calls_with_types, calls_with_checks)),
        *(("UTF8", calls) for calls in (calls_for_once_and_later, inserts)),
        ("LATIN1", calls_with_encodings),
        pytest.param("SQL_ASCII", calls_with_encodings, marks=pytest.mark.release),
    ],
)
def test_a_call_has_the_same_outcome_as_in_the_extension(encoding, calls, managed, shared_cluster, unique):
    Source(managed, unique, encoding)
    if encoding == "UTF8":
        shared_cluster.createdb_with_extension(unique)
    else:
        shared_cluster.create_extension(shared_cluster.createdb(unique, encoding))
    if not shared_cluster.value("SELECT to_regrole('app')"):
        shared_cluster.sql("CREATE ROLE app LOGIN")
    shared_cluster.sql("SELECT outbox.grant_producer('app')", dbname=unique)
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


@pytest.mark.parametrize(
    "options",
    [pytest.param([], marks=pytest.mark.basic), ["--single-transaction"]],
    ids=["statement by statement", "in one transaction"],
)
def test_the_owner_of_the_database_runs_the_script_in_psql_without_a_word(options, managed, empty):
    done = managed.run("psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-U", "owner", "-d", empty, *options, "-f", "-", input=events_script() * 2)
    assert (done.stdout, done.stderr or "") == ("", "")
    assert managed.value("SELECT outbox.enqueue('t', 'x')", dbname=empty, user="owner")


def test_the_script_and_the_calls_change_no_setting_of_the_session(managed, empty):
    with managed.connect(empty, "owner") as session:
        session.execute("DO $$ BEGIN END $$; SET search_path = ''")
        before = session.execute(SETTINGS).fetchall()
        session.execute(events_script())
        session.execute(f"SELECT outbox.cancel(outbox.enqueue('t', 'x', {LATER}, dedup_key => 'k')), outbox.consume_once('c', 'm')")
        assert session.execute(SETTINGS).fetchall() == before


def test_a_second_run_keeps_rights_and_data_and_waits_for_no_producer(source):
    source.sql("UPDATE outbox.settings SET max_message_bytes = 2000")
    first = source.value("SELECT outbox.enqueue('t', 'x', dedup_key => 'k')", user="app")
    grants = source.sql(GRANTS)
    with source.connect() as producer:
        producer.execute(f"SELECT outbox.enqueue('t', 'x'), outbox.enqueue('t', repeat('x', 1500), {LATER}, dedup_key => 'other')")
        producer.execute("INSERT INTO outbox.messages (topic) VALUES ('t')")
        source.sql("SET lock_timeout = '1s';" + events_script())
        assert producer.execute("SELECT outbox.enqueue('t', 'x', dedup_key => 'k')").fetchone() == (first,)
    assert source.sql(GRANTS) == grants
    assert source.sql("SELECT waiting, scheduled, max_message_bytes FROM outbox.backlog, outbox.settings") == [(3, 1, 2000)]


def test_the_script_refuses_a_database_with_the_extension(warm):
    with pytest.raises(errors.DuplicateObject, match="has the extension outbox"):
        warm.execute(events_script())


def test_the_script_takes_a_schema_outbox_only_if_it_is_empty(managed, empty):
    with managed.connect(empty, "owner", autocommit=True) as session:
        session.execute("CREATE SCHEMA outbox")
        for content in "TABLE outbox.events ()", "FUNCTION outbox.f() RETURNS integer RETURN 1", "TYPE outbox.t AS ()":
            session.execute(f"CREATE {content}")
            with pytest.raises(errors.DuplicateSchema):
                session.execute(events_script())
            session.execute("DROP SCHEMA outbox CASCADE; CREATE SCHEMA outbox")
        session.execute(events_script())


def test_an_update_tells_another_role_who_owns_the_tables(source):
    with pytest.raises(errors.InsufficientPrivilege, match="belong to role owner"):
        source.sql(events_script(), user="app")


def test_an_update_refuses_the_remains_of_a_restore_that_has_failed(source):
    source.sql("ALTER TABLE outbox._outgoing DROP CONSTRAINT _outgoing_pkey")
    with pytest.raises(errors.DataCorrupted, match="lost its primary key"):
        source.sql(events_script())


def test_the_script_refuses_the_schema_of_another_role(managed, empty):
    managed.sql("CREATE SCHEMA outbox AUTHORIZATION stranger; GRANT ALL ON SCHEMA outbox TO owner", dbname=empty)
    with pytest.raises(errors.DuplicateSchema, match="stranger"):
        managed.sql(events_script(), dbname=empty, user="owner")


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
    source.sql("UPDATE outbox._seen SET seen_at = now() - interval '10 days' WHERE scope = 'old'")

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
