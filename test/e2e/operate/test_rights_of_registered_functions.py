"""The functions of subscribe, on_ack and set_archive_function run as the very role that registered them, with the schemas it had then."""

import psycopg
import pytest
from harness import segments, wait_until
from harness.subscriber import ARGUMENTS

# Each function notes in the first table `calls` of its search_path that it has run.
FUNCTIONS = f"""
CREATE TABLE calls (kind text);
GRANT ALL ON calls TO PUBLIC;
CREATE OR REPLACE FUNCTION take({ARGUMENTS}) RETURNS void LANGUAGE sql AS $$ INSERT INTO calls VALUES ('record') $$;
CREATE FUNCTION note_ack(uuid, text, jsonb) RETURNS void LANGUAGE sql AS $$ INSERT INTO calls VALUES ('ack') $$;
CREATE FUNCTION archive(regclass) RETURNS void LANGUAGE sql AS $$ INSERT INTO calls VALUES ('segment') $$;
"""
REGISTER = "SELECT outbox.subscribe('s', %(t)s, 'take'), outbox.on_ack(%(t)s, 'note_ack'), outbox.set_archive_function('archive(regclass)')"
MAKE_SHOP = "CREATE ROLE shop LOGIN; SELECT outbox.grant_operator('shop');"
REPLACE_SHOP = f"DROP OWNED BY shop; DROP ROLE shop; {MAKE_SHOP}"
ANOTHER_ROLE = 'role "shop" is not the one that has registered function public.'


@pytest.fixture
def topic(subscriber, cluster):
    cluster.psql(FUNCTIONS + MAKE_SHOP)
    segments.configure(cluster, archive_mode="function")
    return subscriber.topic


def give_work(cluster, topic):
    """One record for the subscription and one segment for the archive; returns the id of the message."""
    message_id = cluster.value("SELECT outbox.enqueue(%s, 'x')", [topic])
    segments.roll(cluster)
    return message_id


def all_are_called(cluster, message_id):
    assert cluster.value("SELECT outbox.ack(%s, 'c')", [message_id])
    calls = "SELECT DISTINCT kind FROM public.calls ORDER BY 1"
    wait_until(lambda: cluster.sql(calls) == [("ack",), ("record",), ("segment",)], 30, lambda: cluster.sql(calls))


def none_is_called(cluster, message_id):
    with pytest.raises(psycopg.errors.UndefinedObject, match=ANOTHER_ROLE):
        cluster.sql("SELECT outbox.ack(%s, 'c')", [message_id])
    for said in ("SELECT max(reason) FROM outbox.subscriptions", "SELECT max(waits_for) FROM outbox.segments"):
        wait_until(lambda: ANOTHER_ROLE in (cluster.value(said) or ""), 30, lambda: cluster.value(said))
    assert cluster.sql("TABLE calls") == []


def test_a_new_role_with_the_name_of_a_dropped_one_must_register_again(cluster, topic):
    cluster.sql(REGISTER, {"t": topic}, user="shop")
    cluster.psql(REPLACE_SHOP)
    # To register something else revives nothing.
    cluster.sql("SELECT outbox.on_ack('other', 'note_ack'), outbox.resume_subscription('s'), outbox.adopt()", user="shop")
    message_id = give_work(cluster, topic)
    none_is_called(cluster, message_id)
    cluster.sql(REGISTER, {"t": topic}, user="shop")
    all_are_called(cluster, message_id)


@pytest.mark.release
def test_a_copy_knows_the_role_by_its_name_until_it_is_adopted(cluster, topic, make_cluster):
    cluster.sql(REGISTER, {"t": topic}, user="shop")
    copy = make_cluster({"outbox.archive_mode": "function"}, new_identity=True)
    copy.psql("CREATE ROLE earlier; CREATE ROLE shop LOGIN")
    copy.restore(cluster.dump(), "postgres")
    cluster.stop()
    copy.sql("SELECT outbox.adopt()")
    all_are_called(copy, give_work(copy, topic))
    wait_until(lambda: not copy.sql("SELECT 1 FROM outbox.segments WHERE state IN ('rolled', 'drained')"), 30, "all is archived")
    copy.psql(f"TRUNCATE calls; {REPLACE_SHOP}")
    none_is_called(copy, give_work(copy, topic))


def test_a_schema_that_gets_the_name_of_the_role_later_hides_no_table(cluster, topic):
    with cluster.connect() as session:
        session.execute('SET search_path = pg_temp, "$user", public')
        session.execute(REGISTER, {"t": topic})
    cluster.psql("CREATE SCHEMA postgres AUTHORIZATION shop; CREATE TABLE postgres.calls (kind text)")
    message_id = give_work(cluster, topic)
    cluster.psql(f"CREATE TEMP TABLE calls (kind text CHECK (false)); SELECT outbox.ack('{message_id}', 'with a temporary table')")
    all_are_called(cluster, message_id)
    assert cluster.sql("TABLE postgres.calls") == []


def test_what_a_function_does_is_recorded_under_its_role(subscriber, cluster, topic):
    cluster.sql("GRANT ALL ON got, got_n_seq TO shop")
    cluster.sql("DROP FUNCTION take")
    subscriber.define("PERFORM outbox.pause();")
    subscriber.subscribe(user="shop")
    subscriber.produce("a")
    subscriber.wait_got("a")
    assert cluster.value("SELECT paused_by FROM outbox._pause") == "shop"
    # After a function that has failed in a session, that session acts as itself again.
    cluster.sql("CREATE OR REPLACE FUNCTION note_ack(uuid, text, jsonb) RETURNS void LANGUAGE plpgsql AS $$ BEGIN RAISE 'no'; END $$")
    cluster.sql("SELECT outbox.on_ack(%s, 'note_ack'), outbox.resume()", [topic], user="shop")
    cluster.sql("SELECT outbox.unsubscribe('s')")
    with cluster.connect(autocommit=True) as session:
        with pytest.raises(psycopg.errors.RaiseException):
            session.execute("SELECT outbox.ack(outbox.enqueue(%s, 'x'), 'c')", [topic])
        session.execute("SELECT outbox.pause()")
    assert cluster.value("SELECT paused_by FROM outbox._pause") == "postgres"
