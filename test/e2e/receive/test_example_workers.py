"""The programs in examples/workers and the loops of docs/inbox.md survive a bad record, and the former a restart of the database."""

import contextlib
import shutil
import subprocess
import sys

import pytest
from harness import cache, install_outbox, snippets, wait_until
from harness.pgbouncer import PgBouncer

from receive.test_example_consumers import packages

ACCOUNTS = 10
SCHEMA = f"""
CREATE TABLE balances (account text PRIMARY KEY, balance bigint NOT NULL);
INSERT INTO balances SELECT generate_series(1, {ACCOUNTS}), 0;
CREATE ROLE billing LOGIN;
GRANT ALL ON balances TO billing;
"""
DEPOSITS = f"SELECT outbox.enqueue(%s, '1', account::text) FROM generate_series(1, {ACCOUNTS}) account, generate_series(1, 20)"

pytestmark = pytest.mark.long


# ---- Each of these builds a copy of an example in `folder` and returns its command.


def python(_folder):
    return [sys.executable, "worker.py"]


def java(folder):
    cache.run("javac", "--release", 17, "-version")
    jars = packages(folder, ["pom.xml"], "mvn", "-q", "-B", "dependency:copy-dependencies") / "target/dependency/*"
    return ["java", "-cp", jars, "src/main/java/Worker.java"]


def go(folder):
    cache.run("go", "mod", "download", cwd=folder)
    subprocess.run(["go", "build", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-w"], cwd=folder, check=True)  # compiles faster
    return ["./worker"]


def node(folder):
    installed = packages(folder, ["package.json"], "npm", "install", "--ignore-scripts", "--no-audit")
    (folder / "node_modules").symlink_to(installed / "node_modules")
    return ["node", "worker.js"]


@pytest.fixture
def topic(cluster, kafka, unique):
    """It has a bad record, and 20 deposits to each account."""
    install_outbox(cluster, kafka)
    cluster.psql(SCHEMA + snippets.of_page("inbox.md")["inbox.md#the-inbox"][0].replace("'deposits'", f"'{kafka.create_topic(unique)}'"))
    cluster.sql("SELECT outbox.subscribe_inbox('billing', %s, backoff => '1 day', backoff_cap => '1 day', timeout => '3 s')", [unique],
                user="billing")  # fmt: skip
    cluster.sql("SELECT outbox.enqueue(%s, 'much', 'nobody')", [unique])
    cluster.sql(DEPOSITS, [unique])
    return unique


@contextlib.contextmanager
def running(build, folder, cluster, port):
    try:
        command = build(folder)
    except cache.Unavailable as reason:
        pytest.skip(str(reason))
    url = f"postgresql://127.0.0.1:{port}/postgres?user=billing&password=secret"
    settings = {"DATABASE_URL": url, "SPRING_DATASOURCE_URL": f"jdbc:{url}", "PGUSER": "billing", "PGDATABASE": "postgres"}
    with subprocess.Popen(command, cwd=folder, env=cluster.environment() | settings, stdin=subprocess.DEVNULL) as process:
        try:
            yield
            assert process.poll() is None, "the worker has ended by itself"
        finally:
            process.kill()


def wait_for_balances(cluster, balance):
    has_failed = "EXISTS (SELECT FROM outbox.inbox WHERE last_error ~ 'much')"
    is_done = f"SELECT consumed = {ACCOUNTS * balance} AND {has_failed} FROM outbox.subscriptions"
    wait_until(lambda: cluster.value(is_done), 60, lambda: cluster.sql("TABLE outbox.subscriptions"))
    assert cluster.sql("SELECT balance FROM balances") == [(balance,)] * ACCOUNTS


@pytest.mark.parametrize("build", [python, *(pytest.param(build, marks=pytest.mark.soak) for build in (java, go, node))])
def test_a_worker_survives_a_bad_record_and_a_restart(build, cluster, topic, tmp_path, closing):
    language = build.__name__
    source = snippets.ROOT / "examples/workers" / language
    folder = shutil.copytree(source, tmp_path / language, ignore=shutil.ignore_patterns("node_modules", "target"))
    server = closing(PgBouncer(cluster, "transaction", passwords={"billing": "secret"})) if build is python else cluster
    with running(build, folder, cluster, server.port):
        wait_for_balances(cluster, 20)
        cluster.sql(DEPOSITS, [topic])
        cluster.restart()
        cluster.sql(DEPOSITS, [topic])
        wait_for_balances(cluster, 60)


@pytest.mark.parametrize(
    ("language", "program"),
    [(snippets.python, "inbox"), (snippets.python, "django_inbox"), pytest.param(snippets.java, "SpringInbox", marks=pytest.mark.soak)],
)
def test_a_loop_of_the_manual_survives_a_bad_record(language, program, cluster, topic, tmp_path):
    snippets.copy_programs(language.__name__, tmp_path)
    with running(lambda folder: language(folder, program), tmp_path, cluster, cluster.port):
        wait_for_balances(cluster, 20)
