"""A source with altered functions beside a healthy one. Each call of the relay gets bad answers of the kinds that the seed draws."""

import contextlib
import itertools
import re

import psycopg
import pytest
from harness import seeded, size, wait_until
from harness.altered import PeakMemory, altered, texts
from harness.followed import QUICK
from harness.inbox import ServiceAtSource
from harness.source import WITHOUT_LIBRARY, TableSource

MEASURES_MEMORY = True
SECRET = "of-the-neighbour"
SHARED_BUFFERS_MB = 32  # of outbox-relay

# The calls of one list come from one process, so that a bad answer to one of them would keep the others from being made.
OF_RELAY = "_take _admit _count_waiting _tidy _guard_topics _captured_tables _open_window _await_window _poll _fetch _settle".split()
OF_CONSUMER = "_list_with_filters _tend_subscription _store_batch _tend_answers _inbox_figures".split()
OF_TABLES = "_serve_follower _table_to_compare _last_unpublished _serve_relay".split()
# The relay reads nothing of the first three answers. The next two are asked only of the source that is trusted with all rules,
# and _answer_follower only by _serve_follower.
LEFT_OUT = "_hold_topics _note_discarded _give_up _swap_rules _swap_alerts _answer_follower".split()
LEFT_OUT += "_look_at_standbys _commit_on_standbys".split()
LEFT_OUT += ["_fetch_by_ids"]  # It is asked only after a block, and its answer is read like that of _fetch.
LEFT_OUT += ["_list_subscriptions"]  # The bad answers are given to _list_with_filters, which calls it.


def extremes(random):
    values = {
        "integer": ["-2147483648", "-1", "2147483647"],
        "bigint": ["-9223372036854775808", "-1", "9223372036854775807"],
        "boolean": ["true", "false"],
        "timestamp with time zone": ["'infinity'", "'-infinity'", "'4713-01-01 BC'", "'294276-01-01'"],
        "bytea": ["'\\xff00'", "''"],
    }
    return lambda _, type: (random.choice(values[type]), type) if type in values and random.random() < 0.6 else None


def of_one_text(random, expression):
    """One column at a time gets it, so that the others lead the relay to that one."""
    columns = []

    def change(column, type):
        is_drawn = type in ("text", "bytea") and not columns and (column in LAST_TEXTS or random.random() < 0.4)
        columns.extend([column] * is_drawn)
        return texts(expression)(column, type) if is_drawn else None

    return change


LAST_TEXTS = ("result", "problems", "headers", "trouble", "holder", "more")
KINDS = {
    "NULLs": lambda random: {"change": lambda _, type: ("NULL", type) if random.random() < 0.7 else None},
    "wrong types": lambda random: {"change": lambda _, type: random.choice([("'x'", "text"), ("1", "smallint"), ("'{1}'", "int[]")])},
    "extreme values": lambda random: {"change": extremes(random)},
    "a huge text": lambda random: {"change": of_one_text(random, f"repeat(repeat('x', 1000), {random.choice([7_000, 70_000, 90_000])})")},
    "deep JSON": lambda random: {"change": of_one_text(random, "repeat('[', 100000) || repeat(']', 100000)")},
    "long numbers": lambda random: {"change": of_one_text(random, "'[[' || repeat('1e131071,', 5000) || '1]]'")},
    "many values": lambda random: {"change": of_one_text(random, "'[' || repeat('0,', 3900000) || '0]'")},
    "many rows": lambda _: {"rows": 200_000, "change": lambda _, type: ("NULL", type)},
    "an error": lambda random: {"before": f"RAISE '%', repeat(repeat('x', 1000), {random.choice([1, 7_000, 70_000])});"},
    "notices": lambda _: {"before": "LOOP RAISE INFO 'outbox has news %', repeat('x', 10000); END LOOP;"},
    "silence": lambda _: {"before": "PERFORM pg_sleep(3600);"},
}


def draw_rounds(random):
    """Each round has a call of each list. In full size each call meets each kind, and otherwise each call and each kind come up."""
    kinds = itertools.cycle(random.sample(sorted(KINDS), len(KINDS)))
    cases = [
        [(call, next(kinds)) for call in random.sample(calls, len(calls)) for _ in range(size(1, len(KINDS)))]
        for calls in (OF_RELAY, OF_CONSUMER, OF_TABLES)
    ]
    # The tables of a source are worked on only while its messages are fetched.
    of_relay, of_consumer, of_tables = cases
    # The relay's process also lists the subscriptions when it connects, and makes no later call after a bad answer to that.
    alone = [case for case in of_consumer if case[0] == "_list_with_filters"]
    pairs = itertools.zip_longest(of_relay + of_tables, [case for case in of_consumer if case not in alone])
    return [[case for case in both if case] for both in pairs] + [[case] for case in alone]


class Tenants:
    def __init__(self, make_cluster, kafka, unique):
        self.relay = make_cluster(QUICK | {"shared_buffers": f"{SHARED_BUFFERS_MB}MB", "jit": "off", "fsync": "off"})
        self.neighbour = ServiceAtSource(TableSource(make_cluster(WITHOUT_LIBRARY)), self.relay, kafka, f"{unique}_good")
        # Its log has all that the relay tells it, and none of its own errors.
        logs_all = {"log_statement": "all", "log_min_messages": "log", "log_min_error_statement": "panic"}
        self.bad = ServiceAtSource(TableSource(make_cluster(WITHOUT_LIBRARY | logs_all), "bad"), self.relay, kafka, f"{unique}_bad")
        self.numbers = itertools.count()
        for service in self.neighbour, self.bad:
            service.subscribe()
            service.source.sql(f"""
                CREATE SCHEMA app; CREATE TABLE app.t (id text PRIMARY KEY); GRANT USAGE ON SCHEMA app TO relay;
                SELECT outbox.capture_schema('app', topic_prefix => '{service.topic}.', follow => true)""")
        self.neighbour.source.sql(f"INSERT INTO app.t VALUES ('{SECRET}')")
        self.bad.call("subscribe_inbox('nosy', %s)", self.neighbour.topic)
        self.bad.source.sql("SELECT outbox.allow_repair('app.t')")

    def serve(self, service, payload):
        service.source.sql("SELECT outbox.enqueue(%s, %s::text)", [service.topic, payload])
        wait_until(lambda: payload in service.states(), 60, lambda: self.relay.sql("TABLE outbox.sources"))

    def provoke(self, call):
        """Gives the relay a reason to make the call."""
        number = next(self.numbers)
        if call in OF_RELAY:
            self.bad.source.sql("SELECT outbox.enqueue(%s, 'x')", [self.bad.topic])
        elif call == "_store_batch":
            self.bad.produce([("k", f"record {number}")])
        elif call == "_serve_follower":
            self.bad.source.sql(f"ALTER TABLE app.t ADD c{number} integer; ALTER TABLE app.t DROP c{number}")
        elif call in OF_TABLES:
            with contextlib.suppress(psycopg.Error), self.relay.connect(autocommit=True) as session:
                session.execute("SET statement_timeout = '3s'")
                session.execute("CALL outbox.repair_source_table('bad', 'app.t', deletes => true)")

    def wait_for_answers(self):
        managed, now = self.bad.source.cluster, self.bad.source.value("SELECT now()")
        running = "SELECT pid FROM pg_stat_activity WHERE usename = 'relay' AND state = 'active' AND query_start < %s"
        wait_until(lambda: not managed.sql(running, [now]))

    def play(self, cases, random):
        def is_refused(call):
            """With a wrong type, the relay's query can fail before it makes the call."""
            is_mistyped = call not in OF_CONSUMER and (call, "wrong types") in cases
            return is_mistyped and re.search('the source says|ERROR:  at source "bad"', self.relay.log[logged:])

        with contextlib.ExitStack() as stack:
            calls = {call: stack.enter_context(altered(self.bad.source, call, **KINDS[kind](random))) for call, kind in cases}
            logged = len(self.relay.log)
            self.bad.source.add_to(self.relay)  # It connects anew, and so begins with its first calls.
            wait_until(
                lambda: all([is_called() or is_refused(call) or self.provoke(call) for call, is_called in calls.items()]),
                60,
                lambda: f"{cases}: {self.relay.sql('TABLE outbox.sources')}",
            )
            if all(kind != "silence" for _, kind in cases):
                self.wait_for_answers()
            self.serve(self.neighbour, f"{SECRET} {next(self.numbers)}")
            for view in "sources", "source_captures", "metrics", "_ruled_problems":
                self.relay.sql(f"TABLE outbox.{view}")

    def processes(self):
        kinds = "backend_type ~ '^outbox (relay|consumer|follower|worker|maintenance)'"
        return set(self.relay.sql(f"SELECT backend_type, pid FROM pg_stat_activity WHERE {kinds}"))


def test_each_call_of_a_relay_is_drawn_or_left_out_on_purpose(shared_source):
    granted = "pronamespace = 'outbox'::regnamespace AND has_function_privilege('relay', oid, 'EXECUTE')"
    calls = shared_source.sql(f"SELECT proname FROM pg_proc WHERE {granted} AND NOT has_function_privilege('public', oid, 'EXECUTE')")
    assert {call for (call,) in calls} - {*OF_RELAY, *OF_CONSUMER, *OF_TABLES, *LEFT_OUT} == set()


@pytest.mark.release
@pytest.mark.long
def test_a_source_with_altered_functions_harms_only_itself(make_cluster, kafka, unique):
    random = seeded("tenants")
    tenants = Tenants(make_cluster, kafka, unique)
    tenants.serve(tenants.bad, "before")
    tenants.serve(tenants.neighbour, SECRET)
    processes = tenants.processes()
    for cases in draw_rounds(random):
        with PeakMemory(tenants.relay) as peak:
            tenants.play(cases, random)
        print(cases, peak.megabytes, "MB")
        assert peak.megabytes + SHARED_BUFFERS_MB <= 512, cases
    assert processes <= tenants.processes(), "no process of the relay has ended"
    told = tenants.bad.source.cluster.log
    assert SECRET not in told and SECRET.encode().hex() not in told
    tenants.bad.source.add_to(tenants.relay)
    tenants.serve(tenants.bad, "after")
