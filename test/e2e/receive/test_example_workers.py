"""All workers in examples/workers behave alike, with the extension and in a managed database.

workers/__init__.py describes the test service that runs on each worker. A test that needs a handler to be busy holds an advisory lock
for which a trigger on `effects` waits, so no result depends on how fast the machine is.
"""

import contextlib
import importlib
import json
import pkgutil
import signal
import subprocess
import uuid

import confluent_kafka
import pytest
from harness import cache, install_outbox, limit, measured, seeded, size, wait_until
from harness.pgbouncer import PgBouncer
from harness.source import WITHOUT_LIBRARY, Source

from receive import workers
from receive.workers import python

SUBSCRIPTIONS = ("deposits", "refunds", "closures", "surprises")  # No service has a handler for the last one.
IN_WORK, IN_COMMIT = 1, 2  # The first key of an advisory lock. The second is the record's n.
TABLES = f"""
CREATE TABLE balances (account text PRIMARY KEY, balance bigint NOT NULL);
CREATE TABLE effects (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, subscription text, key text, n integer, attempt integer);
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

pytestmark = pytest.mark.long


def programs(kind):
    """The VARIANTS, EXAMPLES or UNIT_TESTS of all languages, as parameters. Only plain Python runs in CI."""
    modules = [importlib.import_module(f"{workers.__name__}.{module.name}") for module in pkgutil.iter_modules(workers.__path__)]
    builds = {name: build for module in modules for name, build in getattr(module, kind, {}).items()}
    return [pytest.param(build, id=name, marks=[] if name == "python" else [pytest.mark.soak]) for name, build in builds.items()]


each_worker = pytest.mark.parametrize("program", programs("VARIANTS"), indirect=True)


def on_both_kinds(source_marks=pytest.mark.soak):
    return pytest.mark.parametrize("make_billing", ["extension", pytest.param("source", marks=source_marks)], indirect=True)


class SourceInPostgres(Source):
    """The script in the database `postgres`, where the tests also have the extension."""

    def __init__(self, cluster):
        self.cluster, self.dbname = cluster, "postgres"
        cluster.sql("CREATE ROLE owner LOGIN; CREATE ROLE app LOGIN; CREATE ROLE relay LOGIN")
        self._install(self.dbname)


@pytest.fixture(scope="session")
def built():
    return {}


@pytest.fixture
def program(request, built, tmp_path_factory):
    """The command of a service, and the folder to run it in. Each is built once."""
    if request.param not in built:
        folder = tmp_path_factory.mktemp("worker", numbered=True) / "service"
        folder.mkdir()
        try:
            built[request.param] = request.param(folder), folder
        except cache.Unavailable as reason:
            pytest.skip(str(reason))
    return built[request.param]


@pytest.fixture
def make_billing(request, cluster, make_cluster, kafka, unique, closing):
    """make_billing(…) sets up the database of the consumer `billing`. Nothing else here depends on the kind of database."""

    def make(timeout="1 hour", attempts=100, topic_config=None):
        install_outbox(cluster, kafka)
        if getattr(request, "param", None) == "source":
            source = SourceInPostgres(make_cluster(WITHOUT_LIBRARY)).add_to(cluster)
            cluster.sql("SELECT outbox.allow_reading(%s, '{*}')", [source.dbname])
            billing = Billing(source.cluster, kafka, unique, closing, topic_config)
            billing.isolation_for_long_work = "read committed"  # Above it, complete raises 40001 after an extended lease.
        else:
            billing = Billing(cluster, kafka, unique, closing, topic_config)
        billing.cluster.psql(TABLES + "SELECT outbox.grant_subscriber('billing'), outbox.grant_producer('billing');")
        subscribe = "SELECT outbox.subscribe_inbox(%s, %s, attempts => %s, backoff => '10 ms', backoff_cap => '10 ms', timeout => %s)"
        with billing.cluster.connect(user="billing") as db:
            for name in SUBSCRIPTIONS:
                db.execute(subscribe, [name, billing.topics[name], attempts, timeout])
                db.execute("SELECT outbox.set_consumer(%s, 'billing')", [name])
                db.execute("SELECT outbox.set_subscription(%s, ack_topic => %s)", [name, billing.topics["answers"]])
        return billing

    return make


def url_of(server):
    return f"postgresql://127.0.0.1:{server.port}/postgres?user=billing&password=secret"


def trace_of(n):
    return f"00-{n:032x}-00f067aa0ba902b7-01"


class Billing:
    """The topics of the consumer, and the processes of its service. `cluster` has its tables and inboxes."""

    isolation_for_long_work = "repeatable read"

    def __init__(self, cluster, kafka, unique, closing, topic_config=None):
        self.cluster, self.kafka, self._unique, self._closing = cluster, kafka, unique, closing
        self.topics = {name: kafka.create_topic(f"{unique}_{name}", 1, topic_config) for name in (*SUBSCRIPTIONS, "answers")}
        with contextlib.suppress(confluent_kafka.KafkaException):  # All tests share this topic. Their keys differ.
            kafka.create_topic("receipts", partitions=1)
        self._producer = confluent_kafka.Producer({"bootstrap.servers": kafka.bootstrap, "enable.idempotence": True})
        self.sent = {}  # The subscription, key and message id of each n.

    def produce(self, subscription, key, payload, headers=(), timestamp=0):
        self._producer.produce(self.topics[subscription], payload, key, headers=list(headers), timestamp=timestamp)
        assert self._producer.flush(limit(30)) == 0

    def send(self, key, subscription="deposits", headers=None, timestamp=0, **fields):
        """Sends a record to the test service, and returns its n."""
        n, key, message_id = len(self.sent) + 1, f"{self._unique}/{key}", str(uuid.uuid4())
        headers = [("traceparent", trace_of(n))] if headers is None else headers
        payload = json.dumps({"n": n, "sleep_ms": 0, "fail_until": 0} | fields)
        self.produce(subscription, key, payload, [("id", message_id), *headers], timestamp)
        self.sent[n] = subscription, key, message_id
        return n

    def start(self, program, through=None, concurrency=4, lease=3, longest_work=3600):
        command, folder = program
        settings = {"CONCURRENCY": concurrency, "LEASE_SECONDS": lease, "LONGEST_WORK_SECONDS": longest_work}
        environment = self.cluster.environment() | {name: str(value) for name, value in settings.items()}
        environment |= {"DATABASE_URL": url_of(through or self.cluster), "PGUSER": "billing"}
        self.process = process = subprocess.Popen(command, cwd=folder, env=environment, stdin=subprocess.DEVNULL)
        stack = self._closing(contextlib.ExitStack())
        stack.callback(process.wait)
        stack.callback(process.kill)

    def wait_exit(self):
        assert self.process.wait(limit(30)) in (0, 128 + signal.SIGTERM)  # A JVM has the latter after an orderly shutdown.
        assert self.cluster.sql("SELECT payload FROM outbox.inbox WHERE state = 'leased'") == []

    def wait(self, query, params=None):
        """Returns the first true value of the query."""

        def ask():
            assert self.process.poll() is None, "the worker has ended by itself"
            return self.cluster.value(query, params)

        inbox = "SELECT subscription, payload, state, attempts, last_error FROM outbox.inbox LIMIT 20"
        return wait_until(ask, 60, lambda: f"{query} {params}: {self.cluster.sql(inbox)}")

    def wait_record(self, n, expression, *params):
        return self.wait(f"SELECT {expression} FROM outbox.inbox WHERE payload::jsonb -> 'n' = '{n}'", params or None)

    def wait_effects(self, count):
        self.wait("SELECT count(*) >= %s FROM effects", [count])

    def attempts(self):
        """The n of each effect, with the attempt that has made it."""
        return self.cluster.sql("SELECT n, attempt FROM effects ORDER BY n")

    def send_and_hold(self, key, moment=IN_WORK):
        """Returns the record's n when its handler is stuck, and a connection. The handler goes on when that is closed."""
        holder = self.cluster.connect(autocommit=True)
        holder.execute("SELECT pg_advisory_lock(%s, %s)", [moment, len(self.sent) + 1])
        n = self.send(key)
        self.wait("SELECT true FROM pg_locks WHERE locktype = 'advisory' AND objid = %s AND NOT granted", [n])
        return n, holder

    def receipts(self, count):
        """What the handlers have enqueued, by n. A restart can publish a message again, with the same id."""

        def ours(records):
            return {record.id: record for record in records if record.key.decode().startswith(f"{self._unique}/")}.values()

        receipts = ours(self.kafka.consume("receipts", until=lambda records: len(ours(records)) >= count))
        assert len(receipts) == count
        return {json.loads(receipt.value)["n"]: receipt for receipt in receipts}

    def results(self, count):
        """The results in the answers, by the id of the message that they answer."""
        answers = self.kafka.consume(self.topics["answers"], until=lambda records: len({record.key for record in records}) >= count)
        return {answer.key.decode(): json.loads(answer.value) for answer in answers}


@each_worker
@on_both_kinds(source_marks=())
def test_each_record_acts_once_and_in_order_whatever_happens_to_the_worker(program, make_billing, closing):
    billing, random = make_billing(timeout="3 s"), seeded("workers")
    pgbouncer = closing(PgBouncer(billing.cluster, "transaction", pool_size=10, passwords={"billing": "secret"}))

    def send_deposits():
        for number in range(size(60, 400)):
            billing.send(random.randrange(10), sleep_ms=random.randrange(20), fail_until=int(number % 20 == 7))

    send_deposits()
    billing.start(program, through=pgbouncer)
    billing.wait_effects(20)
    billing.process.terminate()
    billing.wait_exit()

    billing.start(program, through=pgbouncer)
    send_deposits()
    _, holder = billing.send_and_hold("killed")
    billing.process.kill()
    holder.close()

    billing.start(program)
    send_deposits()
    billing.send_and_hold("restarted")
    billing.cluster.restart()

    billing.send("outlasts its lease", sleep_ms=3500)
    send_deposits()
    billing.send("was idle", "refunds")
    billing.send("was idle", "closures")
    billing.wait_effects(len(billing.sent))
    billing.process.terminate()
    billing.wait_exit()

    effects = billing.cluster.sql('SELECT subscription, key, n FROM effects ORDER BY subscription, key COLLATE "C", id')
    assert effects == sorted((subscription, key, n) for n, (subscription, key, _) in billing.sent.items())
    assert billing.results(len(effects)) == {message_id: {"n": n} for n, (_, _, message_id) in billing.sent.items()}
    traces = {n: receipt.header("traceparent").decode() for n, receipt in billing.receipts(len(effects)).items()}
    assert traces == {n: trace_of(n) for n in billing.sent}


@each_worker
@pytest.mark.timed
@on_both_kinds()
def test_long_work_keeps_its_lease_while_all_places_are_busy_and_during_a_shutdown(program, make_billing):
    billing = make_billing()
    # receive() refuses this level, so the worker has to choose its own. A handler's snapshot is older than the extensions of its lease.
    billing.cluster.sql(f"ALTER ROLE billing SET default_transaction_isolation = '{billing.isolation_for_long_work}'")
    billing.start(program, concurrency=2, lease=3)
    # This handler has locked its record, so a call that extends its lease would wait.
    in_commit, commit_holder = billing.send_and_hold("a", IN_COMMIT)
    in_work, work_holder = billing.send_and_hold("b")
    surplus = billing.send("c")

    first_end = billing.wait_record(in_work, "CASE WHEN next_attempt_at < now() + '1 min' THEN next_attempt_at END")
    seen = billing.wait_record(in_work, "CASE WHEN next_attempt_at > %s THEN now() END", first_end)
    measured("seconds that are left of a lease when it is extended", (first_end - seen).total_seconds(), at_least=0.5)
    assert billing.wait_record(surplus, "ARRAY[state, attempts::text]") == ["waiting", "0"]

    billing.process.terminate()
    last_end = billing.wait_record(in_work, "next_attempt_at")
    billing.wait_record(in_work, "state = 'leased' AND now() > %s", last_end)
    commit_holder.close()
    work_holder.close()
    billing.wait_exit()
    assert billing.attempts()[:2] == [(in_commit, 1), (in_work, 1)]


@each_worker
@pytest.mark.soak
@on_both_kinds()
def test_a_hung_handler_loses_its_lease_after_the_longest_work(program, make_billing):
    billing = make_billing(timeout="3 s")
    billing.start(program, concurrency=2, lease=3, longest_work=2)
    n, holder = billing.send_and_hold("a")
    billing.wait_record(n, "attempts > 1")
    holder.close()
    billing.wait_effects(1)
    billing.process.terminate()
    billing.wait_exit()
    assert len(billing.attempts()) == 1


@each_worker
@pytest.mark.soak
@on_both_kinds()
def test_a_hung_handler_takes_only_one_place_and_its_record_dies(program, make_billing):
    billing = make_billing(timeout="3 s", attempts=3)
    billing.start(program, concurrency=2, lease=3, longest_work=2)
    hung, holder = billing.send_and_hold("a")
    assert billing.wait_record(hung, "CASE WHEN state = 'dead' THEN error_code END") == "StillRunning"
    other = billing.send("b")
    billing.wait_effects(1)
    assert billing.attempts() == [(other, 1)]
    holder.close()


@each_worker
@on_both_kinds()
def test_a_worker_copes_with_failures_odd_headers_a_missing_handler_and_a_record_that_comes_at_its_end(program, make_billing):
    billing = make_billing(attempts=3)
    odd_traces = [[], [None], ["nonsense"], [b'\0\xff"'], ["0" * 40_000], [trace_of(1), trace_of(2)]]
    odd = [billing.send("odd", headers=[("traceparent", trace) for trace in traces]) for traces in odd_traces]
    fails_twice, fails_always = billing.send("a", fail_until=2), billing.send("b", fail_until=1000)
    unknown = billing.send("c", "surprises")
    billing.start(program, lease=3600)

    billing.wait_effects(len(odd) + 1)
    assert billing.attempts() == [*((n, 1) for n in odd), (fails_twice, 3)]
    error_code = billing.wait_record(fails_always, "CASE WHEN state = 'dead' THEN error_code END")
    assert error_code not in ("OX006", "57014"), "the code is the type of the error"
    assert billing.wait_record(unknown, "CASE WHEN state = 'snoozed' THEN ARRAY[attempts::text, error_code] END") == ["0", None]

    # The waiting receive() usually leases this record, and the worker then finds it together with the signal.
    billing.process.send_signal(signal.SIGSTOP)
    late = billing.send("d")
    billing.wait_record(late, "true")
    billing.process.terminate()
    billing.process.send_signal(signal.SIGCONT)
    billing.wait_exit()
    assert billing.cluster.sql(f"SELECT attempts FROM outbox.inbox WHERE payload::jsonb -> 'n' = '{late}'") in ([], [(0,)])


@pytest.mark.parametrize(
    "program", [each for each in programs("VARIANTS") if each.id in ("python", "django", "sqlalchemy", "node")], indirect=True
)
@pytest.mark.soak
@on_both_kinds()
def test_a_handler_can_give_up_at_once_and_with_any_message(program, make_billing):
    billing = make_billing()
    billing.send("a", give_up="nul\0and half a pair\ud800")
    billing.start(program)
    dead = "SELECT ARRAY[attempts::text, error_code, left(last_error, 19)] FROM outbox.inbox WHERE state = 'dead'"
    assert billing.wait(dead) == ["1", "DoNotRetry", "nul and half a pair"]
    assert billing.attempts() == []


@pytest.mark.parametrize("program", [python.VARIANTS["python"]], indirect=True, ids=["python"])
@pytest.mark.soak
@on_both_kinds()
def test_sys_exit_in_a_handler_fails_only_its_record(program, make_billing):
    billing = make_billing(attempts=1)
    n = billing.send("a", exit=1)
    billing.start(program)
    assert billing.wait_record(n, "error_code") == "SystemExit"
    billing.send("b")
    billing.wait_effects(1)


@each_worker
@pytest.mark.soak
@on_both_kinds()
def test_records_without_a_handler_are_snoozed_slowly_and_for_a_minute(program, make_billing):
    billing = make_billing()
    for key in range(3):
        billing.send(key, "surprises")
    billing.start(program, concurrency=1)
    billing.wait("SELECT count(*) = 3 FROM outbox.inbox WHERE state = 'snoozed' AND next_attempt_at > now() + '30 s'")
    assert billing.wait("SELECT extract(epoch FROM max(next_attempt_at) - min(next_attempt_at)) FROM outbox.inbox") >= 1.9


@each_worker
@pytest.mark.soak
@on_both_kinds()
def test_a_record_keeps_its_attempt_if_its_transaction_cannot_begin(program, make_billing):
    billing = make_billing(attempts=1)
    # The first statement of a handler's transaction needs this function.
    billing.cluster.sql("REVOKE EXECUTE ON FUNCTION jsonb_strip_nulls FROM PUBLIC")
    n = billing.send("a")
    billing.start(program)
    billing.wait_record(n, "state = 'snoozed'")
    billing.cluster.sql("GRANT EXECUTE ON FUNCTION jsonb_strip_nulls TO PUBLIC")
    billing.wait_effects(1)
    assert billing.attempts() == [(n, 1)]


@each_worker
@pytest.mark.soak
@on_both_kinds()
def test_nothing_begins_beside_a_record_whose_lease_has_run_out_twice(program, make_billing):
    billing = make_billing()
    suspect, neighbour = billing.send("a", sleep_ms=1500), billing.send("b")
    wait_until(lambda: billing.cluster.value("SELECT count(*) = 2 FROM outbox.inbox"), 60)
    for _ in range(2):  # As if two workers had died with both records.
        leases = [billing.cluster.value("SELECT lease FROM outbox.receive('billing')", user="billing") for _ in billing.sent]
        for lease in leases:
            billing.cluster.sql("SELECT outbox.extend_lease(%s, '0')", [lease], user="billing")
    billing.cluster.sql("ALTER TABLE effects ADD began_at timestamptz DEFAULT now()")
    billing.start(program, lease=30)
    billing.wait_effects(2)
    assert billing.attempts() == [(suspect, 3), (neighbour, 3)]
    began_at = dict(billing.cluster.sql("SELECT n, began_at FROM effects"))
    assert (began_at[neighbour] - began_at[suspect]).total_seconds() >= 1.5


@each_worker
@pytest.mark.soak
@on_both_kinds()
def test_other_records_run_beside_the_third_attempt_of_one_that_has_only_failed(program, make_billing):
    billing = make_billing()
    holder = billing.cluster.connect(autocommit=True)
    holder.execute("SELECT pg_advisory_lock(%s, 1)", [IN_COMMIT])  # Only the attempt that succeeds comes to its commit.
    billing.send("a", fail_until=2)
    billing.start(program, lease=3600)
    billing.wait("SELECT true FROM pg_locks WHERE locktype = 'advisory' AND NOT granted")
    other = billing.send("b")
    billing.wait_effects(1)
    assert billing.attempts() == [(other, 1)]
    holder.close()


@each_worker
@pytest.mark.soak
@on_both_kinds()
def test_a_timestamp_after_the_year_9999_does_no_harm(program, make_billing):
    billing = make_billing(topic_config={"message.timestamp.after.max.ms": 2**62})
    n = billing.send("a", timestamp=1_800_000_000_000_000)  # A producer has written microseconds.
    wait_until(lambda: billing.cluster.value("SELECT timestamp > '10000-01-01' FROM outbox.inbox"), 60)
    billing.start(program)
    billing.wait_effects(1)
    assert billing.attempts() == [(n, 1)]


@pytest.mark.parametrize("program", programs("EXAMPLES"), indirect=True)
@on_both_kinds()
def test_an_example_service_adds_deposits_and_subtracts_refunds(program, make_billing):
    billing = make_billing()
    billing.start(program)
    for subscription, account, amount in [("deposits", "ann", "100"), ("refunds", "ann", "30"), ("deposits", "bo", "5")]:
        billing.produce(subscription, account, amount)
    billing.produce("deposits", "cy", "much")
    billing.wait("SELECT string_agg(account || ' ' || balance, ', ' ORDER BY account) = 'ann 70, bo 5' FROM balances")
    billing.wait("SELECT true FROM outbox.inbox WHERE key = 'cy' AND error_code IS NOT NULL")
    billing.process.terminate()
    billing.wait_exit()


@pytest.fixture
def without_kafka(request, make_cluster):
    if getattr(request, "param", None) == "source":
        cluster = make_cluster(WITHOUT_LIBRARY)
        SourceInPostgres(cluster).sql("SELECT outbox.allow_data_loss(true)")
    else:
        cluster = make_cluster(WITHOUT_LIBRARY | {"outbox.allow_data_loss": "on"})
        cluster.create_extension()
    cluster.psql(TABLES + "SELECT outbox.grant_subscriber('billing');")
    for name in ("deposits", "refunds"):
        cluster.sql("SELECT outbox.subscribe_inbox(%s, %s)", [name, name], user="billing")
        cluster.sql("SELECT outbox.set_consumer(%s, 'billing')", [name], user="billing")
    return cluster


@pytest.mark.parametrize("program", programs("UNIT_TESTS"), indirect=True)
@pytest.mark.parametrize("without_kafka", ["extension", pytest.param("source", marks=pytest.mark.soak)], indirect=True)
def test_a_handlers_test_needs_neither_kafka_nor_the_preloaded_library(program, without_kafka):
    command, folder = program
    environment = without_kafka.environment() | {"DATABASE_URL": url_of(without_kafka)}
    subprocess.run(command, cwd=folder, env=environment, check=True, timeout=limit(30))
    assert without_kafka.sql("TABLE balances") == without_kafka.sql("TABLE outbox.inbox") == []


@pytest.mark.parametrize("program", [python.UNIT_TESTS["django"]], indirect=True, ids=["django"])
@pytest.mark.soak
def test_a_handlers_test_runs_in_a_clone_such_as_djangos_parallel_tests_have(program, without_kafka):
    command, folder = program
    without_kafka.sql("SELECT outbox.grant_operator('billing')")
    without_kafka.sql("CREATE DATABASE clone TEMPLATE postgres", dbname="template1")
    environment = without_kafka.environment() | {"DATABASE_URL": url_of(without_kafka).replace("/postgres?", "/clone?")}
    subprocess.run([*command, "clone"], cwd=folder, env=environment, check=True, timeout=limit(30))
