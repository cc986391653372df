"""The programs in examples/consumers are killed again and again, and act once for each message.

Each message is a deposit to an account of its own, so a balance shows how often its message took effect. A kill at a random time seldom
hits the two moments that matter. So triggers make the consumer wait there, for an advisory lock that the test holds:

- before its COMMIT: the server rolls back, and the next process must act on the record;
- inside its COMMIT: the server commits, Kafka never gets the offset, and the next process must leave the record out.
"""

import contextlib
import hashlib
import itertools
import os
import pathlib
import shutil
import subprocess
import sys

import pytest
from confluent_kafka import Consumer, TopicPartition
from harness import cache, install_outbox, limit, seeded, size, wait_until

EXAMPLES = pathlib.Path(__file__).resolve().parents[3] / "examples" / "consumers"
PARTITIONS = 3
MESSAGES_PER_KILL = 60
IN_COMMIT, BEFORE_COMMIT, ANYWHERE = MOMENTS = (1, 2, 3)  # the first key of the advisory lock; the second is the account

SCHEMA = f"""
CREATE TABLE balances (account text PRIMARY KEY, balance bigint NOT NULL);

CREATE ROLE billing LOGIN;
GRANT USAGE ON SCHEMA outbox TO billing;
GRANT EXECUTE ON FUNCTION outbox.consume_once(text, text) TO billing;
GRANT SELECT, INSERT, UPDATE ON balances TO billing;

CREATE FUNCTION wait_for_test() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  PERFORM pg_advisory_xact_lock(TG_ARGV[0]::int, NEW.account::int);
  RETURN NULL;
END $$;
CREATE TRIGGER before_commit AFTER INSERT ON balances FOR EACH ROW EXECUTE FUNCTION wait_for_test({BEFORE_COMMIT});
CREATE CONSTRAINT TRIGGER in_commit AFTER INSERT ON balances INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait_for_test({IN_COMMIT});
"""
HAS_BALANCE = "SELECT EXISTS (SELECT FROM balances WHERE account = %s::text)"
WAITS = "SELECT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND objid = %s AND NOT granted)"
SESSIONS = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'billing'"
CALLS = "SELECT coalesce(sum(calls), 0) FROM pg_stat_user_functions WHERE funcname = 'consume_once'"


# ---- Each of these builds a copy of an example in `folder` and returns its command. What cannot be fetched raises Unavailable, and the
# test is skipped; an example that does not compile fails it.


def python(_folder):
    return [sys.executable, "consumer.py"]


def java(folder):
    cache.run("javac", "--release", 17, "-version")
    jars = packages(folder, ["pom.xml"], "mvn", "-q", "-B", "dependency:copy-dependencies") / "target/dependency/*"
    subprocess.run(["javac", "-cp", jars, "-d", ".", "src/main/java/Consumer.java"], cwd=folder, check=True)
    return ["java", "-cp", f".:{jars}", "Consumer"]


def go(folder):
    cache.run("go", "mod", "download", cwd=folder)  # Go has caches of its own
    subprocess.run(["go", "build", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-w"], cwd=folder, check=True)  # compiles faster
    return ["./consumer"]


def node(folder):
    version = cache.run("node", "-p", "process.versions.node").strip()
    if [*map(int, version.split("."))] < [20, 19, 4]:
        raise cache.Unavailable(f"Node {version} is too old for the Kafka client")
    installed = packages(folder, ["package.json", "package-lock.json"], "npm", "ci", "--ignore-scripts", "--no-audit")
    (folder / "node_modules").symlink_to(installed / "node_modules")
    return ["node", "consumer.js"]


def packages(folder, manifests, *fetch):
    """A folder of the cache in which the command `fetch` has run once, beside these files of the example."""

    def fill(cached):
        for name in manifests:
            shutil.copy(folder / name, cached)
        cache.run(*fetch, cwd=cached)

    digest = hashlib.sha256(b"".join((folder / name).read_bytes() for name in manifests)).hexdigest()
    return cache.cached(f"consumer-{folder.name}-{digest[:12]}", fill)


class Example:
    """One of the programs, with a topic to read and a database to write to."""

    def __init__(self, command, folder, cluster, kafka, topic):
        self.command, self.folder = command, folder
        self.db = cluster.connect(autocommit=True)
        self.environment = os.environ | {
            "DATABASE_URL": f"postgresql://127.0.0.1:{cluster.port}/postgres?user=billing",
            "KAFKA_BROKERS": kafka.bootstrap,
            "KAFKA_TOPIC": topic,
            "CONSUMER_NAME": topic,
            "CONSUMER_INSTANCE": "only",
        }

    def value(self, query, *params):
        return self.db.execute(query, params).fetchone()[0]

    def kill_when(self, condition, message):
        """Starts the program, and sends it SIGKILL when the condition holds."""
        with subprocess.Popen(self.command, cwd=self.folder, env=self.environment, stdin=subprocess.DEVNULL) as process:
            try:
                wait_until(lambda: process.poll() is not None or condition(), 30, message)
                assert process.poll() is None, "the consumer has ended by itself"
            finally:
                process.kill()

    def kill_at(self, moment, account):
        """Runs the program until it is at that moment of the deposit to this account."""
        with self.db.transaction():
            self.db.execute("SELECT pg_advisory_xact_lock(%s, %s)", [moment, account])
            query = HAS_BALANCE if moment == ANYWHERE else WAITS
            self.kill_when(lambda: self.value(query, account), f"the consumer reaches account {account}")
        wait_until(lambda: not self.value(SESSIONS), 10, "the session of the killed consumer ends")
        assert self.value(HAS_BALANCE, account) == (moment != BEFORE_COMMIT)


@pytest.fixture
def topic(shared_cluster, database, kafka, unique):
    install_outbox(shared_cluster, kafka, database)
    return kafka.create_topic(unique, PARTITIONS)


@pytest.fixture
def example(build, tmp_path, make_cluster, kafka, topic):
    language = build.__name__
    folder = shutil.copytree(EXAMPLES / language, tmp_path / language, ignore=shutil.ignore_patterns("node_modules", "target"))
    try:
        command = build(folder)
    except cache.Unavailable as reason:
        pytest.skip(f"the consumer in {language}: {reason}")
    cluster = make_cluster({"shared_preload_libraries": "", "track_functions": "all", "fsync": "off"})
    cluster.create_extension()
    cluster.psql(SCHEMA)
    return Example(command, folder, cluster, kafka, topic)


def committed_records(group, topic):
    offsets = group.committed([TopicPartition(topic, partition) for partition in range(PARTITIONS)], timeout=limit(10))
    return sum(max(partition.offset, 0) for partition in offsets)


@pytest.mark.long
@pytest.mark.parametrize(
    ("build", "kills"),
    [
        (python, size(len(MOMENTS), 200)),
        *((build, 3) for build in (go, java, node)),
    ],
)
@pytest.mark.release
def test_a_consumer_that_is_killed_acts_once_for_each_message(example, kills, shared_cluster, database, kafka, topic, closing):
    producer = closing(shared_cluster.connect(database, autocommit=True))
    moments = list(itertools.islice(itertools.cycle(MOMENTS), kills))
    random = seeded("accounts")
    for turn, moment in enumerate(moments):
        accounts = range(turn * MESSAGES_PER_KILL, (turn + 1) * MESSAGES_PER_KILL)
        producer.execute("SELECT outbox.enqueue(%s, '5', account::text) FROM unnest(%s::int[]) account", [topic, list(accounts)])
        example.kill_at(moment, random.choice(accounts))
        if turn == 0:  # the same ids at other offsets, as after a crash of the worker
            wait_until(lambda: producer.execute("SELECT outbox.drain('1 s')").fetchone()[0], 30, "the first messages are published")
            producer.execute("SELECT outbox.replay(%s, NULL, NULL)", [topic])
    messages = kills * MESSAGES_PER_KILL

    group = closing(contextlib.closing(Consumer({"bootstrap.servers": kafka.bootstrap, "group.id": topic})))
    wait_until(lambda: producer.execute("SELECT outbox.drain('1 s')").fetchone()[0], 30, "all messages are published")
    records = len(kafka.read_all(topic))
    assert records >= messages + MESSAGES_PER_KILL
    example.kill_when(lambda: committed_records(group, topic) == records, "the consumer commits the offsets of all records")

    assert example.db.execute("SELECT balance, count(*) FROM balances GROUP BY balance").fetchall() == [(5, messages)]
    interrupted = kills - moments.count(ANYWHERE)
    wait_until(lambda: example.value(CALLS) >= records + interrupted, 10, "the statistics show that interrupted records came again")
    print(f"{messages} messages, {records} records, {example.value(CALLS)} deliveries")
