"""What the dump of each release holds. freeze.py stores it with that release, and test_released_dumps.py goes on with it.

A dump is made once, so whatever is added here for a later release stands under `has(that release)`.
"""

import psycopg
from harness import released, wait_until
from harness.fixed_registry import fixed_registry
from harness.subscriber import ARGUMENTS, produce

# These stand in a dump for the addresses with which it was made.
BROKER, REGISTRY = "kafka.invalid:9092", "http://registry.invalid"
SCHEMA = '{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}'
SCHEMA_ID = 7
# A subscription knows its topic by the records that it has read, so the test of a dump produces the very same ones.
RECORDS = {"paid": "a1 x1 b1", "work": "a1 a2 b1 c1", "prices": '{"id":1,"cents":10}'}
BUSY = [("a1", "1", "paid"), ("a2", "2", "paid"), ("x1", "3", "placed"), ("b1", "1", "paid")]  # payload, id and type
TIMESTAMP_MS = 1_700_000_000_000
TOPICS = [*RECORDS, "orders", "missing", "dead", "paused", "encoded", "customers", "shop.users"]

# `by_hand` gets single functions, and `everything` all of them.
ROLES = """
CREATE ROLE owner LOGIN; CREATE ROLE relay LOGIN; CREATE ROLE app LOGIN; CREATE ROLE billing LOGIN; CREATE ROLE ops LOGIN;
CREATE ROLE monitor LOGIN IN ROLE pg_monitor; CREATE ROLE by_hand LOGIN; CREATE ROLE everything LOGIN;
"""
# Of several functions with this name, the one that came first.
GRANT_BY_HAND = """SELECT format('GRANT EXECUTE ON FUNCTION %%s TO by_hand', oid::regprocedure)
                   FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace AND proname = %s ORDER BY pronargs LIMIT 1"""
GRANT_PUBLIC_FUNCTIONS = """SELECT format('GRANT EXECUTE ON ROUTINE %s TO everything', string_agg(oid::regprocedure::text, ', '))
                            FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace AND NOT proname ^@ '_' """
HANDLER = f"""
CREATE TABLE shipped (n serial, payload text, role name DEFAULT current_user);
CREATE TABLE refused AS SELECT 'x1' AS payload;
GRANT ALL ON shipped, shipped_n_seq, refused TO PUBLIC;
CREATE FUNCTION ship({ARGUMENTS}) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF convert_from($5, 'UTF8') IN (TABLE refused) THEN RAISE check_violation; END IF;
  INSERT INTO shipped (payload) VALUES (convert_from($5, 'UTF8'));
END $$;
"""
CUSTOMERS = """
CREATE TABLE shop.customers (id integer PRIMARY KEY, name text, secret text);
SELECT outbox.capture('shop.customers', 'customers', columns => '{id, name}', condition => 'id > 0');
"""
USERS = """
CREATE TABLE shop.users (id integer PRIMARY KEY, password text);
SELECT FROM outbox.capture_schema('shop', '{users.password}');
"""
SCHEDULE = "SELECT outbox.enqueue('orders', 'scheduled', 'k', '{\"h\": \"v\"}', publish_at => '2999-01-01', dedup_key => 'once')"


def fill_topics(kafka, version):
    for topic in TOPICS:
        kafka.create_topic(topic, partitions=1)
    for topic, words in RECORDS.items():
        add_records(kafka, topic, words)
    if version in released.since("1.1"):
        kafka.create_topic("busy", partitions=1)
        add_typed_records(kafka, BUSY)


def add_records(kafka, topic, words):
    """The key of a word is its first letter, and that of a row its id."""
    for word in words.split():
        produce(kafka, topic, [word], key=word[6] if topic == "prices" else word[0], timestamp=TIMESTAMP_MS)


def add_typed_records(kafka, records):
    for word, id_, type_ in records:
        produce(kafka, "busy", [word], key=word[0], timestamp=TIMESTAMP_MS, headers={"id": id_, "type": type_})


def set_schema(cluster, topic):
    """As the operator ops, with a registry that is there for this one call."""
    with fixed_registry(SCHEMA_ID, SCHEMA) as url:
        cluster.sql(f"""ALTER SERVER kafka OPTIONS (ADD "schema.registry.url" '{url}')""")
        assert cluster.value("SELECT outbox.set_schema(%s, %s)", [topic, SCHEMA], user="ops") == SCHEMA_ID
    cluster.sql('ALTER SERVER kafka OPTIONS (DROP "schema.registry.url")')


class Sample:
    """`publisher` is the Cluster that has the extension. `database` is the same, or a Source of which that is the relay."""

    def __init__(self, version, database, publisher, kafka):
        self.version, self.database, self.publisher, self.kafka = version, database, publisher, kafka
        self.sql, self.value = database.sql, database.value
        self.subscriber = "billing" if self.has("0.3") else "ops"

    def has(self, release):
        return self.version in released.since(release)

    def enqueue(self, topic, payload):
        return self.value("SELECT outbox.enqueue(%s, %s::text, 'k')", [topic, payload], user="app")

    def wait(self, query, of=None):
        wait_until(lambda: (of or self).value(query), 60, query)

    def grant_by_hand(self, *functions):
        self.sql("GRANT USAGE ON SCHEMA outbox TO by_hand, everything")
        try:
            self.sql("GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA outbox TO everything")
        except psycopg.errors.InvalidGrantOperation:  # From 0.4 on, the extension refuses that for its private functions.
            self.sql(self.value(GRANT_PUBLIC_FUNCTIONS))
        for function in functions:
            self.sql(self.value(GRANT_BY_HAND, [function]))

    def store_failures(self):
        for topic in ("missing", "dead"):
            self.kafka.topic_error(topic, "UNKNOWN_TOPIC_OR_PART")
        self.publisher.sql("SELECT outbox.set_topic('dead', attempts => 1, backoff => '1 ms', backoff_cap => '1 ms')")
        self.publisher.sql("SELECT outbox.set_topic('miss*', attempts => 1000, backoff => '1 day', backoff_cap => '1 day')")
        self.enqueue("missing", "parked")
        self.enqueue("dead", "dead")
        self.wait("SELECT (SELECT count(*) FROM outbox.parked_messages) = 1 AND count(*) = 1 FROM outbox.dead_letters", self.publisher)

    def store_blocked_key(self):
        """The dead letter holds back the next message of its key. A rule has no limit of attempts."""
        self.publisher.sql("SELECT outbox.set_topic('patient', backoff => '2 s')")
        self.enqueue("dead", "parked")
        self.wait("SELECT held_back = 1 FROM outbox.dead_letters", self.publisher)

    def store_topic_options(self):
        self.publisher.sql("""SELECT outbox.pause_topic('paused'), outbox.set_record_format('paused', headers => '{"team": "é"}')""")

    def store_inbox(self):
        """a1 is dead and holds a2, a worker has b1, and c1 waits."""
        self.sql("SELECT outbox.subscribe_inbox('work', 'work', attempts => 7, timeout => '1 day')", user="billing")
        self.sql("SELECT outbox.set_subscription('work', inbox_limit => 500)", user="billing")
        self.wait("SELECT count(*) = 4 FROM outbox.inbox")
        leases = dict(self.sql("SELECT payload, lease FROM outbox.receive('work', 2)", user="billing"))
        self.sql("SELECT outbox.fail(%s, 'a bug', retry => false)", [leases["a1"]], user="billing")
        self.sql(f"CREATE TABLE worker AS SELECT '{leases['b1']}' AS lease; GRANT SELECT ON worker TO billing")

    def store_batch(self):
        """A worker has a1 and a2 as one batch. x1 has not passed the filter, and b1 is dead, since it has the id of a1."""
        self.sql("""SELECT outbox.subscribe_inbox('busy', 'busy', timeout => '1 day', headers => '{"type": "paid"}')""", user="billing")
        self.sql("SELECT outbox.set_subscription('busy', attempts => 7)", user="billing")
        self.wait("SELECT (waiting, dead, filtered) = (2, 1, 1) FROM outbox.subscriptions WHERE name = 'busy'")
        assert self.sql("SELECT payload FROM outbox.receive_batch('busy')", user="billing") == [("a1",), ("a2",)]

    def store_captures(self):
        self.sql("CREATE SCHEMA shop AUTHORIZATION app", user="postgres")
        self.sql(CUSTOMERS + (USERS if self.has("0.4") else ""), user="app")

    def store_published(self):
        published = self.enqueue("orders", "published")
        self.sql(f"CREATE TABLE sent AS SELECT '{published}'::uuid AS message_id; GRANT SELECT ON sent TO PUBLIC")
        self.kafka.consume("orders", until=1)


class ExtensionSample(Sample):
    def store(self):
        self.sql("SELECT outbox.grant_producer('app'), outbox.grant_operator('ops')")
        if self.has("0.3"):
            self.sql("SELECT outbox.grant_subscriber('billing')")
            self.grant_by_hand("set_topic", "cancel")
            set_schema(self.database, "encoded")
            self.store_captures()
        if self.has("0.2"):
            self.sql("SELECT outbox.expect_ack('orders', 'payment', '10 years')", user="ops")
            self.sql(f"{SCHEDULE}; SELECT outbox.consume_once('mail', 'seen')", user="app")
            self.store_subscription()
        if self.has("0.4"):
            self.store_mirror()
        if self.has("0.7"):
            self.store_topic_options()
        if self.has("0.8"):
            self.store_inbox()
        self.store_published()
        self.store_failures()
        if self.has("1.1"):
            self.store_batch()
            self.store_blocked_key()
        self.wait("SELECT kafka_offset = 0 FROM outbox.messages WHERE payload = 'published'")
        self.sql("SELECT outbox.roll(), outbox.pause()", user="ops")
        self.wait("SELECT state = 'paused' FROM outbox.workers WHERE worker = 1")
        self.enqueue("orders", "pending")

    def store_subscription(self):
        self.sql(HANDLER)
        self.sql("SELECT outbox.subscribe('shipping', 'paid', 'ship', attempts => 1)", user=self.subscriber)
        self.wait("SELECT count(*) = 2 FROM shipped")

    def store_mirror(self):
        self.sql("CREATE TABLE prices (id integer PRIMARY KEY, cents integer); ALTER TABLE prices OWNER TO billing")
        self.sql("SELECT outbox.mirror('prices', 'prices')", user="billing")
        self.wait("SELECT count(*) FROM prices")


class SourceSample(Sample):
    """The relay is thrown away, so only what it has saved in the source is in the dump."""

    def store(self):
        source, relay = self.database, self.publisher
        self.grant_by_hand("cancel")
        # The dump gets old, and its keys are to outlast that.
        self.sql("UPDATE outbox.settings SET dedup_retention = '20 years', inbox_retention = '20 years'")
        self.sql(f"{SCHEDULE}; SELECT outbox.consume_once('mail', 'seen')", user="app")
        source.add_to(relay)
        if self.has("0.4"):
            self.store_captures()
        if self.has("0.9"):
            self.sql("SELECT outbox.grant_subscriber('billing'), outbox.grant_operator('ops')")
            self.sql("SELECT outbox.expect_ack('orders', 'payment', '10 years')", user="ops")
            relay.sql("SELECT outbox.keep_rules_in(%(name)s), outbox.allow_reading(%(name)s, '{work, busy}')", {"name": source.dbname})
            self.store_topic_options()
            self.store_inbox()
        self.store_published()
        self.store_failures()
        source.wait_backlog("waiting = 1 AND dead = 1")
        if self.has("1.1"):
            self.sql("UPDATE outbox.settings SET wait_for_standbys = 'off'")
            self.store_batch()
            self.store_blocked_key()
        if self.has("0.9"):
            self.wait("SELECT rules_saved FROM outbox.sources", relay)
        relay.stop()
        self.enqueue("orders", "pending")
