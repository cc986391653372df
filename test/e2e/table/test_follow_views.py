"""The indexes and views of a copy survive the original's deploys, or the problem names them and nothing is lost."""

import pytest

pytestmark = pytest.mark.release

TABLE = """CREATE TABLE t (id int PRIMARY KEY, n int, host varchar(10), area text, note text);
           INSERT INTO t SELECT n, n, 'host', 'north' FROM generate_series(1, 20) n"""
VIEWS = """SELECT relname, relowner::regrole::text, reloptions, obj_description(oid, 'pg_class'),
                  ARRAY(SELECT aclexplode(coalesce(relacl, acldefault('r', relowner)))::text ORDER BY 1),
                  ARRAY(SELECT (attname, attacl, col_description(oid, attnum))::text FROM pg_attribute WHERE attrelid = oid ORDER BY attnum)
           FROM pg_class WHERE relkind = 'v' AND relnamespace::regnamespace::text IN ('public', 'reports') ORDER BY 1"""


def dead_records(copy):
    return copy.value("SELECT count(*) FROM outbox._dead_record")


@pytest.mark.versions
def test_indexes_and_layers_of_views_survive_new_types_and_a_dropped_column_stays_while_it_is_needed(follow, unique):
    pair = follow(TABLE)
    copy, analyst, reader = pair.copy, f'"{unique} analyst"', f'"{unique} reader"'
    pair.wait_equal("t")
    copy.run(f"""CREATE ROLE {analyst}; CREATE ROLE {reader}; CREATE SCHEMA reports AUTHORIZATION {analyst};
        CREATE INDEX ON t (n, lower(area)); CREATE INDEX ON t (note); ANALYZE t;
        CREATE VIEW recent WITH (security_barrier) AS SELECT id, n, host, area FROM t WHERE n > 5 WITH LOCAL CHECK OPTION;
        COMMENT ON VIEW recent IS 'it''s 100%'; COMMENT ON COLUMN recent.n IS 'a number';
        GRANT SELECT ON recent, t TO {analyst} WITH GRANT OPTION;
        SET ROLE {analyst};
        GRANT SELECT (id) ON recent TO {reader};
        CREATE VIEW reports."By %s area" (place, total) AS SELECT t.area, sum(recent.n) FROM recent JOIN t USING (id) GROUP BY 1;
        ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC""")
    before = copy.rows(VIEWS)
    pair.deploy(
        """ALTER TABLE t ALTER id TYPE bigint, ALTER n TYPE bigint, ALTER host TYPE varchar(30), DROP note;
           INSERT INTO t VALUES (21, 5000000000, 'a rather long name', 'south')""",
        "t",
    )
    assert copy.rows(VIEWS) == before and copy.columns("recent") == pair.original.columns("t")
    assert copy.rows('TABLE reports."By %s area" ORDER BY 1') == [("north", 195), ("south", 5000000000)]
    assert copy.rows("SELECT indexname FROM pg_indexes WHERE tablename = 't' ORDER BY 1") == [("t_n_lower_idx",), ("t_pkey",)]
    assert copy.value("SELECT count(*) FROM pg_stats WHERE tablename = 't'") == 4 and not copy.alerts()

    pair.original.run("ALTER TABLE t DROP host; ALTER TABLE t RENAME area TO region; INSERT INTO t VALUES (22, 22, 'west')")
    assert copy.has_copied(pair.original)
    assert copy.rows("SELECT host, area FROM recent WHERE id IN (20, 22) ORDER BY id") == [("host", "north"), (None, "west")]
    assert "view public.recent" in copy.wait_problem("column host is gone at the original")
    copy.run("DROP VIEW recent CASCADE")
    pair.wait_equal("t")
    assert dead_records(copy) == 0


def test_a_view_that_has_stayed_with_an_old_table_is_a_problem(follow):
    pair = follow(TABLE)
    pair.wait_equal("t")
    pair.copy.run("CREATE VIEW v AS TABLE t")
    pair.deploy("ALTER TABLE t RENAME TO old", "old")
    pair.original.run(TABLE)
    pair.copy.wait_problem("view public.v reads table public.old")
    pair.copy.run("CREATE OR REPLACE VIEW v AS TABLE t")
    pair.wait_equal("t")
    pair.original.run("DROP TABLE t")
    pair.copy.wait_problem("view public.v reads table public.t")
    pair.copy.run("ALTER TABLE t RENAME TO kept")
    assert pair.copy.problems() == []


def test_a_view_is_not_created_anew_with_a_cast_of_postgresql_that_would_round(follow):
    pair = follow(TABLE)
    pair.wait_equal("t")
    view = "CREATE VIEW v AS SELECT id, coalesce(n, id::bigint) AS n FROM t"
    pair.copy.run(f"{view}; CREATE VIEW meant AS SELECT sum(n)::int FROM t")
    pair.original.run("ALTER TABLE t ALTER n TYPE numeric; INSERT INTO t VALUES (21, 1.5)")
    pair.copy.wait_problem("view public.v, which cannot be created anew (a cast in its definition would round")
    pair.copy.run("DROP VIEW v")
    pair.wait_equal("t")
    pair.copy.run(view)
    assert pair.copy.value("SELECT n FROM v WHERE id = 21") == 1.5


def assert_waits(pair, obstacles):
    """`obstacles` has for each table the words of its problem. The view of the table t is t_view."""
    copy = pair.copy

    def objects():
        return [(copy.value(f"SELECT '{table}_view'::regclass::oid"), copy.columns(table)) for table in obstacles]

    before = objects()
    pair.original.run(";".join(f"ALTER TABLE {table} ALTER n TYPE text; INSERT INTO {table} VALUES (21, 'x')" for table in obstacles))
    for table, words in obstacles.items():
        copy.wait_problem(words, of=table)
        copy.wait(f"SELECT bool_or(attempts > 3) FROM outbox._follow_task WHERE relation = '{table}'::regclass")
    assert not copy.has_copied(pair.original, "100 ms")
    assert objects() == before and {len(copy.content(f"{table}_view")) for table in obstacles} == {20}
    assert dead_records(copy) == 0


def test_what_cannot_be_created_anew_is_named_and_the_mirror_waits(follow):
    obstacles = {
        "a": ("CREATE VIEW w AS SELECT sum(n) FROM a_view", "view public.w, which cannot be created anew (function sum(text)"),
        "b": ("CREATE MATERIALIZED VIEW m AS TABLE b_view", "materialized view public.m"),
        "c": ("CREATE RULE r AS ON DELETE TO c_view DO INSTEAD NOTHING", "rule r on view public.c_view would be lost"),
        "d": ("ALTER VIEW d_view ALTER n SET DEFAULT 1", "default value for column n"),
        "e": ("CREATE FUNCTION f() RETURNS SETOF e_view LANGUAGE sql AS 'TABLE e_view'", "function public.f() depends on"),
        "g": ("CREATE INDEX doubled ON g ((n * 2))", "index public.doubled"),
    }
    pair = follow(";".join(TABLE.replace(" t ", f" {table} ") for table in obstacles))
    pair.wait_equal(*obstacles)
    for table, (statement, _) in obstacles.items():
        pair.copy.run(f"CREATE VIEW {table}_view AS SELECT id, n FROM {table}; {statement}")
    assert_waits(pair, {table: words for table, (_, words) in obstacles.items()})
    pair.copy.run("DROP VIEW a_view, b_view, c_view, d_view, e_view CASCADE; DROP INDEX doubled")
    pair.wait_equal(*obstacles)


def test_a_view_of_another_role_is_named_and_the_mirror_waits(follow):
    pair = follow(TABLE)
    pair.wait_equal("t")
    pair.copy.run(f"""CREATE ROLE follows; SELECT outbox.grant_subscriber('follows'); GRANT CREATE ON SCHEMA public TO follows;
                      SELECT outbox.unmirror_schema('public'); DROP TABLE t; SET ROLE follows; {pair.mirror}""")
    pair.wait_equal("t")
    pair.copy.run("CREATE VIEW t_view AS SELECT id, n FROM t")
    assert_waits(pair, {"t": "does not have the privileges of role postgres. Drop"})
    pair.copy.run("DROP VIEW t_view")
    pair.wait_equal("t")
