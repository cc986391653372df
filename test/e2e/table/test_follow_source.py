"""What only a followed source has: no hook, a relay without rights, and work that any relay can go on with."""

import copy

import psycopg
import pytest
from harness import install_outbox
from harness.followed import QUICK, Side, T
from harness.registry import Registry
from harness.source import TableSource, taking

at_a_source = pytest.mark.parametrize("make_followed", ["source"], indirect=True)
END_SESSIONS = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'relay'"
FOLLOW = "SELECT outbox.capture_schema('public', follow => true)"


@pytest.fixture
def source(cluster_of_sources, unique):
    """Follows as `app`, and has no relay."""
    source = TableSource(cluster_of_sources, unique)
    source.sql("GRANT CREATE ON SCHEMA public TO app", user="postgres")
    source.sql(f"{T}; {FOLLOW}", user="app")
    yield source
    cluster_of_sources.dropdb(unique)


@pytest.mark.versions
@pytest.mark.basic
def test_only_the_owner_of_the_tables_decides_what_is_followed(source, unique):
    source.sql(f"CREATE ROLE {unique} LOGIN; SELECT outbox.grant_producer('{unique}')", user="postgres")
    refused = [
        (unique, "SELECT outbox._follow_schema('public', false, NULL)"),
        (unique, "SELECT outbox._tell_follower('uncapture', 't'::regclass)"),
        (unique, "INSERT INTO outbox._follow_event VALUES ('app', 'uncapture', 't'::regclass)"),
        ("app", "SELECT outbox._serve_follower('plan', '{}')"),
        ("relay", "SELECT outbox._run_as('app'::regrole, 'DROP TABLE t')"),
        ("relay", "TABLE t"),
    ]
    for user, statement in refused:
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            source.sql(statement, user=user)
    for statement in ("SELECT outbox.enqueue('public._tables', 'x')", "SELECT outbox.capture('t', 'public._tables')"):
        with pytest.raises(psycopg.errors.ReservedName):
            source.sql(statement, user="app")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="is followed"):
        source.sql("SELECT outbox.allow_repair('t', false)", user="app")
    assert source.sql("SELECT role, problem FROM outbox.followed_schemas", user="app") == [("app", "no relay is connected")]

    source.sql(FOLLOW.replace("true", "false"), user="app")
    assert source.sql("TABLE outbox._agents") == []
    assert source.value("SELECT problem FROM outbox.captures").endswith("To publish them, run: SELECT outbox.capture('public.t');")


def test_a_released_topic_is_fetched_whole_and_in_order(source):
    with source.connect("relay", autocommit=True) as relay, source.connect() as open_writer:
        relay.execute(taking("r"))
        ends = [None]

        def next_keys():
            end, *window, _ = relay.execute("SELECT * FROM outbox._open_window('r', %s)", ends[-1:]).fetchone()
            ends.append(end)
            rows = relay.execute("SELECT key FROM outbox._fetch('r', %s, %s, %s, %s, %s, true)", ends[-2:] + window)
            return [key.decode() for (key,) in rows if key]

        for number in (21, 22):
            source.sql(f"INSERT INTO t VALUES ({number}); SELECT outbox.enqueue('events', 'x', 'event')", user="app")
            assert next_keys() == ["event"]
        open_writer.execute("INSERT INTO t VALUES (23)")
        source.sql("DELETE FROM outbox._withheld_topic")
        source.sql("DELETE FROM t WHERE id = 1", user="app")
        assert next_keys() == ["21", "22", "1"]
        open_writer.commit()
        assert next_keys() == ["23"]


@pytest.mark.release
@at_a_source
def test_what_a_look_misses_is_found_by_the_regular_comparison(follow):
    plain, parted = ("disabled", "lent"), ("undone", "filled")
    tables = [f"CREATE TABLE {name} (id int PRIMARY KEY, v int); INSERT INTO {name} VALUES (1, 1), (2, 2)" for name in plain]
    tables += [f"CREATE TABLE {name} (id int PRIMARY KEY) PARTITION BY LIST (id)" for name in parted]
    pair = follow(";".join(tables))
    pair.wait_equal(*plain, *parted)
    pair.original.run_as_superuser("""
        REVOKE INSERT ON outbox.messages FROM app; ALTER TABLE lent RENAME TO away; UPDATE away SET v = 7;
        ALTER TABLE away RENAME TO lent; GRANT INSERT ON outbox.messages TO app""")
    pair.original.run("""
        ALTER TABLE disabled DISABLE TRIGGER outbox_capture; UPDATE disabled SET v = 7;
        ALTER TABLE disabled ENABLE ALWAYS TRIGGER outbox_capture;
        CREATE TABLE f1 (LIKE filled); INSERT INTO f1 VALUES (1); ALTER TABLE filled ATTACH PARTITION f1 FOR VALUES IN (1);
        CREATE TABLE u1 PARTITION OF undone FOR VALUES IN (1); INSERT INTO undone VALUES (1); DROP TABLE u1""")
    pair.pass_a_turn()
    assert [name for name in plain + parted if pair.original.content(name) == pair.copy.content(name)] == []
    pair.configure(verify_interval="3s")
    advice = pair.original.wait_problem("public.undone: it has keys without a row")
    pair.original.wait(lambda: sum(code == "unexplained_difference" for code, _, _ in pair.original.alerts()) == 3)
    pair.configure(verify_interval="0")
    pair.deploy(advice, *plain, *parted)


@pytest.mark.release
@at_a_source
def test_a_new_relay_registers_the_schemas_goes_on_and_is_the_copy(make_followed, make_cluster, kafka, unique, closing):
    options = {"schema.registry.url": closing(Registry()).url}
    pair = make_followed(make_cluster(QUICK), kafka, unique, T, ", format => 'avro'", options)
    pair.wait_equal("t")
    # As after a restore, the source has forgotten that the relay has the schemas.
    pair.original.run_as_superuser(f"DELETE FROM outbox._relay_schema; {END_SESSIONS}")
    pair.deploy("INSERT INTO t VALUES (21)", "t")
    pair.cluster.crash()
    pair.original.run("ALTER TABLE t ADD w int DEFAULT 7; INSERT INTO t VALUES (22)")
    relay = pair.original.relay = pair.copy = Side(make_cluster(QUICK), "postgres")
    install_outbox(relay.cluster, kafka, options=options)
    pair.original.source.add_to(relay.cluster)
    relay.run(pair.mirror)
    pair.deploy("CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (1)", "t", "u")
    assert relay.rows("SELECT reason FROM outbox._dead_letter") == []
    relay.run("SELECT outbox.unmirror_schema('public'), outbox.drop_source('original')")
    relay.wait("SELECT count(*) = 0 FROM outbox.subscriptions")


@pytest.mark.release
@at_a_source
def test_the_follower_leaves_an_idle_source_and_says_when_it_cannot_come_back(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.original.wait("SELECT count(*) = 1 FROM pg_stat_activity WHERE usename = 'relay'", 120)
    pair.original.run("SELECT outbox.set_alert('follow_failing', after => '0')")
    pair.original.run_as_superuser("ALTER ROLE relay CONNECTION LIMIT 1; ALTER TABLE t ADD w int DEFAULT 1")
    assert "too many connections" in pair.original.wait_alert("follow_failing")
    pair.original.run_as_superuser("ALTER ROLE relay CONNECTION LIMIT 2")
    pair.wait_equal("t")
    pair.relay.wait("SELECT count(*) = 0 FROM outbox.alerts WHERE ended_at IS NULL", 120)


@pytest.mark.release
@at_a_source
def test_neither_a_failing_look_nor_a_withheld_backlog_holds_up_the_rest(follow):
    pair = follow()
    pair.wait_equal("t")
    with pair.original.source.connect("owner") as locker:
        locker.execute("LOCK outbox._captured IN SHARE MODE")
        pair.original.wait(lambda: "lock timeout" in pair.cluster.log)
        pair.original.run("INSERT INTO t VALUES (21)")
        pair.copy.wait("SELECT count(*) = 21 FROM t")
    pair.original.run_as_superuser("""INSERT INTO outbox._withheld_topic VALUES ('other', 'held by another', 'other._tables');
                                      SELECT count(outbox.enqueue('other', 'x')) FROM generate_series(0, 100000)""")
    pair.deploy("ALTER TABLE t ADD w int DEFAULT 1", "t")


@pytest.mark.release
@at_a_source
@pytest.mark.parametrize(("options", "blamed"), [((), ["clone", "original"]), (("--schema-only",), ["clone"])])
def test_a_clone_on_the_same_relay_is_a_problem_until_it_is_dropped(follow, options, blamed):
    pair = follow()
    pair.wait_equal("t")
    pair.make_original("withheld", f"{T}; {pair.follow}").wait_alert("follow_stopped")
    clone = copy.copy(pair.original.source)
    clone.dbname = clone.cluster.createdb("clone")
    clone.cluster.restore(clone.cluster.dump(*options, dbname="original"), "clone")
    clone.add_to(pair.cluster, "relay")
    sources = "SELECT source FROM outbox.source_captures WHERE problem ~ 'may be a clone' ORDER BY 1"
    pair.relay.wait(lambda: [name for (name,) in pair.relay.rows(sources)] == blamed)
    pair.relay.wait(lambda: any(code == "capture_broken" and "may be a clone" in text for code, _, text in pair.relay.alerts()), 120)
    clone.sql("DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (1, 'cloned'), (99, 'cloned')", user="app")
    if options:
        pair.copy.wait_alert("subscription_failing")
        origin = clone.value("SELECT outbox.origin()")
        pair.copy.run(f"SELECT outbox.mirror_schema('public', accept_origin => '{origin}')")
    pair.copy.wait("SELECT count(*) = 2 FROM t WHERE v = 'cloned'")
    pair.relay.run("SELECT outbox.drop_source('clone')")
    assert pair.relay.rows(sources) == []
    pair.relay.run("CALL outbox.repair_source_table('original', 'public.t', deletes => true)")
    pair.copy.wait(lambda: pair.copy.rows("TABLE t ORDER BY id") == pair.original.rows("TABLE t ORDER BY id"))


@pytest.mark.parametrize(
    ("entry", "follows"),
    [
        ("people.hush", True),
        ("public.persons.hush", False),
        ("people.hush", False),
        ("public.persons.hush", True),
    ],
)
@pytest.mark.release
def test_an_exclusion_holds_under_a_name_that_no_look_has_seen(source, entry, follows):
    source.sql("CREATE TABLE u (id int PRIMARY KEY)", user="app")
    entries = [entry, "gone.v", "u.shown", "public.shown"]
    source.sql("SELECT outbox.capture_schema('public', exclude_future => %s, follow => %s)", [entries, follows], user="app")
    for migration in ("t RENAME TO people", "people ADD hush text, ADD shown text", "people RENAME TO persons"):
        source.sql(f"ALTER TABLE {migration}", user="app")
    source.sql("INSERT INTO persons VALUES (21, 'v', 'hush', 's')", user="app")
    source.sql("SELECT outbox.capture('persons'); INSERT INTO persons VALUES (22, 'v', 'hush', 's')", user="app")
    sent = source.sql("SELECT convert_from(payload, 'UTF8')::json FROM outbox._outgoing ORDER BY id", user="owner")
    assert sent == [({"id": number, "v": "v", "shown": "s"},) for number in (21, 22)]


def test_following_names_the_published_columns_that_look_like_secrets(source):
    details = []
    with source.connect() as session:
        session.add_notice_handler(lambda notice: details.append(notice.message_detail))
        session.execute('CREATE TABLE u (id int PRIMARY KEY, password text, "apiKey" text, has_token boolean, token_count int)')
        session.execute("SELECT outbox.capture_schema('public', exclude => '{u.password}', follow => true)")
    assert details == ["They are u.apiKey."]


@pytest.mark.release
@at_a_source
def test_a_new_relay_notices_that_its_source_was_restored_from_a_snapshot(make_followed, make_cluster, kafka, unique, closing):
    pair = make_followed(make_cluster(QUICK), kafka, unique, T)
    pair.wait_equal("t")
    snapshot = closing(pair.original.cluster.base_backup())
    snapshot.stop()
    pair.original.run("UPDATE t SET v = 'today'")
    assert pair.copy.has_copied(pair.original)
    today = pair.copy.content("t")
    pair.original.cluster.dropdb("original")
    pair.cluster.dropdb("relay")
    snapshot.start()
    pair.original.cluster = pair.original.source.cluster = snapshot
    pair.relay = pair.original.relay = pair.database("second", "")
    pair.original.source.sql("SELECT outbox.adopt()")
    pair.original.source.add_to(pair.cluster, "second")
    pair.original.wait_problem("lost in a restore")
    assert pair.copy.content("t") == today
