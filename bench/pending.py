"""How soon outbox.lanes shows that nothing is pending, counted from when a consumer has the last message."""

import time

from harness import wait_until
from report import Line
from stage import Stage, median


def measure(stage: Stage) -> list[Line]:
    topic, delays = stage.topic(), []
    with stage.session() as session, stage.kafka.reader(topic) as reader:
        for sent in range(1, 21):
            session.execute("SELECT outbox.enqueue(%s, 'x')", [topic])
            reader.read(until=1 + sent)
            seen = time.monotonic()
            wait_until(lambda: session.execute("SELECT sum(pending) = 0 FROM outbox.lanes").fetchone()[0], interval=0.001)
            delays.append(1000 * (time.monotonic() - seen))
    return [Line("from the last record until pending is 0", f"{median(delays):.1f} ms", "50 ms", median(delays) < 50)]
