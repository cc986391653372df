"""What the original of a followed schema says is true: its promises come true, and its advice runs."""

import pytest
from harness.followed import T, like_t
from harness.followed_at_source import also_at_a_source

pytestmark = pytest.mark.release

at_a_source = pytest.mark.parametrize("make_followed", ["source"], indirect=True)


@also_at_a_source()
def test_a_lost_key_is_replaced_beside_other_causes_or_is_said_to_be_missing(follow):
    pair = follow(like_t("t", "u"))
    pair.wait_equal("t", "u")
    pair.original.run("""ALTER TABLE t DROP id, ADD PRIMARY KEY (v); ALTER TABLE t DISABLE TRIGGER USER; ALTER TABLE t ENABLE TRIGGER USER;
                         ALTER TABLE u DROP id""")
    problem = pair.original.value("SELECT problem FROM outbox.captures WHERE source = 'u'::regclass")
    assert problem.endswith("until the table has a primary key. Add one, and outbox goes on by itself.")
    pair.deploy("ALTER TABLE u ADD PRIMARY KEY (v); INSERT INTO t VALUES ('new')", "t", "u")


def test_no_promise_is_made_that_something_else_hinders(follow):
    pair = follow(like_t("t", "u"))
    pair.wait_equal("t", "u")
    hints = []
    with pair.cluster.connect("original") as session:
        session.add_notice_handler(lambda notice: hints.append(notice.message_hint))
        session.execute("ALTER TABLE t DISABLE TRIGGER USER; ALTER TABLE t ADD w int DEFAULT 1; DROP TABLE u; CREATE TABLE u (v int)")
    assert hints[0].endswith("SELECT outbox.capture('public.t');")
    assert "another problem that needs you" in hints[1]
    assert hints[-1].startswith("Table public.u needs a primary key first.")


@also_at_a_source()
def test_a_large_table_asks_for_a_comparison_after_a_failover(follow, closing):
    pair = follow("")
    pair.configure(follow_max_size="8kB")
    pair.deploy(like_t("t", "u"), "t", "u")
    primary = pair.original.cluster
    standby = closing(primary.standby())
    standby.wait_ready()
    standby.stop()
    pair.deploy("INSERT INTO t VALUES (21)", "t")
    primary.stop()
    standby.start()
    standby.promote()
    pair.original.move_to(standby)
    pair.original.wait("SELECT count(*) = 2 FROM outbox.captures WHERE problem ~ 'Compare the two' AND problem !~ 'deletes'")
    assert 21 in pair.live_keys("t")
    if not pair.is_source:
        pair.original.run("SELECT outbox.verify_table('t'), outbox.verify_table('u')")
        assert pair.original.rows("SELECT source::text FROM outbox.captures WHERE problem IS NOT NULL") == [("t",)]


@also_at_a_source()
def test_an_unlogged_table_has_a_problem_after_a_crash(follow):
    pair = follow(T.replace("CREATE", "CREATE UNLOGGED"))
    pair.wait_equal("t")
    pair.original.cluster.crash()
    pair.original.cluster.start()
    assert "To delete them there" in pair.original.wait_problem("a crash or a failover has emptied it")
    assert len(pair.copy.content("t")) == 20


def test_a_comparison_sends_the_rows_again_that_copies_skip_for_their_time(follow):
    pair = follow()
    pair.wait_equal("t")
    # A clock that was set back gives a record such an id.
    early = "01890000-0000-7000-8000-000000000000"
    pair.produce("t", "1", {"id": 1, "v": "1"}, id=early, op="update", origin=pair.original.origin)
    pair.configure(verify_interval="1s")
    assert "1 row missing or stale" in pair.original.wait_alert("unexplained_difference")
    pair.original.wait(lambda: [record for record in pair.records("t") if record.key == b"1"][-1].id != early)


@at_a_source
def test_a_source_asks_about_a_rewritten_partition_only_if_rows_are_gone(follow):
    pair = follow("""CREATE TABLE t (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE p0 PARTITION OF t FOR VALUES IN (0);
                     CREATE TABLE p1 PARTITION OF t DEFAULT; INSERT INTO t VALUES (0), (1)""")
    pair.wait_equal("t")
    pair.deploy("VACUUM FULL p0", "t")
    assert pair.original.alerts() == []
    pair.original.run("TRUNCATE p0")
    advice = pair.original.wait_problem("keys without a row")
    assert "allow_repair" not in advice
    assert pair.live_keys("t") == {0, 1}
    pair.deploy(advice, "t")


def test_a_new_key_with_a_withheld_column_waits_for_a_person(follow):
    pair = follow()
    pair.deploy("CREATE TABLE u (id int PRIMARY KEY, n int, mail text); SELECT outbox.capture('u', columns => '{id, n}')")
    pair.original.run("INSERT INTO u VALUES (1, 1, 'withheld'); ALTER TABLE u DROP id, ADD PRIMARY KEY (mail)")
    advice = pair.original.wait_problem("has a column that is not published")
    assert "withheld" not in repr([(record.key, record.value) for record in pair.records("u")])
    pair.deploy(advice.partition("run: ")[2], "u")


def test_the_advice_for_a_new_key_warns_of_the_copies_after_following_has_ended(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.original.run("SELECT outbox.capture_schema('public', follow => false); ALTER TABLE t DROP id, ADD k serial PRIMARY KEY")
    assert "columns that were added there" in pair.original.wait_problem("a column of its key was dropped")


@also_at_a_source()
def test_the_advice_for_a_table_that_comes_back_without_its_secret_excludes_the_new_columns(follow):
    pair = follow(f"{T}; ALTER TABLE t ADD pin text", ", exclude => '{*.pin}'")
    pair.wait_equal("t", without=["pin"])
    pair.original.run("DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY, v text, code text); INSERT INTO t VALUES (1, 'new', 'SECRET')")
    advice = pair.original.wait_problem("It may hold a secret")
    pair.deploy(advice.partition("one at a time: ")[2].partition(";")[0], "t", without=["code"])
    assert "SECRET" not in pair.all_bytes()
