"""What the owner or a superuser does to the extension's tables is refused, or messages stay right and the log still rolls."""

import psycopg
import pytest
from harness import install_outbox, wait_until

Refused = psycopg.errors.ObjectNotInPrerequisiteState  # 55000

CONFIGURATION = ["_identity", "_layout", "_segment", "_segment_event", "_lane"]
LOGS = ["_message", "_message_1", "_progress", "_progress_1"]


class Outbox:
    """A database with one published segment, its connection and what was enqueued."""

    def __init__(self, cluster, dbname, kafka, topic):
        self.cluster, self.dbname, self.kafka, self.topic, self.sent = cluster, dbname, kafka, topic, []
        install_outbox(cluster, kafka, dbname)
        self.connection = cluster.connect(dbname, autocommit=True)
        self.enqueue()
        assert self("SELECT outbox.drain('2 min')") == [(True,)]  # else the first segment may get no progress
        self.still_works()

    def __call__(self, query, params=None):
        cursor = self.connection.execute(query, params)
        return cursor.fetchall() if cursor.description else None

    def enqueue(self):
        payload = str(len(self.sent))
        self("SELECT outbox.enqueue(%s, %s, 'k', '{\"h\": \"1\"}')", [self.topic, payload])
        self.sent.append(payload)

    def still_works(self):
        """It rolls, and everything arrives once and in order."""
        self.enqueue()
        self("SELECT outbox.roll()")
        self.enqueue()
        assert self("SELECT outbox.drain('2 min')") == [(True,)]
        assert [r.value.decode() for r in self.kafka.read_all(self.topic)] == self.sent
        assert self("SELECT count(*) FROM outbox.messages WHERE state = 'published'") == [(len(self.sent),)]

    def reason(self):
        return " ".join(r or "" for (r,) in self("SELECT reason FROM outbox.workers"))


@pytest.fixture
def outbox(shared_cluster, database, kafka, unique):
    return Outbox(shared_cluster, database, kafka, kafka.create_topic(unique, partitions=1))


def first_column(outbox, table):
    return outbox("SELECT attname FROM pg_attribute WHERE attrelid = %s::regclass AND attnum = 1", [f"outbox.{table}"])[0][0]


# ---- refused


@pytest.mark.basic
def test_rows_are_not_changed_or_removed(outbox):
    for table in CONFIGURATION + LOGS:
        column = first_column(outbox, table)
        for statement in (
            f"UPDATE outbox.{table} SET {column} = {column}",
            f"DELETE FROM outbox.{table}",
            f"TRUNCATE outbox.{table}",
            f"TRUNCATE outbox.{table} CASCADE",
            f"SET LOCAL session_replication_role = replica; DELETE FROM outbox.{table}",
        ):
            with pytest.raises(Refused, match="is not possible on table") as refused, outbox.connection.transaction():
                outbox(statement)
            way_out = "outbox.withdraw" if table.startswith("_message") else "outbox.allow_data_loss"
            assert way_out in refused.value.diag.message_hint, statement
    outbox.still_works()


def test_triggers_that_would_not_fire_are_refused(outbox):
    """As those of pg_repack: it would lose what is written meanwhile."""
    outbox("CREATE FUNCTION public.f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'")
    for table in CONFIGURATION + LOGS:
        for what in ("BEFORE INSERT", "AFTER INSERT OR DELETE OR UPDATE"):
            for each in ("ROW", "STATEMENT"):
                with pytest.raises(Refused, match=f'CREATE TRIGGER is not possible on table "outbox.{table}"') as refused:
                    outbox(f"CREATE TRIGGER t {what} ON outbox.{table} FOR EACH {each} EXECUTE FUNCTION public.f()")
                assert refused.value.diag.message_detail
                assert "outbox.allow_data_loss" in refused.value.diag.message_hint
    outbox.still_works()


def test_who_may_not_make_a_trigger_learns_that_and_no_more(warm):
    warm.execute("CREATE ROLE stranger; GRANT USAGE ON SCHEMA outbox TO stranger; SET LOCAL ROLE stranger")
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        warm.execute("CREATE TRIGGER t BEFORE INSERT ON outbox._message FOR EACH ROW EXECUTE FUNCTION outbox._guard_change()")


# ---- survived

HARMLESS = [
    "ALTER TABLE outbox.{0} ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON outbox.{0} USING (false)",
    "ALTER TABLE outbox.{0} DISABLE TRIGGER ALL",
    "ALTER TABLE outbox.{0} REPLICA IDENTITY FULL",
]


def test_harmless_changes_are_let_through(outbox):
    for statement in HARMLESS:
        for table in CONFIGURATION + LOGS:
            outbox(statement.format(table))
        outbox.still_works()


def run_while_messages_wait(outbox, *statements):
    """{open} stands for the number of the open segment."""
    ((segment,),) = outbox("SELECT max(segment) FROM outbox._segment")
    outbox("SELECT outbox.pause()")
    outbox.enqueue()
    for statement in statements:
        outbox(statement.format(open=segment))
        outbox.enqueue()
    outbox("SELECT outbox.resume()")
    outbox.still_works()


def test_maintenance_by_hand_changes_nothing_for_messages(outbox):
    run_while_messages_wait(outbox, "VACUUM FULL outbox._message", "VACUUM FULL outbox._progress", "VACUUM (FULL, ANALYZE) outbox._segment")
    run_while_messages_wait(
        outbox,
        "CLUSTER outbox._message_{open} USING _message_{open}_window",
        "CLUSTER outbox._segment USING _segment_pkey",
        "REINDEX SCHEMA outbox",
    )
    run_while_messages_wait(
        outbox,
        "ALTER TABLE outbox._message_1 SET (fillfactor = 50)",
        "ALTER TABLE outbox._message ALTER payload SET STATISTICS 0",
        "CREATE INDEX ON outbox._message (topic)",
        "CREATE UNIQUE INDEX ON outbox._message_{open} (id)",
        "CREATE UNIQUE INDEX ON outbox._message (segment, id)",
        "CREATE PUBLICATION everything FOR ALL TABLES",
        "COMMENT ON TABLE outbox._message IS 'ours'",
    )


def test_our_tables_can_move_to_another_tablespace_and_back(outbox, unique):
    outbox("SET allow_in_place_tablespaces = on")
    outbox(f"CREATE TABLESPACE {unique} LOCATION ''")
    tables = "_message_1", "_message_{open}", "_progress_{open}", "_segment"
    run_while_messages_wait(outbox, *(f"ALTER TABLE outbox.{table} SET TABLESPACE {unique}" for table in tables))
    for (table,) in outbox(
        "SELECT oid::regclass::text FROM pg_class WHERE relkind = 'r'"
        " AND reltablespace = (SELECT oid FROM pg_tablespace WHERE spcname = %s)",
        [unique],
    ):
        outbox(f"ALTER TABLE {table} SET TABLESPACE pg_default")
    outbox.still_works()
    outbox(f"DROP TABLESPACE {unique}")


# ---- what changes the shape of the log


def test_what_an_owner_adds_to_the_log_is_kept_by_a_roll(outbox):
    outbox("ALTER TABLE outbox._message ADD COLUMN x integer DEFAULT 5, ADD CHECK (x > 0), ADD CHECK (id > 0)")
    outbox("ALTER TABLE outbox._progress ADD COLUMN x integer DEFAULT 5, ADD CHECK (x > 0)")
    outbox("CREATE UNIQUE INDEX ON outbox._message (segment, id, x)")
    outbox.still_works()
    outbox("ALTER TABLE outbox._message DROP COLUMN x")
    outbox.still_works()


def test_a_column_that_enqueue_cannot_fill_is_an_error_and_no_null(outbox):
    outbox("ALTER TABLE outbox._message ADD COLUMN x integer NOT NULL DEFAULT 5")
    with pytest.raises(psycopg.errors.NotNullViolation) as refused:
        outbox.enqueue()
    assert refused.value.diag.message_hint == "ALTER TABLE outbox._message ALTER x DROP NOT NULL"
    outbox(refused.value.diag.message_hint)
    outbox.still_works()


def replaced(change):
    """The open segment's table is another one."""
    return f"""
        ALTER TABLE outbox._message_2 RENAME TO saved;
        CREATE TABLE outbox._message_2 (LIKE outbox._message);
        CREATE INDEX ON outbox._message_2 (lane, xid, id);
        INSERT INTO outbox._message_2 SELECT * FROM outbox.saved;
        ALTER TABLE outbox._message_2 {change};
        """


# what is not here PostgreSQL refuses: views of the extension depend on the column
SPOILT = {
    "topic may be null": ("_message", "ALTER TABLE outbox._message ALTER topic DROP NOT NULL"),
    "a dropped column": ("_message_2", replaced("DROP COLUMN headers")),
    "a dropped column of the key": ("_message_2", replaced("DROP COLUMN id, ADD COLUMN id bigint")),
    "another type": ("_message_2", replaced("ALTER topic TYPE integer USING 0")),
    "another type of the index": ("_message_2", replaced("ALTER id TYPE text")),
    "too few columns": ("_identity", "ALTER TABLE outbox._identity DROP COLUMN place CASCADE"),
    "no progress": ("_progress", "ALTER TABLE outbox._progress DROP COLUMN completed CASCADE"),
}


@pytest.mark.parametrize("what", [pytest.param(its, marks=() if its == "another type" else pytest.mark.release) for its in SPOILT])
def test_a_spoilt_table_is_said_and_nothing_wrong_is_published(outbox, what):
    table, change = SPOILT[what]
    outbox("SELECT outbox.pause()")
    outbox.enqueue()
    before = outbox.sent[:-1]
    pid = outbox.cluster.postmaster_pid
    outbox(change)
    for worker in outbox.cluster.worker_pids(outbox.dbname):  # one that knows the table by its oid would go on with it
        outbox("SELECT pg_terminate_backend(%s)", [worker])
        outbox.cluster.wait_worker(outbox.dbname, other_than=[worker])
    outbox("SELECT outbox.resume()")
    wait_until(lambda: "is not as the extension made it" in outbox.reason(), 20, lambda: outbox.reason())
    assert f'table "outbox.{table}' in outbox.reason()
    published = [r.value.decode() for r in outbox.kafka.read_all(outbox.topic)]
    if table == "_progress":  # seen when the progress is to be written
        assert published in (before, outbox.sent)
    else:
        assert published == before
        with outbox.cluster.connect(outbox.dbname) as c, pytest.raises(Refused, match="is not as the extension made it") as refused:
            c.execute("SELECT outbox.enqueue(%s, 'x')", [outbox.topic])
        assert refused.value.diag.message_detail
        assert refused.value.diag.message_hint
    assert outbox.cluster.postmaster_pid == pid
    assert "was terminated by signal" not in outbox.cluster.log


# ---- dump and restore, subscriptions


@pytest.mark.release
def test_a_restored_log_is_guarded_too(outbox, shared_cluster, unique):
    script = shared_cluster.dump(dbname=outbox.dbname)
    copy = shared_cluster.createdb(f"{unique}_copy")
    try:
        shared_cluster.restore(script, copy)
        with shared_cluster.connect(copy, autocommit=True) as c:
            for table in ("_message_1", "_progress_1"):
                for statement in (f"TRUNCATE outbox.{table}", f"DELETE FROM outbox.{table}"):
                    with pytest.raises(Refused):
                        c.execute(statement)
            assert c.execute("SELECT outbox.adopt()").fetchone() == (0,)
            c.execute("SELECT outbox.roll()")
            assert c.execute("SELECT count(*) FROM outbox.messages WHERE state = 'published'").fetchone() == (len(outbox.sent),)
    finally:
        shared_cluster.dropdb(copy)


@pytest.mark.release
def test_a_subscriber_with_the_extension_publishes_its_own_messages_only(make_cluster, kafka, unique):
    here, there = make_cluster({"wal_level": "logical"}), make_cluster({"wal_level": "logical"})
    topics = [kafka.create_topic(f"{unique}-{n}", partitions=1) for n in ("here", "there")]
    publisher, subscriber = (Outbox(c, "postgres", kafka, t) for c, t in zip((here, there), topics, strict=True))
    for one in (publisher, subscriber):
        one("CREATE TABLE public.business (id integer PRIMARY KEY)")
    publisher("CREATE PUBLICATION everything FOR ALL TABLES")
    publisher("INSERT INTO public.business VALUES (1)")
    identity = subscriber("SELECT * FROM outbox._identity")
    subscriber(
        f"CREATE SUBSCRIPTION s CONNECTION 'host={here.host} port={here.port} user=postgres dbname=postgres'"
        " PUBLICATION everything"
    )

    def arrived(number):
        wait_until(lambda: subscriber("SELECT id FROM public.business WHERE id = %s", [number]), 60, "replication goes on")

    arrived(1)
    wait_until(lambda: subscriber("SELECT 1 FROM pg_subscription_rel WHERE srsubstate NOT IN ('r', 's')") == [], 60, "all tables are synchronised")
    for _ in range(3):
        publisher.enqueue()
    assert publisher("SELECT outbox.drain('2 min')") == [(True,)]
    publisher("SELECT outbox.set_topic(%s, attempts => 1, backoff => '10 ms', backoff_cap => '10 ms')", [f"{unique}-absent"])
    message = publisher("SELECT outbox.enqueue(%s, 'refused')", [f"{unique}-absent"])[0][0]
    assert publisher("SELECT outbox.drain('2 min')") == [(True,)]
    publisher("SELECT outbox.resend(%s)", [message])
    publisher("SELECT outbox.pause()")
    publisher("SELECT outbox.resume()")
    publisher("SET outbox.allow_data_loss = on")
    publisher("DELETE FROM outbox._segment_event WHERE event = 'quiet'")
    publisher("INSERT INTO public.business VALUES (2)")
    arrived(2)
    assert subscriber("SELECT * FROM outbox._identity") == identity
    assert subscriber("SELECT count(*) FROM outbox._message") == [(len(subscriber.sent),)]
    assert subscriber("SELECT count(*) FROM outbox._dead_letter") == [(0,)]
    subscriber.still_works()
    assert [r.value.decode() for r in kafka.read_all(topics[0])] == publisher.sent

    # A table that the subscriber has not got stops any subscription, so also the next segment, until it has one of that name.
    publisher("SELECT outbox.roll()")
    for _ in range(2):
        publisher("SELECT outbox.roll()")
    publisher.enqueue()
    publisher("INSERT INTO public.business VALUES (3)")
    while not subscriber("SELECT 1 FROM outbox.segments WHERE segment = %s", [publisher("SELECT max(segment) FROM outbox.segments")[0][0]]):
        subscriber("SELECT outbox.roll()")
    arrived(3)
    subscriber.still_works()
    assert publisher("SELECT outbox.drain('2 min')") == [(True,)]
    assert [r.value.decode() for r in kafka.read_all(topics[0])] == publisher.sent
