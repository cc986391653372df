"""The harness itself, without the extension: servers start and stop, brokers take records, readers see them byte for byte."""

import datetime
import decimal
import ipaddress
import uuid

import psycopg
import pytest
from confluent_kafka import Producer
from harness import waiting

WITHOUT_OUTBOX = {"shared_preload_libraries": ""}

RECORDS = [
    (b"k", b"one", [("a", b"1"), ("a", b"2"), ("b", None), ("c", b"")]),
    (b"", b"", []),
    (None, None, [("t", bytes(range(256)))]),
]


def produce(bootstrap, topic, records=RECORDS, timeout=30, **config):
    """Returns the errors of the delivery reports; None if some are still missing after the timeout."""
    errors = []
    producer = Producer({"bootstrap.servers": bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 200, **config})
    for key, value, headers in records:
        producer.produce(topic, value, key, headers=headers, on_delivery=lambda e, _: errors.append(e))
    return None if producer.flush(timeout) else [e for e in errors if e]


@pytest.fixture(params=["embedded", "kafka"])
def broker(request):
    return request.getfixturevalue(request.param)


def test_a_reader_gets_keys_values_and_headers_byte_for_byte(broker, unique):
    broker.create_topic(unique, partitions=1)
    assert produce(broker.bootstrap, unique) == []
    with broker.reader(unique) as reader:
        records = reader.read(until=3)
        assert [(r.key, r.value, r.headers) for r in records] == RECORDS
        assert [(r.partition, r.offset) for r in records] == [(0, 0), (0, 1), (0, 2)]
        assert records[0].timestamp > 1_600_000_000_000
        reader.assert_nothing_more()


def test_a_reader_notices_a_record_too_many(broker, unique):
    broker.create_topic(unique, partitions=2)
    produce(broker.bootstrap, unique)
    with broker.reader(unique) as reader:
        reader.read(until=3)
        produce(broker.bootstrap, unique, RECORDS[:1])
        with pytest.raises(AssertionError, match="1 records more"):
            reader.assert_nothing_more()
    assert len(broker.read_all(unique)) == 4


def test_a_reader_says_how_much_is_missing(broker, unique, monkeypatch):
    monkeypatch.setattr(waiting, "HANGS_S", 1)
    broker.create_topic(unique)
    produce(broker.bootstrap, unique)
    with pytest.raises(AssertionError, match="3 records, until 4"):
        broker.consume(unique, until=4, timeout=1)


def test_the_embedded_kafka_fails_on_command(embedded):
    embedded.create_topic("t", partitions=4)
    embedded.inject("Produce", "MSG_SIZE_TOO_LARGE", 1)
    (error,) = produce(embedded.bootstrap, "t", RECORDS[:1])
    assert error.name() == "MSG_SIZE_TOO_LARGE"
    with pytest.raises(ValueError, match="not the name of an error"):
        embedded.inject("Produce", "NO_SUCH_ERROR")


def test_the_embedded_kafka_is_silent_while_it_is_down(embedded):
    embedded.create_topic("t")
    embedded.down()
    assert produce(embedded.bootstrap, "t", timeout=1) is None
    embedded.up()
    assert produce(embedded.bootstrap, "t") == []


def test_the_embedded_kafka_can_take_a_leader_away(embedded):
    embedded.create_topic("t", partitions=1)
    embedded.set_leader("t", 0, None)
    assert produce(embedded.bootstrap, "t", timeout=1) is None
    embedded.set_leader("t", 0, 1)
    assert produce(embedded.bootstrap, "t") == []


def test_a_cluster_leaves_no_process_and_no_file(make_cluster):
    cluster = make_cluster(WITHOUT_OUTBOX)
    assert [b["backend_type"] for b in cluster.backends("checkpointer")] == ["checkpointer"]
    cluster.close()
    assert not cluster.running
    assert not cluster.folder.exists()


@pytest.mark.parametrize("kind", [uuid.UUID, decimal.Decimal, datetime.datetime, ipaddress.IPv4Address])
def test_the_first_parameter_of_a_type_changes_nothing_that_threads_share(kind):
    before = {its: dict(dumpers) for its, dumpers in psycopg.adapters._dumpers.items()}
    assert psycopg.adapters.get_dumper(kind, psycopg.adapt.PyFormat.AUTO)
    assert psycopg.adapters._dumpers == before
