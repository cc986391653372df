"""The inbox of a source beside that of the extension, without Kafka. A program must not notice which of them it has."""

import pathlib
import re

import pytest

REGRESS = pathlib.Path(__file__).resolve().parents[3] / "sql"
# Subscriptions with a function, metrics, and the warning for which receive() looks at the plan of its statement.
ONLY_IN_THE_EXTENSION = re.compile(r"EXTENSION|outbox\.(subscribe\(|reject|metrics)|'(short|audit)'|JOIN got")
ALLOW_DATA_LOSS = "SET LOCAL outbox.allow_data_loss = on", "DO 'BEGIN PERFORM outbox.allow_data_loss(true); END'"

# A void function in SQL returns NULL, so count() would not count its calls.
FUNCTIONS = """
SELECT proname, concat(pg_get_function_arguments(pg_proc.oid), ' -> ', pg_get_function_result(pg_proc.oid),
                       CASE WHEN prorettype = 'void'::regtype AND lanname = 'sql' THEN ', NULL' END)
FROM pg_proc JOIN pg_language ON pg_language.oid = prolang
WHERE pronamespace = 'outbox'::regnamespace AND proname !~ '^_'
"""
COLUMNS = """
SELECT relname, string_agg(attname || ' ' || format_type(atttypid, atttypmod), ', ' ORDER BY attnum)
FROM pg_class JOIN pg_attribute ON attrelid = pg_class.oid AND attnum > 0
WHERE relnamespace = 'outbox'::regnamespace AND relkind = 'v' AND relname !~ '^_'
GROUP BY relname
"""
SHARED_FUNCTIONS = """
subscribe_inbox set_subscription set_consumer unsubscribe pause_subscription resume_subscription seek recover_subscription
receive complete fail snooze extend_lease retry_record resend_record resend_records discard_record discard_records
grant_subscriber revoke_subscriber grant_operator revoke_operator adopt add_record_for_tests reset_for_tests
subscribe_outcomes unexpect_ack set_ack_topic ack nack waive_ack waive_acks resend_answers cancel reschedule expect_ack
"""
SHARED_VIEWS = "subscriptions inbox dead_records settled_dead_records scheduled_messages expected_acks missing_acks waived_acks"
# By name: what the extension has, and what a source has in its place.
DIFFERENCES = {
    "adopt": (" -> bigint", "cluster text DEFAULT NULL::text -> void"),  # A source has no foreign server, and takes over no messages.
}


@pytest.mark.parametrize(("query", "names"), [(FUNCTIONS, SHARED_FUNCTIONS), (COLUMNS, SHARED_VIEWS)], ids=["functions", "views"])
def test_what_both_have_is_declared_alike(session_with_extension, session_with_script, query, names):
    in_extension, at_source = (session.execute(query).fetchall() for session in (session_with_extension, session_with_script))
    expected = []
    for name, declaration in in_extension:
        if name in DIFFERENCES:
            ours, theirs = DIFFERENCES[name]
            assert ours in declaration, f"{name} no longer differs in this way"
            declaration = declaration.replace(ours, theirs)
        expected.append((name, declaration))
    shared = set(names.split())
    assert shared <= {name for name, _ in expected}
    assert {row for row in at_source if row[0] in shared} == {row for row in expected if row[0] in shared}


def shared_statements(file):
    """Each statement is followed by its SQLSTATE."""
    text = re.sub(r"(?m)^--.*\n", "", (REGRESS / file).read_text())
    statements = re.findall(r"(?ms)^\\[^\n]*\n|^[^\n](?:\$\$.*?\$\$|.)*?(?:;|\\gset)\n", text)
    return "".join(f"{statement}\\echo :SQLSTATE\n" for statement in statements if not ONLY_IN_THE_EXTENSION.search(statement))


def transcript(cluster, dbname, script):
    done = cluster.run("psql", "-X", "-q", "--echo-all", "-d", dbname, "-f", "-", input=script)
    return (done.stdout + done.stderr).splitlines()


@pytest.mark.parametrize("file", ["inbox.sql", "consumer.sql", "outcome.sql", "subscription_options.sql"])
def test_the_statements_of_pg_regress_have_the_same_results_errors_and_warnings(shared_cluster, database, shared_source, file):
    script = shared_statements(file)
    expected = transcript(shared_cluster, database, script)
    assert "42501" in expected, "the statements have run"
    found = transcript(shared_source.cluster, shared_source.dbname, script.replace(*ALLOW_DATA_LOSS))
    assert found == [line.replace(*ALLOW_DATA_LOSS) for line in expected]
