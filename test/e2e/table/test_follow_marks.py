"""A copy knows how old it is, and outbox.wait_copied() is never true too early."""

import psycopg
import pytest
from harness.followed import T, like_t
from harness.followed_at_source import also_at_a_source
from psycopg import errors

pytestmark = pytest.mark.release

U = like_t("u")
COPIED_UNTIL = "SELECT copied_until FROM outbox.followed_schemas"


def assert_equal_at_once(pair, *tables, token=None):
    assert pair.copy.has_copied(token or pair.original)
    assert [pair.copy.content(table) for table in tables] == [pair.original.content(table) for table in tables]


def wait_missing(pair, token, *words):
    def says_so():
        notice = pair.copy.notices(f"SELECT outbox.wait_copied('{token}', '200 ms')")
        assert notice, "it was true too early"
        return any(one in notice for one in words)

    pair.copy.wait(says_so)


@also_at_a_source()
def test_the_wait_covers_rows_new_tables_and_migrations(follow):
    pair = follow(f"{T}; CREATE TABLE empty (nothing int PRIMARY KEY); CREATE TYPE mood AS ENUM ('sad')")
    for statements in (
        "",
        "UPDATE t SET v = 1; DELETE FROM t WHERE id > 15",
        f"{U}; ALTER TABLE t ADD light mood DEFAULT 'sad'",
        "ALTER TABLE t ADD heavy uuid DEFAULT gen_random_uuid(); ALTER TABLE u ALTER v TYPE int USING length(v)",
        "ALTER TYPE mood RENAME VALUE 'sad' TO 'glad'",
    ):
        pair.original.run(statements)
        before = pair.original.value("SELECT now()")
        assert_equal_at_once(pair, "t", "u", "empty")
        assert before < pair.copy.value(COPIED_UNTIL) < pair.original.value("SELECT now()")

    pair.wait_equal("t")
    before = pair.original.value("SELECT now()")
    metric = "SELECT value FROM outbox.metrics WHERE name = 'outbox_copied_until_timestamp_seconds'"
    pair.copy.wait(lambda: pair.original.run("UPDATE t SET v = random() WHERE id = 1") or pair.copy.value(metric) > before.timestamp())


def test_a_call_that_could_mislead_is_refused(follow):
    pair = follow(T)
    with pair.original.connect() as session:
        tokens = [session.execute("SELECT outbox.mark('public')").fetchone()[0] for _ in range(2)]
        assert pair.copy.has_copied(f" {tokens[1]}\n"), "it needs no commit"
    wait = f"SELECT outbox.wait_copied('{tokens[0]}')"
    for side, statements, error in [
        (pair.original, "DELETE FROM t; SELECT outbox.mark('public')", errors.ActiveSqlTransaction),
        (pair.original, "DELETE FROM t RETURNING outbox.mark('public')", errors.ActiveSqlTransaction),
        (pair.original, "CREATE TABLE u (); SELECT outbox.mark('public')", errors.ActiveSqlTransaction),
        (pair.original, "BEGIN READ ONLY; SELECT outbox.mark('public')", errors.ReadOnlySqlTransaction),
        (pair.original, "SELECT outbox.mark(NULL)", errors.NullValueNotAllowed),
        (pair.copy, "SELECT outbox.mirror_schema('public', follow => false, include => '{u}')", errors.InvalidParameterValue),
        (pair.original, wait, errors.ObjectNotInPrerequisiteState),
        (pair.copy, "SELECT outbox.mark('public')", errors.ObjectNotInPrerequisiteState),
        (pair.copy, f"BEGIN ISOLATION LEVEL REPEATABLE READ; {wait}", errors.ActiveSqlTransaction),
        (pair.copy, f"{wait}, count(*) FROM t", errors.ActiveSqlTransaction),
        (pair.copy, f"{pair.mirror}; {wait}", errors.ActiveSqlTransaction),
        (pair.copy, wait.replace(pair.original.origin, "0" * 12), errors.ObjectNotInPrerequisiteState),
        (pair.copy, wait.replace(tokens[0], tokens[0][:-1]), errors.InvalidParameterValue),
    ]:
        with pytest.raises(error):
            side.run(statements)

    pair.copy.run("ALTER TABLE t ADD CONSTRAINT small CHECK (id < 21)")
    pair.original.run("INSERT INTO t VALUES (21)")
    token = pair.original.mark()
    wait_missing(pair, token, '"public.t" has dead records')
    pair.copy.run(pair.mirror)
    assert pair.copy.value(COPIED_UNTIL), "a call that takes nothing further keeps the age"
    pair.copy.run("ALTER TABLE t DROP CONSTRAINT small")
    assert_equal_at_once(pair, "t", token=token)

    said = pair.original.notices("SET outbox.allow_data_loss = on; DELETE FROM t; SELECT outbox.reset_for_tests()")
    assert "Their copies will differ" in said


@also_at_a_source()
def test_parked_and_dead_changes_hold_up_only_the_copies_that_take_their_table(follow):
    pair = follow(f"{T}; {U}")
    other = pair.database("other", pair.mirror.replace("follow =>", "include => '{u}', follow =>"))
    topic, publisher = f"{pair.prefix}public.t", pair.relay if pair.is_source else pair.original
    assert_equal_at_once(pair, "t", "u")

    pair.kafka.alter_topic(topic, {"cleanup.policy": "compact", "max.message.bytes": 2000})
    pair.original.run("UPDATE t SET v = (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 500) n) WHERE id = 1")
    token = pair.original.mark()
    wait_missing(pair, token, "t are parked or dead", "t has a problem at the original")
    assert other.has_copied(token)
    pair.original.run("UPDATE t SET v = 'small' WHERE id = 1")
    pair.original.run("CALL outbox.repair('public.t')")
    assert_equal_at_once(pair, "t", token=token)

    publisher.run(f"INSERT INTO outbox._withheld_topic VALUES ('{topic}', 'a test parks it', 'none')")
    publisher.run("UPDATE outbox._withheld_topic SET reason = reason")
    publisher.wait(lambda: pair.original.run("UPDATE t SET v = random() WHERE id = 2") or publisher.withheld())
    token = pair.original.mark()
    assert not pair.copy.has_copied(token, "6 s")
    publisher.run("DELETE FROM outbox._withheld_topic")
    assert_equal_at_once(pair, "t", token=token)


@also_at_a_source()
def test_a_token_for_what_a_failover_has_lost_is_an_error(follow, make_cluster, closing):
    pair = follow(T, copy_cluster=make_cluster())
    reached = pair.original.mark()
    assert pair.copy.has_copied(reached)
    pair.wait_equal("t")
    primary = pair.original.cluster
    standby = closing(primary.standby())
    standby.wait_ready()
    standby.stop()
    if pair.is_source:
        pair.relay.cluster.stop()
    else:
        pair.original.run("SELECT outbox.pause()")
    pair.original.run("INSERT INTO t VALUES (21)")
    lost = pair.original.mark()
    primary.stop()
    standby.start()
    standby.promote()
    if pair.is_source:
        pair.relay.cluster.start()
    pair.original.move_to(standby)
    with pytest.raises(psycopg.Error, match="before a failover"):
        pair.copy.has_copied(lost)
    assert_equal_at_once(pair, "t")
    assert pair.copy.has_copied(reached)


@also_at_a_source()
def test_an_idle_original_sends_a_mark_every_ten_minutes_and_a_silent_one_raises_an_alert(follow):
    pair = follow(T)
    pair.wait_equal("t")

    def is_quiet():
        before = pair.copy.value(COPIED_UNTIL)
        pair.original.run("SELECT pg_sleep(12)")
        return before == pair.copy.value(COPIED_UNTIL) and before

    before = pair.copy.wait(is_quiet)
    pair.copy.run("UPDATE outbox._read_mark SET read_at = now() - interval '31 min'")
    assert "may be out of date" in pair.copy.wait_alert("original_silent") and pair.copy.problems()
    pair.original.run_as_superuser("UPDATE outbox._last_mark SET begun_at = now() - interval '10 min'")
    pair.copy.wait(lambda: pair.copy.value(COPIED_UNTIL) > before and not pair.copy.problems())


def test_a_table_that_was_emptied_or_dropped_in_the_copy_does_not_count_as_copied(follow):
    pair = follow(f"{T}; {U}")
    token = pair.original.mark()
    assert pair.copy.has_copied(token)
    pair.copy.run("SELECT outbox.pause_subscription('public.t'); TRUNCATE t")
    pair.copy.wait(lambda: pair.copy.value(COPIED_UNTIL) is None)
    pair.copy.run("SELECT outbox.resume_subscription('public.t')")
    assert_equal_at_once(pair, "t", token=token)
    pair.copy.run("DROP TABLE u")
    wait_missing(pair, pair.original.mark(), "Table u has yet to be created")


def test_a_wait_warns_of_the_rows_that_a_table_without_a_key_lacks(follow):
    pair = follow("CREATE TABLE events AS SELECT 1 AS n", ", keyless => true")
    token = pair.original.mark()
    assert pair.copy.has_copied(token) and not pair.copy.content("events")
    assert "have no key: public.events" in pair.copy.notices(f"SELECT outbox.wait_copied('{token}')")
