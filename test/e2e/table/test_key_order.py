"""The unique index of a key may have another order than its columns: by its operator class, its collation or its direction."""

import pytest
from harness.copied import Copied
from harness.source import TableSource

# Bytes put all capitals first, and the column's collation mixes them with the small letters.
TEXT = 'id text COLLATE "und-x-icu" NOT NULL, part integer NOT NULL DEFAULT 1, v integer'
ROWS = "INSERT INTO t (id, v) SELECT (ARRAY['a', 'B', 'c', 'D'])[n % 4 + 1] || n, n FROM generate_series(1, 1500) n"
SENT = "SELECT count(*), count(DISTINCT key) FROM outbox.messages"
# The last one has the operator class of the first, too.
INDEXES = [
    pytest.param("id text_pattern_ops", "id", id="pattern"),
    pytest.param('id COLLATE "C"', "id", id="collation", marks=pytest.mark.release),
    pytest.param("part DESC, id text_pattern_ops DESC", "id,part", id="descending", marks=pytest.mark.release),
]


@pytest.fixture
def source(cluster_of_sources, unique):
    yield TableSource(cluster_of_sources, unique)
    cluster_of_sources.dropdb(unique)


def capture(source, index, key="id"):
    source.sql(f"CREATE TABLE t ({TEXT}); CREATE UNIQUE INDEX its_key ON t ({index}); {ROWS}")
    source.sql(f"SELECT outbox.capture('t', key => '{{{key}}}')")


def backfill(source):
    with source.connect("owner", autocommit=True) as session:
        session.execute("CALL outbox.backfill('t')")


@pytest.mark.parametrize(("index", "key"), INDEXES)
def test_a_backfill_at_a_source_sends_each_row_once_and_finds_it_by_the_index(source, index, key):
    capture(source, index, key)
    with source.connect("owner") as session:
        session.execute("SELECT outbox._begin_backfill('t'); SELECT outbox._send_chunk('t', false)")
        read = "SELECT pg_stat_get_xact_tuples_returned('t'::regclass) + pg_stat_get_xact_tuples_returned('its_key'::regclass)"
        assert session.execute(read).fetchone()[0] < 10_000
    backfill(source)
    assert source.sql(SENT) == [(1500, 1500)]


def test_a_backfill_at_a_source_begins_anew_when_its_index_gets_another_order(source):
    capture(source, "id")
    source.sql("SELECT outbox._begin_backfill('t'); SELECT outbox._send_chunk('t', false)")
    source.sql("CREATE UNIQUE INDEX ON t (id text_pattern_ops); DROP INDEX its_key")
    backfill(source)
    assert source.sql(SENT) == [(2500, 1500)]


@pytest.mark.release
@pytest.mark.parametrize(("index", "key"), INDEXES[1:])
def test_a_relay_compares_and_repairs_such_a_table(capture_at_source, index, key):
    table = capture_at_source(f"CREATE TABLE t ({TEXT}); CREATE UNIQUE INDEX ON t ({index}); {ROWS}", f"key => '{{{key}}}'")
    assert table.verify() == (1500, 1500, 0, 0)
    table.run("CALL outbox.repair('t')")
    table.source.wait_empty()
    assert table.verify() == (1500, 0, 0, 0)


@pytest.mark.release
@pytest.mark.parametrize(("index", "key"), INDEXES[1:])
def test_the_extension_backfills_compares_and_repairs_such_a_table_and_its_mirror(shared_cluster, database, kafka, unique, index, key):
    topic = kafka.create_topic(unique, config={"cleanup.policy": "compact"})
    with Copied(shared_cluster, database, kafka, topic, f"{TEXT}, PRIMARY KEY ({key})") as table:
        for name in ("t",) if "COLLATE" in index else ("t", "copy"):  # A mirror refuses an index in another collation.
            table.run(f"CREATE UNIQUE INDEX ON {name} ({index}); ALTER TABLE {name} DROP CONSTRAINT {name}_pkey")
        unseen = "ALTER TABLE t DISABLE TRIGGER USER; {}; ALTER TABLE t ENABLE ALWAYS TRIGGER outbox_capture"
        unseen += ", ENABLE ALWAYS TRIGGER outbox_capture_truncate"
        table.run(unseen.format(ROWS + " UNION ALL SELECT 'e' || n, -n FROM generate_series(1, 4000) n"))
        table.write("CALL outbox.backfill('t')")
        assert (len(table.records()), table.verify(), table.odd_rows()) == (5500, (5500, 0, 0, 0), [])

        table.run(unseen.format("UPDATE t SET v = 0 WHERE v BETWEEN 1 AND 1200; DELETE FROM t WHERE v > 1400"))
        assert table.verify() == (5400, 0, 1200, 100)
        table.write("CALL outbox.repair('t', deletes => true)")
        assert (table.verify(), table.odd_rows()) == ((5400, 0, 0, 0), [])

        table.run("DELETE FROM copy WHERE v = 0; UPDATE copy SET v = 0 WHERE v > 0; INSERT INTO copy VALUES ('Z')")
        assert table.verify_copy()[1:] == (1200, 200, 1)
        table.run("CALL outbox.repair_mirror('copy', deletes => true)")
        assert table.odd_rows() == []
