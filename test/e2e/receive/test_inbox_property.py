"""Random stories of an inbox on a real Kafka. OUTBOX_SEED repeats the steps, though not the timing of the workers.

Each record acts once or was discarded, those of a key act in their order, and the inbox ends empty.
"""

import collections
import concurrent.futures
import contextlib
import threading

import psycopg
import pytest
from harness import seeded, size, wait_until
from harness.inbox import Service

KEYS = [None, "hot", "hot", "hot", *map(str, range(30))]
LEVELS = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]
WAYS = ["complete"] * 20 + ["roll back", "fail", "give up", "snooze", "keep for later"]
LIMIT = 150
# Beside the payloads in `bad`, one call in thirty fails, also in the repetition of a group.
FLAKY = "ALTER TABLE got ADD CHECK (n % 30 <> 0)"


class Worker:
    def __init__(self, story, dice):
        self.story, self.dice, self.late = story, dice, []

    def run(self):
        while not self.story.ends.wait(0.05):
            with contextlib.suppress(psycopg.OperationalError), self.story.service.connect(autocommit=True) as session:
                while not self.story.ends.is_set():
                    self.turn(session)

    def turn(self, session):
        in_one_transaction = self.dice.random() < 0.3
        if in_one_transaction:
            session.execute("BEGIN")
        records = session.execute("SELECT * FROM outbox.receive('s', %s, '0.1 s')", [self.dice.choice([1, 10])]).fetchall()
        keys = [record.key for record in records if record.key]
        assert len(keys) == len(set(keys))
        if self.dice.random() < 0.1:
            records, self.late = records + self.late, []
        for record in records:
            if not in_one_transaction:
                session.execute(f"BEGIN ISOLATION LEVEL {self.dice.choice(LEVELS)}")
            in_one_transaction = False
            self.handle(session, record, self.dice.choice(WAYS))
        session.commit()

    def handle(self, session, record, way):
        try:
            session.execute("SELECT take(%s, %s), outbox.complete(%s)", [record.payload, record.key, record.lease])
        except psycopg.DatabaseError as error:
            if error.sqlstate not in ("P0001", "23514", "OX003"):
                raise
            way = "fail"
        session.commit() if way == "complete" else session.rollback()
        if way in ("fail", "give up"):
            session.execute("SELECT outbox.fail(%s, 'no', %s)", [record.lease, way == "fail"])
        elif way == "snooze":
            session.execute("SELECT outbox.snooze(%s, '10 ms')", [record.lease])
        elif way == "keep for later":
            self.late.append(record)


class Story:
    def __init__(self, service, dice, function):
        self.service, self.cluster, self.dice, self.function = service, service.cluster, dice, function
        self.records, self.ends = [], threading.Event()
        service.sql(FLAKY)
        service.subscribe(function, f"attempts => 3, backoff => '1 ms', timeout => '{'1 min' if function else '100 ms'}'")
        service.call("set_subscription('s', inbox_limit => %s)", LIMIT)

    def produce(self, count=None, key=None):
        first = len(self.records)
        new = [(key or self.dice.choice(KEYS), str(first + n)) for n in range(count or self.dice.choice([1, 10, 150]))]
        bad = [new[0][1]] if key else [payload for _, payload in new if self.dice.random() < 0.02]
        self.service.sql("INSERT INTO bad SELECT unnest(%s::text[])", [bad])
        self.records += new
        self.service.produce(new)

    def repeat(self):
        self.service.produce(self.dice.choices(self.records, k=20))

    def fill_the_inbox(self):
        self.produce(2 * LIMIT, "hot")
        self.service.wait("code = 'inbox_full'")

    def fix(self):
        self.service.sql("DELETE FROM bad")
        self.service.call("resend_records('s')")

    def settle_one(self):
        call = self.dice.choice(["resend_record(record_id) FROM outbox.dead_records", "discard_record(record_id, 'no') FROM outbox.inbox"])
        with contextlib.suppress(psycopg.errors.NoDataFound, psycopg.errors.RaiseException, psycopg.errors.CheckViolation):
            self.service.sql(f"SELECT outbox.{call} ORDER BY record_id LIMIT 1")

    def discard(self):
        self.service.call("discard_records('s', 'no', key => %s)", self.dice.choice(KEYS))

    def kill(self):
        victims = "backend_type = 'outbox consumer' OR query ~ '^SELECT (take|\\* FROM outbox.receive)'"
        self.service.as_dba(f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {victims}")

    def crash(self):
        self.cluster.crash()
        self.cluster.start()

    def move_to_a_dump(self):
        """What the original does after the dump is lost with it. Workers bring its leases to the copy."""
        old = self.service.dbname
        dump, copy = self.cluster.dump(dbname=old), self.cluster.createdb(f"{old}x")
        self.cluster.restore(dump, copy)
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):
            self.cluster.sql("SELECT outbox.receive('s')", dbname=copy)
        self.cluster.sql("SELECT outbox.adopt()", dbname=copy)
        self.service.dbname = copy
        self.cluster.dropdb(old)

    def let_it_work(self):
        before = self.service.shown("consumed")
        self.service.wait(f"consumed > {before} OR waiting = held AND (lag = 0 OR code = 'inbox_full')")
        assert self.service.shown("waiting + dead") <= LIMIT

    def is_over(self):
        self.fix()
        return self.service.call("wait_consumed('s', '0.2 s')") and not self.service.states()

    def check(self):
        discarded = self.service.sql("SELECT payload_bytes FROM outbox.settled_dead_records WHERE outcome = 'discarded'")
        got = self.service.got()
        assert sorted([*map(int, got), *(int(payload) for (payload,) in discarded)]) == [*range(len(self.records))]
        assert 0 < len(discarded) < len(got) == self.service.shown("consumed")
        by_key = collections.defaultdict(list)
        for number in map(int, got):
            by_key[self.records[number][0]].append(number)
        assert [key for key, numbers in by_key.items() if key and numbers != sorted(numbers)] == []


@pytest.mark.long
@pytest.mark.parametrize("function", ["take", None], ids=["function", "programs"])
@pytest.mark.parametrize("number", range(size(1, 3)))
def test_each_record_acts_once_or_is_discarded_and_each_key_keeps_its_order(cluster, kafka, unique, function, number):
    dice = seeded(f"inbox {number}")
    story = Story(Service(cluster, kafka, unique, cluster.createdb_with_extension("shop"), partitions=3), dice, function)
    steps = [story.produce] * 10 + [story.repeat, story.fix, story.fix, story.settle_one, story.settle_one, story.discard] * 3
    steps = (steps + [story.kill, story.kill, story.crash, story.move_to_a_dump]) * size(1, 3)
    dice.shuffle(steps)
    with concurrent.futures.ThreadPoolExecutor() as threads:
        workers = [threads.submit(Worker(story, seeded(f"worker {number} {n}")).run) for n in range(0 if function else 3)]
        try:
            story.fill_the_inbox()
            story.service.wait("dead = 1")
            story.service.call("discard_records('s', 'no')")
            for step in steps:
                print(step.__name__, story.service.shown("ARRAY[consumed, waiting, held, dead, lag]"))
                step()
                story.let_it_work()
            wait_until(story.is_over, 300, story.service.shown)
        finally:
            story.ends.set()
            for worker in workers:
                worker.result()
    story.check()
