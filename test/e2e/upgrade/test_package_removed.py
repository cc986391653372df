"""The package is removed from a server that still has the extension. Both ways out that docs/upgrade.md gives work."""

import pathlib

import psycopg
import pytest
from harness import install_outbox, processes, released
from harness.load import drain

MANUAL = pathlib.Path(__file__).parents[3] / "docs/upgrade.md"


@pytest.fixture
def own_pg_config():
    pg_config, folder = released.copy_server()
    yield pg_config
    processes.remove_folder(folder)


def restart_with_files(cluster, files, present):
    cluster.stop()
    for file in files:
        hidden = file.with_name(f"removed-{file.name}")
        hidden.rename(file) if present else file.rename(hidden)
    cluster.configure(shared_preload_libraries="outbox" if present else "")
    cluster.start()


def test_captured_tables_take_writes_again_with_the_package_or_without_the_extension(own_pg_config, make_cluster, embedded):
    cluster = make_cluster({"outbox.enabled": "off"}, pg_config=own_pg_config)
    library, share = (released.folder_of(own_pg_config, name) for name in ("pkglibdir", "sharedir"))
    files = [library / "outbox.so", *(share / "extension").glob("outbox*")]
    embedded.create_topic("public.t", 1)
    install_outbox(cluster, embedded)
    cluster.psql("CREATE TABLE t (id integer PRIMARY KEY); SELECT outbox.capture('t'); INSERT INTO t VALUES (1); CREATE SCHEMA other")

    restart_with_files(cluster, files, present=False)
    for statement in ("INSERT INTO t VALUES (2)", "DROP EXTENSION outbox CASCADE", "DROP SCHEMA other"):
        with pytest.raises(psycopg.errors.UndefinedFile):
            cluster.sql(statement)

    cluster.configure(**{"outbox.enabled": "on"})
    restart_with_files(cluster, files, present=True)
    cluster.sql("INSERT INTO t VALUES (2)")
    drain(cluster)
    assert [record.key for record in embedded.read_all("public.t")] == [b"1", b"2"]

    restart_with_files(cluster, files, present=False)
    section = MANUAL.read_text().partition("### If the package was removed first")[2]
    cluster.psql(section.partition("```sql")[2].partition("```")[0])
    cluster.psql("INSERT INTO t VALUES (3); DROP SCHEMA other")
    assert cluster.value("SELECT count(*) FROM t") == 3
