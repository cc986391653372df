"""Random stories of pauses, withdrawals and failures on a real Kafka. OUTBOX_SEED repeats one.

A message that was withdrawn without a warning is not in Kafka, unless it was resent. All that were never withdrawn are
there, and those of a key arrive in order.
"""

import pytest
from harness import seeded, size

from .stopping import Operated

TOPICS = ("bad.one", "bad.two", "good")
PATTERNS = ("bad.one", "bad.*", "good")
CERTAIN, FLOOR = "bad.certain", 100


class Story:
    def __init__(self, cluster, kafka, dice):
        self.cluster, self.kafka, self.dice = cluster, kafka, dice
        self.db = Operated(cluster, kafka, cluster.createdb_with_extension("shop0"), {"reconnect.backoff.max.ms": 200})
        self.db.call("set_topic('*', attempts => 1000000, backoff => '50 ms', backoff_cap => '200 ms')")
        self.db.call("set_lanes(2)")
        self.numbers = {}  # of all messages, by id
        self.withdrawn, self.forbidden, self.resent = set(), set(), set()
        self.paused, self.broker, self.dumps = set(), "up", 0

    def withdraw_for_certain(self):
        """Chance alone may leave no message that is forbidden. No later step resends those of this topic."""
        self.db.pause_topic(CERTAIN)
        ids = self.db.enqueue(CERTAIN, range(FLOOR))
        self.numbers |= zip(ids, range(FLOOR), strict=True)
        self.withdraw_and_note(lambda reason: self.db.call("withdraw_all(%s, %s)", CERTAIN, reason))
        self.paused.add(CERTAIN)

    def enqueue(self):
        numbers = range(len(self.numbers), len(self.numbers) + self.dice.choice([1, 20, size(1200, 2500)]))
        self.numbers |= zip(self.db.enqueue(self.dice.choice(TOPICS), numbers, keys=5), numbers, strict=True)

    def pause_or_resume(self):
        pattern = self.dice.choice([*PATTERNS, None])
        verb = "resume" if pattern in self.paused else "pause"
        self.db.call(f"{verb}_topic('{pattern}')" if pattern else f"{verb}()")
        self.paused ^= {pattern}

    def withdraw(self):
        topic = self.dice.choice(TOPICS)
        if not self.paused & {None, topic, topic[:4] + "*"}:
            pattern = self.dice.choice([None, topic if topic in PATTERNS else "bad.*"])
            self.db.call(f"pause_topic('{pattern}')" if pattern else "pause()")
            self.paused.add(pattern)
        query = "SELECT message_id FROM outbox.messages WHERE topic = %s AND state IN ('pending', 'parked') LIMIT 50"
        waiting = self.db.sql(query, [topic])
        if waiting and self.dice.random() < 0.3:
            self.withdraw_and_note(lambda reason: self.db.call("withdraw(%s, %s)", *self.dice.choice(waiting), reason))
        else:
            key = self.dice.choice([None, "1", "2"])
            self.withdraw_and_note(lambda reason: self.db.call("withdraw_all(%s, %s, key => %s)", topic, reason, key))

    def withdraw_and_note(self, call):
        reason = f"turn {self.dice.random()}"
        call(reason)
        letters = self.db.sql("SELECT message_id, reason ~ 'Kafka may have it' FROM outbox.dead_letters WHERE reason ~ %s", [reason])
        assert bool(self.db.warnings) == any(is_doubtful for _, is_doubtful in letters)
        # One that was resent may be in Kafka from an earlier, doubtful withdrawal.
        self.forbidden |= {letter for letter, is_doubtful in letters if not is_doubtful} - self.withdrawn
        self.withdrawn |= {letter for letter, _ in letters}
        self.resent -= {letter for letter, _ in letters}

    def settle(self):
        before = {letter for (letter,) in self.db.sql("SELECT message_id FROM outbox.dead_letters")}
        call = self.dice.choice(["resend_all(%s, max_messages => 300)", "discard_all(%s, 'wrong', max_messages => 300)"])
        self.db.call(call, self.dice.choice(TOPICS))
        if call.startswith("resend"):
            resent = before - {letter for (letter,) in self.db.sql("SELECT message_id FROM outbox.dead_letters")}
            self.resent |= resent
            self.forbidden -= resent

    def break_or_mend_kafka(self):
        if self.broker == "up":
            self.broker = self.dice.choice(["hangs", "hangs", size("hangs", "away")])  # To start a broker takes seconds.
            (self.kafka.pause if self.broker == "hangs" else self.kafka.stop)()
        else:
            (self.kafka.resume if self.broker == "hangs" else self.kafka.start)()
            self.broker = "up"

    def kill(self):
        if self.dice.random() < 0.5:
            self.db.sql("SELECT pg_terminate_backend(pid) FROM outbox.workers WHERE worker IS NOT NULL")
        else:
            self.cluster.crash()
            self.cluster.start()

    def move_to_a_dump(self):
        """The original may publish more between the dump and its end."""
        self.dumps += 1
        dump = self.cluster.dump(dbname=self.db.dbname)
        self.cluster.dropdb(self.db.dbname)
        self.db.dbname = self.cluster.createdb(f"shop{self.dumps}")
        self.cluster.restore(dump, self.db.dbname)
        self.db.call("adopt()")

    def end(self):
        if self.broker != "up":
            self.break_or_mend_kafka()
        for pattern in self.paused:
            self.db.call(f"resume_topic('{pattern}')" if pattern else "resume()")
        self.db.drain()

    def check(self):
        id_of = {number: message_id for message_id, number in self.numbers.items()}
        arrived, last = set(), {}
        for record in self.kafka.read_all(*TOPICS, CERTAIN):
            message_id, key = id_of[int(record.value)], (record.topic, record.key)
            if message_id not in arrived and message_id not in self.withdrawn:
                assert int(record.value) > last.get(key, -1), f"{record} is out of order"
                last[key] = int(record.value)
            arrived.add(message_id)
        assert len(self.forbidden) >= FLOOR
        assert not sorted(self.numbers[message_id] for message_id in arrived & self.forbidden)
        assert not sorted(self.numbers[message_id] for message_id in (self.numbers.keys() - self.withdrawn | self.resent) - arrived)


@pytest.mark.long
@pytest.mark.parametrize("story_number", range(size(1, 4)))
def test_what_is_withdrawn_without_a_warning_is_never_in_kafka(cluster, own_kafka, story_number):
    for topic in (*TOPICS, CERTAIN):
        own_kafka.create_topic(topic)
    dice = seeded(f"withdrawals {story_number}")
    story = Story(cluster, own_kafka, dice)
    steps = [story.enqueue] * 20 + [story.pause_or_resume] * 12 + [story.withdraw] * 9 + [story.settle] * 4
    steps = (steps + [story.break_or_mend_kafka] * 4 + [story.kill] * 2 + [story.move_to_a_dump]) * size(1, 3)
    dice.shuffle(steps)
    for step in [story.withdraw_for_certain, *steps]:
        print(step.__name__, story.paused, story.broker)
        step()
    story.end()
    story.check()
    print(len(story.numbers), "enqueued,", len(story.withdrawn), "withdrawn,", len(story.forbidden), "of them surely not in Kafka")
