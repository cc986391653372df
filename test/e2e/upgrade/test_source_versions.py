"""A source and its relay are updated at different times: each works with the other's versions, and an update loses nothing."""

import concurrent.futures
import re

import pytest
from harness import Cluster, install_outbox, released, size, wait_until
from harness.followed import QUICK
from harness.inbox import ServiceAtSource
from harness.load import Load, check
from harness.source import WITHOUT_LIBRARY, Source, TableSource, released_script, source_script, wait_source
from psycopg import errors

from upgrade.test_upgrade import FOLLOWED, wait_updated, with_present_library

VERSIONS = released.since("0.3")  # earlier ones had no sources
END_OF_STEPS = "-- script.awk turns each CREATE VIEW "


@pytest.fixture(scope="module")
def managed():
    with Cluster(WITHOUT_LIBRARY) as cluster:
        yield cluster


@pytest.fixture(scope="module", params=released.to_update(VERSIONS))
def old_script(request):
    return released_script(request.param)


def present_version():
    return re.match(r"-- outbox-source.sql ([0-9.]+):", source_script())[1]


def future_script(present_script=source_script):
    """The script of a version 10.100, which adds a column to the table of messages."""
    script = present_script()
    step = "IF installed IS NULL OR installed < '{10,100}' THEN ALTER TABLE outbox._outgoing ADD future integer; END IF;\n"
    assert script.count(END_OF_STEPS) == 1
    return script.replace(f"'{present_version()}'", "'10.100'").replace(END_OF_STEPS, step + END_OF_STEPS)


def run_present_script(source):
    """The script gives way to the relay's follower, as it does to a producer."""
    try:
        source.sql(source_script())
    except errors.LockNotAvailable:
        return False
    return True


def schema_of(source):
    """Definitions, owners, comments and rights. pg_dump lists grants in the order in which they were made, and may add a random key."""
    dump = source.cluster.dump("--schema-only", dbname=source.dbname)
    # From PostgreSQL 18 on, a NOT NULL constraint keeps the name of the table in which it was first made.
    lines = re.sub(r"CONSTRAINT \w+_not_null\d* (?=NOT NULL)", "", dump).splitlines()
    return sorted(line for line in lines if not line.startswith("\\"))


@pytest.mark.basic
def test_the_script_has_the_version_of_the_extension(shared_cluster):
    assert present_version() == shared_cluster.value("SELECT default_version FROM pg_available_extensions WHERE name = 'outbox'")


@pytest.mark.versions
@pytest.mark.parametrize("user", ["owner", "postgres"])
def test_an_updated_source_is_the_same_as_a_new_one_whoever_updates_it(managed, old_script, unique, user):
    old = Source(managed, unique, script=old_script)
    with old.connect(user) as session:
        session.execute(source_script())
        assert session.execute("SELECT current_user::text, current_setting('role')").fetchone() == (user, "none")
    assert old.value("SELECT version FROM outbox.backlog", user="app") == present_version()
    assert schema_of(old) == schema_of(TableSource(managed, f"{unique}_new"))


@pytest.mark.basic
def test_an_old_source_goes_on_before_and_after_its_update_with_messages_waiting(managed, old_script, cluster, kafka, unique):
    install_outbox(cluster, kafka)
    topic = kafka.create_topic(unique, partitions=3)
    source = Source(managed, unique, script=old_script).add_to(cluster)
    first = source.value("SELECT outbox.enqueue(%s, 'x', dedup_key => 'k', publish_at => 'infinity')", [topic], user="app")
    with Load(managed, topic, unique, writers=2) as load:
        load.wait_for_more(20)
        wait_source(cluster, "state = 'running' AND code IS NULL AND fetched > 0")
        kafka.consume(topic, until=1)
        cluster.sql("SELECT outbox.pause()")
        load.wait_for_more(20)
        source.sql(source_script())
        assert source.value("SELECT waiting > 0 AND scheduled = 1 FROM outbox.backlog")
        load.wait_for_more(20)
        cluster.sql("SELECT outbox.resume()")
    source.wait_empty()
    check(load, kafka.read_all(topic))
    assert source.value("SELECT outbox.enqueue(%s, 'x', dedup_key => 'k')", [topic], user="app") == first
    assert "permission denied" not in cluster.log


STORED_BY_0_4 = """
CREATE TABLE plain (id integer PRIMARY KEY, v text, hash text);
CREATE TABLE unseen (LIKE plain INCLUDING ALL); CREATE TABLE rekeyed (LIKE plain INCLUDING ALL);
CREATE TABLE half (LIKE plain INCLUDING ALL);
SELECT outbox.capture_schema('public', '{*.hash}'), outbox.capture('plain', condition => 'id % 2 = 1');
INSERT INTO unseen VALUES (1); INSERT INTO rekeyed VALUES (1); INSERT INTO half SELECT generate_series(1, 1500);
ALTER TABLE half ADD w integer DEFAULT 7; SELECT outbox.capture('half'), outbox.capture('rekeyed', format => 'debezium');
"""


@pytest.mark.soak
def test_the_problems_and_the_interrupted_backfill_of_a_source_of_0_4_go_on(managed, unique):
    source = Source(managed, unique, script=released_script("0.4"))
    source.sql(STORED_BY_0_4)
    with source.connect("owner", autocommit=True) as session:
        session.execute("SELECT outbox._begin_backfill('half'); SELECT outbox._send_chunk('half', false); INSERT INTO plain VALUES (1)")
        source.sql("ALTER TABLE unseen RENAME v TO w")
        source.sql(source_script())
        session.execute("SET jit = off")
        problems = "SELECT name, remedy, split_part(message, ': ', 2) FROM outbox._capture_problems ORDER BY 1"
        assert session.execute(problems).fetchall() == [
            ("public.half", "backfill", "column w was added with a value"),
            ("public.rekeyed", "repair_with_deletes", "the keys of its messages were changed"),
            ("public.unseen", "backfill", "a column was renamed to w"),
        ]
        fits = "SELECT name, outbox._fits(source, definition) FROM outbox._captures ORDER BY 1"
        assert [name for name, does in source.sql(fits) if not does] == ["public.unseen"]
        session.execute("INSERT INTO plain VALUES (3, 'a', 'secret'); INSERT INTO unseen VALUES (2, 'b', 'secret'); DELETE FROM unseen")
        session.execute("CALL outbox.backfill_schema('public')")
    assert source.sql("SELECT source::text FROM outbox.captures WHERE problem IS NOT NULL") == [("rekeyed",)]
    sent = dict(source.sql("SELECT topic, count(*) FROM outbox.messages WHERE payload NOT LIKE '%secret%' GROUP BY 1"))
    assert (sent["public.half"], sent["public.plain"], sent["public.unseen"]) == (2 * 1500, 4, 2)
    source.sql("ALTER TABLE plain ADD g text GENERATED ALWAYS AS (hash) STORED; SELECT outbox._look_at('plain')")
    source.sql("ALTER TABLE plain RENAME g TO h; INSERT INTO plain VALUES (5, 'a', 'secret')")
    assert source.sql("SELECT payload FROM outbox.messages WHERE payload LIKE '%secret%'") == []
    source.sql("ALTER TABLE plain ADD w integer DEFAULT 7")
    assert "column w was added" in source.value("SELECT problem FROM outbox.captures WHERE source = 'plain'::regclass")


def test_an_update_that_alters_a_table_gives_way_to_a_producer_before_its_timeout_and_changes_nothing(managed, unique):
    source = TableSource(managed, unique)
    before = schema_of(source)
    with source.connect() as producer:
        producer.execute("SELECT outbox.enqueue('t', 'x')")
        with source.connect("owner", autocommit=True) as session:
            session.execute("SET statement_timeout = '8 s'")
            with pytest.raises(errors.LockNotAvailable, match="could not get its locks"):
                session.execute(future_script())
    assert schema_of(source) == before
    source.sql(future_script() * 2)
    assert source.sql("SELECT payload, future FROM outbox._outgoing") == [(b"x", None)]


def test_an_update_tries_again_and_holds_no_lock_in_between(managed, unique):
    source = TableSource(managed, unique)
    pauses = """SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'
                AND pid NOT IN (SELECT pid FROM pg_locks WHERE locktype = 'relation' AND relation >= 16384)"""
    with concurrent.futures.ThreadPoolExecutor() as threads, source.connect("owner") as session, source.connect() as producer:
        producer.execute("SELECT outbox.enqueue('t', 'x')")
        update = threads.submit(session.execute, future_script())
        wait_until(lambda: update.done() or source.sql(pauses), message="the script pauses")
        producer.commit()
        update.result()
    assert source.value("SELECT version FROM outbox.backlog") == "10.100"


def test_two_runs_of_the_script_at_once_take_turns(managed, unique):
    source = TableSource(managed, unique)
    waits = "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event IN ('object', 'transactionid', 'PgSleep')"
    with concurrent.futures.ThreadPoolExecutor() as threads, source.connect("owner") as second, source.connect("owner") as first:
        first.execute(source_script())
        run = threads.submit(second.execute, source_script())
        wait_until(lambda: run.done() or source.sql(waits), message="the second run waits", interval=0.01)
        first.commit()
        run.result()


WRITES = """
SELECT outbox.enqueue('t', repeat('x', 2000), dedup_key => 'k') FROM generate_series(1, 2);
SELECT outbox.cancel(outbox.enqueue('t', 'x', publish_at => 'infinity')), outbox.consume_once('c', 'm');
INSERT INTO outbox.messages (topic) VALUES ('t'); INSERT INTO plain VALUES (1); INSERT INTO followed.t VALUES (1)"""


@pytest.mark.basic
def test_the_update_from_the_last_release_and_writers_do_not_wait_for_each_other(managed, unique):
    source = Source(managed, unique, script=released_script(VERSIONS[-1]))
    source.sql("""CREATE TABLE plain (id integer PRIMARY KEY); CREATE SCHEMA followed; CREATE TABLE followed.t (LIKE plain INCLUDING ALL);
                  SELECT outbox.capture('plain'), outbox.capture_schema('followed', follow => true)""")
    with source.connect("owner") as earlier, source.connect("owner") as update, source.connect("owner") as later:
        earlier.execute(WRITES)
        update.execute(source_script())
        earlier.rollback()
        later.execute(f"SET lock_timeout = '1 s'; {WRITES}")


def test_an_older_script_changes_nothing_even_in_a_psql_that_goes_on_after_errors(managed, unique):
    source = TableSource(managed, unique, script=future_script())
    before = schema_of(source)
    with pytest.raises(errors.ObjectNotInPrerequisiteState, match="has version 10.100"):
        source.sql(source_script())
    managed.run("psql", "-Xq", "-U", "owner", "-d", unique, "-f", "-", input=source_script())
    assert schema_of(source) == before


def test_a_released_script_fails_over_the_present_one(managed, old_script, unique):
    source = TableSource(managed, unique)
    with pytest.raises((errors.InvalidTableDefinition, errors.ObjectNotInPrerequisiteState)):
        source.sql(old_script)


def test_the_relay_says_that_a_source_is_newer_and_fetches_from_it(managed, shared_cluster, database, kafka, unique):
    install_outbox(shared_cluster, kafka, database)
    topic = kafka.create_topic(unique)
    TableSource(managed, f"{unique}_same").add_to(shared_cluster, database).sql("SELECT outbox.enqueue(%s, 'x')", [topic])
    TableSource(managed, unique, script=future_script()).add_to(shared_cluster, database).sql("SELECT outbox.enqueue(%s, 'x')", [topic])
    kafka.consume(topic, until=2)
    says = "code = 'newer_source' AND reason ~ 'version 10.100'"
    wait_source(shared_cluster, f"state = 'running' AND CASE name WHEN '{unique}' THEN {says} ELSE code IS NULL END", database)


@pytest.mark.long
@pytest.mark.timeout(1800)  # the release may have to be compiled
@pytest.mark.parametrize("version", released.to_compile(VERSIONS))
def test_a_released_relay_serves_sources_with_both_present_scripts(managed, kafka, unique, version):
    sources = [Source(managed, f"{unique}_small"), TableSource(managed, f"{unique}_whole")]
    with released.installed(version) as pg_config, Cluster(pg_config=pg_config) as relay:
        install_outbox(relay, kafka)
        assert relay.value("SELECT extversion FROM pg_extension WHERE extname = 'outbox'") == version
        for source in sources:
            topic = kafka.create_topic(source.dbname, partitions=1)
            source.sql("SELECT outbox.expect_ack(%s, 'pay', '1 day')", [topic])
            # The header op makes the relay ask for the captured tables before it goes on.
            send = """SELECT outbox.enqueue(%(t)s, 'now', headers => '{"op": "x"}'), outbox.enqueue(%(t)s, 'due', publish_at => now())"""
            source.sql(send, {"t": topic}, user="app")
            source.add_to(relay).wait_backlog("waiting + dead + scheduled = 0")
            assert sorted(record.value for record in kafka.read_all(topic)) == [b"due", b"now"]
            assert source.sql("SELECT count(due_at) FROM outbox.missing_acks") == [(2,)], "the time for their answers has begun"
        assert "does not exist" not in relay.log
        if version in released.since("0.9"):
            service = ServiceAtSource(sources[0], relay, kafka, f"{unique}_inbox")
            service.subscribe()
            service.send("a1 b1")
            assert set(service.receive()) == {"a1", "b1"}


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("version", released.to_compile(released.since("0.5")))
@pytest.mark.parametrize("steps", ["script-relay", *(pytest.param(one, marks=pytest.mark.soak) for one in ("dump-script", "relay-script"))])
def test_a_following_source_goes_on_whether_its_script_or_its_relay_is_updated_first(make_cluster, kafka, unique, version, steps):
    """A dump updates the relay and the copy, and leaves the source its script."""
    source = Source(make_cluster(WITHOUT_LIBRARY), script=released_script(version))
    with released.installed(version) as pg_config, Cluster(QUICK, pg_config=pg_config) as relay:
        # While a backfill is held, the relay plans only a tenth of the time, and each step takes that much longer.
        stored = FOLLOWED[version](relay, kafka, unique, source, held_rows=size((), (10, 20)))
        for step in steps.split("-"):
            if step == "script":
                wait_until(lambda: run_present_script(source), 120, "the source is updated")
            elif step == "dump":
                stored.move_by_dump(make_cluster(QUICK), managed=make_cluster(WITHOUT_LIBRARY))
            else:
                with_present_library(relay)
                wait_updated(version, stored.original.relay, stored.copy)
            stored.goes_on()
        stored.last_steps()
