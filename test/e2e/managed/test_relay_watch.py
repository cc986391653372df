"""The relay knows what waits at a source, reaches the right server in a session of its own, and costs an idle source little."""

import pathlib
import signal
import subprocess

import harness
import psycopg
import pytest
from harness import install_outbox, processes, wait_until
from harness.pgbouncer import PgBouncer
from harness.source import WITHOUT_LIBRARY, Source, taking, wait_source
from harness.wire import Wire

ENQUEUE = "SELECT count(outbox.enqueue('orders', n)) FROM generate_series(1, %s) n"
SHORT_TIMEOUT = {"outbox.source_timeout": "1s"}
TAKE_LOCK = "SELECT pg_advisory_lock(1869968482, 1)"


@pytest.fixture
def source(managed, unique):
    yield Source(managed, unique)
    managed.dropdb(unique)


@pytest.fixture
def make_relay(embedded, make_cluster):
    embedded.create_topic("orders", 1)

    def make(options=None, **more):
        relay = make_cluster(options, **more)
        install_outbox(relay, embedded)
        relay.sql("SELECT outbox.set_alert('source_stalled', after => '0')")
        return relay

    return make


def wait_alerts(relay, *codes):
    told = "SELECT ARRAY(SELECT code FROM outbox.alerts WHERE told_at IS NOT NULL AND ended_at IS NULL ORDER BY 1)"
    wait_until(lambda: relay.value(told) == list(codes), message=lambda: str(relay.sql("TABLE outbox.alerts")))


def metric(relay, name):
    return relay.value("SELECT max(value) FROM outbox.metrics WHERE name = %s", [f"outbox_source_{name}"])


def of_session(source, expression):
    query = f"SELECT (SELECT {expression} FROM pg_stat_activity WHERE usename = 'relay' AND datname = %s LIMIT 1)"
    return source.cluster.value(query, [source.dbname])


# ---- what waits


def test_messages_that_do_not_leave_raise_an_alert_although_the_relay_does_not_have_the_source(managed, unique, make_relay):
    source = Source(managed, unique)
    relay = make_relay(SHORT_TIMEOUT)
    with source.connect(autocommit=True) as stranger:
        stranger.execute(TAKE_LOCK)
        source.add_to(relay).sql(ENQUEUE, [3])
        since = source.value("SELECT waiting_since FROM outbox.backlog")
        wait_source(relay, f"state = 'waiting' AND waiting = 3 AND abs(extract(epoch FROM waiting_since - '{since}')) < 1")
        wait_alerts(relay, "source_stalled")
        wait_until(lambda: metric(relay, "messages_waiting") == 3 and (metric(relay, "waiting_seconds") or 0) > 0)
    wait_source(relay, "waiting = 0 AND waiting_since IS NULL")
    wait_alerts(relay)


def test_a_backlog_that_moves_is_no_alert(source, make_relay):
    relay = make_relay(SHORT_TIMEOUT)
    source.sql(ENQUEUE, [100])
    source.sql("UPDATE outbox._outgoing SET enqueued_at = '2020-01-01'")
    # Between any two counts one message leaves, as if another relay published it.
    source.sql("""
        ALTER FUNCTION outbox._count_waiting RENAME TO _count;
        CREATE FUNCTION outbox._count_waiting(OUT bigint, OUT timestamptz, OUT timestamptz) LANGUAGE sql SECURITY DEFINER
        AS 'DELETE FROM outbox._outgoing WHERE id = (SELECT min(id) FROM outbox._outgoing); SELECT * FROM outbox._count()'""")
    with source.connect(autocommit=True) as stranger:
        stranger.execute(TAKE_LOCK)
        source.add_to(relay)
        wait_source(relay, "waiting <= 96")
    assert relay.sql("SELECT code FROM outbox.alerts") == []


def test_a_message_that_the_relay_has_parked_raises_one_alert(source, make_relay, embedded):
    relay = make_relay(SHORT_TIMEOUT)
    relay.sql("SELECT outbox.set_alert('topic_refusing', after => '0')")
    embedded.topic_error("orders", "TOPIC_AUTHORIZATION_FAILED")
    source.add_to(relay)
    for count in (1, 2, 3):
        source.sql(ENQUEUE, [1])
        wait_source(relay, f"waiting = {count} AND pending = {count}")
    wait_alerts(relay, "topic_refusing")


def test_a_frozen_relay_process_shows_no_figures_and_raises_an_alert(source, make_relay):
    relay = make_relay(SHORT_TIMEOUT)
    source.add_to(relay)
    wait_source(relay, "state = 'running' AND waiting = 0")
    relay.sql("SELECT outbox.set_alert('source_away', after => '0')")
    (process,) = relay.backends("outbox relay", "postgres")
    processes.send(process["pid"], signal.SIGSTOP)
    try:
        wait_source(relay, "state <> 'running' AND waiting IS NULL AND pending IS NULL")
        assert (metric(relay, "up"), metric(relay, "messages_waiting")) == (0, None)
        wait_alerts(relay, "source_away")
    finally:
        processes.send(process["pid"], signal.SIGCONT)
    wait_source(relay, "state = 'running'")


@pytest.mark.versions
def test_a_count_reads_a_limited_number_of_rows_and_includes_overdue_messages(source):
    source.sql("""
        INSERT INTO outbox._outgoing SELECT n, '3', now(), gen_random_uuid(), 0, true, 'orders' FROM generate_series(1, 50000) n;
        UPDATE outbox._outgoing SET dead_reason = 'refused' WHERE id = 1;
        INSERT INTO outbox._scheduled VALUES ('2020-01-01', 1, gen_random_uuid(), 0, true, 'orders'),
                                             ('infinity', 2, gen_random_uuid(), 0, true, 'orders')""")
    with source.connect("relay") as session:
        assert session.execute("SELECT waiting, waiting_since = '2020-01-01' FROM outbox._count_waiting()").fetchone() == (50000, True)
        read = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_all_tables WHERE relname = '_outgoing'"
        assert session.execute(read).fetchone()[0] < 21000


# ---- the connection


@pytest.mark.release
def test_a_name_that_leads_elsewhere_is_followed_while_the_old_server_stays_up(source, make_relay, make_cluster, closing):
    restored = Source(make_cluster(WITHOUT_LIBRARY), source.dbname)
    port = closing(Wire(source.cluster)).port
    closing(Wire(restored.cluster, "127.0.0.2", port))
    library, address = restored.cluster.folder / "moved_name.so", restored.cluster.folder / "address"
    code = pathlib.Path(harness.__file__).with_name("moved_name.cpp")
    subprocess.run(["c++", "-std=c++20", "-shared", "-fPIC", "-o", library, code], check=True)
    address.write_text("127.0.0.1")
    relay = make_relay(SHORT_TIMEOUT, environment={"LD_PRELOAD": str(library), "MOVED_NAME": str(address)})
    source.add_to(relay, conninfo=f"{source.conninfo} host=source.test port={port}")
    wait_source(relay, "state = 'running'")
    restored.sql(ENQUEUE, [1])
    address.write_text("127.0.0.2")
    restored.wait_empty()


def test_add_source_makes_a_new_connection(source, make_relay):
    relay = make_relay()
    source.add_to(relay)
    wait_source(relay, "state = 'running'")
    before = of_session(source, "pid")
    relay.sql("SELECT outbox.add_source(%s)", [source.dbname])
    wait_until(lambda: of_session(source, "pid") not in (before, None))


def test_a_pooler_in_transaction_mode_is_refused_before_anything_is_left_in_its_sessions(source, make_relay, closing):
    pooler = closing(PgBouncer(source.cluster, "transaction"))
    relay = make_relay()
    source.add_to(relay, conninfo=f"{source.conninfo} port={pooler.port}")
    wait_source(relay, "code = 'source_refuses' AND reason ~ 'pooler in transaction mode'")
    assert source.sql("TABLE outbox._relay") == []


@pytest.mark.parametrize("pool_size", [1, 5])
def test_a_pooler_in_session_mode_works(source, make_relay, closing, pool_size):
    pooler = closing(PgBouncer(source.cluster, "session", pool_size))
    source.add_to(make_relay(SHORT_TIMEOUT), conninfo=f"{source.conninfo} port={pooler.port}").sql(ENQUEUE, [3])
    source.wait_empty()


def test_a_source_is_not_offered_the_password_in_the_environment_of_the_server(make_relay, make_cluster):
    source = Source(make_cluster(WITHOUT_LIBRARY))
    source.cluster.sql("ALTER ROLE relay PASSWORD 'of the relay'")
    (source.cluster.data / "pg_hba.conf").write_text("local all all trust\nhost all all 127.0.0.1/32 scram-sha-256\n")
    source.cluster.restart()
    relay = make_relay(environment={"PGPASSWORD": "of the relay"})
    source.add_to(relay)
    wait_source(relay, "reason ~ 'no password supplied'")


def test_the_source_beyond_the_limit_is_refused(warm):
    add = "SELECT outbox.add_source('s' || n, 'host=127.0.0.1 port=1') FROM generate_series(%s::integer, %s) n"
    warm.execute(add, [1, 256])
    warm.execute(add, [1, 1])
    with pytest.raises(psycopg.errors.ProgramLimitExceeded, match="at most 256"):
        warm.execute(add, [257, 257])


# ---- an idle source


def test_the_relay_waits_at_an_idle_source_until_a_message_is_there(source, make_relay):
    # One wait lasts for longer than the test, so only a message can end it.
    relay = make_relay({"outbox.source_timeout": "10min"})
    source.add_to(relay)
    long_call = "CASE WHEN state = 'active' AND query_start < now() - '1 s'::interval THEN query_start END"
    for statement in (ENQUEUE, "SELECT outbox.enqueue('orders', %s::integer, publish_at => now() + '0.2 s')"):
        began = wait_until(lambda: of_session(source, long_call))
        other = source.value("SELECT pg_current_xact_id()::text::bigint")
        wait_until(lambda other=other: of_session(source, f"backend_xmin::text::bigint > {other}"))
        assert of_session(source, "query_start") == began
        source.sql(statement, [1])
        source.wait_backlog("waiting + scheduled = 0")
    relay.sql("SELECT outbox.drop_source(%s)", [source.dbname])
    source.wait_backlog("relay IS NULL")


@pytest.mark.versions
@pytest.mark.parametrize("isolation", ["read committed", "repeatable read"])
def test_a_wait_ends_before_the_statement_timeout_and_sees_a_prepared_transaction_commit(source, isolation):
    wait = "CALL outbox._await_window('me', %s, 600000, 10, NULL, NULL, NULL, NULL, NULL)"
    with source.connect("relay", autocommit=True) as session, source.connect(autocommit=True) as writer:
        session.execute(f"SET default_transaction_isolation = '{isolation}'; SET statement_timeout = '2s'")
        session.execute(taking("me"))
        writer.execute("BEGIN; SELECT outbox.enqueue('orders', 1); PREPARE TRANSACTION 'late'")
        seen = session.execute("SELECT window_end FROM outbox._open_window('me', NULL)").fetchone()[0]
        for _ in range(2):
            seen, after_id, *_ = session.execute(wait, [seen]).fetchone()
            assert after_id is None
        writer.execute("COMMIT PREPARED 'late'")
        assert session.execute(wait, [seen]).fetchone()[1:3] == (0, 1)
