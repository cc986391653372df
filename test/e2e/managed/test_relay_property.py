"""Random stories of two relays with saved rules on a real Kafka. OUTBOX_SEED repeats one.

Operators set rules, pause, withdraw and resume on either relay. Relays are stopped, killed and replaced by empty ones, and
the source is restarted and restored. Wrong deploys come and are rolled back. In full size, Kafka is also away beside a relay
of another cluster.

No message is lost, none is published against a rule or a pause that was shown as saved, and no key changes its partition.
After each step, publishing and consuming go on within LONGEST_STANDSTILL_S, and the source does not pass to and fro.
"""

import time

import pytest
from harness import FULL, measured, seeded, size, wait_until
from harness.relay import Relay, wrong_address

from .numbered import pass_a_record

SETTINGS = {"outbox.source_timeout": "2s", "outbox.source_parked_limit": "30kB"}
LONGEST_STANDSTILL_S = 20  # with that timeout, four times of which it includes
HAS_SOURCE = "SELECT state = 'running' AND code IS DISTINCT FROM 'earlier_messages' FROM outbox.sources"
SAVED = "SELECT (SELECT convert_from(document, 'UTF8')::jsonb -> 'rules' FROM outbox._saved_rules)"
STATE = "SELECT (headers ->> 'rule')::integer, pause IS NOT NULL FROM outbox.topics WHERE topic = %s"


class Story:
    def __init__(self, source, make_cluster, kafka, staging, dice, prefix):
        self.source, self.make_cluster, self.kafka, self.staging, self.dice = source, make_cluster, kafka, staging, dice
        self.topics = topics = [kafka.create_topic(f"{prefix}.{name}", 4) for name in "ab"]
        self.pulses = kafka.create_topic(f"{prefix}.pulse", 1)
        source.sql("SELECT outbox.subscribe_inbox('s', %s)", [self.pulses])
        self.relays, self.wrong = [self.new_relay(), self.new_relay()], []
        rules = f"set_topic('{self.pulses}', server => 'second'), outbox.set_record_format('{topics[0]}', partitioner => 'fnv1a_random')"
        self.fetching().call(rules)
        self.fetching().wait_saved()
        self.rule, self.paused = dict.fromkeys(topics, 0), set()  # as shown as saved; a rule is a constant header
        self.messages = {}  # by number: its topic, and the topic's rule when it was enqueued
        self.forbidden = {topic: set() for topic in topics}  # enqueued during the present pause
        self.withdrawn, self.dead, self.has_backup = set(), set(), False

    def new_relay(self, broker=None, may_read=True, servers=("second",), rules=""):
        """A right one, unless the arguments say otherwise."""
        relay = Relay(self.make_cluster(SETTINGS), broker or self.kafka)
        for server in servers:
            relay.sql(f"CREATE SERVER {server} FOREIGN DATA WRAPPER outbox_kafka OPTIONS (\"bootstrap.servers\" '{self.kafka.bootstrap}')")
        return relay.add(self.source, keeps_rules=True, rules=rules, may_read=[self.pulses] * may_read)

    def pulse(self):
        began = time.monotonic()
        pass_a_record(self.source, self.pulses)
        measured("seconds until a record has gone round", time.monotonic() - began, below=LONGEST_STANDSTILL_S)

    def fetching(self):
        return wait_until(lambda: next((relay for relay in self.relays if relay.value(HAS_SOURCE)), None))

    def knowing(self, topic):
        """Either relay, once it has loaded what the other one has saved."""
        relay = self.dice.choice(self.relays)
        wait_until(lambda: self.knows(relay, topic))
        return relay

    def knows(self, relay, topic):
        ((rule, is_paused),) = relay.sql(STATE, [topic]) or [(None, False)]
        return (rule or 0, is_paused) == (self.rule[topic], topic in self.paused)

    def published(self, topic):
        return {int(record.value) for record in self.kafka.read_all(topic)}

    def enqueue(self, topic=None):
        topic, first = topic or self.dice.choice(self.topics), len(self.messages)
        numbers = range(first, first + self.dice.choice([1, 20, 150]))
        self.source.sql("SELECT outbox.enqueue(%s, n, n %% 5) FROM generate_series(%s::int, %s::int) n", [topic, first, numbers[-1]])
        self.messages |= dict.fromkeys(numbers, (topic, self.rule[topic]))
        if topic in self.paused:
            self.forbidden[topic] |= set(numbers)

    def set_rule(self):
        topic = self.dice.choice(self.topics)
        relay = self.knowing(topic)
        self.rule[topic] += 1
        relay.call("set_record_format(%s, headers => jsonb_build_object('rule', %s::text))", topic, self.rule[topic])
        relay.wait_saved()
        self.enqueue(topic)

    def pause(self, topic=None):
        topic = topic or self.dice.choice(self.topics)
        relay = self.dice.choice(self.relays)
        relay.call("pause_topic(%s)", topic)
        relay.wait_saved()
        self.paused.add(topic)
        self.enqueue(topic)

    def resume(self, topic=None, relay=None, publish_rest=False):
        topic = topic or self.dice.choice(self.topics)
        if topic in self.paused:
            relay = relay or self.knowing(topic)
            assert not self.published(topic) & self.forbidden[topic]
            relay.call("resume_topic(%s, publish_rest => %s)", topic, publish_rest)
            relay.wait_saved()
            self.paused.remove(topic)
            self.forbidden[topic] = set()

    def withdraw_and_resume(self):
        """The withdrawal counts when the resume is shown as saved, whatever becomes of that relay next."""
        topic = self.dice.choice(self.topics)
        self.pause(topic)
        relay = self.fetching()
        wait_until(lambda: self.knows(relay, topic))
        relay.call("withdraw_all(%s, 'why', key => %s)", topic, self.dice.choice([None, "1"]))
        letters = {int(payload) for (payload,) in relay.sql("SELECT payload FROM outbox.dead_letters WHERE topic = %s", [topic])}
        if self.dice.random() < 0.5:
            relay.call("discard_all(%s, 'why')", topic)
        self.dead |= letters  # Those from before the pause may be in Kafka or not.
        self.withdrawn |= letters & self.forbidden[topic]
        self.resume(topic, relay, publish_rest=True)  # What has found no room in the relay must arrive.

    def lose_relay(self):
        place = self.relays.index(self.fetching()) if self.dice.random() < 0.7 else self.dice.randrange(2)
        cluster = self.relays[place].cluster
        cluster.stop(self.dice.choice(["fast", "immediate"]))
        if self.dice.random() < 0.5:
            cluster.start()
        else:
            cluster.close()
            self.relays[place] = self.new_relay()

    def back_up_or_restore(self):
        """The restore takes back rules and pauses, and both relays survive it. Messages would only be repeated or gone."""
        tables = ("_saved_rules", "_guarded_topic", "_handover")
        self.has_backup = not self.has_backup
        if self.has_backup:
            self.source.sql("CREATE SCHEMA backup; " + "".join(f"CREATE TABLE backup.{t} AS TABLE outbox.{t};" for t in tables))
            return
        for relay in self.relays:
            relay.wait_saved()
            wait_until(lambda relay=relay: all(self.knows(relay, topic) for topic in self.topics))
        admin, saved = self.source.cluster, self.source.value(SAVED)
        admin.sql("ALTER ROLE relay NOLOGIN")
        admin.sql("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = 'relay'")
        self.source.sql("".join(f"DELETE FROM outbox.{t}; INSERT INTO outbox.{t} TABLE backup.{t};" for t in tables))
        self.source.sql("DROP SCHEMA backup CASCADE")
        admin.sql("ALTER ROLE relay LOGIN")
        wait_until(lambda: self.source.value(SAVED) == saved)

    def restart_source(self):
        self.source.cluster.restart(self.dice.choice(["fast", "immediate"]))

    def deploy_wrongly(self, **mistake):
        """The wrong relay stays as a spare one. If the right ones are away for a while, it gets the source first."""
        self.roll_back()
        self.wrong.append(self.new_relay(**mistake))
        if self.dice.random() < 0.3:
            self.restart_source()
        else:
            for relay in self.relays:
                relay.cluster.stop()
            self.wrong[0].wait_source("state = 'running'")
            self.enqueue()
            for relay in self.relays:
                relay.cluster.start()
        self.pulse()
        self.wrong[0].wait_source("state = 'waiting' AND code <> 'other_relay'")

    def deploy_with_wrong_kafka(self):
        self.deploy_wrongly(broker=wrong_address())

    def deploy_without_topic(self):
        self.deploy_wrongly(may_read=False)

    def deploy_without_server(self):
        self.deploy_wrongly(servers=())

    def roll_back(self):
        for relay in self.wrong:
            relay.cluster.stop(self.dice.choice(["fast", "immediate"]))
            relay.cluster.close()
        self.wrong = []

    def add_server_and_roll_back(self):
        """The rule of that deploy stays, and the right relays cannot use it. Only its own topic waits."""
        self.roll_back()
        self.wrong.append(self.new_relay(servers=("second", "third"), rules="SELECT outbox.set_topic('new', server => 'third')"))
        self.wrong[0].wait_saved()
        if self.dice.random() < 0.5:
            self.wrong[0].wait_source("state = 'running'")
        self.enqueue()
        self.roll_back()
        self.pulse()
        relay = self.fetching()
        relay.wait("SELECT count(*) = 1 FROM outbox._unusable_rules").call("reset_topic('new')")
        for relay in self.relays:
            relay.wait("SELECT count(*) = 0 FROM outbox._unusable_rules")

    def lose_kafka_beside_staging(self):
        self.roll_back()
        self.wrong.append(self.new_relay(self.staging))
        spare = self.wrong[0].wait_source("code = 'other_cluster'")
        self.kafka.kill()
        self.enqueue()
        self.restart_source()
        self.source.wait_backlog("code = 'lacks_kafka'")
        spare.wait_beyond_patience("code = 'other_cluster'")
        self.kafka.start()
        assert spare.times_fetching() == 0
        self.roll_back()

    def keeps_the_source(self):
        """The relay that fetches still does after twice the time in which it would have yielded."""
        self.pulse()
        relay = self.fetching()
        before = [other.times_fetching() for other in self.relays + self.wrong if other is not relay]
        relay.wait_source("state = 'running' AND since < clock_timestamp() - interval '10 s'")
        assert [other.times_fetching() for other in self.relays + self.wrong if other is not relay] == before

    def make_room(self):
        """Dead letters that fill a relay keep their topics in the source, until an operator discards them."""
        relay = self.fetching()
        if relay.value("SELECT code = 'topics_held' FROM outbox.sources"):
            for topic in self.topics:
                relay.call("discard_all(%s, 'why')", topic)

    def check(self):
        for topic in self.topics:
            self.resume(topic)
        wait_until(lambda: self.make_room() or self.source.value("SELECT waiting = 0 FROM outbox.backlog"), 60)
        for topic in self.topics:
            records = self.kafka.read_all(topic)
            found = [int(record.value) for record in records]
            wanted = {number for number, (of, _) in self.messages.items() if of == topic}
            assert wanted - self.dead <= set(found) <= wanted - self.withdrawn
            for number, record in zip(found, records, strict=True):
                assert int(dict(record.headers).get("rule", 0)) >= self.messages[number][1], f"{number} was published under an older rule"
            for key in range(5):
                assert len({record.partition for record in records if int(record.value) % 5 == key}) <= 1
                first_copies = list(dict.fromkeys(number for number in found if number % 5 == key))
                assert first_copies == sorted(first_copies)


@pytest.mark.long
@pytest.mark.timed
@pytest.mark.timeout(size(900, 3600))
@pytest.mark.parametrize("story", range(size(1, 6)))
def test_no_message_is_lost_or_published_against_what_was_shown_as_saved(source, make_cluster, embedded, unique, request, story):
    kafka = request.getfixturevalue("own_kafka" if FULL else "kafka")
    told = Story(source, make_cluster, kafka, embedded, seeded(f"relays {story}"), unique)
    steps = [told.enqueue, told.set_rule, told.pause, told.resume, told.withdraw_and_resume, told.lose_relay, told.back_up_or_restore]
    mishaps = [told.deploy_without_topic, told.deploy_without_server, told.add_server_and_roll_back]
    mishaps += [told.restart_source, told.keeps_the_source] + [told.deploy_with_wrong_kafka, told.lose_kafka_beside_staging] * FULL
    steps = size([*steps, told.back_up_or_restore], steps * 6) + mishaps * size(1, 2)  # Each restore follows a backup.
    for step in told.dice.sample(steps, len(steps)):
        print(step.__name__)
        step()
        told.pulse()
    told.check()
