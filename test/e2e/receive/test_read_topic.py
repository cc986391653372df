"""outbox.read_topic() returns the records that were asked for, as a subscription would get them, and changes nothing in Kafka."""

import datetime
import time

import confluent_kafka
import psycopg
import pytest
from harness import install_outbox, seeded, wait_until
from harness.fixed_registry import fixed_registry
from harness.subscriber import produce

from operate.test_verify import readers

BEGIN_MS = (int(time.time()) - 100) * 1000


def at(second):
    return datetime.datetime.fromtimestamp(BEGIN_MS / 1000 + second, datetime.UTC)


@pytest.fixture(scope="module")
def common_database(shared_cluster, kafka):
    """The tests differ in their topics."""
    name = shared_cluster.createdb_with_extension("reads_topics")
    install_outbox(shared_cluster, kafka, name)
    yield name
    shared_cluster.dropdb(name)


@pytest.fixture
def session(shared_cluster, common_database, closing):
    return closing(shared_cluster.connect(common_database, autocommit=True))


def read(session, topic, arguments=""):
    """The payloads, with a space between them."""
    rows = session.execute(f"SELECT payload FROM outbox.read_topic(%s{', ' if arguments else ''}{arguments})", [topic])
    return " ".join(payload.decode() for (payload,) in rows)


def write(kafka, topic, records):
    """Each record is (partition, second, payload)."""
    producer = confluent_kafka.Producer({"bootstrap.servers": kafka.bootstrap, "enable.idempotence": True})
    producer.list_topics(topic, timeout=60)
    for partition, second, payload in records:
        producer.produce(topic, payload, partition=partition, timestamp=BEGIN_MS + second * 1000)
    assert producer.flush(120) == 0


def warnings_of(session):
    said = []
    session.add_notice_handler(lambda notice: said.append(notice.message_primary))
    return said


@pytest.mark.basic
def test_it_starts_at_the_newest_records_the_oldest_a_time_or_an_offset(session, kafka, unique):
    topic = kafka.create_topic(unique, partitions=3)
    assert read(session, topic) == ""
    write(kafka, topic, [(int(partition), n, str(n)) for n, partition in enumerate("0110100000")])
    for arguments, expected in {
        "": "0 1 2 3 4 5 6 7 8 9",
        "max_records => 7": "3 4 5 6 7 8 9",
        "'Latest', 1, 2": "2 4",
        "partition => 2": "",
        "'earliest', max_records => 4": "0 1 2 3",
        f"timestamptz '{at(3.5)}', max_records => 2": "4 5",
        "1, 0, 2": "3 5",
        "99, 0": "",
    }.items():
        assert read(session, topic, arguments) == expected, arguments


def test_timestamps_that_fall_do_not_change_the_order_of_a_partition_and_leave_no_record_out(session, kafka, unique):
    random = seeded("timestamps")
    topic = kafka.create_topic(unique, partitions=2)
    write(kafka, topic, [(n % 2, random.randrange(50), "x") for n in range(40)])
    offsets = """SELECT array_agg("offset" ORDER BY ordinality) FROM outbox.read_topic(%s, %s::text, NULL, 25) WITH ORDINALITY
                 GROUP BY partition"""
    for start in ("earliest", "latest"):
        found = [one for (one,) in session.execute(offsets, [topic, start])]
        assert sum(map(len, found)) == 25
        assert found == [list(range(len(one)) if start == "earliest" else range(20 - len(one), 20)) for one in found]


def test_rows_have_the_columns_of_a_subscription_also_without_key_or_payload(session, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1)
    produce(kafka, topic, [b""], timestamp=BEGIN_MS, headers=[("a", b"1"), ("b", b"\xff"), ("a", None), ("c", b"")])
    produce(kafka, topic, [None], timestamp=BEGIN_MS + 1000, key=b"\0k")
    rows = session.execute("SELECT * FROM outbox.read_topic(%s)", [topic])
    assert [column.name for column in rows.description] == ["topic", "partition", "offset", "key", "payload", "headers", "timestamp"]
    assert rows.fetchall() == [
        (topic, 0, 0, None, b"", {"a": ["1", None], "b": "\\xff", "c": ""}, at(0)),
        (topic, 0, 1, b"\0k", None, {}, at(1)),
    ]


def test_markers_and_aborted_records_do_not_count_and_an_open_transaction_is_not_waited_for(session, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1)
    producer = confluent_kafka.Producer({"bootstrap.servers": kafka.bootstrap, "transactional.id": topic})
    producer.init_transactions()
    for payloads, end in [("ab", producer.commit_transaction), ("x" * 9, producer.abort_transaction), ("c", producer.commit_transaction),
                          ("x" * 9, producer.abort_transaction), ("d", producer.flush)]:  # fmt: skip
        producer.begin_transaction()
        for payload in payloads:
            producer.produce(topic, payload)
        producer.flush()
        end()
    assert read(session, topic, "max_records => 2") == read(session, topic, "1, 0, 2") == "b c"
    assert read(session, topic) == read(session, topic, "'earliest'") == "a b c"
    producer.commit_transaction()
    wait_until(lambda: read(session, topic, "max_records => 1") == "d")


@pytest.mark.release
@pytest.mark.long
def test_it_stops_at_64_mb_with_a_warning_and_keeps_the_records_next_to_its_start(session, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1)
    produce(kafka, topic, [b"x" * 900_000] * 80 + [b"small"], {"compression.type": "lz4"})
    said = warnings_of(session)
    span = 'SELECT min("offset"), max("offset"), count(*) FROM outbox.read_topic(%s, %s::text, 0)'
    assert session.execute(span, [topic, "earliest"]).fetchone() == (0, 73, 74)
    assert session.execute(span, [topic, "latest"]).fetchone() == (6, 80, 75)
    assert session.execute(span, [topic, "74"]).fetchone() == (74, 80, 7)
    assert said == [f"outbox.read_topic() returns only {count} records" for count in (74, 75)]


def test_decode_works_on_a_foreign_topic_and_a_registry_that_fails_is_a_warning(shared_cluster, database, embedded, closing):
    embedded.create_topic("t", partitions=1)
    produce(embedded, "t", [b"\0\0\0\0\x07\x04hi"])
    with fixed_registry(7, '"string"') as url:
        install_outbox(shared_cluster, embedded, database, options={"schema.registry.url": url})
        session = closing(shared_cluster.connect(database, autocommit=True))
        with session.transaction():
            session.execute("SET TRANSACTION READ ONLY")
            assert session.execute("SELECT count(*) FROM outbox.read_topic('t')").fetchone() == (1,)
        assert session.execute("SELECT outbox.decode(payload) FROM outbox.read_topic('t')").fetchall() == [("hi",)]
    produce(embedded, "t", [b"\0\0\0\0\x08\x04hi"])
    with fixed_registry(8, None) as url:
        session.execute(f"""ALTER SERVER kafka OPTIONS (SET "schema.registry.url" '{url}')""")
        said = warnings_of(session)
        assert session.execute("SELECT count(*) FROM outbox.read_topic('t')").fetchone() == (2,)
    assert said == ["could not fetch the schemas of the records, so outbox.decode() may fail"]


def test_bad_arguments_get_a_clear_error(session, kafka, unique):
    topic = kafka.create_topic(unique, partitions=2)
    for arguments, sqlstate, text in [
        ("NULL", "22023", "must not be null"),
        ("'a b'", "22023", "a b"),
        ("'missing'", "42704", "does not know the topic"),
        ("'t', 'newest'", "22023", "and not 'newest'"),
        ("'t', NULL", "22023", "and not NULL"),
        ("'t', -1, 0", "22023", "and not '-1'"),
        ("'t', 5", "22023", "needs a partition"),
        *((f"'t', max_records => {count}", "22023", "from 1 to 10000") for count in (0, 10001, "NULL")),
        (f"'{topic}', partition => 2", "22023", "are 0 to 1"),
    ]:
        with pytest.raises(psycopg.Error) as raised:
            session.execute(f"SELECT outbox.read_topic({arguments})")
        assert (raised.value.sqlstate, text in str(raised.value), bool(raised.value.diag.message_hint)) == (sqlstate, True, True), arguments


def test_only_operators_may_call_it_and_their_casts_run_with_their_own_rights(session, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1)
    produce(kafka, topic, "ab")
    session.execute(f"""
        CREATE ROLE {unique}; SELECT outbox.grant_producer('{unique}'), outbox.grant_subscriber('{unique}');
        CREATE TYPE word AS ENUM ('first');
        CREATE FUNCTION as_json(word) RETURNS json LANGUAGE plpgsql AS $$BEGIN RAISE WARNING '%', current_user; RETURN '"earliest"'; END$$;
        CREATE CAST (word AS json) WITH FUNCTION as_json""")
    session.execute(f"SET ROLE {unique}")
    for call in (f"read_topic('{topic}')", "get_payload(gen_random_uuid())"):
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            session.execute(f"SELECT outbox.{call}")
    session.execute(f"RESET ROLE; SELECT outbox.grant_operator('{unique}'); SET ROLE {unique}")
    said = warnings_of(session)
    assert read(session, topic, "'first'::word, max_records => 1") == "a" and said == [unique]


def test_a_forbidden_topic_and_a_standby_are_errors_and_a_wait_can_be_cancelled(cluster, embedded, closing):
    install_outbox(cluster, embedded)
    embedded.create_topic("t", partitions=1)
    embedded.topic_error("t", "TOPIC_AUTHORIZATION_FAILED")
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match="does not let this client read"):
        cluster.sql("SELECT outbox.read_topic('t')")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="during recovery"):
        closing(cluster.standby()).sql("SELECT outbox.read_topic('t')")
    embedded.down()
    with pytest.raises(psycopg.errors.QueryCanceled):
        cluster.sql("SET statement_timeout = '300ms'; SELECT outbox.read_topic('t')")
    wait_until(lambda: not readers(cluster))


@pytest.mark.release
def test_a_change_of_the_leader_is_waited_for(shared_cluster, database, embedded):
    embedded.create_topic("t", partitions=1)
    produce(embedded, "t", "a")
    install_outbox(shared_cluster, embedded, database)
    embedded.inject("ListOffsets", "NOT_LEADER_FOR_PARTITION", 3)
    assert shared_cluster.sql("SELECT payload FROM outbox.read_topic('t')", dbname=database) == [(b"a",)]
