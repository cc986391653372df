"""A followed schema and its copy as version 0.5 stores them, and the proof that a later version goes on with them.

The databases have different versions meanwhile, so their state is read only from public views.
"""

import re

from harness import install_outbox
from harness.followed import Side
from harness.followed_at_source import SourceSide

TABLES = """
CREATE TABLE users (id integer PRIMARY KEY, ssn text, password text);
CREATE TABLE cards (id integer PRIMARY KEY, brand text);
CREATE TABLE orders (id integer PRIMARY KEY);
CREATE TABLE events (id integer PRIMARY KEY, at integer) PARTITION BY LIST (id);
CREATE TABLE old_events PARTITION OF events FOR VALUES IN (1, 2);
CREATE TABLE new_events PARTITION OF events DEFAULT;
CREATE TABLE excluded (id integer PRIMARY KEY, audit text);
CREATE TABLE uncaptured (id integer PRIMARY KEY, draft text);
INSERT INTO users VALUES (1, '078', 'WITHHELD');
INSERT INTO cards VALUES (1, 'Visa');
INSERT INTO orders SELECT generate_series(1, 40);
INSERT INTO events VALUES (1, 1001), (2, 1002), (3, 1003);
"""

FOLLOW = """SELECT outbox.capture_schema('public', '{{excluded, users.password}}', '{}', follow => true,
                                         exclude_future => '{{excluded_ahead}}')"""

# Each has columns of its own. A table that resembles an excluded one would be left out for that reason, too.
LEAVE_OUT = """
SELECT outbox.uncapture('uncaptured');
CREATE TABLE excluded_ahead (id integer PRIMARY KEY, salary text);
CREATE TABLE suspected (id integer PRIMARY KEY, password text);
CREATE TABLE secured (id integer PRIMARY KEY, diagnosis text);
ALTER TABLE secured ENABLE ROW LEVEL SECURITY;
"""

DEPLOY = """
CREATE TABLE added_{0} (id_{0} integer PRIMARY KEY);
INSERT INTO added_{0} VALUES (1);
ALTER TABLE users ADD added_{0} integer DEFAULT {0};
"""

LEFT_OUT = {
    "excluded": "is excluded",
    "excluded_ahead": "is excluded",
    "uncaptured": "uncapture()",
    "suspected": "may hold a secret",
    "secured": "row-level security",
}
ARCHIVED = [(1, 1001), (2, 1002)]
UNFINISHED = "SELECT topic FROM outbox.{} WHERE topic ~ '[.]public[.]' AND (work IS NOT NULL OR problem IS NOT NULL)"
LEFT_OUT_NAMES = "SELECT DISTINCT name FROM outbox.left_out_tables WHERE schema = 'public'"


class StoredBy05:
    """`cluster` gets the databases "original" and "copy". With a `source`, that is the original, and `cluster` gets its "relay".

    The first backfill of `orders` stands still before each of the `held_rows`. A prepared transaction locks that row, so it
    outlasts a restart. The copy has the rows of a partition of `events` that the original has dropped.
    """

    def __init__(self, cluster, kafka, name, source=None, held_rows=(10, 20, 30)):
        self.cluster, self.kafka, self.prefix = cluster, kafka, f"{name}."
        self.held_rows, self.deploys = [*held_rows], 0
        self.original = self._add_source(source) if source else self._add_database("original")
        self.original.run(TABLES)
        for row in held_rows:
            self.original.run(f"BEGIN; SELECT FROM orders WHERE id = {row} FOR UPDATE; PREPARE TRANSACTION '{self.prefix}{row}'")
        self.original.run(FOLLOW.format(self.prefix))
        self.copy = self.add_copy("copy")
        self.wait_equal("users", "cards", "events", "uncaptured")
        self.original.run("DROP TABLE old_events; SELECT outbox.accept_differences('events')")
        self.original.run(LEAVE_OUT)
        self._write_to_left_out_tables()
        self._wait_for_backfill()
        self.is_all_there()
        reasons = self.original.left_out()
        assert all(words in reasons[table] for table, words in LEFT_OUT.items()), reasons

    def _add_database(self, name):
        install_outbox(self.cluster, self.kafka, self.cluster.createdb_with_extension(name))
        return Side(self.cluster, name)

    def _add_source(self, source):
        relay = self._add_database("relay")
        source.sql("GRANT CREATE ON SCHEMA public TO app", user="postgres")
        return SourceSide(source.add_to(self.cluster, "relay"), relay)

    def add_copy(self, name, exclude="{}"):
        copy = self._add_database(name)
        copy.run(f"SELECT outbox.mirror_schema('public', '{exclude}', '{self.prefix}', follow => true)")
        return copy

    def _write_to_left_out_tables(self):
        self.original.run(";".join(f"INSERT INTO {table} VALUES ({self.deploys}, 'WITHHELD')" for table in LEFT_OUT))

    def _wait_for_backfill(self):
        if not self.held_rows:
            self.wait_equal("orders")
            return
        sent = self.held_rows[0] - 1
        self.copy.wait(lambda: len(self.copy.content("orders") or []) == sent)
        progress = "SELECT backfill_rows, backfill_finished_at FROM outbox.captures WHERE source = 'orders'::regclass"
        assert self.original.rows(progress) == [(sent, None)]

    def wait_equal(self, *tables):
        self.copy.wait(lambda: all(self.copy.content(table) == self.original.content(table, ["password"]) for table in tables))

    def _wait_at_rest(self):
        held = {f"{self.prefix}public.orders"} if self.held_rows else set()
        self.original.wait(lambda: {topic for (topic,) in self.original.rows(UNFINISHED.format("captures"))} <= held)
        self.copy.wait(lambda: {topic for (topic,) in self.copy.rows(UNFINISHED.format("mirrors"))} <= held)

    def is_all_there(self):
        """No side has work or a problem, but for a held backfill. What was archived is in the copy, and no secret is in Kafka."""
        self._wait_at_rest()
        assert self.copy.rows("SELECT id, at FROM events WHERE id < 3 ORDER BY id") == ARCHIVED
        topics = [topic for topic in self.kafka.admin.list_topics().topics if topic.startswith(self.prefix)]
        assert {topic.rpartition(".")[2] for topic in topics} & LEFT_OUT.keys() <= {"uncaptured"}
        assert [record for record in self.kafka.read_all(*topics) if b"WITHHELD" in (record.value or b"")] == []
        self.original.wait(lambda: {name for (name,) in self.original.rows(LEFT_OUT_NAMES)} == LEFT_OUT.keys())

    def deploy(self):
        self.deploys += 1
        self._write_to_left_out_tables()
        self.original.run(DEPLOY.format(self.deploys))
        self.wait_equal(f"added_{self.deploys}", "users")

    def goes_on(self):
        """The backfill comes to the next held row or to its end, and a deploy is followed."""
        if self.held_rows:
            self.original.run(f"ROLLBACK PREPARED '{self.prefix}{self.held_rows.pop(0)}'")
            # The pause between two attempts has grown with the time for which the row was held.
            self.original.rows("UPDATE outbox._follow_task SET not_before = now() WHERE failure = 'locked'")
        self.deploy()
        self._wait_for_backfill()
        self.is_all_there()

    def last_steps(self):
        """What can be tried only once, after the last update."""

    def move_by_dump(self, cluster, *further_copies, managed=None):
        """Restores the databases into another cluster, and a source into `managed`. No row is held there."""
        sides = (self.original.relay if managed else self.original, self.copy, *further_copies)
        dumps = {side: self.cluster.dump(dbname=side.dbname) for side in sides}
        self.cluster.stop()
        was_held = bool(self.held_rows)
        self.cluster, self.held_rows = cluster, []
        for side, dump in dumps.items():
            cluster.restore(dump, cluster.createdb(side.dbname))
            side.move_to(cluster)
            side.run("SELECT outbox.adopt()")
        if managed:
            managed.psql("CREATE ROLE owner LOGIN; CREATE ROLE app LOGIN; CREATE ROLE relay LOGIN")
            managed.restore(self.original.cluster.dump("--create", dbname=self.original.dbname), "postgres")
            self.original.move_to(managed)
        self._wait_compared()
        if managed and was_held:
            self._repair_as_advised()

    def _repair_as_advised(self):
        """A table whose backfill was unfinished differs from its topic, and after a restore that is left to a person."""
        problem = self.original.wait_problem("may differ from table public.orders")
        for statement in re.findall(r"(?:SELECT|CALL) .*?;", problem):
            self.original.run(statement)

    def _wait_compared(self):
        """A table that is migrated before this comparison differs from its topic, and that is left to a person."""
        self.original.wait("SELECT every(verified_at > pg_postmaster_start_time() IS TRUE) FROM outbox.captures")
