"""SQL that answers otherwise than our C++ expects causes an error, and no crash."""

import psycopg
import pytest
from harness import install_outbox, wait_until


@pytest.fixture(autouse=True)
def expect_bugs(monkeypatch):
    monkeypatch.setattr("harness.cluster.BUGS", ("terminated by signal",))


@pytest.mark.parametrize(
    ("result", "body", "words"),
    [("integer", "SELECT 1", "has type 23"), ("SETOF bytea", "SELECT ''::bytea WHERE false", "row 1 of 0")],
)
def test_a_session_gets_an_error(cluster, result, body, words):
    cluster.create_extension()
    cluster.sql(f"""CREATE TABLE t (id integer PRIMARY KEY); ALTER FUNCTION outbox._remembered RENAME TO _away;
                    CREATE FUNCTION outbox._remembered(oid) RETURNS {result} LANGUAGE sql AS $${body}$$""")
    with pytest.raises(psycopg.errors.InternalError_, match=words):
        cluster.sql("SELECT outbox.capture('t')")


def test_a_process_shows_the_error_and_goes_on(cluster, embedded):
    install_outbox(cluster, embedded)
    cluster.sql("""ALTER VIEW outbox._sources RENAME TO _away;
                   CREATE VIEW outbox._sources AS SELECT 'v', name, topic, is_group FROM outbox._away""")
    cluster.sql("SELECT outbox.watch_group(%s, 'readers')", [embedded.create_topic("t")])
    pid = wait_until(lambda: cluster.value("SELECT min(pid) FROM outbox.workers WHERE reason ~ 'column [5-9] of 4'"))
    cluster.sql("DROP VIEW outbox._sources; ALTER VIEW outbox._away RENAME TO _sources")
    wait_until(lambda: cluster.sql("SELECT reason FROM outbox.workers WHERE pid = %s", [pid]) == [(None,)])
