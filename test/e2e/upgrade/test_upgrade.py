"""A database that a compiled release has filled goes on with the present version, by each way that leads there.

Compiling the releases costs most. So CI and the release check take each way from the last release, and `make soak` from all of them.
test_released_dumps.py has a smaller database of each release.
"""

import json

import pytest
from harness import install_outbox, released, wait_until
from harness.fixed_registry import remembering_registry
from harness.followed import QUICK
from harness.install import pg_upgrade
from harness.receiver import Receiver
from harness.relay import SHORT_LEASE
from harness.source import WITHOUT_LIBRARY, Source, released_script

from operate.test_rights_of_callers_code import SETUP, traps_that_run, ways_that_show_a_message
from upgrade.stored_by_0_2 import StoredBy02
from upgrade.stored_by_0_3 import StoredBy03, capture_tables, change_captured_tables, create_topics, shown_captures
from upgrade.stored_by_0_4 import StoredBy04
from upgrade.stored_by_0_5 import ARCHIVED, StoredBy05
from upgrade.stored_by_0_6 import LogOf06, StoredBy06, expire_the_log
from upgrade.stored_by_0_7 import StoredBy07
from upgrade.stored_by_0_8 import StoredBy08
from upgrade.stored_by_0_9 import StoredBy09
from upgrade.stored_by_1_0 import StoredBy10
from upgrade.stored_by_1_1 import StoredBy11
from upgrade.updating import (
    BY_HAND,
    ROLES,
    VERSION,
    create,
    is_the_same_as_a_new_one,
    update_by_hand,
    update_source,
    wait_updated,
    with_present_library,
)

# the first test may have to compile the released version
pytestmark = [pytest.mark.timeout(1800), pytest.mark.long]

FOLLOWED = {"0.5": StoredBy05} | dict.fromkeys(released.since("0.6"), StoredBy06)
WITH_SOURCE = {"0.9": StoredBy09, "1.0": StoredBy10} | dict.fromkeys(released.since("1.1"), StoredBy11)
STATES = "SELECT state, count(*) FROM outbox.messages WHERE topic NOT LIKE 'new.%' GROUP BY state"
BEFORE = {"published": 14, "parked": 5, "dead": 2, "pending": 7}
REASON = "SELECT reason FROM outbox.workers WHERE worker = 1"


def from_releases(*versions):
    """The versions that a test begins with, if not all of them."""
    return pytest.mark.parametrize("release", released.to_compile(versions), indirect=True)


@pytest.fixture
def brokers(make_embedded):
    """Two Kafka servers. Nobody else can reach a topic `missing` or `dead`."""
    first, second = make_embedded(), make_embedded()
    for topic in ("missing", "dead"):
        first.topic_error(topic, "UNKNOWN_TOPIC_OR_PART")
    return first, second


@pytest.fixture
def old(release, make_cluster, brokers, closing):
    """A running cluster with the released extension and messages in every state; it is paused. `more`: what else it stores."""
    cluster = make_cluster(pg_config=release.pg_config)
    cluster.psql(ROLES)
    create(cluster)
    install_outbox(cluster, brokers[0])
    log = LogOf06(cluster, brokers[0]) if release.version in released.since("0.6") else None
    fill(cluster, brokers[1], release.version)
    cluster.more = [] if release.version == "0.1" else [StoredBy02(cluster, brokers[0], closing(Receiver()))]
    managed = make_cluster(WITHOUT_LIBRARY) if release.version in released.since("0.3") else None
    if release.version in released.since("0.4"):
        cluster.more.append(StoredBy04(cluster, brokers[1], managed, closing(remembering_registry(100)), release.version))
    if log:
        log.archive(cluster)
        cluster.more.insert(0, log)  # The others wait until no message is parked.
    cluster.sql("SELECT outbox.pause()")
    if managed:
        cluster.more.append(StoredBy03(cluster, brokers[0], managed, release.version))
    enqueue(cluster, "good", range(10, 15))
    cluster.sql("SELECT outbox.roll()")
    enqueue(cluster, "second.one", range(3, 5))
    return cluster


def states(cluster):
    return dict(cluster.sql(STATES))


def enqueue(cluster, topic, numbers):
    return cluster.sql("SELECT outbox.enqueue(%s, i::text, 'k') FROM unnest(%s::integer[]) i", [topic, [*numbers]])


def fill(cluster, second, version):
    cluster.psql(f"CREATE SERVER second FOREIGN DATA WRAPPER outbox_kafka OPTIONS (\"bootstrap.servers\" '{second.bootstrap}')")
    enqueue(cluster, "good", range(10))
    cluster.sql("SELECT outbox.set_lanes(2)")
    cluster.sql("SELECT outbox.set_topic('second.*', server => 'second')")
    enqueue(cluster, "second.one", range(3))
    cluster.sql("SELECT outbox.set_topic('dead', attempts => 1, backoff => '1 ms', backoff_cap => '1 ms')")
    if version in released.since("1.1"):  # By default the first dead letter would hold back the other two.
        cluster.sql("SELECT outbox.set_topic('dead', order_on_failure => 'until_dead')")
    ids = [message for (message,) in enqueue(cluster, "dead", range(3))]
    cluster.sql("SELECT outbox.roll()")
    enqueue(cluster, "missing", range(5))
    wait_until(lambda: states(cluster) == {"published": 13, "parked": 5, "dead": 3}, 60, lambda: states(cluster))
    cluster.sql('SELECT outbox.resend(%s, \'{"topic": "corrected"}\')', [ids[0]])
    cluster.sql("SELECT outbox.discard(%s, 'no use')", [ids[1]])
    wait_until(lambda: states(cluster) == {"published": 14, "parked": 5, "dead": 2}, 60, lambda: states(cluster))


def everything_is_there(cluster, old):
    assert states(cluster) == dict(cluster.sql(STATES, user="ops")) == BEFORE
    for stored in old.more:
        stored.is_all_there(cluster)


def update_sources(old):
    for stored in old.more:
        if isinstance(stored, (StoredBy03, StoredBy04)):
            update_source(stored.source)


def adopt(cluster, old):
    assert cluster.value("SELECT outbox.adopt()") == BEFORE["pending"] + sum(stored.pending for stored in old.more)


def everything_arrives_once(cluster, old, brokers):
    first, second = brokers
    for topic in ("missing", "dead"):
        first.topic_error(topic, "NO_ERROR")
    assert cluster.value("SELECT outbox.resend_all()") == 1
    cluster.sql("SELECT outbox.resume()")
    wait_until(lambda: states(cluster) == {"published": 27, "dead": 1}, 60, lambda: states(cluster))
    for topic, numbers in {"good": range(15), "second.one": range(5), "missing": range(5), "corrected": [0], "dead": [2]}.items():
        kafka = second if topic == "second.one" else first
        assert [int(record.value) for record in kafka.read_all(topic)] == [*numbers], topic
    assert cluster.sql("SELECT outcome, discard_reason FROM outbox.settled_dead_letters ORDER BY settled_at") == [
        ("resent", None), ("discarded", "no use"), ("resent", None)
    ]  # fmt: skip
    rules = cluster.sql("SELECT rule, attempts, server FROM outbox.topics WHERE topic = rule AND NOT topic ^@ 'new.' ORDER BY rule")
    assert rules == [("dead", 1, "kafka"), ("second.*", None, "second")]
    for stored in old.more:
        stored.goes_on(cluster)
    expire_the_log(cluster)


def test_the_worker_updates_the_extension_by_itself(release, old, brokers):
    update_sources(old)
    with_present_library(old)
    wait_updated(release.version, old)
    everything_is_there(old, old)
    everything_arrives_once(old, old, brokers)
    assert old.log.count(f"outbox has updated its extension from version {release.version} to ") == 1
    old.sql("SELECT outbox.enqueue('new.once', n, n, publish_at => now(), dedup_key => 'once') FROM generate_series(1, 2) n", user="app")
    assert old.value("SELECT outbox.drain('2 min')")
    assert [record.value for record in brokers[0].read_all("new.once")] == [b"1"]
    is_the_same_as_a_new_one(old)


@pytest.mark.release
@from_releases(released.LAST)
def test_without_auto_update_the_last_release_goes_on_until_it_is_updated_by_hand(release, old, brokers):
    update_sources(old)
    with_present_library(old, **BY_HAND)
    everything_is_there(old, old)
    everything_arrives_once(old, old, brokers)
    ((reason,),) = old.sql(REASON)
    assert f"version {release.version} of the extension is installed" in reason
    assert "ALTER EXTENSION outbox UPDATE" in reason
    assert old.value(VERSION) == release.version
    update_by_hand(old)
    wait_until(lambda: old.sql(REASON) == [(None,)], 60, lambda: old.sql(REASON))
    is_the_same_as_a_new_one(old)


@from_releases("0.3")
def test_a_topic_that_was_lost_before_the_update_is_a_problem_after_it(release, make_cluster, kafka, unique):
    cluster = make_cluster(pg_config=release.pg_config)
    install_outbox(cluster, kafka)
    cluster.sql("CREATE TABLE t (id integer PRIMARY KEY); INSERT INTO t VALUES (1)")
    cluster.sql("SELECT outbox.capture('t', %s)", [kafka.create_topic(unique)])
    cluster.psql("CALL outbox.backfill('t'); SELECT outbox.drain('2 min')")
    kafka.delete_topic(unique)
    with_present_library(cluster)
    wait_updated(release.version, cluster)
    assert "the topic was lost" in wait_until(lambda: cluster.value("SELECT problem FROM outbox.captures"))


@pytest.mark.release
def test_a_dump_of_the_released_extension_is_restored_into_the_present_one(release, old, brokers, cluster):
    if release.version in released.since("0.9"):
        # A source remembers the pause. If it learnt of it only after the dump, the restored relay would take it for another relay's.
        wait_until(lambda: old.value("SELECT every('pause' = ANY (needs)) FROM outbox._source_topic"), 60, "the pause is noted")
    cluster.psql(ROLES)
    # In one transaction, or maintenance may end a restored alert before its dead record has come, and then open another one.
    cluster.restore(f"BEGIN;\n{old.dump()}COMMIT;\n", "postgres")
    assert cluster.value(VERSION) != release.version
    old.stop()
    update_sources(old)
    everything_is_there(cluster, old)
    adopt(cluster, old)
    everything_arrives_once(cluster, old, brokers)


@from_releases("0.3")
def test_captured_tables_from_a_dump_of_their_schema_publish_their_changes(release, make_cluster, cluster, embedded):
    old = make_cluster(pg_config=release.pg_config)
    for server in (old, cluster):
        server.psql(ROLES)
        create(server)
    capture_tables(old)
    create_topics(embedded)
    install_outbox(cluster, embedded)
    cluster.restore(old.dump("--schema-only", "-t", "customers", "-t", "payments*"), "postgres")
    assert shown_captures(cluster) == shown_captures(old)
    change_captured_tables(cluster, embedded)


@pytest.mark.release
@from_releases(released.LAST)  # pg_upgrade looks for each C symbol, and the library lacks some of earlier releases.
def test_pg_upgrade_takes_the_last_release_to_a_server_with_the_present_version(release, old, brokers, make_cluster):
    old.stop()
    update_sources(old)
    new = make_cluster(start=False)
    pg_upgrade(old, new)
    new.start()
    wait_updated(release.version, new)
    everything_is_there(new, old)
    adopt(new, old)
    everything_arrives_once(new, old, brokers)


@from_releases("0.2")
def test_the_update_closes_the_holes_in_the_rights_of_0_2(release, make_cluster):
    cluster = make_cluster(pg_config=release.pg_config)
    cluster.psql(f"""{ROLES}; {SETUP}
        SELECT outbox.grant_producer('app'), outbox.grant_operator('ops'), outbox.enqueue('s', 'secret'); GRANT anybody TO app""")

    def holes():
        as_others = {function for function, _, role in traps_that_run(cluster, "postgres", "ops") if role != "ops"}
        return as_others | ways_that_show_a_message(cluster, "postgres", "app", "anybody")

    assert holes() >= {"seek", "subscribe", "cursor"}
    with_present_library(cluster)
    wait_updated(release.version, cluster)
    assert holes() == set()
    bound = "SELECT (handler).search_path, outbox._is_bound(role_id) FROM outbox.{}"
    assert cluster.sql(bound.format("_subscription")) == cluster.sql(bound.format("_ack_handler")) == [("public, pg_temp", True)]


@from_releases(*released.since("0.7"))
@pytest.mark.release
@pytest.mark.parametrize("way", ["update", "dump"])
def test_pauses_withdrawals_lanes_and_record_formats_go_on_with_a_real_kafka(release, make_cluster, kafka, unique, way):
    cluster = make_cluster(pg_config=release.pg_config)
    stored = StoredBy07(cluster, kafka, unique)
    stored.goes_on(to_present_version(cluster, release.version, way, make_cluster))


@from_releases(*released.since("0.8"))
@pytest.mark.release
@pytest.mark.parametrize("way", ["update", "dump"])
def test_an_inbox_its_leases_missing_answers_and_waivers_go_on(release, make_cluster, kafka, unique, way):
    cluster = make_cluster(pg_config=release.pg_config)
    stored = StoredBy08(cluster, kafka, unique)
    stored.goes_on(to_present_version(cluster, release.version, way, make_cluster, roles=[unique]))


@from_releases(*released.since("0.9"))
@pytest.mark.parametrize("way", ["update", pytest.param("dump", marks=pytest.mark.release)])
def test_saved_rules_outcomes_consumers_and_the_inbox_of_a_source_go_on(release, make_cluster, kafka, unique, way):
    cluster = make_cluster(SHORT_LEASE, pg_config=release.pg_config)
    source = Source(make_cluster(WITHOUT_LIBRARY), script=released_script(release.version))
    stored = WITH_SOURCE[release.version](cluster, kafka, unique, source)
    update_source(source)
    stored.a_new_relay_loads_the_rules(make_cluster())
    stored.goes_on(to_present_version(cluster, release.version, way, make_cluster, stored.roles))


def to_present_version(cluster, version, way, make_cluster, roles=()):
    """Returns the cluster that has the database afterwards."""
    if way == "dump":
        dump = cluster.dump()
        cluster.stop()
        cluster = make_cluster()
        cluster.restore("".join(f"CREATE ROLE {role} LOGIN;\n" for role in roles) + dump, "postgres")
        cluster.sql("SELECT outbox.adopt()")
    else:
        with_present_library(cluster)
    wait_updated(version, cluster)
    return cluster


@from_releases("0.6", "0.7")
def test_ce_type_chooses_the_schema_that_it_chose_in_that_release(release, make_cluster, embedded, closing):
    def set_schema(topic, cents, type_=None):
        schema = {"type": "record", "name": "Paid", "fields": [{"name": "cents", "type": cents}]}
        cluster.sql("SELECT outbox.set_schema(%s, %s, type => %s)", [topic, json.dumps(schema), type_])

    def chosen(topic, header="ce_type"):
        message = cluster.value("""SELECT outbox.enqueue(%s, '{"cents": 5}'::jsonb, 'k', %s::jsonb)""", [topic, f'{{"{header}": "Paid"}}'])
        return cluster.value("SELECT get_byte(payload_bytes, 4) FROM outbox.messages WHERE message_id = %s", [message])

    schema_id = {"0.6": 1, "0.7": 2}[release.version]
    cluster = make_cluster(pg_config=release.pg_config)
    install_outbox(cluster, embedded, options={"schema.registry.url": closing(remembering_registry(1))})
    set_schema("both", "double")
    for topic in "both", "typed":
        set_schema(topic, "long", "Paid")
    assert (chosen("both"), chosen("both", "type")) == (schema_id, 2)
    if release.version == "0.7":  # 0.6 does not know ce_type.
        assert chosen("typed") == 2
    with_present_library(cluster)
    wait_updated(release.version, cluster)
    for topic in "both", "typed":
        set_schema(topic, "double")
        set_schema(topic, "long", "Paid")
    assert (chosen("both"), chosen("both", "type"), chosen("typed")) == (schema_id, 2, 2)
    cluster.sql("SELECT outbox.reset_schema('both')")
    set_schema("both", "double")
    assert chosen("both") == 2


# ---- followed schemas


@pytest.mark.release
@from_releases(released.LAST)
@pytest.mark.parametrize("first, second", [("original", "copy"), ("copy", "original")])
def test_a_followed_schema_goes_on_before_between_and_after_the_updates_of_its_sides(release, make_cluster, kafka, unique, first, second):
    cluster = make_cluster(QUICK, pg_config=release.pg_config)
    stored = FOLLOWED[release.version](cluster, kafka, unique)
    with_present_library(cluster, **BY_HAND)
    stored.goes_on()
    for dbname in (first, second):
        assert cluster.value(VERSION, dbname=dbname) == release.version
        update_by_hand(cluster, dbname)
        stored.goes_on()
    stored.last_steps()


@from_releases(*released.since("0.5")[:-1])
def test_a_followed_schema_of_an_earlier_release_goes_on_after_the_update(release, make_cluster, kafka, unique):
    cluster = make_cluster(QUICK, pg_config=release.pg_config)
    stored = FOLLOWED[release.version](cluster, kafka, unique, held_rows=(10,))
    with_present_library(cluster)
    wait_updated(release.version, stored.original, stored.copy)
    stored.goes_on()
    stored.last_steps()


@from_releases(*released.since("0.5"))
@pytest.mark.release
def test_a_followed_schema_and_its_copy_go_on_from_their_dumps(release, make_cluster, kafka, unique):
    stored = FOLLOWED[release.version](make_cluster(QUICK, pg_config=release.pg_config), kafka, unique)
    stored.move_by_dump(make_cluster(QUICK))
    stored.goes_on()
    stored.last_steps()


def other_arguments_publish_no_table_that_was_left_out(stored):
    for argument in ("exclude_future => '{users.pin}'", "follow => false", "follow => true"):
        stored.original.run(f"SELECT outbox.capture_schema('public', {argument})")
    stored.goes_on()


def the_archive_outlasts_its_capture(stored):
    stored.original.run("SELECT outbox.uncapture('events')")
    stored.copy.wait("SELECT count(*) = 0 FROM outbox.mirrors WHERE target = 'events'::regclass")
    stored.original.run("INSERT INTO events VALUES (4, 1004); SELECT outbox.capture('events')")
    stored.copy.wait("SELECT count(*) FROM events WHERE id = 4")
    # Nothing tells the archived rows from any that were deleted meanwhile, so each side asks.
    for side, words in ((stored.original, "keys without a row"), (stored.copy, "topic knows nothing")):
        side.wait_problem(words)
        side.run("SELECT outbox.accept_differences('events')")
    stored.goes_on()


def archived_values_outlast_a_change_of_their_type(stored):
    stored.original.run("ALTER TABLE events ALTER at TYPE timestamptz USING to_timestamp(at)")
    stored.copy.wait("SELECT count(*) FROM events WHERE at::text = to_timestamp(1003)::text")
    rows = dict(stored.copy.rows("SELECT id, to_jsonb(events) FROM events"))
    assert all(value in rows[key].values() for key, value in ARCHIVED), rows
    stored.copy.wait("SELECT problem FROM outbox.mirrors WHERE target = 'events'::regclass")


def exclusions_that_had_no_effect_drop_nothing_and_are_a_problem(stored, copy):
    copy.wait(lambda: copy.content(f"added_{stored.deploys}"))
    assert copy.rows("SELECT brand, ssn FROM cards, users") == [("Visa", "078")]
    for name in ("cards", "ssn"):
        copy.wait_problem(name)


@from_releases("0.5")
@pytest.mark.parametrize("way", ["update", "dump"])
def test_what_was_kept_or_withheld_under_0_5_stays_so_through_later_calls(release, make_cluster, kafka, unique, way):
    stored = StoredBy05(make_cluster(QUICK, pg_config=release.pg_config), kafka, unique, held_rows=())
    excluding = stored.add_copy("excluding", "{public.cards, users.ssn}")  # 0.5 accepts both entries, and ignores them.
    excluding.wait(lambda: excluding.content("cards") and excluding.content("users"))
    if way == "dump":
        stored.move_by_dump(make_cluster(QUICK), excluding)
    else:
        with_present_library(stored.cluster)
        wait_updated(release.version, stored.original, stored.copy, excluding)
    other_arguments_publish_no_table_that_was_left_out(stored)
    the_archive_outlasts_its_capture(stored)
    archived_values_outlast_a_change_of_their_type(stored)
    exclusions_that_had_no_effect_drop_nothing_and_are_a_problem(stored, excluding)
