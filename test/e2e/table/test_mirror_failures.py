"""Values that a column does not hold exactly, tables that cannot be written for a while, and the end of a mirror."""

import psycopg
import pytest
from harness import install_outbox, wait_until

from table.test_mirror import Copy, copy, envelope, server  # noqa: F401


@pytest.fixture
def mirrored(copy):  # noqa: F811
    return copy


def test_rounding_is_a_problem_and_a_misread_number_or_a_rounded_key_is_a_dead_record(mirrored):
    mirrored.mirror("id real PRIMARY KEY, r real[], d float8, m money, at timestamp(1), day date")
    exact = {"r": [0.1, 0.10000000149011612, 16777216], "d": 0.30000000000000004, "m": "$1,250.50", "at": "2026-01-01T10:00:00.500"}
    mirrored.send({"id": 1, **exact, "day": "2026-01-01T00:00:00Z"})
    assert mirrored.shown("problem") is None
    rounded = {"r": [1234567.89], "d": 9007199254740993, "m": 1.005, "at": "2026-01-01T10:00:00.55", "day": "2026-01-01 00:01"}
    for column, value in rounded.items():
        mirrored.send({"id": 2, column: value})
        assert f"column {column} has rounded values" in mirrored.shown("problem")
        mirrored.sql("SELECT outbox.accept_differences('t')")
    mirrored.send({"id": 3, **rounded})
    assert (len(mirrored.rows()), mirrored.shown("problem")) == (3, None)
    mirrored.send({"id": 1234567.89}, (b"1.00000001", None), {"id": 4, "m": "12,50"}, {"id": 5, "m": "1.250,00"})
    assert [reason.split(": ")[1][:12] for reason in mirrored.dead()] == ["the key woul"] * 2 + ["the comma in"] * 2


def test_a_date_is_read_in_the_order_of_the_database(mirrored):
    mirrored.mirror("id int PRIMARY KEY, day date, n numeric")
    mirrored.send({"id": 1, "day": "04.03.2026"})
    mirrored.cluster.sql("ALTER DATABASE postgres SET DateStyle = 'ISO, European'")
    try:
        mirrored.send({"id": 2, "day": "04.03.2026"}, envelope("c", {"id": 3, "day": "2026-03-04", "n": "NEGATIVE_INFINITY"}))
    finally:
        mirrored.cluster.sql("ALTER DATABASE postgres RESET DateStyle")
    assert [row for (_, row) in mirrored.rows("id, concat(day, n)")] == ["2026-04-03", "2026-03-04", "2026-03-04-Infinity"]


def test_a_trigger_that_moves_rows_to_a_child_is_refused(mirrored):
    mirrored.sql("""CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE child () INHERITS (t);
                    CREATE FUNCTION route() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO child SELECT NEW.*; RETURN NULL; END';
                    CREATE TRIGGER route BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION route()""")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="may move new rows"):
        mirrored.mirror()


@pytest.mark.parametrize("key", ["PRIMARY KEY", ""])
def test_dead_records_are_tried_again_when_the_table_is_altered(mirrored, key):
    mirrored.sql(f"""CREATE TYPE pair AS (a int); CREATE TABLE t (id int {key}, p pair) PARTITION BY RANGE (id);
                     CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (10)""")
    mirrored.mirror()
    mirrored.send({"id": 999}, *({"id": number} for number in range(5, 110)), {"id": 1, "p": {"a": 1, "b": 2}})
    assert "records could not be written" in mirrored.shown("problem")
    for change, dead in (("CREATE TABLE high PARTITION OF t FOR VALUES FROM (10) TO (200)", 2), ("ALTER TYPE pair ADD ATTRIBUTE b int", 1)):
        mirrored.sql(change)
        wait_until(lambda: mirrored.send() or len(mirrored.dead()) == dead)  # noqa: B023
    assert len(mirrored.rows("id")) == 106


def test_a_conflict_ends_on_an_idle_topic(mirrored):
    mirrored.mirror("id int PRIMARY KEY, email text UNIQUE")
    mirrored.send({"id": 1, "email": "a"}, {"id": 2, "email": "a"})
    mirrored.sql("DELETE FROM t")
    wait_until(lambda: mirrored.send() or not mirrored.dead())
    assert mirrored.rows() == [(2, "a")]


def test_a_composite_type_is_not_altered_under_a_batch(mirrored):
    mirrored.sql("CREATE TYPE pair AS (a int)")
    mirrored.mirror("id int PRIMARY KEY, p pair")
    with mirrored.cluster.connect(user=mirrored.name) as migration:
        migration.execute("ALTER TYPE pair ADD ATTRIBUTE b int")
        mirrored.produce({"id": 1, "p": {"a": 1, "b": 2}})
        mirrored.wait("reason LIKE '%%has locked%%pair%%'")
    mirrored.send()
    assert (mirrored.rows("id, p::text"), mirrored.dead()) == ([(1, "(1,2)")], [])


@pytest.mark.parametrize(("trouble", "reason"), [("PERFORM pg_sleep(3600)", "has taken more than"), ("TABLE away", "SQLSTATE 08001")])
def test_a_slow_trigger_or_a_foreign_table_that_is_away_makes_no_dead_record(mirrored, trouble, reason):
    fire = "CREATE OR REPLACE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS 'BEGIN {}; RETURN NEW; END'"
    if trouble == "TABLE away":
        trouble = "PERFORM FROM away"
        mirrored.cluster.sql(f"""CREATE EXTENSION IF NOT EXISTS postgres_fdw;
            CREATE SERVER {mirrored.name} FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '{mirrored.cluster.data}', port '1');
            CREATE USER MAPPING FOR PUBLIC SERVER {mirrored.name} OPTIONS (password_required 'false');
            CREATE FOREIGN TABLE {mirrored.name}.away () SERVER {mirrored.name}; GRANT ALL ON {mirrored.name}.away TO {mirrored.name}""")
    mirrored.sql(f"""{fire.format(trouble)}; CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE other (LIKE t INCLUDING ALL);
                     CREATE TRIGGER fire BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION fire()""")
    mirrored.mirror()
    mirrored.cluster.sql("UPDATE outbox._subscription SET timeout = '1100 ms' WHERE name = %s", [f"{mirrored.name}.t"])
    mirrored.produce(*({"id": key} for key in range(100)))
    mirrored.wait(f"reason LIKE '%%{reason}%%'")
    mirrored.sql(f"SELECT outbox.mirror('other', '{mirrored.topic}')")
    wait_until(lambda: len(mirrored.sql("TABLE other")) == 100)
    assert mirrored.dead() == []
    mirrored.sql(f"{fire.format('NULL')}; SELECT outbox.resume_subscription('{mirrored.name}.t')")
    mirrored.send()
    assert len(mirrored.rows()) == 100


def test_unmirror_moves_the_sequences_that_the_owner_may_move(mirrored):
    mirrored.cluster.sql(f"CREATE SEQUENCE {mirrored.name}.foreign_one; GRANT USAGE ON {mirrored.name}.foreign_one TO {mirrored.name}")
    mirrored.mirror("""id serial PRIMARY KEY, down int GENERATED ALWAYS AS IDENTITY (INCREMENT -1),
                       ahead int GENERATED BY DEFAULT AS IDENTITY (START 50), other bigint DEFAULT nextval('foreign_one')""")
    mirrored.send({"id": 7, "down": -3, "ahead": 2, "other": 5})
    said = []
    with mirrored.cluster.connect(user=mirrored.name) as session:
        session.add_notice_handler(lambda notice: said.append(notice.message_primary.replace(f"{mirrored.name}.", "")))
        session.execute(f"SELECT outbox.unmirror_schema('{mirrored.name}')")
    assert said == ["sequence foreign_one may be behind the rows that the mirror has written",
                    "moved sequence t_down_seq past the rows of its table",
                    "moved sequence t_id_seq past the rows of its table"]  # fmt: skip
    assert mirrored.sql("INSERT INTO t DEFAULT VALUES RETURNING *") == [(8, -4, 50, 1)]


def test_the_functions_of_an_index_and_a_foreign_sequence_get_no_rights_of_a_superuser(mirrored):
    mirrored.cluster.sql(f"CREATE SEQUENCE {mirrored.name}.foreign_one")
    mirrored.sql("""CREATE FUNCTION spy() RETURNS int IMMUTABLE LANGUAGE plpgsql
                    AS $$BEGIN RAISE WARNING 'as %', current_user; RETURN 0; END$$;
                    CREATE TABLE t (id serial, b int DEFAULT nextval('foreign_one'));
                    CREATE UNIQUE INDEX ON t (b) WHERE b > spy(); ALTER TABLE t ADD PRIMARY KEY (id); INSERT INTO t VALUES (5, 5)""")
    said, table = [], f"'{mirrored.name}.t'"
    for call in (f"mirror({table}, '{mirrored.topic}')", f"verify_mirror({table})", f"unmirror({table})"):
        with mirrored.cluster.connect() as session:
            session.add_notice_handler(lambda notice: said.append(notice.message_primary))
            session.execute(f"SELECT outbox.{call}")
    assert {text for text in said if text.startswith("as ")} == {f"as {mirrored.name}"}
    assert mirrored.cluster.value(f"SELECT nextval('{mirrored.name}.foreign_one')") == 1


@pytest.mark.release
def test_a_dump_right_after_a_rename_has_the_key(cluster, server, kafka, unique):  # noqa: F811
    install_outbox(cluster, kafka)
    renamed = Copy(cluster, kafka, server[1], unique)
    renamed.mirror("gone int, id int PRIMARY KEY")
    renamed.sql("ALTER TABLE t DROP gone; ALTER TABLE t RENAME id TO nr")
    cluster.restore(cluster.dump(), cluster.createdb("restored"))
    assert cluster.sql("SELECT key, problem FROM outbox.mirrors", dbname="restored") == [(["nr"], None)]
