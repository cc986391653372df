"""The topics of a real broker: for tests that do not break it, it may be somebody else's process."""

import uuid

from confluent_kafka.admin import AdminClient, ConfigResource, NewPartitions, NewTopic

from .records import Readable
from .waiting import wait_until


class Topics(Readable):
    """Makes, changes and reads them; needs no more than the broker's address."""

    REPLICAS = 1

    def __init__(self, bootstrap):
        self.bootstrap = bootstrap
        self._admin = None

    @property
    def admin(self):
        """A confluent_kafka AdminClient on the plain listener."""
        if self._admin is None:
            self._admin = AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 0})
        return self._admin

    def create_topic(self, name, partitions=3, config=None):
        """Create a topic and wait until it has its leaders; config: {"max.message.bytes": 2000}. Returns the name."""
        topic = NewTopic(name, num_partitions=partitions, replication_factor=self.REPLICAS, config=_texts(config))
        self.admin.create_topics([topic], request_timeout=30)[name].result()
        wait_until(lambda: self._has_leaders(name, partitions), 30, f"leaders of {name}")
        return name

    def add_partitions(self, name, total):
        self.admin.create_partitions([NewPartitions(name, total)], request_timeout=30)[name].result()
        wait_until(lambda: self._has_leaders(name, total), 30, f"leaders of {name}")

    def _has_leaders(self, name, partitions):
        found = self.admin.list_topics(name, timeout=5).topics[name].partitions
        return len(found) == partitions and all(p.leader >= 0 for p in found.values())

    def delete_topic(self, name, wait=False):
        """`wait`: until the broker takes no more records for it."""
        self.admin.delete_topics([name], request_timeout=30)[name].result()
        if wait:
            self._catch_up()

    def alter_topic(self, name, config):
        """Set the topic's own configuration to exactly this, and wait until the broker judges records by it."""
        resource = ConfigResource("topic", name, set_config=_texts(config))
        self.admin.alter_configs([resource], request_timeout=30)[resource].result()
        self._catch_up()

    def _catch_up(self):
        """The answer to a change is the controller's. The broker takes changes in turns, and shows each turn's before it applies them.

        The first new topic may share its turn with the change; the second cannot.
        """
        for _ in range(2):
            self.delete_topic(self.create_topic(f"caught-up-{uuid.uuid4()}", partitions=1))


def _texts(config):
    return {name: str(value) for name, value in (config or {}).items()}
