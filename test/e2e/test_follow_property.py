"""Whatever happens, a following copy becomes equal by itself, unless a side asks for a decision. No secret reaches Kafka."""

import contextlib
import itertools
import re

import confluent_kafka
import pytest
from harness import seeded, size, wait_until
from harness.copied import CLEANER, FORGETS_SOON, KEEPS_ALL
from harness.followed import QUICK
from harness.followed_at_source import SourceSide, also_at_a_source
from harness.registry import Registry
from psycopg import errors

# Only a topic that was lost or has grown leads to these.
DECISIONS = ("topic was lost or replaced", "deleted after partitions were added", "keys without a row", "of the same time")
# A step is refused while a follower is still capturing, renaming or restarting the table. The problem then stays, and is decided again.
TOO_EARLY = (errors.UndefinedTable, errors.UndefinedObject, errors.ObjectNotInPrerequisiteState, errors.SerializationFailure)


class Story:
    def __init__(self, pair, chance, form):
        self.pair, self.chance, self.run = pair, chance, pair.original.run
        self.topic = f"{pair.prefix}public.t"
        self.table, self.key, self.columns, self.secret = "t", "id", ["a"], "hush"
        self.numbers = itertools.count(100)
        self.may_need_decision = False
        self.registers_late = form == "avro" and isinstance(pair.original, SourceSide)

    def write(self):
        statements = []
        for _ in range(self.chance.randint(1, 15)):
            key, column, number = self.chance.randint(1, 30), self.chance.choice(self.columns), next(self.numbers)
            upsert = f"""INSERT INTO {self.table} ({self.key}, {column}) VALUES ('{key}', '{number}')
                         ON CONFLICT ({self.key}) DO UPDATE SET {column} = '{number}'"""
            statements.append(self.chance.choice([upsert, upsert, f"DELETE FROM {self.table} WHERE {self.key} = '{key}'"]))
        self.run(";".join(statements))

    def alter(self, change):
        print(" ", change)
        self.run(f"ALTER TABLE {self.table} {change}")

    def migrate(self):
        """There are few names, so that they come back."""
        old, new = self.chance.choice(self.columns), self.chance.choice([name for name in "abcde" if name not in self.columns] or [None])
        kind = self.chance.choice(["int", "bigint", "text", "numeric(9, 0)"])
        changes = [(f"ALTER {old} SET DEFAULT '9'", [], [])]
        changes += [(f"ALTER {old} DROP DEFAULT, ALTER {old} TYPE {kind} USING {old}::{kind}", [], [])]
        if new:
            changes += [(f"ADD {new} {kind}{default}", [], [new]) for default in ("", " DEFAULT '7'")]
            changes += [(f"RENAME {old} TO {new}", [old], [new])]
        if len(self.columns) > 1:
            changes += [(f"DROP {old}", [old], [])]
        change, gone, added = self.chance.choice(changes)
        self.columns = [name for name in self.columns if name not in gone] + added
        self.alter(change)

    def change_key(self):
        old, self.key = self.key, f"k{next(self.numbers)}"
        self.alter(self.chance.choice([f"RENAME {old} TO {self.key}", f"DROP {old}, ADD {self.key} serial PRIMARY KEY"]))

    def rename_secret(self):
        self.wait_captured()  # Otherwise the table is left out, which needs a decision.
        old, self.secret = self.secret, f"hush{next(self.numbers)}"
        self.alter(f"RENAME {old} TO {self.secret}")

    def rename_table(self):
        self.wait_captured()
        self.alter(f"RENAME TO {(name := 'renamed' if self.table == 't' else 't')}")
        self.table = name

    def create_anew(self):
        if self.registers_late:
            self.check()  # A table that is dropped right after a migration leaves dead letters, which need a decision.
        if self.table != "t":
            self.rename_table()
        self.run(f"DROP TABLE t; {TABLE}")
        self.key, self.columns, self.secret = "id", ["a"], "hush"

    def wait_captured(self):
        self.pair.original.wait("SELECT count(*) FROM pg_trigger WHERE tgname = 'outbox_capture'")

    def pause(self):
        self.pair.copy.run("SELECT outbox.pause_subscription(name) FROM outbox.subscriptions")

    def add_partitions(self):
        self.may_need_decision = True
        self.run("SELECT outbox.drain('1 min')")
        self.pair.kafka.add_partitions(self.topic, len(self.partitions()) + 1)
        self.kill_original()

    def partitions(self):
        return wait_until(lambda: self.pair.kafka.admin.list_topics(self.topic).topics[self.topic].partitions)

    def compact(self):
        """Kafka needs later records for that, and copies skip those of a former key."""
        kafka = self.pair.kafka
        kafka.alter_topic(self.topic, FORGETS_SOON)
        producer = confluent_kafka.Producer({"bootstrap.servers": kafka.bootstrap})

        def is_compacted():
            for partition in self.partitions():
                producer.produce(self.topic, None, b"-1", partition, headers={"outbox-former-key": "true"})
            producer.flush()
            return all(record.value or record.key == b"-1" for record in kafka.read_all(self.topic))

        wait_until(is_compacted, 60, interval=0.1)
        kafka.alter_topic(self.topic, KEEPS_ALL | {"delete.retention.ms": 100})

    def lose_topic(self):
        self.may_need_decision = True
        self.pair.cluster.stop()
        self.pair.kafka.delete_topic(self.topic, wait=True)
        self.pair.cluster.start()
        self.partitions()
        self.wait_captured()
        self.pair.original.wait(lambda: self.pair.cluster.log.count(f'created topic "{self.topic}"') > 1)

    def kill_original(self):
        """A source is killed with its relay."""
        for cluster in dict.fromkeys([self.pair.cluster, self.pair.original.cluster]):
            cluster.crash()
            cluster.start()

    def kill_copy(self):
        self.pair.copy.cluster.crash()
        self.pair.copy.cluster.start()

    def decide(self, copy):
        for side in (self.pair.original, copy):
            for problem in side.problems():
                if self.may_need_decision and any(words in problem for words in DECISIONS) and "will see to it" not in problem:
                    print("  decided:", problem)
                    with contextlib.suppress(*TOO_EARLY):
                        self.follow_advice(problem, side, copy)

    def follow_advice(self, problem, side, copy):
        self.run(f"CALL outbox.backfill('{self.table}')")
        if "deletes => true there" in problem:
            self.run(f"CALL outbox.repair('{self.table}', deletes => true)")
        self.run("SELECT outbox.drain('1 min')")
        copy.run("SELECT outbox.wait_consumed()")
        side.run(re.search(r"run: (.*;)$", problem)[1])

    def check(self, copy=None):
        print("check")
        copy = copy or self.pair.copy
        copy.run("SELECT outbox.resume_subscription(name) FROM outbox._subscription WHERE paused")  # also if it shows as stopped
        self.pair.wait_equal(self.table, copy=copy, without=[self.secret], meanwhile=lambda: self.decide(copy))
        assert "hush" not in self.pair.all_bytes()


TABLE = "CREATE TABLE t (id int PRIMARY KEY, a int, hush text DEFAULT 'hush'); INSERT INTO t VALUES (0)"


@pytest.mark.soak
@pytest.mark.parametrize("number", range(size(1, 4)))
@pytest.mark.parametrize("form", ["row", "debezium", "avro"])
@also_at_a_source()
def test_a_following_copy_becomes_equal_without_advice(make_followed, make_cluster, make_real_kafka, closing, form, number):
    kafka, chance = make_real_kafka(CLEANER), seeded(f"followed story {form} {number}")
    options = {"schema.registry.url": closing(Registry()).url} if form == "avro" else None
    arguments = f", format => '{form}', exclude => '{{t.hush}}'"
    pair = make_followed(make_cluster(QUICK), kafka, "x", TABLE, arguments, options, copy_cluster=make_cluster(QUICK))
    story = Story(pair, chance, form)
    story.check()
    troubles = [story.migrate] * 6 + [story.change_key, story.rename_secret, story.rename_table, story.create_anew]
    troubles += [story.pause, story.compact, story.kill_original, story.kill_copy]
    rounds = [troubles] * size(0, 2) + [troubles + [story.add_partitions, story.lose_topic]]
    for trouble in (one for some in rounds for one in chance.sample(some, len(some))):
        print(trouble.__name__)
        trouble()
        story.write()
        if chance.random() < 0.3:
            story.check()
    story.check()
    story.check(pair.database("late", pair.mirror))
