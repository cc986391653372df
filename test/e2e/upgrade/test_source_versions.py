"""The script of a source is updated first, and then its relay. An update gives way to the application, and loses nothing."""

import concurrent.futures
import contextlib
import json
import re
import threading

import pytest
from harness import Cluster, install_outbox, released, size, wait_until
from harness.followed import QUICK
from harness.inbox import ServiceAtSource
from harness.load import Load, check
from harness.relay import Relay
from harness.source import WITHOUT_LIBRARY, Source, TableSource, installed_script, released_script, source_script, wait_source
from harness.standbys import Stall, standby_on_slot
from psycopg import errors

from upgrade.test_upgrade import FOLLOWED
from upgrade.updating import wait_updated, with_present_library

VERSIONS = released.since("0.3")  # earlier ones had no sources
IS_TOO_EARLY = "state = 'backing_off' AND code = 'older_source' AND reason ~ 'run outbox-events.sql of version'"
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


def update(source, script=None):
    """The script gives way to other transactions, and on a slow machine it may run out of attempts."""

    def has_run():
        with contextlib.suppress(errors.LockNotAvailable):
            source.sql(script or source_script())
            return True

    wait_until(has_run, 120, "the source is updated")


def schema_of(source):
    """Definitions, owners, comments and rights. pg_dump lists grants in the order in which they were made, and may add a random key."""
    dump = source.cluster.dump("--schema-only", dbname=source.dbname)
    # From PostgreSQL 18 on, a NOT NULL constraint keeps the name of the table in which it was first made.
    lines = re.sub(r"CONSTRAINT \w+_not_null\d* (?=NOT NULL)", "", dump).splitlines()
    return sorted(line for line in lines if not line.startswith("\\"))


@pytest.mark.basic
def test_the_script_has_the_version_of_the_extension(shared_cluster):
    assert present_version() == shared_cluster.value("SELECT default_version FROM pg_available_extensions WHERE name = 'outbox'")


@pytest.mark.parametrize("user", [pytest.param("owner", marks=pytest.mark.versions), pytest.param("postgres", marks=pytest.mark.release)])
def test_an_updated_source_is_the_same_as_a_new_one_whoever_updates_it(managed, old_script, unique, user):
    old = Source(managed, unique, script=old_script)
    with old.connect(user) as session:
        session.execute(source_script())
        assert session.execute("SELECT current_user::text, current_setting('role')").fetchone() == (user, "none")
    assert old.value("SELECT version FROM outbox.backlog", user="app") == present_version()
    assert schema_of(old) == schema_of(TableSource(managed, f"{unique}_new"))


@pytest.mark.release
def test_an_updated_script_for_events_is_the_same_as_a_new_one_and_can_get_the_tables(managed, unique):
    old = Source(managed, unique, script=released_script("1.0", Source.SCRIPT))
    old.sql(installed_script(Source.SCRIPT))
    assert schema_of(old) == schema_of(Source(managed, f"{unique}_new"))
    other = Source(managed, f"{unique}_other", script=released_script("1.0", Source.SCRIPT))
    other.sql(source_script())
    assert schema_of(other) == schema_of(TableSource(managed, f"{unique}_whole"))


def test_a_relay_takes_an_old_source_only_after_its_update_and_then_publishes_what_waits(managed, old_script, cluster, kafka, unique):
    relay, source = Relay(cluster, kafka), Source(managed, unique, script=old_script)
    topic = kafka.create_topic(unique, partitions=3)
    first = source.value("SELECT outbox.enqueue(%s, 'x', dedup_key => 'k', publish_at => 'infinity')", [topic], user="app")
    with Load(managed, topic, unique, writers=2) as load:
        relay.add(source).wait_source(f"{IS_TOO_EARLY} AND fetched = 0")
        load.wait_for_more(20)
        assert source.sql("TABLE outbox._relay") == []
        update(source)
        load.wait_for_more(20)
    source.wait_empty()
    check(load, kafka.read_all(topic))
    assert source.value("SELECT outbox.enqueue(%s, 'x', dedup_key => 'k')", [topic], user="app") == first
    assert "permission denied" not in cluster.log


def test_a_relay_reads_the_version_whatever_the_source_quotes(managed, cluster, kafka, unique):
    source = Source(managed, unique)
    source.sql(f"ALTER DATABASE {unique} SET quote_all_identifiers = on")
    Relay(cluster, kafka).add(source).wait_source("state = 'running' AND code IS NULL")


STORED_BY_0_4 = """
CREATE TABLE plain (id integer PRIMARY KEY, v text, hash text);
CREATE TABLE unseen (LIKE plain INCLUDING ALL); CREATE TABLE rekeyed (LIKE plain INCLUDING ALL);
CREATE TABLE half (LIKE plain INCLUDING ALL);
SELECT outbox.capture_schema('public', '{*.hash}'), outbox.capture('plain', condition => 'id % 2 = 1');
INSERT INTO unseen VALUES (1); INSERT INTO rekeyed VALUES (1); INSERT INTO half SELECT generate_series(1, 1500);
ALTER TABLE half ADD w integer DEFAULT 7; SELECT outbox.capture('half'), outbox.capture('rekeyed', format => 'debezium');
"""


@pytest.mark.release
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


@pytest.mark.release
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


@pytest.mark.release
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
SELECT outbox.enqueue('t', 'x'), outbox.cancel(outbox.enqueue('t', 'x', publish_at => 'infinity'));
INSERT INTO outbox.messages (topic) VALUES ('t'); INSERT INTO plain VALUES (1); INSERT INTO followed.t VALUES (1)"""
READS_SETTINGS = "SELECT outbox.enqueue('t', repeat('x', 2000), dedup_key => random()::text), outbox.consume_once('c', random()::text)"


def test_the_update_from_the_last_release_and_writers_do_not_wait_for_each_other(managed, unique):
    source = Source(managed, unique, script=released_script(VERSIONS[-1]))
    source.sql("""CREATE TABLE plain (id integer PRIMARY KEY); CREATE SCHEMA followed; CREATE TABLE followed.t (LIKE plain INCLUDING ALL);
                  SELECT outbox.capture('plain'), outbox.capture_schema('followed', follow => true)""")
    with source.connect("owner") as earlier, source.connect("owner") as update, source.connect("owner") as later:
        earlier.execute(WRITES)
        update.execute(source_script())
        earlier.rollback()
        later.execute(f"SET lock_timeout = '1 s'; {WRITES}")


@pytest.mark.release
def test_the_update_gives_way_to_writers_while_it_waits_to_change_the_settings(managed, unique):
    source = Source(managed, unique, script=released_script("1.0"))
    with concurrent.futures.ThreadPoolExecutor() as pool, source.connect("owner") as earlier:
        earlier.execute(READS_SETTINGS)
        update = pool.submit(source.connect("owner", autocommit=True).execute, source_script())
        waits = "SELECT count(*) FROM pg_locks WHERE relation = 'outbox.settings'::regclass AND NOT granted"
        wait_until(lambda: update.done() or source.value(waits), interval=0.02)
        source.sql(READS_SETTINGS)  # It would wait for ever behind an update that does not give way.
    assert isinstance(update.exception(), errors.LockNotAvailable | None)
    source.sql(source_script())
    assert source.sql("SELECT wait_for_standbys, waiting FROM outbox.settings, outbox.backlog") == [(True, 2)]


@pytest.mark.release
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


@pytest.mark.release
def test_the_relay_says_that_a_source_is_newer_and_fetches_from_it(managed, shared_cluster, database, kafka, unique):
    install_outbox(shared_cluster, kafka, database)
    topic = kafka.create_topic(unique)
    TableSource(managed, f"{unique}_same").add_to(shared_cluster, database).sql("SELECT outbox.enqueue(%s, 'x')", [topic])
    TableSource(managed, unique, script=future_script()).add_to(shared_cluster, database).sql("SELECT outbox.enqueue(%s, 'x')", [topic])
    kafka.consume(topic, until=2)
    says = "code = 'newer_source' AND reason ~ 'version 10.100'"
    wait_source(shared_cluster, f"state = 'running' AND CASE name WHEN '{unique}' THEN {says} ELSE code IS NULL END", database)


# How relays have taken a source. Those before 0.5 name no version.
TAKE_OF_0_4 = "SELECT holder, pid, wait_ms FROM outbox._take('old', 600000)"
TAKE_BEFORE_LAST = f"{TAKE_OF_0_4}, set_config('outbox_source.relay_version', '{released.BEFORE_LAST}', false) AS version"
SETTLE = "SELECT outbox._settle('old', %s::bigint[], %s::uuid[], '{}', '{}', '{}')"


@pytest.mark.parametrize(
    "take", [pytest.param(TAKE_OF_0_4, marks=pytest.mark.release), TAKE_BEFORE_LAST], ids=["0.4", released.BEFORE_LAST]
)
def test_the_script_refuses_a_relay_before_the_last_release_also_in_a_session_from_before_the_update(managed, unique, take):
    def assert_is_refused(session):
        calls = [(SETTLE, ids), ("SELECT outbox._open_window('old', NULL)", None), ("SELECT outbox._tidy('old', true)", None), (take, None)]
        for call, params in calls:
            with pytest.raises(errors.ObjectNotInPrerequisiteState, match="this relay is too old"):
                session.execute(call, params)

    source = Source(managed, unique, script=released_script(released.BEFORE_LAST))
    source.sql("SELECT outbox.enqueue('t', 'x')")
    (ids,) = source.sql("SELECT array_agg(id), array_agg(message_id) FROM outbox._outgoing")
    with source.connect("relay", autocommit=True) as earlier:
        earlier.execute(take)
        source.sql(source_script())
        assert_is_refused(earlier)
    source.wait_backlog("relay IS NULL")
    with source.connect("relay", autocommit=True) as later:
        later.execute(take)  # This call cannot know the version yet.
        assert_is_refused(later)
    assert source.value("SELECT waiting FROM outbox.backlog") == 1


@contextlib.contextmanager
def working(service, receipts):
    """A worker of the inbox, which sends a receipt for each record. Any error of its calls fails the test."""

    def work():
        with service.connect() as session:
            while not stopping.is_set():
                leased = session.execute("SELECT lease, key, payload FROM outbox.receive('s', 10, wait => '100 ms')").fetchall()
                session.commit()
                for lease, key, payload in leased:
                    session.execute("SELECT take(%s, %s), outbox.enqueue(%s, %s::text)", [payload, key, receipts, payload])
                    session.execute("SELECT outbox.complete(%s)", [lease])
                    session.commit()

    def wait_for(count):
        wait_until(lambda: worker.done() or len(service.got()) >= count, 120, lambda: service.shown())

    stopping = threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as threads:
        worker = threads.submit(work)
        try:
            yield wait_for
        finally:
            stopping.set()
        worker.result()


# This test guards the promise to users of the last release, so it uses only what that one's manual shows.
@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("script", [Source.SCRIPT, pytest.param(TableSource.SCRIPT, marks=pytest.mark.release)])
def test_a_source_of_the_last_release_is_updated_under_traffic_and_an_early_relay_waits(managed, make_cluster, kafka, unique, script):
    def assert_all_goes_on():
        sent = len(load.events())
        load.wait_for_more(20)
        wait_for_records(sent + 1)

    source = Source(managed, unique, script=released_script(released.LAST, script))
    receipts = kafka.create_topic(f"{unique}.receipts")
    with released.installed(released.LAST) as pg_config, Cluster(pg_config=pg_config) as of_release:
        old = Relay(of_release, kafka)
        service = ServiceAtSource(source, of_release, kafka, unique, partitions=3)
        old.sql("SELECT outbox.set_topic(%s, attempts => 77), outbox.keep_rules_in(%s)", [receipts, unique])
        source.sql("SELECT outbox.grant_producer(%s)", [service.role])
        service.subscribe()
        with working(service, receipts) as wait_for_records:
            with Load(managed, service.topic, unique, writers=2) as load:
                assert_all_goes_on()
                holder = source.value("SELECT relay FROM outbox.backlog")
                old.wait_saved()

                new = Relay(make_cluster(), kafka).add(source, keeps_rules=True, may_read=[service.topic])
                new.wait_source(IS_TOO_EARLY).sql("SELECT outbox.set_alert('source_away', after => '0')")
                assert f"version {released.LAST}, is older than this relay" in new.alert("source_away")
                assert_all_goes_on()
                new.wait_source(f"{IS_TOO_EARLY} AND fetched = 0 AND NOT rules_saved")
                source.wait_backlog(f"relay = '{holder}' AND code IS NULL")

                update(source, installed_script(script))
                new.wait_source("state = 'waiting' AND code = 'other_relay'").wait_no_alert("source_away")
                assert_all_goes_on()
                source.wait_backlog(f"relay = '{holder}'")

                of_release.stop()
                new.wait_source("state = 'running'")
                assert_all_goes_on()
            events = load.events().values()
            wait_for_records(len(events))
    source.wait_empty()

    check(load, kafka.read_all(service.topic), repeats=True)
    taken = [json.loads(payload) for payload in service.got()]
    by_key = [(record["key"], record["version"]) for record in sorted(taken, key=lambda record: record["key"])]
    assert by_key == sorted((event.key, event.version) for event in events), "each record has acted once, and in its order"
    assert {record.value.decode() for record in kafka.read_all(receipts)} == set(service.got())
    assert new.value("SELECT attempts FROM outbox.topics WHERE topic = %s", [receipts]) == 77


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_a_relay_of_the_last_release_serves_new_sources_with_both_scripts(managed, kafka, unique):
    sources = [Source(managed, f"{unique}_small"), TableSource(managed, f"{unique}_whole")]
    with released.installed(released.LAST) as pg_config, Cluster(pg_config=pg_config) as relay:
        install_outbox(relay, kafka)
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


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_a_relay_of_the_last_release_waits_for_a_standby_and_keeps_a_blocked_key_with_the_new_script(make_cluster, closing, kafka, unique):
    source, topic = Source(make_cluster(WITHOUT_LIBRARY)), kafka.create_topic(unique, 1)
    standby = closing(standby_on_slot(source.cluster, "replica"))
    with released.installed(released.LAST) as pg_config, Cluster(pg_config=pg_config) as cluster:
        relay = Relay(cluster, kafka).add(source, rules=f"SELECT outbox.set_topic('{topic}', max_message_bytes => 2000)")
        wait_until(lambda: source.value("SELECT pids <> '{}' FROM outbox._last_standby"), 60)
        stall = Stall(standby)
        for payload, key in ("x" * 5000, "k"), ("behind", "k"), ("free", "other"):
            source.sql("SELECT outbox.enqueue(%s, %s::text, %s::text)", [topic, payload, key])
        relay.wait_source("code = 'waiting_for_standby'")
        assert kafka.read_all(topic) == []
        stall.end()
        source.wait_backlog("(waiting, dead) = (1, 1)")
        relay.sql("""SELECT outbox.resend(message_id, '{"payload": "mended"}') FROM outbox.dead_letters""")
        source.wait_empty()
    assert [record.value for record in kafka.read_all(topic)] == [b"free", b"mended", b"behind"]


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_a_relay_whose_own_database_is_not_updated_yet_fetches_and_reads(managed, kafka, unique):
    source, topic = Source(managed, unique), kafka.create_topic(f"{unique}.sent")
    with released.installed(released.LAST) as pg_config, Cluster(pg_config=pg_config) as cluster:
        relay = Relay(cluster, kafka)
        service = ServiceAtSource(source, cluster, kafka, unique)
        relay.sql("SELECT outbox.keep_rules_in(%s), outbox.pause_topic(%s)", [unique, topic])
        source.sql("SELECT outbox.enqueue(%s, 'before')", [topic])
        relay.wait_parked(1)
        with_present_library(cluster, **{"outbox.auto_update": "off"})
        source.sql("SELECT outbox.enqueue(%s, 'after')", [topic])
        relay.call("resume_topic(%s)", topic)
        source.wait_empty()
        service.subscribe()
        service.send("a1")
        relay.wait_saved()
        assert relay.value("SELECT extversion FROM pg_extension WHERE extname = 'outbox'") == released.LAST
        assert "does not exist" not in cluster.log
    assert (list(service.receive()), {record.value for record in kafka.read_all(topic)}) == (["a1"], {b"before", b"after"})


@pytest.mark.release
@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("version", released.to_compile(released.since("0.5")))
def test_a_following_source_goes_on_after_the_update_of_its_script_and_of_its_relay(make_cluster, kafka, unique, version):
    source = Source(make_cluster(WITHOUT_LIBRARY), script=released_script(version))
    with released.installed(version) as pg_config, Cluster(QUICK, pg_config=pg_config) as relay:
        # While a backfill is held, the relay plans only a tenth of the time, and each step takes that much longer.
        stored = FOLLOWED[version](relay, kafka, unique, source, held_rows=size((), (10, 20)))
        if version == released.LAST:
            update(source)
            stored.goes_on()
        else:
            relay.stop()
            source.wait_backlog("relay IS NULL")
            update(source)
        with_present_library(relay)
        wait_updated(version, stored.original.relay, stored.copy)
        stored.goes_on()
        stored.last_steps()
