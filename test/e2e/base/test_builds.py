"""Other ways to build outbox: without Protobuf, and with the newest compilers. And what make says where it cannot."""

import os
import pathlib
import re
import shutil
import subprocess

import pytest
from harness import cache, install_outbox, processes, wait_until
from harness.cluster import pg_config
from harness.fixed_registry import fixed_registry
from harness.registry import framed
from harness.released import OUR_COMPILER, folder_of

from write.test_schemas import URL, refused

ROOT = pathlib.Path(__file__).resolve().parents[3]
WITH_HEADERS = os.environ.get("OUTBOX_BUILD_PG_CONFIG") or pg_config()
MAKE = ["make", "-C", ROOT, f"PG_CONFIG={WITH_HEADERS}", *OUR_COMPILER]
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


def refusal_of(folder, *settings, **environment):
    """The one line with which make stops before it compiles anything. Its own folder of builds is left alone."""
    done = run(*MAKE, f"BUILD={folder}", *settings, f"{folder}/units/json.o", **environment)
    assert done.returncode != 0
    (line,) = done.stderr.splitlines()
    return line


@pytest.mark.parametrize(
    ("module", "version", "words"),
    [
        ("rdkafka", "1.8.0", "librdkafka 2.0 or newer, and pkg-config finds 1.8.0: .* make RDKAFKA=DIR"),
        ("libcurl", "7.61.1", "libcurl 7.76 or newer, and pkg-config finds 7.61.1: .*libcurl4-openssl-dev.*libcurl-devel"),
        ("libcrypto", "1.0.2k", "OpenSSL 1.1.1 or newer"),
        ("nlohmann_json", "3.7.3", "nlohmann/json 3.10 or newer"),
        ("protobuf", "3.5.0", "libprotobuf 3.12 or newer.*libprotobuf-dev.*make PROTOBUF=no"),
    ],
)
def test_make_names_a_library_that_is_too_old(tmp_path, module, version, words):
    (tmp_path / f"{module}.pc").write_text(f"Name: {module}\nDescription: too old\nVersion: {version}\n")
    assert re.search(words, refusal_of(tmp_path, "PROTOBUF=", PKG_CONFIG_PATH=str(tmp_path)))
    if module == "protobuf":
        assert run(*MAKE, "check-libraries", "PROTOBUF=no", PKG_CONFIG_PATH=str(tmp_path)).returncode == 0


def test_make_names_another_system_a_missing_tool_and_a_wrong_prefix(tmp_path):
    (tmp_path / "uname").write_text("#!/bin/sh\necho Darwin\n")
    (tmp_path / "uname").chmod(0o755)
    assert "needs Linux, and this is Darwin: use the Docker image" in refusal_of(tmp_path, PATH=f"{tmp_path}:{os.environ['PATH']}")
    assert "needs g++ 11 or newer" in refusal_of(tmp_path, "CXX=missing")
    assert "needs pkg-config" in refusal_of(tmp_path, "PKG_CONFIG=missing")
    assert "postgresql-server-dev-NN" in refusal_of(tmp_path, "PG_CONFIG=missing")
    assert "install redhat-rpm-config" in refusal_of(tmp_path, f"CFLAGS=-specs={tmp_path}/missing")
    assert "has no lib/librdkafka.a" in refusal_of(tmp_path, f"RDKAFKA={tmp_path}")


def test_make_refuses_a_static_librdkafka_that_would_leave_symbols_undefined(tmp_path):
    (tmp_path / "lib/pkgconfig").mkdir(parents=True)
    (tmp_path / "lib/librdkafka.a").symlink_to(run("gcc", "-print-file-name=librdkafka.a").stdout.strip())
    (tmp_path / "lib/pkgconfig/rdkafka.pc").write_text("Name: librdkafka\nDescription: lists no libraries\nVersion: 2.12.0\n")
    assert "its rdkafka.pc does not lead to them" in refusal_of(tmp_path, f"RDKAFKA={tmp_path}")


@pytest.mark.release
def test_a_library_from_another_prefix_is_linked_and_loaded_before_that_of_the_system(tmp_path):
    (tmp_path / "rdkafka.pc").write_text(f"Name: librdkafka\nDescription: another\nVersion: 2.12.0\nLibs: -L{tmp_path} -lrdkafka\n")
    done = run("make", "-C", ROOT, f"PG_CONFIG={WITH_HEADERS}", f"BUILD={tmp_path}", "CXX=g++", "--dry-run", PKG_CONFIG_PATH=str(tmp_path))
    assert re.search(r" -L(\S+)", done.stdout)[1] == re.search(r"-rpath,(\S+)", done.stdout)[1] == str(tmp_path)


def test_make_takes_the_flags_of_the_server_that_the_compiler_knows_before_its_own(tmp_path):
    server = tmp_path / "pg_config"
    server.write_text("#!/bin/sh\necho -D_FORTIFY_SOURCE=2 -I/elsewhere -Wshadow -O3 -flto=auto -fof-next-year -fstack-clash-protection")
    server.chmod(0o755)
    make = ["make", "-C", ROOT, "--dry-run", "--always-make", f"BUILD={tmp_path}", "CXX=g++", "OPTIMIZE=-O2"]
    expected = "g++ -fno-strict-aliasing -fwrapv -fstack-protector-strong -D_FORTIFY_SOURCE=2 -fstack-clash-protection"
    for unit in ("json", "pg"):
        assert f"{expected} -std" in run(*make, f"PG_CONFIG={WITH_HEADERS}", f"FLAGS_FROM={server}", f"{tmp_path}/units/{unit}.o").stdout
    assert f"{expected} -fPIE" in run(*make, f"PG_CONFIG={server}", "console").stdout


@pytest.mark.release
def test_make_links_without_the_warnings_of_the_server(tmp_path):
    make = ["make", "-C", ROOT, "--dry-run", "--always-make", f"PG_CONFIG={WITH_HEADERS}", f"BUILD={tmp_path}", "CXX=g++"]
    (link,) = (line for line in run(*make, "CFLAGS=-Wof-next-year -pthread").stdout.splitlines() if "-o outbox.so" in line)
    assert "-Wof-next-year" not in link
    assert "-pthread" in link


@pytest.mark.release
def test_make_install_keeps_the_static_librdkafka_of_the_build(tmp_path):
    (tmp_path / "lib64/pkgconfig").mkdir(parents=True)
    (tmp_path / "lib64/librdkafka.a").touch()
    (tmp_path / "lib64/pkgconfig/rdkafka.pc").write_text("Name: librdkafka\nDescription: empty\nVersion: 2.12.0\nLibs.private: -lm\n")
    make = ["make", "-C", ROOT, f"PG_CONFIG={WITH_HEADERS}", f"BUILD={tmp_path}", "CXX=g++"]
    assert run(*make, f"RDKAFKA={tmp_path}/", f"{tmp_path}/rdkafka-prefix").returncode == 0
    assert f"{tmp_path}/lib64/librdkafka.a" in run(*make, "--dry-run", "all", "install").stdout
    assert "librdkafka.a" not in run(*make, "--dry-run", "all").stdout


@pytest.mark.release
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
@pytest.mark.soak("version", of="the build")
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
    # libcurl's flags name one of those folders, which would then be searched first.
    settings.append(f"PKG_CONFIG=env PKG_CONFIG_SYSTEM_INCLUDE_PATH=/usr/include:/usr/include/{multiarch} pkg-config")
    # The console is only compiled, because their linker does not know this machine's libraries.
    settings.append(f"CONSOLE_OPTIMIZE={optimize} -c -Wno-unused-command-line-argument")
    done = run("make", "-s", "-k", f"-j{os.cpu_count()}", "-C", tmp_path, *settings, "all", "console")
    assert done.returncode == 0, done.stderr
