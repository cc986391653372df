"""One database holds the topics of a followed schema, and one that may be behind its topics repairs nothing."""

import time
import uuid

import psycopg
import pytest
from harness.followed import T, like_t
from harness.followed_at_source import also_at_a_source

LAST_PULSE = "SELECT max(pulse) FROM outbox._pulse, outbox._message_id WHERE last_id = last_value"


@pytest.mark.long
@also_at_a_source()
@pytest.mark.release
def test_a_second_database_parks_its_messages_until_it_takes_over(follow):
    pair = follow()
    pair.wait_equal("t")
    first = pair.original

    def without_marks_of_first():
        """It sends them on its own schedule."""
        return [line for line in pair.all_bytes().splitlines() if f"b'{first.origin}:mark'" not in line]

    before = without_marks_of_first()
    quickly = "SELECT outbox.set_topic('*', attempts => 1, backoff => '50 ms', backoff_cap => '50 ms')"
    second = pair.make_original("second", f"{T}; CREATE TABLE u (id int PRIMARY KEY); {pair.follow}")
    second.run(quickly)
    second.run("DELETE FROM t WHERE id > 1")
    assert f"take_over => '{first.origin}'" in second.wait_alert("follow_stopped")
    second.run("INSERT INTO u VALUES (1); SELECT outbox.capture_schema('public', take_over => '0123456789ab')")
    second.wait(lambda: second.withheld(f"origin {first.origin}") == 20)
    assert without_marks_of_first() == before

    second.run(f"SELECT outbox.capture_schema('public', take_over => '{first.origin}')")
    assert second.origin in first.wait_alert("follow_stopped")
    first.run("INSERT INTO t VALUES (50)")
    first.wait(first.withheld)
    pair.copy.wait("SELECT count(*) FROM outbox.mirrors WHERE reason LIKE '%records of the origin%'")
    assert len(pair.copy.content("t")) == 20
    pair.copy.run(pair.copy.wait_alert("follow_stopped").partition("run: ")[2])
    pair.original = second
    pair.wait_equal("t", "u")
    assert second.rows("SELECT take_over FROM outbox._followed_schema") == [(None,)]

    first.run("SELECT outbox.uncapture_schema('public')")
    first.wait(lambda: first.withheld("stopped following"))
    assert pair.live_keys("t") == {1}


@pytest.mark.release
@also_at_a_source()
def test_a_capture_that_was_publishing_goes_on_with_a_problem(follow):
    pair = follow()
    pair.wait_equal("t")
    older = pair.make_original("older", f"{T}; {pair.follow.replace('true', 'false')}; INSERT INTO t VALUES (50)")
    older.wait("SELECT count(*) FROM outbox._found_topic")
    older.run(pair.follow)
    older.wait_problem("differ from table public.t: another database holds")
    older.run("INSERT INTO t VALUES (51)")
    older.wait(lambda: 51 in pair.live_keys("t"))


@pytest.mark.release
@pytest.mark.parametrize("way", ["dump", "files", "standby"])
@also_at_a_source()
def test_a_database_that_has_gone_back_in_time_only_compares(follow, closing, way):
    names = ("t", "same", "migrated")
    pair = follow(like_t(*names) + "; ALTER TABLE same DROP v, ADD w int DEFAULT 1")
    pair.wait_equal(*names)
    cluster = pair.original.cluster
    if way == "dump":
        pair.deploy("CREATE TABLE omitted (n int PRIMARY KEY)", "omitted")
        dump = cluster.dump(*([] if pair.is_source else ["--exclude-table=omitted"]), dbname="original")
    else:
        backup = closing(cluster.base_backup(signal_file="standby" if way == "standby" else None))
        backup.stop()
    pair.deploy("UPDATE t SET v = 'today'; INSERT INTO t VALUES (21); ALTER TABLE migrated ADD today int", *names)
    today = [pair.copy.content(name) for name in names]
    if pair.is_source:
        pair.relay.wait(f"SELECT pulse >= {pair.original.wait(LAST_PULSE)} FROM outbox._followed_source")
    cluster.dropdb("original")
    if way == "dump":
        cluster.restore(dump, cluster.createdb("original"))
    else:
        (backup.data / "postgresql.auto.conf").write_text("primary_conninfo = ''\n")
        backup.start()
        pair.original.move_to(backup)
    if way == "standby":
        backup.promote()
    elif not pair.is_source:
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="was restored"):
            pair.original.mark()
        pair.original.run("SELECT outbox.adopt()")

    ahead = "SELECT array_agg(source::text ORDER BY 1) FROM outbox.captures WHERE problem LIKE '%lost in a restore%'"
    pair.original.wait(lambda: sorted(pair.original.value(ahead) or []) == ["migrated", "t"] and len(pair.original.problems()) == 2)
    pair.original.run("ALTER TABLE t ADD x int DEFAULT 1")
    pair.pass_a_turn()
    assert [pair.copy.content(name) for name in names] == today
    pair.original.run("CALL outbox.repair('t', deletes => true)")
    pair.deploy("SELECT outbox.accept_differences('migrated'); ALTER TABLE same RENAME w TO x", *names)


@pytest.mark.release
def test_a_record_of_our_origin_that_was_never_sent_stops_the_repair(follow):
    pair = follow()
    pair.wait_equal("t")
    of_clone = uuid.UUID(f"{int(time.time() * 1000):012x}70008000000000000005")
    pair.produce("t", "1", {"id": 1, "v": "of a clone"}, origin=pair.original.origin, op="update", id=str(of_clone))
    pair.configure(verify_interval="1s")
    pair.original.wait_problem("a clone has published")
    pair.pass_a_turn()
    assert len(pair.records("t")) == 21


@pytest.mark.release
@also_at_a_source()
def test_the_holder_describes_its_tables_again_when_that_topic_is_lost(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.kafka.delete_topic(pair.topic, wait=True)
    pair.cluster.restart()
    pair.wait_equal("t", copy=pair.database("late", pair.mirror))
    pair.deploy("ALTER TABLE t ADD w int", "t")
