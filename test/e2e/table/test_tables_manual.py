"""The examples of docs/tables run as they are written. test_mirror_from_dump.py has those of take-over.md.

The broker is shared, so the schema `public` is replaced by one of the test's own, whose name is in each topic.
"""

import json
import os
import pathlib
import re
import shlex
import subprocess

import pytest
from harness import Cluster, install_outbox, snippets, wait_until
from harness import citus as harness_citus
from harness.cluster import bindir
from harness.copied import CLEANER
from harness.followed import QUICK, Side
from harness.load import drain
from harness.registry import Registry
from harness.source import Source, source_script

pytestmark = pytest.mark.manual

FOR_LOOKING_UP = {"codes.md", "comparison.md", "follow-topic.md", "formats.md", "reference.md", "views.md"}
CUSTOMERS = "CREATE TABLE customers (id bigint PRIMARY KEY, name text); INSERT INTO customers VALUES (1, 'Ann');"
FOLLOW = "SELECT outbox.capture_schema('public', follow => true);"
MIRROR = "SELECT outbox.mirror_schema('public', follow => true);"


def blocks(link):
    return snippets.of_page(f"tables/{link.partition('#')[0]}")[f"tables/{link}"]


def block(link):
    (code,) = blocks(link)
    return code


class Database(Side):
    def __init__(self, cluster, dbname, schema):
        super().__init__(cluster, dbname)
        self.schema = schema
        self.run(f"""CREATE SCHEMA {schema}; GRANT USAGE ON SCHEMA {schema} TO PUBLIC;
                     ALTER DATABASE {dbname} SET search_path = {schema}""")

    def psql(self, script):
        return self.cluster.psql(re.sub(r"\bpublic\b", self.schema, script), self.dbname)

    def wait_printed(self, query, printed):
        """The query fails as long as the copy lacks a table or a column."""
        self.wait(lambda: self.cluster.psql(query, self.dbname, check=False).strip() == printed)


@pytest.fixture(scope="module")
def server():
    with Cluster(QUICK | {"fsync": "off"}) as cluster:
        cluster.sql("CREATE ROLE copier; CREATE ROLE app")
        yield cluster


@pytest.fixture
def make_database(server, kafka, unique):
    names = []

    def make(name):
        names.append(server.createdb_with_extension(f"{unique}_{name}"))
        install_outbox(server, kafka, names[-1])
        return Database(server, names[-1], unique)

    yield make
    for name in names:
        server.dropdb(name)


@pytest.fixture
def original(make_database):
    return make_database("original")


@pytest.fixture
def copy(make_database):
    return make_database("copy")


def test_the_first_example_of_each_guide_has_a_test():
    tests = pathlib.Path(__file__).read_text()
    for page in (snippets.ROOT / "docs/tables").glob("*.md"):
        if page.name not in FOR_LOOKING_UP | {"take-over.md"}:
            first = next(iter(snippets.of_page(f"tables/{page.name}")))
            assert f'"{first.removeprefix("tables/")}"' in tests


@pytest.mark.basic
def test_the_first_page_leads_to_a_copy_that_follows_a_migration(original, copy, kafka):
    publish, mirror, read, migrate, read_again = blocks("README.md#copy-tables-through-kafka")

    def shown(query):
        return query.partition("-- ")[2].strip().replace(" | ", "|")

    original.psql(publish)
    copy.psql(mirror)
    copy.wait_printed(read, shown(read))
    original.psql(migrate)
    copy.wait_printed(read_again, shown(read_again))
    original.psql(block("follow.md#follow-migrations"))
    copy.wait_printed("SELECT country FROM customers", "NZ")
    records = kafka.read_all(f"{original.schema}.customers", f"{original.schema}.orders")
    assert records and not [record for record in records if b"hush" in record.value]
    for side in original, copy:
        side.wait_printed(block("production.md#copy-tables-in-production") + "SELECT 'no more'", "no more")
    assert copy.rows("SELECT dead FROM outbox.mirrors") == [(0,)] * 2

    for side, statement in zip((copy, original), block("remove.md#stop-copying-tables").splitlines(), strict=True):
        side.psql(statement)
        assert side.psql("TABLE outbox.captures; TABLE outbox.mirrors; TABLE outbox.followed_schemas") == ""
    assert copy.psql(read_again).strip() == shown(read_again)


def test_secrets_are_left_out_until_their_table_is_named(original):
    original.psql("CREATE TABLE cards (number text PRIMARY KEY); CREATE TABLE users (id int PRIMARY KEY, ssn text, password_hash text)")
    trial = block("secrets.md#keep-secrets-out-of-kafka")
    assert re.search(r"^cards\|.*excluded", original.psql(trial), re.MULTILINE)
    assert original.psql("TABLE outbox.captures") == ""
    original.psql(trial.replace("ROLLBACK", "COMMIT") + block("secrets.md#exclude-a-secret-before-it-exists"))
    original.psql("ALTER TABLE users ADD iban text; INSERT INTO users VALUES (1, 'a', 'b', 'c')")
    original.psql(block("secrets.md#publish-what-you-have-excluded") + "INSERT INTO users VALUES (2, 'a', 'b', 'c')")
    sent = original.rows(f"SELECT payload FROM outbox.messages WHERE topic = '{original.schema}.users' AND headers ->> 'op' = 'insert'")
    assert sorted((json.loads(payload) for (payload,) in sent), key=len) == [
        {"id": 1},
        {"id": 2, "ssn": "a", "password_hash": "b", "iban": "c"},
    ]


def test_one_table_is_captured_mirrored_and_repaired(original, copy):
    original.psql(CUSTOMERS + block("capture.md#publish-one-table"))
    assert original.value("SELECT outbox.drain()")
    copy.psql(block("mirror.md#fill-a-table-from-a-topic"))
    copy.wait_printed("TABLE customers", "1|Ann")
    assert original.psql(block("repair.md#compare-and-repair")).startswith("1|0|0|0|")
    copy.psql("UPDATE customers SET name = 'Bo'")
    assert copy.psql(block("repair.md#repair-a-copy")).startswith("1|0|1|0|")
    assert copy.rows("TABLE customers") == [(1, "Ann")]

    check = block("personal-data.md#check-the-copies")
    copy.wait(lambda: not copy.rows(check))
    copy.psql("SELECT outbox.pause_subscription('public.customers')")
    copy.wait(lambda: copy.rows(check))


def test_a_schema_is_published_and_a_table_swapped_without_follow(original, kafka):
    original.psql("""CREATE TABLE schema_migrations (version text PRIMARY KEY); CREATE TABLE users (id int PRIMARY KEY, password_hash text);
                     CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO users VALUES (1, 'hush'); INSERT INTO orders VALUES (1)""")
    original.psql(block("without-follow.md#migrate-without-follow"))
    original.psql("CREATE TABLE orders_new (id int PRIMARY KEY); INSERT INTO orders_new VALUES (2)")
    original.psql(block("without-follow.md#swap-two-tables"))
    assert original.value("SELECT outbox.drain()")
    assert [record.value for record in kafka.read_all(f"{original.schema}.users")] == [b'{"id":1}']
    assert {record.key: record.value for record in kafka.read_all(f"{original.schema}.orders")} == {b"1": None, b"2": b'{"id":2}'}


def test_tables_get_the_topics_of_debezium(original):
    original.psql(CUSTOMERS + block("from-debezium.md#move-tables-from-debezium") + "UPDATE customers SET name = 'Bo'")
    ((topic, payload),) = original.rows("SELECT topic, payload FROM outbox.messages")
    assert (topic, json.loads(payload)["after"]) == (f"shop.{original.schema}.customers", {"id": 1, "name": "Bo"})


def test_a_test_database_gets_topics_of_its_own(original):
    assert f"|test_1.{original.schema}.customers|captured" in original.psql(CUSTOMERS + block("testing.md#test-with-captured-tables"))


@pytest.mark.release
def test_a_role_that_is_not_a_superuser_makes_a_copy_that_another_may_read(original, copy):
    original.psql(CUSTOMERS + FOLLOW)
    copy.psql(block("rights.md#rights-for-copying-tables"))
    copy.wait_printed("SET ROLE app; TABLE customers", "1|Ann")


@pytest.mark.release
def test_a_report_waits_for_the_chosen_tables_of_two_services(make_database, copy, server):
    tables = """CREATE TABLE orders (id int PRIMARY KEY); CREATE TABLE audit_log (id int PRIMARY KEY); INSERT INTO orders VALUES (1);
                CREATE TABLE users (id int PRIMARY KEY, email text); INSERT INTO users VALUES (1, 'ann@example.com');"""
    copy.psql(block("report.md#report-from-a-copy"))
    for name in "shop", "billing":
        service = make_database(name)
        service.psql(tables + FOLLOW.replace("follow", f"topic_prefix => '{name}.', follow"))
        service.wait("SELECT origin IS NOT NULL FROM outbox.followed_schemas")
        environment = server.environment() | {
            "PATH": f"{bindir(server.pg_config)}:{os.environ['PATH']}",
            "ORIGINAL": f"postgresql://postgres@127.0.0.1:{server.port}/{service.dbname}",
            "COPY": f"postgresql://postgres@127.0.0.1:{server.port}/{copy.dbname}",
        }
        script = block("report.md#wait-for-a-commit").replace("public", service.schema)
        subprocess.run(["bash", "-e", "-c", script], env=environment, check=True, timeout=120)
    assert copy.psql("SELECT target::text FROM outbox.mirrors ORDER BY 1").split() == ["billing.orders", "billing.users", "shop.orders"]
    assert copy.psql("TABLE shop.orders; TABLE billing.users").split() == ["1", "1"]
    assert None not in [until for _, until, _ in copy.rows(block("report.md#how-old-is-the-copy"))]


@pytest.mark.release
def test_a_managed_database_gets_the_larger_script_and_a_copy(cluster_of_sources, copy, unique):
    source = Source(cluster_of_sources, unique).add_to(copy.cluster, copy.dbname)
    original = Database(cluster_of_sources, unique, unique)
    original.run(f"ALTER SCHEMA {unique} OWNER TO owner")
    load, publish = block("managed.md#publish-the-tables-of-a-managed-database").split("\n", 1)
    assert load == r"\i build/outbox-source.sql"
    cluster_of_sources.psql(f"\\connect - owner\n{source_script()}", unique)
    source.sql("CREATE TABLE users (id int PRIMARY KEY, name text); INSERT INTO users VALUES (1, 'Ann')")
    original.psql(f"\\connect - owner\n{publish}{block('managed.md#migrations-that-can-publish-a-secret')}")
    source.sql("INSERT INTO users VALUES (2, 'Bo', 'hush')")
    copy.psql(MIRROR)
    copy.wait_printed("TABLE users ORDER BY id", "1|Ann\n2|Bo")
    compare = block("managed.md#compare-and-repair").replace("'shop'", f"'{unique}'").replace("orders", "users")
    assert "2|0|0|0|" in copy.psql(compare)
    cluster_of_sources.dropdb(unique)


@pytest.mark.release
def test_an_avro_table_moves_to_a_new_topic_for_a_new_type(original, closing):
    registry = closing(Registry(compatibility="BACKWARD"))
    original.psql("CREATE TABLE orders (id int PRIMARY KEY, number int); INSERT INTO orders VALUES (1, 7)")
    original.psql(block("avro.md#publish-tables-as-avro").replace("http://registry:8081", registry.url) + block("avro.md#migrations"))
    ((topic, row),) = original.rows("SELECT topic, outbox.decode(payload_bytes) FROM outbox.messages")
    assert (topic, row["number"]) == (f"{original.schema}.orders.v2", "7")


@pytest.mark.release
@pytest.mark.skipif(not harness_citus.is_installed(), reason=harness_citus.MISSING)
def test_a_distributed_table_is_captured_at_the_coordinator(kafka, unique, closing):
    citus = closing(harness_citus.Citus(kafka))
    citus.run(f"CREATE TABLE {unique} (id int PRIMARY KEY)")
    citus.run(f"SELECT create_distributed_table('{unique}', 'id')")
    citus.run(f"INSERT INTO {unique} VALUES (1)")
    citus.coordinator.psql(block("citus.md#capture-a-distributed-table").replace("orders", unique))
    citus.drain()
    assert [record.value for record in kafka.read_all(f"public.{unique}")] == [b'{"id":1}']


@pytest.mark.release
def test_kafka_forgets_a_deleted_row_after_its_deadline(cluster, make_real_kafka):
    kafka = make_real_kafka(CLEANER)
    install_outbox(cluster, kafka)
    cluster.psql("""CREATE TABLE customers (id int PRIMARY KEY, name text); SELECT outbox.capture('customers');
        INSERT INTO customers SELECT 1, 'Annabel' UNION SELECT generate_series(2, 30), 'Bo';
        DELETE FROM customers WHERE id = 1""")
    drain(cluster)

    def has_name():
        return any(b"Annabel" in (record.value or b"") for record in kafka.read_all("public.customers"))

    assert has_name()
    command = block("personal-data.md#erase-personal-data-from-topics-and-copies")
    command = command.replace("127.0.0.1:9092", kafka.bootstrap).replace("\\\n", "")
    for its in (command, command.replace("1209600000", "1000,min.compaction.lag.ms=0")):
        kafka.tool("kafka.admin.ConfigCommand", *shlex.split(its)[1:])
    backfill = block("personal-data.md#keep-kafka-compacting")
    wait_until(lambda: cluster.psql(backfill) == "" and not has_name(), interval=1)


@pytest.mark.release
def test_a_tombstone_erases_a_kept_row(follow):
    pair = follow("""CREATE TABLE customers (id int PRIMARY KEY) PARTITION BY RANGE (id);
                     CREATE TABLE old PARTITION OF customers DEFAULT; INSERT INTO customers VALUES (41), (42)""")
    pair.wait_equal("customers")
    pair.original.run("DROP TABLE old; SELECT outbox.accept_differences('customers')")
    pair.original.run(block("personal-data.md#erase-a-kept-row").replace("public.", f"{pair.prefix}public."))
    assert pair.copy.has_copied(pair.original)
    assert pair.copy.rows("TABLE customers") == [(41,)] and pair.copy.problems() == pair.original.problems() == []
