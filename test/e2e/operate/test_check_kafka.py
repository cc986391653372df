"""outbox.check_kafka() names each fault at its step. All addresses are on loopback, and no name server is asked."""

import contextlib
import pathlib
import socket
import threading

import confluent_kafka
import psycopg
import pytest
from harness import RealKafka, install_outbox, wait_until
from harness.distant_kafka import DistantKafka
from psycopg.rows import namedtuple_row

# A name with an empty label cannot be put into a question for a name server.
NO_NAME = "kafka..invalid"


@pytest.fixture(scope="module")
def database(shared_cluster):
    """One for all tests, since a check stores nothing."""
    yield shared_cluster.createdb_with_extension("check_kafka")
    shared_cluster.dropdb("check_kafka")


@pytest.fixture
def check(shared_cluster, database):
    """check(bootstrap, topic, options, secrets) makes a foreign server that no worker uses, and returns its rows."""
    servers = []

    def run(bootstrap, topic=None, options=None, secrets=None):
        servers.append(f"checked_{len(servers)}")
        install_outbox(shared_cluster, bootstrap, database, servers[-1], options, secrets)
        with shared_cluster.connect(database) as c:
            rows = c.cursor(row_factory=namedtuple_row).execute("SELECT * FROM outbox.check_kafka(%s, %s)", [servers[-1], topic]).fetchall()
        print(*rows, sep="\n")
        assert all(row.seen and (row.advice is not None) == (row.ok is False) for row in rows if row.step != "records")
        return rows

    yield run
    shared_cluster.sql("".join(f"DROP SERVER IF EXISTS {server} CASCADE;" for server in servers), dbname=database)


@pytest.fixture
def closed_port(closing):
    """closed_port() is bound, so that nobody else takes it, and does not listen."""

    def bind():
        its = closing(socket.socket())
        its.bind(("127.0.0.1", 0))
        return its.getsockname()[1]

    return bind


def faults(rows):
    return [(row.step, row.subject) for row in rows if row.ok is False]


def last_fault(rows, step):
    """The check has ended at this step, and found nothing else."""
    assert [its for its, _ in faults(rows)] == [step] == [rows[-1].step]
    return rows[-1]


@pytest.mark.basic
def test_a_healthy_server_passes_each_step_and_gets_no_record(check, kafka, unique):
    topic = kafka.create_topic(unique, partitions=2)
    assert [row[:3] for row in check(kafka.bootstrap, topic)] == [
        ("options", "checked_0", True),
        ("name", "127.0.0.1", True),
        ("port", kafka.bootstrap, True),
        ("tls", kafka.bootstrap, True),
        ("login", "without SASL", True),
        ("broker", f"1 at {kafka.bootstrap}", True),
        ("topic", topic, True),
        ("right", "Describe", True),
        ("right", "Read", True),
        ("right", "DescribeConfigs", True),
        ("right", "Write", None),
        ("records", "partitioner", None),
    ]
    assert kafka.read_all(topic) == []


def test_a_missing_topic_is_named(check, kafka, unique):
    assert faults(check(kafka.bootstrap, unique)) == [("topic", unique)]


def test_the_records_of_another_producer_show_its_partitioner_keys_and_headers(check, kafka, unique, shared_cluster, database):
    topic = kafka.create_topic(unique, partitions=3)
    producer = confluent_kafka.Producer({"bootstrap.servers": kafka.bootstrap})
    for number in range(900):
        producer.produce(topic, "do-not-show", number.to_bytes(8, "big"), headers={"__TypeId__": "do-not-show"})
    assert producer.flush(60) == 0
    partitioner, keys, headers = rows = [row for row in check(kafka.bootstrap, topic) if row.step == "records"]
    assert [row.ok for row in rows] == [False, None, None] and "do-not-show" not in repr(rows)
    assert "498 of 498 keys" in partitioner.seen and "int8send" in keys.advice and "__TypeId__" in headers.advice
    shared_cluster.sql(partitioner.advice.partition("run: ")[2], dbname=database)
    assert faults(check(kafka.bootstrap, topic)) == []


def test_a_name_that_cannot_be_resolved_ends_the_check(check):
    assert last_fault(check(f"{NO_NAME}:9092"), "name").subject == NO_NAME


def test_each_dead_address_is_named_and_the_check_goes_on_with_the_live_one(check, embedded, closed_port):
    dead = [f"127.0.0.1:{closed_port()}" for _ in range(60)]
    rows = check(", ".join([*dead, embedded.bootstrap]))
    assert faults(rows) == [("port", address) for address in dead]
    assert [row.step for row in rows[-4:]] == ["tls", "login", "broker", "right"]


@pytest.mark.parametrize(("address", "step"), [("127.0.0.1:99999", "port"), ("127.0.0.1:", "port")])
def test_an_address_that_is_wrong_as_written_is_not_tried(check, address, step):
    assert "host:port" in last_fault(check(address), step).advice


class MisannouncedKafka(DistantKafka):
    def __init__(self, kafka, announced_port):
        super().__init__(kafka, 0)
        self._own_port = announced_port


def test_a_wrong_announced_address_is_named_with_the_setting_of_the_broker(check, kafka, closed_port):
    port = closed_port()
    with MisannouncedKafka(kafka, port) as wire:
        fault = last_fault(check(wire.bootstrap), "broker")
    assert fault.subject == f"1 at 127.0.0.1:{port}"
    assert f"127.0.0.1:{port}" in fault.advice and "advertised.listeners" in fault.advice


@pytest.fixture
def web_server(closing):
    """The port of something that is not Kafka."""
    server = closing(socket.create_server(("127.0.0.1", 0)))

    def serve():
        with contextlib.suppress(OSError):
            while True:
                with server.accept()[0] as connection, contextlib.suppress(OSError):
                    connection.recv(1000)
                    connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")

    threading.Thread(target=serve, daemon=True).start()
    yield server.getsockname()[1]
    server.shutdown(socket.SHUT_RDWR)


def test_an_open_port_that_is_not_kafka_does_not_pass(check, kafka, web_server):
    assert "neither as Kafka nor with TLS" in last_fault(check(f"127.0.0.1:{web_server}"), "tls").seen
    with MisannouncedKafka(kafka, web_server) as wire:
        assert last_fault(check(wire.bootstrap), "broker").subject == f"1 at 127.0.0.1:{web_server}"


def test_one_broker_that_is_down_and_a_partition_without_leader_are_named(check, make_embedded):
    embedded = make_embedded(brokers=3)
    embedded.create_topic("t", 2)
    embedded.set_leader("t", 0, None)
    embedded.set_leader("t", 1, 1)
    embedded.down(3)
    addresses = embedded.bootstrap.split(",")
    rows = check(embedded.bootstrap, "t")
    assert {("port", addresses[2]), ("topic", "t")} <= set(faults(rows))
    assert [row.subject for row in rows if row.step == "broker" and row.ok] == [f"1 at {addresses[0]}", f"2 at {addresses[1]}"]


def test_tls_against_a_plain_port_has_its_own_words(check, kafka):
    fault = last_fault(check(kafka.bootstrap, options={"security.protocol": "SSL"}), "tls")
    assert "without TLS" in fault.seen and "PLAINTEXT" in fault.advice


def test_options_that_cannot_be_used_are_the_first_row(check, shared_cluster, database, embedded):
    rows = check(embedded.bootstrap, options={"security.protocol": "SSL", "ssl.ca.pem": "no certificate"})
    assert faults(rows) == [("options", "checked_0")] and "ssl.ca.pem" in rows[0].seen
    ((step, subject, ok, seen, _),) = shared_cluster.sql("SELECT * FROM outbox.check_kafka()", dbname=database)
    assert (step, subject, ok) == ("options", "kafka", False) and "CREATE SERVER" in seen


@pytest.mark.parametrize(("arguments", "sqlstate"), [("NULL", "22004"), ("topic => 'a b'", "22023"), ("topic => ''", "22023")])
def test_bad_arguments_get_a_clear_error(shared_cluster, database, arguments, sqlstate):
    with pytest.raises(psycopg.Error) as raised:
        shared_cluster.sql(f"SELECT outbox.check_kafka({arguments})", dbname=database)
    assert (raised.value.sqlstate, bool(raised.value.diag.message_hint)) == (sqlstate, True)


def has_process(cluster, session_pid):
    for pid in pathlib.Path(f"/proc/{cluster.postmaster_pid}/task/{cluster.postmaster_pid}/children").read_text().split():
        with contextlib.suppress(OSError):
            if f"outbox check for PID {session_pid}".encode() in pathlib.Path(f"/proc/{pid}/cmdline").read_bytes():
                return True
    return False


@pytest.mark.parametrize("protocol", ["PLAINTEXT", "SSL"])
def test_it_can_be_cancelled_while_a_port_does_not_answer_and_leaves_no_process_and_no_thread(shared_cluster, database, closing, protocol):
    server, name = closing(socket.create_server(("127.0.0.1", 0))), f"mute_{protocol.lower()}"
    install_outbox(shared_cluster, f"127.0.0.1:{server.getsockname()[1]}", database, name, {"security.protocol": protocol})
    with shared_cluster.connect(database, autocommit=True) as c:
        pid = c.info.backend_pid

        def cancel_at_the_second_connection():
            for _ in range(2):
                closing(server.accept()[0])
            shared_cluster.sql("SELECT pg_cancel_backend(%s)", [pid])

        threading.Thread(target=cancel_at_the_second_connection, daemon=True).start()
        with pytest.raises(psycopg.errors.QueryCanceled):
            c.execute("SELECT outbox.check_kafka(%s)", [name])
        assert len(list(pathlib.Path(f"/proc/{pid}/task").iterdir())) == 1
        wait_until(lambda: not has_process(shared_cluster, pid))


# ---- These tests share one broker with TLS, logins and rights. Alice may do everything, and Bob what he is granted.


@pytest.fixture(scope="module")
def secure():
    with RealKafka({"super.users": "User:ANONYMOUS;User:alice", "auto.create.topics.enable": "true"}, secure=True) as kafka:
        yield kafka


@pytest.fixture
def check_secure(check, secure):
    def run(topic=None, *, user="alice", password=None, protocol="SASL_SSL", ca=None):
        options = {"security.protocol": protocol, "sasl.mechanism": "PLAIN", "ssl.ca.pem": (ca or secure.ca).read_text()}
        password = password or f"{user}-secret"
        rows = check(secure.secure_bootstrap, topic, options, {"sasl.username": user, "sasl.password": password})
        assert password not in repr(rows)
        return rows

    return run


@pytest.mark.release
@pytest.mark.long
def test_a_missing_topic_is_not_created_by_a_broker_that_would(check_secure, secure, unique):
    rows = check_secure(unique)
    assert faults(rows) == [("topic", unique)]
    assert [row.step for row in rows if row.ok] == ["options", "name", "port", "tls", "login", "broker", "right"]
    secure.create_topic(f"{unique}_later")
    assert unique not in secure.admin.list_topics(timeout=60).topics


@pytest.mark.release
@pytest.mark.long
def test_a_wrong_ca_fails_at_tls(check_secure, secure):
    fault = last_fault(check_secure(ca=secure.other_ca("other")), "tls")
    assert "certificate verify failed" in fault.seen and "ssl.ca.pem" in fault.advice


@pytest.mark.release
@pytest.mark.long
@pytest.mark.parametrize("protocol", ["PLAINTEXT", "SASL_PLAINTEXT"])
def test_plain_text_against_a_tls_port_has_its_own_words(check_secure, protocol):
    assert "the port expects TLS" in last_fault(check_secure(protocol=protocol), "tls").seen


@pytest.mark.release
@pytest.mark.long
def test_a_wrong_password_fails_at_the_login(check_secure):
    rows = check_secure(password="not-the-password")
    assert "Invalid username or password" in last_fault(rows, "login").seen
    assert (rows[-2].step, rows[-2].ok) == ("tls", True)


@pytest.mark.release
@pytest.mark.long
def test_no_login_where_one_is_wanted_fails_at_the_login(check_secure):
    assert "SASL_SSL" in last_fault(check_secure(protocol="SSL"), "login").advice


@pytest.mark.release
@pytest.mark.long
def test_each_missing_right_is_named(check_secure, secure, unique):
    topic = secure.create_topic(unique, partitions=1)

    def refused():
        return [subject for _, subject in faults(check_secure(topic, user="bob"))]

    assert refused() == ["Describe", "Write"]
    secure.grant("bob", "Write", topic=topic)
    wait_until(lambda: refused() == ["Read", "DescribeConfigs"])
