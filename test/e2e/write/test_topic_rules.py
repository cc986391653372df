"""outbox.set_topic(): every session hears of a rule, and a message goes to lanes of the server that holds when it is enqueued."""

import threading

import psycopg
import pytest
from harness import size

NOWHERE = """\"bootstrap.servers" 'localhost:1'"""
ENQUEUE = "SELECT outbox.enqueue(%s, %s, %s)"


@pytest.fixture
def servers(shared_cluster, database):
    """The database with the extension, the default server and one more."""
    for name in ("kafka", "second"):
        shared_cluster.sql(f"CREATE SERVER {name} FOREIGN DATA WRAPPER outbox_kafka OPTIONS ({NOWHERE})", dbname=database)
    return database


def servers_of(cluster, database, topic):
    """Payload and server of the messages of a topic, in the order of the log."""
    query = """
        SELECT convert_from(m.payload, 'UTF8'), coalesce(nullif(l.server, ''), 'kafka')
        FROM outbox._message m JOIN outbox._segment s USING (segment)
        LEFT JOIN outbox._layout l ON l.layout = s.layout AND m.lane = ANY (l.lanes)
        WHERE m.topic = %s ORDER BY m.id"""
    return cluster.sql(query, [topic], database)


@pytest.mark.basic
def test_an_open_transaction_hears_of_a_rule_although_its_snapshot_is_older(shared_cluster, servers):
    with shared_cluster.connect(servers) as c:
        c.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
        c.execute(ENQUEUE, ["orders", "before", "k"])
        shared_cluster.sql("SELECT outbox.set_topic('ord*', server => 'second', max_message_bytes => 10)", dbname=servers)
        c.execute(ENQUEUE, ["orders", "after", "k"])
        with pytest.raises(psycopg.errors.ProgramLimitExceeded), c.transaction():
            c.execute(ENQUEUE, ["orders", "more than 10", "k"])
        shared_cluster.sql("SELECT outbox.reset_topic('ord*')", dbname=servers)
        c.execute(ENQUEUE, ["orders", "as without a rule", "k"])
    expected = [("before", "kafka"), ("after", "second"), ("as without a rule", "kafka")]
    assert servers_of(shared_cluster, servers, "orders") == expected


def test_a_server_is_changed_under_load_and_nobody_notices(shared_cluster, servers):
    changes = size(10, 200)
    go_on = threading.Event()
    go_on.set()
    troubles = []

    def write(number):
        try:
            with shared_cluster.connect(servers, autocommit=True) as c:
                while go_on.is_set():
                    c.execute(ENQUEUE, ["busy", "p", str(number)])
        except Exception as error:
            troubles.append(error)

    shared_cluster.sql("SELECT outbox.set_topic('busy', server => 'second'), outbox.set_topic('busy', server => 'kafka')", dbname=servers)
    writers = [threading.Thread(target=write, args=[n]) for n in range(3)]
    for writer in writers:
        writer.start()
    expected = []
    with shared_cluster.connect(servers, autocommit=True) as operator, shared_cluster.connect(servers, autocommit=True) as other:
        for i in range(changes):
            server = ("second", "kafka")[i % 2]
            # outbox.set_topic() would refuse, since nothing is published here.
            operator.execute("UPDATE outbox._topic SET server = nullif(%s, 'kafka')", [server])
            other.execute(ENQUEUE, ["busy", f"after {i}", "k"])
            expected.append((f"after {i}", server))
            if i == changes // 2:
                operator.execute("SELECT outbox.set_lanes(3, 'second')")
    go_on.clear()
    for writer in writers:
        writer.join()
    assert troubles == []
    everything = servers_of(shared_cluster, servers, "busy")
    assert [row for row in everything if row[0] != "p"] == expected
    assert {server for _, server in everything} == {"kafka", "second"}


def test_two_sessions_set_parts_of_one_new_rule_at_once(shared_cluster, servers):
    with shared_cluster.connect(servers) as first:
        first.execute("SELECT outbox.set_topic('orders', backoff => '4 min')")
        second = shared_cluster.connect(servers, autocommit=True)
        errors = []

        def lower_the_cap():
            try:
                second.execute("SELECT outbox.set_topic('orders', backoff_cap => '3 min')")
            except psycopg.Error as error:
                errors.append(error.sqlstate)

        waiting = threading.Thread(target=lower_the_cap)
        waiting.start()
        first.commit()
        waiting.join()
    assert errors == ["22023"], "each alone would be right, both are not"
    assert shared_cluster.sql("SELECT backoff::text, backoff_cap::text FROM outbox.topics", dbname=servers) == [
        ("00:04:00", "00:05:00")
    ]


@pytest.mark.release
def test_a_dump_carries_rules_and_the_lanes_of_their_server(shared_cluster, servers, unique):
    shared_cluster.sql("SELECT outbox.set_topic('far.*', server => 'second', attempts => 3)", dbname=servers)
    target = shared_cluster.createdb(f"{unique}_restored")
    try:
        shared_cluster.restore(shared_cluster.dump(dbname=servers), target)
        shared_cluster.sql(ENQUEUE, ["far.1", "p", "k"], dbname=target)
        assert servers_of(shared_cluster, target, "far.1") == [("p", "second")]
        assert shared_cluster.value("SELECT attempts FROM outbox.topics", dbname=target) == 3
    finally:
        shared_cluster.dropdb(target)
