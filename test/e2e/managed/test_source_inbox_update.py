"""The script is run again, or over that of 0.8, at a source with an inbox."""

import psycopg
import pytest
from harness import released, wait_until
from harness.source import Source, source_script

POLLS = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'"
FINISH = b"SELECT payload, outbox.complete(lease) FROM outbox.receive('s', 1, '10 min')"
RIGHTS = """
SELECT role, proname::text FROM unnest('{app, relay}'::text[]) AS role, pg_proc
WHERE pronamespace = 'outbox'::regnamespace AND proname !~ '^_' AND has_function_privilege(role, oid, 'EXECUTE')
UNION ALL
SELECT role, relname || ' ' || privilege
FROM unnest('{app, relay}'::text[]) AS role, pg_class, unnest('{SELECT, INSERT}'::text[]) AS privilege
WHERE relnamespace = 'outbox'::regnamespace AND relname !~ '^_' AND relkind IN ('r', 'v') AND has_table_privilege(role, oid, privilege)
"""


@pytest.mark.release
def test_a_source_of_0_8_gets_the_inbox_and_is_updated_again_beside_waiting_workers(cluster_of_sources, unique, closing):
    source = Source(cluster_of_sources, unique, script=(released.scripts("0.8") / "outbox-source.sql").read_text())
    source.sql("SELECT outbox.enqueue('t', 'before')", user="app")
    rights = set(source.sql(RIGHTS))
    source.sql(source_script())
    assert set(source.sql(RIGHTS)) == rights | {("app", name) for name in ("reset_for_tests", "ack", "nack")}
    source.sql("SELECT outbox.enqueue('t', 'after')", user="app")
    assert source.value("SELECT waiting FROM outbox.backlog") == 2
    assert source.sql("SELECT version FROM outbox._list_subscriptions('none', 1000)", user="relay") == [(None,)]
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        source.sql("SELECT outbox.subscribe_inbox('s', 't')", user="app")

    source.sql("SELECT outbox.grant_subscriber('app'), outbox.allow_data_loss(true)")
    source.sql("SELECT outbox.subscribe_inbox('s', 't'), outbox.add_record_for_tests('s', 'held')", user="app")
    lease = source.value("SELECT lease FROM outbox.receive('s')", user="app")
    rights = set(source.sql(RIGHTS))
    workers = [closing(source.connect(autocommit=True)) for _ in range(3)]
    for worker in workers:
        worker.pgconn.send_query(FINISH)
    wait_until(lambda: source.value(POLLS, user="postgres") == len(workers))
    source.sql(source_script())

    assert set(source.sql(RIGHTS)) == rights
    source.sql("SELECT outbox.complete(%s)", [lease], user="app")
    source.sql("SELECT outbox.add_record_for_tests('s', n) FROM generate_series(1, 3) AS n", user="app")
    results = [result for worker in workers for result in iter(worker.pgconn.get_result, None)]
    assert sorted(result.error_message or result.get_value(0, 0) for result in results) == [b"1", b"2", b"3"]
    assert source.sql("TABLE outbox.inbox") == []
    for worker in workers:
        worker.close()
    cluster_of_sources.dropdb(unique)
