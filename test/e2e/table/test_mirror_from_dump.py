"""The commands in docs/tables/take-over.md make a copy that can take over."""

import os
import subprocess

import pytest
from harness import install_outbox, snippets, wait_until
from harness.cluster import bindir
from harness.source import WITHOUT_LIBRARY, TableSource

SHOP = """
CREATE EXTENSION citext;
CREATE EXTENSION pg_trgm;
CREATE SCHEMA extensions;
CREATE EXTENSION "uuid-ossp" SCHEMA extensions;
CREATE TABLE users (id uuid PRIMARY KEY DEFAULT extensions.uuid_generate_v4(), email citext UNIQUE, name text);
CREATE INDEX ON users USING gin (name gin_trgm_ops);
CREATE TABLE orders (id serial PRIMARY KEY, user_id uuid REFERENCES users) PARTITION BY RANGE (id);
CREATE TABLE all_orders PARTITION OF orders DEFAULT;
CREATE VIEW report AS SELECT orders.id, email::text FROM orders JOIN users ON users.id = user_id;
GRANT SELECT ON report TO app;
"""
ORDER = "WITH new AS (INSERT INTO users (email) VALUES (%s) RETURNING id) INSERT INTO orders (user_id) TABLE new"


def block(anchor):
    return snippets.snippet(f"tables/take-over.md#{anchor}")


def fill(original, prefix):
    original.sql(SHOP, dbname="shop", user="owner")
    original.sql("SELECT outbox.capture_schema('public', topic_prefix => %s)", [prefix], "shop", user="owner")
    original.sql(ORDER, ["Ann@example.com"], "shop", user="owner")


def load(commands, original, user, copy, keep_owners):
    if keep_owners:
        copy.psql("CREATE ROLE owner; CREATE ROLE app; CREATE ROLE relay")
        commands = commands.replace("--no-owner --no-privileges", "")
    environment = copy.environment() | {
        "PATH": f"{bindir(copy.pg_config)}:{os.environ['PATH']}",
        "ORIGINAL": f"postgresql://{user}@127.0.0.1:{original.port}/shop",
        "COPY": f"postgresql://postgres@127.0.0.1:{copy.port}/{copy.createdb('copy')}",
    }
    subprocess.run(["bash", "-e", "-o", "pipefail", "-c", commands], env=environment, check=True)


def assert_mirrors_and_takes_over(copy, prefix):
    copy.psql(block("fill-the-copy").replace("'public'", f"'public', topic_prefix => '{prefix}'"), "copy")  # the broker is shared
    wait_until(lambda: copy.sql("TABLE report", dbname="copy"), 30, "the order is in the copy")
    copy.sql("SELECT outbox.unmirror_schema('public')", dbname="copy")
    copy.sql(ORDER, ["Bob@example.com"], "copy")
    assert copy.sql("TABLE report ORDER BY id", dbname="copy") == [(1, "Ann@example.com"), (2, "Bob@example.com")]
    leftovers = "TABLE outbox.captures; TABLE outbox.messages; SELECT proname FROM pg_proc WHERE proname ^@ '_outbox_capture'"
    assert copy.psql(leftovers, "copy") == ""


@pytest.mark.parametrize(("user", "keep_owners"), [("owner", False), ("postgres", True)])
@pytest.mark.release
def test_a_copy_is_made_from_the_dump_of_an_original_with_extensions(user, keep_owners, make_cluster, kafka, unique):
    original, copy = make_cluster(), make_cluster()
    original.createdb_with_extension("shop")
    original.psql("CREATE ROLE owner LOGIN; CREATE ROLE app; ALTER DATABASE shop OWNER TO owner")
    install_outbox(original, kafka, "shop")
    original.sql("SELECT outbox.grant_producer('owner')", dbname="shop")
    fill(original, f"{unique}.")
    load(block("replace-the-original"), original, user, copy, keep_owners)
    assert_mirrors_and_takes_over(copy, f"{unique}.")


@pytest.mark.release
@pytest.mark.parametrize("keep_owners", [False, True])
def test_a_copy_is_made_from_the_dump_of_a_source_with_extensions(keep_owners, make_cluster, kafka, unique):
    original, copy = make_cluster(WITHOUT_LIBRARY), make_cluster()
    install_outbox(copy, kafka)  # another database of the copy's server is the relay
    TableSource(original).add_to(copy)
    fill(original, f"{unique}.")
    load(block("from-a-managed-database"), original, "owner", copy, keep_owners)
    copy.psql(f"""CREATE SERVER kafka FOREIGN DATA WRAPPER outbox_kafka OPTIONS ("bootstrap.servers" '{kafka.bootstrap}')""", "copy")
    assert_mirrors_and_takes_over(copy, f"{unique}.")
