"""The partitions of a topic share the free places of a full inbox."""

import pytest
from harness import wait_until
from harness.inbox import Service
from harness.subscriber import produce

BACKLOG = 4000
BYTES_OF_A_RECORD = 7


class Crowded(Service):
    """All records of a partition have one key, so that a worker gets one of them at a time."""

    def __init__(self, cluster, kafka, name, partitions, dbname="postgres"):
        super().__init__(cluster, kafka, name, dbname, partitions)
        self.produced = [0] * partitions
        self.finished = [[] for _ in range(partitions)]

    def add(self, partition, count):
        """As one batch of Kafka."""
        produce(self.kafka, self.topic, "x" * count, {"linger.ms": 60_000}, partition=partition, key=str(partition))
        self.produced[partition] += count

    def wait_until_full(self):
        self.wait(f"code = 'inbox_full' AND consumed + waiting + lag = {sum(self.produced)}")

    def shares(self):
        return dict(self.sql("SELECT partition, count(*) FROM outbox.inbox GROUP BY 1"))

    def finish(self):
        """One record of each key that is not leased."""
        for partition, offset, _ in self.sql("""SELECT partition, "offset", outbox.complete(lease) FROM outbox.receive('s', 9)"""):
            self.finished[partition].append(offset)

    def free_places_until_one_goes_to(self, partition):
        """Each round waits for Kafka's next offsets, so the consumer process sets the pace, and no backlog passes in 20 rounds."""
        for _ in range(20):
            self.finish()
            self.add(partition, 1)
            self.wait_until_full()
            if partition in self.shares():
                return
        pytest.fail(f"the inbox has {self.shares()}")

    def assert_that_nothing_was_skipped(self):
        self.wait(f"lag = 0 AND consumed + waiting = {sum(self.produced)}")
        for partition, finished in enumerate(self.finished):
            waiting = self.sql('SELECT "offset" FROM outbox.inbox WHERE partition = %s ORDER BY 1', [partition])
            assert finished + [offset for (offset,) in waiting] == [*range(self.produced[partition])]


def limit_records(service, records):
    service.call("set_subscription('s', inbox_limit => %s)", records)


def set_most_bytes(service, records):
    service.as_dba(f"CREATE OR REPLACE VIEW outbox._inbox_limits AS SELECT {records * BYTES_OF_A_RECORD}::bigint AS most_bytes")


def limit_bytes(service, records):
    """A batch may exceed the limit of bytes, so it gets one record."""
    set_most_bytes(service, records)
    service.as_dba("UPDATE outbox._subscription SET batch_size = %s", [1 if records <= 100 else 1000])


@pytest.mark.parametrize("limit", [limit_records, pytest.param(limit_bytes, marks=pytest.mark.release)])
def test_the_free_places_of_an_inbox_that_one_key_has_filled_go_to_other_partitions(shared_cluster, database, kafka, unique, limit):
    service = Crowded(shared_cluster, kafka, unique, 2, database)
    service.subscribe()
    limit(service, 100)
    service.call("pause_subscription('s')")  # it then begins with a backlog, and so on a client of its own
    service.add(0, BACKLOG)
    service.call("resume_subscription('s')")
    service.wait_until_full()
    service.add(1, 20)
    service.free_places_until_one_goes_to(1)
    # A worker keeps the busy key's record, so a place that went to that key would never be free again.
    leases = dict(service.sql("SELECT partition, lease FROM outbox.receive('s', 2)"))
    service.call("complete(%s)", leases[1])
    service.finished[1].append(0)
    wait_until(lambda: service.finish() or len(service.finished[1]) == 20, 30, service.shares)
    limit(service, 100_000)
    service.assert_that_nothing_was_skipped()


@pytest.mark.release
def test_busy_partitions_that_exceed_the_memory_let_another_in_and_lose_no_record(cluster, kafka, unique):
    cluster.configure(**{"outbox.consumer_memory": "8MB"})
    cluster.reload()
    service = Crowded(cluster, kafka, unique, 3)
    set_most_bytes(service, 100)  # before the consumer process first counts the room, which it would then go on using
    service.subscribe()
    limit_bytes(service, 100)  # a new inbox_limit would drop the records in memory
    for partition in (0, 1):  # Up to the first record of each partition, they would be merged by time.
        service.add(partition, 1)
    service.wait("waiting = 2")
    service.finish()
    for partition in (0, 1, 0, 1):
        service.add(partition, BACKLOG // 2)
    service.wait_until_full()
    service.add(2, 20)
    service.free_places_until_one_goes_to(2)
    limit_bytes(service, 100_000)
    service.assert_that_nothing_was_skipped()
