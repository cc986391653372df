"""Other ways to build outbox: without Protobuf, and with the newest compilers."""

import os
import pathlib
import shutil
import subprocess

import pytest
from harness import cache, install_outbox, processes, wait_until
from harness.cluster import pg_config
from harness.fixed_registry import fixed_registry
from harness.registry import framed
from harness.released import folder_of

from write.test_schemas import URL, refused

ROOT = pathlib.Path(__file__).resolve().parents[3]
WITH_HEADERS = os.environ.get("OUTBOX_BUILD_PG_CONFIG") or pg_config()
ROW = 'syntax = "proto3"; message Row { int32 id = 1; }'


def run(*command, **environment):
    return subprocess.run([*map(str, command)], env=os.environ | environment, capture_output=True, text=True, check=False)


@pytest.fixture
def without_protobuf():
    """The pg_config of a PostgreSQL with such a build. It has the objects of the usual build, so one small file is compiled."""
    folder = processes.make_folder("pg-no-protobuf-")
    done = run(ROOT / "test/installation", folder, PG_CONFIG=WITH_HEADERS, PROTOBUF="no")
    assert done.returncode == 0, done.stderr
    yield done.stdout.strip()
    shutil.rmtree(folder)


def test_without_the_library_make_stops_and_names_both_ways(tmp_path):
    (tmp_path / "protobuf.pc").write_text("Name: protobuf\nDescription: too old to be found\nVersion: 2.0\n")
    make = ["make", "-n", "-C", ROOT, f"PG_CONFIG={WITH_HEADERS}", f"BUILD={tmp_path}", "regress-output"]
    stopped = run(*make, "PROTOBUF=", PKG_CONFIG_PATH=str(tmp_path))
    assert stopped.returncode != 0
    assert "libprotobuf-dev" in stopped.stderr
    assert "make PROTOBUF=no" in stopped.stderr
    assert run(*make, "PROTOBUF=no", PKG_CONFIG_PATH=str(tmp_path)).returncode == 0


@pytest.mark.soak
def test_a_build_without_protobuf_refuses_it_and_its_mirror_waits_for_a_build_with_it(without_protobuf, make_cluster, kafka, unique):
    assert "protobuf" not in run("ldd", f"{folder_of(without_protobuf, 'pkglibdir')}/outbox.so").stdout.replace("pg-no-protobuf", "")
    topic = kafka.create_topic(unique, partitions=1)
    cluster = make_cluster()
    install_outbox(cluster, kafka)
    cluster.sql("INSERT INTO outbox._schema VALUES (7, '', 'PROTOBUF', %s)", [ROW.encode()])
    cluster.sql("INSERT INTO outbox._topic_schema VALUES (%s, 'value', 'rows', 7, now())", [topic])
    cluster.sql(f"""CREATE TABLE original (id int PRIMARY KEY); CREATE TABLE copy (id int PRIMARY KEY);
                    SELECT outbox.capture('original', '{topic}'); INSERT INTO original VALUES (1)""")
    assert cluster.value("SELECT outbox.drain('2 min')")

    cluster.stop()
    cluster.pg_config = without_protobuf
    cluster.start()
    calls = [
        ("SELECT outbox.enqueue(%s, '{}'::jsonb)", [topic]),
        ("SELECT outbox.decode(%s)", [framed(7, b"\0")]),
        ("SELECT outbox.schema_name(%s)", [framed(7, b"\0")]),
        ("SELECT outbox.verify_table('original')", None),
    ]
    for call in calls:
        assert "PROTOBUF=no" in refused("0A000", cluster.sql, *call).message_detail
    cluster.sql("INSERT INTO original VALUES (2)")
    assert "PROTOBUF=no" in wait_until(lambda: cluster.value("SELECT min(reason) FROM outbox.dead_letters"))
    # Before the mirror exists, which would ask this registry for its own schema.
    with fixed_registry(8, ROW) as url:
        cluster.sql(f"""ALTER SERVER kafka OPTIONS (ADD "{URL}" '{url}')""")
        assert "PROTOBUF=no" in refused("0A000", cluster.sql, "SELECT outbox.set_schema('other', %s)", [ROW]).message_detail
        cluster.sql(f'ALTER SERVER kafka OPTIONS (DROP "{URL}")')
    cluster.sql("SELECT outbox.mirror('copy', %s)", [topic])
    wait_until(lambda: cluster.value("SELECT state = 'backing_off' AND reason LIKE '%PROTOBUF=no%' FROM outbox.mirrors"))
    assert [record.value for record in kafka.read_all(topic)] == [framed(7, b"\0\x08\1")]

    cluster.stop()
    cluster.pg_config = None
    cluster.start()
    cluster.sql("SELECT outbox.resend(message_id) FROM outbox.dead_letters")
    wait_until(lambda: cluster.sql("TABLE copy ORDER BY id") == [(1,), (2,)])
    assert cluster.sql("TABLE outbox.dead_records") == []


@pytest.fixture(scope="module")
def newest_compilers():
    """Installed for each run, so that they are the newest."""
    with cache.scratch() as folder:
        try:
            cache.run("micromamba", "create", "-q", "-y", "-p", folder, "-c", "conda-forge", "gxx", "clangxx")
        except cache.Unavailable as reason:
            pytest.skip(str(reason))
        yield folder / "bin"


# Only g++ has warnings that need the optimiser.
@pytest.mark.soak
@pytest.mark.parametrize(("compiler", "optimize"), [("g++", "-O2"), ("clang++", "-O0")])
def test_the_newest_compilers_have_no_warning(newest_compilers, tmp_path, compiler, optimize):
    for folder in ("src", "console", "upgrade"):
        shutil.copytree(ROOT / folder, tmp_path / folder)
    for file in ("Makefile", "outbox.control"):
        shutil.copy(ROOT / file, tmp_path)
    # They come with a C library of their own, and have to be told where this machine's other headers are.
    multiarch = cache.run("gcc", "-print-multiarch").strip()
    command = f"{newest_compilers / compiler} -idirafter /usr/include -idirafter /usr/include/{multiarch}"
    settings = [f"PG_CONFIG={WITH_HEADERS}", f"CXX={command}", f"OPTIMIZE={optimize}", "WERROR=-Werror", "BUILD=build"]
    # The console is only compiled, because their linker does not know this machine's libraries.
    settings.append(f"CONSOLE_OPTIMIZE={optimize} -c -Wno-unused-command-line-argument")
    done = run("make", "-s", "-k", f"-j{os.cpu_count()}", "-C", tmp_path, *settings, "all", "console")
    assert done.returncode == 0, done.stderr
