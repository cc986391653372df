"""The manual keeps its size, and each page that is not for looking up begins with an example that runs."""

import re

import pytest
from harness import install_outbox, snippets
from harness.late_cluster import LateCluster
from harness.receiver import Receiver
from harness.registry import Registry
from harness.source import Source

DOCS = snippets.ROOT / "docs"
PAGES = {str(page.relative_to(DOCS)): page.read_text() for page in sorted(DOCS.rglob("*.md"))}
FOR_LOOKING_UP = {
    *("codes.md", "compatibility.md", "formats.md", "glossary.md", "guarantees.md", "internals.md", "metrics.md"),
    *("reference.md", "settings.md", "views.md"),
    *(f"tables/{page}.md" for page in ("codes", "comparison", "follow-topic", "formats", "reference", "views")),
}
GUIDES = [page for page in PAGES if page not in FOR_LOOKING_UP]

# The first examples that need more than a database, and what runs them. test_tables_manual.py has those of docs/tables.
ELSEWHERE = {
    "answers.md": "receive/test_outcomes_manual.py",
    "citus.md": "base/test_citus.py",
    "cloudnativepg.md": "send/test_cloudnativepg.py",
    "console.md": "console/test_console_manual.py",
    "development.md": "managed/test_managed_manual.py",
    "dump.md": "operate/test_manual.py",
    "from-debezium.md": "write/test_client_snippets.py",
    "install.md": "../packages",
    "managed.md": "managed/test_managed_manual.py",
    "move.md": "receive/test_advice_for_consumers.py",
    "packages.md": "../packages",
    "relay.md": "managed/test_managed_manual.py",
    "testing.md": "write/test_client_snippets.py",
    "tutorial.md": "write/test_tutorial.py",
    "workers.md": "receive/test_inbox_manual.py",
    "batches.md": "receive/test_inbox_manual.py",
    "rebuild.md": "receive/test_rebuild.py",
    "workers-in-applications.md": "receive/test_worker_processes.py",
}
# What a page takes from an earlier one.
BEFORE = {
    "clients.md": "CREATE TABLE orders (id bigint PRIMARY KEY, status text NOT NULL);",
    "inbox.md": "SELECT outbox.enqueue('orders', 'placed', key => 42);",
}
WITH_A_DATABASE = [page for page in GUIDES if "/" not in page and page not in {*ELSEWHERE, "providers.md"}]
# Such an example gets a database of its own. The others share one.
CHANGES_ITS_DATABASE = re.compile("CREATE|ALTER SERVER|configure_kafka|subscribe_|webhook")


def words(text):
    return len(text.split())


def first_example(page):
    """The first block of code, if it stands before the first subheading."""
    found = re.search(r"^```\w*\n(.*?)^```|^## ", PAGES[page], re.MULTILINE | re.DOTALL)
    return found and found[1]


def test_the_manual_can_be_read_in_an_evening():
    assert sum(map(words, PAGES.values())) <= 65_000
    assert [page for page in GUIDES if words(PAGES[page]) > 1500] == []
    assert words((snippets.ROOT / "README.md").read_text()) <= 900


def test_each_guide_begins_with_an_example():
    assert [page for page in GUIDES if not first_example(page)] == []
    assert [page for page, test in ELSEWHERE.items() if page not in (snippets.ROOT / "test/e2e" / test).read_text()] == []


@pytest.fixture(scope="module")
def server(kafka):
    with LateCluster() as cluster:
        install_outbox(cluster, kafka, cluster.createdb_with_extension("shared"))
        cluster.psql("CREATE ROLE app; CREATE ROLE billing; CREATE ROLE ops")
        yield cluster


@pytest.mark.xdist_group("pages")
@pytest.mark.parametrize("page", WITH_A_DATABASE)
@pytest.mark.manual
def test_the_first_example_runs(page, server, kafka, unique, closing):
    script = BEFORE.get(page, "") + first_example(page)
    script = re.sub(r"127.0.0.1:9092|broker-1:9093,broker-2:9093", kafka.bootstrap, script)
    script = re.sub(r"'(orders|acks)'", rf"'{unique}.\1'", script)
    script = re.sub(r"https://hooks[^']+", lambda _: closing(Receiver()).url, script)
    script = re.sub(r"http://registry[^']+", lambda _: closing(Registry()).url, script)
    if f"{unique}.orders" in script:
        kafka.create_topic(f"{unique}.orders")
    database = unique if CHANGES_ITS_DATABASE.search(script) else "shared"
    if database == unique:
        install_outbox(server, kafka, server.createdb_with_extension(database))
    try:
        server.psql(script, database)
    finally:
        if "ALTER SYSTEM" in script:
            server.psql("ALTER SYSTEM RESET ALL; SELECT pg_reload_conf()")
        if database == unique:
            server.dropdb(database)


def test_the_first_example_for_providers_shows_that_no_relay_is_connected(cluster_of_sources, unique):
    [(relay, code, waiting, _version)] = Source(cluster_of_sources, unique).sql(first_example("providers.md"))
    assert (relay, code, waiting) == (None, "no_relay", 0)
