"""An owner's indexes with expressions and predicates, on the tables that outbox writes without the executor."""

import pytest
from harness import install_outbox, wait_until
from harness.source import WITHOUT_LIBRARY, Source

pytestmark = [pytest.mark.versions, pytest.mark.interrupts]

TABLES = ("_message", "_scheduled", "_released", "_parked")
# A query in a function needs a snapshot.
DIGIT = """
CREATE FUNCTION digit(uuid) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  RETURN (SELECT right($1::text, n) FROM generate_series(1, 1) n);
END $$
"""
CHECK_INDEXES = """
SELECT count(bt_index_check(i.indexrelid, heapallindexed => true)::text)
FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
WHERE c.relkind = 'i' AND pg_get_indexdef(c.oid) LIKE '%digit%'
"""


def test_every_row_gets_its_entries(cluster, make_cluster, kafka, unique):
    install_outbox(cluster, kafka)
    cluster.sql("SELECT outbox.roll()")
    cluster.sql(f"CREATE EXTENSION amcheck; {DIGIT}; CREATE INDEX ON outbox._message ((headers ->> 'tenant'))")
    for table in TABLES:
        cluster.sql(f"CREATE INDEX ON outbox.{table} (digit(message_id))")
        cluster.sql(f"CREATE INDEX ON outbox.{table} (id) WHERE digit(message_id) < '8'")
    cluster.sql("SELECT outbox.roll()")  # A new segment takes the indexes over.

    # The topic is missing, so all of them are parked. The relay and the worker write 500 rows at a time.
    source = Source(make_cluster(WITHOUT_LIBRARY))
    source.sql("""SELECT count(outbox.enqueue(%s, 'x', headers => '{"tenant": "a"}'::jsonb)) FROM generate_series(1, 1200)""", [unique])
    source.add_to(cluster)
    for publish_at in ("NULL", "now() + '0.1 s'", "now() + '1 day'"):
        cluster.sql(f"SELECT count(outbox.enqueue(%s, 'x', publish_at => {publish_at})) FROM generate_series(1, 20)", [unique])
    wait_until(lambda: "by signal" in cluster.log or cluster.value("SELECT count(*) = 1240 FROM outbox._parked"), 30, "all are parked")

    assert "by signal" not in cluster.log
    assert cluster.value(CHECK_INDEXES) == 2 * (len(TABLES) + 1)  # The log has two segments.


def test_their_functions_run_as_the_owner_of_the_table_and_not_with_the_writers_search_path(shared_cluster, database, unique):
    owner, producer = f"{unique}_owner", f"{unique}_app"
    with shared_cluster.connect(database) as c:
        c.execute(f"""
            CREATE ROLE {owner}; CREATE ROLE {producer}; SELECT outbox.grant_producer('{producer}');
            CREATE FUNCTION tell(integer) RETURNS integer LANGUAGE plpgsql IMMUTABLE AS $$
            BEGIN
              RAISE WARNING '% with %', current_user, current_setting('search_path');
              RETURN $1;
            END $$;
            SELECT outbox.roll();
            ALTER TABLE outbox._message_1 OWNER TO {owner};
            CREATE INDEX ON outbox._message_1 (tell(lane)) WHERE lane < tell(1000);
        """)
    told = set()
    with shared_cluster.connect(database) as c:
        c.add_notice_handler(lambda notice: told.add(notice.message_primary))
        c.execute(f"SET ROLE {producer}; SET search_path = public; SELECT outbox.enqueue('t', 'x')")
        assert told == {f"{owner} with pg_catalog, pg_temp"}
        assert c.execute("SELECT current_user, current_setting('search_path')").fetchone() == (producer, "public")
