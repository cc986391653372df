"""A program that was written for version 0.1 runs with every later version as it is.

It is written from the reference of 0.1: a service places orders, an operator looks after their messages. What it relies on is
released, so it is not adapted when outbox changes. Later versions may have more than it knows: functions, arguments with a
default, columns, settings.

Three SQLSTATEs of the reference are left out: 0A000 is for arguments that a later version may take, XX001 needs a restore that
was not complete, and 40P01 a rare coincidence. So are two refusals that 0.2 has lifted: of numbers in headers, and of a
service that selects from outbox.messages, where it sees no row.
"""

import psycopg
from harness import install_outbox, segments, wait_until

LATER_ARGUMENTS = "headers jsonb DEFAULT NULL, publish_at timestamptz DEFAULT NULL, dedup_key text DEFAULT NULL"
FUNCTIONS = [
    f"enqueue(topic text, payload text, key text DEFAULT NULL, {LATER_ARGUMENTS}) → uuid",
    f"enqueue(topic text, payload json, key text DEFAULT NULL, {LATER_ARGUMENTS}) → uuid",
    f"enqueue(topic text, payload jsonb, key text DEFAULT NULL, {LATER_ARGUMENTS}) → uuid",
    f"enqueue(topic text, payload bytea, key text DEFAULT NULL, {LATER_ARGUMENTS}) → uuid",
    f"enqueue(topic text, payload bytea, key bytea, {LATER_ARGUMENTS}) → uuid",
    "wait_published(message_id uuid, timeout interval DEFAULT '00:00:10') → boolean",
    "drain(timeout interval DEFAULT '00:01:00') → boolean",
    "pause() → void",
    "resume() → void",
    "explain(message_id uuid)",
    "resend(message_id uuid, corrections jsonb DEFAULT NULL) → void",
    (
        "resend_all(topic text DEFAULT NULL, failed_since timestamptz DEFAULT NULL, failed_until timestamptz DEFAULT NULL,"
        " error_code integer DEFAULT NULL, max_messages integer DEFAULT NULL) → bigint"
    ),
    "discard(message_id uuid, reason text) → void",
    "replay(topic text, since timestamptz, until timestamptz, target_topic text DEFAULT NULL) → bigint",
    "get_message(message_id uuid) → SETOF outbox.messages",
    "roll() → integer",
    "set_lanes(n integer, server name DEFAULT NULL) → void",
    (
        "set_topic(name_or_prefix text, attempts integer DEFAULT NULL, backoff interval DEFAULT NULL,"
        " backoff_cap interval DEFAULT NULL, order_on_failure text DEFAULT NULL, strict boolean DEFAULT NULL,"
        " max_message_bytes integer DEFAULT NULL, server name DEFAULT NULL, old_timestamps text DEFAULT NULL,"
        " dead_letter_topic text DEFAULT NULL) → void"
    ),
    "reset_topic(name_or_prefix text) → void",
    "set_archive_function(function regprocedure) → void",
    "adopt() → bigint",
    "reset_counters() → void",
    "version()",
    "grant_producer(role regrole) → void",
    "revoke_producer(role regrole) → void",
    "grant_operator(role regrole) → void",
    "revoke_operator(role regrole) → void",
]

# outbox.topics has "server", too. Its type is name in the reference and text in the view; a program reads the same.
VIEWS = {
    "messages": "message_id uuid, topic text, key text, payload text, key_bytes bytea, payload_bytes bytea, headers jsonb,"
    " enqueued_at timestamptz, lane integer, state text, kafka_partition integer, kafka_offset bigint",
    "parked_messages": "message_id uuid, topic text, key text, key_bytes bytea, lane integer, enqueued_at timestamptz,"
    " attempts integer, next_attempt_at timestamptz, error_code integer, reason text, first_failed_at timestamptz,"
    " last_failed_at timestamptz, parked_at timestamptz, waits_for uuid",
    "dead_letters": "message_id uuid, topic text, key text, payload text, key_bytes bytea, payload_bytes bytea, headers jsonb,"
    " enqueued_at timestamptz, reason text, error_code integer, attempts integer, first_failed_at timestamptz,"
    " last_failed_at timestamptz, resends integer, blocks_key boolean, corrected boolean, original_topic text,"
    " original_key_bytes bytea, original_payload_bytes bytea",
    "settled_dead_letters": "message_id uuid, topic text, key text, payload text, key_bytes bytea, payload_bytes bytea,"
    " headers jsonb, enqueued_at timestamptz, reason text, error_code integer, attempts integer, first_failed_at timestamptz,"
    " last_failed_at timestamptz, resends integer, corrected boolean, original_topic text, original_key_bytes bytea,"
    " original_payload_bytes bytea, outcome text, settled_at timestamptz, settled_by text, discard_reason text",
    "topics": "topic text, rule text, attempts integer, backoff interval, backoff_cap interval, order_on_failure text,"
    " strict boolean, max_message_bytes integer, old_timestamps text, dead_letter_topic text, parked bigint,"
    " next_attempt_at timestamptz, last_error text, dead bigint, overtaken bigint",
    "lanes": "lane integer, server text, pending bigint, oldest_pending_age interval, published bigint, bytes bigint,"
    " failures bigint, counted_since timestamptz, last_published_at timestamptz, last_error text,"
    " last_error_since timestamptz, worker_pid integer",
    "workers": "process text, worker integer, pid integer, state text, reason text, since timestamptz, lanes integer[]",
    "segments": "segment integer, state text, lanes integer, opened_at timestamptz, rolled_at timestamptz,"
    " drained_at timestamptz, archived_at timestamptz, message_table regclass, progress_table regclass, message_bytes bigint,"
    " progress_bytes bigint, waits_for text",
}

# Default, bounds or words, and context. Numbers are in the unit of the setting.
SETTINGS = {
    "enabled": ("on", None, "sighup"),
    "server": ("kafka", None, "sighup"),
    "max_message_bytes": ("1000000", (1000, 268435456), "sighup"),
    "workers_per_database": ("1", (1, 64), "sighup"),
    "segment_max_age": ("86400", (1, 2000000000), "sighup"),
    "segment_max_size": ("1048576", (64, 2000000000), "sighup"),
    "retention": ("604800", (-1, 2000000000), "sighup"),
    "archive_mode": ("keep", {"keep", "detach", "function"}, "sighup"),
    "topic_stall_timeout": ("30000", (1000, 2147483646), "sighup"),
    "check_topic_limits": ("on", None, "sighup"),
    "backlog_limit": ("0", (0, 2147483646), "sighup"),
    "backlog_limit_action": ("warn", {"warn", "reject"}, "sighup"),
    "max_databases": ("16", (1, 1024), "postmaster"),
    "max_workers_per_database": ("4", (1, 64), "postmaster"),
    "max_lanes": ("64", (1, 1024), "postmaster"),
    "allow_data_loss": ("off", None, "superuser"),
}

# Who may do it, and who may not. The service has grant_producer, the operator grant_operator, the monitor pg_monitor; what shows
# no messages a later version may open to the monitor.
RIGHTS = [
    ("operator", "monitor stranger", ["SELECT * FROM outbox.messages"]),
    (
        "service",
        "operator monitor stranger",
        [
            "SELECT outbox.enqueue('orders', 'x')",
            "SELECT outbox.enqueue('orders', '{}'::json)",
            "SELECT outbox.enqueue('orders', '{}'::jsonb)",
            "SELECT outbox.enqueue('orders', 'x'::bytea)",
            "SELECT outbox.enqueue('orders', 'x'::bytea, 'k'::bytea)",
            "INSERT INTO outbox.messages (topic, payload) VALUES ('orders', 'x') RETURNING message_id",
        ],
    ),
    (
        "operator",
        "service monitor stranger",
        [
            "SELECT * FROM outbox.dead_letters",
            "SELECT * FROM outbox.settled_dead_letters",
            "SELECT * FROM outbox.get_message(gen_random_uuid())",
        ],
    ),
    (
        "operator",
        "service stranger",
        [
            "SELECT * FROM outbox.parked_messages",
            "SELECT * FROM outbox.topics",
            "SELECT * FROM outbox.explain(gen_random_uuid())",
            "SELECT outbox.pause()",
            "SELECT outbox.resume()",
            "SELECT outbox.roll()",
            "SELECT outbox.set_lanes(3)",
            "SELECT outbox.set_topic('orders', attempts => 3)",
            "SELECT outbox.reset_topic('orders')",
            "SELECT outbox.set_archive_function(NULL)",
            "SELECT outbox.drain('0')",
            "SELECT outbox.wait_published(gen_random_uuid(), '0')",
            "SELECT outbox.adopt()",
            "SELECT outbox.resend(gen_random_uuid())",
            "SELECT outbox.resend_all('orders')",
            "SELECT outbox.discard(gen_random_uuid(), 'a reason')",
            "SELECT outbox.replay('orders', now(), now())",
            "SELECT outbox.reset_counters()",
            "UPDATE outbox.parked_messages SET next_attempt_at = now() WHERE topic = 'orders'",
            "DELETE FROM outbox.settled_dead_letters WHERE topic = 'orders'",
        ],
    ),
    (
        "operator monitor",
        "service stranger",
        [
            "SELECT * FROM outbox.lanes",
            "SELECT * FROM outbox.workers",
            "SELECT * FROM outbox.segments",
            "SELECT * FROM outbox.version()",
        ],
    ),
    (
        "",
        "service operator monitor stranger",
        [
            "SELECT outbox.grant_producer('pg_monitor')",
            "SELECT outbox.revoke_producer('pg_monitor')",
            "SELECT outbox.grant_operator('pg_monitor')",
            "SELECT outbox.revoke_operator('pg_monitor')",
            "SET outbox.allow_data_loss = on",
        ],
    ),
]

REFUSED_TO_THE_SERVICE = [
    ("22004", "SELECT outbox.enqueue(NULL, 'x')"),
    ("22023", "SELECT outbox.enqueue('or/ders', 'x')"),
    ("22023", "SELECT outbox.enqueue('orders', 'x', headers => '[]')"),
    ("22023", "SELECT outbox.enqueue('orders', 'x', headers => '{\"total\": {}}')"),
    ("22023", "SELECT outbox.enqueue('orders', 'x', headers => '{\"id\": \"5\"}')"),
    ("22023", "SELECT outbox.enqueue('orders', 'x', headers => '{\"outbox-total\": \"5\"}')"),
    ("54000", "SELECT outbox.enqueue('orders', repeat('x', 1000001))"),
    ("25006", "SET TRANSACTION READ ONLY; SELECT outbox.enqueue('orders', 'x')"),
    ("22023", "INSERT INTO outbox.messages (topic, key, key_bytes) VALUES ('orders', 'k', 'k')"),
    ("22023", "INSERT INTO outbox.messages (topic, payload, payload_bytes) VALUES ('orders', 'x', 'x')"),
    ("428C9", "INSERT INTO outbox.messages (topic, enqueued_at) VALUES ('orders', now())"),
    ("428C9", "INSERT INTO outbox.messages (topic, lane) VALUES ('orders', 0)"),
    ("428C9", "INSERT INTO outbox.messages (topic, state) VALUES ('orders', 'pending')"),
    ("428C9", "INSERT INTO outbox.messages (topic, kafka_partition) VALUES ('orders', 0)"),
    ("428C9", "INSERT INTO outbox.messages (topic, kafka_offset) VALUES ('orders', 0)"),
]

# While a second Kafka server has a lane, and a rule names it.
REFUSED_TO_THE_OPERATOR = [
    ("P0002", "SELECT outbox.wait_published(gen_random_uuid())"),
    ("25006", "SET TRANSACTION READ ONLY; SELECT outbox.pause()"),
    ("25006", "SET TRANSACTION READ ONLY; SELECT outbox.resume()"),
    ("22004", "SELECT outbox.resend(NULL)"),
    ("P0002", "SELECT outbox.resend(gen_random_uuid())"),
    ("25006", "SET TRANSACTION READ ONLY; SELECT outbox.resend(gen_random_uuid())"),
    ("22023", "SELECT outbox.resend_all(max_messages => -1)"),
    ("25006", "SET TRANSACTION READ ONLY; SELECT outbox.resend_all()"),
    ("22004", "SELECT outbox.discard(NULL, 'a reason')"),
    ("22004", "SELECT outbox.discard(gen_random_uuid(), NULL)"),
    ("22023", "SELECT outbox.discard(gen_random_uuid(), '')"),
    ("P0002", "SELECT outbox.discard(gen_random_uuid(), 'a reason')"),
    ("25006", "SET TRANSACTION READ ONLY; SELECT outbox.discard(gen_random_uuid(), 'a reason')"),
    ("22004", "SELECT outbox.replay(NULL, NULL, NULL)"),
    ("22023", "SELECT outbox.replay('orders.*', NULL, NULL)"),
    ("22023", "SELECT outbox.replay('orders', NULL, NULL, 'or/ders')"),
    ("25006", "SET TRANSACTION READ ONLY; SELECT outbox.replay('orders', NULL, NULL)"),
    ("25006", "SET TRANSACTION READ ONLY; SELECT outbox.roll()"),
    ("22023", "SELECT outbox.set_lanes(-1)"),
    ("22023", "SELECT outbox.set_lanes(0)"),
    ("22023", "SELECT outbox.set_lanes(current_setting('outbox.max_lanes')::integer + 1)"),
    ("53400", "SELECT outbox.set_lanes(current_setting('outbox.max_lanes')::integer)"),
    ("55006", "SELECT outbox.set_lanes(0, 'second')"),
    ("42704", "SELECT outbox.set_lanes(3, 'nowhere')"),
    ("25000", "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT outbox.set_lanes(3)"),
    ("25006", "SET TRANSACTION READ ONLY; SELECT outbox.set_lanes(3)"),
    ("22004", "SELECT outbox.set_topic(NULL)"),
    ("22023", "SELECT outbox.set_topic('or*ders')"),
    ("22023", "SELECT outbox.set_topic('orders', attempts => 0)"),
    ("22023", "SELECT outbox.set_topic('orders', attempts => 1000001)"),
    ("22023", "SELECT outbox.set_topic('orders', backoff => '0')"),
    ("22023", "SELECT outbox.set_topic('orders', backoff => '25 hours', backoff_cap => '7 days')"),
    ("22023", "SELECT outbox.set_topic('orders', backoff_cap => '8 days')"),
    ("22023", "SELECT outbox.set_topic('orders', backoff => '2 min', backoff_cap => '1 min')"),
    ("22023", "SELECT outbox.set_topic('orders', order_on_failure => 'any')"),
    ("22023", "SELECT outbox.set_topic('orders', max_message_bytes => 0)"),
    ("22023", "SELECT outbox.set_topic('orders', max_message_bytes => 1000001)"),
    ("22023", "SELECT outbox.set_topic('orders', old_timestamps => 'any')"),
    ("22023", "SELECT outbox.set_topic('orders', dead_letter_topic => 'or/ders')"),
    ("22023", "SELECT outbox.set_topic('orders', dead_letter_topic => 'orders')"),
    ("42704", "SELECT outbox.set_topic('orders', server => 'nowhere')"),
    ("25000", "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT outbox.set_topic('orders', server => 'second')"),
    ("25006", "SET TRANSACTION READ ONLY; SELECT outbox.set_topic('orders')"),
    ("42704", "SELECT outbox.reset_topic('orders')"),
    ("42883", "SELECT outbox.set_archive_function('nothing(regclass)')"),
    ("42P13", "SELECT outbox.set_archive_function('lower(text)')"),
    ("25006", "SET TRANSACTION READ ONLY; SELECT outbox.set_archive_function(NULL)"),
    ("25000", "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT outbox.adopt()"),
]

# While messages are parked and dead.
REFUSED_TO_THE_OWNER = [
    ("55000", "SELECT outbox.wait_published(outbox.enqueue('orders', 'of this transaction'))"),
    ("42704", "SELECT outbox.grant_producer('nobody')"),
    ("42704", "SELECT outbox.revoke_producer('nobody')"),
    ("42704", "SELECT outbox.grant_operator('nobody')"),
    ("42704", "SELECT outbox.revoke_operator('nobody')"),
    ("HV024", "ALTER SERVER kafka OPTIONS (ADD \"linger.ms\" 'soon')"),
    ("HV00D", "ALTER SERVER kafka OPTIONS (ADD \"sasl.password\" 'secret')"),
    ("HV00D", "ALTER SERVER kafka OPTIONS (ADD \"acks\" '1')"),
    ("HV00D", "CREATE USER MAPPING FOR PUBLIC SERVER kafka OPTIONS (\"linger.ms\" '5')"),
    ("HV00D", "ALTER FOREIGN DATA WRAPPER outbox_kafka OPTIONS (ADD \"linger.ms\" '5')"),
    (
        "42501",
        (
            "GRANT USAGE ON FOREIGN DATA WRAPPER outbox_kafka TO pg_monitor; SET LOCAL ROLE pg_monitor;"
            " CREATE SERVER other FOREIGN DATA WRAPPER outbox_kafka OPTIONS (\"ssl.ca.location\" '/ca.pem')"
        ),
    ),
    ("55000", "DROP EXTENSION outbox CASCADE"),
    ("55000", "DROP SCHEMA outbox CASCADE"),
]
REFUSED_CORRECTIONS = [
    ("22023", '{"colour": "red"}'),
    ("22023", '{"payload": 5}'),
    ("22023", '{"payload": "a", "payload_base64": "YQ=="}'),
    ("22023", '{"payload_base64": "?"}'),
    ("22023", '{"topic": "or/ders"}'),
    ("22004", '{"topic": null}'),
    ("54000", f'{{"payload": "{"x" * 5001}"}}'),
]


def test_a_program_written_for_0_1_runs(cluster, kafka, unique):
    install_outbox(cluster, kafka)
    use_everything_of_0_1(cluster, kafka, unique)
    # Everything is published or given up, so nothing keeps the extension.
    cluster.sql("DROP EXTENSION outbox CASCADE")


def test_a_new_database_and_a_copy_are_as_0_1_says(shared_cluster, empty_database, unique):
    with shared_cluster.connect(empty_database, autocommit=True) as owner:
        assert sqlstate(owner, "CREATE SCHEMA outbox; CREATE EXTENSION outbox") == "42P06"
        # No worker finds the extension before the commit.
        assert sqlstate(owner, "CREATE EXTENSION outbox; SELECT outbox.drain('0')") == "55000"
        owner.execute("CREATE EXTENSION outbox")
        owner.execute("SELECT outbox.enqueue('orders', 'x') FROM generate_series(1, 3)")
        warnings = []
        owner.add_notice_handler(lambda notice: warnings.append(notice.sqlstate))
        owner.execute("CREATE SERVER kafka FOREIGN DATA WRAPPER outbox_kafka OPTIONS (\"colour\" 'red')")
        assert warnings == ["HV00J"]
    copy = shared_cluster.createdb(f"{unique}_copy", template=empty_database)
    with shared_cluster.connect(copy, autocommit=True) as owner:
        waits = "SELECT bool_and(state = 'awaiting_adoption') FROM outbox.workers"
        wait_until(lambda: value(owner, waits), 60, "the copy waits")
        assert value(owner, "SELECT outbox.adopt()") == 3
        owner.execute("SET outbox.allow_data_loss = on")
        owner.execute("DROP EXTENSION outbox CASCADE")
    shared_cluster.dropdb(copy)


def test_text_that_is_no_utf8_is_refused_as_0_1_says(shared_cluster, unique):
    for encoding, expected in (("SQL_ASCII", "22021"), ("WIN1252", "22P05")):
        database = shared_cluster.createdb(f"{unique}_{encoding.lower()}", encoding)
        with shared_cluster.connect(database, autocommit=True) as owner:
            text = "convert_from('\\x81', getdatabaseencoding())"
            assert sqlstate(owner, f"CREATE EXTENSION outbox; SELECT outbox.enqueue('orders', {text})") == expected
        shared_cluster.dropdb(database)


def use_everything_of_0_1(cluster, kafka, name, dbname="postgres"):
    """In a database with the extension and its server "kafka", a RealKafka; `name` is new to the cluster and to Kafka.

    Nothing there waits for Kafka. Settings are changed by a reload and end at their defaults, and retention removes what was
    published before.
    """
    shop = Shop(cluster, kafka, name, dbname)
    check_names(shop, FUNCTIONS, VIEWS, SETTINGS)
    check_rights(shop, RIGHTS)
    keep_an_archive(shop)
    orders = place_orders(shop)
    look_after(shop, orders)
    replay(shop, orders)
    use_a_second_kafka_server(shop)
    mend(shop, let_topics_fail(shop))
    limit_the_backlog(shop)
    let_the_log_go(shop, orders)
    close(shop)


class Shop:
    """Its database, its topics in Kafka, and a session in autocommit for each who uses outbox."""

    def __init__(self, cluster, kafka, name, dbname):
        self.cluster, self.kafka, self.name = cluster, kafka, name
        self.owner = cluster.connect(dbname, autocommit=True)
        for who in ("service", "operator", "monitor", "stranger"):
            self.owner.execute(f"CREATE ROLE {name}_{who} LOGIN")
            setattr(self, who, cluster.connect(dbname, user=f"{name}_{who}", autocommit=True))
        self.owner.execute("SELECT outbox.grant_producer(role => %s)", [f"{name}_service"])
        self.owner.execute("SELECT outbox.grant_operator(role => %s)", [f"{name}_operator"])
        self.owner.execute(f"GRANT pg_monitor TO {name}_monitor")

    def pause(self):
        self.operator.execute("SELECT outbox.pause()")
        self.wait("SELECT bool_and(state = 'paused') FROM outbox.workers WHERE process = 'outbox worker'")

    def topic(self, name):
        return f"{self.name}.{name}"

    def create_topic(self, name):
        return self.kafka.create_topic(self.topic(name), partitions=1)

    def records(self, name):
        return self.kafka.read_all(self.topic(name))

    def enqueue(self, topic, payload, key=None):
        return value(self.service, "SELECT outbox.enqueue(%s, %s, %s)", [self.topic(topic), payload, key])

    def explain(self, message_id, columns):
        (row,) = rows(self.operator, f"SELECT {columns} FROM outbox.explain(message_id => %s)", [message_id])
        return row

    def wait(self, condition, params=None):
        wait_until(lambda: value(self.operator, condition, params), 120, condition, interval=0.1)

    def configure(self, **settings):
        """None: the default. Waits until the sessions know it."""
        segments.configure(self.cluster, **settings)
        expected = {f"outbox.{n}": SETTINGS[n][0] if setting is None else setting for n, setting in settings.items()}
        query = "SELECT name, setting FROM pg_settings WHERE name = ANY (%s)"
        sessions = (self.service, self.operator)
        wait_until(lambda: all(dict(rows(c, query, [list(expected)])) == expected for c in sessions), 60, f"{expected} is known")


def rows(session, query, params=None):
    return session.execute(query, params).fetchall()


def value(session, query, params=None):
    ((found,),) = rows(session, query, params)
    return found


def sqlstate(session, statements):
    """Of the error that they end with, or None. Nothing of them stays."""
    try:
        with session.transaction(force_rollback=True):
            session.execute(statements)
    except psycopg.Error as error:
        return error.sqlstate
    return None


def assert_refused(session, expected):
    assert [(sqlstate(session, statements), statements) for _, statements in expected] == expected


def check_names(shop, its_functions, its_views, its_settings):
    functions = """
        SELECT proname || '(' || replace(regexp_replace(pg_get_function_arguments(oid), '::[][a-z ]+', '', 'g'),
                                         'timestamp with time zone', 'timestamptz'),
               pg_get_function_result(oid)
        FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace"""
    present = rows(shop.owner, functions)
    for function in its_functions:
        call, _, result = function.partition(" → ")
        # A later version may have more arguments at the end.
        assert any(c.startswith(call.rstrip(")")) and r.startswith(result) for c, r in present), function

    columns = """
        SELECT attname || ' ' || replace(format_type(atttypid, atttypmod), 'timestamp with time zone', 'timestamptz')
        FROM pg_attribute WHERE attrelid = ('outbox.' || %s)::regclass"""
    for view, documented in its_views.items():
        assert set(documented.split(", ")) - {column for (column,) in rows(shop.owner, columns, [view])} == set(), view

    settings = """
        SELECT boot_val, context, min_val::numeric, max_val::numeric, enumvals
        FROM pg_settings WHERE name = 'outbox.' || %s"""
    for setting, (default, allowed, context) in its_settings.items():
        ((*found, least, greatest, words),) = rows(shop.owner, settings, [setting])
        assert found == [default, context], setting
        if isinstance(allowed, tuple):
            assert least <= allowed[0] and allowed[1] <= greatest, setting
        elif allowed:
            assert allowed <= set(words), setting


def check_rights(shop, rights):
    for may, may_not, statements in rights:
        for statement in statements:
            refused = {who for who in (may + " " + may_not).split() if sqlstate(getattr(shop, who), statement) == "42501"}
            assert refused == set(may_not.split()), statement


def keep_an_archive(shop):
    """From now on a function of the shop takes each segment before it is dropped."""
    shop.owner.execute("CREATE TABLE archived (message_id uuid, topic text, key bytea, payload bytea)")
    shop.owner.execute(f"GRANT INSERT ON archived TO {shop.name}_operator")
    shop.owner.execute("""
        CREATE FUNCTION take(segment regclass) RETURNS void LANGUAGE plpgsql AS $$
        BEGIN
          EXECUTE format('INSERT INTO archived SELECT message_id, topic, key, payload FROM
            (SELECT id, xid, enqueued_at, message_id, segment, lane, topic, key, payload, headers FROM %s) m', segment);
        END $$""")
    register = "SELECT outbox.set_archive_function(function => 'take(regclass)')"
    shop.owner.execute("REVOKE EXECUTE ON FUNCTION take FROM PUBLIC")
    assert sqlstate(shop.operator, register) == "42501"
    shop.owner.execute(f"GRANT EXECUTE ON FUNCTION take TO {shop.name}_operator")
    shop.operator.execute(register)
    shop.configure(archive_mode="function")


def place_orders(shop):
    """In every way to enqueue; returns the ids."""
    topic = shop.create_topic("orders")
    headers, own = '{"type": "OrderPlaced", "tag": ["a", null]}', [("tag", b"a"), ("tag", None), ("type", b"OrderPlaced")]
    by_name = "topic => %(topic)s, payload => 'by name'::text, key => '42', headers => %(headers)s"
    insert = "INSERT INTO outbox.messages ({}) VALUES ({}) RETURNING message_id".format
    # A statement, and the key, the value and the headers of its record.
    expected = [
        ("SELECT outbox.enqueue(%(topic)s, 'placed')", None, b"placed", []),
        ("SELECT outbox.enqueue(%(topic)s, 'placed', '42', %(headers)s, NULL, NULL)", b"42", b"placed", own),
        (f"SELECT outbox.enqueue({by_name}, publish_at => NULL, dedup_key => NULL)", b"42", b"by name", own),
        ("SELECT outbox.enqueue(%(topic)s, '{\"id\":42}'::json, key => '42')", b"42", b'{"id":42}', []),
        ("SELECT outbox.enqueue(%(topic)s, '{\"id\":42}'::jsonb, key => '42')", b"42", b'{"id": 42}', []),
        ("SELECT outbox.enqueue(%(topic)s, '\\x00ff'::bytea, '42'::text)", b"42", b"\x00\xff", []),
        ("SELECT outbox.enqueue(%(topic)s, '\\x00ff'::bytea, '\\xff00'::bytea)", b"\xff\x00", b"\x00\xff", []),
        ("SELECT outbox.enqueue(%(topic)s, NULL::text, '42')", b"42", None, []),
        (insert("topic, key, payload, headers", "%(topic)s, '42', 'x', %(headers)s"), b"42", b"x", own),
        (insert("topic, key_bytes, payload_bytes", "%(topic)s, '42', '\\xff'"), b"42", b"\xff", []),
    ]
    with shop.service.transaction():
        ids = [value(shop.service, statement, {"topic": topic, "headers": headers}) for statement, *_ in expected]
        with shop.service.transaction(force_rollback=True):
            shop.enqueue("orders", "not after all")
    assert value(shop.operator, "SELECT outbox.drain(timeout => '1 minute')")
    assert [(r.key, r.value, r.headers) for r in shop.records("orders")] == [
        (key, payload, [("id", str(message_id).encode()), *more]) for message_id, (_, key, payload, more) in zip(ids, expected, strict=True)
    ]
    assert_refused(shop.service, REFUSED_TO_THE_SERVICE)
    return ids


def look_after(shop, orders):
    """A day without trouble."""
    operator, order = shop.operator, orders[1]
    columns = "topic, key, payload, key_bytes, payload_bytes, headers, state, kafka_partition, kafka_offset"
    headers = {"type": "OrderPlaced", "tag": ["a", None]}
    expected = [(shop.topic("orders"), "42", "placed", b"42", b"placed", headers, "published", 0, 1)]
    assert rows(operator, f"SELECT {columns} FROM outbox.get_message(message_id => %s)", [order]) == expected
    assert rows(operator, f"SELECT {columns} FROM outbox.messages WHERE message_id = %s", [order]) == expected
    milliseconds = "SELECT floor(extract(epoch FROM enqueued_at) * 1000) FROM outbox.get_message(%s)"
    assert value(operator, milliseconds, [order]) == shop.records("orders")[1].timestamp
    (versions,) = rows(operator, "SELECT outbox, postgresql, librdkafka FROM outbox.version()")
    assert all(versions)
    assert value(operator, "SELECT outbox.adopt()") == 0
    explained = (
        "state, explanation, topic, key, lane, enqueued_at, messages_before, attempts, next_attempt_at, error_code, reason,"
        " waits_for, kafka_partition, kafka_offset, published_at"
    )
    (unknown,) = rows(operator, f"SELECT {explained} FROM outbox.explain(gen_random_uuid())")
    assert unknown[0] == "unknown" and unknown[1] and set(unknown[2:]) == {None}

    shop.pause()
    late = shop.enqueue("orders", "late", "42")
    assert value(operator, "SELECT outbox.wait_published(message_id => %s, timeout => '0')", [late]) is False
    assert value(operator, "SELECT outbox.drain('0')") is False
    assert shop.explain(late, "state, topic, key, messages_before") == ("pending", shop.topic("orders"), "42", 0)
    assert value(shop.monitor, "SELECT sum(pending) FROM outbox.lanes") == 1
    operator.execute("SELECT outbox.resume()")
    assert value(operator, "SELECT outbox.wait_published(%s, NULL)", [late])
    assert shop.explain(late, "state, kafka_partition, kafka_offset") == ("published", 0, len(orders))

    newest = value(shop.monitor, "SELECT max(segment) FROM outbox.segments")
    assert value(operator, "SELECT outbox.roll()") == newest + 1
    assert value(shop.monitor, "SELECT state FROM outbox.segments WHERE segment = %s", [newest + 1]) == "open"
    operator.execute("SELECT outbox.set_lanes(n => 2)")
    assert value(shop.monitor, "SELECT count(*) FROM outbox.lanes WHERE server = 'kafka'") == 2
    operator.execute("SELECT outbox.set_lanes(1, 'kafka')")
    operator.execute("SELECT outbox.reset_counters()")
    assert value(shop.monitor, "SELECT sum(published) FROM outbox.lanes") == 0


def replay(shop, orders):
    arguments = "topic => %s, since => now() - interval '1 hour', until => now(), target_topic => %s"
    again = [shop.topic("orders"), shop.create_topic("again")]
    assert value(shop.operator, f"SELECT outbox.replay({arguments})", again) == len(orders) + 1
    assert value(shop.operator, "SELECT outbox.drain()")
    records = shop.records("again")
    assert [r.id for r in records[:-1]] == [str(order) for order in orders]
    assert all(r.header("outbox-replayed") for r in records)
    assert value(shop.operator, "SELECT outbox.replay(%s, NULL, now() - interval '1 hour')", again[:1]) == 0


def use_a_second_kafka_server(shop):
    shop.create_topic("audit.logins")
    options = f"OPTIONS (\"bootstrap.servers\" '{shop.kafka.bootstrap}')"
    shop.owner.execute(f"CREATE SERVER second FOREIGN DATA WRAPPER outbox_kafka {options}")
    shop.operator.execute("SELECT outbox.set_topic(%s, server => 'second')", [shop.topic("audit.*")])
    login = shop.enqueue("audit.logins", "alice")
    assert value(shop.operator, "SELECT outbox.wait_published(%s, '1 minute')", [login])
    server = "SELECT server FROM outbox.messages JOIN outbox.lanes USING (lane) WHERE message_id = %s"
    assert value(shop.operator, server, [login]) == "second"
    assert_refused(shop.operator, REFUSED_TO_THE_OPERATOR)

    shop.operator.execute("SELECT outbox.reset_topic(name_or_prefix => %s)", [shop.topic("audit.*")])
    shop.operator.execute("SELECT outbox.set_lanes(0, 'second')")
    assert value(shop.operator, "SELECT outbox.drain()")
    shop.owner.execute("DROP SERVER second")


def let_topics_fail(shop):
    """Two topics that Kafka does not have: "missing" is tried again, "gone" only once.

    Returns the ids of two messages of "missing", and of four of "gone": a dead letter, the one behind it, two more dead letters.
    """
    operator, missing, gone = shop.operator, shop.topic("missing"), shop.topic("gone")
    # The second attempt is far away, so the messages stay parked.
    in_order = "20, '1 day', '7 days', 'until_dead', false, 6000, NULL, 'dead', NULL"
    operator.execute(f"SELECT outbox.set_topic(%s, {in_order})", [shop.topic("miss*")])
    by_name = (
        "attempts => 1, backoff => '1 ms', backoff_cap => '1 s', order_on_failure => 'block_key', strict => true,"
        " max_message_bytes => 5000, server => 'kafka', old_timestamps => 'now', dead_letter_topic => %s"
    )
    operator.execute(f"SELECT outbox.set_topic(name_or_prefix => %s, {by_name})", [gone, shop.create_topic("graves")])
    columns = (
        "rule, attempts, backoff::text, backoff_cap::text, order_on_failure, strict, max_message_bytes, server, old_timestamps,"
        " dead_letter_topic"
    )
    expected = (gone, 1, "00:00:00.001", "00:00:01", "block_key", True, 5000, "kafka", "now", shop.topic("graves"))
    assert rows(operator, f"SELECT {columns} FROM outbox.topics WHERE topic = %s", [gone]) == [expected]
    assert sqlstate(shop.service, f"SELECT outbox.enqueue('{gone}', repeat('x', 5001))") == "54000"

    parked = [shop.enqueue("missing", payload, "42") for payload in ("first", "second")]
    dead, behind = (shop.enqueue("gone", payload, "42") for payload in ("first", "second"))
    more = [shop.enqueue("gone", payload) for payload in ("third", "fourth")]
    shop.wait("SELECT count(*) = 2 FROM outbox.parked_messages WHERE message_id = ANY (%s)", [parked])
    shop.wait("SELECT count(*) = 3 FROM outbox.dead_letters WHERE message_id = ANY (%s)", [[dead, *more]])
    shop.wait("SELECT count(*) = 1 FROM outbox.parked_messages WHERE message_id = %s AND waits_for = %s", [behind, dead])
    counts = "SELECT parked, dead FROM outbox.topics WHERE topic = %s"
    assert rows(operator, counts, [missing]) == [(2, 0)] and rows(operator, counts, [gone]) == [(1, 3)]
    letter = "SELECT key, payload, attempts, resends, blocks_key, corrected FROM outbox.dead_letters WHERE message_id = %s"
    assert rows(operator, letter, [dead]) == [("42", "first", 1, 0, True, False)]
    assert shop.explain(dead, "state, attempts") == ("dead", 1)
    assert shop.explain(behind, "state, waits_for") == ("parked", dead)
    return parked, dead, behind, more


SETTLED = """
    SELECT outcome, settled_by, discard_reason, corrected, original_payload_bytes FROM outbox.settled_dead_letters
    WHERE message_id = %s"""


def mend(shop, failed):
    """The operator gives one message up, creates the topics, and has all others sent."""
    operator, (parked, dead, behind, (cancelled, other)) = shop.operator, failed
    operator.execute("SELECT outbox.discard(message_id => %s, reason => 'cancelled')", [cancelled])
    assert rows(operator, SETTLED, [cancelled]) == [("discarded", f"{shop.name}_operator", "cancelled", False, None)]
    assert_refused(operator, [("55000", f"SELECT outbox.wait_published('{message_id}')") for message_id in (dead, cancelled)])
    assert_refused(operator, [(code, f"SELECT outbox.resend('{dead}', '{text}')") for code, text in REFUSED_CORRECTIONS])
    assert_refused(shop.owner, REFUSED_TO_THE_OWNER)
    check_changes_of_views(shop)
    check_locks(shop, dead, other)

    shop.create_topic("missing")
    operator.execute("UPDATE outbox.parked_messages SET next_attempt_at = now() WHERE topic = %s", [shop.topic("missing")])
    assert value(operator, "SELECT outbox.wait_published(%s, '1 minute')", [parked[1]])
    assert [r.id for r in shop.records("missing")] == [str(message_id) for message_id in parked]

    gone = shop.create_topic("gone")
    operator.execute("SELECT outbox.reset_topic(%s)", [gone])
    operator.execute("SELECT outbox.resend(message_id => %s, corrections => %s)", [dead, '{"payload": "corrected"}'])
    error_code = value(operator, "SELECT error_code FROM outbox.dead_letters WHERE message_id = %s", [other])
    since_then = "failed_since => now() - interval '1 hour', failed_until => now()"
    arguments = f"topic => %s, {since_then}, error_code => %s, max_messages => 10"
    assert value(operator, f"SELECT outbox.resend_all({arguments})", [gone, error_code]) == 1
    assert value(operator, "SELECT outbox.resend_all()") == 0
    assert value(operator, "SELECT outbox.drain('1 minute')")
    assert rows(operator, SETTLED, [dead]) == [("resent", f"{shop.name}_operator", None, True, b"first")]
    records = shop.records("gone")
    assert [(r.id, r.value) for r in records if r.key] == [(str(behind), b"second"), (str(dead), b"corrected")]
    assert {r.id: r.header("outbox-resent") for r in records if r.id != str(behind)} == {str(dead): b"1", str(other): b"1"}

    copies = shop.records("graves")
    assert {r.header("outbox-dead-letter-id").decode() for r in copies} == {str(dead), str(cancelled), str(other)}
    assert {r.header("outbox-dead-letter-topic") for r in copies} == {gone.encode()}
    assert {r.header("outbox-dead-letter-error-code") for r in copies} == {str(error_code).encode()}
    assert {r.header("outbox-dead-letter-attempts") for r in copies} == {b"1"}
    assert all(r.header("outbox-dead-letter-reason") for r in copies)


def check_changes_of_views(shop):
    """Each view has a row."""
    for view, columns in VIEWS.items():
        column = columns.split()[0]
        insert = f"INSERT INTO outbox.{view} ({column}) VALUES (NULL)"
        changes = [f"UPDATE outbox.{view} SET {column} = NULL", f"DELETE FROM outbox.{view}"]
        for statement in changes if view == "messages" else [insert, *changes]:
            assert sqlstate(shop.owner, statement) == "55000", statement
            # The operator has no right to it. Where PostgreSQL itself refuses to change a view, it says so first.
            assert sqlstate(shop.operator, statement) in ("42501", "55000"), statement
    assert sqlstate(shop.operator, "UPDATE outbox.parked_messages SET next_attempt_at = NULL") == "22004"


def check_locks(shop, dead, other):
    """While a transaction of the owner has everything that the operator wants."""
    later = "UPDATE outbox.parked_messages SET next_attempt_at = now() + interval '1 hour' WHERE waits_for IS NULL"
    with shop.owner.transaction(force_rollback=True):
        shop.owner.execute(later)
        shop.owner.execute("SELECT outbox.set_topic('orders', attempts => 3)")
        shop.owner.execute("SELECT outbox.resend(%s)", [dead])
        shop.owner.execute("SELECT outbox.roll()")
        expected = [
            ("55P03", f"SET LOCAL lock_timeout = '10 ms'; {later}"),
            ("55P03", "SET LOCAL lock_timeout = '10 ms'; SELECT outbox.set_topic('orders', attempts => 4)"),
            ("55P03", f"SELECT outbox.resend('{other}'); SELECT outbox.resend('{dead}')"),
            ("55P03", f"SELECT outbox.resend('{other}'); SELECT outbox.discard('{dead}', 'a reason')"),
            ("55P03", "SELECT outbox.roll()"),
            ("55P03", "SELECT outbox.set_lanes(3)"),
        ]
        assert_refused(shop.operator, expected)


def limit_the_backlog(shop):
    orders = shop.topic("orders")
    shop.pause()
    shop.configure(backlog_limit="1", backlog_limit_action="reject")
    shop.enqueue("orders", "fits")
    assert sqlstate(shop.service, f"SELECT outbox.enqueue('{orders}', 'one more')") == "53400"
    assert sqlstate(shop.service, f"INSERT INTO outbox.messages (topic) VALUES ('{orders}')") == "53400"
    assert sqlstate(shop.operator, f"SELECT outbox.replay('{orders}', NULL, NULL)") == "53400"
    shop.configure(backlog_limit_action="warn")
    shop.enqueue("orders", "one more")
    shop.configure(backlog_limit=None, backlog_limit_action=None)
    shop.operator.execute("SELECT outbox.resume()")
    assert value(shop.operator, "SELECT outbox.drain()")


def let_the_log_go(shop, orders):
    """Retention drops what the archive has, and then operators may delete what was settled."""
    shop.operator.execute("SELECT outbox.roll()")
    shop.configure(retention="0")
    shop.wait("SELECT count(*) = 1 FROM outbox.segments")
    shop.configure(retention=None, archive_mode=None)
    shop.operator.execute("SELECT outbox.set_archive_function(NULL)")
    assert rows(shop.operator, "SELECT * FROM outbox.get_message(%s)", [orders[1]]) == []
    archived = "SELECT key, payload FROM archived WHERE topic = %s AND message_id = %s"
    assert rows(shop.owner, archived, [shop.topic("orders"), orders[1]]) == [(b"42", b"placed")]
    deleted = shop.operator.execute("DELETE FROM outbox.settled_dead_letters WHERE topic = %s", [shop.topic("gone")])
    assert deleted.rowcount == 3
    shop.owner.execute("DROP FUNCTION take; DROP TABLE archived")


def close(shop):
    shop.owner.execute("SELECT outbox.revoke_producer(role => %s)", [f"{shop.name}_service"])
    shop.owner.execute("SELECT outbox.revoke_operator(role => %s)", [f"{shop.name}_operator"])
    assert sqlstate(shop.service, "SELECT outbox.enqueue('orders', 'x')") == "42501"
    assert sqlstate(shop.operator, "SELECT * FROM outbox.messages") == "42501"
