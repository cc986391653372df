"""A following copy makes its tables from descriptions, and touches nothing that is the user's."""

import psycopg
import pytest
from harness import install_outbox
from harness.followed import Side, T, like_t

TYPES = {  # at the original: a value, and the type in the copy
    "varchar(5)": ("'a'", "character varying(5)"),
    "char(3)": ("'a'", "character(3)"),
    "bit(2)": ("'10'", "bit(2)"),
    "timestamptz(3)[]": ("'{2030-01-01}'", "timestamp(3) with time zone[]"),
    "int4range": ("'[1,3)'", "int4range"),
    "price": ("1.5", "numeric(6,2)"),
    "mood": ("'fine'", "text"),
    "mood[]": ("'{fine}'", "text[]"),
    "pair": ("'(1,a)'", "jsonb"),
    "pair[]": ("ARRAY['(1,a)'::pair]", "jsonb[]"),
    "citext": ("'Ann'", "citext"),
    "hstore": ("'a=>b'", "jsonb"),
    "regclass": ("'pg_class'", "text"),
}


@pytest.mark.release
@pytest.mark.versions
def test_a_table_has_its_columns_and_its_key_and_nothing_else(follow):
    pair = follow("""CREATE EXTENSION citext; CREATE EXTENSION hstore; CREATE DOMAIN price AS numeric(6, 2) CHECK (VALUE > 0);
                     CREATE TYPE mood AS ENUM ('fine'); CREATE TYPE pair AS (n int, s text)""")
    pair.copy.run("CREATE EXTENSION citext")
    columns = ", ".join(f'"{kind}" {kind} NOT NULL DEFAULT {value}' for kind, (value, _) in TYPES.items())
    pair.deploy(f"CREATE TABLE t (a serial UNIQUE, b serial, {columns}, PRIMARY KEY (b, a)); INSERT INTO t DEFAULT VALUES", "t")
    assert pair.copy.columns("t") == {"a": "integer", "b": "integer"} | {kind: there for kind, (_, there) in TYPES.items()}
    constraints = "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 't'::regclass AND contype <> 'n'"
    assert pair.copy.rows(constraints) == [("PRIMARY KEY (b, a)",)]
    assert pair.copy.rows("SELECT 1 FROM pg_attrdef WHERE adrelid = 't'::regclass") == []
    # The record comes before the description, and the old type cuts its spaces off.
    pair.deploy("""ALTER TABLE t ALTER "varchar(5)" TYPE text; UPDATE t SET "varchar(5)" = 'abcde   '""", "t")


@pytest.mark.long
def test_what_the_user_has_added_stays_and_is_named_when_it_is_in_the_way(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.copy.run("""CREATE INDEX by_v ON t (v); CREATE VIEW of_v AS SELECT v FROM t; ALTER TABLE t ADD note text DEFAULT 'mine';
                     CREATE TABLE reports (id int PRIMARY KEY)""")
    pair.deploy("ALTER TABLE t RENAME v TO w", "t", without=["note"])
    pair.original.run("ALTER TABLE t DROP w, ADD note text DEFAULT 'theirs'; INSERT INTO t VALUES (21)")
    assert "A column of yours has that name" in pair.copy.wait_alert("mirror_broken")
    pair.copy.run("DROP VIEW of_v")
    pair.copy.wait("SELECT count(*) = 21 FROM t WHERE note = 'mine'")
    pair.copy.run("ALTER TABLE t RENAME note TO mine")
    pair.wait_equal("t", without=["mine"])
    assert pair.copy.rows("SELECT DISTINCT mine FROM t") == [("mine",)]

    pair.original.run("CREATE TABLE reports (id int PRIMARY KEY, more int); INSERT INTO reports VALUES (1, 1)")
    assert "Your table public.reports has that name" in pair.copy.wait(lambda: pair.copy.left_out().get("reports"))
    pair.copy.run("SELECT outbox.mirror_schema('public')")
    pair.wait_equal("reports", without=["more"])
    assert pair.copy.columns("reports") == {"id": "integer"}


@pytest.mark.release
def test_tables_and_columns_swap_their_names(follow):
    pair = follow(f"{T}; CREATE TABLE u (id int PRIMARY KEY, a int, b text); INSERT INTO u VALUES (1, 2, 'x')")
    pair.wait_equal("t", "u")
    pair.deploy("ALTER TABLE u RENAME a TO c; ALTER TABLE u RENAME b TO a; ALTER TABLE u RENAME c TO b", "u")
    pair.deploy("ALTER TABLE t RENAME TO x; ALTER TABLE u RENAME TO t; ALTER TABLE x RENAME TO u", "t", "u")
    pair.deploy("DROP TABLE t; ALTER TABLE u RENAME TO t; INSERT INTO t VALUES (30)", "t")
    assert len(pair.copy.content("t_former")) == 1
    assert pair.original.alerts() == pair.copy.alerts() == []


@pytest.mark.release
def test_a_description_is_data(follow):
    pair = follow()
    pair.wait_equal("t")
    origin, evil = pair.original.origin, 'x"; DROP TABLE t; --'

    def describe(name, topic=None, headers=None, **fields):
        columns = [{"id": "1", "name": evil, "type": "int); DROP TABLE t; --", "fallback": evil}]
        value = {"version": 1, "origin": origin, "revision": 1, "id": "1", "name": name, "key": [evil], "columns": columns}
        value |= {"topic": topic or f"{pair.prefix}public.{len(name)}"} | fields
        pair.produce("_tables", name, value, **({"origin": origin} if headers is None else headers))

    describe("unsigned", headers={})
    describe("of_a_capture", headers={"origin": origin, "op": "insert"})
    describe("stranger", origin="abc", headers={"origin": "abc"})
    describe("elsewhere", topic="payments")
    describe("n" * 64)
    describe("wide", columns=[{"id": str(n), "name": str(n), "type": "int4"} for n in range(1601)])
    describe(f"outbox.{evil}")
    pair.copy.wait("SELECT count(*) = 2 FROM outbox.mirrors")
    assert sorted(pair.copy.rows("SELECT tablename FROM pg_tables WHERE schemaname = 'public'")) == [(f"outbox.{evil}",), ("t",)]
    assert pair.copy.columns('"outbox.x""; DROP TABLE t; --"') == {evil: "text"}
    assert "does not begin with" in pair.copy.left_out()["elsewhere"]
    assert pair.copy.value("SELECT count(*) FROM outbox.dead_records WHERE reason ~ '63 bytes|1600 columns'") == 2


@pytest.mark.release
def test_rows_without_a_key_wait_for_their_columns_and_have_a_problem_when_they_are_outdated(follow):
    def for_both(statements):
        return ";".join(statements.format(k=table) for table in tables)

    tables = "altered", "recreated"
    pair = follow(for_both("CREATE TABLE {k} (id int, v text)"), ", keyless => true")
    pair.deploy(for_both("INSERT INTO {k} VALUES (1, 'a')"), *tables)
    pair.deploy(for_both("ALTER TABLE {k} ADD w int; ALTER TABLE {k} RENAME v TO x; INSERT INTO {k} VALUES (2, 'b', 2)"), *tables)
    pair.original.run("ALTER TABLE altered DROP w, ADD w int; DROP TABLE recreated; CREATE TABLE recreated (id int)")
    for table in tables:
        pair.copy.wait_problem("set aside", of=table)
        pair.copy.run(f"SELECT outbox.accept_differences('{table}')")
        pair.copy.wait_problem("Its earlier rows are not sent again", of=table)


@pytest.mark.release
def test_a_copy_excludes_tables_and_columns_as_an_original_does(follow):
    pair = follow(like_t("t", "cards", '"Token"', "users"), in_copy="CREATE TABLE mine (id int PRIMARY KEY)")
    copy = pair.copy
    copy.run("SELECT outbox.mirror('mine'), outbox.pause_subscription('public.mine')")

    def warnings_for(entries):
        with copy.connect() as session:
            session.add_notice_handler(lambda notice: found.append(notice.message_primary))
            found = []
            session.execute(pair.mirror.replace("follow =>", "exclude => %s::text[], follow =>"), [entries])
        return " ".join(found)

    entries = ["public.cards", '"Token"', "users.v", "mine", "x"]
    assert "'mine' of exclude does not apply" in warnings_for(entries)
    pair.wait_equal("t")
    pair.original.run("ALTER TABLE cards RENAME TO pans; ALTER TABLE users RENAME v TO w; ALTER TABLE users ADD x int DEFAULT 1")
    pair.wait_equal("users", without=["w"])
    copy.run("SELECT outbox.mirror_schema('public', follow => false)")
    copy.run(pair.mirror)
    pair.wait_equal("users", without=["w"])
    assert copy.wait(copy.left_out) == dict.fromkeys(["pans", "Token"], "It is excluded.")
    assert copy.columns("users") == {"id": "integer", "x": "integer"}

    assert warnings_for([*entries, "T", "users.X"]).count("only nearly matches") == 3
    assert "has copied already" in warnings_for([*entries, "t.v"])
    advice = copy.wait_problem("column v is excluded now")
    assert copy.content("t") == pair.original.content("t")
    copy.run(advice.partition("run: ")[2])
    pair.deploy("INSERT INTO t VALUES (21, 'new')", "t", without=["v"])
    assert copy.columns("t") == {"id": "integer"}


@pytest.mark.release
def test_a_copy_that_was_away_keeps_no_values_of_an_earlier_table(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.copy.run("SELECT outbox.pause_subscription('public.t')")
    for migration in ("DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)", "ALTER TABLE t ADD v text"):
        pair.original.run(migration)
        pair.pass_a_turn()
    pair.copy.run("SELECT outbox.resume_subscription('public.t')")
    pair.wait_equal("t")


@pytest.mark.release
def test_a_column_stays_excluded_that_is_renamed_between_two_captures(follow):
    pair = follow("")
    pair.copy.run("SELECT outbox.mirror_schema('public', exclude => '{t.v}')")
    pair.deploy(T, "t", without=["v"])
    pair.original.run("SELECT outbox.uncapture('t'); ALTER TABLE t RENAME v TO w")
    pair.copy.wait("SELECT count(*) = 0 FROM outbox.mirrors")
    pair.deploy("INSERT INTO t VALUES (21); SELECT outbox.capture('t')", "t", without=["w"])
    assert pair.copy.columns("t") == {"id": "integer"}

    # An entry that has left the list does not come back from an ended table.
    pair.original.run("SELECT outbox.uncapture('t')")
    pair.copy.wait("SELECT count(*) = 0 FROM outbox.mirrors")
    pair.copy.run(f"SELECT outbox.mirror_schema('public', '{{}}'), outbox.mirror_schema('public', follow => false); {pair.mirror}")
    assert pair.copy.value("SELECT exclude FROM outbox.followed_schemas") == []


def test_a_follower_that_ends_between_two_transactions_of_a_repair_releases_the_mirror(follow):
    pair = follow()
    pair.wait_equal("t")
    holders = "FROM pg_locks WHERE classid = 'outbox._subscription'::regclass AND mode = 'ExclusiveLock' AND granted"
    pair.copy.run("SELECT outbox.pause_subscription('public.t'); TRUNCATE t")
    with pair.copy.cluster.connect(pair.copy.dbname) as blocker:
        blocker.execute("INSERT INTO t VALUES (1)")  # The repair cannot end.
        pair.copy.run("SELECT outbox.resume_subscription('public.t')")
        pair.copy.wait(f"""SELECT count(pg_terminate_backend(pid)) {holders}
                           AND pid IN (SELECT pid FROM pg_stat_activity WHERE xact_start IS NULL AND wait_event IS NOT NULL)""")
        # A further follower could inherit the lock with the place of the first one.
        pair.copy.run("SELECT outbox.mirror_schema('public', follow => false)")
    pair.copy.wait(f"SELECT count(*) = 0 {holders}")


@pytest.mark.release
def test_what_a_copy_excludes_stays_out_when_a_renamed_table_comes_on_another_topic(follow):
    pair = follow("")
    pair.copy.run("SELECT outbox.mirror_schema('public', exclude => '{t.pin, cards}')")
    for deploy in (
        "CREATE TABLE t (id int PRIMARY KEY, pin text); CREATE TABLE cards (number int PRIMARY KEY)",
        "ALTER TABLE t RENAME pin TO code; ALTER TABLE t RENAME TO u; ALTER TABLE cards RENAME TO harmless",
        "SELECT outbox.uncapture('u'), outbox.uncapture('harmless')",
        "SELECT outbox.capture('u'), outbox.capture('harmless'); INSERT INTO u VALUES (1, 'secret')",
    ):
        pair.original.run(deploy)
        pair.pass_a_turn()
    pair.copy.wait("SELECT count(*) FROM u")
    assert pair.copy.rows("SELECT *, to_regclass('harmless') FROM u") == [(1, None)]


@pytest.mark.release
def test_a_table_that_has_ended_while_the_original_did_not_follow_leaves_no_problem(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.original.run("SELECT outbox.capture_schema('public', follow => false)")
    pair.copy.wait_problem("no longer describes")
    pair.original.run("DROP TABLE t; CREATE TABLE u (id int PRIMARY KEY);" + pair.follow)
    pair.copy.wait("SELECT array_agg(target::text) = '{u}' FROM outbox.mirrors")
    assert not pair.copy.problems()


@pytest.mark.release
def test_a_list_of_a_copy_adds_to_the_earlier_one_and_passes_to_ordinary_mirrors(shared_cluster, database, kafka, unique):
    install_outbox(shared_cluster, kafka, database)
    copy, follows = Side(shared_cluster, database), f"topic_prefix => '{unique}.', follow => true"
    copy.run(f"SELECT outbox.mirror_schema('public', {follows})")
    copy.run("SELECT outbox.mirror_schema('public', exclude => '{t_cards}', include => '{t*}')")
    copy.run("SELECT outbox.mirror_schema('public', exclude => '{t_pins}'); SELECT outbox.unmirror_schema('public')")
    copy.run(f"SELECT outbox.mirror_schema('public', exclude => '{{t_keys}}', {follows})")
    assert copy.rows("SELECT exclude, include FROM outbox.followed_schemas") == [(["t_cards", "t_pins", "t_keys"], ["t*"])]

    copy.run("SELECT outbox.unmirror_schema('public')")
    copy.run("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE t_cards (LIKE t INCLUDING ALL); CREATE TABLE u (LIKE t INCLUDING ALL)")
    mirrored = "SELECT target::text FROM outbox.mirrors ORDER BY 1"
    copy.run("SELECT outbox.mirror_schema('public')")
    assert copy.rows(mirrored) == [("t",)]
    copy.run("SELECT outbox.mirror_schema('public', exclude => '{}'); SELECT outbox.unmirror_schema('public')")
    copy.run("SELECT outbox.mirror_schema('public')")
    assert copy.rows(mirrored) == [("t",), ("t_cards",)]


@pytest.mark.release
def test_the_columns_of_each_list_stay_out_of_a_copy_until_it_is_emptied(follow):
    pair = follow("")
    lists = "SELECT exclude, include FROM outbox.followed_schemas"
    pair.copy.run("SELECT outbox.mirror_schema('public', exclude => '{t.hash}', include => '{t*}')")
    pair.copy.run("SELECT outbox.mirror_schema('public', exclude => '{t.ssn}'); SELECT outbox.unmirror_schema('public')")
    pair.copy.run(pair.mirror.replace("follow =>", "exclude => '{t.pin}', follow =>"))
    assert pair.copy.rows(lists) == [(["t.hash", "t.ssn", "t.pin"], ["t*"])]
    pair.deploy("CREATE TABLE t (id int PRIMARY KEY, hash text, ssn text); INSERT INTO t VALUES (1)", "t", without=["hash", "ssn"])
    pair.deploy("ALTER TABLE t RENAME hash TO digest; ALTER TABLE t ADD n int DEFAULT 1", "t", without=["digest", "ssn"])
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="follow => false"):
        pair.copy.run("SELECT outbox.mirror_schema('public', exclude => '{t.n}', follow => false)")
    pair.copy.run("SELECT outbox.mirror_schema('public', exclude => '{}'); SELECT outbox.mirror_schema('public', exclude => '{t.hash}')")
    pair.wait_equal("t", without=["digest"])
    assert set(pair.copy.columns("t")) == {"id", "ssn", "n"}


@pytest.mark.release
def test_a_comparison_asks_about_a_row_of_a_copy_whose_last_record_is_a_delete(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.deploy("DELETE FROM t WHERE id = 1", "t")
    pair.copy.wait("SELECT count(*) = 0 FROM outbox._mirror_findings")
    pair.copy.run("INSERT INTO t VALUES (1)")
    pair.copy.run("SELECT outbox.verify_mirror('t')")
    assert pair.copy.rows("SELECT cause FROM outbox._mirror_findings") == [("rows_unknown",)]
