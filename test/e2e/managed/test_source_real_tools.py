"""Real runs of Debezium, Alembic and Flyway on the scripts, by docs/migrations.md. test_source_tools.py has their causes in CI."""

import re
import subprocess

import pytest
from harness import Cluster, cache, snippets
from harness.debezium import Debezium
from harness.source import WITHOUT_LIBRARY, Source, TableSource, events_script, released_script, source_script

from managed.test_source_tools import assert_captures_work
from upgrade.test_source_versions import present_version, schema_of

pytestmark = [pytest.mark.release, pytest.mark.timeout(1800)]  # The tools may have to be fetched.


@pytest.fixture(scope="module")
def managed():
    with Cluster(WITHOUT_LIBRARY | {"wal_level": "logical"}) as cluster:
        yield cluster


def available(start, *arguments, **options):
    try:
        return start(*arguments, **options)
    except cache.Unavailable as reason:
        pytest.skip(f"the tool cannot be had: {reason}")


def script_after(earlier):
    """A database that has an earlier release keeps using the whole script."""
    return source_script() if earlier else events_script()


def run(folder, *command):
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[:1000] + done.stderr[-1000:]
    return done.stdout


def assert_is_as_from_psql(source):
    """The dump has the text of each function, so it shows any character that the tool has changed."""
    source.sql("SELECT outbox.grant_producer('app'), outbox.grant_relay('relay')")
    assert source.value("SELECT version FROM outbox.backlog") == present_version()
    assert set(schema_of(Source(source.cluster, f"{source.dbname}_new"))) - set(schema_of(source)) == set()
    if not source.value("SELECT outbox._has_tables()"):
        source.sql(source_script())
    assert set(schema_of(TableSource(source.cluster, f"{source.dbname}_whole"))) - set(schema_of(source)) == set()
    assert_captures_work(source)


@pytest.mark.parametrize(
    "earlier", [None, pytest.param("0.8", marks=pytest.mark.soak("version", of="new"))], ids=["new", "updated from 0.8"]
)
def test_debezium_3_6_starts_beside_the_script_and_publishes_no_message(earlier, managed, unique, closing):
    source = Source(managed, unique, script=earlier and released_script(earlier))
    source.sql(script_after(earlier))
    source.sql("CREATE TABLE t (id integer PRIMARY KEY); INSERT INTO t VALUES (1); SELECT outbox.enqueue('t', 'before')")
    name, _, value = re.search(r"\| Debezium \| `(.*?)`", (snippets.ROOT / "docs/migrations.md").read_text())[1].partition("=")
    properties = {"database.dbname": unique, "slot.name": unique, "publication.autocreate.mode": "all_tables"}
    debezium = closing(available(Debezium, managed, properties | {"schema.include.list": None, name: value}, version="3.6.1.Final"))
    debezium.wait_for("public.t")
    source.sql("SELECT outbox.enqueue('t', 'after'); DELETE FROM outbox._outgoing; INSERT INTO t VALUES (2)")
    debezium.wait_for("public.t", 2)
    assert {topic for topic, *_ in debezium.all_records()} == {"debezium.public.t"}


@pytest.mark.parametrize(("mode", "earlier"), [("--sql", None), ("online", "0.8")], ids=["installs with --sql", "updates online"])
def test_alembic_installs_and_updates_the_script(mode, earlier, managed, unique, tmp_path):
    source = Source(managed, unique, script=earlier and released_script(earlier))
    if not earlier:
        source.sql("DROP SCHEMA outbox CASCADE")
    snippets.copy_programs("python", tmp_path)
    alembic = [*available(snippets.python, tmp_path, "alembic")[:-1], "-m", "alembic"]
    run(tmp_path, *alembic, "init", "migrations")
    settings, url = tmp_path / "alembic.ini", f"postgresql+psycopg://owner@127.0.0.1:{managed.port}/{unique}"
    settings.write_text(re.sub(r"(?m)^sqlalchemy.url.*", f"sqlalchemy.url = {url}", settings.read_text()))
    versions = tmp_path / "migrations/versions"
    (versions / "outbox-events.sql").write_text(script_after(earlier))
    (versions / "outbox.py").write_text("revision, down_revision = '1', None\n" + snippets.blocks("migrations.md#the-script")[0])
    if mode == "online":
        run(tmp_path, *alembic, "upgrade", "head")
    else:
        script = run(tmp_path, *alembic, "upgrade", "head", "--sql")
        managed.run("psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-U", "owner", "-d", unique, "-f", "-", input=script)
    assert_is_as_from_psql(source)


def test_flyway_installs_and_updates_the_script_and_does_so_again_after_clean(managed, unique, tmp_path):
    source = Source(managed, unique)
    source.sql("DROP SCHEMA outbox CASCADE")
    snippets.copy_programs("flyway", tmp_path)
    migrate = [*available(snippets.java, tmp_path, "Migrate"), f"jdbc:postgresql://127.0.0.1:{managed.port}/{unique}"]
    (sql := tmp_path / "sql").mkdir()
    (sql / "V1__outbox.sql").write_text(released_script("0.8"))
    run(tmp_path, *migrate)
    (sql / "V2__outbox.sql").write_text(source_script())
    run(tmp_path, *migrate)
    assert_is_as_from_psql(source)

    (sql / "afterClean.sql").write_text(snippets.blocks("migrations.md#the-script")[1])
    run(tmp_path, *migrate, "clean")
    assert_captures_work(source)

    source.sql("DROP TABLE users")
    (sql / "V1__outbox.sql").write_text(events_script())
    run(tmp_path, *migrate, "clean")
    assert_captures_work(source)
