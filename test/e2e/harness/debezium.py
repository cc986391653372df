"""A real Debezium that reads a cluster: its embedded engine, run by the program in test/debezium."""

import re
import shutil
import subprocess

from . import processes, snippets
from .resources import Resource
from .waiting import wait_until

PREFIX = "debezium"
PROPERTIES = {
    "name": "test",
    "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
    "plugin.name": "pgoutput",
    "topic.prefix": PREFIX,
    "database.hostname": "127.0.0.1",
    "database.user": "postgres",
    "database.dbname": "postgres",
    "schema.include.list": "public",
    # The default is a publication of all tables, outbox's own among them.
    "publication.autocreate.mode": "filtered",
    "offset.storage": "org.apache.kafka.connect.storage.MemoryOffsetBackingStore",
    "converter.schemas.enable": "false",
}


def router(converter):
    """The properties for the outbox event router with its defaults; `converter` is the class for key and value."""
    return {"transforms": "outbox", "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter", "events.converter": converter}


class Debezium(Resource):
    """Sends a snapshot of the tables that the schema public has now, then their changes. The cluster needs wal_level=logical.

    With properties named producer.*, the records go to Kafka. `java_options` replace those of the tests, which only start quickly.
    `version` replaces that of test/debezium/pom.xml.
    """

    def __init__(self, cluster, properties=None, java_options=None, version=None):
        self.folder = processes.make_folder("debezium-")
        self.process = None
        self.register()
        try:
            shutil.copytree(snippets.ROOT / "test" / "debezium", self.folder, dirs_exist_ok=True)
            if version:
                pom = self.folder / "pom.xml"
                pom.write_text(re.sub(r"(?<=<debezium.version>)[^<]+", version, pom.read_text()))
            command = snippets.java(self.folder, "Changes")
            if java_options is not None:
                command[1 : command.index("-cp")] = java_options
            properties = PROPERTIES | {"database.port": cluster.port} | (properties or {})
            command += [f"{name}={value}" for name, value in properties.items() if value is not None]
            with open(self.folder / "records", "w") as records, open(self.folder / "log", "w") as log:
                self.process = subprocess.Popen(command, cwd=self.folder, stdin=subprocess.PIPE, stdout=records, stderr=log)
        except BaseException:
            self.close()
            raise

    def records(self, topic):
        """Pairs (key, value) of bytes or None, so far; `topic` is schema.table."""
        return [(key, value) for name, key, value in self.all_records() if name == f"{PREFIX}.{topic}"]

    def all_records(self):
        """(topic, key, value), and with router() also the header id."""
        *lines, _unfinished = (self.folder / "records").read_text().split("\n")
        return [(name, *map(_bytes, rest)) for name, *rest in (line.split(" ") for line in lines)]

    def wait_for(self, topic, count=1):
        """`topic` None: any."""

        def arrived():
            assert self.process.poll() is None, "Debezium has ended"
            return len(self.records(topic) if topic else self.all_records()) >= count

        wait_until(arrived, 120, f"Debezium sends {count} records to {topic}")

    def close(self):
        if self.process:
            self.process.kill()
            self.process.communicate()
        self.unregister()
        processes.remove_folder(self.folder)

    def log_sections(self):
        return [("log of Debezium", processes.tail(self.folder / "log"))]


def _bytes(word):
    return None if word == "null" else bytes.fromhex(word)
