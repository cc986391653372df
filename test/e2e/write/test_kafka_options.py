"""What the worker and subscriptions make of options as they were typed, and of secrets in files."""

import os

import pytest
from harness import install_outbox, wait_until
from harness.load import drain
from harness.secure import SUPER_ALICE, wait_backing_off
from harness.subscriber import ARGUMENTS


def wait_unconfigured(cluster, database, words):
    query = "SELECT string_agg(reason, ' ') FROM outbox.workers WHERE code = 'bad_options'"
    wait_until(lambda: words in (cluster.value(query, dbname=database) or ""), 10, lambda: cluster.value(query, dbname=database))


@pytest.mark.release
def test_a_server_with_the_mistakes_that_version_0_2_took_is_restored_and_publishes(shared_cluster, database, embedded, unique):
    embedded.create_topic(unique, 1)
    shared_cluster.psql(
        f"""SET check_function_bodies = off;
        CREATE SERVER kafka FOREIGN DATA WRAPPER outbox_kafka OPTIONS (
          "BOOTSTRAP.SERVERS" '{embedded.bootstrap}', "socket.timeout.ms" '30000 millis', "metadata.max.age.ms" '50000h',
          "client.dns.lookup" 'use_all_dns_ips', "key.serializer" 'x', "max.request.size" '1', "basic.auth.user.info" 'a:b')""",
        database,
    )
    dump = shared_cluster.dump(dbname=database)
    shared_cluster.sql("DROP EXTENSION outbox CASCADE; DROP SCHEMA IF EXISTS outbox", dbname=database)
    shared_cluster.restore(dump, database)
    shared_cluster.sql("SELECT outbox.enqueue(%s, 'x')", [unique], dbname=database)
    drain(shared_cluster, database, 30)
    assert 'foreign server "kafka": the value of "socket.timeout.ms" is not understood' in shared_cluster.log

    corrections = 'DROP "socket.timeout.ms", DROP "metadata.max.age.ms", DROP "basic.auth.user.info"'
    shared_cluster.sql(f"""ALTER SERVER kafka OPTIONS ({corrections}, ADD "Lingr.ms" '5')""", dbname=database)
    wait_unconfigured(shared_cluster, database, 'Perhaps you meant "linger.ms"')
    wait_unconfigured(shared_cluster, database, 'ALTER SERVER kafka OPTIONS (DROP "Lingr.ms")')


@pytest.mark.release
def test_a_file_that_cannot_be_a_secret_is_named_with_the_cause(cluster):
    folder = cluster.data
    os.mkfifo(folder / "pipe")
    (folder / "empty").write_text("\n")
    (folder / "large").write_text("x" * 65537)
    (folder / "binary").write_bytes(b"a\0b")
    install_outbox(cluster, "127.0.0.1:9", options={"sasl.password.file": "missing"})
    cluster.sql("SELECT outbox.enqueue('orders', 'x')")
    causes = {
        "missing": "No such file",
        "pipe": "it is not a regular",
        "empty": "it is empty",
        "large": "it is larger",
        "binary": "it is not text",
    }
    for name, cause in causes.items():
        cluster.sql(f"""ALTER SERVER kafka OPTIONS (SET "sasl.password.file" '{name}')""")
        wait_unconfigured(cluster, "postgres", f'cannot use the file "{name}" of "sasl.password.file": {cause}')


@pytest.mark.release
def test_publishing_and_subscriptions_log_in_with_the_new_content_of_a_file(cluster, make_real_kafka, unique):
    kafka = make_real_kafka(SUPER_ALICE, secure=True)
    topic = kafka.create_topic(unique, partitions=1)
    password = cluster.data / "password"
    password.write_text("old-secret\n")
    (cluster.data / "user").write_text("alice")
    properties = f"""bootstrap.servers={kafka.secure_bootstrap}
        security.protocol=SASL_SSL
        sasl.mechanism=plain
        ssl.ca.location={kafka.ca}
        sasl.username.file={cluster.data / "user"}
        sasl.password.file={password}"""
    cluster.create_extension()
    cluster.sql(f"CREATE FUNCTION take({ARGUMENTS}) RETURNS void LANGUAGE sql AS 'SELECT'")
    cluster.sql("SELECT outbox.configure_kafka(%s)", [properties])
    cluster.sql("SELECT outbox.enqueue(%s, 'x')", [topic])
    wait_backing_off(cluster, "postgres", "Kafka does not let this client in")
    cluster.sql("SELECT outbox.subscribe('s', %s, 'take')", [topic])
    wait_until(lambda: cluster.value("SELECT code = 'login_refused' FROM outbox._subscription"))

    password.write_text("alice-secret\r\n")
    cluster.reload()
    wait_until(lambda: cluster.value("SELECT consumed = 1 FROM outbox.subscriptions"), 40)
    assert "-secret" not in cluster.log


def test_options_with_which_no_client_can_be_made_crash_no_process(cluster, embedded, unique):
    install_outbox(cluster, embedded, options={"security.protocol": "SSL", "ssl.ca.pem": "no certificate"})
    cluster.sql(f"CREATE FUNCTION take({ARGUMENTS}) RETURNS void LANGUAGE sql AS ''")
    cluster.sql("SELECT outbox.subscribe('s', %s, 'take')", [unique])
    wait_until(lambda: cluster.value("SELECT code FROM outbox.subscriptions") == "bad_options")
    assert "terminated by signal" not in cluster.log
