"""outbox.withdraw(), outbox.withdraw_all(), and what an operator does next with the dead letters."""

import concurrent.futures
import re

import pytest
from harness import segments, size, snippets, wait_until
from harness.relay import confirm_withdrawal
from harness.source import Source

from .stopping import Operated


@pytest.fixture
def db(shared_cluster, database, kafka):
    return Operated(shared_cluster, kafka, database)


@pytest.mark.versions
@pytest.mark.parametrize("pause", [pytest.param("pause()", marks=pytest.mark.basic), "pause_topic('{}')"])
def test_withdrawn_messages_are_not_published_unless_they_are_resent(db, kafka, unique, pause):
    topic = kafka.create_topic(unique)
    (published,) = db.enqueue(topic, [0])
    db.drain()
    db.call(pause.format(topic))
    ids = db.enqueue(topic, range(1, 3000))
    assert db.call("withdraw(%s, 'too late')", published) is False
    assert db.call("withdraw(%s, 'by mistake')", ids[-1]) is True and not db.warnings
    assert db.call("withdraw_all(%s, 'bad deploy', key => '3')", topic) == 300 and not db.warnings
    assert db.value("SELECT state FROM outbox.get_message(%s)", [ids[2]]) == "dead"
    db.call("resend(%s)", ids[-1])
    assert db.call("discard_all(%s, 'wrong')", topic) == 300
    db.call(pause.replace("pause", "resume").format(topic))
    db.drain()
    assert db.numbers(topic) == [number for number in range(3000) if number % 10 != 3]
    assert db.sql("SELECT state, count(*) FROM outbox.messages GROUP BY 1 ORDER BY 1") == [("dead", 300), ("published", 2700)]
    db.wait("SELECT NOT EXISTS (TABLE outbox._withdrawn) AND NOT EXISTS (TABLE outbox.parked_messages)")


def test_what_librdkafka_had_is_withdrawn_with_a_warning_and_stops_counting_as_pending(cluster, embedded):
    db, count = Operated(cluster, embedded), size(3000, 80_000)
    db.enqueue(embedded.create_topic("orders"), [0])
    db.drain()
    embedded.down()
    handed_over, *_ = db.enqueue("orders", range(1, count))
    db.wait_state("backing_off")
    db.call("pause()")
    db.wait_state("paused")
    (later,) = db.enqueue("orders", [count])
    assert db.call("withdraw(%s, 'why')", later) and not db.warnings
    assert db.call("withdraw(%s, 'why')", handed_over) and db.warnings == [f'Kafka may have message "{handed_over}"']
    assert db.call("withdraw_all('orders', 'why')") == count - 2 and "of the withdrawn messages" in db.warnings[0]
    assert db.value("SELECT reason FROM outbox.explain(%s)", [handed_over]).endswith("(Kafka may have it)")
    db.wait("SELECT sum(pending) = 0 FROM outbox.lanes")
    embedded.up()
    db.call("resume()")
    db.enqueue("orders", [count + 1])
    db.drain()
    assert db.numbers("orders") == [0, count + 1]


def test_a_message_that_was_refused_behind_an_unanswered_one_stays_withdrawn(make_cluster, make_embedded):
    embedded = make_embedded(brokers=2)
    db = Operated(make_cluster({"outbox.topic_stall_timeout": "1h"}), embedded)
    for topic, broker in {"slow": 1, "orders": 2, "copies": 2}.items():
        embedded.set_leader(embedded.create_topic(topic, partitions=1), 0, broker)
        db.enqueue(topic, [0])
    db.drain()
    db.call("set_topic('orders', order_on_failure => 'block_key', dead_letter_topic => 'copies')")
    embedded.down(1)
    embedded.inject("Produce", "MSG_SIZE_TOO_LARGE", 1000)
    db.enqueue("slow", [1])
    (refused,) = db.enqueue("orders", [1])
    db.wait("SELECT sum(failures) = 1 FROM outbox.lanes")
    db.call("pause()")
    assert db.call("withdraw(%s, 'why')", refused)
    db.call("discard(%s, 'wrong')", refused)
    embedded.clear("Produce")
    embedded.up(1)
    db.call("resume()")
    db.enqueue("orders", [11])
    db.drain()
    db.drain()  # A copy for the dead-letter topic would be enqueued during the first one.
    assert (db.numbers("orders"), db.numbers("copies")) == ([0, 11], [0])


@pytest.mark.release
def test_the_messages_of_a_misspelt_topic_go_to_the_right_one_in_order(db, kafka, unique):
    right, count = kafka.create_topic(unique), size(12_000, 200_000)
    db.call("set_topic(%s, order_on_failure => 'block_key', dead_letter_topic => %s)", f"{right}x", f"{right}.dead")
    db.enqueue(f"{right}x", range(count))
    db.wait_parked(count)
    db.call("pause_topic(%s)", f"{right}x")
    assert db.call("withdraw_all(%s, 'misspelt')", f"{right}x") == count and not db.warnings
    assert db.sql("SELECT DISTINCT topic, blocks_key FROM outbox.dead_letters") == [(f"{right}x", False)]
    assert db.call("resend_all(%s, target_topic => %s)", f"{right}x", right) == count
    db.drain()
    assert db.numbers(right) == list(range(count))
    assert db.sql("SELECT DISTINCT topic FROM outbox.messages") == [(right,)]


def recipe(link, topic):
    """The blocks of SQL under a heading of the manual, with `topic` in place of "orders"."""
    blocks = snippets.of_page(link.partition("#")[0])[link]
    return [block.replace("'orders'", f"'{topic}'").replace("'odrers'", f"'{topic}x'") for block in blocks]


def run_as_operator(db, block):
    """psql runs each statement in a transaction of its own."""
    return db.cluster.psql(f"SET SESSION AUTHORIZATION {db.operator}; {block}", db.dbname)


def test_the_recipes_after_a_bad_deploy_run_as_they_are_printed(db, kafka, unique):
    topic = kafka.create_topic(unique)
    (pause,) = recipe("bad-deploy.md#after-a-bad-deploy", topic)
    choose, withdraw, look, discard = recipe("bad-deploy.md#withdraw-messages", topic)
    run_as_operator(db, pause)
    db.sql("""SELECT outbox.enqueue(%s, '{"total": -1}')""", [topic])
    db.enqueue(topic, range(10))
    run_as_operator(db, choose)
    db.drain()
    run_as_operator(db, pause)
    db.enqueue(topic, range(10, 60))
    run_as_operator(db, withdraw.replace("2027-01-02 14:05Z", "yesterday").replace("2027-01-02 14:25Z", "now"))
    db.enqueue(topic, range(60, 70))
    assert run_as_operator(db, look).count(f"withdrawn by {db.operator}: bad deploy") == 51
    run_as_operator(db, discard)
    db.drain()
    db.enqueue(f"{topic}x", range(70, 100))
    run_as_operator(db, *recipe("bad-deploy.md#a-misspelt-topic", topic))
    db.drain()
    assert db.numbers(topic) == [*range(10), *range(60, 100)]
    assert db.sql("TABLE outbox.failures") == []


def test_the_recipe_for_an_erasure_leaves_nothing_of_the_person_in_a_dump(cluster, kafka, unique):
    db, topic = Operated(cluster, kafka), kafka.create_topic(unique)
    (stop,) = recipe("personal-data.md#erase-one-persons-messages", topic)
    name = f"Annabel|{b'Annabel'.hex()}"
    db.sql("""SELECT outbox.ack(outbox.enqueue(%s, 'Annabel, published', key => 42), 'pay', '"Annabel"')""", [topic])
    db.drain()
    db.sql("SELECT outbox.enqueue(%s, 'Annabel, redirected', key => 42)", [f"{topic}x"])
    run_as_operator(db, *recipe("bad-deploy.md#a-misspelt-topic", topic))
    db.drain()
    db.pause_topic(topic)
    db.sql("SELECT outbox.enqueue(%s, 'Annabel, scheduled', key => 42, publish_at => now() + '1 day')", [topic])
    db.sql("SELECT outbox.enqueue(%s, 'Annabel, waiting', key => 42), outbox.enqueue(%s, 'Bo', key => 43)", [topic, topic])
    run_as_operator(db, stop)
    assert re.search(name, cluster.dump())
    db.drain()
    cluster.psql("ALTER SYSTEM SET outbox.retention = 0; SELECT pg_reload_conf(), outbox.roll()")
    wait_until(lambda: db.sql("SELECT state FROM outbox.segments") == [("open",)])
    run_as_operator(db, "DELETE FROM outbox.settled_dead_letters WHERE key = '42'")
    wait_until(lambda: not re.search(name, cluster.dump()))
    db.drain()
    assert sorted(record.value for record in kafka.read_all(topic)) == [b"Annabel, published", b"Annabel, redirected", b"Bo"]


def test_a_resume_waits_for_an_open_withdrawal_and_other_topics_do_not(db, kafka, unique):
    topic, other = kafka.create_topic(unique), kafka.create_topic(f"{unique}.other")
    db.pause_topic(topic)
    db.enqueue(topic, range(100))
    db.sql(f"BEGIN; SELECT outbox.withdraw_all('{topic}', 'why'); ROLLBACK")  # which changes nothing
    with db.cluster.connect(db.dbname) as withdrawing, concurrent.futures.ThreadPoolExecutor() as threads:
        withdrawing.execute("SELECT outbox.withdraw_all(%s, 'why', key => '1')", [topic])
        resumed = threads.submit(db.sql, "SELECT outbox.resume_topic(%s)", [topic])
        db.wait("SELECT count(*) FROM pg_locks WHERE NOT granted AND %s = ANY (pg_blocking_pids(pid))", [withdrawing.info.backend_pid])
        assert db.call("wait_published(%s, '2 min')", *db.enqueue(other, [0]))
        withdrawing.commit()
        resumed.result()
    db.drain()
    assert db.numbers(topic) == [number for number in range(100) if number % 10 != 1]


def test_parked_messages_are_withdrawn_whole_when_their_segment_is_gone(make_cluster, kafka, unique):
    db = Operated(make_cluster({"outbox.retention": "0"}), kafka)
    db.pause_topic(unique)
    db.enqueue(unique, range(50))
    db.wait_parked(50)
    db.call("roll()")
    db.wait("SELECT to_regclass('outbox._message_1') IS NULL")
    assert db.call("withdraw_all(%s, 'why')", unique) == 50
    assert db.value("SELECT sum(payload::int) FROM outbox.dead_letters") == sum(range(50))
    assert db.value("SELECT count(*) FROM outbox._parked_message") == 0


@pytest.mark.release
def test_a_restored_dump_does_not_publish_what_was_withdrawn_and_warns_of_the_rest(cluster, kafka, unique):
    db = Operated(cluster, kafka)
    topic = kafka.create_topic(unique)
    db.call("pause()")
    # The first message keeps the cursor from passing the others.
    ids = db.enqueue(topic, range(30))
    db.call("withdraw_all(%s, 'why', key => '1')", topic)
    db.call("discard(%s, 'wrong')", ids[1])
    db.call("resend(%s)", ids[21])
    cluster.restore(cluster.dump(), cluster.createdb("copy"))
    db.dbname = "copy"
    assert db.call("withdraw(%s, 'before adopt')", ids[2]) and db.warnings
    assert db.call("adopt()") == 27
    assert db.call("withdraw(%s, 'after adopt')", ids[3]) and db.warnings
    db.call("resume()")
    db.drain()
    assert db.numbers(topic) == sorted({*range(30)} - {1, 11, 2, 3})


def test_messages_from_before_a_crash_are_withdrawn_with_a_warning(cluster, kafka, unique):
    db = Operated(cluster, kafka)
    db.call("pause()")
    (older,) = db.enqueue(unique, [0])
    cluster.crash()
    cluster.start().wait_worker()
    (younger,) = db.enqueue(unique, [1])
    assert db.call("withdraw(%s, 'why')", younger) and not db.warnings
    assert db.call("withdraw(%s, 'why')", older) and db.warnings


def test_a_captured_table_whose_changes_are_withdrawn_has_a_problem(db, kafka, unique):
    topic = kafka.create_topic(unique, config={"cleanup.policy": "compact"})
    db.sql(f"CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.capture('t', '{topic}')")
    db.pause_topic(topic)
    db.sql("INSERT INTO t VALUES (1), (2)")
    db.wait_parked(2)
    assert db.value("SELECT problem FROM outbox.captures") is None
    assert db.call("withdraw_all(%s, 'why')", topic) == 2
    assert "dead letters" in db.value("SELECT problem FROM outbox.captures")
    assert db.call("discard_all(%s, 'wrong')", topic) == 2
    assert "was discarded" in db.value("SELECT problem FROM outbox.captures")


def test_a_relay_withdraws_what_it_has_fetched_and_the_source_learns_of_it(db, cluster_of_sources, kafka, unique):
    topic = kafka.create_topic(unique)
    source = Source(cluster_of_sources, unique).add_to(db.cluster, db.dbname)
    db.pause_topic(topic)
    source.sql("SELECT outbox.enqueue(%s, n::text, (n %% 2)::text) FROM generate_series(0, 9) n", [topic], user="app")
    db.wait_parked(10)
    assert db.call("withdraw_all(%s, 'why', key => '1')", topic) == 5
    confirm_withdrawal(db, topic, key="1")
    db.call("resume_topic(%s)", topic)
    source.wait_backlog("(waiting, dead) = (0, 5)")
    db.call("discard_all(%s, 'wrong', max_messages => 3)", topic)
    db.call("resend_all(%s)", topic)
    source.wait_empty()
    assert db.numbers(topic) == [0, 2, 4, 6, 7, 8, 9]
    db.sql("SELECT outbox.drop_source(%s)", [unique])
    cluster_of_sources.dropdb(unique)


def test_the_alert_does_not_quote_the_reason(db, unique):
    db.call("pause()")
    db.call("withdraw(%s, 'request of a secret person')", *db.enqueue(unique, [0]))
    text = wait_until(lambda: db.value("SELECT text FROM outbox.alerts WHERE code = 'dead_letters'"))
    assert "withdrawn by" in text and "secret" not in text


def test_one_message_or_those_of_one_key_are_replayed(db, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1)
    ids = db.enqueue(topic, range(20))
    db.drain()
    assert db.call("replay(%s)", ids[4]) == 1
    assert db.call("replay(%s, NULL, NULL, key => '7')", topic) == 2
    db.drain()
    again = kafka.read_all(topic)[20:]
    assert [(record.id, record.value) for record in again] == [(str(ids[number]), b"%d" % number) for number in (4, 7, 17)]
    assert all(record.header("outbox-replayed") for record in again)


@pytest.mark.release
@pytest.mark.parametrize("call", ["discard_all('orders', 'why')", "resend_all('orders', target_topic => 'other')"])
def test_a_batch_reads_only_its_own_dead_letters_before_the_table_has_statistics(shared_cluster, database, kafka, call):
    db = Operated(shared_cluster, kafka, database)
    db.sql("ALTER TABLE outbox._dead_letter SET (autovacuum_enabled = off); SELECT outbox.pause()")
    db.sql("SELECT count(outbox.enqueue('orders', 'p', n::text)) FROM generate_series(1, 6000) n")
    db.call("withdraw_all('orders', 'why')")
    with shared_cluster.connect(database) as session:
        assert session.execute(f"SELECT outbox.{call}").fetchone() == (6000,)
        assert session.execute("SELECT pg_stat_get_xact_tuples_returned('outbox._dead_letter_key'::regclass)").fetchone() == (0,)


def test_withdrawing_a_published_message_leads_to_its_waiting_replay(shared_cluster, database, kafka, unique):
    db = Operated(shared_cluster, kafka, database)
    (message,) = db.enqueue(kafka.create_topic(unique), [1])
    db.drain()
    db.pause_topic(unique)
    db.call("replay(%s)", message)
    db.enqueue(unique, [2])
    hints = []
    with shared_cluster.connect(database, db.operator, autocommit=True) as session:
        session.add_notice_handler(lambda said: hints.append(said.message_hint))
        assert session.execute("SELECT outbox.withdraw(%s, 'why')", [message]).fetchone() == (False,)
    assert db.call(re.search(r"withdraw_all\(.*\)", hints[0])[0].replace("reason", "'why'")) == 1
    db.call("resume_topic(%s)", unique)
    db.drain()
    assert db.numbers(unique) == [1, 2]


def test_a_list_of_ids_withdraws_no_others_and_a_resend_of_all_warns(db, unique):
    db.call("pause()")
    ids = db.enqueue(unique, range(5)) + db.enqueue("other", [0])
    assert db.call("withdraw_messages(%s, 'why', NULL)", unique) == 0
    assert db.call("withdraw_messages(%s, 'why', %s)", unique, ids[3:]) == 2
    assert db.warnings == ["1 of the messages could not be withdrawn"]
    assert db.call("resend_failed()") == 0
    assert db.call("resend_all()") == 2 and db.warnings == ["2 of the resent messages had been withdrawn"]


@pytest.mark.release
def test_messages_of_an_archived_segment_are_withdrawn_without_a_nested_loop(db, unique):
    db.pause_topic(unique)
    db.enqueue(unique, range(1000))
    db.wait_parked(1000)
    db.call("roll()")
    db.wait("SELECT to_regclass('outbox._message_1_window') IS NULL")
    plans = []
    with db.cluster.connect(db.dbname) as session:
        session.add_notice_handler(lambda notice: plans.append(notice.message_primary))
        session.execute("""LOAD 'auto_explain'; SET auto_explain.log_min_duration = 0; SET auto_explain.log_level = notice;
                           SET auto_explain.log_nested_statements = on""")
        assert session.execute("SELECT outbox.withdraw_all(%s, 'why')", [unique]).fetchone() == (1000,)
    (plan,) = [plan for plan in plans if "w.id BETWEEN" in plan]
    assert "Nested Loop" not in plan


@pytest.mark.release
def test_messages_without_a_key_keep_their_order_through_a_pause(db, kafka, unique):
    topic, count = kafka.create_topic(unique, partitions=1), size(5000, 20_000)
    enqueue = "SELECT count(outbox.enqueue('{}', n)) FROM generate_series({}, {}) n"
    db.pause_topic(topic)
    db.sql(enqueue.format(topic, 1, count))
    db.wait_parked(count)
    db.sql(f"SELECT outbox.resume_topic('{topic}');" + enqueue.format(topic, count + 1, count + 50))
    db.drain()
    assert db.numbers(topic) == list(range(1, count + 51))


def test_a_redirected_message_gets_the_constant_headers_of_its_target(db, kafka, unique):
    first, target = kafka.create_topic(unique, 1), kafka.create_topic(f"{unique}x", 1)
    db.call("""set_record_format(%s, headers => '{"class": "Old", "team": "a"}')""", first)
    db.call("""set_record_format(%s, headers => '{"class": "New"}')""", target)
    db.enqueue(first, [0])
    db.drain()
    db.call("replay(%s, NULL, NULL, %s)", first, target)
    db.pause_topic(first)
    one, _ = db.enqueue(first, [1, 2])
    db.sql("""SELECT outbox.enqueue(%s, '3', headers => '{"class": "Own"}')""", [first])
    db.call("withdraw_all(%s, 'why')", first)
    db.call("resend(%s, jsonb_build_object('topic', %s::text))", one, target)
    db.call("resend_all(%s, target_topic => %s)", first, target)
    db.drain()
    assert [(one.header("class"), one.header("team")) for one in kafka.read_all(target)] == [(b"New", b"a")] * 3 + [(b"Own", b"a")]


def test_the_empty_segments_of_many_changes_of_lanes_are_not_searched(db, unique):
    db.call("pause()")
    db.enqueue(unique, [0])
    with db.cluster.connect(db.dbname) as session:
        session.execute("SELECT outbox.set_own_lane('t' || n) FROM generate_series(1, 5) n")
        assert session.execute("SELECT DISTINCT segment FROM outbox._pending_parts").fetchall() == [(1,)]


def test_a_segment_that_is_dropped_during_a_search_for_pending_messages_is_passed_over(cluster, kafka, unique):
    db = Operated(cluster, kafka)
    topic = kafka.create_topic(unique)
    segments.configure(cluster, retention=0)
    db.call("pause()")
    db.enqueue(topic, [0])
    segments.roll(cluster)
    (message_id,) = db.enqueue(topic, [10])
    # The snapshot stands for that of a statement which has not yet locked a table.
    with segments.transaction(cluster, "SELECT 1", isolation="REPEATABLE READ") as session:
        db.call("resume()")
        segments.wait_dropped(cluster, 1)
        assert session.execute("SELECT DISTINCT segment FROM outbox._pending_parts").fetchall() == [(2,)]
        assert session.execute("SELECT topic, pending FROM outbox._topic_backlog()").fetchall() == [(topic, 1)]
        assert session.execute("SELECT state FROM outbox.explain(%s)", [message_id]).fetchall() == [("pending",)]
        assert session.execute("SELECT outbox._messages_before(generation, layout, 0, 0, 1) FROM outbox._segment").fetchall() == [(0,)] * 2


def test_a_segment_stays_while_its_query_for_pending_messages_may_still_run(cluster, kafka, unique):
    db = Operated(cluster, kafka)
    segments.configure(cluster, retention=0)
    db.call("pause()")
    db.enqueue(kafka.create_topic(unique), [0])
    segments.roll(cluster)
    with segments.transaction(cluster) as session:
        parts = session.execute("SELECT query FROM outbox._pending_parts").fetchall()
        # A lock on the parent would keep all other segments, too.
        on_parent = "SELECT mode FROM pg_locks WHERE relation = 'outbox._message'::regclass AND pid = pg_backend_pid()"
        assert session.execute(on_parent).fetchall() == []
        db.call("resume()")
        wait_until(lambda: 1 not in segments.states(cluster) or "lock" in segments.waits_for(cluster).get(1, ""))
        assert [row for (query,) in parts for row in session.execute(query)] == []
    segments.wait_dropped(cluster, 1)
