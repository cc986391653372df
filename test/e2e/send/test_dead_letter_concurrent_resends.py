"""Many sessions resend and discard the same dead letters while the worker sends: no deadlock, and what one has done counts once."""

import collections
import os
import signal
import threading

import psycopg
import pytest
from harness import install_outbox, seeded, wait_until
from harness.install import let_keys_pass_dead_letters
from harness.sizes import size

NO_DEAD_LETTER, TAKEN = "P0002", "55P03"
TOO_MUCH = "x" * 5000
MENDED = '{"payload": "mended"}'


def together(*functions):
    """Run each in a thread and return what they returned; the first error of one fails the test."""
    results, errors = [None] * len(functions), []
    start = threading.Barrier(len(functions))

    def run(n):
        try:
            start.wait()
            results[n] = functions[n]()
        except BaseException as error:  # noqa: BLE001
            errors.append(error)

    threads = [threading.Thread(target=run, args=(n,), daemon=True) for n in range(len(functions))]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(120)
    if errors:
        raise errors[0]
    assert not any(t.is_alive() for t in threads), "a session hangs"
    return results


class Session:
    """One that resends and discards, alone or several in one transaction; `done` counts what it has committed."""

    def __init__(self, cluster, database, name):
        self.rng = seeded(name)
        self.connection = cluster.connect(database, autocommit=True)
        self.done = collections.Counter()
        self.refused = collections.Counter()

    def call(self, function, argument, message_ids):
        """In one transaction; False: nothing happened, as one of them is no dead letter or another session has it."""
        try:
            with self.connection.transaction():
                for message_id in message_ids:
                    self.connection.execute(f"SELECT outbox.{function}(%s, %s)", [message_id, argument])
        except psycopg.Error as error:
            if error.sqlstate not in (NO_DEAD_LETTER, TAKEN) or (len(message_ids) == 1 and error.sqlstate == TAKEN):
                raise
            self.refused[error.sqlstate] += 1
            return False
        self.done.update(message_ids)
        return True

    def resend_each(self, message_ids, corrections=None):
        """All of them, in an order of its own, in transactions of one or some."""
        left = self.rng.sample(message_ids, len(message_ids))
        while left:
            some = [left.pop() for _ in range(min(len(left), self.rng.choice([1, 1, 2, 5])))]
            if not self.call("resend", corrections, some) and len(some) > 1:
                for message_id in some:
                    self.call("resend", corrections, [message_id])


def dead_letters(cluster, database, number):
    """The ids, when there are so many."""

    def found():
        return [row[0] for row in cluster.sql("SELECT message_id FROM outbox.dead_letters", dbname=database)]

    wait_until(lambda: len(found()) == number, 60, lambda: f"{len(found())} of {number} dead letters")
    return found()


def make_dead_letters(cluster, database, topic, number, payload=TOO_MUCH):
    cluster.sql(
        "SELECT count(outbox.enqueue(%s, %s::text, (n %% 7)::text)) FROM generate_series(1, %s) n",
        [topic, payload, number],
        dbname=database,
    )
    return dead_letters(cluster, database, number)


@pytest.fixture
def topic(shared_cluster, database, kafka, unique):
    install_outbox(shared_cluster, kafka, database)
    let_keys_pass_dead_letters(shared_cluster, database)
    return kafka.create_topic(unique, partitions=2, config={"max.message.bytes": 2000})


def read_drained(cluster, database, kafka, topic):
    assert cluster.value("SELECT outbox.drain('2 min')", dbname=database)
    with kafka.reader(topic) as reader:
        records = reader.read_all()
        reader.assert_nothing_more()
    return records


def test_four_sessions_resend_the_same_in_random_order_and_each_goes_once(shared_cluster, database, kafka, topic):
    ids = make_dead_letters(shared_cluster, database, topic, size(60, 3000))
    sessions = [Session(shared_cluster, database, f"session {n}") for n in range(4)]
    together(*(lambda s=s: s.resend_each(ids, MENDED) for s in sessions))
    done = sum((s.done for s in sessions), collections.Counter())
    assert done == collections.Counter(ids), "each is resent by exactly one session"
    assert sum(s.refused[NO_DEAD_LETTER] for s in sessions) > 0, "the sessions have not met"
    records = read_drained(shared_cluster, database, kafka, topic)
    assert sorted(r.id for r in records) == sorted(map(str, ids))
    assert {(r.value, r.header("outbox-resent")) for r in records} == {(b"mended", b"1")}
    assert dead_letters(shared_cluster, database, 0) == []


@pytest.mark.release
def test_what_fails_again_while_it_is_resent_counts_each_resend_once(shared_cluster, database, kafka, topic):
    """Kafka refuses them each time: each is dead, on its way, dead … under the hands of four sessions."""
    ids = make_dead_letters(shared_cluster, database, topic, size(40, 200))
    sessions = [Session(shared_cluster, database, f"again {n}") for n in range(4)]

    def resend_again_and_again(session):
        while sum(session.done.values()) < 2 * len(ids):
            session.resend_each(ids)

    together(*(lambda s=s: resend_again_and_again(s) for s in sessions))
    done = sum((s.done for s in sessions), collections.Counter())
    dead_letters(shared_cluster, database, len(ids))
    counted = dict(shared_cluster.sql("SELECT message_id, resends FROM outbox.dead_letters", dbname=database))
    assert counted == dict(done)
    last = Session(shared_cluster, database, "last")
    last.resend_each(ids, MENDED)
    records = read_drained(shared_cluster, database, kafka, topic)
    assert {r.id: int(r.header("outbox-resent")) for r in records} == {str(i): done[i] + 1 for i in ids}
    assert len(records) == len(ids)


@pytest.mark.release
def test_resend_all_twice_at_once(shared_cluster, database, kafka, unique):
    """While the topic's other messages are enqueued and one more session resends single ones."""
    install_outbox(shared_cluster, kafka, database)
    shared_cluster.sql("SELECT outbox.set_topic(%s, attempts => 1, order_on_failure => 'until_dead')", [unique], dbname=database)
    number, keys = size(3000, 30_000), 7
    ids = make_dead_letters(shared_cluster, database, unique, number, payload="dead")
    kafka.create_topic(unique, partitions=2)
    shared_cluster.sql("SELECT outbox.reset_topic(%s)", [unique], dbname=database)
    single = Session(shared_cluster, database, "single")

    def resend_all():
        return shared_cluster.value("SELECT outbox.resend_all(%s)", [unique], dbname=database)

    def enqueue():
        with shared_cluster.connect(database, autocommit=True) as c:
            query = "SELECT outbox.enqueue(%s, 'new'::text, %s)"
            return [str(c.execute(query, [unique, str(n % keys)]).fetchone()[0]) for n in range(200)]

    one, two, _, new = together(resend_all, resend_all, lambda: single.resend_each(ids[:50]), enqueue)
    # What a session had locked just then and rolled back is left out.
    rest = resend_all()
    assert one + two + rest + sum(single.done.values()) == number and set(single.done.values()) <= {1}
    records = read_drained(shared_cluster, database, kafka, unique)
    assert sorted(r.id for r in records) == sorted([*map(str, ids), *new])
    assert {r.header("outbox-resent") for r in records if r.value == b"dead"} == {b"1"}
    assert dead_letters(shared_cluster, database, 0) == []


def test_resend_all_does_not_lock_what_another_session_has_resent_since_it_looked(shared_cluster, database, kafka, topic):
    """Whoever has to bury such a message again, the worker, would wait for it. An old snapshot makes the moment last."""
    ids = make_dead_letters(shared_cluster, database, topic, 3)
    with shared_cluster.connect(database) as late, shared_cluster.connect(database) as other:
        late.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        late.execute("SELECT count(*) FROM outbox.dead_letters")
        other.execute("SELECT outbox.discard(%s, 'meanwhile')", [ids[1]])
        other.commit()
        assert late.execute("SELECT outbox.resend_all()").fetchone() == (2,)
        free = "SELECT message_id FROM outbox._dead_letter FOR UPDATE SKIP LOCKED"
        assert other.execute(free).fetchall() == [(ids[1],)]
        other.rollback()
        late.rollback()


def test_of_resend_and_discard_at_once_exactly_one_wins(shared_cluster, database, kafka, topic):
    ids = make_dead_letters(shared_cluster, database, topic, size(30, 1000))
    resending, discarding = (Session(shared_cluster, database, name) for name in ("resending", "discarding"))
    step = threading.Barrier(2)

    def run(session, function, argument):
        for message_id in ids:
            step.wait()
            session.call(function, argument, [message_id])

    together(
        lambda: run(resending, "resend", MENDED),
        lambda: run(discarding, "discard", "nobody wants it"),
    )
    assert resending.done + discarding.done == collections.Counter(ids)
    records = read_drained(shared_cluster, database, kafka, topic)
    assert sorted(r.id for r in records) == sorted(map(str, resending.done))
    outcomes = dict(shared_cluster.sql("SELECT message_id, outcome FROM outbox.settled_dead_letters", dbname=database))
    assert outcomes == {i: "resent" if i in resending.done else "discarded" for i in ids}
    print(len(resending.done), "resent,", len(discarding.done), "discarded")


@pytest.mark.release
def test_dead_letters_that_block_keys_of_many_topics_are_resent_at_once_and_nothing_goes_twice(
    shared_cluster, database, kafka, unique
):
    """What waited behind one is read again whenever another one is resent."""
    install_outbox(shared_cluster, kafka, database)
    topics = [f"{unique}.{n}" for n in range(size(8, 24))]
    rule = "SELECT outbox.set_topic(%s, attempts => 1, order_on_failure => 'block_key')"
    shared_cluster.sql(rule, [f"{unique}.*"], dbname=database)
    behind = size(3, 20)

    def parked():
        return shared_cluster.value("SELECT count(*) FROM outbox.parked_messages", dbname=database)

    for number in range(1, behind + 2):
        for topic in topics:
            shared_cluster.sql("SELECT outbox.enqueue(%s, %s::text, 'k')", [topic, str(number)], dbname=database)
        dead_letters(shared_cluster, database, len(topics))
    wait_until(lambda: parked() == behind * len(topics), 30, lambda: f"{parked()} parked")
    for topic in topics:
        kafka.create_topic(topic, partitions=1)
    resend = "SELECT outbox.resend_all(%s)"
    together(*(lambda t=t: shared_cluster.sql(resend, [t], dbname=database) for t in topics))
    assert shared_cluster.value("SELECT outbox.drain('2 min')", dbname=database)
    for topic in topics:
        values = [r.value.decode() for r in kafka.read_all(topic)]
        assert values == [*map(str, range(1, behind + 2))], topic


def test_who_waits_for_a_message_is_not_told_that_its_failure_was_its_end(shared_cluster, database, kafka, topic):
    """It was a dead letter and resent before the waiting session got to look."""
    statement = "SELECT outbox.enqueue(%s, %s::text, 'k')"
    with shared_cluster.connect(database, autocommit=True) as waiting, shared_cluster.connect(database, autocommit=True) as c:
        c.execute("SELECT outbox.pause()")
        message_id = c.execute(statement, [topic, TOO_MUCH]).fetchone()[0]
        results = []
        wait = "SELECT outbox.wait_published(%s, '10 s')"
        thread = threading.Thread(target=lambda: results.append(waiting.execute(wait, [message_id]).fetchone()[0]), daemon=True)
        thread.start()
        pid = waiting.info.backend_pid
        waits = "SELECT state = 'active' AND wait_event_type = 'Extension' FROM pg_stat_activity WHERE pid = %s"
        wait_until(lambda: c.execute(waits, [pid]).fetchone()[0], 20, "it waits")
        os.kill(pid, signal.SIGSTOP)
        try:
            c.execute("SELECT outbox.resume()")
            dead_letters(shared_cluster, database, 1)
            c.execute("SELECT outbox.resend(%s, %s)", [message_id, '{"topic": "missing", "payload": "small"}'])
        finally:
            os.kill(pid, signal.SIGCONT)
        thread.join()
        assert results == [False]
