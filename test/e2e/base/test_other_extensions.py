"""outbox shares its server with other extensions, whichever is loaded first."""

import os
import pathlib
import subprocess

import harness
import psycopg
import pytest
from harness import processes, wait_until
from harness.cluster import pg_config
from harness.everything import Everything
from harness.released import folder_of
from harness.source import WITHOUT_LIBRARY

# Libraries and their extensions, in an order that they accept. test/setup installs them where Debian has them.
NEIGHBOURS = {
    "pg_stat_statements": "pg_stat_statements",
    "auto_explain": None,
    "pg_cron": "pg_cron",
    "pgaudit": "pgaudit",
    "pg_partman_bgw": "pg_partman",
    "pg_qualstats": "pg_qualstats",
    "pg_wait_sampling": "pg_wait_sampling",
    "pg_stat_kcache": "pg_stat_kcache",
    "pglogical": "pglogical",
}
# With these settings they look at every statement.
WATCHFUL = {
    "pg_stat_statements.track": "all",
    "pg_qualstats.sample_rate": 1,
    "auto_explain.log_min_duration": "1h",
    "auto_explain.log_analyze": "on",
    "auto_explain.log_nested_statements": "on",
    "pgaudit.log": "ddl",
    "wal_level": "logical",
}


@pytest.fixture(scope="session")
def library():
    """The path of harness/neighbour.cpp as a library."""
    folder = processes.make_folder("neighbour-")
    headers = folder_of(os.environ.get("OUTBOX_BUILD_PG_CONFIG") or pg_config(), "includedir-server")
    source = pathlib.Path(harness.__file__).with_name("neighbour.cpp")
    subprocess.run(["c++", "-shared", "-fPIC", "-I", headers, "-o", folder / "neighbour.so", source], check=True)
    yield str(folder / "neighbour.so")
    processes.remove_folder(folder)


@pytest.mark.parametrize("outbox_is", ["first", pytest.param("last", marks=pytest.mark.release)])
@pytest.mark.release
def test_everything_works_beside_other_extensions(make_cluster, kafka, unique, closing, library, outbox_is):
    installed = [name for name in NEIGHBOURS if (folder_of(pg_config(), "pkglibdir") / f"{name}.so").exists()]
    print("beside", *installed)
    libraries = ["outbox", *installed, library] if outbox_is == "first" else [*installed, library, "outbox"]
    cluster = make_cluster(WATCHFUL | {"shared_preload_libraries": ",".join(libraries)})
    for extension in filter(None, map(NEIGHBOURS.get, installed)):
        cluster.sql(f"CREATE EXTENSION {extension}")
    everything = Everything(cluster, make_cluster(WITHOUT_LIBRARY), kafka, unique, closing)
    with everything.running() as writer:
        wait_until(lambda: writer.error or writer.turns >= 5)
        cluster.sql("SELECT outbox.roll()")
        for load in everything.loads:
            load.wait_for_more(5)
    everything.assert_all_has_arrived()
    assert "callback_list slots" not in cluster.log and "terminated by signal" not in cluster.log


def test_an_exception_of_any_type_ends_only_the_statement_or_the_process(subscriber, library):
    cluster = subscriber.cluster
    cluster.sql(f"CREATE FUNCTION throw_number(integer) RETURNS integer LANGUAGE c IMMUTABLE AS '{library}'")
    cluster.sql("CREATE INDEX ON outbox._message (throw_number(lane))")
    with cluster.connect(autocommit=True) as session:
        with pytest.raises(psycopg.errors.InternalError_, match="an exception of an unknown type"):
            session.execute("SELECT outbox.enqueue('t', 'x')")

        subscriber.define("PERFORM throw_number(1);")
        subscriber.subscribe()
        subscriber.produce("a")
        wait_until(lambda: "outbox consumer ends: an exception of an unknown type" in cluster.log)
        subscriber.define()
        subscriber.wait_got("a")
        assert session.execute("SELECT current_user").fetchone() == ("postgres",)
