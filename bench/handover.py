"""outbox-relay: how soon it publishes after its start, and what Kafka sees when one hands its source over to another."""

import itertools
import time

from harness import wait_until
from harness.background import InBackground
from harness.relay_command import Machine, Relay
from harness.source import Source
from relay import new_source
from report import Line
from stage import Stage, median

RUNS = 5
LONGEST_GAP_S = 14 / 5  # Without a handover, the next relay waits for the lease to run out, and Kafka gets nothing for 14 s.
STAMPED_BY_BROKER = {"message.timestamp.type": "LogAppendTime"}


def start_seconds(stage: Stage, source: Source, machine: Machine) -> float:
    topic = stage.topic(STAMPED_BY_BROKER)
    source.sql("SELECT outbox.enqueue(%s, 'waiting')", [topic])
    began = time.time()
    relay = machine.start(source)
    source.wait_empty()
    relay.stop()
    return float(max(record.timestamp for record in stage.kafka.read_all(topic))) / 1000 - began


def hand_over(stage: Stage, source: Source, machine: Machine, old: Relay) -> tuple[Relay, float, int]:
    """The new relay, the longest time between two records, and how many records are repeated."""
    topic = stage.topic(STAMPED_BY_BROKER)
    new = machine.start(source).wait_ready()
    enqueue = f"SELECT outbox.enqueue('{topic}', n, n) FROM generate_series(1, 10) AS n"
    with stage.kafka.reader(topic) as reader:
        with InBackground(source.cluster, lambda connection: connection.execute(enqueue), 0.01, source.dbname):
            reader.read(until=1000)
            old.stop()
            wait_until(lambda: "outbox fetches from source" in new.log, 60)
            reader.read(until=len(reader.read_all()) + 1000)
        source.wait_empty()
        records = [record for record in reader.read_all() if record.value != b"first"]
    times = sorted(record.timestamp for record in records)
    gap = max(later - earlier for earlier, later in itertools.pairwise(times)) / 1000
    return new, gap, len(records) - len({record.id for record in records})


def measure(stage: Stage) -> list[Line]:
    with new_source() as source, Machine(stage.kafka) as machine:
        first, *later = (start_seconds(stage, source, machine) for _ in range(RUNS + 1))
        relay = machine.start(source).wait_ready()
        gaps, repeats = [], []
        for _ in range(RUNS):
            relay, gap, repeated = hand_over(stage, source, machine, relay)
            gaps.append(gap)
            repeats.append(repeated)
    gap_text = f"{max(gaps):.2f} s (median {median(gaps):.2f} s)"
    return [
        Line("from the command outbox-relay to the first record", f"{median(later):.1f} s ({first:.1f} s for a source's first relay)"),
        Line(f"longest gap in Kafka in {RUNS} handovers", gap_text, f"≤ {LONGEST_GAP_S} s", max(gaps) <= LONGEST_GAP_S),
        Line("records that a handover repeats", f"{median(repeats)} (at most {max(repeats)})", "0", median(repeats) == 0),
    ]
