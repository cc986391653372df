"""What the inbox has once had must not make it slower. Costs are counted in buffers."""

import statistics

import pytest
from harness import wait_until

from receive.bare import bare_on_both_kinds

STORE = """
SELECT outbox._store_in_inbox('s', array_agg(-1), array_agg(n), array_agg(int8send(n %% %(keys)s)),
                              array_agg(convert_to(repeat('x', 200), 'UTF8')), array_agg(jsonb '{}'), NULL, NULL, NULL, NULL)
FROM generate_series(1::bigint, %(records)s) AS n"""
TAKE_ALL = "SELECT outbox.complete_batch(array_agg(lease)) FROM outbox.receive_batch('s', 10000) HAVING count(*) > 0"


@pytest.fixture
def session(bare_service):
    """It is a superuser's. Nothing else writes to the inbox."""
    bare_service.subscribe()
    for table in "_inbox", "_key_note":
        bare_service.as_dba(f"ALTER TABLE outbox.{table} SET (autovacuum_enabled = off)")
    with bare_service.cluster.connect(bare_service.dbname, autocommit=True) as connection:
        yield connection


def buffers(session, query, params=None):
    ((plans,),) = session.execute(f"EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {query}", params)
    return plans[0]["Plan"]["Shared Hit Blocks"] + plans[0]["Plan"]["Shared Read Blocks"]


def wait_for_older_snapshots(session):
    deleted_by = session.execute("SELECT pg_current_xact_id()::xid").fetchone()[0]
    older = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND age(backend_xmin) >= age(%s::xid)"
    wait_until(lambda: not session.execute(older, [deleted_by]).rowcount)


def pass_through(session, records, keys):
    session.execute(STORE, {"records": records, "keys": keys})
    while session.execute(TAKE_ALL).fetchall():
        pass


@pytest.mark.release
def test_storing_a_record_of_a_busy_key_beside_an_old_snapshot(bare_service, session):
    def cost():
        costs = []
        for _ in range(50):
            costs.append(buffers(session, STORE, {"records": 1, "keys": 1}))
            session.execute(TAKE_ALL)
        return statistics.median(costs)

    at_first = cost()
    with bare_service.connect() as dump:
        dump.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        pass_through(session, 20_000, 2)
        assert cost() <= 3 * at_first
        session.execute(STORE, {"records": 1, "keys": 1})
        session.execute(STORE, {"records": 1, "keys": 1})
        assert len(session.execute("SELECT * FROM outbox.receive('s', 10)").fetchall()) == 1, "the key keeps its order"


@pytest.mark.release
@bare_on_both_kinds
def test_looking_at_an_inbox_that_was_full_once(bare_service, session):
    figures = "SELECT outbox._inbox_figures()" if bare_service.is_at_source else "SELECT count(value) FROM outbox.metrics"
    look = "SELECT outbox._look_at_inbox(version, '-infinity', '-infinity') FROM outbox._subscription"
    queries = [figures, look, "TABLE outbox.subscriptions", "TABLE outbox.dead_records"]

    def costs():
        return [min(buffers(session, query) for _ in range(7)) for query in queries]

    session.execute(STORE, {"records": 5, "keys": 5})
    before = costs()
    session.execute(STORE, {"records": 30_000, "keys": 5000})
    session.execute("ANALYZE outbox._inbox")
    session.execute("DELETE FROM outbox._inbox WHERE id > (SELECT min(id) + 4 FROM outbox._inbox)")
    wait_for_older_snapshots(session)
    session.execute("VACUUM ANALYZE outbox._inbox")
    assert [(query, old, new) for query, old, new in zip(queries, before, costs(), strict=True) if new > 2 * old + 20] == []


def test_a_worker_that_finds_only_a_busy_key_reads_no_spent_notes(session):
    receive = "SELECT * FROM outbox.receive('s')"
    session.execute(STORE, {"records": 1, "keys": 1})
    lease = session.execute(receive).fetchone()[0]
    at_first = min(buffers(session, receive) for _ in range(3))
    for _ in range(600):
        session.execute(STORE, {"records": 1, "keys": 1})
    for _ in range(150):
        session.execute("SELECT outbox.complete(%s)", [lease])
        lease = session.execute(receive).fetchone()[0]
    assert min(buffers(session, receive) for _ in range(3)) <= 2 * at_first


@pytest.mark.release
@bare_on_both_kinds
def test_receiving_between_two_vacuums(session):
    def cost():
        """A hint of the front lasts for a multiple of the scan that has found it, so all calls are in one statement."""
        return min(buffers(session, "SELECT outbox._find_front('s' || left('', n)) FROM generate_series(1, 20) AS n") for _ in range(5))

    session.execute("INSERT INTO outbox._key_note SELECT 's', '', 0, now() - n * interval '1 s' FROM generate_series(1, 100000) AS n")
    session.execute("DELETE FROM outbox._key_note")
    wait_for_older_snapshots(session)
    whole_scan = min(buffers(session, "SELECT outbox._inbox_front('s', '-infinity', '-infinity')") for _ in range(3))
    assert whole_scan > 200 and cost() < 5 * whole_scan
