"""The manifest of docs/cloudnativepg.md, on servers that are set up from it as CloudNativePG's operator would."""

import shutil

import pytest
from harness import snippets, wait_until
from harness.secure import SUPER_ALICE

pytestmark = pytest.mark.release
PODS = ("shop-1", "shop-2", "shop-3")


@pytest.fixture
def manifest():
    """{kind: spec}"""
    yaml = pytest.importorskip("yaml")
    (text,) = (block for block in snippets.blocks("cloudnativepg.md#cloudnativepg") if block.startswith("apiVersion"))
    return {resource["kind"]: resource["spec"] for resource in yaml.safe_load_all(text)}


def settings_of(postgresql):
    settings = postgresql.get("parameters", {}) | {"shared_preload_libraries": ",".join(postgresql["shared_preload_libraries"])}
    if synchronous := postgresql.get("synchronous"):
        names = ",".join(f'"{pod}"' for pod in PODS)
        settings["synchronous_standby_names"] = f"{synchronous['method'].upper()} {synchronous['number']} ({names})"
    return settings


def mount_secret(folder, kafka):
    """As Kubernetes does it: each key is a link into the folder that the link ..data names."""
    (folder / "..first").mkdir(parents=True)
    (folder / "..data").symlink_to("..first")
    (folder / "..data/username").write_text("alice")
    (folder / "..data/password").write_text("alice-secret")
    shutil.copyfile(kafka.ca, folder / "..data/ca.crt")
    for key in ("username", "password", "ca.crt"):
        (folder / key).symlink_to(f"..data/{key}")


def declare_database(primary, database, kafka):
    mounted = primary.folder / "projected"
    mount_secret(mounted, kafka)
    (server,) = database["servers"]
    options = {option["name"]: option["value"].replace("/projected", str(mounted)) for option in server["options"]}
    options["bootstrap.servers"] = kafka.secure_bootstrap
    clauses = ", ".join(f"\"{name}\" '{value}'" for name, value in options.items())
    primary.create_extension()
    primary.sql(f"CREATE SERVER {server['name']} FOREIGN DATA WRAPPER {server['fdw']} OPTIONS ({clauses})")


def enqueue(server, topic, payload, **session):
    server.sql("SELECT outbox.enqueue(%s, %s::text)", [topic, payload], **session)


def test_a_failover_leaves_no_message_in_kafka_whose_commit_is_lost(manifest, make_cluster, make_real_kafka, closing, unique):
    kafka = make_real_kafka(SUPER_ALICE, secure=True)
    topic = kafka.create_topic(unique, partitions=1)
    primary = make_cluster()
    declare_database(primary, manifest["Database"], kafka)
    settings = settings_of(manifest["Cluster"]["postgresql"])
    primary.configure(**settings)
    primary.restart()
    promoted, other = (closing(primary.standby(settings | {"cluster_name": pod})) for pod in PODS[1:])

    other.stop()
    enqueue(primary, topic, "on one standby")
    kafka.consume(topic, until=1)
    promoted.stop()
    enqueue(primary, topic, "on no standby", options="-c synchronous_commit=local")
    wait_until(lambda: primary.value("SELECT code FROM outbox.workers WHERE worker = 1") == "waiting_for_standby")
    primary.crash()

    promoted.start()
    promoted.promote()
    (other.data / "postgresql.auto.conf").write_text(f"primary_conninfo = 'host={promoted.host} port={promoted.port} user=postgres'\n")
    other.start()
    enqueue(promoted, topic, "after the failover")
    kafka.consume(topic, until=2)
    wait_until(lambda: promoted.value("SELECT outbox.drain('1 s')"))
    assert [record.value for record in kafka.read_all(topic)] == [b"on one standby", b"after the failover"]
