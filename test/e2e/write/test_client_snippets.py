"""The code in docs/clients.md, messages.md and testing.md runs as it is written there, as a role that is only a producer.

The pages name a role, databases and topics, so this module has a cluster of its own, and each test an embedded Kafka.
"""

import json
import os
import pathlib
import re
import subprocess
import textwrap
import uuid

import pytest
from harness import Cluster, cache, catalog, install_outbox, snippets, wait_until
from harness.cluster import bindir
from harness.late_cluster import LateCluster
from harness.snippets import go, java, node, python, ruby, rust, snippet
from harness.source import WITHOUT_LIBRARY, Source, events_script

pytestmark = [pytest.mark.long, pytest.mark.manual]

TOPICS = ["orders", "reminders", "outbox.event.order", "events.Placed"]
ORDER = {"id": 7, "status": "placed"}


def php(_folder, program):
    """`program` is the name of the file and the kind of prepared statements, such as pdo-native."""
    if "pdo_pgsql" not in cache.run("php", "-m").split():
        raise cache.Unavailable("PHP has no pdo_pgsql")
    file, prepares = program.split("-")
    return ["php", f"{file}.php", prepares]


# The sender's migration without its answers. Some tests put a trigger on the table.
MIGRATION = snippet("migrations.md#migrations").partition("-- Leave the rest")[0] + "ALTER TABLE orders OWNER TO app"


@pytest.fixture(scope="module")
def server():
    with LateCluster({"fsync": "off"}) as cluster:
        cluster.dropdb(cluster.createdb_with_extension("first"))
        cluster.sql("CREATE ROLE app LOGIN")
        yield cluster


@pytest.fixture
def broker(embedded):
    for topic in TOPICS:
        embedded.create_topic(topic, partitions=1)
    return embedded


@pytest.fixture
def shop(server, broker):
    server.createdb_with_extension("shop")
    server.sql("ALTER DATABASE shop OWNER TO app")
    install_outbox(server, broker, "shop")
    server.psql(MIGRATION, "shop")
    yield
    server.dropdb("shop")


@pytest.fixture
def published(server, broker, shop):
    """published(topic): the records of this test's messages."""

    def read(topic="orders"):
        wait_until(lambda: server.value("SELECT outbox.drain('1 s')", dbname="shop"), 30, "all messages are published")
        ids = server.value("SELECT ARRAY(SELECT message_id::text FROM outbox.messages)", dbname="shop")
        return [record for record in broker.read_all(topic) if dict(record.headers).get("id", b"").decode() in ids]

    return read


@pytest.fixture
def as_app(server, shop):
    return lambda script, dbname="shop": server.psql(f"\\connect - app\n{script}", dbname)


def runner(server, tmp_path):
    """run(language, program) runs one of test/clients, with change=(file, old, new) an altered one. CalledProcessError has its output."""
    address = f"127.0.0.1:{server.port}/shop"
    environment = server.environment() | {
        "PGUSER": "app",
        "PGDATABASE": "shop",
        "DATABASE_URL": f"postgresql://app@{address}",
        "SPRING_DATASOURCE_URL": f"jdbc:postgresql://{address}?user=app",
    }

    def run_program(language, program, change=None):
        snippets.copy_programs(language.__name__, tmp_path)
        if change:
            file, old, new = change
            (tmp_path / file).write_text((tmp_path / file).read_text().replace(old, new))
        try:
            command = language(tmp_path, program)
        except cache.Unavailable as reason:
            pytest.skip(f"{program}: {reason}")
        done = subprocess.run(command, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        print(done.stdout)
        done.check_returncode()
        return done.stdout

    return run_program


@pytest.fixture
def run(server, shop, tmp_path):
    return runner(server, tmp_path)


@pytest.fixture(scope="module")
def managed():
    with Cluster(WITHOUT_LIBRARY | {"fsync": "off"}) as cluster:
        yield cluster


@pytest.fixture
def source(managed, server, shop):
    """The database shop of a server without the library. The database shop of `server` is its relay."""
    source = Source(managed, "shop")
    managed.psql(MIGRATION, "shop")
    yield source.add_to(server, "shop")
    managed.dropdb("shop")


def test_each_snippet_of_the_three_pages_has_a_test():
    tests = "".join(file.read_text() for file in [pathlib.Path(__file__), *snippets.PROGRAMS.glob("*/*")])
    links = {link for page in ("clients.md", "messages.md", "testing.md") for link in snippets.of_page(page)}
    first_examples = {"clients.md#drivers-and-orms", "messages.md#options-of-a-message"}  # test_pages.py runs them.
    assert links - first_examples == set(re.findall(r"(?:clients|messages|testing)\.md#[\w-]+", tests)) - first_examples


# ---- clients.md


DRIVERS = {
    python: ["psycopg", "asyncpg", "sqlalchemy", "django"],
    java: ["Jdbc", "Spring"],
    node: ["pg", "prisma"],
    go: ["pgx", "gorm"],
    rust: ["sqlx"],
    ruby: ["activerecord"],
    php: ["pdo-native", "pdo-emulated"],
}


def clients(all_in_release):
    """CI has psycopg. The release check has the first driver of each other language, and the further ones if `all_in_release`."""
    found = []
    for language, (first, *others) in DRIVERS.items():
        found.append(pytest.param(language, first, marks=() if language is python else pytest.mark.release))
        mark = pytest.mark.release if all_in_release else pytest.mark.soak("orm", of=f"{language.__name__}-{first}")
        found += [pytest.param(language, program, marks=mark) for program in others]
    return found


@pytest.mark.parametrize(("language", "program"), clients(all_in_release=True))
def test_a_client_writes_a_row_and_its_message_in_one_transaction(language, program, run, server, published):
    run(language, program)
    (record,) = published()
    assert (record.key, json.loads(record.value)) == (b"7", ORDER)
    written = "SELECT to_json(o), o.xmin = m.xmin FROM orders o, outbox._message m"
    assert server.sql(written, dbname="shop") == [(ORDER, True)]


@pytest.mark.parametrize(("language", "program"), clients(all_in_release=False))
def test_the_same_client_publishes_from_a_source_through_a_relay(language, program, source, published, tmp_path):
    runner(source.cluster, tmp_path)(language, program)
    source.wait_empty()
    (record,) = published()
    assert (record.key, json.loads(record.value)) == (b"7", ORDER)
    assert source.cluster.sql("SELECT to_json(o) FROM orders o", dbname="shop") == [(ORDER,)]


# The trigger runs with the row's lock, so its numbers are in the order of the commits.
CHANGES = """
INSERT INTO orders VALUES (0, ''), (1, '');
CREATE TABLE change (number serial, id bigint, status text);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
AS 'BEGIN INSERT INTO change (id, status) VALUES (NEW.id, NEW.status); RETURN NULL; END';
CREATE TRIGGER note AFTER UPDATE ON orders FOR EACH ROW EXECUTE FUNCTION note();
"""


@pytest.mark.release
@pytest.mark.parametrize("is_managed", [False, True], ids=["extension", "script"])
def test_hibernate_keeps_the_order_under_contention_without_a_flush(is_managed, request, server, published, tmp_path):
    source = request.getfixturevalue("source") if is_managed else None
    cluster = source.cluster if source else server
    cluster.psql(CHANGES, "shop")
    runner(cluster, tmp_path)(java, "Contention")
    if source:
        source.wait_empty()
    changes = cluster.sql("SELECT id::text::bytea, status::bytea FROM change ORDER BY id, number", dbname="shop")
    records = sorted(published(), key=lambda record: (record.key, record.offset))
    assert len(changes) == 600 and [(record.key, record.value) for record in records] == changes


@pytest.mark.release
def test_the_context_of_the_current_span_reaches_the_topic_from_a_source(source, published, tmp_path):
    runner(source.cluster, tmp_path)(python, "opentelemetry")
    source.wait_empty()
    (record,) = published()
    assert (record.header("traceparent"), record.header("tracestate")) == (b"00-%032x-%016x-01" % (0xABC, 0xDEF), b"shop=1")


def test_parameters_without_a_type_are_text_unless_they_are_cast(as_app, published):
    with_casts = snippet("clients.md#parameters").partition("--")[0]
    for statement in (re.sub(r"::\w+", "", with_casts), with_casts):
        as_app(f"""PREPARE call AS {statement}; EXECUTE call('orders', 'a\\000', '042', '{{"n": 1}}')""")
    assert [(r.key, r.value, r.header("n")) for r in published()] == [(b"042", rb"a\000", b"1"), (b"42", b"a\0", b"1")]


@pytest.mark.release
@pytest.mark.parametrize("prepares", ["native", "emulated"])
def test_pdo_keeps_bytes_and_backslashes_only_with_the_casts_of_the_page(prepares, run, server):
    errors = json.loads(run(php, f"parameters-{prepares}"))
    stored = server.sql("SELECT topic, key, payload FROM outbox._message", dbname="shop")
    assert errors | {topic: (key, payload) for topic, key, payload in stored} == {
        "bytes": (b"7", b"a\0\xff"),
        "bytes_without_lob": (b"7", b"a"),
        "bytes_without_cast": "22021" if prepares == "native" else (b"7", rb"\x6100ff"),
        "binary_key": (b"a\0\xff", rb'"a\\b"'),
        "binary_key_and_untyped_payload": (b"a\0\xff", rb'"a\b"'),
        "nulls": (None, None),
        "empty_object": (b"7", rb'"a\\b"'),
        "empty_array": "22023",
    }


def test_an_insert_into_the_view_returns_the_id_of_the_record(as_app, published):
    returned = as_app(snippet("clients.md#an-entity-of-an-orm"))
    (record,) = published()
    assert (record.key, record.value) == (b"42", b'{"id": 42}')
    assert record.id in returned


def test_the_trigger_announces_what_is_committed(as_app, published):
    as_app(snippet("clients.md#a-trigger"))
    as_app("INSERT INTO orders VALUES (7, 'placed'); BEGIN; UPDATE orders SET status = 'lost'; ROLLBACK; UPDATE orders SET status = 'paid'")
    records = [(r.key, json.loads(r.value), r.header("operation")) for r in published()]
    assert records == [(b"7", ORDER, b"INSERT"), (b"7", ORDER | {"status": "paid"}, b"UPDATE")]


def test_a_request_that_is_repeated_with_its_dedup_key_or_its_id_is_one_record(as_app, published):
    ids = as_app(snippet("messages.md#enqueue-once") * 2).split()
    (record,) = published()
    assert ids == [record.id] * 2
    as_app(snippet("messages.md#give-a-message-its-id") * 2)
    assert [its.id for its in published()] == [record.id, "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"]


def test_a_message_for_later_is_rescheduled_and_cancelled(as_app, published):
    assert as_app(snippet("messages.md#publish-later")).split() == ["t", "t"]
    assert published("reminders") == []


def test_a_cloudevent_has_the_headers_of_binary_mode_whatever_the_style_of_dates(server, broker, as_app):
    server.psql(snippet("messages.md#cloudevents"), "shop")
    enqueue = "SELECT outbox.enqueue('orders', 'x', 42, jsonb_build_object('ce_time', now()))"
    message_id = as_app(f"SET DateStyle = German; SET TimeZone = 'Asia/Tokyo'; {enqueue}").strip()
    *_, record = broker.consume("orders", until=lambda records: any(("ce_id", message_id.encode()) in r.headers for r in records))
    headers = {name: value.decode() for name, value in record.headers}
    assert headers.pop("ce_id") == headers.pop("outbox-id") == message_id
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?\+09:00", headers.pop("ce_time"))
    assert headers.pop("content-type") == "application/json"
    assert headers == {"ce_specversion": "1.0", "ce_source": "/shop/orders", "ce_type": "com.example.order.placed"}


def test_the_context_of_the_current_span_reaches_the_topic(run, published):
    run(python, "opentelemetry")
    (record,) = published()
    assert (record.header("traceparent"), record.header("tracestate")) == (b"00-%032x-%016x-01" % (0xABC, 0xDEF), b"shop=1")


def test_a_row_of_debeziums_table_keeps_its_id(as_app, published):
    event = uuid.uuid4()
    as_app("CREATE TABLE outboxevent (id uuid, aggregatetype varchar(255), aggregateid varchar(255), type varchar(255), payload jsonb)")
    as_app(snippet("from-debezium.md#switch-from-debezium"))
    as_app(f"""BEGIN; INSERT INTO outboxevent VALUES ('{event}', 'order', '7', 'Placed', '{{"id":7}}'); DELETE FROM outboxevent; COMMIT""")
    (record,) = published("outbox.event.order")
    assert (record.key, record.value, record.header("type"), record.id) == (b"7", b'{"id": 7}', b"Placed", str(event))


def test_a_row_of_quarkus_gets_its_topic_and_its_trace_also_after_the_table_is_created_again(server, as_app, published):
    create = "CREATE TABLE outboxevent (id uuid, aggregateid text, type text, payload text, tracingspancontext varchar(256));"
    as_app(create + snippet("from-debezium.md#switch-from-debezium") + snippet("../src/write/README.md#quarkus-trace-context"))

    def insert(key, context=None):
        server.sql("INSERT INTO outboxevent VALUES (gen_random_uuid(), %s, 'Placed', '{}', %s)", [key, context], dbname="shop", user="app")

    # As java.util.Properties.store() writes them, on Linux and on Windows.
    date, parent = "#Fri Jan 01 09:00:00 UTC 2027", f"00-{0xABC:032x}-{0xDEF:016x}-01"
    insert("parent", f"{date}\ntraceparent={parent}\n")
    insert("state", f"{date}\r\ntraceparent={parent}\r\ntracestate=shop\\=a\\:1,b\\=2\r\n")
    insert("empty", f"{date}\n")
    as_app("DROP TABLE outboxevent CASCADE;" + create)
    insert("without the trigger")
    as_app(snippet("from-debezium.md#switch-from-debezium").splitlines()[-1])
    insert("null")
    headers = {r.key: {name: value.decode() for name, value in r.headers if name != "id"} for r in published("events.Placed")}
    assert headers == {
        b"parent": {"type": "Placed", "traceparent": parent},
        b"state": {"type": "Placed", "traceparent": parent, "tracestate": "shop=a:1,b=2"},
        b"empty": {"type": "Placed"},
        b"null": {"type": "Placed"},
    }


# ---- testing.md


def test_the_tests_of_a_handler_are_those_of_the_examples():
    """test_workers.py runs them."""
    examples = snippets.ROOT / "examples/workers"
    with_sqlalchemy = snippets.ROOT / "test/e2e/receive/workers/services/drained.py"
    files = examples / "python/test_service.py", with_sqlalchemy, examples / "java/src/test/java/billing/BillingTest.java"
    for quoted, file in zip(snippets.blocks("testing.md#test-a-handler")[:3], files, strict=True):
        assert textwrap.indent(quoted, "    " * (file == with_sqlalchemy)) in file.read_text()


def check_database_for_tests(cluster):
    def as_app(script):
        return cluster.psql(f"\\connect - app\n{script}", "shop_test").splitlines()

    assert as_app(snippet("testing.md#tests-that-roll-back"))[1:] == ['orders|42|{"id": 42}']
    assert as_app("SELECT outbox.enqueue('orders', 'x'); SELECT payload, state FROM outbox.messages")[1:] == ["x|pending"]
    as_app(snippet("testing.md#tests-that-commit"))
    assert as_app("TABLE outbox.messages") == []


def test_a_suite_reads_and_removes_messages_without_kafka(make_cluster):
    cluster = make_cluster({"shared_preload_libraries": ""})
    cluster.psql("CREATE ROLE app LOGIN; CREATE DATABASE shop_test")
    cluster.psql(snippet("testing.md#testing"), "shop_test")
    check_database_for_tests(cluster)


def test_a_suite_runs_on_a_stock_postgresql_without_a_relay(make_cluster):
    cluster = make_cluster({"shared_preload_libraries": ""})
    cluster.psql("CREATE ROLE app LOGIN; CREATE ROLE shop LOGIN; CREATE DATABASE shop_test OWNER shop")
    prepare = snippet("testing.md#without-the-extension").replace("\\i outbox-events.sql", events_script())
    cluster.psql(f"\\connect - shop\n{prepare}", "shop_test")
    check_database_for_tests(cluster)
    handle = """SELECT FROM outbox.subscribe_inbox('billing', 'orders');
                SELECT FROM outbox.add_record_for_tests('billing', '100', 'ann');
                SELECT key, payload FROM outbox.receive('billing')"""
    assert cluster.psql(f"\\connect - app\n{handle}", "shop_test").split() == ["ann|100"]


DJANGO_SETTINGS = """
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "shop", "USER": "app"}}
INSTALLED_APPS = ["shop", "django.contrib.auth", "django.contrib.contenttypes"]
"""
DJANGO_MIGRATION = """
from django.db import migrations

class Migration(migrations.Migration):
    dependencies = [("auth", "__latest__")]
    operations = [migrations.RunSQL("SELECT outbox.capture('auth_group')")]
"""
DJANGO_TESTS = """
import sys
from django.contrib.auth.models import Group
from django.db import connection
from django.test import TestCase, TransactionTestCase

def place_order(number):
    with connection.cursor() as cursor:
        cursor.execute("TABLE outbox.messages")
        assert cursor.fetchall() == [], "left by the test before"
        Group.objects.create(name="captured")
        cursor.execute("SELECT outbox.enqueue('orders', 'placed', %s)", [number])

class OrderTests(TransactionTestCase):
    def setUp(self):
        with connection.cursor() as cursor:
            cursor.execute("SELECT outbox.reset_for_tests()")

    def test_an_order_is_announced(self):
        place_order(7)
        with connection.cursor() as cursor:
            cursor.execute("SELECT key FROM outbox.messages WHERE topic = 'orders'")
            self.assertEqual(cursor.fetchall(), [("7",)])

class Again(OrderTests):
    pass

class RolledBack(TestCase):
    if "--keepdb" in sys.argv:
        setUp = OrderTests.setUp
    test_once = test_again = OrderTests.test_an_order_is_announced
"""


@pytest.mark.release
@pytest.mark.parametrize("preloaded", ["", "outbox"])
def test_django_makes_its_database_for_tests_from_a_template(preloaded, make_cluster, tmp_path):
    prepare, setting = snippets.blocks("testing.md#django")
    snippets.copy_programs("python", tmp_path)
    try:
        *interpreter, _ = python(tmp_path, "django")
    except cache.Unavailable as reason:
        pytest.skip(f"django: {reason}")
    (tmp_path / "shop/migrations").mkdir(parents=True)
    for name, code in {
        "__init__": "",
        "settings": DJANGO_SETTINGS + setting,
        "tests": DJANGO_TESTS,
        "migrations/__init__": "",
        "migrations/0001_capture": DJANGO_MIGRATION,
    }.items():
        (tmp_path / f"shop/{name}.py").write_text(code)
    cluster = make_cluster({"shared_preload_libraries": preloaded})
    cluster.psql("CREATE ROLE app LOGIN;" + prepare)
    for options in ([], ["--parallel=2"], ["--keepdb"], ["--keepdb"]):
        command = [*interpreter, "-m", "django", "test", "--settings=shop.settings", "--noinput", *options]
        done = subprocess.run(command, cwd=tmp_path, env=cluster.environment(), capture_output=True, text=True, check=False)
        assert done.returncode == 0 and "Ran 4 tests" in done.stderr, done.stdout + done.stderr


@pytest.mark.release
@pytest.mark.parametrize("file", ["schema.rb", "structure.sql"])
def test_rails_dumps_and_loads_its_schema_without_a_superuser(file, cluster, embedded, tmp_path, monkeypatch):
    cluster.psql("CREATE ROLE app LOGIN;" + snippets.of_page("testing.md")["testing.md#django"][0])
    cluster.sql("CREATE DATABASE shop TEMPLATE shop_template", user="app")
    install_outbox(cluster, embedded, "shop")
    migration = "CREATE TABLE orders (id bigint PRIMARY KEY); SELECT outbox.capture('orders'); INSERT INTO orders VALUES (1)"
    cluster.psql(f"\\connect - app\n{migration}", "shop")
    monkeypatch.setenv("PATH", f"{bindir(cluster.pg_config)}:{os.environ['PATH']}")
    monkeypatch.setenv("SCHEMA", file)
    runner(cluster, tmp_path)(ruby, "schema_tasks")
    assert "bootstrap.servers" not in (tmp_path / file).read_text()
    check_database_for_tests(cluster)
    captured = cluster.psql("\\connect - app\nINSERT INTO orders VALUES (7); SELECT key FROM outbox.messages", "shop_test")
    assert captured.split() == (["7"] if file == "structure.sql" else [])


@pytest.mark.release
@pytest.mark.parametrize(
    ("language", "program", "without", "complaint"),
    [
        (python, "alembic", ("env.py", ", include_object=not_outbox", ""), "add_table.*'messages'.*remove_table"),
        (node, "prisma-migrate", ("schema.prisma", '["public"]', '["public", "outbox"]'), 'DROP TABLE "outbox"'),
        (go, "automigrate", ("main.go", "(&Order{})", "(&OutboxMessage{})"), 'CREATE TABLE "outbox"'),
        (node, "typeorm", ("typeorm.js", "synchronize: false,", ""), '"messages" is not a table'),
    ],
    ids=["alembic", "prisma", "gorm", "typeorm"],
)
def test_a_migration_tool_leaves_outbox_alone_only_with_the_setting(language, program, without, complaint, run, server):
    before = catalog.describe(server, "shop")
    run(language, program)
    assert catalog.describe(server, "shop") == before
    with pytest.raises(subprocess.CalledProcessError) as failure:
        run(language, program, without)
    assert re.search(complaint, failure.value.output)
