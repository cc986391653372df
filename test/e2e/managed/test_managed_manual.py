"""The first screens of docs/managed.md, relay.md and development.md run as they are written, on a server without the library."""

import os
import re
import subprocess

import pytest
from harness import Cluster, cache, snippets, wait_until
from harness.cluster import bindir
from harness.relay_command import Machine
from harness.source import WITHOUT_LIBRARY, events_script

# As in test_relay_command.py, only one process waits for the compiler of the console.
pytestmark = [pytest.mark.xdist_group("console"), pytest.mark.long, pytest.mark.manual]


def test_the_first_screen_goes_from_an_empty_database_to_an_outcome(kafka, unique, closing):
    server = closing(Cluster(WITHOUT_LIBRARY))
    server.psql("CREATE ROLE owner LOGIN CREATEROLE; CREATE DATABASE shop OWNER owner;")
    for topic in ("orders", "acks"):
        kafka.create_topic(f"{unique}.{topic}")
    blocks = snippets.of_page("managed.md")["managed.md#use-a-managed-postgresql"]
    load, command, round_trip = (re.sub(r"\b(orders|acks)\b", rf"{unique}.\1", block) for block in blocks)

    def as_owner(script):
        return server.run("psql", "-XqAt", "-v", "ON_ERROR_STOP=1", "-U", "owner", "-d", "shop", "-f", "-", input=script)

    as_owner(load.replace("\\i build/outbox-events.sql", events_script()))
    command = command.replace("@db/", f"@127.0.0.1:{server.port}/").replace("broker:9092", kafka.bootstrap)
    closing(Machine(kafka)).start(None, **dict(re.findall(r"(\w+)=(\S+)", command)))
    done = as_owner(round_trip)
    assert done.stdout.splitlines()[-1] == '42|acked|{"paid": true}|'
    assert done.stderr == ""


@pytest.mark.basic
def test_the_first_command_for_a_relay_publishes(kafka, unique, closing):
    server = closing(Cluster(WITHOUT_LIBRARY))
    server.psql("CREATE ROLE relay LOGIN; CREATE DATABASE shop")
    topic = kafka.create_topic(unique)
    server.psql(f"{events_script()}\nSELECT outbox.grant_relay('relay'), outbox.enqueue('{topic}', 'placed')", "shop")
    command = snippets.snippet("relay.md#run-a-relay").replace("@db/", f"@127.0.0.1:{server.port}/").replace("broker:9092", kafka.bootstrap)
    closing(Machine(kafka)).start(None, **dict(re.findall(r"(\w+)=(\S+)", command)))
    assert [record.value for record in kafka.consume(topic, until=1)] == [b"placed"]


def compose_file():
    return re.search(r"-f (\S+)", snippets.snippet("development.md#develop-on-a-mac-and-in-ci"))[1]


def test_the_commands_of_the_compose_file_give_a_database_that_sends_and_receives(kafka, unique, closing, tmp_path):
    """They run without containers, so with other addresses and paths."""
    server, topic = closing(Cluster(WITHOUT_LIBRARY)), kafka.create_topic(unique)
    (tmp_path / "outbox-events.sql").write_text(events_script())
    text = (snippets.ROOT / compose_file()).read_text()
    for theirs, ours in {
        "@postgres:5432": f"@127.0.0.1:{server.port}",
        "kafka:19092": kafka.bootstrap,
        "0.0.0.0:8432": "127.0.0.1:0",
        "/usr/share/postgresql/$$PG_MAJOR/extension": str(tmp_path),
        "$$": "$",
    }.items():
        assert theirs in text
        text = text.replace(theirs, ours)
    services = pytest.importorskip("yaml").safe_load(text)["services"]
    script, relay = services["script"], services["relay"]

    def succeeds(service, command):
        environment = server.environment() | {"PATH": f"{bindir()}:{os.environ['PATH']}"} | service["environment"]
        return subprocess.run(command, env=environment).returncode == 0

    def is_healthy():
        return succeeds(relay, ["sh", "-c", relay["healthcheck"]["test"][1]])

    assert succeeds(script, script["command"]) and not is_healthy()
    closing(Machine(kafka)).start(None, *relay["command"][1:], **relay["environment"])
    wait_until(is_healthy)
    server.sql("SELECT outbox.enqueue(%(topic)s, 'placed'), outbox.subscribe_inbox('billing', %(topic)s)", {"topic": topic})
    assert server.sql("SELECT payload FROM outbox.receive('billing', wait => '1 min')") == [("placed",)]


@pytest.mark.release
def test_docker_compose_accepts_both_files():
    """That needs no engine."""

    def install(folder):
        cache.run("micromamba", "create", "-q", "-y", "-p", folder, "-c", "conda-forge", "docker-compose")

    try:
        program = cache.cached("docker-compose", install) / "bin/docker-compose"
    except cache.Unavailable as reason:
        pytest.skip(f"no Docker Compose: {reason}")
    for file in "compose.yaml", compose_file():
        assert "apache/kafka" in subprocess.check_output([program, "-f", file, "config"], cwd=snippets.ROOT, text=True)
