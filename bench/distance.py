"""The second table: the broker is 5 ms away, for outbox and for bare librdkafka alike."""

import contextlib
import time
from collections.abc import Iterator

import drain
import latency
from harness import EmbeddedKafka, wait_until
from harness.distant_kafka import DistantKafka
from report import Line, compared
from stage import KEY, PARTITIONS, PAYLOAD, Stage, median

ROUND_TRIP = 0.005
RUNS = 5
SLOW_MS = 4000
BEHIND_SLOW = 150_000


@contextlib.contextmanager
def through(stage: Stage, bootstrap: str) -> Iterator[None]:
    def use(address: str) -> None:
        stage.bootstrap = address
        stage.sql(f"""ALTER SERVER kafka OPTIONS (SET "bootstrap.servers" '{address}')""")

    use(bootstrap)
    yield
    use(stage.kafka.bootstrap)


def rate(stage: Stage, topic: str, messages: int, refusals: bool = False) -> float:
    """From the commit until all is acknowledged. `refusals`: one in 3,000 has no key, which a compacted topic refuses."""
    key = f"CASE WHEN i % 3000 <> 1500 THEN {KEY} END" if refusals else KEY
    with stage.session() as session:
        session.execute(f"SELECT count(outbox.enqueue('{topic}', {PAYLOAD}, {key})) FROM generate_series(1, {messages}) i")
        started = time.perf_counter()
        assert session.execute("SELECT outbox.drain('10 minutes')").fetchone() == (True,)
        seconds = time.perf_counter() - started
    refused = stage.sql("SELECT outbox.discard(message_id, 'measured') FROM outbox.dead_letters WHERE topic = %s", [topic])
    assert len(refused) == (messages // 3000 if refusals else 0)
    return messages / seconds


def with_refusals(stage: Stage, what: str, messages: int, known: bool) -> Line:
    stage.cluster.psql(f"ALTER SYSTEM SET outbox.check_topic_limits = {known}; SELECT pg_reload_conf()")
    topic = stage.topic({"cleanup.policy": "compact"})
    turns = [(rate(stage, topic, messages, True), rate(stage, topic, messages)) for _ in range(3 * RUNS if messages <= 3000 else RUNS)]
    stage.cluster.psql("ALTER SYSTEM RESET outbox.check_topic_limits; SELECT pg_reload_conf()")
    stage.kafka.delete_topic(topic)
    return compared(what, turns, 0.5)


def with_limit(stage: Stage, limit: int) -> Line:
    topics = stage.topic({"max.message.bytes": limit}), stage.topic()
    turns = [(rate(stage, topics[0], drain.MESSAGES // 5), rate(stage, topics[1], drain.MESSAGES // 5)) for _ in range(RUNS)]
    return compared(f"a topic with max.message.bytes = {limit:,} / the default", turns, 0.7)


def past_broker(stage: Stage, kafka: EmbeddedKafka, delay_ms: int) -> float:
    """Seconds until Kafka has acknowledged all that is not for the third broker."""
    published = "SELECT sum(published) FROM outbox.lanes"
    others = stage.value("SELECT count(*) FROM outbox.messages WHERE topic = 'counted' AND kafka_partition % 3 <> 2")
    enough = stage.value(published) + others
    kafka.delay(delay_ms, 3)
    with stage.session() as session:
        stage.fill(session, "slow", BEHIND_SLOW, BEHIND_SLOW)
        started = time.perf_counter()
        wait_until(lambda: session.execute(published).fetchone()[0] >= enough, 600, interval=0.02)
        seconds = time.perf_counter() - started
    kafka.delay(0, 3)
    stage.drain()
    return seconds


def with_slow_broker(stage: Stage) -> Line:
    topics = dict.fromkeys(("counted", "slow"), PARTITIONS)
    with EmbeddedKafka(brokers=3, topics=topics) as kafka, through(stage, kafka.bootstrap):
        for partition in range(PARTITIONS):
            kafka.set_leader("slow", partition, partition % 3 + 1)
        with stage.session() as session:
            stage.fill(session, "counted", BEHIND_SLOW)  # the same keys go to the same partitions
        all_fast = BEHIND_SLOW / median(rate(stage, "slow", BEHIND_SLOW) for _ in range(3))
        slow = median(past_broker(stage, kafka, SLOW_MS) for _ in range(3))
    what = f"one of three brokers answers after {SLOW_MS // 1000} s: until the others have their part of {BEHIND_SLOW:,} messages"
    return Line(what, f"{slow:.2f} s (all, without a slow one: {all_fast:.2f} s)", "≤ without", slow <= all_fast)


def measure(stage: Stage) -> list[Line]:
    with DistantKafka(stage.kafka, ROUND_TRIP) as far, through(stage, far.bootstrap):
        turns = [(drain.MESSAGES / drain.outbox_once(stage).seconds, drain.MESSAGES / drain.bare_once(stage).seconds) for _ in range(RUNS)]
        late = latency.measure(stage)[0]
        again = with_refusals(stage, "90,000 messages, one in 3,000 refused by Kafka itself / none", 90_000, known=False)
        lines = [
            compared(f"drain of {drain.MESSAGES:,} committed messages / bare librdkafka", turns, 0.8),
            Line(late.measure, late.result),
            with_refusals(stage, "90,000 messages, one in 3,000 against the topic's limits / none", 90_000, known=True),
            with_refusals(stage, "3,000 messages, one refused by Kafka itself (limits not read) / none", 3000, known=False),
            Line(again.measure, again.result),
            with_limit(stage, 900_000),
            with_limit(stage, 100_000),
        ]
    return [*lines, with_slow_broker(stage)]
