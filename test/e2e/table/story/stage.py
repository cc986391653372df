"""The databases and the topics of a story. Private tables of outbox are read here only to tell when there is nothing to wait for."""

import dataclasses
import re
import time

import confluent_kafka
import psycopg
from harness import Cluster, wait_until
from harness.source import WITHOUT_LIBRARY

from .invariants import PROMISE
from .model import marks_in


class Database:
    """Keeps its sessions, since planning outbox's views costs far more than reading them. It prints what a story runs."""

    def __init__(self, title, side, user="postgres"):
        self.title, self.side, self.user = title, side, user
        self.sessions, self.prepared, self.warnings = {}, [], []
        self.next_plan_at = 0

    def session(self, user="postgres"):
        if user not in self.sessions:
            self.sessions[user] = self.side.cluster.connect(self.side.dbname, user, autocommit=True, prepare_threshold=None)
            self.sessions[user].execute("SET jit = off; SET statement_timeout = '2min'; SET client_min_messages = warning")
            self.sessions[user].add_notice_handler(lambda notice: self.warnings.append(notice.message_primary))
        return self.sessions[user]

    def disconnect(self):
        self.prepared = []
        while self.sessions:
            self.sessions.popitem()[1].close()

    def run(self, statements, user=None):
        """Returns the warnings."""
        print(f"/* {self.title} */ {statements.rstrip(';')};")
        self.warnings = []
        self.session(user or self.user).execute(statements)
        return self.warnings

    def rows(self, query):
        return self.session().execute(query).fetchall()

    def ask(self, query):
        """For a query that is repeated. psycopg would discard its own prepared statements at each ROLLBACK."""
        if query not in self.prepared:
            self.session().execute(f"PREPARE query_{len(self.prepared)} AS {query}")
            self.prepared.append(query)
        return self.rows(f"EXECUTE query_{self.prepared.index(query)}")

    def content(self, table):
        return [row for (row,) in self.rows(f"SELECT to_jsonb(its) FROM {table} AS its")]

    def tables(self):
        """All rows of all tables, read again if the follower renames or creates one meanwhile."""
        listing = "SELECT relname, oid FROM pg_class WHERE relnamespace = 'public'::regnamespace AND relkind = 'r' ORDER BY 1"
        while True:
            listed = self.ask(listing)
            try:
                tables = {name: self.content(name) for name, _ in listed}
            except psycopg.errors.UndefinedTable:
                continue
            if listed == self.ask(listing):
                return tables

    def is_idle(self):
        """The follower has only tasks that have failed, and would neither plan others nor leave a further table out."""
        busy = """SELECT FROM outbox._follow_task
                  WHERE (not_before > now() AND (failure = 'error' OR failure = 'waits' AND attempts > 4)) IS NOT TRUE
                  UNION ALL
                  SELECT FROM outbox._followed WHERE fault IS NULL AND (holder IS NULL OR is_read IS NOT TRUE)"""
        if time.monotonic() < self.next_plan_at or self.ask(busy):
            return False
        began = time.monotonic()
        if self.plans_nothing_new(busy):
            return True
        # A plan that finds work locks rows which the follower needs, and the follower gives way. So it gets most of the time.
        self.next_plan_at = began + 5 * min(time.monotonic() - began, 2)
        return False

    def plans_nothing_new(self, busy):
        left_out = "SELECT name FROM outbox.left_out_tables ORDER BY name"  # Of two alike tables, each can become the reason of the other.
        before = self.ask(left_out)
        try:
            self.session().execute("BEGIN; SET LOCAL lock_timeout = '10ms'; SELECT outbox._plan_tasks()")
            return not self.ask(busy) and self.ask(left_out) == before
        except (psycopg.errors.LockNotAvailable, psycopg.errors.UniqueViolation):
            return False
        finally:
            self.session().execute("ROLLBACK")

    def retry_tasks(self):
        """Skips the pause after a failure. Returns whether there was one."""
        return bool(self.rows("UPDATE outbox._follow_task SET not_before = now() WHERE failure IS NOT NULL RETURNING 1"))


@dataclasses.dataclass(frozen=True)
class Problem:
    database: Database
    table: str | None
    text: str

    def __repr__(self):
        return f"{self.database.title}: {self.text}"


class Stage:
    def __init__(self, pair):
        self.pair = pair
        self.original = Database("original", pair.original, "app" if pair.is_source else "postgres")
        self.publisher = Database("relay", pair.relay) if pair.is_source else self.original
        self.copy = Database("copy", pair.copy)
        settings = {"group.id": "story", "enable.auto.commit": False, "fetch.wait.max.ms": 20, "enable.partition.eof": True}
        self.consumer = confluent_kafka.Consumer({"bootstrap.servers": pair.kafka.bootstrap, "log_level": 0, **settings})
        self.read_to, self.marks_read = {}, set()
        self.fresh_clusters = []

    def close(self):
        self.consumer.close()
        for cluster in self.fresh_clusters:
            cluster.close()

    def make_fresh_cluster(self):
        """As a provider makes one for a source. It has the roles, and an empty database."""
        cluster = Cluster(WITHOUT_LIBRARY, new_identity=True)
        self.fresh_clusters.append(cluster)
        cluster.psql("CREATE ROLE relay LOGIN; CREATE ROLE app LOGIN; CREATE ROLE owner LOGIN; CREATE DATABASE original OWNER owner")
        return cluster

    def end_offsets(self):
        def ask():
            topics = [its for its in self.consumer.list_topics().topics.values() if its.topic.startswith(self.pair.prefix)]
            ends = [confluent_kafka.TopicPartition(its.topic, number, -1) for its in topics for number in its.partitions]
            try:
                return [{(end.topic, end.partition): end.offset for end in ends and self.consumer.offsets_for_times(ends, 5)}]
            except confluent_kafka.KafkaException:
                return None  # A new topic has no leader yet.

        return wait_until(ask)[0]

    def marks_in_kafka(self):
        """Also those that Kafka has had earlier."""
        unread = {place for place, end in self.end_offsets().items() if end > self.read_to.get(place, 0)}
        self.consumer.assign([confluent_kafka.TopicPartition(*place, self.read_to.get(place, 0)) for place in unread])
        while unread:
            record = self.consumer.poll()
            place = (record.topic(), record.partition())
            if record.error():
                unread.discard(place)
            else:
                self.marks_read |= marks_in(b" ".join([record.key() or b"", record.value() or b""]).decode("latin1"))
                self.read_to[place] = record.offset() + 1
        self.consumer.unassign()
        return self.marks_read

    def has_published(self):
        if self.pair.is_source:
            return self.original.ask("SELECT waiting = 0 FROM outbox.backlog")[0][0]
        return self.original.ask("SELECT outbox.drain('1 s') AND NOT EXISTS (TABLE outbox.parked_messages)")[0][0]

    def has_consumed(self):
        reading = self.copy.ask("""
            SELECT topic, jsonb_object_agg(coalesce(partition, -1), coalesce(next, 0))
            FROM outbox._subscription AS its LEFT JOIN outbox._position ON subscription = name
            WHERE NOT stopped AND NOT paused
              AND name NOT IN (SELECT name FROM outbox.subscriptions WHERE code = 'error' AND reason !~ '^it waits')
              AND (code = 'awaits_description' AND name IN (
                     SELECT mirror.name FROM outbox._mirror AS mirror JOIN outbox._follow_task ON relation = target
                     WHERE work = 'alter' AND failure <> 'locked')) IS NOT TRUE
            GROUP BY name, topic""")
        ends = self.end_offsets().items()
        behind = {topic for topic, read in reading for (its, number), end in ends if its == topic and read.get(str(number), 0) < end}
        return not behind or behind <= self.awaiting_a_person()

    def awaiting_a_person(self):
        """The topics whose mirror waits for a description that the original sends only when its problem is solved."""
        waiting = set(self.copy.ask("SELECT topic FROM outbox._subscription WHERE code = 'awaits_description'"))
        troubled = "SELECT topic FROM outbox.captures WHERE problem ~ 'Run these'"
        return {topic for (topic,) in waiting and waiting & set(self.original.ask(troubled))}

    def is_at_rest(self):
        """Work flows in this order. The last task of the copy may have started a mirror."""
        stations = (self.original.is_idle, self.has_published, self.has_consumed, self.copy.is_idle, self.has_consumed)
        before = self.end_offsets()
        for station in stations:
            wait_until(station, 60, lambda station=station: f"no rest in {station.__name__}: {self.state()}", interval=0.1)
        return self.copy.is_idle() and self.original.is_idle() and self.has_published() and before == self.end_offsets()

    def rest(self):
        """Stands for the time between two deploys, in which a relay looks at each table and failed tasks are tried again."""
        if self.pair.is_source:
            wait_until(self.original.is_idle, 60, self.state, interval=0.1)
            self.original.ask("SELECT outbox._look_at(source, waits => false) FROM outbox._captures")
        wait_until(self.is_at_rest, 60, self.state)
        if self.original.retry_tasks() | self.copy.retry_tasks():
            wait_until(self.is_at_rest, 60, self.state)

    def wait_copied(self, may_need_person):
        """False if a problem has come up for which it might wait for ever."""
        try:
            return self._wait_for_mark(may_need_person)
        except psycopg.errors.ObjectNotInPrerequisiteState as error:
            # The history of a restored source changes once more when its relay notices the lost transactions.
            if not self.pair.is_source or "Call outbox.mark() again" not in str(error):
                raise
            return self._wait_for_mark(may_need_person)

    def _wait_for_mark(self, may_need_person):
        ((token,),) = self.original.rows("SELECT outbox.mark('public')")
        wait = f"SELECT outbox.wait_copied('{token}', '2 s')"
        has_copied = False

        def is_decided():
            nonlocal has_copied
            ((has_copied,),) = self.copy.rows(wait)
            return has_copied or (may_need_person and any(PROMISE not in problem.text for problem in self.problems()))

        wait_until(is_decided, 90, lambda: self.copy.side.notices(wait) + self.state())
        return has_copied

    def wait_seen(self, database, words):
        wait_until(lambda: words in str(database.ask("SELECT problem FROM outbox.followed_schemas")), 60, self.state, interval=0.1)

    def problems(self):
        """What a person sees in the public views."""
        of_schema = "SELECT NULL, problem FROM outbox.followed_schemas"
        queries = [
            (self.original, "SELECT source::text, problem FROM outbox.captures ORDER BY 1"),
            (self.copy, "SELECT target::text, problem FROM outbox.mirrors WHERE target IS NOT NULL ORDER BY 1"),
            (self.copy, "SELECT substr(name, length('public.') + 1), reason FROM outbox.subscriptions WHERE code = 'error'"),
            (self.original, of_schema),
            (self.copy, of_schema),
        ]
        found = [(database, table, text) for database, query in queries for table, text in database.ask(query) if text]
        return [Problem(database, table or _table_in(text), text) for database, table, text in found]

    def state(self):
        return f"\noriginal: {self.pair.original.state()}\ncopy: {self.pair.copy.state()}"


def _table_in(text):
    named = re.search(r"table public\.(\w+)", text)
    return named and named[1]
