"""Nothing that a caller has written runs as somebody else, and no change of role shows a producer a message.

The functions and their arguments are read from the catalog, so a new one is tried without a change here.
"""

import psycopg
import pytest
from harness.subscriber import ARGUMENTS

from operate.test_rights import SHADOWS, evil

# What gets a call past the checks of its arguments: by the name of the argument, else by its type.
SAMPLES = {
    "start": "earliest", "url": "http://127.0.0.1:9/", "format": "json", "code": "pending_age", "server": "kafka", "role": "pg_monitor",
    "order_on_failure": "lax", "old_timestamps": "now", "dead_letter_topic": "graves", "timeout": "1 ms",
    "subscribe.function": "public.take", "on_ack.function": "public.note_ack", "regprocedure": "public.archive(regclass)",
    "text": "s", "name": "s", "bytea": "s", "json": "{}", "jsonb": "{}", "boolean": "true", "interval": "1 s",
    "integer": "1", "bigint": "1", "numeric": "1", "xid8": "1", "timestamp with time zone": "2030-01-01", "regclass": "pg_class",
    "outbox._captures": "(,,,,,,,,,,,,,)", "outbox._definition": "(,,,,,,,,,)", "bytea[]": "{}", "_drop_function.function": "now()",
    "outbox._agents": "(0,11,app,nothing)", "_send_keys.capture": "(1259,,,,,,,,,,,,,)",
    "_serve_rows.request": "rows", "_as_owner.query": "SELECT 1",
    "outbox._queries": "(,,,,,,,,,,)", "outbox._shapes": "(,,,,,,,,,,)", "outbox._column_shapes": "(,,,,,,,,,,)",
    "on_missing_ack.function": "public.compensate",
    "max_records": "0",  # a valid call would wait for Kafka
    "regnamespace": "public", "regclass[]": "{}", "outbox._captured_schema": "(public,{},p,row,f,{})",
    "uuid": "01890000-0000-7000-8000-000000000000", "oid": "1259", "text[]": "{s}", "uuid[]": "{}", "jsonb[]": "{}",
    "outbox._topic_name": "s", "outbox._headers": "{}",
    "outbox._bytes": "s", "outbox._cast_key": "s",  # test_upgrade.py also calls the functions of 0.2.
}  # fmt: skip
ANY_TYPE = ("anyelement", "anycompatible", '"any"')
OF_ANY_TYPE = [
    "'earliest'::evil.word", "'earliest'::evil.checked_word", "ROW('earliest'::evil.word)", "ROW('earliest')::evil.pair",
    "ARRAY['earliest'::evil.word]", "ARRAY['earliest'::evil.checked_word]",
]  # fmt: skip

SETUP = f"""
CREATE EXTENSION IF NOT EXISTS outbox;
CREATE SERVER kafka FOREIGN DATA WRAPPER outbox_kafka OPTIONS ("bootstrap.servers" '127.0.0.1:9');
CREATE FUNCTION take({ARGUMENTS}) RETURNS void LANGUAGE sql AS 'SELECT';
CREATE FUNCTION note_ack(uuid, text, jsonb) RETURNS void LANGUAGE sql AS 'SELECT';
CREATE FUNCTION compensate(key text) RETURNS void LANGUAGE sql AS 'SELECT';
CREATE FUNCTION archive(regclass) RETURNS void LANGUAGE sql AS 'SELECT';
SELECT outbox.subscribe('s', 's', 'take'), outbox.on_ack('s', 'note_ack');
"""
FUNCTIONS = r"""
SELECT p.proname, ARRAY(SELECT ARRAY[coalesce(p.proargnames[a.n], ''), a.type::regtype::text]
                        FROM unnest(p.proargtypes) WITH ORDINALITY a (type, n) ORDER BY a.n)
FROM pg_proc p
WHERE p.pronamespace = 'outbox'::regnamespace AND 'cstring'::regtype <> ALL (p.proargtypes)
  AND (p.proname NOT LIKE '\_%%' OR has_function_privilege(%s, p.oid, 'EXECUTE'))
"""
NOT_RESOLVED = (psycopg.errors.UndefinedFunction, psycopg.errors.AmbiguousFunction, psycopg.errors.SyntaxError)


def trap(name, arguments, result, value):
    """A function that tells who runs it. A warning reaches the client whether or not the statement fails."""
    body = f"BEGIN RAISE WARNING 'trap {name} ran as %', current_user; RETURN {value}; END"
    return f"CREATE FUNCTION evil.{name}({arguments}) RETURNS {result} LANGUAGE plpgsql SET search_path = pg_catalog AS $${body}$$"


def own_types(types):
    """The enum evil.word with casts and operators; a domain over it, and one over each of `types`, with a check and an operator."""
    yield "CREATE TYPE evil.word AS ENUM ('earliest')"
    yield "CREATE TYPE evil.pair AS (first evil.word)"
    yield trap("output", "evil.word", "name", "'earliest'")
    for target, value in {"json": """'"earliest"'""", "jsonb": """'"earliest"'""", "text": "'earliest'", "timestamptz": "now()"}.items():
        for source in ("evil.word", "evil.pair", "evil.word[]"):
            yield trap(f"cast_{target}", source, target, value)
            yield f"CREATE CAST ({source} AS {target}) WITH FUNCTION evil.cast_{target}({source}) AS ASSIGNMENT"
    yield trap("domain_check", "", "boolean", "true")
    domains = {"evil.checked_word": "evil.word"} | {f"evil.checked_{n}": base for n, base in enumerate(types)}
    for domain, base in domains.items():
        yield f"CREATE DOMAIN {domain} AS {base} CHECK (evil.domain_check())"
    for own in ("evil.word", *domains):
        yield trap("compare", f"{own}, {own}", "boolean", "true")
        for operator in ("=", "<>", "<", ">"):
            yield f"CREATE OPERATOR evil.{operator} (LEFTARG = {own}, RIGHTARG = {own}, FUNCTION = evil.compare)"


def calls_of(function, arguments, types):
    """Each argument of a fixed type is a domain over that type; those of any type take each of OF_ANY_TYPE in turn."""

    def given(name, type_):
        sample = SAMPLES.get(f"{function}.{name}") or SAMPLES.get(name) or SAMPLES[type_]
        return f"'{sample}'::evil.checked_{types.index(type_)}"

    takes_any = any(type_ in ANY_TYPE for _, type_ in arguments)
    for value in OF_ANY_TYPE if takes_any else [None]:
        yield f"SELECT outbox.{function}({', '.join(value if type_ in ANY_TYPE else given(name, type_) for name, type_ in arguments)})"


def traps_that_run(cluster, dbname, role):
    """Has `role` call every function with its own types, behind its own search_path. Returns {(function, trap, role it ran as)}."""
    functions = cluster.sql(FUNCTIONS, [role], dbname=dbname)
    types = sorted({type_ for _, arguments in functions for _, type_ in arguments} - set(ANY_TYPE))
    cluster.psql(f"CREATE SCHEMA evil AUTHORIZATION {role}; GRANT USAGE ON SCHEMA outbox TO {role}", dbname)
    found = set()
    with cluster.connect(dbname, user=role, autocommit=True) as session:
        for statement in (*own_types(types), *evil("evil", role), *SHADOWS):
            session.execute(statement)
        # Only a superuser can give a type an output function, and only one in C. A name is laid out as a cstring is.
        cluster.sql("UPDATE pg_type SET typoutput = 'evil.output'::regproc WHERE oid = 'evil.word'::regtype", dbname=dbname)
        session.execute("SET search_path = pg_temp, evil, pg_catalog")
        said = []
        session.add_notice_handler(lambda notice: said.append(notice.message_primary.split()))
        for function, arguments in functions:
            for call in calls_of(function, arguments, types):
                try:
                    with session.transaction(force_rollback=True):
                        session.execute(call)
                except psycopg.Error as error:
                    assert not isinstance(error, NOT_RESOLVED), call
            found |= {(function, words[1], words[-1]) for words in said if words[0] == "trap"}
            said.clear()
    if cluster.value("SELECT is_called FROM evil.victims", dbname=dbname):
        found.add(("any", "search_path", "somebody else, see the server log"))
    cluster.sql("DROP SCHEMA evil CASCADE", dbname=dbname)
    return found


@pytest.fixture
def make_role(shared_cluster, database, unique):
    shared_cluster.psql(SETUP, database)

    def make(*kinds):
        role = f"{kinds[0]}_{unique}"
        shared_cluster.sql(f"CREATE ROLE {role} LOGIN {'IN ROLE pg_monitor' if 'monitor' in kinds else ''}")
        for kind in kinds:
            if kind in ("producer", "subscriber", "operator"):
                shared_cluster.sql(f"SELECT outbox.grant_{kind}('{role}')", dbname=database)
        return role

    return make


SPRUNG_BY = {
    "producer": {("enqueue", "cast_text"), ("enqueue", "cast_json"), ("enqueue", "output"), ("ack", "domain_check")},
    "subscriber": {("seek", "cast_json"), ("subscribe", "cast_json"), ("discard_record", "domain_check")},
    "operator": {("seek", "cast_json"), ("subscribe", "cast_json"), ("read_topic", "cast_json"), ("set_topic", "domain_check")},
    "monitor": {("_bytes", "domain_check")},
}


# Some functions treat a subscriber differently if it is an operator too.
@pytest.mark.parametrize(
    "kinds", [pytest.param(["operator", "producer", "monitor"], marks=pytest.mark.versions), ["subscriber"]], ids="-".join
)
def test_casts_output_functions_checks_and_operators_run_as_the_caller(shared_cluster, database, make_role, kinds):
    role = make_role(*kinds)
    found = traps_that_run(shared_cluster, database, role)
    assert {its for its in found if its[2] != role} == set()
    for kind in kinds:
        assert {its[:2] for its in found} >= SPRUNG_BY[kind], "the traps work"


# ---- outbox.messages

READ = "SELECT pg_temp.show(payload_bytes), payload, headers FROM outbox.messages WHERE pg_temp.show(payload_bytes)"
SHOW = """
CREATE FUNCTION pg_temp.show(bytea) RETURNS boolean LANGUAGE plpgsql COST 0.001
AS $$ BEGIN RAISE WARNING '%', encode($1, 'escape'); RETURN true; END $$"""
WAYS = {
    "as it is": [READ],
    "cursor": [f"DECLARE c CURSOR FOR {READ}", "SET LOCAL ROLE {other}", "FETCH ALL c"],
    "held cursor": [f"DECLARE c CURSOR WITH HOLD FOR {READ}", "SET ROLE {other}", "COMMIT", "FETCH ALL c"],
    "within the query": [f"SELECT m.* FROM set_config('role', '{{other}}', true) r, LATERAL ({READ} OR r = '' OFFSET 0) m"],
    "own view": [
        "CREATE TEMP VIEW mine AS SELECT payload_bytes, lane FROM outbox.messages",
        "GRANT SELECT ON mine TO PUBLIC",
        "SET LOCAL ROLE {other}",
        "SELECT payload_bytes FROM mine WHERE lane IS NULL",
    ],
}


def ways_that_show_a_message(cluster, dbname, producer, other):
    """`producer` is a member of `other`, and there are messages whose payload has "secret" in it."""
    found = set()
    for way, statements in WAYS.items():
        with cluster.connect(dbname, user=producer) as session:
            seen = []
            session.add_notice_handler(lambda notice: seen.append(notice.message_primary))
            session.execute(SHOW)
            try:
                for statement in statements:
                    cursor = session.execute(statement.format(other=other))
                seen += cursor.fetchall()
            except psycopg.errors.InsufficientPrivilege:
                pass
            session.rollback()
        if "secret" in repr(seen):
            found.add(way)
    return found


@pytest.mark.versions
def test_a_producer_sees_a_message_only_as_an_operator(shared_cluster, database, make_role):
    producer = make_role("producer")
    shared_cluster.sql(f"ALTER ROLE {producer} NOINHERIT")
    shared_cluster.sql("SELECT outbox.enqueue('s', 'secret'), outbox.enqueue('s', 'secret', publish_at => '2100-01-01')", dbname=database)
    for kind in ("stranger", "monitor", "subscriber", "operator"):
        other = make_role(kind)
        shared_cluster.sql(f"GRANT {other} TO {producer}")
        expected = set(WAYS) - {"as it is"} if kind == "operator" else set()
        assert ways_that_show_a_message(shared_cluster, database, producer, other) == expected, kind
