"""What it costs a drain that a webhook hangs, and that outbox.metrics is read each second."""

import contextlib
from collections.abc import Callable, Iterator

from harness import wait_until
from harness.background import InBackground
from harness.receiver import Receiver
from report import Line
from stage import Stage, median, number

MESSAGES = number("BENCH_MESSAGES", 500_000)
RUNS = 5

Beside = Callable[[Stage], contextlib.AbstractContextManager[object]]


@contextlib.contextmanager
def hanging_webhook(stage: Stage) -> Iterator[None]:
    with Receiver() as receiver:
        receiver.answers.clear()
        stage.sql("SELECT outbox.set_webhook('hangs', %s), outbox.test_webhook('hangs')", [receiver.url])
        wait_until(lambda: receiver.posts, 60, "a request hangs")
        yield
        stage.sql("SELECT outbox.drop_webhook('hangs')")


def scraping(stage: Stage) -> InBackground:
    return InBackground(stage.cluster, lambda connection: connection.execute("TABLE outbox.metrics"), 1)


def drain(stage: Stage, beside: Beside) -> float:
    """Messages a second. outbox.pause() holds them back, as outbox.enabled = off would stop the webhook too."""
    topic = stage.topic()
    with stage.session() as session:
        session.execute("SELECT outbox.pause()")
        stage.fill(session, topic, MESSAGES)
        session.execute("CHECKPOINT")
        with beside(stage):
            (began,) = session.execute("SELECT now() FROM outbox.resume()").fetchone()
            (ended,) = session.execute("SELECT clock_timestamp() FROM outbox.drain(NULL)").fetchone()
    return MESSAGES / (ended - began).total_seconds()


def measure(stage: Stage) -> list[Line]:
    kinds: list[Beside] = [contextlib.nullcontext, hanging_webhook, scraping]
    runs = [[drain(stage, beside) for beside in kinds] for _ in range(RUNS)]
    alone, hanging, scraped = (median(rates) for rates in zip(*runs, strict=True))
    return [
        Line(f"drain {what} / without", f"{rate / alone:.2f} ({rate:,.0f}/s / {alone:,.0f}/s)", "0.9", rate / alone >= 0.9)
        for what, rate in (("while a webhook hangs", hanging), ("while outbox.metrics is read each second", scraped))
    ]
