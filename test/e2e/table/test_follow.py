"""After `follow => true` on both sides, an ordinary deploy needs no step."""

import contextlib

import psycopg
import pytest
from harness import wait_until
from harness.followed import QUICK, Followed, T, like_t
from harness.followed_at_source import also_at_a_source


@pytest.mark.long
@pytest.mark.parametrize(
    "make_followed", [pytest.param("extension", marks=[pytest.mark.release, pytest.mark.versions]), "source"], indirect=True
)
def test_deploys_need_no_step_and_raise_no_alert(follow):
    pair = follow()
    pair.wait_equal("t")
    # A data migration, "add, fill, SET NOT NULL", a rename, a wider key and a new table.
    pair.deploy(
        """ALTER TABLE t ADD w int; UPDATE t SET w = id * 2; ALTER TABLE t ALTER w SET NOT NULL, ADD x int DEFAULT 7, ALTER id TYPE bigint;
           ALTER TABLE t RENAME v TO "V v"; INSERT INTO t VALUES (1e12, '5', 1);
           CREATE TABLE u (id int PRIMARY KEY REFERENCES t); INSERT INTO u SELECT generate_series(1, 20)""",
        "t",
        "u",
    )
    assert pair.copy.columns("t") == pair.original.columns("t")
    # Back and forth, a renamed table, a dropped column, and a type that has no cast.
    pair.deploy(
        """DROP TABLE u; CREATE TABLE u (id int PRIMARY KEY, y date); INSERT INTO u VALUES (3), (30);
           ALTER TABLE t RENAME TO s; ALTER TABLE s DROP x, ALTER w TYPE date USING date '2030-01-01' + w""",
        "s",
        "u",
    )
    assert {record.key for record in pair.records("u") if record.value is None} >= {b"1", b"20"}
    # A new key, and a new table with the name that another one had.
    pair.deploy(
        """ALTER TABLE u DROP id, ADD code uuid PRIMARY KEY DEFAULT gen_random_uuid();
           CREATE TABLE t (name text PRIMARY KEY); INSERT INTO t VALUES ('new')""",
        "s",
        "t",
        "u",
    )
    sides = [pair.original, pair.copy]
    if not pair.is_source:  # A new copy reads the topics of both kinds of originals alike.
        sides.append(pair.database("late", pair.mirror))
        pair.wait_equal("s", "t", "u", copy=sides[-1])

    pair.original.run("DROP TABLE t")
    pair.copy.wait("SELECT count(*) = 2 FROM outbox.mirrors")
    assert pair.copy.content("t") == ['{"name": "new"}']
    assert "has dropped it" in pair.copy.left_out()["t"]
    assert [alert for side in sides for alert in side.alerts()] == []


@pytest.mark.release
@also_at_a_source()
def test_ten_migrations_cost_one_backfill(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.configure(follow_delay="1h")
    pair.original.wait("SELECT current_setting('outbox.follow_delay') = '1h'")
    for number in range(10):
        pair.original.run(f"ALTER TABLE t ADD c{number} int DEFAULT {number}")
    assert pair.original.problems()[0].endswith("outbox will see to it.")
    assert pair.original.alerts() == []
    pair.configure(follow_delay="100ms")
    pair.wait_equal("t")
    assert len(pair.records("t")) == 2 * 20


@also_at_a_source()
def test_secrets_and_tables_that_nobody_has_agreed_to_are_left_out(follow):
    users = "CREATE TABLE users (id int PRIMARY KEY, hush_word text); INSERT INTO users VALUES (1, 'hush')"
    future = "{hush_*, cards.hush_pin, *.hush_key, pans.hush_a, people.hush_b}"
    pair = follow(f"{T}; {users}", f", exclude => '{{users.hush_word}}', exclude_future => '{future}'")
    pair.original.run("""
        ALTER TABLE t ADD hush_key text DEFAULT 'hush'; UPDATE t SET v = 'new';
        ALTER TABLE users RENAME TO people; ALTER TABLE people ADD hush_b text; UPDATE people SET id = 2, hush_b = 'hush';
        CREATE TABLE backup (LIKE people INCLUDING ALL); INSERT INTO backup TABLE people;
        CREATE TABLE hush_table (id int PRIMARY KEY, note text DEFAULT 'hush'); INSERT INTO hush_table VALUES (1);
        CREATE TABLE cards (id int PRIMARY KEY, hush_pin text); INSERT INTO cards VALUES (1, 'hush');
        CREATE TABLE pans (id int PRIMARY KEY, hush_a text); ALTER TABLE pans RENAME hush_a TO hush_c;
        CREATE TABLE guarded (id int PRIMARY KEY, hush_key text); INSERT INTO guarded VALUES (1, 'hush');
        ALTER TABLE guarded ENABLE ROW LEVEL SECURITY;
        CREATE TABLE keyless (id int)""")
    pair.original.run_as_superuser("CREATE ROLE other; CREATE TABLE others (id int PRIMARY KEY); ALTER TABLE others OWNER TO other")
    pair.wait_equal("t", "people", "cards", without=["hush_word", "hush_pin", "hush_key", "hush_b"])
    pair.original.run("ALTER TABLE hush_table RENAME TO harmless; ALTER TABLE backup RENAME hush_word TO word")
    pair.original.run("ALTER TABLE guarded DISABLE ROW LEVEL SECURITY; ALTER TABLE t ADD jwt_secret text")
    pair.original.run(pair.follow)
    assert "t.jwt_secret is published" in pair.original.wait_alert("possible_secret")
    pair.pass_a_turn()
    reasons = {
        "backup": "another table excludes its column hush_",
        "harmless": "excluded under another name",
        "pans": "may have been renamed",
        "guarded": "row-level security",
        "others": "Its owner other",
        "keyless": "no primary key",
    }
    assert {name: reasons[name] in reason for name, reason in pair.original.left_out().items()} == dict.fromkeys(reasons, True)

    pair.deploy("SELECT outbox.capture('guarded')", "guarded", without=["hush_key"])
    assert "hush" not in pair.all_bytes()
    assert "guarded" not in pair.original.left_out()
    assert [code for code, _, _ in pair.original.alerts()].count("possible_secret") == 1


@pytest.mark.release
@also_at_a_source()
def test_what_a_person_has_done_is_not_undone(follow):
    pair = follow(like_t("disabled", "ended", "accepted", "replayed"))
    pair.wait_equal("disabled", "ended", "accepted", "replayed")
    pair.configure(verify_interval="1s")
    pair.original.run("""
        ALTER TABLE disabled DISABLE TRIGGER outbox_capture; DELETE FROM disabled WHERE id = 1;
        SELECT outbox.uncapture('ended');
        ALTER TABLE accepted ADD w int DEFAULT 1; SELECT outbox.accept_differences('accepted')""")
    pair.original.run(f"SELECT outbox.replay('{pair.prefix}public.replayed', '-infinity', now())")
    pair.pass_a_turn()
    assert pair.original.left_out() == {"ended": "Its capture was ended with outbox.uncapture()."}
    pair.original.wait(lambda: len(pair.original.alerts()) >= 2)
    assert sorted(subject for _, subject, _ in pair.original.alerts()) == ["public.disabled", "public.replayed"]
    assert [len(pair.records(name)) for name in ("disabled", "ended", "accepted")] == [20, 20, 20]

    pair.original.run("SELECT outbox.pause()")
    pair.original.run("SELECT outbox.accept_differences('replayed'); ALTER TABLE disabled ENABLE TRIGGER ALL")
    pair.original.wait("SELECT count(*) FROM outbox.captures WHERE work = 'recapture'")
    assert pair.original.rows("SELECT 1 FROM pg_trigger WHERE tgrelid = 'disabled'::regclass AND tgenabled = 'A'") == []
    pair.configure(verify_interval="0")
    pair.deploy("SELECT outbox.resume()", "disabled")

    pair.original.run("SELECT outbox.capture_schema('public', follow => false)")
    pair.original.wait("SELECT count(*) = 0 FROM outbox.workers WHERE process ~ 'follower|consumer'")
    pair.original.run("ALTER TABLE disabled ADD w int DEFAULT 1")
    pair.original.wait_problem("Run: CALL outbox.backfill('public.disabled');")
    pair.copy.wait_problem("no longer describes its migrations")
    pair.deploy(pair.follow, "disabled")
    pair.original.run("SELECT outbox.uncapture_schema('public')")
    pair.copy.wait("SELECT count(*) = 0 FROM outbox.mirrors")


@also_at_a_source()
def test_a_comparison_repairs_rows_deletes_none_and_raises_an_alert(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.produce("t", "1", {"id": 1, "v": "stale"})
    pair.produce("t", "2", None)
    pair.produce("t", "99", {"id": 99, "v": "extra"}, origin=pair.original.origin)
    pair.original.run("DELETE FROM t WHERE id = 5")
    pair.copy.wait("SELECT count(*) = 0 FROM t WHERE id = 5")
    pair.copy.run("UPDATE t SET v = 'by hand' WHERE id = 3; DELETE FROM t WHERE id = 4; INSERT INTO t VALUES (5), (98)")
    pair.configure(verify_interval="1s")
    for side in (pair.original, pair.copy):
        assert "2 rows missing or stale" in side.wait_alert("unexplained_difference")
    pair.original.wait_problem("keys without a row")
    pair.copy.wait(lambda: set(pair.original.content("t")) < set(pair.copy.content("t")) and not pair.copy.tasks())
    pair.copy.wait_problem("rows of which the topic knows nothing")
    assert pair.copy.value("SELECT count(*) FROM t WHERE id IN (5, 98, 99)") == 3
    assert pair.original.value("SELECT verified_at FROM outbox.captures") and pair.copy.value("SELECT verified_at FROM outbox.mirrors")


@pytest.mark.release
@also_at_a_source()
def test_the_answer_for_a_dropped_partition_is_remembered(follow):
    def partitioned(name):
        partitions = "".join(f"CREATE TABLE {name}{n} PARTITION OF {name} FOR VALUES IN ({n});" for n in range(3))
        return f"CREATE TABLE {name} (id int PRIMARY KEY) PARTITION BY LIST (id); {partitions} INSERT INTO {name} VALUES (0), (1), (2)"

    def has_alert(words):
        return any(code == "capture_broken" and words in text for code, _, text in pair.original.alerts())

    pair = follow(f"{partitioned('gone')}; {partitioned('kept')}")
    pair.wait_equal("gone", "kept")
    pair.original.run("DROP TABLE gone0, kept0; CREATE TABLE gone3 (LIKE gone INCLUDING ALL)")
    pair.pass_a_turn()
    pair.original.run("ALTER TABLE gone ATTACH PARTITION gone3 FOR VALUES IN (3)")
    pair.original.wait(lambda: has_alert("gone0 was dropped") and has_alert("kept0 was dropped"))
    assert pair.live_keys("gone") == pair.live_keys("kept") == {0, 1, 2}
    pair.original.run("CALL outbox.repair('gone', deletes => true)")
    pair.original.run("SELECT outbox.accept_differences('kept')")
    pair.deploy("ALTER TABLE gone DETACH PARTITION gone1; ALTER TABLE kept DETACH PARTITION kept1; DROP TABLE gone1, kept1")
    assert (pair.live_keys("gone"), pair.live_keys("kept")) == ({2}, {0, 1, 2})


@also_at_a_source()
def test_a_key_without_our_origin_is_not_deleted(follow):
    pair = follow()
    pair.wait_equal("t")
    pair.produce("t", "99", {"id": 99})
    pair.original.run("DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY)")
    pair.original.wait_problem("keys without a row")
    pair.original.run("SELECT outbox.drain('1 min')")
    assert pair.live_keys("t") == {99}
    # The description does not say "complete", so the copy keeps a row of which the topic knows nothing now.
    pair.copy.wait_problem("rows of which the topic knows nothing")
    pair.original.run("CALL outbox.repair('t', deletes => true)")
    pair.copy.wait("SELECT count(*) = 0 FROM t")


@pytest.mark.release
def test_a_comparison_gives_way_to_a_migration_and_waits_for_kafka_outside_of_a_transaction(make_cluster, own_kafka):
    pair = Followed(make_cluster(QUICK), own_kafka, "x", T.replace("20", "500000"))
    pair.copy.wait("SELECT sum(consumed) >= 500000 FROM outbox.mirrors", 120)
    pair.configure(verify_interval="1s")
    activity = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'outbox follower' AND datname = current_database() AND "
    for side in (pair.original, pair.copy):
        side.wait(activity + "xact_start < now() - interval '50 ms' AND pid IN (SELECT pid FROM pg_locks WHERE relation = 't'::regclass)")
        side.run("ALTER TABLE t ADD w int" if side is pair.original else "ALTER TABLE t ADD own int")
        waits = activity + "wait_event ~ 'MessageQueue' AND xact_start IS NULL AND backend_xmin IS NULL"
        wait_until(lambda side=side, waits=waits: side.value(waits), 60, interval=0.001)
        own_kafka.pause()
        side.run("SET lock_timeout = '5s'; LOCK TABLE t")
        own_kafka.resume()
    for side, view in ((pair.original, "captures"), (pair.copy, "mirrors")):
        side.wait(f"SELECT verified_at > '{side.value('SELECT now()')}' FROM outbox.{view}")
        assert side.alerts() == []


@pytest.mark.release
def test_roles_without_superuser_follow_with_their_own_rights(follow):
    pair = follow(
        "CREATE ROLE app; SELECT outbox.grant_producer('app'); GRANT ALL ON SCHEMA public TO app; SET ROLE app;" + T,
        in_copy="SELECT outbox.grant_subscriber('app'); REVOKE CREATE ON SCHEMA public FROM PUBLIC",
    )
    copy = pair.copy
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        copy.run(f"SET ROLE app; {pair.mirror}")
    copy.run(f"GRANT CREATE ON SCHEMA public TO app; SET ROLE app; {pair.mirror}")
    pair.wait_equal("t")
    pair.deploy("SET ROLE app; DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY, w int); INSERT INTO t VALUES (1)", "t")
    assert copy.value("SELECT tableowner FROM pg_tables WHERE tablename = 't'") == "app"
    for side, view in ((pair.original, "captures"), (copy, "mirrors")):
        side.run(f"SET ROLE app; TABLE outbox.{view}; TABLE outbox.followed_schemas; TABLE outbox.left_out_tables")
    pair.original.run("SELECT outbox.revoke_producer('app')")
    assert pair.original.wait_alert("follow_stopped") == 'role "app" is no longer a producer'
    pair.original.run(f"ALTER ROLE app RENAME TO renamed; SELECT outbox.grant_producer('renamed'); {pair.follow}")
    copy.run(f"SET ROLE renamed; {pair.mirror}")
    pair.deploy("INSERT INTO t VALUES (2)", "t")


@pytest.mark.release
@also_at_a_source()
def test_a_table_that_is_restored_with_its_triggers_is_followed_again(follow):
    pair = follow()
    pair.wait_equal("t")
    dump = pair.original.cluster.dump("--table=t", "--clean", dbname="original")
    pair.deploy("INSERT INTO t VALUES (21)", "t")
    pair.original.cluster.restore(dump, "original")
    pair.wait_equal("t")


@pytest.mark.release
@also_at_a_source()
def test_a_task_that_fails_is_shown_and_tried_again(follow):
    pair = follow(T.replace("20", "20000"))
    pair.wait_equal("t")
    pair.cluster.configure(temp_file_limit="64kB")
    pair.configure(verify_interval="1s")
    pair.original.run("SELECT outbox.set_alert('follow_failing', after => '0')")
    assert "temp_file_limit" in pair.original.wait_alert("follow_failing")
    pair.cluster.configure(temp_file_limit="-1")
    pair.cluster.reload()
    pair.original.wait("SELECT verified_at FROM outbox.captures")
    assert "FATAL:  temporary" not in pair.cluster.log


@pytest.mark.release
def test_a_first_copy_takes_small_steps_only_while_others_work_and_is_not_compared(follow):
    def largest_step(table):
        pair.kafka.create_topic(f"{pair.prefix}public.{table}", 1)
        pair.original.run(f"CREATE TABLE {table} (id int PRIMARY KEY); INSERT INTO {table} SELECT generate_series(1, 3000)")
        wait_until(lambda: len(pair.records(table)) == 3000, 60)  # A query would be work.
        return pair.original.value(f"SELECT count(*) FROM outbox._message WHERE topic ~ '{table}$' GROUP BY xid ORDER BY 1 DESC LIMIT 1")

    pair = follow("")
    alone = largest_step("alone")
    with pair.cluster.connect() as holder, contextlib.closing(pair.cluster.connect()) as waiter:
        holder.execute("SELECT pg_advisory_lock(1)")
        waiter.pgconn.send_query(b"SELECT pg_advisory_lock(1)")
        wait_until(lambda: pair.cluster.value("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"))
        assert 1 < largest_step("beside") <= alone / 10
    pair.wait_equal("alone", "beside")
    assert [side.value("SELECT count(verified_at) FROM outbox._followed_table") for side in (pair.original, pair.copy)] == [0, 0]
