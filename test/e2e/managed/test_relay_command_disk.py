"""Whatever waits in its sources, outbox-relay stays within the disk and the memory that docs/relay.md states."""

import collections
import contextlib
import os
import pathlib
import subprocess
import threading

import pytest
from harness import FULL, Cluster, size
from harness.relay_command import Machine
from harness.source import WITHOUT_LIBRARY, Source

pytestmark = [pytest.mark.xdist_group("console"), pytest.mark.long, *size([], [pytest.mark.alone])]

MB = 1_000_000
DISK_MB, MEMORY_MB = 1000, 512
FURTHER_DISK_MB, FURTHER_MEMORY_MB = 400, 150
KEYS = 100
# The random text keeps PostgreSQL from compressing a large payload.
FILL = f"""
SELECT count(outbox.enqueue(%(topic)s, rpad(n || ' ', %(bytes)s, noise.text), %(source)s || n %% {KEYS}))
FROM (SELECT string_agg(md5(random()::text), '') FROM generate_series(0, %(bytes)s::integer / 32)) AS noise (text),
     generate_series(%(first)s::integer, %(last)s) AS n
"""


class Peaks(contextlib.AbstractContextManager):
    """The most disk and memory that the relays of a machine have taken. Memory that processes share counts once."""

    def __init__(self, machine):
        self.machine, self.disk_mb, self.memory_mb = machine, 0, 0
        self._ends = threading.Event()
        self._thread = threading.Thread(target=self._watch)
        self._thread.start()

    def __exit__(self, *_):
        self._ends.set()
        self._thread.join()

    def _watch(self):
        while not self._ends.wait(size(1, 0.2)):
            used = subprocess.run(["du", "-sB1", self.machine.tmp], capture_output=True, text=True).stdout
            self.disk_mb = max(self.disk_mb, int(used.split()[0]) // MB)
            pids = [pid for relay in self.machine.relays for pid in relay.pids()]
            self.memory_mb = max(self.memory_mb, sum(map(proportional_bytes, pids)) // MB)


def proportional_bytes(pid):
    with contextlib.suppress(OSError):
        lines = pathlib.Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
        return sum(int(line.split()[1]) * 1024 for line in lines if line.startswith("Pss:"))
    return 0


@contextlib.contextmanager
def small_disk(machine, megabytes):
    """Without the right to mount one, only the peak tells whether the disk would have been enough."""
    mount = ["mount", "-t", "tmpfs", "-o", f"size={megabytes * MB}", "outbox-test", machine.tmp]
    is_mounted = FULL and os.geteuid() == 0 and subprocess.run(mount).returncode == 0
    print(f"a file system of {megabytes} MB is mounted: {is_mounted}")
    try:
        yield
    finally:
        if is_mounted:
            subprocess.run(["umount", "--lazy", machine.tmp], check=True)


def fill(source, topic, messages, message_bytes):
    step = max(20 * MB // message_bytes, 1)
    for first in range(0, messages, step):
        last = min(first + step, messages) - 1
        source.sql(FILL, {"topic": topic, "bytes": message_bytes, "source": f"{source.dbname}/", "first": first, "last": last})


def assert_all_in_order(kafka, topic, total):
    """Each key has every hundredth number, and none twice. The records do not all fit into memory."""
    seen = collections.Counter()
    with kafka.reader(topic) as reader:
        assert sum(reader.end_offsets().values()) == total
        while seen.total() < total:
            for record in reader.read(until=1):
                assert int(record.value.split(b" ")[0]) // KEYS == seen[record.key], record.key
                seen[record.key] += 1
            reader.records.clear()


@pytest.mark.parametrize(
    ("source_count", "messages", "message_bytes"),
    [
        pytest.param(1, size(20_000, 2_000_000), 1500, id="3GB"),
        pytest.param(1, size(20_000, 1_000_000), 20, id="tiny", marks=pytest.mark.soak("size", of="3GB")),
        pytest.param(1, size(60, 1200), 900_000, id="large", marks=pytest.mark.soak("size", of="3GB")),
        pytest.param(3, size(20_000, 200_000), 1500, id="three_sources"),
    ],
)
@pytest.mark.release
def test_a_paused_topic_that_is_larger_than_the_disk_stops_no_other(kafka, unique, closing, source_count, messages, message_bytes):
    cluster = closing(Cluster(WITHOUT_LIBRARY | {"fsync": "off"}))
    sources = [Source(cluster, f"shop{number}") for number in range(source_count)]
    paused, healthy = (kafka.create_topic(f"{unique}_{name}") for name in ("paused", "healthy"))
    machine = closing(Machine(kafka))
    disk_mb, memory_mb = DISK_MB + (source_count - 1) * FURTHER_DISK_MB, MEMORY_MB + (source_count - 1) * FURTHER_MEMORY_MB
    closing(small_disk(machine, disk_mb))
    set_up = [f"SELECT outbox.add_source('{source.dbname}', '{source.conninfo}')" for source in sources]
    set_up += ["SELECT outbox.keep_rules_in('shop0')", *size(["ALTER SYSTEM SET outbox.source_parked_limit = '1MB'"], [])]
    file = machine.file(";".join(set_up))

    def assert_healthy_topic_goes_on(turn):
        for source in sources:
            source.sql("SELECT outbox.enqueue(%s, %s::text)", [healthy, turn])
        kafka.consume(healthy, until=lambda records: sum(r.value == turn.encode() for r in records) >= source_count, timeout=120)
        assert kafka.read_all(paused) == []
        assert 0 < int(machine.sql("SELECT count(*) FROM outbox._parked")) < messages * source_count / 2

    with Peaks(machine) as peaks:
        relay = machine.start(None, file).wait_ready()
        machine.sql(f"SELECT outbox.pause_topic('{paused}')")
        machine.wait("SELECT bool_or(rules_saved) FROM outbox.sources")
        for source in sources:
            fill(source, paused, messages, message_bytes)
        assert_healthy_topic_goes_on("before")
        relay.kill()
        relay = machine.start(None, file).wait_ready()
        assert_healthy_topic_goes_on("after")
        machine.sql(f"SELECT outbox.resume_topic('{paused}')")
        for source in sources:
            source.wait_empty(size(60, 600))
    print(f"at most {peaks.disk_mb} MB of disk and {peaks.memory_mb} MB of memory")
    assert relay.stop() == 0
    assert_all_in_order(kafka, paused, messages * source_count)
    kafka.delete_topic(paused)
    assert peaks.disk_mb < disk_mb and peaks.memory_mb < memory_mb
    assert not any("No space left" in each.log for each in machine.relays)
