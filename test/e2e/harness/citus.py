"""A Citus cluster of a coordinator and workers, where the PostgreSQL under test has Citus."""

from __future__ import annotations

import contextlib
import pathlib
import subprocess

from .cluster import Cluster, pg_config
from .install import install_outbox
from .waiting import wait_until

MISSING = "Citus is not installed in this PostgreSQL, and Debian has no package of it"
OPTIONS = {
    "shared_preload_libraries": "citus,outbox",
    "citus.enable_statistics_collection": "off",
    "citus.local_hostname": "127.0.0.1",
    "citus.node_conninfo": "sslmode=disable",
    "citus.recover_2pc_interval": "1s",
    "citus.shard_count": 4,
    "max_prepared_transactions": 100,
    "wal_level": "logical",
}


def is_installed() -> bool:
    shared = subprocess.check_output([pg_config(), "--sharedir"], text=True).strip()
    return (pathlib.Path(shared) / "extension" / "citus.control").exists()


def citus_node(options=None) -> Cluster:
    node = Cluster(OPTIONS | (options or {}), new_identity=True)
    node.sql("CREATE EXTENSION citus")
    return node


class Citus(contextlib.ExitStack):
    """`session` is the coordinator's. outbox is installed, and with `sync` also set up on the workers."""

    def __init__(self, kafka, workers=2, sync=True, options=None):
        super().__init__()
        with contextlib.ExitStack() as started:
            self.nodes = [started.enter_context(citus_node(options)) for _ in range(workers + 1)]
            self.coordinator, *self.workers = self.nodes
            self.coordinator.sql("SELECT citus_set_coordinator_host('127.0.0.1', %s)", [self.coordinator.port])
            for worker in self.workers:
                self.coordinator.sql("SELECT citus_add_node('127.0.0.1', %s)", [worker.port])
            install_outbox(self.coordinator, kafka)
            if sync:
                self.coordinator.sql("SELECT * FROM outbox.sync_nodes()")
            self.notices: list[str] = []
            self.session = self.coordinator.connect(autocommit=True)
            self.session.add_notice_handler(lambda notice: self.notices.append(notice.message_primary))
            self.push(started.pop_all())

    def run(self, statement, params=None):
        """Returns its rows, and leaves its notices and warnings in `notices`."""
        self.notices.clear()
        cursor = self.session.execute(statement, params)
        return cursor.fetchall() if cursor.description else None

    def drain(self):
        for node in self.nodes:
            wait_until(lambda node=node: not node.sql("SELECT 1 FROM pg_prepared_xacts"), timeout=120)
            assert node.value("SELECT outbox.drain('120 s')")

    def enqueued(self, topic):
        """How many messages of the topic each node has, the coordinator first."""
        return [node.value("SELECT count(*) FROM outbox.messages WHERE topic = %s", [topic]) for node in self.nodes]
