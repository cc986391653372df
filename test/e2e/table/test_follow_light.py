"""A light migration costs a following copy no repair, and with rewrite_topics => false it sends no row again."""

import json

import psycopg
import pytest
from harness.background import InBackground
from harness.followed import QUICK, T
from harness.followed_at_source import also_at_a_source
from harness.registry import Registry

NO_REWRITE = ", rewrite_topics => false"
WIDE = """CREATE TYPE mood AS ENUM ('calm', 'wild');
          CREATE TABLE t (id int PRIMARY KEY, n int, v varchar(10), price numeric(6, 2), at timestamptz(0), old text);
          INSERT INTO t SELECT n, 0, n, n, '2026-01-01', 'old' FROM generate_series(1, 20) n"""
# A write in the migration's own transaction always comes before the description.
LIGHT = [
    "ALTER TABLE t ADD memo text; UPDATE t SET memo = 'early' WHERE id = 2",
    "ALTER TABLE t ADD flag bool NOT NULL DEFAULT true; ALTER TABLE t ALTER flag DROP DEFAULT; UPDATE t SET flag = false WHERE id = 3",
    "ALTER TABLE t ALTER memo SET DEFAULT 'later'; INSERT INTO t (id, flag) VALUES (21, false)",
    "ALTER TABLE t RENAME memo TO remark; ALTER TABLE t RENAME flag TO is_on; UPDATE t SET remark = 'renamed' WHERE id = 4",
    "ALTER TABLE t RENAME remark TO note; UPDATE t SET note = 'twice' WHERE id = 5",
    "ALTER TABLE t ALTER v TYPE varchar(40); UPDATE t SET v = repeat('w', 40) WHERE id = 6",
    "ALTER TABLE t ALTER v TYPE text; UPDATE t SET v = rpad('w', 50) WHERE id = 7",
    "ALTER TABLE t ALTER at TYPE timestamptz(6); UPDATE t SET at = at + '0.25 s' WHERE id = 8",
    r"""SET TimeZone = 'Asia/Tokyo'; SET DateStyle = 'SQL, DMY'; SET IntervalStyle = sql_standard;
        ALTER TABLE t ADD a text DEFAULT $$'); DROP TABLE t; -- \ "ü" %s$$, ADD b timestamptz DEFAULT now(), ADD c mood DEFAULT 'wild',
          ADD d jsonb DEFAULT 'null', ADD e int[] DEFAULT '{1, NULL}', ADD f bytea DEFAULT '\x00ff', ADD g float8 DEFAULT 'NaN',
          ADD h interval DEFAULT '-1 2:03', ADD i numeric(8, 3) DEFAULT 1.5, ADD j mood[] DEFAULT '{calm}', ADD k jsonb DEFAULT '"x"',
          ADD l date DEFAULT 'infinity', ADD m text DEFAULT '', ADD o daterange DEFAULT '[2026-02-01,)';
        UPDATE t SET a = NULL, d = NULL WHERE id = 9""",
    "ALTER TABLE t DROP old, DROP m; DELETE FROM t WHERE id = 10",
]
# A source cannot tell these from a USING.
REWRITING = [
    "ALTER TABLE t ALTER n TYPE bigint; UPDATE t SET n = 1e10 WHERE id = 11",
    "ALTER TABLE t ALTER n TYPE numeric(20, 2), ALTER price TYPE numeric(10, 4); UPDATE t SET n = 0.5, price = 0.0001 WHERE id = 12",
]


@pytest.fixture
def follow_as(make_followed, make_cluster, kafka, unique, closing):
    def make(form, before, arguments):
        options = {"schema.registry.url": closing(Registry()).url} if form == "avro" else None
        return make_followed(make_cluster(QUICK), kafka, unique, before, f", format => '{form}'{arguments}", options)

    return make


def rows_sent(pair, table="t"):
    return sum(dict(record.headers)["op"] in ("read", b"read") for record in pair.records(table))


def was_repaired(side):
    """Each comparison and each repair sets verified_at."""
    return side.value("SELECT count(verified_at) > 0 FROM outbox._followed_table")


def description(pair):
    return [json.loads(record.value) for record in pair.records("_tables") if record.key.endswith(b"public.t")][-1]


def rewrite(value):
    return f"SELECT outbox.capture_schema('public', rewrite_topics => {value})"


def wait_same_rows(pair):
    """Row 1 is left to a writer."""
    rest = "(SELECT * FROM t WHERE id > 1)"
    pair.copy.wait(lambda: pair.copy.content(rest) == pair.original.content(rest))


@pytest.mark.release
@pytest.mark.parametrize(
    ("make_followed", "form"),
    [("extension", "debezium"), ("extension", "avro"), ("source", "row"), ("source", "avro")],
    indirect=["make_followed"],
)
def test_light_migrations_send_no_row_again_and_start_no_comparison(follow_as, form):
    pair = follow_as(form, WIDE, NO_REWRITE)
    away = pair.database("away", pair.mirror)
    pair.wait_equal("t")
    pair.wait_equal("t", copy=away)
    away.run("SELECT outbox.pause_subscription(name) FROM outbox.subscriptions")
    pair.configure(follow_delay="1h")
    with InBackground(pair.original.cluster, lambda session: session.execute("UPDATE t SET n = n + 1 WHERE id = 1"), 0.02, "original"):
        for migration in LIGHT + REWRITING[: 0 if pair.is_source else 1 if form == "avro" else 2]:
            print(migration)
            pair.original.run(migration)
            wait_same_rows(pair)
    assert pair.original.problems() == []
    pair.configure(follow_delay="300ms")
    pair.deploy("ALTER TABLE t RENAME TO u; UPDATE u SET n = 7 WHERE id = 13", "u")
    away.run("SELECT outbox.resume_subscription(name) FROM outbox.subscriptions")
    for copy in (pair.copy, away, pair.database("late", pair.mirror)):
        pair.wait_equal("u", copy=copy)
        assert copy.rows("SELECT id FROM u WHERE d IS NULL") == [(9,)]
        assert not was_repaired(copy)
        assert copy.rows("SELECT reason FROM outbox._dead_record") == []
        assert copy.rows("SELECT missing, stale, extra FROM outbox.verify_mirror('u')") == [(0, 0, 0)]
    assert pair.copy.alerts() == pair.original.alerts() == []
    assert (rows_sent(pair), was_repaired(pair.original), description(pair)["version"]) == (20, False, 2)
    comparison = "verify_source_table('original', 'public.u')" if pair.is_source else "verify_table('u')"
    assert pair.original.rows(f"SELECT missing, stale, extra FROM outbox.{comparison}") == [(0, 0, 0)]


@pytest.mark.release
@also_at_a_source()
def test_the_copy_of_a_large_table_waits_for_nobody_and_a_skipped_rewrite_comes_back(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.configure(follow_max_size="0")
    pair.deploy("ALTER TABLE t ADD note text; UPDATE t SET note = 'x' WHERE id = 2", "t")
    pair.original.run("ALTER TABLE t ADD w int DEFAULT 7; UPDATE t SET w = 8 WHERE id = 3")
    assert pair.original.wait_problem("rewrite_topics => false").endswith("Run: CALL outbox.backfill('public.t');")
    assert pair.original.wait_alert("capture_broken").endswith("Run: CALL outbox.backfill('public.t');")
    wait_same_rows(pair)
    pair.deploy(rewrite("false"), "t")

    pair.original.run("SELECT outbox.capture_schema('public', follow => false)")
    assert "column w was added with a value. Run:" in pair.original.problems()[0]
    pair.deploy(pair.follow, "t")
    assert (rows_sent(pair), description(pair)["version"]) == (20, 2)

    pair.configure(follow_max_size="1GB")
    pair.deploy(rewrite("true"), "t")
    assert (rows_sent(pair), description(pair)["version"], was_repaired(pair.copy)) == (40, 1, False)


@pytest.mark.release
@also_at_a_source()
def test_what_a_description_cannot_explain_is_sent_again(follow):
    parted = """CREATE TABLE p (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1);
                CREATE TABLE p2 (id int PRIMARY KEY); ALTER TABLE p2 ADD w int DEFAULT 2; INSERT INTO p VALUES (1)"""
    pair = follow(f"{T}; {parted}; ALTER TABLE t ADD hush text DEFAULT 'unsaid'", ", exclude => '{t.hush, p2}'" + NO_REWRITE)
    pair.wait_equal("t", "p", without=["hush"])
    assert "unsaid" not in pair.all_bytes()
    for migration in [
        "UPDATE t SET hush = id; SELECT outbox.capture_schema('public', exclude => '{p2}'); SELECT outbox.capture('t', exclude => '{}')",
        "ALTER TABLE t RENAME v TO interim; UPDATE t SET interim = 'x' WHERE id = 2; ALTER TABLE t RENAME interim TO w",
        "ALTER TABLE t RENAME w TO away; UPDATE t SET away = 'y' WHERE id = 3; ALTER TABLE t RENAME away TO w",
        "ALTER TABLE t ADD x int; UPDATE t SET x = 1 WHERE id = 4; ALTER TABLE t DROP x; ALTER TABLE t ADD x int DEFAULT 2",
        "ALTER TABLE t ADD lost int DEFAULT 3; CLUSTER t USING t_pkey",
        "ALTER TABLE t ADD drawn float DEFAULT random()",
        "ALTER TABLE t ALTER x TYPE bigint USING x * 2",
        "CREATE TYPE two AS (a int, b int); ALTER TABLE t ADD c two DEFAULT '(1, 2)'",
        "ALTER TABLE p ADD w int DEFAULT 1; INSERT INTO p2 VALUES (2); ALTER TABLE p ATTACH PARTITION p2 FOR VALUES IN (2)",
    ]:
        print(migration)
        pair.deploy(migration, "t", "p")
    assert "unsaid" not in pair.all_bytes()
    pair.wait_equal("t", "p", copy=pair.database("late", pair.mirror))


def test_the_argument_needs_a_followed_schema_and_leaves_the_released_calls_alone(shared_cluster, database):
    hints = []
    with shared_cluster.connect(database) as session:
        session.add_notice_handler(lambda notice: hints.append(notice.message_hint))
        session.execute(T)
        with pytest.raises(psycopg.errors.InvalidParameterValue, match="needs a followed schema"), session.transaction():
            session.execute(rewrite("false"))
        session.execute(rewrite("false, follow => true"))
        assert "Ordinary mirrors need the rewrite" in hints[-1]
        for schema in ("%s", "%s::text", "%s::varchar", "%s::name", "%s::regnamespace"):
            assert session.execute(f"SELECT topic FROM outbox.capture_schema({schema})", ["public"]).fetchall() == [("public.t",)]
        assert session.execute("SELECT rewrite_topics FROM outbox.captured_schemas").fetchall() == [(False,)]
        session.rollback()


@pytest.mark.release
def test_a_table_of_the_user_has_a_problem_while_its_topic_is_not_rewritten(follow):
    pair = follow(T, NO_REWRITE)
    pair.wait_equal("t")
    pair.deploy("ALTER TABLE t ADD w int DEFAULT 7", "t")
    own = pair.database("own", f"CREATE TABLE t (id int PRIMARY KEY, v text, w int); {pair.mirror}")
    own.wait_problem("without sending its rows again")
    pair.deploy("CALL outbox.backfill('t')", "t", copy=own)


@pytest.mark.release
def test_a_record_waits_for_its_description_only_for_a_while(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.copy.run(f"SELECT outbox.pause_subscription('{pair.topic}')")
    pair.original.run("ALTER TABLE t ADD w int; INSERT INTO t VALUES (21, 'v', 1)")
    pair.copy.wait("SELECT code = 'awaits_description' FROM outbox.subscriptions WHERE name = 'public.t'")
    assert pair.copy.value("SELECT count(*) FROM t") == 20
    pair.copy.run("UPDATE outbox._mirror SET awaits_since = awaits_since - interval '10 min'")
    pair.copy.wait("SELECT count(*) = 21 FROM t")
    pair.copy.run(f"SELECT outbox.resume_subscription('{pair.topic}')")
    pair.wait_equal("t")


@pytest.mark.release
@pytest.mark.parametrize("make_followed", ["source"], indirect=True)
def test_an_avro_table_at_a_source_may_be_dropped_right_after_its_migrations(follow_as):
    pair = follow_as("avro", T, "")
    pair.wait_equal("t")
    pair.original.run("""INSERT INTO t VALUES (21, 'first'); ALTER TABLE t DROP v, ADD w text; INSERT INTO t VALUES (22, 'second');
                         ALTER TABLE t ADD x text; INSERT INTO t VALUES (23, NULL, 'third'); DROP TABLE t""")
    pair.original.source.wait_backlog("waiting = 0")
    assert pair.relay.rows("SELECT reason FROM outbox._dead_letter") == []
    assert [pair.all_bytes().count(value) for value in ("first", "second", "third")] == [1, 1, 1]
    pair.original.wait("SELECT count(*) = 0 FROM outbox._sent_shape")


@pytest.mark.release
def test_a_description_neither_invents_nor_reveals_values(follow):
    pair = follow(f"{T}; ALTER TABLE t ADD span interval(0), ADD codes varchar(3)[]", NO_REWRITE)
    pair.wait_equal("t")
    pair.deploy("ALTER TABLE t ALTER codes TYPE varchar(9)[]; UPDATE t SET codes = ARRAY[NULL, 'abc   ']", "t")
    pair.deploy("ALTER TABLE t ALTER span TYPE interval; UPDATE t SET span = '0.25 s'", "t")
    pair.deploy("ALTER TABLE t ADD status text DEFAULT 'new'; UPDATE t SET status = 'paid'; ALTER TABLE t RENAME v TO w", "t")
    late = pair.database("late", pair.mirror.replace("follow =>", "exclude => '{t.v}', follow =>"))
    pair.wait_equal("t", copy=late, without=["w"])
    assert "w" not in late.columns("t")

    pair.copy.run("CREATE VIEW in_the_way AS SELECT status FROM t")
    pair.original.run("ALTER TABLE t DROP status; UPDATE t SET w = 'later'")
    pair.copy.wait("SELECT every(w = 'later') FROM t")
    assert pair.copy.rows("SELECT DISTINCT status FROM t") == [("paid",)]

    pair.configure(follow_delay="1h")
    pair.original.run("ALTER TABLE t ADD api_key text DEFAULT 'unsaid'")
    assert pair.original.rows("SELECT has_other_shape, outbox._is_urgent(its) FROM outbox._original_states its") == [(True, False)]


@pytest.mark.release
def test_autovacuum_in_the_copy_gives_way_to_a_migration(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.copy.run("""ALTER TABLE t SET (fillfactor = 10, autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1);
                     INSERT INTO t SELECT generate_series(100, 200000); DELETE FROM t WHERE id >= 100""")
    pair.cluster.configure(autovacuum="on", autovacuum_naptime="1s")
    pair.cluster.reload()
    pair.copy.wait("SELECT count(*) FROM pg_stat_progress_vacuum WHERE datname = 'copy' AND relid = 't'::regclass")
    pair.deploy("ALTER TABLE t ADD w int", "t")


@pytest.mark.release
@pytest.mark.parametrize("make_followed", ["source"], indirect=True)
def test_a_writer_whose_snapshot_is_older_than_a_wider_avro_type_needs_no_step(follow_as):
    pair = follow_as("avro", WIDE, NO_REWRITE)
    pair.wait_equal("t")
    pair.configure(follow_delay="1h")
    with pair.original.source.connect() as writer:
        writer.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        pair.original.run("ALTER TABLE t ALTER price TYPE numeric(12, 2)")
        writer.execute("UPDATE t SET price = 1234567 WHERE id = 2")
    pair.original.source.wait_backlog("waiting = 0")
    pair.configure(follow_delay="300ms")
    pair.wait_equal("t")
