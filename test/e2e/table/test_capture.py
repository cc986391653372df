"""Captured tables beside other sessions, through kills and dumps. test/pgtap/capture.sql has what each statement sends."""

import concurrent.futures
import contextlib
import json

import psycopg
import pytest
from harness import install_outbox, seeded, size, wait_until
from harness.background import InBackground
from harness.load import drain
from harness.snippets import snippet
from harness.subscriber import ARGUMENTS

CUSTOMERS = "CREATE TABLE customers (id bigint PRIMARY KEY, name text)"
PARTITIONED = f"""{CUSTOMERS} PARTITION BY HASH (id);
  CREATE TABLE even PARTITION OF customers FOR VALUES WITH (MODULUS 2, REMAINDER 0);
  CREATE TABLE odd PARTITION OF customers FOR VALUES WITH (MODULUS 2, REMAINDER 1)"""
FILL = "INSERT INTO customers SELECT i, 'first' FROM generate_series(1, %s) i"
BACKFILL = "CALL outbox.backfill('customers')"
PROGRESS = "SELECT backfill_rows, backfill_finished_at IS NOT NULL FROM outbox.captures"
READ = "SELECT key FROM outbox.messages WHERE headers ->> 'op' = 'read'"


def make_customers(cluster, rows, definition=CUSTOMERS, dbname="postgres"):
    cluster.psql(definition, dbname)
    cluster.sql(FILL, [rows], dbname=dbname)
    cluster.sql("SELECT outbox.capture('customers')", dbname=dbname)


def backfill(cluster, dbname="postgres"):
    with cluster.connect(dbname, autocommit=True) as session:
        session.execute(BACKFILL)


@contextlib.contextmanager
def backfilling(cluster, on_notice=lambda _: None):
    """Gives the future of a backfill, which is cancelled at the end."""
    with cluster.connect(autocommit=True) as session, concurrent.futures.ThreadPoolExecutor() as threads:
        session.add_notice_handler(on_notice)
        future = threads.submit(session.execute, BACKFILL)
        try:
            yield future
        finally:
            wait_until(lambda: future.done() or session.cancel())


def random_writer(cluster, number, rows):
    chance = seeded(f"capture writer {number}")
    statements = [
        "INSERT INTO customers VALUES (%(a)s, %(b)s) ON CONFLICT (id) DO UPDATE SET name = excluded.name",
        "UPDATE customers SET name = %(b)s::text WHERE id BETWEEN %(a)s AND %(a)s + 5",
        "UPDATE customers SET id = %(b)s WHERE id = %(a)s",
        "DELETE FROM customers WHERE id = %(a)s",
    ]

    def write(_):
        # Writers collide with each other, and the server is killed.
        with contextlib.suppress(psycopg.errors.UniqueViolation, psycopg.OperationalError), cluster.connect() as session:
            for _ in range(20):
                for statement in chance.choices(statements, k=3):
                    session.execute(statement, {"a": chance.randrange(rows), "b": chance.randrange(rows * 3)})
                (session.rollback if chance.random() < 0.2 else session.commit)()

    return InBackground(cluster, write, 0.01)


@pytest.mark.long
def test_topic_and_copy_equal_the_table_after_writes_and_kills_during_a_backfill(cluster, kafka, unique):
    rows, topic = size(10_000, 200_000), kafka.create_topic(unique)
    install_outbox(cluster, kafka)
    make_customers(cluster, rows, PARTITIONED)
    cluster.sql("SELECT outbox.capture('customers', %s)", [topic])
    install_outbox(cluster, kafka, cluster.createdb("copy"))
    cluster.psql(snippet("tables/mirror.md#fill-a-table-from-a-topic").replace("'customers'", f"'customers', '{topic}'"), "copy")
    with contextlib.ExitStack() as writers:
        for number in range(4):
            writers.enter_context(random_writer(cluster, number, rows))
        for sent in (rows // 5, rows // 2):
            with backfilling(cluster):
                wait_until(lambda sent=sent: (cluster.sql(PROGRESS)[0][0] or 0) > sent, interval=0.002)
                cluster.crash()
            cluster.start()
        backfill(cluster)
    drain(cluster)

    table = dict(cluster.sql("TABLE customers"))
    last = {int(record.key): record.value for record in kafka.read_all(topic)}
    assert {key: json.loads(value)["name"] for key, value in last.items() if value} == table
    wait_until(lambda: dict(cluster.sql("TABLE customers", dbname="copy")) == table, 300, interval=0.5)


def test_a_backfill_waits_for_a_locked_row_without_locks_and_goes_on_after_a_cancel(cluster):
    cluster.create_extension()
    make_customers(cluster, 2500)
    with cluster.connect() as application:
        application.execute("SELECT FROM customers WHERE id = 1500 FOR UPDATE")
        with backfilling(cluster) as future:
            wait_until(lambda: cluster.sql(PROGRESS) == [(1499, False)])
            application.execute("SELECT FROM customers WHERE id < 1500 FOR UPDATE NOWAIT")
            application.execute("LOCK TABLE customers")
        assert isinstance(future.exception(), psycopg.errors.QueryCanceled)
    backfill(cluster)
    assert cluster.sql(PROGRESS) == [(2500, True)]
    assert sorted(int(key) for (key,) in cluster.sql(READ)) == list(range(1, 2501))
    backfill(cluster)
    assert len(cluster.sql(READ)) == 5000, "a backfill that is complete begins anew"


def test_a_backfill_holds_back_while_the_backlog_is_large(make_cluster, embedded):
    cluster = make_cluster({"outbox.backlog_limit": 3000, "outbox.backlog_limit_action": "reject"})
    embedded.create_topic("public.customers", 1)
    install_outbox(cluster, embedded)
    make_customers(cluster, 5000)
    cluster.sql("SELECT outbox.pause()")
    details = []
    with backfilling(cluster, lambda notice: details.append(notice.message_detail or "")) as future:
        wait_until(lambda: any("waits until Kafka has taken more" in detail for detail in details))
        cluster.sql("UPDATE customers SET name = 'still possible' WHERE id = 1")
        assert cluster.sql(PROGRESS) == [(2000, False)]
        cluster.sql("SELECT outbox.resume()")
        future.result()


@pytest.mark.versions
@pytest.mark.basic
def test_a_backfill_walks_a_key_of_several_columns_in_any_order_and_keeps_to_the_condition(shared_cluster, database):
    shared_cluster.psql(
        """CREATE TABLE customers (a timestamptz NOT NULL, b text NOT NULL, n integer);
           CREATE UNIQUE INDEX ON customers (b DESC, a);
           INSERT INTO customers SELECT now() + i * interval '1 us', i % 3, i FROM generate_series(1, 5000) i;
           SELECT outbox.capture('customers', key => '{a,b}', condition => 'n % 2 = 0');
           SET DateStyle = 'SQL, DMY';
           CALL outbox.backfill('customers');""",
        database,
    )
    sent = shared_cluster.sql("SELECT (payload::json ->> 'n')::integer FROM outbox.messages ORDER BY 1", dbname=database)
    assert sent == [(n,) for n in range(2, 5001, 2)]


@pytest.mark.parametrize("arguments", [(), ("--schema-only",)], ids=["whole", "schema"])
@pytest.mark.release
def test_a_capture_comes_through_a_dump_and_the_restore_sends_nothing(cluster, arguments):
    cluster.create_extension()
    make_customers(cluster, 10, PARTITIONED)
    cluster.psql(
        "SELECT outbox.capture('customers', columns => '{name}', condition => 'id > 20'); ALTER TABLE customers RENAME name TO title"
    )
    cluster.sql("SELECT outbox.accept_differences('customers')")
    cluster.restore(cluster.dump(*arguments), cluster.createdb("restored"))
    assert cluster.sql("TABLE outbox.captures", dbname="restored") == cluster.sql("TABLE outbox.captures")
    cluster.psql("COPY customers FROM STDIN;\n20\tout\n21\tin\n\\.\n", "restored")
    assert cluster.sql("SELECT key, payload FROM outbox.messages", dbname="restored") == [("21", '{"title":"in"}')]


def test_in_a_subscription_the_headers_start_anew_with_the_trace_of_each_record(shared_cluster, database, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1)
    install_outbox(shared_cluster, kafka, database)
    shared_cluster.psql(
        f"""SELECT outbox.enqueue('{topic}', 'traced', headers => '{{"traceparent": "00-a-b-01", "other": 1}}');
            SELECT outbox.enqueue('{topic}', 'not traced');
            CREATE FUNCTION answer({ARGUMENTS}) RETURNS void LANGUAGE sql AS $$
              SELECT outbox.enqueue('answers', payload);
              SELECT set_config('outbox.headers', '{{"left": "over"}}', false) $$;
            SELECT outbox.subscribe('s', '{topic}', 'answer', start => 'earliest');""",
        database,
    )
    answers = "SELECT payload, headers FROM outbox.messages WHERE topic = 'answers' ORDER BY 1"
    wait_until(lambda: len(shared_cluster.sql(answers, dbname=database)) == 2)
    assert shared_cluster.sql(answers, dbname=database) == [("not traced", None), ("traced", {"traceparent": "00-a-b-01"})]


@pytest.mark.basic
@pytest.mark.smoke
@pytest.mark.memcheck
def test_each_step_of_a_message_of_a_captured_table_up_to_verify(cluster, kafka, unique):
    """Small, since make memcheck runs it under valgrind."""
    topic = kafka.create_topic(unique)
    install_outbox(cluster, kafka)
    make_customers(cluster, 4, PARTITIONED)
    cluster.psql(
        f"""SELECT outbox.capture('customers', '{topic}', columns => '{{name}}', condition => 'id > 1');
            SET outbox.headers = '{{"user": "ann"}}';
            {BACKFILL};
            ALTER TABLE customers RENAME name TO title;
            UPDATE customers SET id = 5 WHERE id = 2;
            TRUNCATE customers;"""
    )
    drain(cluster)
    assert cluster.sql("SELECT published, found FROM outbox.verify(%s)", [topic]) == [(8, 8)]
    cluster.psql(
        """INSERT INTO customers VALUES (6, 'gone'), (7, 'gone'), (8, 'kept'), (9, 'kept');
           ALTER TABLE customers DISABLE TRIGGER ALL;
           DELETE FROM customers WHERE id < 8;
           UPDATE customers SET title = 'unseen';
           SELECT outbox.capture('customers');
           CALL outbox.repair('customers', deletes => true);"""
    )
    assert cluster.sql("SELECT rows, missing + stale + extra FROM outbox.verify_table('customers')") == [(2, 0)]
