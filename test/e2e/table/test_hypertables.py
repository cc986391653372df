"""TimescaleDB's hypertables are left out, and no conversion deletes the keys of a topic.

Neither Debian nor conda-forge has TimescaleDB. The stand-in takes the steps of version 2.22 that concern us: it notes the
table in its catalog, copies the rows to a child that has the table's row triggers, and then truncates only the table.
"""

import psycopg
import pytest

from table import test_capture_secrets as secrets
from table.databases import Database, warm_on_both_kinds

either = secrets.either
STAND_IN = """
INSERT INTO pg_extension SELECT 4000000000, 'timescaledb', extowner, extnamespace, false, '2.22' FROM pg_extension LIMIT 1;
CREATE SCHEMA _timescaledb_catalog CREATE TABLE hypertable (schema_name name, table_name name);
GRANT USAGE ON SCHEMA _timescaledb_catalog TO PUBLIC;
GRANT SELECT ON _timescaledb_catalog.hypertable TO PUBLIC;
CREATE SCHEMA _timescaledb_internal;

CREATE FUNCTION add_chunk(parent regclass) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  chunk text := format('_timescaledb_internal._hyper_%s_1_chunk', parent::oid);
  definition text;
BEGIN
  EXECUTE format('CREATE TABLE %s (LIKE %s INCLUDING INDEXES) INHERITS (%2$s)', chunk, parent);
  FOR definition IN SELECT pg_get_triggerdef(oid) FROM pg_trigger WHERE tgrelid = parent AND tgtype & 1 = 1 LOOP
    EXECUTE replace(definition, 'ON public.' || parent, 'ON ' || chunk);
  END LOOP;
  EXECUTE format('INSERT INTO %s TABLE ONLY %s', chunk, parent);
END $$;

CREATE FUNCTION create_hypertable(parent regclass, migrate_data boolean DEFAULT false) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO _timescaledb_catalog.hypertable VALUES ('public', parent::text);
  IF migrate_data THEN
    PERFORM add_chunk(parent);
    EXECUTE format('TRUNCATE ONLY %s', parent);
  END IF;
END $$;
CREATE TABLE m (id integer PRIMARY KEY);
"""


@warm_on_both_kinds
def test_a_hypertable_is_left_out_and_a_captured_table_keeps_its_keys(warm):
    warm.execute(STAND_IN)
    warm.execute("CREATE TABLE h (at integer PRIMARY KEY); SELECT create_hypertable('h'); INSERT INTO m VALUES (1)")
    outcomes = warm.execute("SELECT source::text, outcome FROM outbox.capture_schema('public')")
    assert dict(outcomes) == {"h": "left out", "m": "captured"}
    with pytest.raises(psycopg.errors.FeatureNotSupported), warm.transaction():
        warm.execute("SELECT outbox.capture('h')")
    with pytest.raises(psycopg.errors.FeatureNotSupported, match=r"outbox.uncapture\('public.m'\)"), warm.transaction():
        warm.execute("SELECT create_hypertable('m', migrate_data => true)")
    warm.execute("SELECT outbox.uncapture('m'); SELECT create_hypertable('m', migrate_data => true)")
    assert warm.execute("SELECT count(*) FROM outbox.messages WHERE topic = 'public.m'").fetchone() == (0,)
    warm.execute("CREATE TABLE e (id integer PRIMARY KEY); SELECT outbox.capture('e'); SELECT create_hypertable('e'), add_chunk('e')")
    (oid,) = warm.execute("SELECT 'e'::regclass::oid").fetchone()
    warm.execute(f"INSERT INTO _timescaledb_internal._hyper_{oid}_1_chunk VALUES (1)")
    warm.execute("TRUNCATE e")


@pytest.mark.release
def test_a_table_that_was_converted_while_empty_is_not_to_be_repaired(either, closing):
    timescale = closing(Database.connect(*either))
    timescale.run(STAND_IN)
    timescale.run("SELECT outbox.capture_schema('public', follow => true); SELECT create_hypertable('m'), add_chunk('m')")
    problems = [problem for (problem,) in timescale.run("SELECT problem FROM outbox.captures")]
    assert problems and all(problem.endswith("Run: SELECT outbox.uncapture('public.m');") for problem in problems), problems
    assert timescale.run("SELECT is_broken FROM outbox._original_states WHERE name = 'public.m'").fetchone() == (True,)


@pytest.mark.release
def test_a_mirror_into_a_hypertable_says_what_it_cannot_do(shared_cluster, database, closing):
    copy = closing(Database.connect(shared_cluster, database))
    copy.run(f"{STAND_IN}; SELECT create_hypertable('m'), add_chunk('m'), outbox.mirror('m')")
    assert "neither update, delete nor compare" in copy.run("SELECT problem FROM outbox.mirrors").fetchone()[0]
    copy.run("SELECT outbox.mirror('m', mode => 'insert')")
    assert "hypertable" not in (copy.run("SELECT problem FROM outbox.mirrors").fetchone()[0] or "")
