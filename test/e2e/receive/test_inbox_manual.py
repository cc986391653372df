"""The migrations of the manual and its code for consumers run as they are written."""

import subprocess
import sys

import pytest
from harness import Cluster, cache, clients, install_outbox, snippets, wait_until
from harness.source import WITHOUT_LIBRARY, events_script

pytestmark = pytest.mark.manual

ORDERS = 200
SENDER, CONSUMER = snippets.snippet("migrations.md#migrations"), snippets.snippet("migrations.md#a-consumer")
IS_DONE = f"SELECT consumed = {ORDERS} AND last_error ~ 'much' FROM outbox.subscriptions WHERE name = 'billing'"
OWNERS = "SELECT name, role::text, ack_topic FROM outbox.subscriptions WHERE name <> 'outbox.acks' ORDER BY name"
MIGRATOR = """
CREATE ROLE app LOGIN; CREATE ROLE billing LOGIN; CREATE ROLE migrator LOGIN; CREATE DATABASE shop OWNER migrator;
"""


@pytest.mark.versions
def test_the_role_that_has_loaded_the_script_runs_both_migrations(closing):
    server = closing(Cluster(WITHOUT_LIBRARY))
    server.psql(f"{MIGRATOR} GRANT app, billing TO migrator")
    server.psql(f"\\connect - migrator\n{events_script()}\n{SENDER}{CONSUMER}", "shop")
    assert server.sql(OWNERS, dbname="shop") == [("billing", "billing", "acks"), ("outcomes", "app", None)]


def test_an_operator_runs_both_migrations_after_a_superuser_has_made_the_grants(cluster):
    cluster.psql(MIGRATOR)
    cluster.create_extension("shop")
    senders_grants, sender, consumers_grants, consumer = snippets.blocks("migrations.md#with-the-extension-and-no-superuser")
    # The consumer goes first, since its migrator is no operator.
    for grants, migration in (consumers_grants, consumer), (senders_grants, sender):
        cluster.psql(f"{grants}\\connect - migrator\n{migration}", "shop")
    assert cluster.sql(OWNERS, dbname="shop") == [("billing", "billing", "acks"), ("outcomes", "app", None)]


def the_loop(folder):
    snippets.copy_programs("python", folder)
    return snippets.python(folder, "inbox")


def the_worker(_folder):
    return ["env", f"PYTHONPATH={clients.python_path()}", sys.executable, "-c", snippets.snippet("workers.md#workers")]


def the_batch_worker(folder):
    return [*the_worker(folder)[:-1], snippets.snippet("batches.md#a-busy-topic")]


@pytest.mark.parametrize("program", [the_loop, the_worker, the_batch_worker])
def test_a_program_survives_a_bad_record_and_the_recipes_run(program, cluster, kafka, unique, tmp_path):
    try:
        command = program(tmp_path)
    except cache.Unavailable as reason:
        pytest.skip(str(reason))
    install_outbox(cluster, kafka)
    topic, acks = kafka.create_topic(unique), kafka.create_topic(f"{unique}.acks")
    cluster.psql("CREATE ROLE billing LOGIN;" + CONSUMER.replace("'orders'", f"'{topic}'").replace("'acks'", f"'{acks}'"))
    cluster.sql("SELECT outbox.enqueue(%s, 'order', 'much')", [topic])
    cluster.sql(f"SELECT outbox.enqueue(%s, 'order', id) FROM generate_series(1, {ORDERS}) AS id", [topic])
    environment = cluster.environment() | {"DATABASE_URL": f"postgresql://127.0.0.1:{cluster.port}/postgres?user=billing"}
    with subprocess.Popen(command, cwd=tmp_path, env=environment, stdin=subprocess.DEVNULL) as loop:
        try:
            wait_until(lambda: cluster.value(IS_DONE), 60, lambda: cluster.sql("TABLE outbox.subscriptions"))
            assert loop.poll() is None, "the program has ended by itself"
        finally:
            loop.kill()
    assert cluster.value("SELECT count(*) FROM invoices") == ORDERS

    for anchor in ("when-a-record-fails", "leases", "several-topics-in-one-loop"):
        cluster.psql("SET ROLE billing;" + snippets.snippet(f"records.md#{anchor}").replace("'fees')", f"'{acks}')"))
    assert cluster.sql("SELECT consumer FROM outbox.subscriptions") == [("billing",)] * 2
    cluster.psql("SET ROLE billing;" + snippets.snippet("batches.md#skip-what-you-do-not-need"))
    assert cluster.value("SELECT count(headers) FROM outbox.subscriptions") == 1
