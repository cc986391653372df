"""No process outlives an update with anything of the old SQL."""

import pytest
from harness import install_outbox, processes, released, wait_until

from upgrade.updating import update_by_hand

OURS = "SELECT backend_type, pid FROM pg_stat_activity WHERE backend_type LIKE 'outbox %' AND datname = current_database()"
FOLLOWER = "FROM pg_stat_activity WHERE backend_type = 'outbox follower'"
# A query is parsed after its function was looked up. With this result type, the parser then waits for a lock on the table.
ADD_GATE = """
CREATE TABLE gate AS SELECT * FROM outbox._next_task(false) WITH NO DATA;
ALTER FUNCTION outbox._next_task RENAME TO _real_next_task;
CREATE FUNCTION outbox._next_task(boolean) RETURNS SETOF gate LANGUAGE sql AS 'SELECT * FROM outbox._real_next_task($1)';
"""
# As in upgrade/begin.sql.
END_PROCESSES = """
CREATE FUNCTION outbox._end_processes() RETURNS void LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_end_processes';
SELECT outbox._end_processes();
"""
REPLACE_FUNCTION = """
DROP FUNCTION outbox._next_task;
CREATE FUNCTION outbox._next_task(boolean) RETURNS SETOF public.gate LANGUAGE sql AS 'SELECT * FROM outbox._real_next_task($1)';
LOCK public.gate;
"""


@pytest.fixture(scope="module")
def server():
    """The pg_config of a copy of PostgreSQL with an update to 'next', after which the library still knows the version."""
    pg_config, folder = released.copy_server()
    extensions = released.folder_of(pg_config, "sharedir") / "extension"
    present = (extensions / "outbox.control").read_text().partition("default_version = '")[2].partition("'")[0]
    keep_version = f"UPDATE pg_extension SET extversion = '{present}' WHERE extname = 'outbox';"
    (extensions / f"outbox--{present}--next.sql").write_text(END_PROCESSES + REPLACE_FUNCTION + keep_version)
    yield pg_config
    processes.remove_folder(folder)


@pytest.fixture
def following(server, make_cluster, kafka, unique):
    """A cluster whose follower runs."""
    cluster = make_cluster({"outbox.follow_delay": "0"}, pg_config=server)
    install_outbox(cluster, kafka)
    cluster.sql(ADD_GATE + "CREATE SCHEMA shop")
    cluster.sql(f"SELECT outbox.capture_schema('shop', topic_prefix => '{unique}.', follow => true)")
    wait_until(lambda: cluster.value(f"SELECT pid {FOLLOWER}"))
    return cluster


def restart_follower(cluster):
    """The new one prepares its queries."""
    cluster.sql(f"SELECT pg_terminate_backend(pid) {FOLLOWER}")


def is_follower_at_gate(cluster):
    return cluster.value("SELECT true FROM pg_locks WHERE relation = 'gate'::regclass AND NOT granted")


def follows_a_new_table(cluster):
    cluster.sql("CREATE TABLE shop.orders (id integer PRIMARY KEY); INSERT INTO shop.orders VALUES (1)")
    is_sent = "SELECT EXISTS (SELECT FROM outbox.messages WHERE topic LIKE '%.orders')"
    wait_until(lambda: cluster.value(is_sent), 60)


def test_no_process_outlives_an_update_that_replaces_its_function(following):
    ours = set(following.sql(OURS))
    following.sql("ALTER EXTENSION outbox UPDATE")
    assert {row for row in ours if row[0] in ("outbox worker", "outbox follower")} <= set(following.sql(OURS)), "nothing was to update"
    with following.connect() as session:
        session.execute("ALTER EXTENSION outbox UPDATE TO 'next'")
        restart_follower(following)
        wait_until(lambda: is_follower_at_gate(following) or not following.sql(OURS), 60)
    follows_a_new_table(following)
    assert not ours & set(following.sql(OURS))


def test_a_query_that_was_prepared_while_its_function_was_replaced_calls_the_new_one(following):
    """Sessions of the users stay through an update, and keep plans as the follower does."""
    with following.connect() as session:
        session.execute(REPLACE_FUNCTION)
        restart_follower(following)
        wait_until(lambda: is_follower_at_gate(following), 60)
    follows_a_new_table(following)


def test_a_function_that_an_update_interrupts_loses_no_attempt(server, make_cluster, kafka, unique):
    cluster = make_cluster(pg_config=server)
    install_outbox(cluster, kafka)
    cluster.sql(ADD_GATE)
    cluster.sql("""CREATE TABLE handled (payload text); CREATE SEQUENCE calls;
                   CREATE FUNCTION handle(payload text) RETURNS void LANGUAGE sql
                   AS $$SELECT pg_sleep(600) WHERE nextval('calls') = 1; INSERT INTO handled VALUES (payload)$$""")
    cluster.sql("SELECT outbox.subscribe('s', %s, 'handle', attempts => 1, timeout => '10 min')", [kafka.create_topic(unique)])
    cluster.sql("SELECT outbox.enqueue(%s, 'payload')", [unique])
    wait_until(lambda: cluster.value("SELECT is_called FROM calls"), 60)
    cluster.sql("ALTER EXTENSION outbox UPDATE TO 'next'")
    assert wait_until(lambda: cluster.sql("TABLE handled"), 60) == [("payload",)]


def test_the_update_of_a_release_ends_our_worker_unless_a_view_blocks_it(cluster_with_script):
    cluster = cluster_with_script("1.0")
    cluster.sql("CREATE EXTENSION outbox VERSION '1.0'; CREATE VIEW reminders AS SELECT outbox.cancel(gen_random_uuid())")
    worker = cluster.wait_worker()
    cluster.configure(**{"outbox.auto_update": "on"})
    cluster.reload()
    wait_until(lambda: 'in database "postgres": cannot update outbox while it is used by view public.reminders' in cluster.log)
    assert cluster.worker_pids() == [worker]
    cluster.sql("DROP VIEW reminders")
    update_by_hand(cluster)
    cluster.wait_worker(other_than=[worker])


def test_the_worker_says_why_the_last_release_is_not_updated_and_the_update_ends_our_processes(cluster_with_script, embedded):
    cluster = cluster_with_script(released.LAST)
    cluster.sql(f"CREATE EXTENSION outbox VERSION '{released.LAST}'")
    install_outbox(cluster, embedded)
    cluster.sql("SELECT outbox.set_alert('worker_backing_off', after => '0')")
    with cluster.connect() as in_the_way:
        in_the_way.execute("COMMENT ON FUNCTION outbox.roll IS 'locked'")
        cluster.configure(**{"outbox.auto_update": "on"})
        cluster.reload()
        wait_until(lambda: cluster.value("SELECT reason ~ '^the update of the extension fails: ' FROM outbox.workers WHERE worker = 1"))
        wait_until(lambda: cluster.value("SELECT count(told_at) FROM outbox.alerts WHERE text ~ 'automatic update'"))
        ours = wait_until(lambda: {"outbox worker", "outbox maintenance"} <= dict(found := cluster.sql(OURS)).keys() and set(found))
    update_by_hand(cluster)
    wait_until(lambda: not ours & set(cluster.sql(OURS)))
