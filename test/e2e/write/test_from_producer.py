"""The recipes of docs/from-producer.md run as they are written there, beside the real clients that they are meant for."""

import concurrent.futures
import contextlib
import json
import re
import subprocess
import sys
import uuid

import confluent_kafka
import pytest
from harness import cache, install_outbox, limit, seeded, snippets, wait_until

pytestmark = pytest.mark.manual

PAGE = "from-producer.md"
PARTITIONS = 12
KEYS = 500


class Shop:
    """A database with outbox, and a topic that stands for the manual's topic `orders`."""

    def __init__(self, cluster, database, kafka, topic):
        self.cluster, self.database, self.kafka = cluster, database, kafka
        self.topic = kafka.create_topic(topic, partitions=PARTITIONS)
        install_outbox(cluster, kafka, database)

    def recipe(self, anchor, page=PAGE):
        return snippets.snippet(f"{page}#{anchor}").replace("'orders'", f"'{self.topic}'")

    def step(self, number):
        return snippets.blocks(f"{PAGE}#change-over")[number - 1].replace("'orders'", f"'{self.topic}'")

    def run(self, script):
        return self.cluster.psql(script, self.database)

    def sql(self, query, parameters=None):
        return self.cluster.sql(query, parameters, dbname=self.database)

    def records(self):
        wait_until(lambda: self.sql("SELECT outbox.drain('1 s')") == [(True,)], 30, "all messages are published")
        return self.kafka.read_all(self.topic)

    def publish_two_and_replay_the_first(self):
        """Returns the two ids. The three records have one key, and so arrive in that order."""
        enqueue = "SELECT outbox.enqueue(%s, %s::jsonb, 'key')::text"
        first, second = [self.sql(enqueue, [self.topic, json.dumps({"id": number})])[0][0] for number in (1, 2)]
        self.records()
        wait_until(lambda: self.sql("SELECT bool_and(state = 'published') FROM outbox.messages") == [(True,)])
        self.sql("SELECT outbox.replay(%s::uuid)", [first])
        return first, second


@pytest.fixture
def shop(shared_cluster, database, kafka, unique):
    return Shop(shared_cluster, database, kafka, unique)


@contextlib.contextmanager
def skipped_if_unavailable():
    try:
        yield
    except cache.Unavailable as reason:
        pytest.skip(str(reason))


# ---- Keys


def text_keys():
    """Of each length modulo 4, and with bytes above 127: that is where ports of a hash function differ."""
    random = seeded("text keys")
    return [str(number) + "".join(random.choices("az-7 äß€日本🙂", k=number % 23)) for number in range(KEYS)]


def number_keys(bits):
    random = seeded("number keys")
    lowest = -(2 ** (bits - 1))
    return [lowest, -lowest - 1, *range(-2, 248), *(random.randrange(lowest, -lowest) for _ in range(KEYS - 252))]


def uuid_keys():
    random = seeded("uuid keys")
    return [uuid.UUID(int=random.getrandbits(128)) for _ in range(KEYS)]


def set_partitioner_of(client, shop):
    """Runs the page's statement with the partitioner that its table has for this client."""
    (partitioner,) = re.findall(rf"^\| {client}\b[^|]*\| `(\w+)`", (snippets.ROOT / "docs" / PAGE).read_text(), re.MULTILINE)
    shop.run(shop.recipe("keep-each-key-on-its-partition").replace("consistent_random", partitioner))


def enqueue_keys(shop, keys):
    shop.sql("SELECT outbox.enqueue(%s, 'outbox'::text, key) FROM unnest(%s::text[]) AS key", [shop.topic, keys])


def send_keys(command, folder, keys):
    subprocess.run(command, cwd=folder, input="".join(f"{key}\n" for key in keys).encode(), check=True, timeout=limit(60))


def assert_same_partitions(shop, keys):
    records = shop.records()
    direct = {record.key: record.partition for record in records if record.value == b"direct"}
    assert (len(direct), len(set(direct.values()))) == (len(set(keys)), PARTITIONS)
    assert {(record.key, record.partition) for record in records if record.value != b"direct"} == set(direct.items())


def test_keys_stay_on_the_partitions_of_confluent_kafka(shop):
    keys = text_keys()  # This client gives the empty key a random partition.
    producer = confluent_kafka.Producer({"bootstrap.servers": shop.kafka.bootstrap})
    for key in keys:
        producer.produce(shop.topic, "direct", key)
    assert producer.flush(limit(30)) == 0
    set_partitioner_of("confluent-kafka", shop)
    enqueue_keys(shop, keys)
    assert_same_partitions(shop, keys)


@pytest.mark.release
def test_keys_stay_on_the_partitions_of_sarama(shop, tmp_path):
    snippets.copy_programs("sarama", tmp_path)
    with skipped_if_unavailable():
        command = snippets.go(tmp_path, "sarama")
    keys = ["", *text_keys()]
    send_keys([*command, shop.kafka.bootstrap, shop.topic], tmp_path, keys)
    set_partitioner_of("Sarama", shop)
    enqueue_keys(shop, keys)
    assert_same_partitions(shop, keys)


def java_sender(shop, folder):
    """The command, without the type of the keys."""
    snippets.copy_programs("java-kafka", folder)
    with skipped_if_unavailable():
        return [*snippets.java(folder, "Keys"), shop.kafka.bootstrap, shop.topic]


@pytest.mark.release
def test_text_keys_stay_on_the_partitions_of_java_without_and_with_a_rule(shop, tmp_path):
    keys = ["", *text_keys()]
    send_keys([*java_sender(shop, tmp_path), "String"], tmp_path, keys)
    enqueue_keys(shop, keys)
    assert_same_partitions(shop, keys)
    set_partitioner_of("Java", shop)
    enqueue_keys(shop, keys)
    assert_same_partitions(shop, keys)


@pytest.mark.release
def test_other_keys_of_java_keep_their_bytes_and_partitions(shop, tmp_path):
    command, sent = java_sender(shop, tmp_path), []
    key_of_the_example = re.compile(r"(?<=send\()42|'[0-9a-f-]{36}'")
    for java_type, keys in {"Long": number_keys(64), "Integer": number_keys(32), "UUID": uuid_keys()}.items():
        send_keys([*command, java_type], tmp_path, keys)
        (statement,) = [line for line in shop.recipe("javas-binary-keys").splitlines() if line.endswith(f"-- {java_type}Serializer")]
        shop.run("\n".join(key_of_the_example.sub(f"'{key}'", statement) for key in keys))
        sent += [(java_type, key) for key in keys]
        assert_same_partitions(shop, sent)


def test_a_message_chooses_its_partition_and_time(shop):
    shop.run(shop.recipe("partition-and-time", "formats.md"))
    (record,) = shop.records()
    assert (record.partition, record.timestamp, [name for name, _ in record.headers]) == (3, 1798135200000, ["id"])


# ---- Consumers

SPRING_CONSUMERS = {
    "listener": [
        "--spring.cloud.stream.bindings.orders-in-0.consumer.auto-startup=false",
        "--spring.kafka.consumer.value-deserializer=org.springframework.kafka.support.serializer.JsonDeserializer",
        "--spring.kafka.consumer.properties.spring.json.trusted.packages=shop",
    ],
    "cloud_stream": ["--spring.kafka.listener.auto-startup=false", "--spring.cloud.function.definition=orders"],
}


@contextlib.contextmanager
def spring_consumer(shop, folder, kind):
    snippets.copy_programs("java-kafka", folder)
    program = folder / "Consumers.java"
    program.write_text(program.read_text().replace('"orders"', f'"{shop.topic}"'))
    with skipped_if_unavailable():
        command = snippets.java(folder, "Consumers")
    user = shop.sql("SELECT current_user")[0][0]
    settings = [
        f"--spring.datasource.url=jdbc:postgresql://127.0.0.1:{shop.cluster.port}/{shop.database}?user={user}",
        f"--spring.kafka.bootstrap-servers={shop.kafka.bootstrap}",
        f"--spring.kafka.consumer.group-id={shop.topic}-listener",
        "--spring.kafka.consumer.auto-offset-reset=earliest",
        f"--spring.cloud.stream.bindings.orders-in-0.destination={shop.topic}",
        f"--spring.cloud.stream.bindings.orders-in-0.group={shop.topic}-cloud_stream",
        "--logging.level.org.apache.kafka=warn",
    ]
    with subprocess.Popen([*command, *settings, *SPRING_CONSUMERS[kind]], cwd=folder) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.release
@pytest.mark.long
@pytest.mark.parametrize("kind", SPRING_CONSUMERS)
def test_a_spring_consumer_reads_the_records_and_recognises_a_replay(kind, shop, tmp_path):
    shop.run("CREATE TABLE deliveries (number serial, message_id text, order_id bigint, is_first boolean)")
    shop.run(shop.recipe("spring"))
    first, second = shop.publish_two_and_replay_the_first()

    def deliveries():
        return shop.sql("SELECT message_id, order_id, is_first FROM deliveries ORDER BY number")

    with spring_consumer(shop, tmp_path, kind) as process:
        wait_until(lambda: len(deliveries()) >= 3 or process.poll() is not None, 30, "the consumer has had three records")
        groups = {group.id for group in shop.kafka.admin.list_groups(timeout=limit(30))}
    assert deliveries() == [(first, 1, True), (second, 2, True), (first, 1, False)]
    assert {group for group in groups if group.startswith(f"{shop.topic}-")} == {f"{shop.topic}-{kind}"}


def test_the_cloudevents_sdk_reads_the_records_and_recognises_a_replay(shop, monkeypatch):
    with skipped_if_unavailable():
        monkeypatch.setattr(sys, "path", [*sys.path, str(cache.from_pypi("cloudevents==2.2.0"))])
    from cloudevents.core.bindings.kafka import KafkaMessage, from_kafka_event

    shop.run(shop.recipe("cloudevents", "messages.md"))
    first, second = shop.publish_two_and_replay_the_first()
    events = [from_kafka_event(KafkaMessage(dict(record.headers), record.key, record.value)) for record in shop.records()]
    assert [(event.get_id(), event.get_data()) for event in events] == [(first, {"id": 1}), (second, {"id": 2}), (first, {"id": 1})]
    attributes = {(event.get_specversion(), event.get_source(), event.get_type()) for event in events}
    assert attributes == {("1.0", "/shop/orders", "com.example.order.placed")}


@pytest.mark.release
def test_the_id_is_in_the_header_that_watermill_reads(shop):
    shop.sql("SELECT outbox.set_record_format(%s, 'fnv1a_random', id_header => '_watermill_message_uuid')", [shop.topic])
    first, second = shop.publish_two_and_replay_the_first()
    assert [record.header("_watermill_message_uuid").decode() for record in shop.records()] == [first, second, first]


# ---- Change over


class Application:
    """It counts up in one row, and sends each number the way that the switch says. Its producer holds records back until it is flushed."""

    def __init__(self, shop):
        self.shop = shop
        settings = {"bootstrap.servers": shop.kafka.bootstrap, "partitioner": "murmur2_random", "linger.ms": 200_000}
        self.producer = confluent_kafka.Producer(settings)
        shop.run("CREATE TABLE counter AS SELECT 0 AS number")
        shop.run(shop.step(1).replace("TO app", "TO PUBLIC"))

    def change(self, connection):
        """Returns whether it has used outbox."""
        [(number,)] = connection.execute("UPDATE counter SET number = number + 1 RETURNING number::text")
        [(use_outbox,)] = connection.execute("SELECT use_outbox FROM kafka_switch")
        if use_outbox:
            connection.execute("SELECT outbox.enqueue(%s, %s::text, 'key')", [self.shop.topic, number])
        else:
            self.producer.produce(self.shop.topic, number, "key")
        return use_outbox

    def commit_a_change(self):
        with self.shop.cluster.connect(self.shop.database) as connection:
            return self.change(connection)

    def flush(self):
        assert self.producer.flush(limit(30)) == 0


@pytest.mark.release
def test_a_key_keeps_its_order_on_the_way_to_outbox_and_back(shop):
    application = Application(shop)
    shop.run(shop.step(2))
    wait_until(lambda: shop.sql("SELECT 1 FROM outbox.topics WHERE paused_since IS NOT NULL"), 30, "the pause holds")
    assert not application.commit_a_change()
    shop.run(shop.step(3))
    assert application.commit_a_change()
    wait_until(lambda: shop.sql("SELECT 1 FROM outbox.messages WHERE state = 'parked'"), 30, "the worker holds the message back")
    way_back = shop.recipe("the-way-back")
    assert shop.run(way_back.replace("10 s", "10 ms")).split() == ["t"], "the switch stays on while a message waits"
    application.flush()
    shop.run(shop.step(4))

    with concurrent.futures.ThreadPoolExecutor() as pool, shop.cluster.connect(shop.database) as still_open:
        assert application.change(still_open)
        switched = pool.submit(shop.run, way_back.replace("10 s", f"{limit(10)} s"))
        wait_until(lambda: shop.sql("SELECT 1 FROM pg_locks WHERE relation = 'kafka_switch'::regclass AND NOT granted"))
    assert switched.result().split() == ["f"]
    assert not application.commit_a_change()
    application.flush()
    assert [record.value for record in shop.records()] == [b"1", b"2", b"3", b"4"]
