"""outbox-relay: one command that is a whole relay, and that can be thrown away."""

import base64
import os
import signal
import subprocess
import time

import pytest
from harness import Cluster, measured, processes, released, wait_until
from harness.relay_command import Machine
from harness.source import WITHOUT_LIBRARY, Source, released_script, source_script

# These tests stay in the process of the console's, so that only one waits for the compiler.
pytestmark = [pytest.mark.xdist_group("console"), pytest.mark.long]

ENQUEUE = "SELECT count(outbox.enqueue(%s, n, 'key')) FROM generate_series(%s::integer, %s) n"
SECRET = "s3cret ' \\ $(x) `x` :x"
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can choose a user id")


@pytest.fixture
def source(shared_source):
    return shared_source


@pytest.fixture
def machine(source, kafka, closing):
    return closing(Machine(kafka))


@pytest.fixture
def topic(kafka, unique):
    return kafka.create_topic(unique, partitions=1)


def values(kafka, topic):
    return [int(record.value) for record in kafka.read_all(topic)]


def basic(role, password):
    return {"Authorization": "Basic " + base64.b64encode(f"{role}:{password}".encode()).decode()}


def test_the_command_publishes_and_a_pause_outlasts_its_kill(machine, source, kafka, topic, unique):
    other = kafka.create_topic(f"{unique}_other", partitions=1)
    first = machine.start(source, PGPORT=1, PGHOST="/nowhere", PGUSER="nobody", PGDATA="/nowhere")
    source.sql(ENQUEUE, [topic, 1, 3])
    source.wait_empty()
    assert "outbox_source_up" in first.request("/metrics").text
    machine.sql(f"SELECT outbox.pause_topic('{topic}')")
    machine.wait("SELECT rules_saved FROM outbox.sources")
    source.sql(ENQUEUE, [topic, 4, 6])

    (left,), pids = machine.tmp.iterdir(), first.pids()
    first.stop(signal.SIGKILL)
    second = machine.start(source)
    source.sql(ENQUEUE, [other, 1, 1])
    kafka.consume(other, until=1)
    assert values(kafka, topic) == [1, 2, 3]
    assert not left.exists() and not any(map(processes.is_alive, pids))

    machine.sql(f"SELECT outbox.resume_topic('{topic}')")
    source.wait_empty()
    assert values(kafka, topic) == [1, 2, 3, 4, 5, 6]
    pids = second.pids()
    assert second.stop() == 0
    assert list(machine.tmp.iterdir()) == [] and not any(map(processes.is_alive, pids))


@pytest.mark.release
def test_a_relay_that_waits_is_ready_and_takes_over_after_sigint(machine, source, kafka, topic):
    first = machine.start(source).wait_ready()
    first.wait_log("outbox fetches from source")
    stranger = machine.tmp / "outbox-relay.backup"
    stranger.mkdir()
    os.chown(stranger, machine.as_user.get("user", -1), -1)
    second = machine.start(source).wait_ready()
    assert "another relay has this source" in second.log
    assert len(list(machine.tmp.iterdir())) == 3
    assert "several relays run" in machine.psql("-c", "SELECT").stderr

    assert first.stop(signal.SIGINT) == 0
    source.sql(ENQUEUE, [topic, 1, 3])
    source.wait_empty()
    assert values(kafka, topic) == [1, 2, 3] and machine.sql("SELECT fetched FROM outbox.sources") == "3"
    assert second.stop() == 0
    assert list(machine.tmp.iterdir()) == [stranger]
    assert "no relay of this user runs" in machine.psql().stderr


@pytest.mark.release
def test_files_run_in_order_before_anything_is_fetched_and_can_add_a_source(machine, source, kafka, topic, closing):
    second = Source(closing(Cluster(WITHOUT_LIBRARY)))
    for number, each in enumerate([source, second]):
        each.sql(ENQUEUE, [topic, number, number])
    machine.file(f"SELECT outbox.add_source('second', '{second.conninfo}'); ALTER SYSTEM SET max_connections = 44", "sql/1.sql")
    machine.file("SELECT outbox.keep_rules_in('second')", "sql/2.sql")
    machine.file("DO 'BEGIN ASSERT NOT current_setting(''outbox.enabled'')::boolean; END'", "sql/3.sql")
    rule = machine.file(f"""SELECT outbox.set_record_format('{topic}', headers => '{{"team": "é"}}')""", "the rule's file")
    machine.start(source, machine.folder / "sql", rule, OUTBOX_SOURCE_NAME="first", OUTBOX_READ_TOPICS="orders, shop.*")
    assert [record.header("team") for record in kafka.consume(topic, until=2)] == ["é".encode()] * 2
    machine.wait("SELECT array_agg(rules_saved ORDER BY name) = '{NULL,t}' FROM outbox.sources")
    assert machine.sql("SHOW max_connections") == "44"
    assert machine.sql("SELECT may_read FROM outbox.sources ORDER BY name").split() == ["{orders,shop.*}", "{}"]


def refusal(machine, source, *arguments, **variables):
    relay = machine.start(source, *arguments, **variables)
    assert relay.wait_exit() == 1, relay.log
    assert "s3cret" not in relay.log and list(machine.tmp.iterdir()) == []
    return relay.log


def test_a_mistake_in_the_arguments_or_variables_ends_it_before_a_server_starts(machine, source):
    assert "arguments are files" in refusal(machine, None, "postgres://relay:s3cret@127.0.0.1/shop")
    assert "arguments are files" in refusal(machine, None, "--source=password=s3cret")
    assert "no option --port" in refusal(machine, source, "--port", "1")
    assert "rules.sql is missing" in refusal(machine, source, "rules.sql")
    assert "no file that ends in .sql" in refusal(machine, source, machine.tmp)
    assert "only one of" in refusal(machine, source, OUTBOX_SOURCE_FILE=machine.file("password=s3cret"))
    assert "OUTBOX_MONITOR_PASSWORD_FILE" in refusal(machine, source, OUTBOX_MONITOR_PASSWORD_FILE=machine.file(""))
    assert "OUTBOX_LISTEN must be like" in refusal(machine, source, OUTBOX_LISTEN="tcp://127.0.0.1:8432")
    assert "set TMPDIR" in refusal(machine, source, TMPDIR=machine.folder / "missing")


@pytest.mark.parametrize(
    ("variables", "sql", "words"),
    [
        ({}, "\nSELECT outbox.add_source('b' 'port={port}\n password=s3cret');", ".sql:3: ERROR:  syntax error"),
        *(
            pytest.param(*mistake, marks=pytest.mark.release)
            for mistake in [
                ({}, "SELECT outbox.add_source('b', 'host=127.0.0.1 port={port}')", "no file says where the rules are kept"),
                ({}, "BEGIN; SELECT outbox.pause_topic('orders');", "BEGIN lacks its COMMIT"),
                ({"OUTBOX_SOURCE": "postgres://relay:s3cret@x@127.0.0.1/shop"}, "", "%40"),
                ({"OUTBOX_SOURCE": "host=127.0.0.1 password=s3cret sslmode=required"}, "", "default has an invalid sslmode"),
                ({"OUTBOX_KAFKA": "127.0.0.1:99999"}, "", "invalid bootstrap.servers"),
                ({"OUTBOX_SOURCE": None}, "", "Set OUTBOX_SOURCE"),
                ({"OUTBOX_KAFKA": None}, "", "Set OUTBOX_KAFKA"),
                ({"OUTBOX_KAFKA_PROPERTIES": "sasl.password=s3cret\nlinger.ms=soon"}, "", "linger.ms"),
                ({"OUTBOX_LISTEN": "taken"}, "", "Address already in use"),
            ]
        ),
    ],
)
def test_a_mistake_in_the_set_up_ends_it_with_a_message_that_has_no_password(machine, source, variables, sql, words):
    variables = {name: source.cluster.port if value == "taken" else value for name, value in variables.items()}
    assert words in refusal(machine, source, machine.file(sql.format(port=source.cluster.port)), **variables)


@pytest.mark.release
def test_it_waits_and_says_so_while_the_source_its_script_or_kafka_is_missing(make_cluster, embedded, closing):
    cluster = make_cluster(WITHOUT_LIBRARY)
    source = Source(cluster, script=released_script(released.LAST))
    source.sql("ALTER SCHEMA outbox RENAME TO hidden")
    cluster.stop()
    embedded.create_topic("orders", 1)
    embedded.down()
    machine = closing(Machine(embedded))
    relay = machine.start(f"{source.conninfo} password=s3cret")

    def waits(words):
        relay.wait_log(words)
        assert (relay.request("/livez").status, relay.request("/readyz").status) == (200, 503)

    waits("Connection refused")
    cluster.start()
    waits('does not fetch.*(schema "outbox"|script is missing)')
    source.sql("ALTER SCHEMA hidden RENAME TO outbox")
    waits("does not fetch.*is older than this relay")
    machine.wait("SELECT code = 'older_source' FROM outbox.sources")
    source.sql(source_script())
    machine.wait("SELECT state = 'running' FROM outbox.sources")
    machine.wait("SELECT bool_or(code = 'brokers_down') FROM outbox.workers")
    waits(f"outbox worker.*{embedded.bootstrap}")
    source.sql(ENQUEUE, ["orders", 1, 1])
    embedded.up()
    relay.wait_ready()
    source.wait_empty()
    assert "s3cret" not in relay.log


def assert_only_the_logged_link_opens_the_console(relay, topic):
    pause = ("/api/pause-topic", "POST", f'{{"topic": "{topic}", "paused": true}}')
    for guess in ({}, {"Outbox-Console": "0" * 32}):
        assert [relay.request("/api/overview", headers=guess).status, relay.request(*pause, guess).status] == [403, 403]
    assert [relay.request(path).status for path in ("/livez", "/readyz", "/metrics")] == [200, 200, 200]
    assert "outbox_topic_paused{" not in relay.request("/metrics").text

    secret = relay.wait_link().partition("?secret=")[2]
    assert relay.request(*pause, {"Outbox-Console": secret}).status == 200
    assert "outbox_topic_paused{" in relay.request("/metrics").text
    assert not any(secret.encode() in line for line in relay.command_lines())


def assert_refuses_messages_and_subscriptions(machine, source):
    for statement in (
        "SELECT outbox.enqueue('orders', 'placed')",
        "INSERT INTO outbox.messages (topic) VALUES ('orders')",
        "SELECT outbox.subscribe_inbox('billing', 'orders')",
        "SELECT outbox.subscribe_outcomes('shop', 'orders')",
        "SELECT outbox.set_ack_topic('acks')",
    ):
        said = machine.psql("-c", statement).stderr
        assert "in the database of outbox-relay" in said and f'such as "{source.dbname}" on 127.0.0.1' in said, statement


@pytest.mark.release
def test_by_default_its_console_needs_the_logged_link_and_its_database_refers_applications_to_the_source(machine, source, topic):
    relay = machine.start(source).wait_ready()
    assert_refuses_messages_and_subscriptions(machine, source)
    assert_only_the_logged_link_opens_the_console(relay, topic)


def test_beyond_loopback_all_but_the_probes_need_a_login(source, kafka, topic, closing):
    machine = closing(Machine(kafka, user="root"))
    password = machine.file(SECRET + "\n")
    password.chmod(0o600)
    # Any address but 127.0.0.1 counts as beyond.
    relay = machine.start(source, OUTBOX_LISTEN="127.0.0.2:0", OUTBOX_OPERATOR_PASSWORD_FILE=password, OUTBOX_MONITOR_PASSWORD="m")
    relay.wait_ready()
    assert [relay.request(path).status for path in ("/livez", "/metrics", "/api/overview")] == [200, 401, 401]
    logins = [("monitor", "m"), ("monitor", SECRET), ("postgres", "x"), ("console", "x")]
    assert [relay.request("/metrics", headers=basic(*login)).status for login in logins] == [200, 401, 401, 401]

    def pause_as(role, password):
        cookie = relay.request("/api/login", "POST", f"{role}\n{password}").headers["Set-Cookie"].partition(";")[0]
        return relay.request("/api/pause-topic", "POST", f'{{"topic": "{topic}", "paused": true}}', {"Cookie": cookie}).status

    assert (pause_as("monitor", "m"), pause_as("operator", SECRET)) == (403, 200)
    assert '"role": "operator"' in relay.log and "s3cret" not in relay.log
    assert not any(b"s3cret" in line for line in relay.command_lines())
    assert relay.stop() == 0 and list(machine.tmp.iterdir()) == []


@pytest.mark.release
def test_beyond_loopback_and_without_passwords_only_the_probes_answer(machine, source):
    relay = machine.start(source, OUTBOX_LISTEN="127.0.0.2:0").wait_ready()
    assert relay.request("/api/login").text == '["postgres"]'
    assert "set OUTBOX_OPERATOR_PASSWORD" in relay.log
    assert [relay.request("/metrics", headers=basic("monitor", password)).status for password in ("", "x")] == [401, 401]


@pytest.mark.release
@pytest.mark.timed
@pytest.mark.parametrize("hangs", ["Kafka", "a process of the server", "a file"])
def test_it_ends_within_ten_seconds_whatever_hangs(source, embedded, closing, request, hangs):
    embedded.create_topic("orders", 1)
    machine = closing(Machine(embedded))
    if hangs == "a file":
        relay = machine.start(source, machine.file("SELECT pg_sleep(3600)"))
        wait_until(lambda: machine.psql("-c", "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'").stdout)
    else:
        relay = machine.start(source)
        source.sql(ENQUEUE, ["orders", 1, 1])
        source.wait_empty()
        embedded.delay(3_600_000)
        source.sql(ENQUEUE, ["orders", 2, 2])
        machine.wait("SELECT pending = 1 FROM outbox.sources")
    if hangs == "a process of the server":
        worker = int(machine.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'outbox worker'"))
        request.addfinalizer(lambda: processes.end_processes([worker]))
        os.kill(worker, signal.SIGSTOP)
    began = time.monotonic()
    assert relay.stop() == 0
    measured("seconds until outbox-relay has ended", time.monotonic() - began, below=10)
    assert list(machine.tmp.iterdir()) == []
    assert source.value("SELECT waiting FROM outbox.backlog") == (hangs != "a file")


@pytest.mark.release
def test_the_command_fails_when_its_server_has_ended(machine, source):
    relay = machine.start(source).wait_ready()
    (pid_file,) = machine.tmp.glob("*/server/data/postmaster.pid")
    os.kill(int(pid_file.read_text().split()[0]), signal.SIGQUIT)
    assert relay.wait_exit() == 1 and "the server has ended" in relay.log


@pytest.mark.release
@needs_root
def test_it_runs_as_process_1_under_a_user_id_without_a_name_and_with_a_read_only_root(source, kafka, topic, closing):
    machine = closing(Machine(kafka, user="root"))
    namespaces = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    if subprocess.run([*namespaces, "true"]).returncode:
        pytest.skip("this machine allows no namespaces")
    # The mounts are private to the namespace.
    container = """set -e; mount --bind "$TMPDIR" "$TMPDIR"; mount -o remount,bind,ro /; mount -t tmpfs -o ro none /run
                   exec setpriv --reuid 1000710000 --regid 0 --clear-groups --no-new-privs "$@" """
    relay = machine.start(source, wrapper=[*namespaces, "sh", "-c", container, "sh"]).wait_ready()
    process_1 = relay.pids()[1]

    # As the child of a probe that has timed out. A server that adopted it would take its status for a crash.
    orphan = "(while kill -0 $$ 2> /dev/null; do :; done; exit 2) & echo $!"
    pid = subprocess.check_output(["nsenter", "--target", str(process_1), "--pid", "sh", "-c", orphan], text=True).strip()
    wait_until(lambda: not os.path.exists(f"/proc/{process_1}/root/proc/{pid}"), message="the orphan is reaped")
    source.sql(ENQUEUE, [topic, 1, 3])
    source.wait_empty()
    os.kill(process_1, signal.SIGTERM)
    assert relay.wait_exit() == 0 and "exit code 2" not in relay.log
    assert values(kafka, topic) == [1, 2, 3] and list(machine.tmp.iterdir()) == []
