"""Three nodes of Apache Kafka, each a broker and a controller. Every topic has three replicas, of which two must be in sync."""

import contextlib
import json
import shutil

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

from . import processes
from .real_kafka import RealKafka, new_id
from .topics import Topics
from .waiting import wait_until

PROPERTIES = {
    "default.replication.factor": 3,
    "min.insync.replicas": 2,
    "offsets.topic.replication.factor": 3,
    # Kafka's defaults. They decide how long the partitions of a dead broker have no leader.
    "broker.session.timeout.ms": 9000,
    "broker.heartbeat.interval.ms": 2000,
    # A broker that is back soon leads partitions again, so that it matters when it fails next.
    "leader.imbalance.check.interval.seconds": 5,
}


class Node(RealKafka):
    """Its constructor does not wait for it, since no node answers before a second one runs."""

    JAVA_OPTIONS = ("-XX:TieredStopAtLevel=1",)  # Three optimising compilers would starve a small machine.

    def __init__(self, node_id, cluster_id, ports):
        self.id, self._cluster_id = node_id, cluster_id
        voters = ",".join(f"{voter}@127.0.0.1:{port + 1}" for voter, port in ports.items())
        super().__init__(PROPERTIES | {"node.id": node_id, "controller.quorum.voters": voters}, heap="700m", port=ports[node_id])

    def _set_up(self, users):
        self._format(self.id, self._cluster_id, users)
        self.start_without_waiting()

    def replace_disk(self):
        """The node, which must not be running, loses its records and its copy of the cluster's metadata."""
        shutil.rmtree(self.folder / "log")
        self._format(self.id, self._cluster_id, [])


class ReplicatedKafka(Topics):
    """A context manager. Each of `nodes` can be stopped, killed and paused like any RealKafka."""

    REPLICAS = 3

    def __init__(self):
        cluster_id, ports = new_id(), {node_id: processes.free_ports(2) for node_id in (1, 2, 3)}
        with contextlib.ExitStack() as stack:
            self.nodes = [stack.enter_context(Node(node_id, cluster_id, ports)) for node_id in ports]
            super().__init__(",".join(node.bootstrap for node in self.nodes))
            self.wait_in_sync()
            self._stack = stack.pop_all()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._admin = None
        self._stack.close()

    def wait_in_sync(self):
        """Until every node says that all brokers are there and all replicas are in sync."""
        wait_until(lambda: all(map(self._sees_all_in_sync, self.nodes)), 120, "all replicas are in sync", interval=0.5)

    def _sees_all_in_sync(self, node):
        assert node.running, f"node {node.id} has ended"
        try:
            metadata = _metadata_of(node)
        except KafkaException:
            return False
        partitions = _partitions_in(metadata).values()
        return len(metadata.brokers) == len(self.nodes) and all(set(its.isrs) == set(its.replicas) for its in partitions)

    def replicas(self):
        """{(topic, partition): the ids of its nodes}"""
        return {place: its.replicas for place, its in _partitions_in(_metadata_of(self.nodes[0], 60)).items()}

    def reassign(self, replicas):
        """Takes what replicas() returns, and waits until the partitions have moved."""
        moves = [{"topic": topic, "partition": partition, "replicas": ids} for (topic, partition), ids in replicas.items()]
        plan = self.nodes[0].folder / "reassignment.json"
        plan.write_text(json.dumps({"version": 1, "partitions": moves}))
        self.nodes[0].tool(
            "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
            *("--bootstrap-server", self.bootstrap, "--reassignment-json-file", plan, "--execute"),
        )
        wait_until(lambda: replicas.items() <= self.replicas().items(), 120, "the partitions have moved", interval=0.5)
        self.wait_in_sync()


def _metadata_of(node, timeout=3):
    """A client that has been used before would ask any broker."""
    client = AdminClient({"bootstrap.servers": node.bootstrap, "log_level": 0})
    return client.list_topics(timeout=timeout)


def _partitions_in(metadata):
    return {(name, number): partition for name, topic in metadata.topics.items() for number, partition in topic.partitions.items()}
