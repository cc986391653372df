"""The code of docs/inbox.md runs as it is written there."""

import subprocess

import pytest
from harness import cache, install_outbox, snippets, wait_until

ACCOUNTS = 10
SCHEMA = f"""
CREATE TABLE balances (account text PRIMARY KEY, balance bigint NOT NULL);
INSERT INTO balances SELECT generate_series(1, {ACCOUNTS}), 0;
CREATE ROLE billing LOGIN;
GRANT ALL ON balances TO billing;
"""
DEPOSITS = f"SELECT outbox.enqueue(%s, '1', account::text) FROM generate_series(1, {ACCOUNTS}) account, generate_series(1, 20)"
IS_DONE = f"SELECT consumed = {20 * ACCOUNTS} AND last_error ~ 'much' FROM outbox.subscriptions WHERE name = 'billing'"


def test_the_loop_survives_a_bad_record_and_the_recipes_run(cluster, kafka, unique, tmp_path):
    snippets.copy_programs("python", tmp_path)
    try:
        command = snippets.python(tmp_path, "inbox")
    except cache.Unavailable as reason:
        pytest.skip(str(reason))
    install_outbox(cluster, kafka)
    cluster.psql(SCHEMA + snippets.snippet("inbox.md#the-inbox").replace("'deposits'", f"'{kafka.create_topic(unique)}'"))
    cluster.sql("SELECT outbox.enqueue(%s, 'much', 'nobody')", [unique])
    cluster.sql(DEPOSITS, [unique])
    environment = cluster.environment() | {"DATABASE_URL": f"postgresql://127.0.0.1:{cluster.port}/postgres?user=billing"}
    with subprocess.Popen(command, cwd=tmp_path, env=environment, stdin=subprocess.DEVNULL) as loop:
        try:
            wait_until(lambda: cluster.value(IS_DONE), 60, lambda: cluster.sql("TABLE outbox.subscriptions"))
            assert loop.poll() is None, "the loop has ended by itself"
        finally:
            loop.kill()
    assert cluster.sql("SELECT balance FROM balances") == [(20,)] * ACCOUNTS

    recipes = snippets.snippet("inbox.md#several-topics-in-one-loop").replace("'5 s'", "'0'") + snippets.snippet("inbox.md#leases")
    cluster.psql("SET ROLE billing;" + recipes)
    assert cluster.sql("SELECT consumer FROM outbox.subscriptions") == [("billing",)] * 2
