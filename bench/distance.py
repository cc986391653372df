"""The second table: the broker is 5 ms away, for outbox and for bare librdkafka alike."""

import contextlib
import time
from collections.abc import Iterator
from typing import NamedTuple

import drain
import latency
from harness import EmbeddedKafka, wait_until
from harness.distant_kafka import DistantKafka
from report import Line, compared
from stage import KEY, PARTITIONS, PAYLOAD, Stage, median

ROUND_TRIP_MS = 5
RUNS = 5
SLOW_MS = 4000
BEHIND_SLOW = 150_000


class Refusal(NamedTuple):
    """A topic, and the payloads and keys of which it refuses one in 3,000."""

    topic_config: dict[str, object]
    arguments: str


NO_KEY = Refusal({"cleanup.policy": "compact"}, f"{PAYLOAD}, CASE WHEN i % 3000 <> 1500 THEN {KEY} END")
TOO_LARGE = Refusal(
    {"max.message.bytes": 200_000},
    f"CASE WHEN i % 3000 <> 1500 THEN {PAYLOAD} ELSE repeat('x', 210000 + abs(hashint4(i)) % 50000) END, {KEY}",
)


@contextlib.contextmanager
def through(stage: Stage, bootstrap: str) -> Iterator[None]:
    def use(address: str) -> None:
        stage.bootstrap = address
        stage.sql(f"""ALTER SERVER kafka OPTIONS (SET "bootstrap.servers" '{address}')""")

    use(bootstrap)
    yield
    use(stage.kafka.bootstrap)


@contextlib.contextmanager
def limits_not_read(stage: Stage) -> Iterator[None]:
    stage.cluster.psql("ALTER SYSTEM SET outbox.check_topic_limits = off; SELECT pg_reload_conf()")
    yield
    stage.cluster.psql("ALTER SYSTEM RESET outbox.check_topic_limits; SELECT pg_reload_conf()")


def rate(stage: Stage, topic: str, messages: int, refusal: Refusal | None = None) -> float:
    """From the commit until all is acknowledged."""
    arguments = refusal.arguments if refusal else f"{PAYLOAD}, {KEY}"
    with stage.session() as session:
        session.execute(f"SELECT count(outbox.enqueue('{topic}', {arguments})) FROM generate_series(1, {messages}) i")
        started = time.perf_counter()
        assert session.execute("SELECT outbox.drain('10 minutes')").fetchone() == (True,)
        seconds = time.perf_counter() - started
    refused = stage.sql("SELECT outbox.discard(message_id, 'measured') FROM outbox.dead_letters WHERE topic = %s", [topic])
    assert len(refused) == (messages // 3000 if refusal else 0)
    return messages / seconds


def with_refusals(stage: Stage, what: str, messages: int, refusal: Refusal) -> Line:
    turns = []
    for _ in range(3 * RUNS if messages <= 3000 else RUNS):
        topic = stage.topic(refusal.topic_config)  # a new one, as the worker remembers what a topic has refused
        rate(stage, topic, messages)
        turns.append((rate(stage, topic, messages, refusal), rate(stage, topic, messages)))
        stage.kafka.delete_topic(topic)
    return compared(f"{what} / none", turns, 0.5)


def with_limit(stage: Stage, limit: int, prefix: str = "") -> Line:
    topics = stage.topic({"max.message.bytes": limit}), stage.topic()
    turns = [(rate(stage, topics[0], drain.MESSAGES // 5), rate(stage, topics[1], drain.MESSAGES // 5)) for _ in range(RUNS)]
    return compared(f"{prefix}a topic with max.message.bytes = {limit:,} / the default", turns, 0.7)


def beside_bare(stage: Stage, limit: int) -> Line:
    topic, messages = stage.topic({"max.message.bytes": limit}), drain.MESSAGES // 5
    turns = [(rate(stage, topic, messages), messages / stage.bare(topic, messages, batch_size=limit).seconds) for _ in range(RUNS)]
    return compared("the same topic / bare librdkafka with batches that fit it", turns, 0.7)


def past_broker(stage: Stage, kafka: EmbeddedKafka, topic: str, others: int) -> float:
    """Seconds until Kafka has acknowledged the `others` that are not for the third broker, and one message of another topic."""
    published = "SELECT sum(published) FROM outbox.lanes"
    enough = stage.value(published) + others + 1
    kafka.delay(SLOW_MS, 3)
    with stage.session() as session:
        stage.fill(session, topic, BEHIND_SLOW, BEHIND_SLOW)
        started = time.perf_counter()
        stage.fill(session, "other", 1, 1)
        wait_until(lambda: session.execute(published).fetchone()[0] >= enough, 600, interval=0.02)
        seconds = time.perf_counter() - started
    kafka.delay(ROUND_TRIP_MS, 3)
    stage.drain()
    return seconds


def with_slow_broker(stage: Stage, kafka: EmbeddedKafka, topic: str, what: str) -> Line:
    runs = 3
    all_fast = BEHIND_SLOW / median(rate(stage, topic, BEHIND_SLOW) for _ in range(runs))
    others = stage.value("SELECT count(*) FROM outbox.messages WHERE topic = %s AND kafka_partition %% 3 <> 0", [topic]) // runs
    slow = median(past_broker(stage, kafka, topic, others) for _ in range(runs))
    return Line(what, f"{slow:.2f} s (all, without a slow one: {all_fast:.2f} s)", "≤ without a slow one", slow <= all_fast)


def with_three_brokers(stage: Stage) -> list[Line]:
    with EmbeddedKafka(brokers=3, topics={"spread": PARTITIONS, "single": 1, "other": 1}) as kafka, through(stage, kafka.bootstrap):
        for partition in range(PARTITIONS):
            kafka.set_leader("spread", partition, 3 - partition % 3)
        kafka.set_leader("single", 0, 3)
        kafka.set_leader("other", 0, 1)
        kafka.delay(ROUND_TRIP_MS)
        rate(stage, "other", 1)
        what = f"one of three brokers answers after {SLOW_MS // 1000} s: until the others have their part of {BEHIND_SLOW:,} messages"
        return [
            with_slow_broker(stage, kafka, "spread", what),
            with_slow_broker(stage, kafka, "single", "the same, all for the slow broker: until another has taken a later message"),
        ]


def measure(stage: Stage) -> list[Line]:
    with DistantKafka(stage.kafka, ROUND_TRIP_MS / 1000) as far, through(stage, far.bootstrap):
        turns = [(drain.MESSAGES / drain.outbox_once(stage).seconds, drain.MESSAGES / drain.bare_once(stage).seconds) for _ in range(RUNS)]
        late = latency.measure(stage)[0]
        lines = [
            compared(f"drain of {drain.MESSAGES:,} committed messages / bare librdkafka", turns, 0.8),
            Line(late.measure, late.result),
            with_refusals(stage, "3,000 messages, one refused for having no key", 3000, NO_KEY),
            with_refusals(stage, "90,000 messages, one in 3,000 refused for having no key", 90_000, NO_KEY),
            with_limit(stage, 900_000),
            with_limit(stage, 100_000),
            beside_bare(stage, 100_000),
        ]
        with limits_not_read(stage):
            lines += [
                with_refusals(stage, "limits not read: 3,000 messages, one refused for having no key", 3000, NO_KEY),
                with_refusals(stage, "limits not read: 90,000 messages, one in 3,000 refused for having no key", 90_000, NO_KEY),
                with_refusals(stage, "limits not read: 90,000 messages, one in 3,000 too large", 90_000, TOO_LARGE),
                with_limit(stage, 900_000, "limits not read: "),
            ]
    return [*lines, *with_three_brokers(stage)]
