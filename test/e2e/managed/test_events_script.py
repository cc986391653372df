"""outbox-events.sql is outbox-source.sql without tables, which a database can add at any time."""

import concurrent.futures
import re

import pytest
from harness import wait_until
from harness.followed import QUICK, T
from harness.inbox import ServiceAtSource
from harness.load import Load, check
from harness.source import Source, TableSource, events_script, released_script, source_script
from psycopg import errors

from upgrade.test_source_versions import future_script, schema_of

ROLES = "SELECT outbox.grant_subscriber('app'), outbox.grant_operator('relay')"


@pytest.fixture
def make_source(cluster_of_sources, unique):
    """make_source(kind, script, …) makes a database of that kind, grants each kind of role, and then runs the scripts."""
    made = []

    def make(kind, *later, script=None):
        made.append(kind(cluster_of_sources, f"{unique}_{len(made)}", script=script))
        for statements in (ROLES, *later):
            made[-1].sql(statements)
        return made[-1]

    yield make
    for source in made:
        cluster_of_sources.dropdb(source.dbname)


def objects_of(source):
    """Each entry of a dump: a definition, a comment, or the rights on an object for one role."""
    dump = re.sub(r"(?m)^(\\|SET default_).*\n", "", source.cluster.dump("--schema-only", dbname=source.dbname))
    entries = re.split(r"\n--\n-- Name: .*\n--\n|\n--\n-- PostgreSQL database dump complete", dump)
    return {part.strip() for entry in entries for part in re.split(r"\n(?=GRANT |REVOKE )", entry)}


def test_the_small_script_keeps_to_its_size():
    assert events_script().count("\n") <= 9000
    assert len(events_script().encode()) <= 490_000


def test_each_object_of_the_small_script_is_the_same_in_the_whole_one_and_none_is_for_tables(make_source):
    small = make_source(Source)
    objects = objects_of(small)
    assert len(objects) > 500
    assert objects - objects_of(make_source(TableSource)) == set()
    names = """SELECT proname FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace
               UNION SELECT relname FROM pg_class WHERE relnamespace = 'outbox'::regnamespace"""
    of_tables = [name for (name,) in small.sql(names) if re.search("captur|backfill|follow|mirror|repair|difference|mark$", name)]
    assert of_tables == ["_captured_tables"], "released relays call this one"


@pytest.mark.versions
def test_the_small_script_and_then_the_whole_one_give_the_whole_one(make_source):
    assert schema_of(make_source(Source, source_script())) == schema_of(make_source(TableSource))


@pytest.mark.release
def test_they_also_do_if_two_deploys_add_the_tables_at_once(make_source):
    source = make_source(Source)
    waits = "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation'"
    with concurrent.futures.ThreadPoolExecutor() as threads, source.connect("owner") as second, source.connect("owner") as first:
        first.execute(source_script())
        run = threads.submit(second.execute, source_script())
        wait_until(lambda: run.done() or source.sql(waits), message="the second run waits", interval=0.01)
        first.commit()
        run.result()
    assert schema_of(source) == schema_of(make_source(TableSource))


@pytest.mark.release
def test_they_also_do_with_an_update_in_between(make_source):
    later_table = "IF installed_tables IS NULL OR installed_tables < '{10,100}' THEN CREATE TABLE outbox._later (); END IF;\n"
    later_whole = future_script().replace("-- The last steps for tables.", later_table + "-- The last steps for tables.")
    expected = schema_of(make_source(Source, script=later_whole))
    assert "CREATE TABLE outbox._later (" in expected
    assert schema_of(make_source(Source, future_script(events_script), later_whole)) == expected
    assert schema_of(make_source(Source, later_whole)) == expected


@pytest.mark.parametrize("version", [None, *(pytest.param(old, marks=pytest.mark.soak("version", of="None")) for old in ("0.9", "0.3"))])
@pytest.mark.release
def test_the_small_script_refuses_a_database_with_the_whole_one_and_names_that(cluster_of_sources, unique, version):
    source = TableSource(cluster_of_sources, unique, script=version and released_script(version))
    before = schema_of(source)
    with pytest.raises(errors.ObjectNotInPrerequisiteState) as refusal:
        source.sql(events_script())
    assert refusal.value.diag.message_hint.startswith("Run outbox-source.sql")
    assert schema_of(source) == before


@pytest.mark.release
def test_a_subscription_stays_bound_to_its_role_when_tables_are_added(cluster_of_sources, unique):
    source = Source(cluster_of_sources, unique)
    source.sql("SELECT outbox.subscribe_inbox('s', 't')")
    source.sql(source_script())
    assert source.value("SELECT starts_with(role_id, outbox._role_id_prefix() || '/') FROM outbox._subscription")


@pytest.mark.release
def test_a_relay_binds_a_restored_database_anew_with_the_prefix_that_it_has_had_since(cluster_of_sources, unique):
    source = Source(cluster_of_sources, unique)
    dump = cluster_of_sources.dump(dbname=unique)
    source.sql("DROP SCHEMA outbox CASCADE")
    cluster_of_sources.restore(dump, unique)
    binding = "SELECT outbox._is_bound(), outbox._role_id_prefix()"
    ((was_bound, prefix),) = source.sql(binding)
    source.sql("SELECT outbox._take('me', 1000)", user="relay")
    assert (was_bound, source.sql(binding)) == (False, [(True, prefix)])


@pytest.mark.release
def test_tables_are_added_beside_writers_a_worker_and_the_relay(cluster_of_sources, make_cluster, kafka, unique):
    source, relay = Source(cluster_of_sources, unique), make_cluster(QUICK)
    service = ServiceAtSource(source, relay, kafka, unique)
    service.subscribe()
    service.send("a1 a2 b1")
    leases = service.receive()
    assert relay.sql("SELECT state, code FROM outbox.sources") == [("running", None)]
    assert relay.sql("TABLE outbox.source_captures") + relay.sql("TABLE outbox.alerts") == []
    for call in ("SELECT outbox.verify_source_table(%s, 't')", "CALL outbox.repair_source_table(%s, 't')"):
        with pytest.raises(errors.ObjectNotInPrerequisiteState, match=r"needs outbox-source\.sql"):
            relay.sql(call, [unique])

    topic = kafka.create_topic(f"{unique}.orders", partitions=3)
    with Load(cluster_of_sources, topic, unique, writers=2) as load, service.connect() as handler, source.connect() as producer:
        load.wait_for_more(20)
        handler.execute("SELECT outbox.complete(%s)", [leases["a1"]])
        producer.execute("SELECT outbox.enqueue(%s, 'open', 'c')", [service.topic])
        source.sql(source_script())
        handler.execute("SELECT outbox.complete(%s)", [leases["b1"]])
        load.wait_for_more(20)
    source.wait_empty()
    check(load, kafka.read_all(topic))
    wait_until(lambda: service.states() == {"a2": "waiting", "open": "waiting"}, 30, service.states)

    assert source.sql("SELECT origin = outbox.origin() FROM outbox._origin") == [(True,)]
    source.sql(f"{T}; SELECT outbox.capture_schema('public', topic_prefix => '{unique}.', include => '{{t}}', follow => true)")
    wait_until(lambda: source.value("SELECT bool_and(backfill_finished_at IS NOT NULL AND problem IS NULL) FROM outbox.captures"), 60)
    source.wait_empty()
    assert relay.sql("SELECT rows > 0, missing + stale + extra FROM outbox.verify_source_table(%s, 't')", [unique]) == [(True, 0)]


@pytest.mark.release
def test_the_relay_forgets_the_tables_of_a_source_that_is_restored_from_a_time_without_them(new_relay, source, unique):
    source.sql(source_script())
    source.sql(f"{T}; SELECT outbox.capture_schema('public', topic_prefix => '{unique}.', follow => true)")
    known = "(SELECT count(*) FROM outbox.source_captures), (SELECT count(*) FROM outbox._followed_source)"
    relay = new_relay(QUICK).add(source).wait(f"SELECT ({known}) = (1, 1)")
    restored = Source(source.cluster, "restored")
    relay.sql("SELECT outbox.add_source(%s, %s)", [source.dbname, restored.conninfo])
    relay.wait(f"SELECT ({known}) = (0, 0)").wait_source("state = 'running' AND code IS NULL").wait_no_alert("follow_failing")
