"""What it costs that only the real database publishes, and only what a failover keeps. against.py runs it in turns with a release."""

import contextlib
import time
from collections.abc import Iterator

import relay
from harness import Cluster, install_outbox, wait_until
from harness.source import Source, wait_source
from harness.standbys import catch_up, standby_on_slot, wait_streaming
from harness.wire import Wire
from stage import SETTINGS, Stage

EVENTS = ("clean restart", "crash", "switchover", "failover")
GIGABYTES_A_MONTH = 30 * 86_400 / 1e9


@contextlib.contextmanager
def asynchronous_standby(primary: Cluster) -> Iterator[None]:
    with standby_on_slot(primary, "bench"):
        wait_streaming(primary)
        yield
    wait_until(lambda: not primary.value("SELECT active FROM pg_replication_slots"))
    primary.sql("SELECT pg_drop_replication_slot('bench')")


@contextlib.contextmanager
def fetched(stage: Stage, source: Source) -> Iterator[None]:
    source.add_to(stage.cluster)
    wait_source(stage.cluster, "state = 'running'")
    yield
    stage.sql("SELECT outbox.drop_source(%s)", [source.dbname])


def seconds_to_publish(cluster: Cluster, topic: str) -> float:
    began = time.perf_counter()
    cluster.sql("SELECT outbox.enqueue(%s, 'message')", [topic])
    assert cluster.value("SELECT outbox.drain('1 min')")
    return time.perf_counter() - began


def pause_seconds(stage: Stage, event: str) -> float:
    """From the moment at which the server takes writes again until Kafka has the first message."""
    topic = stage.topic()
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(Cluster(SETTINGS, pg_config=stage.cluster.pg_config))
        install_outbox(server, stage.kafka)
        seconds_to_publish(server, topic)
        time.sleep(3)  # for the heartbeat
        if event in ("clean restart", "crash"):
            return seconds_to_publish(server.restart("fast" if event == "clean restart" else "immediate"), topic)
        standby = stack.enter_context(server.standby())
        catch_up(server, standby)
        server.stop("fast" if event == "switchover" else "immediate")
        standby.promote()
        return seconds_to_publish(standby, topic)


def idle_traffic(sources: dict[Stage, Source]) -> list[tuple[float, float]]:
    """GB a month of each relay, which is set up as outbox-relay would be: the bytes of the protocol, and with the headers of packets."""
    with contextlib.ExitStack() as stack:
        wires = [stack.enter_context(Wire(source.cluster)) for source in sources.values()]
        for (stage, source), wire in zip(sources.items(), wires, strict=True):
            source.add_to(stage.cluster, conninfo=f"{source.conninfo} port={wire.port}")
            stack.callback(stage.sql, "SELECT outbox.drop_source(%s)", [source.dbname])
            stage.sql("SELECT outbox.keep_rules_in(%(name)s), outbox.allow_reading(%(name)s, '{orders}')", {"name": source.dbname})
        time.sleep(20)
        before = [(wire.payload, wire.traffic) for wire in wires]
        time.sleep(relay.TRAFFIC_SECONDS)
        scale = GIGABYTES_A_MONTH / relay.TRAFFIC_SECONDS
        return [((wire.payload - own) * scale, (wire.traffic - whole) * scale) for wire, (own, whole) in zip(wires, before, strict=True)]
