"""Databases that the tests of a module use in turn, since a new database and a new session cost more than most tests do."""

import contextlib
import functools
import itertools

import pytest
from harness.captured import Captured
from harness.captured_at_source import CapturedAtSource
from harness.source import TableSource

warm_on_both_kinds = pytest.mark.parametrize("warm", ["extension", "source"], indirect=True)
schema_on_both_kinds = pytest.mark.parametrize("schema", ["extension", "source"], indirect=True)
_numbers = itertools.count(1)


@contextlib.contextmanager
def listening(session, text_of=lambda notice: notice.message_primary):
    """Gives a list of the session's notices, and leaves no handler behind."""
    said = []

    def note(notice):
        said.append(text_of(notice))

    session.add_notice_handler(note)
    try:
        yield said
    finally:
        session.remove_notice_handler(note)


class Database:
    """A session in a database with the extension, or in a source."""

    def __init__(self, session):
        self.session, self.run = session, session.execute
        self.last_id = 100

    @classmethod
    def connect(cls, cluster, dbname, user="postgres"):
        return cls(cluster.connect(dbname, user, autocommit=True, prepare_threshold=None))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.session.close()

    def sent(self, table):
        """Inserts a row, and returns its payload without the id."""
        self.last_id += 1
        self.run(f"INSERT INTO {table} (id) VALUES ({self.last_id})")
        start = f'{{"id":{self.last_id}'
        query = "SELECT payload FROM outbox.messages WHERE starts_with(payload, %s)"
        return self.run(query, [start]).fetchone()[0].removeprefix(start)

    def problem(self, table):
        return self.run("SELECT problem FROM outbox.captures WHERE source = %s::regclass", [table]).fetchone()[0]


class Schema(Database):
    """A session whose search_path is the schema `name`. `other` is a second one."""

    def __init__(self, cluster, dbname, user):
        self.other, session = (cluster.connect(dbname, user, autocommit=True, prepare_threshold=None) for _ in range(2))
        super().__init__(session)
        self.name = None

    def __exit__(self, *_):
        self.other.close()
        super().__exit__()

    def begin(self, name):
        self.name = name
        self.run(f"CREATE SCHEMA {name}")
        for session in (self.session, self.other):
            session.execute(f"SET search_path = {name}")

    def messages(self):
        """The sorted payloads of the schema's table `t`."""
        return sorted(payload for (payload,) in self.run(f"SELECT payload FROM outbox.messages WHERE topic = '{self.name}.t'"))


class Databases(contextlib.ExitStack):
    """Makes each of them when a test first asks for it."""

    def __init__(self, with_extension, of_sources):
        super().__init__()
        self.cluster, self.of_sources = with_extension, of_sources
        self.schema = functools.cache(self._schema)
        self._tables = {}

    def _with_extension(self):
        dbname = self.cluster.createdb_with_extension(f"in_turn_{next(_numbers)}")
        self.callback(self.cluster.dropdb, dbname)
        return dbname

    def _source(self):
        source = TableSource(self.of_sources, f"in_turn_{next(_numbers)}")
        self.callback(self.of_sources.dropdb, source.dbname)
        return source

    def _schema(self, kind):
        if kind == "source":
            return self.enter_context(Schema(self.of_sources, self._source().dbname, "owner"))
        return self.enter_context(Schema(self.cluster, self._with_extension(), "postgres"))

    def table(self, kind, kafka, topic, *definition):
        """A Captured, or one of its subclasses, whose database has no other table.

        The test must not change what the next one would see: settings, rules for other topics, or exclusions, which go by a table's name.
        """
        if table := self._tables.pop(kind, None):  # If it cannot be cleared, the next test gets a new database.
            table.clear()
            table.begin(topic, *definition)
        elif kind is CapturedAtSource:
            table = self.enter_context(kind(self._source(), self.cluster, self._with_extension(), kafka, topic, *definition))
        else:
            table = self.enter_context(kind(self.cluster, self._with_extension(), kafka, topic, *definition))
        self._tables[kind] = table
        return table


@pytest.fixture(scope="module")
def databases(shared_cluster, cluster_of_sources):
    with Databases(shared_cluster, cluster_of_sources) as made:
        yield made


@pytest.fixture
def schema(request, databases, unique):
    """A schema of the test's own, in the kind of database that is the parameter. At a source, the sessions are the owner's."""
    schema = databases.schema(request.param)
    schema.begin(unique)
    yield schema
    for session in (schema.session, schema.other):
        session.rollback()


@pytest.fixture
def captured_in_turn(databases, kafka, unique):
    """captured_in_turn(definition, arguments) captures the table `t` to a new topic. See Databases.table()."""
    return lambda *definition, kind=Captured: databases.table(kind, kafka, kafka.create_topic(unique), *definition)
