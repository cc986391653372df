"""The consumer `billing`, on which the workers of clients/ are tested: its database, its topics and its service.

workers/__init__.py describes the service. A test that needs a handler to be busy holds an advisory lock for which a trigger on `effects`
waits, so no result depends on how fast the machine is.
"""

import contextlib
import fcntl
import importlib
import json
import shutil
import signal
import socket
import subprocess
import tempfile
import uuid

import confluent_kafka
import pytest
from harness import cache, cpu_time, install_outbox, limit, wait_until
from harness.pgbouncer import PgBouncer
from harness.source import WITHOUT_LIBRARY, Source

from receive import workers

DEATH = "CASE WHEN state = 'dead' THEN ARRAY[attempts::text, error_code, last_error] END"
SUBSCRIPTIONS = ("deposits", "refunds", "closures", "surprises")  # No service has a handler for the last one.
SUBSCRIBE = "SELECT outbox.subscribe_inbox(%s, %s, attempts => %s, backoff => '10 ms', backoff_cap => '10 ms', timeout => %s)"
EMPTY_TOPIC = "billing_idle"  # for the subscriptions that get no record in a test
IN_WORK, IN_COMMIT = 1, 2  # The first key of an advisory lock. The second is the record's n.
TABLES = f"""
CREATE TABLE balances (account text PRIMARY KEY, balance bigint NOT NULL);
CREATE TABLE effects (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, subscription text, key text, n integer, attempt integer,
                      xid xid8 DEFAULT pg_current_xact_id());
CREATE ROLE billing LOGIN;
GRANT ALL ON balances, effects TO billing;

CREATE FUNCTION wait_for_test() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  PERFORM pg_advisory_xact_lock_shared(TG_ARGV[0]::integer, NEW.n);
  RETURN NULL;
END $$;
CREATE TRIGGER in_work AFTER INSERT ON effects FOR EACH ROW EXECUTE FUNCTION wait_for_test({IN_WORK});
CREATE CONSTRAINT TRIGGER in_commit AFTER INSERT ON effects INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait_for_test({IN_COMMIT});
"""


# ---- Which worker runs a test, on which kind of database, and in which run.

LOOPS = ("python", "python-async", "node", "go", "spring")
LOOP_OF_ORM = {  # Second drivers count as ORMs.
    **dict.fromkeys(["django", "sqlalchemy"], "python"),
    **dict.fromkeys(["sqlalchemy-async", "sqlalchemy-asyncpg"], "python-async"),
    **dict.fromkeys(["drizzle", "drizzle-on-client", "kysely", "prisma", "prisma8"], "node"),
    **dict.fromkeys(["database-sql", "gorm"], "go"),
    **dict.fromkeys(["spring-jdbc", "spring-without-autocommit"], "spring"),
}


def case(name, kind="extension", marks=None, table="SERVICES"):
    """Unless `marks` say otherwise, only plain Python runs in CI. The kind "source-pooled" has PgBouncer before the source."""
    marks = marks or ([] if name == "python" else pytest.mark.release)
    return pytest.param((table, name), kind, id=f"{name}-{kind}", marks=marks)


def with_cases(cases, database="make_billing"):
    return pytest.mark.parametrize(("program", database), cases, indirect=True)


def with_workers(*names, source=None, repeated_by=()):
    """These run on the extension. Python also runs on the kind `source`, which is for a test of SQL that differs in the script."""
    at_source = [case("python", source, pytest.mark.release)] if source else []
    repeats = [case(orm, marks=pytest.mark.soak("orm", of=LOOP_OF_ORM[orm])) for orm in repeated_by]
    return with_cases([*map(case, names), *at_source, *repeats])


def each_loop(source=None):
    """For a rule of the worker's loop, which an ORM only repeats."""
    return with_workers(*LOOPS, source=source, repeated_by=LOOP_OF_ORM)


def each_loop_and_orm(source=None):
    """For the transaction of a handler, which each ORM opens and ends in its own way."""
    return with_workers(*LOOPS, *LOOP_OF_ORM, source=source)


def main_story(source):
    """The same, with each loop on the source too."""
    return with_cases([*map(case, [*LOOPS, *LOOP_OF_ORM]), *(case(loop, source) for loop in LOOPS)])


def each_program_of(table, database="make_billing"):
    """For the EXAMPLES or UNIT_TESTS."""
    at_source = case("python", "source", pytest.mark.release, table)
    return with_cases([*(case(name, table=table) for name in builds(table)), at_source], database)


# ---- The fixtures.


def builds(table):
    modules = [importlib.import_module(f"{workers.__name__}.{language}") for language in workers.LANGUAGES]
    return {name: build for module in modules for name, build in getattr(module, table).items()}


@pytest.fixture(scope="session")
def built(tmp_path_factory, worker_id):
    """A folder that all processes of pytest share."""
    own = tmp_path_factory.getbasetemp()
    return own if worker_id == "master" else own.parent


@pytest.fixture
def program(request, built):
    """The command of a service, and the folder to run it in. Each is built once."""
    table, name = request.param
    home = built / f"worker-{table.lower()}-{name}"
    home.mkdir(exist_ok=True)
    folder = home / "service"
    with open(home / "command.json", "a+") as noted:
        fcntl.flock(noted, fcntl.LOCK_EX)
        noted.seek(0)
        if command := noted.read():
            return json.loads(command), folder
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
        try:
            with cpu_time.shared_work():
                command = [str(part) for part in builds(table)[name](folder)]
        except cache.Unavailable as reason:
            pytest.skip(str(reason))
        json.dump(command, noted)
    return command, folder


@pytest.fixture
def variant(request):
    """The name of the program."""
    return request.node.callspec.params["program"][1]


class SourceInPostgres(Source):
    """The script in the database `postgres`, where the tests also have the extension."""

    def __init__(self, cluster):
        self.cluster, self.dbname = cluster, "postgres"

    def install(self):
        self.cluster.sql("CREATE ROLE owner LOGIN; CREATE ROLE app LOGIN; CREATE ROLE relay LOGIN")
        self._install(self.dbname)


def with_tables(cluster, is_source):
    """Gives a new cluster outbox, and the role and the tables of `billing`. Where it can, it copies a cluster that has them."""

    def prepare(first):
        SourceInPostgres(first).install() if is_source else first.create_extension()
        first.psql(TABLES + "SELECT outbox.grant_subscriber('billing'), outbox.grant_producer('billing');")

    cluster.begin_with("billing-at-source" if is_source else "billing", prepare, preloaded="" if is_source else "outbox")
    if not cluster.value("SELECT to_regclass('effects')"):
        prepare(cluster)
    return cluster


@pytest.fixture(scope="session")
def shared_topics(kafka):
    """Other processes of pytest may have created them. In `receipts` the keys of the tests differ."""
    for topic in "receipts", EMPTY_TOPIC:
        with contextlib.suppress(confluent_kafka.KafkaException):
            kafka.create_topic(topic, partitions=1)


@pytest.fixture
def make_billing(request, make_cluster, kafka, unique, closing, shared_topics):
    """make_billing(…) sets up the database of the consumer `billing`. Nothing else here depends on the kind of database.

    A test can send records to `deposits`, and to the subscriptions that it names in `also`.
    """

    def make(timeout="1 hour", attempts=100, topic_config=None, also=()):
        kind = getattr(request, "param", "extension")
        is_source = kind.startswith("source")
        cluster = with_tables(make_cluster(WITHOUT_LIBRARY if is_source else None), is_source)
        topics = {name: kafka.create_topic(f"{unique}_{name}", 1, topic_config) for name in ("deposits", *also, "answers")}
        billing = Billing(cluster, kafka, unique, closing, topics)
        reader = make_cluster() if is_source else cluster
        install_outbox(reader, kafka)
        if is_source:
            SourceInPostgres(cluster).add_to(reader)
            reader.sql("SELECT outbox.allow_reading('postgres', '{*}')")
            billing.isolation_for_long_work = "read committed"  # Above it, complete raises 40001 after an extended lease.
        with cluster.connect(user="billing") as db:
            for name in SUBSCRIPTIONS:
                db.execute(SUBSCRIBE, [name, topics.get(name, EMPTY_TOPIC), attempts, timeout])
                db.execute("SELECT outbox.set_consumer(%s, 'billing')", [name])
                db.execute("SELECT outbox.set_subscription(%s, ack_topic => %s)", [name, topics["answers"]])
        billing.server = billing.pgbouncer() if kind.endswith("pooled") else cluster
        return billing

    return make


def url_of(server):
    return f"postgresql://127.0.0.1:{server.port}/postgres?user=billing&password=secret"


def trace_of(n):
    return f"00-{n:032x}-00f067aa0ba902b7-01"


class Billing:
    """The topics of the consumer, and the processes of its service.

    `cluster` has its tables and inboxes, and the service connects to `server`.
    """

    isolation_for_long_work = "repeatable read"

    def __init__(self, cluster, kafka, unique, closing, topics):
        self.cluster, self.kafka, self._unique, self._closing, self.topics = cluster, kafka, unique, closing, topics
        self._producer = confluent_kafka.Producer({"bootstrap.servers": kafka.bootstrap, "enable.idempotence": True})
        self._gathers = False
        self.sent = {}  # The subscription, key and message id of each n.

    def pgbouncer(self):
        return self._closing(PgBouncer(self.cluster, "transaction", pool_size=10, passwords={"billing": "secret"}))

    def produce(self, subscription, key, payload, headers=(), timestamp=0):
        self._producer.produce(self.topics[subscription], payload, key, headers=list(headers), timestamp=timestamp)
        assert self._gathers or self._producer.flush(limit(30)) == 0

    def send(self, key, subscription="deposits", headers=None, timestamp=0, **fields):
        """Sends a record to the test service, and returns its n."""
        n, key, message_id = len(self.sent) + 1, f"{self._unique}/{key}", str(uuid.uuid4())
        headers = [("traceparent", trace_of(n))] if headers is None else headers
        fields |= {"timestamp": timestamp} if 0 < timestamp < 10**13 else {}
        payload = json.dumps({"n": n, "sleep_ms": 0, "fail_until": 0} | fields, ensure_ascii="give_up" in fields)
        self.produce(subscription, key, payload, [("id", message_id), *headers], timestamp)
        self.sent[n] = subscription, key, message_id
        return n

    def send_many(self, all_arguments):
        self._gathers = True
        for arguments in all_arguments:
            self.send(**arguments)
        self._gathers = False
        assert self._producer.flush(limit(60)) == 0

    def start(self, program, through=None, concurrency=4, lease=3, longest_work=3600, log=None, **variables):
        command, folder = program
        settings = {"CONCURRENCY": concurrency, "LEASE_SECONDS": lease, "LONGEST_WORK_SECONDS": longest_work}
        environment = self.cluster.environment() | {name: str(value) for name, value in settings.items()}
        environment |= {"DATABASE_URL": url_of(through or self.server), "PGUSER": "billing"} | variables
        # Linux divides the CPU among sessions, and each process of a server has its own. In ours, a JVM can take minutes to start.
        options = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "start_new_session": True}
        self.process = process = subprocess.Popen(command, cwd=folder, env=environment, **options)
        stack = self._closing(contextlib.ExitStack())
        stack.callback(process.wait)
        stack.callback(process.kill)

    def run_to_refusal(self, program, **options):
        """Returns the output of a service that fails."""
        with tempfile.TemporaryFile("w+") as log:
            self.start(program, log=log, **options)
            assert self.process.wait(limit(60)) > 0
            log.seek(0)
            return log.read()

    def start_application(self, program, **options):
        """Returns a function that sends a command to the application, and returns whether its worker is healthy."""
        with socket.create_server(("127.0.0.1", 0)) as server:
            server.settimeout(limit(60))
            self.start(program, CONTROL_PORT=str(server.getsockname()[1]), **options)
            control = self._closing(server.accept()[0])
        control.settimeout(limit(60))

        def ask(command="health"):
            control.sendall(f"{command}\n".encode())
            return json.loads(control.makefile().readline())

        return ask

    def require_password(self):
        rules = self.cluster.data / "pg_hba.conf"
        rules.write_text("host all billing 127.0.0.1/32 scram-sha-256\n" + rules.read_text())
        self.cluster.sql("ALTER ROLE billing PASSWORD 'secret'")
        self.cluster.restart()

    def problems(self):
        """What raises an alert once it has lasted."""
        return self.cluster.sql("SELECT code, subject FROM outbox._inbox_problems")

    def wait_exit(self):
        assert self.process.wait(limit(30)) in (0, 128 + signal.SIGTERM)  # A JVM has the latter after an orderly shutdown.
        assert self.cluster.sql("SELECT payload FROM outbox.inbox WHERE state = 'leased'") == []

    def wait(self, query, params=None, timeout=60):
        """Returns the first true value of the query."""

        def ask():
            assert self.process.poll() is None, "the worker has ended by itself"
            return self.cluster.value(query, params)

        inbox = "SELECT subscription, payload, state, attempts, last_error FROM outbox.inbox LIMIT 20"
        return wait_until(ask, timeout, lambda: f"{query} {params}: {self.cluster.sql(inbox)}")

    def wait_record(self, n, expression, *params):
        return self.wait(f"SELECT {expression} FROM outbox.inbox WHERE payload::jsonb -> 'n' = '{n}'", params or None)

    def wait_stored(self, count):
        wait_until(lambda: self.cluster.value("SELECT count(*) FROM outbox.inbox") == count, 60)

    def wait_effects(self, count):
        self.wait("SELECT count(*) >= %s FROM effects", [count], timeout=120)

    def attempts(self):
        """The n of each effect, with the attempt that has made it."""
        return self.cluster.sql("SELECT n, attempt FROM effects ORDER BY n")

    def send_and_hold(self, key, moment=IN_WORK, **fields):
        """Returns the record's n when its handler is stuck, and a connection. The handler goes on when that is closed."""
        holder = self.cluster.connect(autocommit=True)
        holder.execute("SELECT pg_advisory_lock(%s, %s)", [moment, len(self.sent) + 1])
        n = self.send(key, **fields)
        self.wait("SELECT true FROM pg_locks WHERE locktype = 'advisory' AND objid = %s AND NOT granted", [n])
        return n, holder

    def receipts(self, count):
        """What the handlers have enqueued. A restart can publish a message again, with the same id."""

        def ours(records):
            return {record.id: record for record in records if record.key.decode().startswith(f"{self._unique}/")}.values()

        receipts = ours(self.kafka.consume("receipts", until=lambda records: len(ours(records)) >= count))
        assert len(receipts) == count
        return receipts

    def results(self, count, of_failures=True):
        """The results in the answers, by the id of the message that they answer."""

        def wanted(records):
            return {record.key: record for record in records if of_failures or not record.key.startswith(b"failed:")}.values()

        answers = wanted(self.kafka.consume(self.topics["answers"], until=lambda records: len(wanted(records)) >= count))
        return {answer.key.decode(): json.loads(answer.value) for answer in answers}


@pytest.fixture
def without_kafka(request, make_cluster):
    if getattr(request, "param", None) == "source":
        cluster = with_tables(make_cluster(WITHOUT_LIBRARY), is_source=True)
        SourceInPostgres(cluster).sql("SELECT outbox.allow_data_loss(true)")
    else:
        cluster = with_tables(make_cluster(WITHOUT_LIBRARY | {"outbox.allow_data_loss": "on"}), is_source=False)
    for name in ("deposits", "refunds"):
        cluster.sql("SELECT outbox.subscribe_inbox(%s, %s)", [name, name], user="billing")
        cluster.sql("SELECT outbox.set_consumer(%s, 'billing')", [name], user="billing")
    return cluster
