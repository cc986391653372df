"""Random stories of an inbox on a real Kafka. OUTBOX_SEED repeats the steps, though not the timing of the workers.

Each record acts once or was discarded, those of a key act in their order, and the inbox ends empty. A doubtful record acts only
if it was resent, and a rebuild begins all that anew. At a source, relays are also
killed, frozen and replaced, replies are lost, and a failover takes the last commits back.
"""

import collections
import concurrent.futures
import contextlib
import signal
import socket
import threading
import time

import psycopg
import pytest
from harness import processes, seeded, size, wait_until
from harness.inbox import Service, ServiceAtSource
from harness.relay import SHORT_LEASE
from harness.source import WITHOUT_LIBRARY, Source, wait_source
from harness.wire import Wire

KEYS = [None, "hot", "hot", "hot", *map(str, range(30))]
LEVELS = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]
WAYS = ["complete"] * 20 + ["roll back", "fail", "give up", "snooze", "keep for later"]
FAILURES = ("P0001", "23514", "OX003")
LIMIT = size(60, 150)
AGE = "UPDATE outbox._subscription SET began_at = now() - interval '1 year'"
# Beside the payloads in `bad`, one call in thirty fails, also in the repetition of a group.
FLAKY = "ALTER TABLE got ADD CHECK (n % 30 <> 0)"


class Worker:
    def __init__(self, story, dice):
        self.story, self.dice, self.late, self.late_batch = story, dice, [], []

    def run(self):
        while not self.story.ends.wait(0.05):
            with contextlib.suppress(psycopg.OperationalError), self.story.service.connect(autocommit=True) as session:
                while not self.story.ends.is_set():
                    self.turn(session)

    def turn(self, session):
        self.take_singly(session) if self.dice.random() < 0.5 else self.take_batch(session)

    def take_batch(self, session):
        """It may finish only the first part, or come back to a batch whose leases have run out."""
        if self.dice.random() < 0.3:
            session.execute("BEGIN")
        batch = session.execute("SELECT * FROM outbox.receive_batch('s', %s, '0.1 s')", [self.dice.choice([3, 40])]).fetchall()
        if self.dice.random() < 0.1:
            batch, self.late_batch = self.late_batch, batch
        if session.info.transaction_status == psycopg.pq.TransactionStatus.IDLE:
            session.execute(f"BEGIN ISOLATION LEVEL {self.dice.choice(LEVELS)}")
        way = self.dice.choice(WAYS)
        part = batch[: self.dice.randint(0, len(batch))] if way == "keep for later" else batch
        try:
            self.work_on(session, part)
            session.commit() if way in ("complete", "keep for later") else session.rollback()
        except psycopg.DatabaseError as error:
            if error.sqlstate not in (*FAILURES, "40001", "40P01"):
                raise
            session.rollback()
            way = "fail"
        leases = [record.lease for record in batch]
        if way in ("fail", "give up"):
            session.execute("SELECT outbox.fail_batch(%s::text[], 'no', %s)", [leases, way == "fail"])
        elif way == "snooze":
            session.execute("SELECT outbox.snooze(lease, '10 ms') FROM unnest(%s::text[]) AS lease", [leases])
        elif way == "keep for later":
            self.late += batch[len(part) :]

    def work_on(self, session, batch):
        columns = [[getattr(record, name) for record in batch] for name in ("payload", "key")]
        session.execute("SELECT take(payload, key) FROM unnest(%s::text[], %s::text[]) AS record (payload, key)", columns)
        session.execute("SELECT outbox.complete_batch(%s::text[])", [[record.lease for record in batch]])

    def take_singly(self, session):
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
            if error.sqlstate not in FAILURES:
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
        self.service, self.dice, self.function = service, dice, function
        self.records, self.ends = [], threading.Event()
        service.sql(FLAKY)
        service.subscribe(function, f"attempts => 3, backoff => '1 ms', timeout => '{'1 min' if function else '100 ms'}'")
        service.call("set_subscription('s', inbox_limit => %s)", LIMIT)
        service.as_dba(AGE)
        self.doubtful, self.consumed_before_rebuild = set(), 0

    @property
    def cluster(self):
        return self.service.cluster

    def steps(self):
        usual = [self.produce] * size(6, 10)
        usual += [self.repeat, self.fix, self.fix, self.settle_one, self.settle_one, self.discard] * size(2, 3)
        return [*usual, *self.steps_about_effects(), self.kill, self.kill, self.crash, self.move_to_a_dump]

    def steps_about_effects(self):
        """A rebuild reads all again, so CI has only the one at the beginning."""
        return [self.share_an_id, self.replay, self.produce_beside_an_old_snapshot, *size([], [self.fill_and_rebuild])]

    def produce(self, count=None, key=None):
        first = len(self.records)
        new = [(key or self.dice.choice(KEYS), str(first + n)) for n in range(count or self.dice.choice([1, 10, LIMIT]))]
        bad = [new[0][1]] if key else [payload for _, payload in new if self.dice.random() < 0.02]
        self.service.sql("INSERT INTO bad SELECT unnest(%s::text[])", [bad])
        self.records += new
        self.service.produce(new)

    def repeat(self):
        self.service.produce(self.dice.choices(self.plain_records(), k=20))

    def plain_records(self):
        return [record for record in self.records if record[1] not in self.doubtful]

    def produce_doubtful(self, key, headers, **options):
        self.records.append(record := (key, str(len(self.records))))
        self.doubtful.add(record[1])
        self.service.produce([record], headers, **options)

    def share_an_id(self):
        for key, payload in self.dice.choices([record for record in self.plain_records() if record[0]], k=5):
            self.produce_doubtful(key, {"id": payload})

    def replay(self):
        """The subscription has never had the last of these, but cannot know that."""
        for days in (0, 8, 30):
            timestamp = int(time.time() - days * 86400) * 1000
            keyed = [record for record in self.plain_records() if record[0]]
            self.service.produce(self.dice.choices(keyed, k=5), {"outbox-replayed": "now"}, timestamp=timestamp)
        self.produce_doubtful("hot", {"outbox-replayed": "now"}, timestamp=timestamp)

    def produce_beside_an_old_snapshot(self):
        with self.service.connect() as dump:
            dump.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
            for _ in range(3):
                self.produce()
                self.let_it_work()

    def fill_and_rebuild(self):
        """It waits for the seek to pass the rewound records, since a discarded one of those would come again."""

        def rebuild():
            with contextlib.suppress(psycopg.errors.DeadlockDetected), self.cluster.connect(self.service.dbname) as db:
                db.execute(f"TRUNCATE got; SELECT outbox.seek('s', 'earliest'); DELETE FROM outbox._dead_record; {AGE}")
                self.consumed_before_rebuild = db.execute("SELECT consumed FROM outbox.subscriptions").fetchone()[0]
                return True

        self.fill_the_inbox()
        position = self.records_read()
        wait_until(lambda: self.fix() or self.records_read() > position or self.is_over(), 300, self.service.shown)
        wait_until(rebuild)
        wait_until(lambda: self.fix() or self.service.as_dba("SELECT outbox._is_rewinding('s')") == [(False,)], 300, self.service.shown)

    def records_read(self):
        return self.service.as_dba("SELECT coalesce(sum(next), 0) FROM outbox._position")[0][0]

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

    def discard_a_dead_record(self):
        wait_until(self.is_over, 300, self.service.shown)
        self.produce(1, "hot")
        self.service.wait("dead = 1")
        self.service.call("discard_records('s', 'no')")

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
        self.adopt(copy)
        self.service.dbname = copy
        self.cluster.dropdb(old)

    def adopt(self, copy):
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):
            self.cluster.sql("SELECT outbox.receive('s')", dbname=copy)
        self.cluster.sql("SELECT outbox.adopt()", dbname=copy)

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
        assert 0 < len(discarded) < len(got) == self.service.shown("consumed") - self.consumed_before_rebuild
        settled = self.service.sql("SELECT convert_from(payload_bytes, 'UTF8') FROM outbox.settled_dead_records")
        assert self.doubtful <= {payload for (payload,) in settled}
        by_key = collections.defaultdict(list)
        for number in (int(payload) for payload in got if payload not in self.doubtful):
            by_key[self.records[number][0]].append(number)
        assert [key for key, numbers in by_key.items() if key and numbers != sorted(numbers)] == []

    def run(self, number):
        steps = self.steps() * size(1, 3)
        self.dice.shuffle(steps)
        with concurrent.futures.ThreadPoolExecutor() as threads:
            workers = [threads.submit(Worker(self, seeded(f"worker {number} {n}")).run) for n in range(0 if self.function else 3)]
            try:
                self.fill_and_rebuild()
                for step in [*steps, self.discard_a_dead_record]:
                    print(step.__name__, self.service.shown("ARRAY[consumed, waiting, held, dead, lag]"))
                    step()
                    self.let_it_work()
                wait_until(self.is_over, 300, self.service.shown)
            finally:
                self.ends.set()
                for worker in workers:
                    worker.result()
        self.check()


class LossyWire(Wire):
    """While `loses_a_reply` is set, the next batch reaches the source, and its connection ends in place of the reply."""

    loses_a_reply, _unanswered = False, None

    def _accept(self):
        """Unlike a plain wire, it outlasts a server that is down."""
        while self._sockets[0].fileno() >= 0:
            super()._accept()

    def _forward(self, sender, receiver):
        with contextlib.suppress(OSError):
            while (data := sender.recv(65536)) and sender is not self._unanswered:
                if self.loses_a_reply and b"_store_batch" in data:
                    self.loses_a_reply, self._unanswered = False, receiver
                receiver.sendall(data)
        with contextlib.suppress(OSError):
            receiver.shutdown(socket.SHUT_RDWR)


class StoryAtSource(Story):
    """Relays reach the source through a wire, which stands for the address that a provider keeps in a failover."""

    def __init__(self, make_cluster, closing, kafka, name, dice):
        self.make_cluster, self.closing = make_cluster, closing
        source = Source(make_cluster(WITHOUT_LIBRARY))
        self.wire = closing(LossyWire(source.cluster))
        service = ServiceAtSource(source, make_cluster(SHORT_LEASE), kafka, name, partitions=3, conninfo=self.conninfo(source.dbname))
        super().__init__(service, dice, None)

    def conninfo(self, dbname):
        return f"host=127.0.0.1 port={self.wire.port} dbname={dbname} user=relay"

    def steps(self):
        of_relays = [self.kill_the_relay, self.freeze_the_relay, self.replace_the_relay, self.lose_a_reply, self.lose_a_reply]
        in_ci = [self.produce, self.produce, self.repeat, self.fix, self.settle_one, self.discard] * 2 + [self.kill, self.crash]
        in_ci += self.steps_about_effects()
        return [*size(in_ci, [*super().steps(), self.fail_over_to_another_address]), *of_relays, self.fail_over]

    def produce(self, count=None, key=None):
        """Most steps produce here, and CI should not wait long for the workers in the end."""
        super().produce(count or size(10, None), key)

    def use_relay(self, relay):
        self.service.use_relay(relay, conninfo=self.conninfo(self.service.dbname))

    def wait_reading(self, condition):
        """A dead record can keep the inbox full, and then nothing is read."""

        def holds():
            if self.service.shown("code = 'inbox_full'"):
                self.fix()
            return condition()

        wait_until(holds, 60, self.service.shown)

    def let_it_read(self):
        before = self.records_read()
        self.produce()
        self.wait_reading(lambda: self.records_read() > before)

    def kill_the_relay(self):
        self.produce()
        self.service.relay.kill9()
        self.service.relay.start()
        self.let_it_read()

    def replace_the_relay(self):
        self.produce()
        self.service.relay.crash()
        self.use_relay(self.make_cluster(SHORT_LEASE))
        self.let_it_read()

    def freeze_the_relay(self):
        """It wakes with old positions and records in its memory, after another relay has taken over."""
        frozen, successor = self.service.relay, self.make_cluster(SHORT_LEASE)
        self.use_relay(successor)
        self.produce()
        pids = processes.processes_in(frozen.data)
        try:
            for pid in pids:
                processes.send(pid, signal.SIGSTOP)
            wait_source(successor, "state = 'running'")
            self.let_it_read()
            self.produce()
        finally:
            for pid in pids:
                processes.send(pid, signal.SIGCONT)
        self.let_it_read()
        frozen.stop()

    def lose_a_reply(self):
        self.wire.loses_a_reply = True
        self.produce()
        self.wait_reading(lambda: not self.wire.loses_a_reply)

    def promote_a_standby_that_lags(self):
        """The relay and the workers survive, and remember what the new primary never got."""
        standby = self.cluster.standby(start=False)
        self.let_it_read()
        self.let_it_work()
        lost = self.records_read()
        self.cluster.crash()
        standby.start().promote()
        self.service.cluster = self.service.source.cluster = self.closing(standby)
        assert self.records_read() < lost
        assert self.service.receive() == {}

    def fail_over(self):
        self.promote_a_standby_that_lags()
        self.wire.lead_to(self.cluster)
        self.let_it_read()

    def fail_over_to_another_address(self):
        self.promote_a_standby_that_lags()
        self.wire = self.closing(LossyWire(self.cluster))
        self.use_relay(self.service.relay)
        self.service.source.sql("SELECT outbox.adopt()")
        self.let_it_read()

    def adopt(self, copy):
        assert self.cluster.sql("SELECT outbox.receive('s')", dbname=copy) == []
        self.service.at_reader("SELECT outbox.drop_source(%s)", [self.service.dbname])
        self.service.source.dbname = copy
        self.service.source.sql("SELECT outbox.adopt()")
        self.service.use_relay(self.service.relay, conninfo=self.conninfo(copy))

    def is_over(self):
        self.fix()
        return self.records_read() == self.service.produced and not self.service.states()


@pytest.mark.long
@pytest.mark.parametrize("function", [pytest.param("take", id="function", marks=pytest.mark.release), pytest.param(None, id="programs")])
@pytest.mark.parametrize("number", range(size(1, 3)))
def test_each_record_acts_once_or_is_discarded_and_each_key_keeps_its_order(cluster, kafka, unique, function, number):
    service = Service(cluster, kafka, unique, cluster.createdb_with_extension("shop"), partitions=3)
    Story(service, seeded(f"inbox {number}"), function).run(number)


@pytest.mark.long
@pytest.mark.parametrize("number", range(size(1, 3)))
def test_the_same_holds_in_the_database_that_survives_at_a_source(make_cluster, closing, kafka, unique, number):
    StoryAtSource(make_cluster, closing, kafka, unique, seeded(f"inbox at a source {number}")).run(number)
