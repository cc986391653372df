"""A random story of workers that take batches and single records from one inbox, and answer them. OUTBOX_SEED repeats its steps.

Nobody gives up a good record that it has alone. So each good record acts once, in its first attempt and in its key's order, and only the
bad ones die. test_inbox_property.py also has batches, beside crashes, dumps and relays that fail.
"""

import collections
import concurrent.futures
import contextlib
import threading

import psycopg
import pytest
from harness import seeded, size, wait_until
from harness.inbox import on_both_kinds

KEYS = [None, "hot", "hot", *map(str, range(20))]
WORK = "SELECT take(payload, key) FROM unnest(%s::text[], %s::text[]) AS record (payload, key)"
END_LEASES = "SELECT outbox.extend_lease(lease, '0') FROM unnest(%s::text[]) AS lease"
# A seek backwards repeats what is finished. So this one goes to the offset from which all records are still in the inbox.
SEEK = """
LOCK outbox._inbox;
SELECT outbox.seek('s', coalesce(max(number) + 1, 0), 0)
FROM outbox._position, generate_series(0, next - 1) AS number
WHERE subscription = 's' AND number NOT IN (SELECT "offset" FROM outbox._inbox)
"""


class Worker:
    def __init__(self, story, dice):
        self.story, self.service, self.dice = story, story.service, dice

    def run(self):
        while not self.story.ends.is_set():
            with contextlib.suppress(psycopg.OperationalError), self.service.connect(autocommit=True) as session:
                while not self.story.ends.is_set():
                    self.turn(session)

    def turn(self, session):
        call, most = self.dice.choice([("receive", 3), ("receive_batch", 10), ("receive_batch", 100)])
        records = session.execute(f"SELECT * FROM outbox.{call}('s', %s, '0.1 s')", [most]).fetchall()
        assert [record.payload for record in records if record.attempt > 1 and record.payload not in self.story.bad] == []
        for batch in [records] if call == "receive_batch" else [[record] for record in records]:
            self.handle(session, batch, self.dice.choice(["complete"] * 4 + ["die", "be late"]) if len(batch) > 1 else "complete")

    def handle(self, session, batch, way):
        leases, payloads, keys = ([getattr(record, name) for record in batch] for name in ("lease", "payload", "key"))
        self.story.happened[way] += 1
        if way != "complete":
            self.service.sql(END_LEASES, [leases])
        try:
            with session.transaction():
                session.execute(WORK, [payloads, keys])
                session.execute("SELECT outbox.complete_batch(%s::text[], %s::jsonb[])", [leases, payloads])
                if way == "die":
                    session.execute("SELECT pg_terminate_backend(pg_backend_pid())")
        except psycopg.DatabaseError as error:
            if error.sqlstate not in ("P0001", "OX003", "40P01"):
                raise
            if error.sqlstate == "40P01":
                session.execute("SELECT outbox.snooze(lease, '0') FROM unnest(%s::text[]) AS lease", [leases])
            else:
                session.execute("SELECT outbox.fail_batch(%s::text[], 'no')", [leases])


class Story:
    def __init__(self, service, dice):
        self.service, self.dice, self.ends = service, dice, threading.Event()
        self.keys, self.bad, self.happened = [], set(), collections.Counter()
        self.answers = service.kafka.create_topic(f"{service.topic}_answers", 1)
        service.as_dba("SELECT outbox.grant_producer(%s)", [service.role])
        service.subscribe(options=f"attempts => 2, backoff => '1 ms', timeout => '1 day', ack_topic => '{self.answers}'")

    def produce(self):
        new = [(self.dice.choice(KEYS), str(len(self.keys) + n)) for n in range(self.dice.choice([20, 100]))]
        self.bad.add(bad := self.dice.choice(new)[1])
        self.service.sql("INSERT INTO bad VALUES (%s)", [bad])
        self.keys += [key for key, _ in new]
        self.service.produce(new)
        self.service.wait(f"(position ->> '0')::bigint = {len(self.keys)}")

    def produce_and_seek(self):
        self.produce()
        with contextlib.suppress(psycopg.errors.DeadlockDetected):
            self.service.as_dba(SEEK)

    def discard(self):
        self.service.call("discard_records('s', 'no')")

    def rest(self):
        return self.service.as_dba("""SELECT "offset", key, state, attempts, is_rewound, followers, due_at::text
                                      FROM outbox._inbox ORDER BY id LIMIT 30""")

    def run(self):
        steps = [self.produce, self.produce_and_seek, self.discard] * size(3, 50)
        self.dice.shuffle(steps)
        with concurrent.futures.ThreadPoolExecutor() as threads:
            workers = [threads.submit(Worker(self, seeded(f"batch worker {n}")).run) for n in range(3)]
            try:
                for step in steps:
                    step()
                is_over = f"waiting + dead = 0 AND (position ->> '0')::bigint = {len(self.keys)}"
                wait_until(lambda: self.discard() or self.service.shown(is_over) or any(one.done() for one in workers), 120, self.rest)
            finally:
                self.ends.set()
                for worker in workers:
                    worker.result()


@on_both_kinds()
@pytest.mark.long
def test_each_good_record_acts_once_and_in_order_and_only_bad_ones_die(service):
    story = Story(service, seeded("batches"))
    story.run()
    good = {str(number) for number in range(len(story.keys))} - story.bad
    assert sorted(service.got()) == sorted(good)
    by_key = collections.defaultdict(list)
    for number in map(int, service.got()):
        by_key[story.keys[number]].append(number)
    assert [key for key, numbers in by_key.items() if key and numbers != sorted(numbers)] == []
    died = service.sql("SELECT convert_from(payload_bytes, 'UTF8') FROM outbox.settled_dead_records")
    assert {payload for (payload,) in died} == story.bad

    answers = service.kafka.consume(story.answers, until=lambda records: len({record.key for record in records}) >= len(story.keys))
    expected = {payload: payload for payload in good} | {f"failed:{payload}": "" for payload in story.bad}
    assert {answer.key.decode(): answer.value.decode() for answer in answers} == expected
    assert story.happened["die"] + story.happened["be late"] > 0
