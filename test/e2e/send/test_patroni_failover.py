"""Failovers by Patroni under load: nothing is lost, repeated, false or out of order."""

import collections
import itertools
import signal
import statistics

import pytest
from harness import install_outbox, measured, processes, size, wait_until
from harness.load import Load, assert_nothing_is_left, check, drain
from harness.patroni import Patroni

pytestmark = [pytest.mark.release, pytest.mark.alone]


def switchover(patroni, _):
    patroni.switch_over()


def killed_server(patroni, _):
    patroni.kill_server()


def killed_node(patroni, _):
    patroni.kill_node()


def killed_ahead(patroni, topic):
    """The primary has a visible commit that its standby never gets, so it needs pg_rewind."""
    processes.send(patroni.value("SELECT pid FROM pg_stat_replication"), signal.SIGSTOP)
    with patroni.connect(options="-c synchronous_commit=local") as connection:
        connection.execute("SELECT outbox.enqueue(%s, 'false')", [topic])
    wait_until(lambda: patroni.value("SELECT code FROM outbox.workers WHERE worker = 1") == "waiting_for_standby")
    patroni.kill_server()


# A dead node costs the 20 s of its lock, so it is one in ten.
WAYS = [killed_ahead, switchover, killed_node, *[killed_server, killed_ahead, switchover] * 2, killed_server]


def faults(events, records):
    ids = collections.Counter(record.id for record in records)
    versions = collections.defaultdict(list)
    for message_id in ids:  # by first occurrence; a key has one partition
        if event := events.get(message_id):
            versions[event.key].append(event.version)
    return {
        "lost": len(events.keys() - ids.keys()),
        "repeated": ids.total() - len(ids),
        "false": len(ids.keys() - events.keys()),
        "out of order": sum(a > b for its in versions.values() for a, b in itertools.pairwise(its)),
    }


def fail_over(patroni, kafka, topic, ways, is_synchronous):
    """Returns the seconds from each promotion to the first record after it."""
    install_outbox(patroni, kafka)
    promotions = []
    # Commits with synchronous_commit = off are visible before the standby has them: these are what a failover loses.
    with Load(patroni, topic, writers=4, pause_s=0.03, asynchronous=0.3, through_crashes=True) as load:
        for way in ways:
            load.wait_for_more(50)
            way(patroni, topic)
            promotions.append(patroni.primary.promoted_at)
            patroni.wait_standby()
        load.wait_for_more(50)
    drain(patroni)
    records = kafka.read_all(topic)
    found = faults(load.events(), records)
    first = [min(r.timestamp / 1000 for r in records if r.timestamp / 1000 >= at) - at for at in promotions]
    rewinds = sum(node.rewinds for node in patroni.nodes)
    print(f"{dict(collections.Counter(way.__name__ for way in ways))}, {rewinds} times pg_rewind; {len(records)} records: {found}")
    print(f"from the promotion to the first record: median {statistics.median(first):.2f} s, {min(first):.2f} to {max(first):.2f} s")
    print([(way.__name__, round(seconds, 1)) for way, seconds in zip(ways, first, strict=True)])
    assert not any(found.values()), found
    if not is_synchronous:
        load.acknowledged.clear()  # A failover may lose commits then, as long as their messages are not in Kafka.
    check(load, records)
    assert_nothing_is_left(patroni)
    return first


@pytest.fixture
def topic(kafka, unique, monkeypatch):
    monkeypatch.setenv("PGTARGETSESSIONATTRS", "primary")  # for the writers
    return kafka.create_topic(unique, partitions=3, config={"message.timestamp.type": "LogAppendTime"})


@pytest.mark.timed
def test_switchovers_and_killed_primaries_leave_each_message_once_and_with_its_row(closing, kafka, topic):
    patroni = closing(Patroni())
    first = fail_over(patroni, kafka, topic, size(WAYS[:3], WAYS * 2), is_synchronous=False)
    assert any(node.rewinds for node in patroni.nodes), "no old primary was rewound"
    measured("most seconds from a promotion to the first record", max(first), below=10)


def test_in_strict_mode_publishing_goes_on_when_the_old_primary_is_back_as_a_standby(closing, kafka, topic):
    fail_over(closing(Patroni(synchronous_mode=True, synchronous_mode_strict=True)), kafka, topic, WAYS[:2], is_synchronous=True)
