"""No call from SQL takes the server down, whatever its arguments are and whoever makes it.

The functions are read from the catalog, so a new one is tried without a change here. The release check runs this on a server with
assertions and under sanitizers.
"""

import contextlib

import psycopg
import pytest
from harness import install_outbox, seeded, size, wait_until
from harness.subscriber import ARGUMENTS

from operate.awkward import TYPES, Awkward

SETUP = """
CREATE TABLE t (id integer PRIMARY KEY, v text); CREATE TABLE copy (LIKE t INCLUDING ALL);
CREATE FUNCTION take({arguments}) RETURNS void LANGUAGE sql AS 'SELECT';
CREATE FUNCTION note_ack(uuid, text, jsonb) RETURNS void LANGUAGE sql AS 'SELECT';
CREATE FUNCTION compensate(key text) RETURNS void LANGUAGE sql AS 'SELECT';
CREATE FUNCTION archive(regclass) RETURNS void LANGUAGE sql AS 'SELECT';
SELECT outbox.subscribe('s', 'orders', 'take'), outbox.subscribe_inbox('inbox', 'orders', timeout => '1 day');
SELECT outbox.on_ack('orders', 'note_ack'), outbox.expect_ack('orders', 's', '1 day');
SELECT outbox.capture('t', 'rows'), outbox.mirror('copy', 'rows'); INSERT INTO t VALUES (1, 'a');
CREATE TABLE ids AS SELECT outbox.enqueue('orders', 'x', 'k') AS message_id, NULL::text AS lease, NULL::uuid AS record_id;
GRANT SELECT ON ids TO PUBLIC"""
# Trigger functions and those of types cannot be called so. The others have their OUT arguments, too, if they are procedures.
FUNCTIONS = """
SELECT proname, prokind = 'p', prolang = (SELECT oid FROM pg_language WHERE lanname = 'c'),
       ARRAY(SELECT ARRAY[coalesce(proargnames[n], ''), type::regtype::text]
             FROM unnest(coalesce(proallargtypes, proargtypes::oid[])) WITH ORDINALITY AS argument (type, n)
             WHERE prokind = 'p' OR coalesce(proargmodes[n], 'i') IN ('i', 'b') ORDER BY n)
FROM pg_proc
WHERE pronamespace = 'outbox'::regnamespace AND has_function_privilege(oid, 'EXECUTE')
  AND NOT proargtypes::regtype[] && '{cstring, internal}'
ORDER BY oid::regprocedure::text COLLATE "C"
"""
# A superuser may call far more functions than the others, so three servers share them.
SHARES = [pytest.param("superuser", slice(first, None, 3), id=f"superuser-{first}") for first in range(3)]
SHARES += [pytest.param(kind, slice(None), id=kind) for kind in ("operator", "subscriber", "producer", "monitor")]
HANDLER = "outbox._make_handler('take_id', NULL, 'postgres', '')"
OF_MIRROR = "outbox._make_handler('outbox.mirror', NULL, 'postgres', '')"
EMPTY_RECORD = "NULL::text, 0, 0::bigint, NULL::bytea, NULL::bytea, NULL::jsonb, now()"


@pytest.fixture
def stage(cluster, embedded):
    for topic in ("orders", "rows"):
        embedded.create_topic(topic, partitions=1)
    install_outbox(cluster, embedded)
    cluster.psql(SETUP.format(arguments=ARGUMENTS))
    leased = wait_until(lambda: cluster.sql("SELECT lease, record_id FROM outbox.receive('inbox')"), 60)
    cluster.sql("UPDATE ids SET lease = %s, record_id = %s", leased[0])
    return cluster


def connect(cluster, role):
    """None while the server recovers."""
    with contextlib.suppress(psycopg.OperationalError):
        return cluster.connect(user=role, autocommit=True, options="-c statement_timeout=200ms")


def ends_the_session(session, call):
    """A procedure may commit, so it gets no transaction. All else is rolled back."""
    with contextlib.suppress(psycopg.Error):
        session.execute(call if call.startswith("CALL") else f"BEGIN; {call}; ROLLBACK", prepare=False)
    while not session.closed and session.info.transaction_status != psycopg.pq.TransactionStatus.IDLE:
        with contextlib.suppress(psycopg.Error):
            session.execute("ROLLBACK")
    return session.closed


HAVE_CRASHED = [
    "_call_on_ack(ROW(NULL, NULL, NULL, NULL), NULL, NULL, NULL, NULL, NULL, NULL, NULL)",
    f"_call_handler({HANDLER}, 1, 1, 1, 1, 1, 1, 1)",
    f"_call_handler({HANDLER}, gen_random_uuid(), 'a'::text, NULL::jsonb)",
    f"_call_handler({HANDLER}, {EMPTY_RECORD})",
    f"_call_handler({HANDLER}, {EMPTY_RECORD.replace('NULL::jsonb', 'to_jsonb(1)')})",
    f"_call_handler({OF_MIRROR}, {EMPTY_RECORD})",
    f"_call_on_ack({OF_MIRROR}, NULL, NULL, NULL, NULL, NULL, NULL, NULL)",
    "_bytes('outbox.messages')",
    "_lane_of('t', 'k', 1, 0)",
]


@pytest.mark.basic
def test_a_call_that_has_once_crashed_a_server_does_not(shared_cluster, database):
    with shared_cluster.connect(database, autocommit=True) as session:
        session.execute("CREATE FUNCTION take_id(message_id text) RETURNS void LANGUAGE sql AS 'SELECT'")
        for call in HAVE_CRASHED:
            assert not ends_the_session(session, f"SELECT outbox.{call}"), call


@pytest.mark.release
@pytest.mark.timeout(3600)
@pytest.mark.parametrize(("kind", "share"), SHARES)
@pytest.mark.sanitized
def test_no_awkward_call_ends_its_session(stage, kind, share):
    stage.sql(f"CREATE ROLE caller LOGIN {({'superuser': 'SUPERUSER', 'monitor': 'IN ROLE pg_monitor'}).get(kind, '')}")
    if kind == "superuser":  # A private function may take a wrong argument for a bug in outbox, and say so in an error.
        stage.sql("ALTER ROLE caller SET log_min_messages = log")
    if kind in ("operator", "subscriber", "producer"):
        stage.sql(f"SELECT outbox.grant_{kind}('caller'); ALTER TABLE t OWNER TO caller")
    awkward, fatal = Awkward(seeded(f"awkward calls of {kind}"), stage.sql(TYPES)), []
    session, call = connect(stage, "caller"), ""
    functions = stage.sql(FUNCTIONS, user="caller")[share]
    assert len(functions) > 10
    for name, is_procedure, is_in_c, arguments in functions:
        for _ in range(size(1, 10) * (60 if is_in_c else 4) if arguments else 1):
            given = ", ".join(awkward.argument(*argument) for argument in arguments)
            before, call = call, f"{'CALL' if is_procedure else 'SELECT'} outbox.{name}({given})"
            if ends_the_session(session, call):
                fatal.append(f"{before}; {call}")
                wait_until(lambda: stage.log.count("all server processes terminated") >= len(fatal), 20, call)
                session = wait_until(lambda: connect(stage, "caller"), 60)
                break
    assert not fatal, "one call of each pair, or a process that it has started, has crashed:\n" + "\n".join(fatal)
    assert "terminated by signal" not in stage.log
