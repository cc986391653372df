"""A captured table `t` and its mirror `copy` in one database, and what it takes to tell whether the two are equal without asking outbox."""

import os
import re

import confluent_kafka

from .captured import Captured
from .load import drain
from .waiting import wait_until

SLOW = int(os.environ.get("OUTBOX_SLOWNESS", "1"))
CLEANER = {"log.cleaner.enable": "true", "log.cleaner.backoff.ms": "100"}
KEEPS_ALL = {"cleanup.policy": "compact", "min.compaction.lag.ms": 3_600_000}
FORGETS_SOON = {"cleanup.policy": "compact", "segment.ms": 50, "min.cleanable.dirty.ratio": 0.0, "delete.retention.ms": 100}


class Copied(Captured):
    """`columns` has a column `id`, by which rows are shown."""

    def __init__(self, cluster, dbname, kafka, topic, columns, in_copy=None):
        super().__init__(cluster, dbname, kafka, topic, columns, in_copy)

    def begin(self, topic, columns, in_copy=None):
        super().begin(topic, f"CREATE TABLE t ({columns}); CREATE TABLE copy ({in_copy or columns})")
        self.run(f"SELECT outbox.mirror('copy', '{topic}')")

    def pause(self):
        self.run("SELECT outbox.pause_subscription('public.copy')")

    def resume(self):
        self.run("SELECT outbox.resume_subscription('public.copy')")

    def catch_up(self):
        drain(self.cluster, self.dbname)
        assert self.value(f"SELECT outbox.wait_consumed('public.copy', '{120 * SLOW} s')"), self.shown()

    def write(self, statements):
        self.run(statements)
        self.catch_up()

    def shown(self, column="to_jsonb(m)"):
        return self.value(f"SELECT {column} FROM outbox.mirrors m")

    @property
    def problem_of_copy(self):
        return self.shown("problem")

    def odd_rows(self):
        """The rows that only one of the two tables has."""
        original, copy = ({row for (row,) in self.session.execute(f"SELECT to_jsonb(r)::text FROM {name} r")} for name in ("t", "copy"))
        return sorted(original ^ copy)

    def verify_copy(self):
        """rows, missing, stale, extra"""
        return self.session.execute("SELECT rows, missing, stale, extra FROM outbox.verify_mirror('copy')").fetchone()

    def run_advice_for_copy(self):
        """Returns the warnings of the statement that the problem ends with."""
        return self.run(re.search(r"[Rr]un: ((?:SELECT|CALL) [^;]+;)$", self.problem_of_copy)[1])

    def assert_repaired(self, cause):
        """The copy has this problem, and after its advice it is equal and has none."""
        assert cause in str(self.problem_of_copy), self.shown()
        self.run_advice_for_copy()
        assert (self.odd_rows(), self.problem_of_copy) == ([], None)

    def add_partitions(self, total):
        """The worker learns of them when it starts again."""
        drain(self.cluster, self.dbname)
        self.kafka.add_partitions(self.topic, total)
        self.restart_worker()

    def restart_worker(self):
        old = self.cluster.wait_worker(self.dbname)
        self.run(f"SELECT pg_terminate_backend({old})")
        self.cluster.wait_worker(self.dbname, other_than=[old])

    def compact(self):
        """Waits until Kafka has removed all tombstones. It needs later records for that, which delete a row that never was."""
        drain(self.cluster, self.dbname)
        self.kafka.alter_topic(self.topic, FORGETS_SOON)
        producer = confluent_kafka.Producer({"bootstrap.servers": self.kafka.bootstrap})
        partitions = producer.list_topics(self.topic).topics[self.topic].partitions

        def is_compacted():
            for partition in partitions:
                producer.produce(self.topic, None, b"-1", partition)
            producer.flush()
            return all(record.value or record.key == b"-1" for record in self.kafka.read_all(self.topic))

        wait_until(is_compacted, 60, interval=0.1)
