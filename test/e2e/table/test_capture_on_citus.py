"""Captured tables that Citus distributes, also while nodes are killed."""

import collections
import concurrent.futures
import contextlib
import json
import threading

import psycopg
import pytest
from harness import citus as harness_citus
from harness import seeded, size, wait_until
from harness.citus import Citus

pytestmark = pytest.mark.skipif(not harness_citus.is_installed(), reason=harness_citus.MISSING)


@pytest.fixture(scope="module")
def citus(kafka):
    with Citus(kafka) as cluster:
        yield cluster


@pytest.fixture
def table(citus, kafka, unique):
    """A distributed table with 100 rows, and a topic of its name."""
    citus.run(f"CREATE TABLE {unique} (id bigint PRIMARY KEY, n int)")
    citus.run(f"SELECT create_distributed_table('{unique}', 'id', colocate_with => 'none')")
    citus.run(f"INSERT INTO {unique} SELECT i, 0 FROM generate_series(1, 100) i")
    return kafka.create_topic(unique)


def assert_equal(citus, kafka, table):
    citus.drain()
    last = {record.key: record.value for record in kafka.read_all(table)}
    rows = {str(row["id"]).encode(): row for (row,) in citus.run(f"SELECT to_jsonb(t) FROM {table} t")}
    assert {key: json.loads(value) for key, value in last.items() if value} == rows


def problems(citus, table):
    return [node.sql("SELECT problem FROM outbox.captures WHERE topic = %s", [table]) for node in citus.nodes]


NONE = [[(None,)]] * 3


@pytest.mark.basic
def test_its_owner_captures_and_backfills_a_distributed_table_and_each_node_lists_it_once(citus, kafka, table):
    citus.run(f"CREATE ROLE {table} LOGIN")
    citus.run(f"ALTER TABLE {table} OWNER TO {table}")
    citus.run(f"SELECT outbox.grant_producer('{table}')")
    citus.run("SELECT outbox.sync_nodes()")
    citus.run(f"SET ROLE {table}")
    try:
        citus.run(f"SELECT outbox.capture('{table}', '{table}')")
        assert citus.notices == []
        citus.run(f"CALL outbox.backfill('{table}')")
        assert citus.notices == [f"backfill of public.{table} is complete with 100 rows"]
        citus.run(f"UPDATE {table} SET n = 1 WHERE id % 2 = 0; DELETE FROM {table} WHERE id = 3; INSERT INTO {table} VALUES (101, 5)")
        citus.run(f"CALL outbox.backfill('{table}')")
    finally:
        citus.run("RESET ROLE")
    assert_equal(citus, kafka, table)
    assert citus.enqueued(table)[0] == 0
    assert sum(citus.enqueued(table)) == 252
    assert problems(citus, table) == NONE
    citus.run(f"DELETE FROM {table}")
    assert_equal(citus, kafka, table)
    citus.run(f"SELECT outbox.uncapture('{table}'); INSERT INTO {table} VALUES (1, 1)")
    assert (sum(citus.enqueued(table)), problems(citus, table)) == (352, [[]] * 3)


def test_the_envelope_names_the_table_and_a_secret_stays_out_after_a_rename(citus, kafka, table):
    citus.run(f"SELECT outbox.capture('{table}', '{table}', format => 'debezium', exclude => '{{n}}', condition => 'n < 5')")
    citus.run(f"ALTER TABLE {table} RENAME n TO secret")
    citus.run(f"ALTER TABLE {table} ALTER secret TYPE bigint")
    citus.run(f"INSERT INTO {table} VALUES (101, 9), (102, 1)")
    citus.drain()
    assert "was dropped" not in str(problems(citus, table))
    (record,) = kafka.read_all(table)
    assert (json.loads(record.value)["source"]["table"], json.loads(record.value)["after"]) == (table, {"id": 102})


def test_a_migration_is_a_problem_at_the_coordinator_until_a_backfill(citus, kafka, table):
    citus.run(f"SELECT outbox.capture('{table}', '{table}')")
    citus.run(f"ALTER TABLE {table} ADD m int DEFAULT 7")
    assert "outbox.backfill" in problems(citus, table)[0][0][0]
    citus.run(f"CALL outbox.backfill('{table}')")
    assert problems(citus, table) == NONE
    assert_equal(citus, kafka, table)


def test_a_partitioned_distributed_table_is_captured_with_later_partitions(citus, kafka, unique):
    table = kafka.create_topic(unique)
    citus.run(f"CREATE TABLE {table} (id bigint PRIMARY KEY, n int) PARTITION BY RANGE (id)")
    citus.run(f"CREATE TABLE {table}_a PARTITION OF {table} FOR VALUES FROM (0) TO (50)")
    citus.run(f"SELECT create_distributed_table('{table}', 'id')")
    citus.run(f"INSERT INTO {table} SELECT i, 0 FROM generate_series(1, 49) i")
    citus.run(f"SELECT outbox.capture('{table}', '{table}')")
    citus.run(f"CREATE TABLE {table}_b PARTITION OF {table} FOR VALUES FROM (50) TO (100)")
    citus.run(f"CALL outbox.backfill('{table}')")
    citus.run(f"INSERT INTO {table} SELECT i, 0 FROM generate_series(50, 99) i")
    assert_equal(citus, kafka, table)
    assert (sum(citus.enqueued(table)), problems(citus, table)) == (99, NONE)


def test_a_table_that_is_distributed_after_its_capture_loses_no_row_when_its_local_data_is_truncated(citus, kafka, unique):
    table = kafka.create_topic(unique)
    citus.run(f"CREATE TABLE {table} (id bigint PRIMARY KEY, n int); SELECT outbox.capture('{table}', '{table}')")
    citus.run(f"INSERT INTO {table} SELECT i, 0 FROM generate_series(1, 20) i")
    citus.drain()
    citus.run(f"BEGIN; SET LOCAL citus.enable_unsafe_triggers = on; SELECT create_distributed_table('{table}', 'id'); COMMIT")
    citus.run(f"SELECT truncate_local_data_after_distributing_table('{table}')")
    citus.run(f"UPDATE {table} SET n = 1 WHERE id < 10")
    assert_equal(citus, kafka, table)
    assert problems(citus, table) == NONE


def test_a_captured_table_that_becomes_a_reference_table_has_a_problem(citus, kafka, unique):
    table = kafka.create_topic(unique)
    citus.run(f"CREATE TABLE {table} (id bigint PRIMARY KEY); SELECT outbox.capture('{table}', '{table}')")
    citus.run(f"BEGIN; SET LOCAL citus.enable_unsafe_triggers = on; SELECT create_reference_table('{table}'); COMMIT")
    citus.run(f"INSERT INTO {table} VALUES (1)")
    assert "several nodes" in problems(citus, table)[0][0][0]
    citus.run(f"DROP TABLE {table}")


def test_what_does_not_work_on_shards_is_refused(citus, table):
    citus.run(f"CREATE TABLE {table}_r (id int PRIMARY KEY); SELECT create_reference_table('{table}_r')")
    citus.run(f"SELECT outbox.capture('{table}', '{table}')")
    for statement, reason in {
        f"SELECT outbox.capture('{table}_r')": "several nodes",
        f"SELECT outbox.capture('{table}', format => 'avro')": "format avro",
        f"SELECT outbox.verify_table('{table}')": "comparison",
        f"CALL outbox.repair('{table}')": "comparison",
        f"TRUNCATE {table}": "Use DELETE",
    }.items():
        with pytest.raises(psycopg.errors.FeatureNotSupported, match=reason):
            citus.run(statement)


def test_a_dead_letter_on_a_worker_is_resent_as_its_row_is_now(citus, kafka, table):
    citus.run(f"ALTER TABLE {table} ADD body text")
    citus.run(f"DELETE FROM {table}; SELECT outbox.capture('{table}', '{table}')")
    citus.run(f"INSERT INTO {table} VALUES (1, 0, repeat('x', 2000000))")
    citus.run(f"UPDATE {table} SET body = 'short'")
    wait_until(lambda: citus.run("SELECT sum(dead) FROM outbox.nodes") == [(1,)])
    for worker in citus.workers:
        worker.sql("SELECT outbox.resend_all(%s)", [table])
    assert_equal(citus, kafka, table)
    assert (len(kafka.read_all(table)), problems(citus, table)) == (2, NONE)


@pytest.mark.parametrize("mode", ["block_writes", "force_logical"])
@pytest.mark.parametrize("is_paused", [True, False])
def test_a_moved_shard_keeps_its_order_if_its_new_node_is_paused_and_is_a_problem_otherwise(citus, kafka, table, mode, is_paused):
    old, new = citus.workers
    citus.run(f"SELECT outbox.capture('{table}', '{table}')")
    shard = citus.run(f"SELECT min(shardid) FROM citus_shards WHERE table_name = '{table}'::regclass AND nodeport = {old.port}")[0][0]
    old.sql("SELECT outbox.pause()")
    citus.run(f"UPDATE {table} SET n = 1")
    if is_paused:
        new.sql("SELECT outbox.pause()")
    citus.run(f"SELECT citus_move_shard_placement({shard}, '127.0.0.1', {old.port}, '127.0.0.1', {new.port}, '{mode}')")
    citus.run(f"UPDATE {table} SET n = 2")
    old.sql("SELECT outbox.resume()")
    assert old.value("SELECT outbox.drain('120 s')")
    new.sql("SELECT outbox.resume()")
    assert sum(citus.enqueued(table)) == 200
    if not is_paused:
        assert "a shard was moved" in problems(citus, table)[2][0][0]
        citus.run(f"CALL outbox.backfill('{table}')")
    citus.run("CALL citus_cleanup_orphaned_resources()")
    assert_equal(citus, kafka, table)
    assert problems(citus, table) == NONE


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_backfill_sends_a_shard_that_leaves_the_coordinator_meanwhile(citus, kafka, table, is_interrupted):
    coordinator, worker = citus.nodes[:2]

    def move(shard, old, new):
        citus.run(f"SELECT citus_move_shard_placement({shard}, '127.0.0.1', {old.port}, '127.0.0.1', {new.port}, 'block_writes')")
        citus.run("CALL citus_cleanup_orphaned_resources()")

    shards = f"SELECT shardid FROM pg_dist_shard JOIN pg_dist_shard_placement USING (shardid) WHERE logicalrelid = '{table}'::regclass"
    (first,), (second,) = citus.run(f"{shards} AND nodeport = {worker.port}")
    citus.run(f"SELECT citus_set_node_property('127.0.0.1', {coordinator.port}, 'shouldhaveshards', true)")
    for shard in first, second:
        move(shard, worker, coordinator)
    citus.run(f"SELECT citus_set_node_property('127.0.0.1', {coordinator.port}, 'shouldhaveshards', false)")
    citus.run(f"SELECT outbox.capture('{table}', '{table}')")
    in_first = f"get_shard_id_for_distribution_column('{table}', i) = {first}"
    key = coordinator.value(f"SELECT min(i) FROM generate_series(1, 100) i WHERE {in_first}")
    call = f"CALL outbox.backfill('{table}')"
    with concurrent.futures.ThreadPoolExecutor() as threads, coordinator.connect() as holder:
        holder.execute(f"SELECT FROM {table} WHERE id = {key} FOR UPDATE")
        backfill = threads.submit(coordinator.sql, call, autocommit=True)
        wait_until(lambda: citus.run(f"SELECT 1 FROM outbox._backfill WHERE source = '{table}'::regclass AND leaf <> 0"))
        if is_interrupted:
            citus.run("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query = %s", [call])
            assert backfill.exception()
        worker.sql("SELECT outbox.pause()")
        move(second, coordinator, worker)
        worker.sql("SELECT outbox.resume()")
    if is_interrupted:
        citus.run(call)
    else:
        backfill.result()
    assert_equal(citus, kafka, table)
    assert problems(citus, table) == NONE


SHOP = """
SET LOCAL citus.multi_shard_modify_mode = sequential;
CREATE TABLE {table} (id bigint PRIMARY KEY, n int NOT NULL);
SELECT create_distributed_table('{table}', 'id');
INSERT INTO {table} SELECT i, 0 FROM generate_series(0, 59) i;
SELECT outbox.capture('{table}', '{table}');
CREATE FUNCTION count_up(k bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  counted int;
BEGIN
  UPDATE public.{table} SET n = n + 1 WHERE id = k RETURNING n INTO counted;
  PERFORM outbox.enqueue('{events}', counted::text, k::text);
END $$;
SELECT create_distributed_function('count_up(bigint)', 'k', colocate_with => '{table}');
"""


def write(citus, way, stop):
    """A key is always enqueued in one way, and so on one node: in a distributed function, or at the coordinator with one or two shards."""
    rng = seeded(f"writer {way}")
    while not stop.is_set():
        with contextlib.suppress(psycopg.Error), citus.coordinator.connect(autocommit=True) as session:
            while not stop.is_set():
                keys = sorted(rng.sample(range(way, 60, 3), max(way, 1)))
                with session.transaction(force_rollback=rng.random() < 0.1) if way else contextlib.nullcontext():
                    for key in keys:
                        session.execute(f"SELECT count_up({key})")
        stop.wait(0.05)


def kill_between_prepare_and_commit(citus, victim):
    """A coordinator that waits for a standby has committed, and has not told its workers yet."""
    citus.coordinator.configure(synchronous_standby_names="nobody")
    citus.coordinator.reload()
    held = "SELECT 1 FROM pg_prepared_xacts WHERE prepared < now() - interval '200 ms'"
    wait_until(lambda: any(node.sql(held) for node in citus.workers if victim in (node, citus.coordinator)))
    victim.kill9()
    citus.coordinator.configure(synchronous_standby_names="")
    victim.start()
    citus.coordinator.reload()


def test_every_committed_message_and_no_other_arrives_in_order_while_nodes_are_killed(kafka, unique, closing):
    table, events = kafka.create_topic(unique), kafka.create_topic(f"{unique}_events")
    citus = closing(Citus(kafka))
    citus.run(SHOP.format(table=table, events=events))
    citus.run(f"CALL outbox.backfill('{table}')")
    rng, stop = seeded("kills"), threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as threads:
        writers = [threads.submit(write, citus, way % 3, stop) for way in range(12)]
        try:
            for turn in range(size(12, 60)):
                victim, before = citus.nodes[turn % 3], sum(citus.enqueued(events)) + rng.randrange(50, 200)
                wait_until(lambda before=before: sum(citus.enqueued(events)) > before)
                if turn % 2 == 0:
                    kill_between_prepare_and_commit(citus, victim)
                else:
                    victim.crash()
                    victim.start()
        finally:
            stop.set()
    for writer in writers:
        writer.result()
    citus.session = citus.coordinator.connect(autocommit=True)
    assert_equal(citus, kafka, table)
    firsts = collections.defaultdict(dict)
    for record in kafka.read_all(events):
        firsts[int(record.key)].setdefault(record.id, int(record.value))
    committed = dict(citus.run(f"SELECT id, n FROM {table} WHERE n > 0"))
    assert {key: list(values.values()) for key, values in firsts.items()} == {key: list(range(1, n + 1)) for key, n in committed.items()}
    print(f"{sum(committed.values())} messages")


def test_a_table_that_is_no_longer_distributed_is_not_repaired_while_a_worker_has_its_messages(citus, kafka, table):
    citus.run(f"SELECT outbox.capture('{table}', '{table}')")
    worker = citus.nodes[1]
    worker.sql("SELECT outbox.pause()")
    try:
        wait_until(lambda: worker.value("SELECT bool_and(state = 'paused') FROM outbox.workers WHERE worker IS NOT NULL"))
        citus.run(f"UPDATE {table} SET n = 1")
        citus.run(f"SET LOCAL citus.enable_unsafe_triggers = on; SELECT undistribute_table('{table}')")
        citus.run(f"UPDATE {table} SET n = 2")
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match=f"wait on the node .*:{worker.port}"):
            citus.run(f"CALL outbox.repair('{table}')")
    finally:
        worker.sql("SELECT outbox.resume()")
    citus.drain()
    citus.run(f"CALL outbox.repair('{table}')")
    assert_equal(citus, kafka, table)
