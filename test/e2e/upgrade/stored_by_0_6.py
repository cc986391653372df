"""What version 0.6 stores, and the proof that a later version goes on with it: an old log, and a copy to report from.

Several versions work with it, so its state is read only from public views.
"""

from harness import segments, wait_until

from receive.test_delivered_and_acked import commit
from upgrade.stored_by_0_5 import StoredBy05

# ---- the log

# Each segment gets text and bytes, no key, a tombstone, headers, a payload in the TOAST table, and an id of the application.
ORDERS = """
SELECT outbox.enqueue('new.six.orders', 'placed', 'customer ' || n, '{"type": "Placed", "tag": ["a", null]}') FROM generate_series(1, 3) n;
SELECT outbox.enqueue('new.six.orders', '\\x00ff'::bytea, '\\xff00'::bytea);
SELECT outbox.enqueue('new.six.orders', 'no key');
SELECT outbox.enqueue('new.six.orders', NULL::text, 'customer 1');
SELECT outbox.enqueue('new.six.orders', string_agg(md5(n::text), ''), 'large') FROM generate_series(1, 300) n;
INSERT INTO outbox.messages (message_id, topic, key, payload) VALUES (gen_random_uuid(), 'new.six.orders', 'Zoë', 'given');
"""
MESSAGES = """SELECT message_id, state, topic, key, key_bytes, payload_bytes, headers, enqueued_at, kafka_partition, kafka_offset
              FROM {} WHERE {} ORDER BY enqueued_at, message_id"""
STATES = "SELECT array_agg(DISTINCT state ORDER BY state) FROM outbox.messages"
WITHOUT_INDEXES = """SELECT inhrelid::regclass::text FROM pg_inherits
                     WHERE inhparent = 'outbox._message'::regclass AND to_regclass(inhrelid::regclass || '_key') IS NULL"""
DETACHED = "SELECT key, payload, headers FROM outbox_archive._message_1 ORDER BY id"


class LogOf06:
    """Its topics begin with "new.six.". The cluster has the operator ops and no message yet; `kafka` is its default server.

    The first segment is detached, and a parked message outlasts it. archive() puts all later messages into archived segments, also
    those that others have stored meanwhile.
    """

    pending = 0  # messages that wait in the log

    def __init__(self, cluster, kafka):
        self.kafka = kafka
        for topic in ("orders", "again", "read", "missing"):
            kafka.create_topic(f"new.six.{topic}", partitions=1)
        kafka.topic_error("new.six.missing", "UNKNOWN_TOPIC_OR_PART")
        cluster.sql("SELECT outbox.set_topic('new.six.missing', backoff => '1 day', backoff_cap => '1 day')")
        cluster.sql("SELECT outbox.enqueue('new.six.missing', 'outlasts its segment', 'k')")
        cluster.sql(ORDERS)
        expire_the_log(cluster)
        self.detached = cluster.sql(DETACHED)
        cluster.sql(ORDERS)
        cluster.sql("SELECT outbox.enqueue('new.six.read', 'x'), outbox.watch_group('new.six.read', 'reader')")
        commit(kafka, "reader", "new.six.read", {0: 1})

    def archive(self, cluster):
        for _ in range(2):
            cluster.sql(ORDERS)
            newest = segments.roll(cluster)
        found = segments.wait_states(cluster, lambda states: all(states[n] == "archived" for n in states if n != newest), 60)
        assert len(found) > 4
        wait_until(lambda: cluster.value(STATES) == ["acked", "dead", "delivered", "parked", "published", "scheduled"], 60, STATES)
        self.messages = self._find(cluster, "true")
        self.orders = self._find(cluster, "topic = 'new.six.orders'")
        assert len(self.orders) == 3 * 8

    @staticmethod
    def _find(cluster, condition, params=None, within="outbox.messages"):
        """These tables are so small that no index of theirs would be used otherwise."""
        return cluster.sql(MESSAGES.format(within, condition), params, user="ops", options="-c enable_seqscan=off")

    def is_all_there(self, cluster):
        assert self._find(cluster, "message_id = ANY (%s)", [[message[0] for message in self.messages]]) == self.messages
        for state in ("dead", "parked", "scheduled"):
            assert self._find(cluster, "state = %s", [state]) == [message for message in self.messages if message[1] == state]

    def goes_on(self, cluster):
        """The database publishes."""
        self._orders_are_found(cluster)
        wait_until(lambda: not cluster.sql(WITHOUT_INDEXES), 120, lambda: cluster.sql(WITHOUT_INDEXES))
        self._orders_are_found(cluster)
        self.kafka.topic_error("new.six.missing", "NO_ERROR")
        cluster.sql("UPDATE outbox.parked_messages SET next_attempt_at = now() WHERE topic = 'new.six.missing'", user="ops")
        assert cluster.value("SELECT outbox.replay('new.six.orders', NULL, NULL, 'new.six.again')", user="ops") == len(self.orders)
        assert cluster.value("SELECT outbox.drain('2 min')")
        assert [record.value for record in self.kafka.read_all("new.six.missing")] == [b"outlasts its segment"]
        expected = {str(message_id): (key, payload) for message_id, _, _, _, key, payload, *_ in self.orders}
        assert {record.id: (record.key, record.value) for record in self.kafka.read_all("new.six.again")} == expected
        assert cluster.sql(DETACHED) == self.detached

    def _orders_are_found(self, cluster):
        def find(condition, *params):
            return self._find(cluster, f"topic = 'new.six.orders' AND {condition}", params)

        assert find("state = 'published'") == self.orders
        assert find("key = %s", "Zoë") == self.orders[7::8]
        assert find("key_bytes = %s", b"\xff\x00") == self.orders[3::8]
        assert find("key_bytes IS NULL") == self.orders[4::8]
        assert find("enqueued_at BETWEEN %s AND %s", self.orders[8][7], self.orders[15][7]) == self.orders[8:16]
        ids = [message_id for message_id, *_ in self.orders]
        by_id = "unnest(%s::uuid[]) AS id, outbox.get_message(id)"
        assert self._find(cluster, "true", [ids], within=by_id) == self.orders


def expire_the_log(cluster):
    """All segments so far are moved to the schema outbox_archive."""
    segments.configure(cluster, archive_mode="detach", retention="0")
    segments.roll(cluster)
    segments.wait_only_open(cluster, 60)
    segments.configure(cluster, retention=None, archive_mode=None)
    wait_until(lambda: cluster.value("SHOW outbox.retention") != "0")


# ---- a copy to report from

TABLES = """
CREATE TABLE mall.sales (id integer PRIMARY KEY, amount integer, area varchar(10), note text);
CREATE TABLE mall.customers (id integer PRIMARY KEY, name text, email text, iban text);
CREATE TABLE mall.targets (id integer PRIMARY KEY, goal text);
CREATE UNLOGGED TABLE mall.sale_drafts (draft integer PRIMARY KEY);
CREATE TABLE mall.sale_plans (plan serial PRIMARY KEY, budget text);
CREATE TABLE mall.staff (person serial PRIMARY KEY, wage text);
INSERT INTO mall.sales VALUES (1, 10, 'north', 'kept'), (2, 20, 'north', NULL), (3, 30, 'south', NULL);
INSERT INTO mall.customers VALUES (1, 'Ann', 'ann@mall', 'WITHHELD');
INSERT INTO mall.targets VALUES (1, 'theirs');
INSERT INTO mall.sale_drafts VALUES (1);
"""

FOLLOW = """
SELECT outbox.capture_schema('mall', topic_prefix => '{}', follow => true, exclude_future => '{{*.iban, sale_plans}}',
                             rewrite_topics => false, include => '{{sale*, customers, targets}}');
SELECT outbox.capture('mall.customers', condition => 'id > 0');
INSERT INTO mall.customers VALUES (-1, 'WITHHELD');
"""

MIRROR = """SELECT outbox.mirror_schema('report', '{{customers.email}}', '{}', follow => true, from_schema => 'mall',
                                        include => '{{sales, sale_lines, customers, targets}}')"""

USERS_OWN = """
CREATE INDEX by_area ON report.sales (area, amount);
CREATE VIEW report.totals WITH (security_barrier) AS SELECT area, sum(amount) FROM report.sales GROUP BY area;
CREATE VIEW report.best AS SELECT area FROM report.totals ORDER BY sum DESC LIMIT 1;
CREATE VIEW report.notes AS SELECT id, note FROM report.sales WHERE note IS NOT NULL;
COMMENT ON VIEW report.totals IS 'for the board';
GRANT SELECT ON report.totals TO pg_monitor;
INSERT INTO report.customers VALUES (99, 'Mine');
SELECT outbox.accept_differences('report.customers');
SELECT outbox.unmirror('report.targets');
UPDATE report.targets SET goal = 'mine';
SELECT outbox.mirror_schema('report');  -- It asks what is to become of those rows, and gets no answer.
SELECT outbox.mirror_schema('report', include => '{sales, sale_lines, customers}');
"""

# No row is sent again, so the first records can be read only through the description. sale_plans stays out, though no list names it.
MIGRATE = """
ALTER TABLE mall.sales RENAME area TO region;
ALTER TABLE mall.sales DROP note, ADD currency text DEFAULT 'EUR', ADD api_token text;
SELECT outbox.capture_schema('mall', exclude_future => '{*.iban}');
"""

WIDEN = "ALTER TABLE mall.sales ALTER region TYPE varchar(1{0}), ADD added_{0} integer DEFAULT {0}"

WRITE = """
INSERT INTO mall.sales (id, amount, region) SELECT max(id) + 1, 1, 'west' FROM mall.sales;
UPDATE mall.customers SET name = name || '+';
UPDATE mall.targets SET goal = goal || '+';
INSERT INTO mall.sale_plans (budget) VALUES ('WITHHELD');
INSERT INTO mall.staff (wage) VALUES ('WITHHELD');
"""

# What the views show of it, without what changes by itself.
SHOWN_ON_BOTH_SIDES = [
    "SELECT schema, side, topic, role, origin, exclude, exclude_future, include, from_schema FROM outbox.followed_schemas",
    "SELECT schema, name FROM outbox.left_out_tables WHERE schema <> 'public'",
]
SHOWN_AT_THE_ORIGINAL = [
    "SELECT schema, include, exclude, exclude_future, topic_prefix, format, keyless, rewrite_topics FROM outbox.captured_schemas",
    "SELECT source::text, topic, key, columns, condition, format, exclude FROM outbox.captures",
]
USERS_OBJECTS = """SELECT relname, relkind, reloptions, has_table_privilege('pg_monitor', oid, 'SELECT'), obj_description(oid, 'pg_class')
                   FROM pg_class
                   WHERE relnamespace = 'report'::regnamespace AND (relkind = 'v' OR relname = 'by_area') ORDER BY relname"""
SHOWN_IN_THE_COPY = ["SELECT target::text, topic, mode, key, subscription, role, dead FROM outbox.mirrors", USERS_OBJECTS]
COPIED_UNTIL = "SELECT copied_until FROM outbox.followed_schemas WHERE schema = 'report'"
PROBLEMS = "SELECT target::text, problem FROM outbox.mirrors WHERE target::text ^@ 'report.' AND problem IS NOT NULL"


class StoredBy06(StoredBy05):
    """The original also follows its schema `mall`, which the copy has as `report`, with views and rows of its user.

    Between two calls the publisher is paused, so each update finds changes that wait, and a token that the copy has yet to reach.
    """

    def __init__(self, cluster, kafka, name, source=None, **options):
        super().__init__(cluster, kafka, name, source, **options)
        self.is_restored = False
        self.events = source and EventsAtSource(self.original, kafka, f"{self.prefix}placed")
        owner = "AUTHORIZATION app; GRANT USAGE ON SCHEMA mall TO relay" if source else ""
        self.original.run_as_superuser(f"CREATE SCHEMA mall {owner}")
        self.original.run(TABLES + FOLLOW.format(self.prefix))
        self.copy.run(MIRROR.format(self.prefix))
        self._wait_copied()
        self.copy.run(USERS_OWN)
        self.users_objects = self.copy.rows(USERS_OBJECTS)
        self.original.run(MIGRATE)
        self._reports_are_right()
        self._pause()

    def _mark(self):
        return self.original.value("SELECT outbox.mark('mall')")

    def _wait_copied(self):
        self.reached = self._mark()
        assert self.copy.has_copied(self.reached, "10 min"), (self.original.state(), self.copy.state())

    def _shown(self):
        sides = {self.original: SHOWN_AT_THE_ORIGINAL, self.copy: SHOWN_IN_THE_COPY}
        return [sorted(side.rows(query), key=repr) for side, queries in sides.items() for query in SHOWN_ON_BOTH_SIDES + queries]

    def _pause(self):
        self.original.run("SELECT outbox.pause()")
        self.original.wait("SELECT bool_and(state = 'paused') FROM outbox.workers WHERE process = 'outbox worker'")
        self.is_paused = True
        self.original.run(WRITE)
        if self.events:
            self.events.add_one()
        self.awaited, self.copied_until, self.shown = self._mark(), self.copy.value(COPIED_UNTIL), self._shown()
        assert all(self.shown)

    def _resume(self):
        if not self.is_paused:
            return
        assert self._shown() == self.shown
        assert self.copy.value(COPIED_UNTIL) >= self.copied_until
        assert self.copy.has_copied(self.reached, "0")
        if self.events:
            self.events.are_all_there()
        assert not self.awaited or not self.copy.has_copied(self.awaited, "0")
        self.original.run("SELECT outbox.resume()")
        self.is_paused = False
        assert not self.awaited or self.copy.has_copied(self.awaited, "10 min")

    def _wait_compared(self):
        self.is_restored, self.awaited = True, None  # A restore makes the tokens invalid that were not reached.
        self._resume()
        super()._wait_compared()

    def _reports_are_right(self):
        self._wait_copied()
        original, copy = self.original, self.copy
        assert copy.content("report.sales", without=["note"]) == original.content("mall.sales")
        totals = "SELECT region, sum(amount) FROM mall.sales GROUP BY 1 ORDER BY 1"
        assert copy.rows("TABLE report.totals ORDER BY 1") == original.rows(totals)
        assert copy.columns("report.best") == {"area": original.columns("mall.sales")["region"]}
        assert copy.rows("TABLE report.notes") == [(1, "kept")]
        assert copy.rows(USERS_OBJECTS) == self.users_objects
        ann = original.rows("SELECT id, name FROM mall.customers WHERE id = 1")
        assert copy.rows("TABLE report.customers ORDER BY id") == [*ann, (99, "Mine")]
        assert copy.rows("TABLE report.targets") == [(1, "mine")]
        ((table, problem),) = copy.rows(PROBLEMS)
        assert table == "report.sales" and "view report.notes" in problem

    def goes_on(self):
        self._resume()
        self.original.run(WIDEN.format(self.deploys + 1))
        super().goes_on()
        self._reports_are_right()
        self._pause()

    def last_steps(self):
        self._resume()
        self._lists_still_choose()
        self._older_records_are_read()
        if self.events:
            self.events.arrive_once()
        self.is_all_there()
        self._what_is_the_users_stays()

    def _lists_still_choose(self):
        self.copy.run("DROP VIEW report.notes")
        self.original.run("""
            CREATE TABLE mall.sale_lines (line integer PRIMARY KEY, iban text); INSERT INTO mall.sale_lines VALUES (1, 'WITHHELD');
            CREATE TABLE mall.keys (secret text PRIMARY KEY); INSERT INTO mall.keys VALUES ('WITHHELD');
            SELECT outbox.capture_schema('mall')""")
        self._wait_copied()
        tables = self.copy.rows("SELECT tablename FROM pg_tables WHERE schemaname = 'report' ORDER BY 1")
        assert tables == [("customers",), ("sale_lines",), ("sales",), ("targets",)]
        assert self.copy.rows("TABLE report.sale_lines") == [(1,)]
        assert self.original.rows("SELECT source::text, problem FROM outbox.captures WHERE problem IS NOT NULL") == []
        self.copy.wait(lambda: "note" not in self.copy.columns("report.sales") and not self.copy.rows(PROBLEMS))

    def _older_records_are_read(self):
        assert self.copy.rows("SELECT missing, stale, extra FROM outbox.verify_mirror('report.sales')") == [(0, 0, 0)]
        sent = [record.key for record in self.kafka.read_all(f"{self.prefix}mall.sales") if record.header("op") == b"read"]
        # A restore numbers the columns anew. The next one that is added may then cost a backfill.
        assert self.is_restored or sorted(sent) == [b"1", b"2", b"3"]

    def _what_is_the_users_stays(self):
        self.copy.run("SELECT outbox.mirror_schema('report', include => '{sales, customers, targets}')")
        self.original.run("ALTER TABLE mall.customers DROP name")
        self.copy.wait(lambda: dict(self.copy.rows(PROBLEMS)).keys() == {"report.customers", "report.targets"})
        assert self.copy.rows("SELECT name_former FROM report.customers WHERE id = 99") == [("Mine",)]
        assert self.copy.rows("TABLE report.targets") == [(1, "mine")]


class EventsAtSource:
    """A source has a message that is dead, one that is scheduled, and one that waits for each call of add_one()."""

    LATER = "SELECT outbox.enqueue(%s, 'later', 'k', '{\"h\": \"v\"}', now() + interval '1 day', 'once')"
    SHOWN = "SELECT message_id, state, topic, key, payload, headers FROM outbox.messages WHERE message_id = ANY (%s) ORDER BY state"

    def __init__(self, side, kafka, topic):
        self.source, self.relay, self.kafka = side.source, side.relay, kafka
        self.topic, self.waiting = kafka.create_topic(topic, partitions=1), []
        self.relay.run(f"SELECT outbox.set_topic('{topic}', max_message_bytes => 1000)")
        self.dead = self.source.value("SELECT outbox.enqueue(%s, repeat('x', 3000))", [topic], user="app")
        self.scheduled = self.source.value(self.LATER, [topic], user="app")
        self.source.wait_backlog("dead = 1")

    def _shown(self):
        return self.source.sql(self.SHOWN, [[self.dead, self.scheduled, self.waiting[-1]]])

    def add_one(self):
        self.waiting.append(self.source.value("SELECT outbox.enqueue(%s, 'waits', 'k')", [self.topic], user="app"))
        self.shown = self._shown()
        assert [state for _, state, *_ in self.shown] == ["dead", "pending", "scheduled"]

    def are_all_there(self):
        assert self._shown() == self.shown

    def arrive_once(self):
        assert self.source.value(self.LATER, [self.topic], user="app") == self.scheduled
        self.relay.run(f"SELECT outbox.reset_topic('{self.topic}'), outbox.resend('{self.dead}')")
        self.source.wait_empty()
        assert self.source.value("SELECT outbox.reschedule(%s, now())", [self.scheduled], user="app")
        self.source.wait_backlog("waiting + dead + scheduled = 0")
        assert [record.id for record in self.kafka.read_all(self.topic)] == [*map(str, (*self.waiting, self.dead, self.scheduled))]
