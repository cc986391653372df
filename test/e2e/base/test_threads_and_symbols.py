"""What outbox is in the processes of a server: threads and their signals, symbols, and the company of other extensions."""

import contextlib
import pathlib
import re
import shutil
import subprocess

import confluent_kafka
import pytest
from harness import install_outbox, segments
from harness.cluster import pg_config
from harness.released import folder_of

SIGNALS = [n for n in range(1, 65) if n not in (9, 19, 32, 33)]  # KILL and STOP cannot be blocked, 32 and 33 are glibc's


def threads(pid):
    """The names and the masks of blocked signals of a process's threads but for the first."""
    found = {}
    unless_ended = contextlib.suppress(FileNotFoundError, ProcessLookupError)  # an autovacuum worker does, and the thread of a lookup
    with unless_ended:
        for task in pathlib.Path(f"/proc/{pid}/task").iterdir():
            with unless_ended:
                status = dict(re.findall(r"^(\w+):\t(.*)$", (task / "status").read_text(), re.MULTILINE))
                # Just before a thread's file goes, Linux shows no threads and an empty mask in it.
                if task.name != str(pid) and status["Threads"] != "0":
                    found[f"{status['Name']} {task.name}"] = int(status["SigBlk"], 16)
    return found


@pytest.mark.basic
def test_the_threads_of_librdkafka_block_all_signals(shared_cluster, database, kafka, unique):
    topic = kafka.create_topic(unique)
    install_outbox(shared_cluster, kafka, database)
    shared_cluster.sql("SELECT outbox.enqueue(%s, 'x')", [topic], dbname=database)
    shared_cluster.sql("SELECT outbox.drain('2 min')", dbname=database)
    masks = threads(shared_cluster.wait_worker(database))
    assert len(masks) >= 2, masks  # its own, and one a broker
    open_ones = {name: [n for n in SIGNALS if not mask >> (n - 1) & 1] for name, mask in masks.items()}
    assert not any(open_ones.values()), open_ones


def test_no_process_but_the_worker_has_threads(cluster, kafka, unique):
    """The cluster is its own, since another database of the shared one may have a consumer."""
    topic = kafka.create_topic(unique)
    install_outbox(cluster, kafka)
    with cluster.connect(autocommit=True) as c:
        c.execute("SELECT outbox.enqueue(%s, 'x')", [topic])
        c.execute("ALTER SERVER kafka OPTIONS (ADD \"linger.ms\" '1')")  # checked by librdkafka
        c.execute("SELECT outbox.drain('2 min')")
        others = {cluster.postmaster_pid: "postmaster", c.info.backend_pid: "the session"}
        others |= {b["pid"]: b["backend_type"] for b in cluster.backends() if b["backend_type"] != "outbox worker"}
        assert {name: found for pid, name in others.items() if (found := threads(pid))} == {}


@pytest.mark.basic
@pytest.mark.static
@pytest.mark.libraries
def test_the_library_exports_nothing_but_what_postgresql_looks_up():
    library = pathlib.Path(subprocess.check_output([pg_config(), "--pkglibdir"], text=True).strip()) / "outbox.so"
    listed = subprocess.check_output(["nm", "-D", "--defined-only", library], text=True)
    symbols = [line.split()[-1].split("@")[0] for line in listed.splitlines()]
    entry_points = re.compile(r"(_PG_init|Pg_magic_func|(pg_finfo_)?outbox_\w+)$")
    assert "_PG_init" in symbols
    assert [symbol for symbol in symbols if not entry_points.match(symbol)] == []


def test_the_library_has_a_stack_protector():
    assert b"__stack_chk_fail" in subprocess.check_output(["nm", "-D", "-u", folder_of(pg_config(), "pkglibdir") / "outbox.so"])


@pytest.mark.release
@pytest.mark.static
def test_only_a_static_librdkafka_is_used_beside_that_of_another_extension(make_cluster, kafka, unique):
    """test/run static runs it with such a build. A library that is loaded first stands in for each symbol that outbox has left open."""
    is_static = "librdkafka.so" not in subprocess.check_output(["ldd", folder_of(pg_config(), "pkglibdir") / "outbox.so"], text=True)
    cluster = make_cluster(environment={"LD_PRELOAD": "librdkafka.so.1"})
    topic = kafka.create_topic(unique)
    install_outbox(cluster, kafka)
    cluster.sql("SELECT outbox.enqueue(%s, 'x')", [topic])
    assert [record.value for record in kafka.consume(topic, until=1)] == [b"x"]
    assert "librdkafka.so.1" in pathlib.Path(f"/proc/{cluster.wait_worker()}/maps").read_text()
    own = cluster.value("SELECT librdkafka FROM outbox.version()")
    assert (own != confluent_kafka.libversion()[0]) == is_static
    seen = cluster.value("SELECT seen FROM outbox.check_kafka() WHERE step = 'options'")
    assert seen.startswith(f"librdkafka {own} (static), " if is_static else f"librdkafka {own}, ")


@pytest.mark.versions
def test_it_is_loaded_from_a_folder_of_its_own(make_cluster, kafka, unique):
    """As CloudNativePG mounts it. The folder comes first in the paths, since the server under test has outbox in its own, too."""
    cluster = make_cluster(start=False)
    folder = cluster.folder / "outbox"
    (folder / "extension").mkdir(parents=True)
    shutil.copy(folder_of(pg_config(), "pkglibdir") / "outbox.so", folder)
    cluster.configure(dynamic_library_path=f"{folder}:$libdir")
    if cluster.major >= 18:
        for file in folder_of(pg_config(), "sharedir").glob("extension/outbox*"):
            shutil.copy(file, folder / "extension")
        cluster.configure(extension_control_path=f"{folder}:$system")
    cluster.start()
    topic = kafka.create_topic(unique)
    install_outbox(cluster, kafka)
    with cluster.connect(autocommit=True) as c:
        c.execute("SELECT outbox.enqueue(%s, 'x')", [topic])
        assert [record.value for record in kafka.consume(topic, until=1)] == [b"x"]
        for pid in (c.info.backend_pid, cluster.wait_worker()):
            assert set(re.findall(r"\S+/outbox\.so", pathlib.Path(f"/proc/{pid}/maps").read_text())) == {str(folder / "outbox.so")}


COMPANIONS = "pg_stat_statements,auto_explain"


@pytest.mark.parametrize("preload", [f"{COMPANIONS},outbox", f"outbox,{COMPANIONS}"])
@pytest.mark.release
def test_it_works_beside_other_extensions(make_cluster, kafka, unique, preload):
    options = {"shared_preload_libraries": preload, "auto_explain.log_min_duration": 0, "auto_explain.log_analyze": "on"}
    cluster = make_cluster(options | {"auto_explain.log_nested_statements": "on", "pg_stat_statements.track": "all"})
    topic = kafka.create_topic(unique)
    for extension in ("pg_stat_statements", "pgcrypto", "postgres_fdw"):
        cluster.sql(f"CREATE EXTENSION {extension}")
    install_outbox(cluster, kafka)
    cluster.sql("SELECT outbox.enqueue(%s, encode(public.digest('x', 'sha256'), 'hex'), 'pgcrypto')", [topic])
    enqueue_through_a_foreign_table(cluster, topic)
    cluster.sql("SELECT outbox.drain('2 min')")
    assert sorted(r.key for r in kafka.consume(topic, until=2)) == [b"pgcrypto", b"postgres_fdw"]
    assert "PANIC" not in cluster.log


def enqueue_through_a_foreign_table(cluster, topic):
    where = f"host '{cluster.host}', port '{cluster.port}', dbname 'postgres'"
    cluster.psql(f"""
        CREATE SERVER loopback FOREIGN DATA WRAPPER postgres_fdw OPTIONS ({where});
        CREATE USER MAPPING FOR postgres SERVER loopback;
        CREATE FOREIGN TABLE remote_messages (topic text, key text, payload text)
          SERVER loopback OPTIONS (schema_name 'outbox', table_name 'messages');
        INSERT INTO remote_messages VALUES ('{topic}', 'postgres_fdw', 'x');
    """)


def test_python_in_a_backend_and_librdkafka_in_the_worker_do_not_meet(shared_cluster, database, kafka, unique):
    topic = kafka.create_topic(unique)
    if not shared_cluster.sql("SELECT 1 FROM pg_available_extensions WHERE name = 'plpython3u'"):
        pytest.skip("this PostgreSQL has no plpython3u")
    install_outbox(shared_cluster, kafka, database)
    with shared_cluster.connect(database) as c:
        c.execute("CREATE EXTENSION plpython3u")
        c.execute("""
            CREATE FUNCTION announce(topic text) RETURNS text LANGUAGE plpython3u AS $$
            plan = plpy.prepare("SELECT outbox.enqueue($1, $2, $3) AS id", ["text", "text", "text"])
            try:
                with plpy.subtransaction():
                    plpy.execute(plan, [topic, "rolled back", "python"])
                    raise ValueError
            except ValueError:
                return plpy.execute(plan, [topic, "from python", "python"])[0]["id"]
            $$""")
        c.execute("SELECT announce(%s)", [topic])
    shared_cluster.sql("SELECT outbox.drain('2 min')", dbname=database)
    assert [r.value for r in kafka.read_all(topic)] == [b"from python"]


@pytest.mark.release
def test_pgaudit_logs_sessions_and_the_archive_function_but_not_worker_and_maintenance(cluster, embedded):
    if not cluster.sql("SELECT 1 FROM pg_available_extensions WHERE name = 'pgaudit'"):
        pytest.skip("this PostgreSQL has no pgaudit")
    cluster.configure(shared_preload_libraries="pgaudit,outbox", log_line_prefix="%b: ", **{"pgaudit.log": "all"})
    cluster.restart()
    install_outbox(cluster, embedded)
    cluster.psql("""
        CREATE EXTENSION pgaudit;
        CREATE TABLE taken (segment text);
        CREATE FUNCTION take(segment regclass) RETURNS void LANGUAGE sql AS 'INSERT INTO public.taken VALUES (segment)';
        SELECT outbox.set_archive_function('take(regclass)');
    """)
    segments.configure(cluster, archive_mode="function", retention="0")
    cluster.sql("SELECT outbox.enqueue(%s, 'x')", [embedded.create_topic("t")])
    assert cluster.value("SELECT outbox.drain('2 min')")
    segments.wait_dropped(cluster, segments.roll(cluster) - 1)
    audited = re.findall(r"^([\w ]+): LOG:  AUDIT: (.*)", cluster.log, re.MULTILINE)
    assert {process for process, _ in audited} == {"client backend", "outbox archive"}
    assert any(process == "outbox archive" and "INSERT INTO public.taken" in line for process, line in audited)
