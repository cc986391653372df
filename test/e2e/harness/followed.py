"""A followed schema `public` and its copies, and what it takes to tell whether they are equal without asking outbox."""

import json
import pprint

import confluent_kafka
import psycopg

from .install import install_outbox
from .waiting import wait_until

QUICK = {"outbox.follow_delay": "300ms"}
T = "CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t SELECT n, n FROM generate_series(1, 20) n"


def like_t(*names):
    """The statements for tables with the columns and the rows of T."""
    return ";".join(T.replace(" t ", f" {name} ") for name in names)


class Side:
    """One database. It has no lasting session, so its server may be restarted."""

    VIEWS_OF_PROBLEMS = ("captures", "mirrors", "followed_schemas")

    def __init__(self, cluster, dbname):
        self.cluster, self.dbname = cluster, dbname

    def run(self, statements):
        with self.cluster.connect(self.dbname, autocommit=True) as session:
            session.execute(statements)

    run_as_superuser = run

    def connect(self, **options):
        return self.cluster.connect(self.dbname, **options)

    def notices(self, statements):
        """Runs them, and returns all that they say."""
        said = []
        with self.connect(autocommit=True) as session:
            session.add_notice_handler(lambda notice: said.append(f"{notice.message_primary}: {notice.message_detail}"))
            session.execute(statements)
        return "\n".join(said)

    def rows(self, query):
        return self.cluster.sql(query, dbname=self.dbname)

    def value(self, query):
        return self.cluster.value(query, dbname=self.dbname)

    @property
    def origin(self):
        return self.value("SELECT outbox.origin()")

    def content(self, table, without=()):
        """`table` can also be a query in parentheses."""
        # An error would end the shared session, and the next one would have to plan our views again.
        if not table.startswith("(") and not self.value(f"SELECT to_regclass('{table}')"):
            return None
        try:
            rows = self.rows(f"SELECT to_jsonb(r) - '{{{','.join(without)}}}'::text[] FROM {table} r")
        except psycopg.errors.UndefinedTable:
            return None
        return sorted(json.dumps(row, sort_keys=True) for (row,) in rows)

    def columns(self, table):
        return dict(
            self.rows(f"""SELECT attname, format_type(atttypid, atttypmod) FROM pg_attribute
                          WHERE attrelid = to_regclass('{table}') AND attnum > 0 AND NOT attisdropped""")
        )

    def mark(self):
        return self.value("SELECT outbox.mark('public')")

    def has_copied(self, original, timeout="2 min"):
        """`original` is a side or a token."""
        token = original if isinstance(original, str) else original.mark()
        with self.connect() as session:
            session.add_notice_handler(lambda notice: print(notice.message_primary))
            return session.execute("SELECT outbox.wait_copied(%s, %s)", [token, timeout]).fetchone()[0]

    def problems(self):
        views = " UNION ALL ".join(f"SELECT problem FROM outbox.{view}" for view in self.VIEWS_OF_PROBLEMS)
        return [problem for (problem,) in self.rows(views) if problem]

    def problem_of(self, table):
        """That of a table in a copy, or an empty text."""
        return self.value(f"SELECT problem FROM outbox.mirrors WHERE target = to_regclass('{table}')") or ""

    def left_out(self):
        return dict(self.rows("SELECT name, reason FROM outbox.left_out_tables"))

    def alerts(self):
        """Also those that are over."""
        return self.rows("SELECT code, subject, text FROM outbox.alerts")

    def withheld(self, words=""):
        return self.value(f"SELECT count(*) FROM outbox.parked_messages WHERE reason ~ '{words}'")

    def move_to(self, cluster):
        self.cluster = cluster

    def tasks(self):
        return self.rows("SELECT name, work, error FROM outbox._follow_task")

    def state(self):
        mirrors = self.rows("SELECT name, state, reason, lag, last_error FROM outbox.subscriptions")
        return {"problems": self.problems(), "tasks": self.tasks(), "left out": self.left_out(), "mirrors": mirrors}

    def wait(self, condition, timeout=60):
        """`condition` is a query or a function. A failure shows the state."""
        try:
            return wait_until(condition if callable(condition) else lambda: self.value(condition), timeout, interval=0.1)
        except AssertionError:
            pprint.pprint(self.state(), width=200)
            raise

    def wait_problem(self, words, of=None):
        """`of` is a table in a copy."""
        return self.wait(lambda: next((its for its in ([self.problem_of(of)] if of else self.problems()) if words in its), None))

    def wait_alert(self, code):
        return self.wait(lambda: next((text for its, _, text in self.alerts() if its == code), None))


class Followed:
    """`original` has run `before` and follows; `copy` is a following copy. Both are in `cluster`.

    With `in_copy`, the copy runs these statements instead of `mirror`, and so does not follow yet.
    """

    is_source = False

    def __init__(self, cluster, kafka, prefix, before="", arguments="", options=None, copy_cluster=None, in_copy=None):
        self.cluster, self.kafka, self.prefix, self.options = cluster, kafka, f"{prefix}.", options
        self.topic = f"{self.prefix}public._tables"
        self.follow = f"SELECT outbox.capture_schema('public', topic_prefix => '{self.prefix}', follow => true{arguments})"
        self.mirror = f"SELECT outbox.mirror_schema('public', topic_prefix => '{self.prefix}', follow => true)"
        self.original = self.make_original("original", f"{before}; {self.follow}")
        self.copy = self.database("copy", in_copy or self.mirror, copy_cluster)

    def database(self, name, statements, cluster=None):
        cluster = cluster or self.cluster
        side = Side(cluster, cluster.createdb_with_extension(name))
        install_outbox(cluster, self.kafka, name, options=self.options)
        side.run(statements)
        return side

    def make_original(self, name, statements):
        return self.database(name, statements)

    def configure(self, **settings):
        self.cluster.configure(**{f"outbox.{name}": value for name, value in settings.items()})
        self.cluster.reload()

    def is_at_rest(self, copy):
        """The copy has applied the newest descriptions, and no side has a problem or a task.

        The views take far longer to ask than the tasks, so these are also asked first. Only the last answer counts.
        """
        sides = self.original, copy
        if any(side.tasks() for side in sides):
            return False
        rests = "description -> 'sending' <> 'true' OR is_ended"
        sent = self.original.rows(f"SELECT topic, revision::text FROM outbox._originals WHERE {rests}")
        return (
            len(sent) == self.original.value("SELECT count(*) FROM outbox._originals")
            and set(sent) <= set(copy.rows("SELECT topic, description ->> 'revision' FROM outbox._wanted_tables"))
            and not copy.rows("SELECT 1 FROM outbox._copy_states WHERE refusal IS NULL AND is_outdated")
            and not any(side.tasks() or side.problems() for side in sides)
        )

    def wait_equal(self, *tables, copy=None, without=(), meanwhile=lambda: None):
        copy = copy or self.copy

        def odd():
            meanwhile()
            for table in tables:
                wanted, found = (side.content(table, without) for side in (self.original, copy))
                if wanted != found:
                    return table, wanted, found
            return None

        try:
            copy.wait(lambda: not odd() and self.is_at_rest(copy))
        except AssertionError:
            pprint.pprint([self.original.state(), str(odd())[:3000]], width=200)
            raise

    def deploy(self, statements, *tables, **how):
        self.original.run(statements)
        self.wait_equal(*tables, **how)

    def pass_a_turn(self):
        """Both followers have seen all that has happened so far, since they have brought a further table through."""
        name = f"marker_{self.original.value('SELECT txid_current()')}"
        self.original.run(f"CREATE TABLE {name} ({name} int PRIMARY KEY); INSERT INTO {name} VALUES (1)")
        self.copy.wait(f"""SELECT count(*) FROM outbox._copies WHERE description @> '{{"name": "{name}", "complete": true}}'""")

    def records(self, table):
        """Without marks, which come at times of their own."""
        return [record for record in self.kafka.read_all(f"{self.prefix}public.{table}") if not (record.key or b"").endswith(b":mark")]

    def produce(self, table, key, value, **headers):
        """As another producer. `origin` is the header outbox-origin."""
        producer = confluent_kafka.Producer({"bootstrap.servers": self.kafka.bootstrap, "partitioner": "murmur2_random"})
        headers = {name.replace("origin", "outbox-origin"): text for name, text in headers.items()}
        producer.produce(f"{self.prefix}public.{table}", value and json.dumps(value), key, headers=headers)
        assert producer.flush(60) == 0

    def live_keys(self, table):
        return {int(key) for key, value in {record.key: record.value for record in self.records(table)}.items() if value}

    def all_bytes(self):
        """The names of the topics, and all that is on them."""
        topics = [topic for topic in self.kafka.admin.list_topics().topics if topic.startswith(self.prefix)]
        records = [repr((record.topic, record.key, record.value, record.headers)) for record in self.kafka.read_all(*topics)]
        return "\n".join(sorted(topics + records))
