"""What happens to servers and topics."""

import confluent_kafka
from harness import wait_until
from harness.copied import FORGETS_SOON, KEEPS_ALL

from .application import write
from .steps import is_followed, step


def restart(story, *databases, meanwhile=lambda: None):
    for database in dict.fromkeys(databases):
        database.disconnect()
        database.side.cluster.crash()
    meanwhile()
    for database in dict.fromkeys(databases):
        database.side.cluster.start()
    for table in story.model.tables:
        if table.storage == "unlogged" and story.original in databases:
            story.model.may_need_decision = True
            story.model.let_go(table, "own column")


@step(0.7, is_hasty=True, is_ordinary=True)
def crash_original(story, _):
    """A source crashes with its relay."""
    restart(story, story.original, story.stage.publisher)


@step(0.4, is_hasty=True, is_ordinary=True)
def crash_copy(story, _):
    restart(story, story.copy)


@step(1, is_hasty=True, is_ordinary=True)
def pause_copy(story, _):
    """It is resumed before the next rest."""
    story.copy.run("SELECT outbox.pause_subscription(name) FROM outbox.subscriptions")
    story.is_paused = True


def topic_of(story, table):
    """Returns its name and its partitions."""
    ((topic,),) = story.original.rows(f"SELECT topic FROM outbox.captures WHERE source = '{table.name}'::regclass")
    return topic, wait_until(lambda: story.pair.kafka.admin.list_topics(topic).topics[topic].partitions)


@step(0.5, is_followed, is_hasty=True, is_ordinary=True)
def compact(story, table):
    """Kafka needs later records for that, and copies skip those of a former key."""
    kafka, (topic, partitions) = story.pair.kafka, topic_of(story, table)
    kafka.alter_topic(topic, FORGETS_SOON)
    producer = confluent_kafka.Producer({"bootstrap.servers": kafka.bootstrap})

    def is_compacted():
        for partition in partitions:
            producer.produce(topic, None, b"-1", partition, headers={"outbox-former-key": "true"})
        producer.flush()
        return all(record.value or record.key == b"-1" for record in kafka.read_all(topic))

    wait_until(is_compacted, 60, interval=0.1)
    kafka.alter_topic(topic, KEEPS_ALL | {"delete.retention.ms": 100})


@step(0.5, is_followed, is_hasty=True)
def add_partition_to_topic(story, table):
    topic, partitions = topic_of(story, table)
    wait_until(story.stage.has_published)
    story.pair.kafka.add_partitions(topic, len(partitions) + 1)
    restart(story, story.stage.publisher)


@step(0.5, is_followed, is_hasty=True)
def lose_topic(story, table):
    topic, _ = topic_of(story, table)
    creation = f'created topic "{topic}"'
    before = story.pair.cluster.log.count(creation)
    restart(story, story.stage.publisher, meanwhile=lambda: story.pair.kafka.delete_topic(topic, wait=True))
    story.stage.read_to.clear()
    write(story, table)
    wait_until(lambda: story.pair.cluster.log.count(creation) > before, 60)
