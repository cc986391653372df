"""An error that arose with another role's rights shows the values of tables only to a role that has that role's privileges."""

import psycopg
import pytest
from harness import install_outbox, wait_until
from harness.late_cluster import LateCluster
from harness.source import TableSource
from harness.subscriber import ARGUMENTS, produce

SECRET = "DE89370400440532"
# A function of a text that fails, and quotes its argument in each part of the error.
REFUSE = """CREATE FUNCTION refuse(v text) RETURNS boolean LANGUAGE plpgsql IMMUTABLE
            AS $$ BEGIN RAISE '%', v USING DETAIL = v, HINT = v, COLUMN = v; END $$"""
# Values are passed in a setting, because PostgreSQL logs the text of a statement that fails.
OPTIONS = {"test.secret": SECRET}
THE_SECRET = "current_setting('test.secret')"


class Stage:
    """A database whose tables belong to `owner`. The operator `ops` and the producer `writer` may read none of them."""

    def __init__(self, cluster, dbname):
        self.cluster, self.dbname = cluster, dbname

    def sql(self, query, user="owner"):
        return self.cluster.sql(query, dbname=self.dbname, user=user)

    def error(self, query, user):
        """The SQLSTATE, and all else that the client gets."""
        with pytest.raises(psycopg.Error) as raised:
            self.sql(query, user)
        parts = [getattr(raised.value.diag, name) for name in dir(raised.value.diag) if not name.startswith("_")]
        return raised.value.sqlstate, "\n".join(part for part in parts if isinstance(part, str))

    def assert_only_the_owner_sees_the_secret(self, query, stranger, sqlstate, shown):
        state, text = self.error(query, stranger)
        assert state == sqlstate and shown in text and SECRET not in text, text
        state, text = self.error(query, "owner")
        assert state == sqlstate and SECRET in text, text
        assert SECRET not in self.cluster.log

    def reasons(self, count):
        """Those of the dead records, when there are so many. No other stored error has the secret either."""
        query = 'SELECT reason FROM outbox.dead_records ORDER BY subscription, "offset"'
        wait_until(lambda: len(self.sql(query, "ops")) == count)
        assert SECRET not in str(self.sql("TABLE outbox.subscriptions", "ops"))
        return [reason for (reason,) in self.sql(query, "ops")]


def resend(offset):
    return f'SELECT outbox.resend_record(record_id) FROM outbox.dead_records WHERE "offset" = {offset}'


@pytest.fixture(scope="module")
def server():
    with LateCluster(OPTIONS) as cluster:
        cluster.dropdb(cluster.createdb_with_extension("first"))
        cluster.sql("CREATE ROLE owner LOGIN; CREATE ROLE ops LOGIN; CREATE ROLE writer LOGIN")
        yield cluster


@pytest.fixture
def stage(server, kafka, unique):
    server.createdb_with_extension(unique)
    install_outbox(server, kafka, unique)
    made = Stage(server, unique)
    grants = """GRANT CREATE ON SCHEMA public TO owner;
                SELECT outbox.grant_operator('owner'), outbox.grant_operator('ops'),
                       outbox.grant_producer('owner'), outbox.grant_producer('writer')"""
    made.sql(grants, "postgres")
    made.sql(REFUSE)
    yield made
    server.dropdb(unique)


def test_a_mirror_shows_the_columns_of_its_table_only_to_the_owner(stage, kafka, unique):
    stage.sql(f"""
        CREATE TABLE t (id int PRIMARY KEY, n int NOT NULL, own text DEFAULT {THE_SECRET});
        CREATE FUNCTION look() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN
          IF NEW.n = 1 THEN PERFORM refuse(NEW.own); END IF;
          IF NEW.n = 2 THEN PERFORM NEW.own::int; END IF;
          RETURN NEW;
        END $$;
        CREATE TRIGGER look BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION look()""")
    topic = kafka.create_topic(unique, partitions=1)
    produce(kafka, topic, [f'{{"id": {key}, "n": {n}}}' for key, n in enumerate(["null", 1, 2, '"of the record"'])])
    stage.sql(f"SELECT outbox.mirror('t', '{topic}')")
    errors = [
        ("23502", 'null value in column "n" of relation "t" violates not-null constraint'),
        ("P0001", "an error with SQLSTATE P0001"),
        ("22P02", 'invalid input syntax for type integer: "..."'),
    ]
    reasons = stage.reasons(4)
    for offset, (sqlstate, shown) in enumerate(errors):
        stage.assert_only_the_owner_sees_the_secret(resend(offset), "ops", sqlstate, shown)
        assert shown in reasons[offset] and SECRET not in reasons[offset]
    assert '"of the record"' in reasons[3] and '"of the record"' in stage.error(resend(3), "ops")[1]


@pytest.mark.basic
def test_a_function_shows_what_it_has_read_only_to_its_role(stage, kafka, unique):
    stage.sql(f"""
        CREATE TABLE t (n int CONSTRAINT positive CHECK (n > 0), own text DEFAULT {THE_SECRET});
        CREATE FUNCTION act(what text) RETURNS void LANGUAGE plpgsql AS $$
        BEGIN
          CASE what
            WHEN 'row' THEN INSERT INTO t VALUES (0);
            WHEN 'cast' THEN PERFORM {THE_SECRET}::int;
            WHEN 'json' THEN PERFORM {THE_SECRET}::jsonb;
            WHEN 'query' THEN PERFORM ({THE_SECRET} || ' !')::tsquery;
            WHEN 'raise' THEN RAISE 'not today';
            ELSE PERFORM what::int;
          END CASE;
        END $$;
        CREATE FUNCTION take({ARGUMENTS}) RETURNS void LANGUAGE sql AS $$ SELECT act(convert_from(payload, 'UTF8')) $$;
        CREATE FUNCTION acked(id uuid, consumer text, result jsonb) RETURNS void LANGUAGE sql AS 'SELECT act(consumer)'""")
    errors = {
        "row": ("23514", 'violates check constraint "positive"'),
        "cast": ("22P02", 'invalid input syntax for type integer: "..."'),
        "json": ("22P02", "invalid input syntax for type json"),
        "query": ("42601", 'syntax error in tsquery: "..."'),
    }
    topic = kafka.create_topic(unique, partitions=1)
    produce(kafka, topic, [*errors, "raise", "of the record"])
    stage.sql(f"SELECT outbox.subscribe('s', '{topic}', 'take', 'earliest', attempts => 1), outbox.on_ack('t', 'acked')")
    reasons = stage.reasons(6)
    for offset, (what, (sqlstate, shown)) in enumerate(errors.items()):
        stage.assert_only_the_owner_sees_the_secret(resend(offset), "ops", sqlstate, shown)
        ack = f"SELECT outbox.ack(outbox.enqueue('t', 'x'), '{what}')"
        stage.assert_only_the_owner_sees_the_secret(ack, "writer", sqlstate, shown)
        assert shown in reasons[offset]
    assert reasons[4:] == ["not today", 'invalid input syntax for type integer: "of the record"']


@pytest.mark.versions
def test_a_condition_and_a_cast_show_a_row_only_to_the_owner(stage):
    stage.sql(f"""
        CREATE TYPE mood AS ENUM ('{SECRET}');
        CREATE FUNCTION mood_json(m mood) RETURNS json LANGUAGE sql AS 'SELECT to_json(public.refuse(m::text))';
        CREATE CAST (mood AS json) WITH FUNCTION mood_json;
        CREATE TABLE t (id int PRIMARY KEY, n int, ssn text, m mood);
        INSERT INTO t VALUES (1, 0, {THE_SECRET}, '{SECRET}');
        GRANT UPDATE (n), DELETE, TRUNCATE ON t TO writer""")
    update = "UPDATE t SET n = 1"
    for condition, sqlstate, shown in [
        ("ssn::int > 0", "22P02", 'invalid input syntax for type integer: "..."'),
        ("public.refuse(ssn)", "P0001", "captured table public.t. Its condition may have failed."),
    ]:
        stage.sql(f"SELECT outbox.capture('t', exclude => '{{ssn,m}}', condition => '{condition}')")
        for statement in update, "DELETE FROM t", "TRUNCATE t":
            stage.assert_only_the_owner_sees_the_secret(statement, "writer", sqlstate, shown)

    # A function of the writer could catch the error, whoever has called it.
    stage.sql("GRANT CREATE ON SCHEMA public TO writer", "postgres")
    stage.sql(f"CREATE FUNCTION write() RETURNS void LANGUAGE sql SECURITY DEFINER AS '{update}'", "writer")
    assert SECRET not in stage.error("SELECT write()", "postgres")[1]

    stage.sql("SELECT outbox.capture('t', exclude => '{}', condition => 'true'); SELECT outbox.capture('t', exclude => '{ssn}')")
    stage.assert_only_the_owner_sees_the_secret(update, "writer", "P0001", "Column m may have a value without JSON.")


def test_the_resend_of_a_captured_row_shows_no_excluded_value_to_an_operator(stage):
    stage.sql(f"""
        CREATE TABLE t (id int PRIMARY KEY, ssn text, large text);
        SELECT outbox.set_topic('t', max_message_bytes => 2000);
        SELECT outbox.capture('t', 't', exclude => '{{ssn}}');
        INSERT INTO t VALUES (1, {THE_SECRET}, repeat('x', 3000));
        SELECT outbox.capture('t', condition => 'ssn::int > 0')""")
    query = "SELECT outbox.resend(message_id) FROM outbox.dead_letters"
    stage.assert_only_the_owner_sees_the_secret(query, "ops", "22P02", "captured table public.t")


def test_at_a_source_a_failing_condition_is_a_problem_and_shows_nothing(make_cluster):
    cluster = make_cluster(OPTIONS | {"shared_preload_libraries": ""})
    source = TableSource(cluster)
    source.sql("CREATE ROLE writer LOGIN", user="postgres")
    source.sql(f"""{REFUSE}; CREATE TABLE t (id int PRIMARY KEY, n int, ssn text); GRANT UPDATE (n), TRUNCATE ON t TO writer;
                   INSERT INTO t VALUES (1, 0, {THE_SECRET})""")
    source.sql("SELECT outbox.capture('t', exclude => '{ssn}', condition => 'public.refuse(ssn)')")
    for statement, problem in ("UPDATE t SET n = 1", "changes were not sent"), ("TRUNCATE t", "TRUNCATE could not be read"):
        source.sql("SELECT outbox.accept_differences('t')")
        source.sql(statement, user="writer")
        assert problem in source.value("SELECT problem FROM outbox.captures")
    assert SECRET not in cluster.log
