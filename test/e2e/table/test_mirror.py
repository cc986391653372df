"""What a mirror makes of each kind of record, and of each thing that can be in its way."""

import json

import confluent_kafka
import psycopg
import pytest
from harness import install_outbox, wait_until
from harness.late_cluster import LateCluster
from harness.registry import framed

MARK = "DE89370400440532"
UNCHANGED = "__debezium_unavailable_value"
DEBEZIUM = {"connector": "postgresql", "name": "shop", "version": "3.7"}


def as_bytes(value):
    return value if value is None or isinstance(value, bytes) else json.dumps(value).encode()


def envelope(op, row, source=DEBEZIUM):
    return {"before": row if op == "d" else None, "after": None if op == "d" else row, "source": source, "op": op}


def with_schema(fields, payload):
    return {"schema": {"type": "struct", "fields": [{"field": name, **kind} for name, kind in fields.items()]}, "payload": payload}


class Copy:
    """A table, a topic and a role of one name. The role owns the table, and is a subscriber."""

    def __init__(self, cluster, kafka, producer, name):
        self.cluster, self.producer, self.name = cluster, producer, name
        self.topic = kafka.create_topic(name, partitions=2)
        cluster.sql(f"CREATE ROLE {name} LOGIN; CREATE SCHEMA AUTHORIZATION {name}; SELECT outbox.grant_subscriber('{name}')")

    def sql(self, query, params=None):
        return self.cluster.sql(query, params, user=self.name)

    def mirror(self, columns=None, options="", user=None):
        if columns:
            self.sql(f"CREATE TABLE t ({columns})")
        call = f"SELECT outbox.mirror('{self.name}.t', %s {options and ', ' + options})"
        self.cluster.sql(call, [self.topic], user=user or self.name)

    def produce(self, *records, partition=0, **more):
        """A record is a value, or a pair of key and value."""
        for record in records:
            key, value = record if isinstance(record, tuple) else (None, record)
            self.producer.produce(self.topic, as_bytes(value), as_bytes(key), partition, **more)
        assert self.producer.flush(120) == 0

    def send(self, *records, **more):
        self.produce(*records, **more)
        assert self.cluster.value("SELECT outbox.wait_consumed(%s, '2 min')", [f"{self.name}.t"]), self.shown()

    def rows(self, columns="*"):
        return self.sql(f"SELECT {columns} FROM t ORDER BY 1")

    def shown(self, column="to_jsonb(m)"):
        return self.cluster.value(f"SELECT {column} FROM outbox.mirrors m WHERE subscription = %s", [f"{self.name}.t"])

    def wait(self, condition):
        wait_until(lambda: self.shown(condition), 10, self.shown)

    def dead(self):
        query = 'SELECT reason FROM outbox.dead_records WHERE subscription = %s ORDER BY partition, "offset"'
        return [reason for (reason,) in self.cluster.sql(query, [f"{self.name}.t"])]

    def resend(self, order='"offset"'):
        self.sql(f"SELECT outbox.resend_record(record_id) FROM (SELECT * FROM outbox.dead_records ORDER BY {order}) d")


@pytest.fixture(scope="module")
def server(kafka):
    with LateCluster({"timezone": "Asia/Tokyo"}) as cluster:
        install_outbox(cluster, kafka)
        yield cluster, confluent_kafka.Producer({"bootstrap.servers": kafka.bootstrap, "enable.idempotence": True, "linger.ms": 50})


@pytest.fixture
def copy(server, kafka, unique):
    cluster, producer = server
    yield Copy(cluster, kafka, producer, unique)
    cluster.sql("SELECT outbox.pause_subscription(name) FROM outbox.subscriptions WHERE state <> 'paused'")


@pytest.mark.versions
@pytest.mark.basic
def test_the_records_of_a_key_act_in_their_order_and_absent_fields_keep_their_columns(copy):
    copy.mirror("id int PRIMARY KEY, a text NOT NULL, b text DEFAULT 'default'")
    copy.send(
        *({"id": key, "a": "first", "b": "first"} for key in range(1, 7)),
        {"id": 1, "b": "second"}, {"id": 1, "a": "third"},
        (b"2", None), {"id": 2, "a": "anew"},
        {"id": 3, "a": "second", "b": None}, ({"id": 3}, None),
        (b"4", {"a": "by key", "new": 1}),
        ({"id": 5}, envelope("u", {"id": 5, "a": UNCHANGED, "b": None})),
        envelope("d", {"id": 6, "a": "", "b": None}),
    )  # fmt: skip
    assert copy.rows() == [(1, "third", "second"), (2, "anew", "default"), (4, "by key", "first"), (5, "first", None)]
    assert copy.shown("(left_out, dead, consumed)::text") == "({new},0,15)"


def test_a_column_that_comes_after_its_field_is_unfilled_until_the_topic_is_read_again(copy):
    copy.mirror("id int PRIMARY KEY")
    copy.send({"id": 1, "late": "a", "never": 1})
    copy.sql("ALTER TABLE t ADD late text, ADD early text")
    copy.send({"id": 2, "late": "b", "early": "b"})
    assert (copy.shown("left_out"), copy.shown("unfilled")) == (["never"], ["late"])
    copy.sql(f"SELECT outbox.seek('{copy.name}.t', 'earliest')")
    copy.send()
    assert (copy.rows("late"), copy.shown("left_out"), copy.shown("unfilled")) == ([("a",), ("b",)], ["never"], [])


def test_tables_whose_names_give_one_topic_are_not_both_filled_from_it(copy):
    copy.sql('CREATE TABLE "a b" (id int PRIMARY KEY); CREATE TABLE "a?b" (id int PRIMARY KEY)')
    with pytest.raises(psycopg.errors.DuplicateObject, match=f'would be filled from one topic, "{copy.name}.a_b"'):
        copy.sql(f"SELECT outbox.mirror_schema('{copy.name}')")
    copy.sql(f"""SELECT outbox.mirror('"a?b"', '{copy.topic}')""")
    assert copy.sql(f"SELECT outbox.mirror_schema('{copy.name}')") == [(1,)]
    copy.sql(f"SELECT outbox.unmirror_schema('{copy.name}')")


@pytest.mark.basic
def test_a_mirror_follows_added_and_renamed_columns(copy):
    copy.mirror("id int PRIMARY KEY, a text")
    copy.sql("ALTER TABLE t RENAME id TO nr; ALTER TABLE t RENAME a TO b; ALTER TABLE t ADD c int")
    copy.send(({"id": 1}, {"id": 1, "a": "old names"}), ({"nr": 2}, {"nr": 2, "b": "new names", "c": 7}))
    assert copy.rows() == [(1, "old names", None), (2, "new names", 7)]
    assert copy.shown("key") == ["nr"]


def test_values_are_converted_by_the_column_and_by_the_schema_and_never_guessed(copy):
    copy.sql("CREATE TYPE pair AS (n int, words text[])")
    copy.mirror("id int PRIMARY KEY, at timestamp, price numeric(9, 2), doc jsonb, bytes bytea, pair pair, grid int[], op text")
    micros = {"type": "int64", "name": "io.debezium.time.MicroTimestamp"}
    decimal = {"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}}
    avro = {"type": "record", "name": "R", "fields": [
        {"name": "id", "type": "int"}, {"name": "at", "type": ["null", {"type": "long", "connect.name": micros["name"]}]}]}  # fmt: skip
    copy.cluster.sql("INSERT INTO outbox._schema VALUES (1, '', 'AVRO', %s)", [as_bytes(avro)])
    copy.send(
        {"id": 1.0, "at": "2026-01-01T12:00:00+02:00", "doc": "{}",
         "pair": {"n": 1, "words": ['a "b"', None]}, "grid": [[1], [2]], "op": "c"},
        with_schema({"at": micros, "price": decimal, "bytes": {"type": "bytes"}}, {"id": 2, "at": -1, "price": "/wY=", "bytes": "abcd"}),
        envelope("c", {"id": 3, "at": "-0043-03-15T00:00:00Z", "price": "12.50", "doc": '{"a": 1}', "bytes": "AP8="}),
        framed(1, b"\x08\x02\x02"),
        {"id": 5, "at": 1767225600}, envelope("c", {"id": 6, "price": "1234"}), {"id": 7, "op": "a\0b"}, {"other": 1},
        b"[", envelope("t", None),
    )  # fmt: skip
    assert [row for (_, row) in copy.rows("id, concat_ws(' | ', at, price, doc, bytes, (pair).words, grid, op)")] == [
        r'2026-01-01 10:00:00 | "{}" | {"a \"b\"",NULL} | {{1},{2}} | c',
        r"1969-12-31 23:59:59.999999 | -2.50 | \x69b71d",
        r'0044-03-15 00:00:00 BC | 12.50 | {"a": 1} | \x00ff',
        "1970-01-01 00:00:00.000001",
    ]
    causes = ['"at": the value is a number, and nothing states its unit', '"price": the value is a decimal in Base64', "U+0000",
              "no field", "invalid JSON", "truncated"]  # fmt: skip
    assert [cause in reason for cause, reason in zip(causes, copy.dead(), strict=True)] == [True] * len(causes), copy.dead()


def test_a_decimal_with_wrong_hexadecimal_digits_is_a_dead_record_and_no_other_number(copy):
    copy.mirror("id int PRIMARY KEY, price numeric(9, 2)")
    decimal = {"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}}
    prices = [r"\xfF06", r"\x0g", r"\x012"]
    copy.send(*(with_schema({"price": decimal}, {"id": number, "price": price}) for number, price in enumerate(prices)))
    assert copy.rows("id, price::text") == [(0, "-2.50")]
    assert ["not in hexadecimal digits" in reason for reason in copy.dead()] == [True, True]


def test_a_table_with_the_columns_of_an_envelope_gets_the_envelope(copy):
    copy.mirror("op text, before jsonb, after jsonb")
    copy.send(envelope("d", {"id": 1}))
    assert copy.rows() == [("d", {"id": 1}, None)]


def test_a_key_that_disagrees_with_the_value_stops_the_mirror_until_the_key_is_named(copy):
    copy.mirror("id int PRIMARY KEY, email text NOT NULL UNIQUE")
    copy.produce({"id": 1, "email": "7"}, (b"1", {"id": 2, "email": "1"}), (b"1", None))
    copy.wait("state = 'stopped' AND reason LIKE '%%offset 1 has a key other than%%'")
    assert (copy.rows(), "the mirror has stopped" in copy.shown("problem")) == ([(1, "7")], True)
    copy.mirror(options="key => '{email}'")
    copy.send()
    assert copy.rows() == [(1, "7")]
    assert copy.shown("consumed") == 3


def test_a_key_of_other_columns_does_not_become_the_text_of_the_key(copy):
    copy.mirror("code text PRIMARY KEY, a text")
    copy.send(({"renamed": "x"}, {"renamed": "x", "a": "no"}), ({"a": 1}, {"code": '{"a": 1}', "a": "confirmed"}))
    assert copy.rows() == [('{"a": 1}', "confirmed")]
    (reason,) = copy.dead()
    assert reason.startswith("""column "code": the key of the record does not have just the columns of the mirror's key: call""")
    copy.send(({"CODE": "x"}, None), ({"a": 1}, None), headers={"op": "delete"})
    assert (copy.rows(), len(copy.dead())) == ([], 2)


def test_rows_that_are_much_larger_than_their_records_are_written_a_few_at_a_time(copy):
    copy.mirror("id int PRIMARY KEY, padded char(4000000)")
    copy.send(*({"id": key, "padded": ""} for key in range(10)))
    assert copy.sql("SELECT count(*), count(DISTINCT xmin::text) > 1 FROM t") == [(10, True)]


@pytest.mark.basic
def test_the_mode_insert_appends_once_and_refuses_changes(copy):
    copy.mirror("n serial, a text CHECK (a <> 'bad')")
    copy.send({"a": "x"}, {"a": "x"}, {"a": "differs"}, headers={"id": "1"})
    copy.send({"a": "bad"}, {}, {"a": "x"}, (b"1", None), envelope("u", {"a": "y"}))
    copy.send({"a": "y"}, headers={"op": "update"})
    assert [a for (_, a) in copy.rows()] == ["x", None, "x"]
    assert [reason[:9] for reason in copy.dead()] == ["an earlie", "new row f", "a delete ", "an update", "an update"]


def test_an_older_version_overwrites_no_newer_one_and_settles_no_newer_dead_record(copy):
    copy.mirror("id int PRIMARY KEY, v int, a varchar(3)", "version_column => 'v'")
    copy.send(*({"id": 1, "v": v, "a": str(v)} for v in (2, 10, 3)), {"id": 2, "v": 9, "a": "long"}, {"id": 2, "v": 8, "a": "old"})
    copy.send({"id": 1, "v": 9, "a": "9"}, {"id": 1, "a": "x"})
    assert copy.rows() == [(1, 10, "10"), (2, 8, "old")]
    assert copy.dead() == ['column "a": value too long for type character varying(3)', 'column "v": the record has no version']


@pytest.mark.basic
def test_a_dead_record_is_alone_and_never_overwrites_what_came_later(copy):
    copy.mirror("id smallint PRIMARY KEY, a text, b varchar(3)")
    bad = {"a": "dead", "b": MARK}
    copy.send(*({"id": key, "a": "good"} for key in range(100, 400)), *({"id": key, **bad} for key in range(1, 6)), (b"6", b"{"),
              {"id": 5, "a": "dead later", "b": "long"}, {"id": 40000, "a": "dead"}, {"id": MARK})  # fmt: skip
    assert (len(copy.dead()), len(copy.rows())) == (9, 300)
    copy.sql("SELECT outbox.discard_record(record_id, 'no id') FROM outbox.dead_records WHERE reason LIKE '%invalid input%'")
    copy.send((b"1", None), {"id": 2, "a": "later", "b": "new"}, {"id": 3, "a": "later"}, {"id": 6, "a": "later", "b": None})
    assert len(copy.dead()) == 5
    with pytest.raises(psycopg.DataError, match='column "b": value too long'):
        copy.resend()
    copy.sql("DELETE FROM t WHERE a = 'good'; ALTER TABLE t ALTER b TYPE text, ALTER id TYPE int")
    copy.send({"id": 40000, "a": "later"})
    copy.resend('"offset" DESC')
    assert copy.rows() == [(2, "later", "new"), (3, "later", MARK), (4, "dead", MARK), (5, "dead later", "long"), (6, "later", None),
                           (40000, "later", None)]  # fmt: skip
    assert copy.dead() == []
    assert MARK not in copy.cluster.log


def test_a_unique_value_passes_between_rows_in_whatever_order_the_partitions_come(copy):
    copy.mirror("id int PRIMARY KEY, email text UNIQUE, local text DEFAULT 'new'")
    copy.send(*({"id": key, "email": email} for key, email in enumerate("abc")))
    copy.sql("UPDATE t SET local = 'kept'")
    copy.send({"id": 0, "email": "b"}, {"id": 3, "email": "c"})
    assert ['drop the constraint or index "t_email_key" in this copy' in reason for reason in copy.dead()] == [True, True]
    copy.send({"id": 2, "email": "d"}, {"id": 1, "email": "a"}, partition=1)
    assert copy.rows() == [(0, "b", "kept"), (1, "a", "kept"), (2, "d", "kept"), (3, "c", "new")]
    assert copy.sql("SELECT reason FROM outbox.dead_records UNION ALL SELECT reason FROM outbox.settled_dead_records") == []


@pytest.mark.parametrize("superuser", [False, True])
def test_triggers_fire_as_the_owner_and_ordinary_ones_not_for_a_replica(copy, superuser):
    copy.sql("""CREATE TABLE t (id int PRIMARY KEY, fired text DEFAULT '');
                CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql
                AS $$ BEGIN NEW.fired := NEW.fired || TG_NAME || ' ' || current_user || ' '; RETURN NEW; END $$;
                CREATE TRIGGER always BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION fire();
                CREATE TRIGGER ordinary BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION fire();
                ALTER TABLE t ENABLE ALWAYS TRIGGER always""")
    copy.mirror(user="postgres" if superuser else None)
    copy.send({"id": 1})
    assert copy.rows() == [(1, f"always {copy.name} " + ("" if superuser else f"ordinary {copy.name} "))]


def test_what_is_wrong_for_all_records_makes_none_dead(copy):
    copy.mirror("id int PRIMARY KEY, a text")
    copy.sql("REVOKE INSERT ON t FROM CURRENT_USER")
    copy.produce({"id": 1, "a": MARK})
    copy.wait("reason LIKE 'permission denied for table t%%'")
    copy.sql("GRANT INSERT ON t TO CURRENT_USER")
    copy.send()
    with copy.cluster.connect(user=copy.name) as other:
        other.execute("SELECT FROM t FOR UPDATE")
        copy.produce({"id": 2}, {"id": 1, "a": "waited"})
        copy.wait("reason LIKE '%%has locked a row%%'")
    copy.send()
    assert copy.rows() == [(1, "waited"), (2, None)]
    copy.sql("DROP TABLE t")
    copy.produce({"id": 3}, framed(99, b""))
    wait_until(lambda: "was dropped" in str(copy.sql("SELECT reason FROM outbox.subscriptions")))
    copy.mirror("id int PRIMARY KEY, a text")
    copy.wait("reason LIKE '%%at offset 4 needs a Schema Registry%%'")
    assert (copy.rows(), copy.dead()) == ([(1, "waited"), (2, None), (3, None)], [])
    assert MARK not in copy.cluster.log


@pytest.mark.parametrize(
    "change", ["ALTER TABLE t RENAME b TO c; ALTER TABLE o RENAME b TO c", "SELECT outbox.capture('o', format => 'debezium')"]
)
def test_a_repair_after_the_form_of_the_key_has_changed_deletes_no_row(copy, change):
    columns = "a int, b int, v text, PRIMARY KEY " + ("(a, b)" if "RENAME" in change else "(a)")
    copy.mirror(columns)
    with copy.cluster.connect(autocommit=True) as session:
        session.execute(f"SET search_path = {copy.name}; CREATE TABLE o ({columns}); SELECT outbox.capture('o', '{copy.topic}')")
        session.execute("INSERT INTO o SELECT n, n, 'v' FROM generate_series(1, 20) n")
        session.execute(change)
        session.execute("CALL outbox.repair('o', deletes => true)")
        session.execute("SELECT outbox.drain('2 min')")
    copy.send()
    assert (len(copy.rows()), copy.dead(), copy.shown("consumed")) == (20, [], 60)


def test_records_with_a_former_key_reach_no_other_row(copy):
    copy.mirror("a int, c int DEFAULT 1, v text, PRIMARY KEY (a, c)")
    copy.send({"a": 1, "c": 1, "v": "new"}, ({"a": 1, "b": 1}, {"a": 1, "b": 1, "v": "old"}), ({"a": 1, "b": 1}, None), (b"x", None))
    assert (copy.rows(), len(copy.dead())) == ([(1, 1, "new")], 3)


def test_the_flattened_deletes_routed_keys_and_placeholders_of_debezium(copy):
    copy.mirror("id int PRIMARY KEY, a text")
    copy.send(
        *({"id": key, "a": "first", "__deleted": "false"} for key in (1, 2, 3)), {"id": 1, "a": "", "__deleted": "true"},
        ({"id": 2, "__dbz__physicalTableIdentifier": "shop.t"}, None),
        *(envelope("u", {"id": key, "a": UNCHANGED}) for key in (3, 4)), (b"x", {"a": "y"}),
    )  # fmt: skip
    assert (copy.rows(), copy.shown("cardinality(left_out)")) == ([(3, "first")], 0)
    placeholder, key = copy.dead()
    assert "REPLICA IDENTITY FULL" in placeholder and "mode => 'insert'" in key


def test_no_digit_and_no_zone_is_dropped(copy):
    copy.sql("CREATE DOMAIN moment AS timestamp")
    copy.mirror("id numeric(4, 1) PRIMARY KEY, n numeric(10, 2), ns numeric(3)[], at moment, ats timestamp[]")
    noon = "2026-01-01T12:00:00+02:00"
    copy.send({"id": 1, "n": "1.2300", "ns": ["10.0", "1.5e1"], "at": noon, "ats": [noon]},
              {"id": 2, "n": 1.2345}, {"id": 3, "n": 1e-7}, {"id": 4, "ns": [1.5]}, (b"1.01", None))  # fmt: skip
    assert copy.rows("concat_ws(' ', n, ns, at, ats)") == [('1.23 {10,15} 2026-01-01 10:00:00 {"2026-01-01 10:00:00"}',)]
    assert ["widen" in reason for reason in copy.dead()] == [True] * 4


def test_a_lasting_conflict_keeps_no_other_record_dead(copy):
    copy.mirror("id int PRIMARY KEY, email int UNIQUE")
    copy.send(*({"id": key, "email": key} for key in range(43)))
    lasting, swap = {"id": 99, "email": 42}, [{"id": 40, "email": 41}, {"id": 41, "email": 40}]
    copy.send(swap[0], lasting, swap[1])
    assert (copy.rows()[40:], len(copy.dead())) == ([(40, 41), (41, 40), (42, 42)], 1)
    copy.send(*({"id": 100 + key, "email": key} for key in range(40)))
    copy.sql("DELETE FROM t WHERE id < 40")
    copy.send({"id": 200})
    assert (len(copy.rows()), len(copy.dead())) == (44, 1)


def test_a_resend_knows_an_equal_key_and_settles_nothing_that_it_has_not_written(copy):
    copy.mirror("id numeric PRIMARY KEY, v int, a varchar(3)", "version_column => 'v'")
    copy.send({"id": 1.0, "v": 1, "a": "long"}, {"id": 1, "v": 1, "a": "new"}, {"id": 2, "v": 1, "a": "long"}, {"id": 2, "v": 2})
    assert len(copy.dead()) == 1
    copy.sql("ALTER TABLE t ALTER a TYPE text")
    with pytest.raises(psycopg.Error, match="a newer version has written a part of the row"):
        copy.resend()


def test_a_batch_is_limited_by_its_bytes(copy, kafka):
    in_one_fetch = {"compression.type": "gzip", "message.max.bytes": 10**7, "batch.size": 10**7, "linger.ms": 5000}
    copy.producer = confluent_kafka.Producer({"bootstrap.servers": kafka.bootstrap, **in_one_fetch})
    copy.producer.list_topics(copy.topic)
    copy.produce(*({"id": key, "a": "x" * 800_000} for key in range(4)))
    copy.mirror("id int PRIMARY KEY, a text, xact xid8 DEFAULT pg_current_xact_id()")
    copy.send()
    assert copy.sql("SELECT count(*), count(DISTINCT xact) > 1 FROM t") == [(4, True)]


def test_a_trigger_sees_no_idle_update_logs_no_value_and_can_be_cancelled(copy):
    copy.sql("""CREATE TABLE t (id int PRIMARY KEY, a text); CREATE SEQUENCE calls;
                CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                  IF nextval('calls') = 1 THEN PERFORM pg_sleep(3600); END IF; EXECUTE format('TABLE %I', NEW.a); RETURN NEW; END $$;
                CREATE TRIGGER fire BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION fire()""")
    copy.sql(f"SET quote_all_identifiers = on; SELECT outbox.mirror('t', '{copy.topic}')")
    copy.send({"id": 1, "a": "same"})
    copy.send({"id": 1, "a": "same"})
    copy.produce({"id": 1, "a": MARK})
    wait_until(lambda: copy.cluster.sql("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
    copy.wait("reason LIKE '%%failed with SQLSTATE 42P01%%'")
    assert copy.dead() == []
    assert MARK not in copy.cluster.log


def test_a_superuser_resends_to_a_table_with_a_deferred_trigger_which_runs_as_the_owner(copy):
    copy.sql("""CREATE TABLE t (id int PRIMARY KEY CONSTRAINT positive CHECK (id > 0)); CREATE TABLE seen (who name);
                CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT
                AS $$ BEGIN INSERT INTO seen VALUES (current_user); RETURN NULL; END $$;
                CREATE CONSTRAINT TRIGGER fire AFTER INSERT ON t INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION fire()""")
    copy.mirror()
    copy.send({"id": -1})
    copy.sql("ALTER TABLE t DROP CONSTRAINT positive")
    resend = f"SELECT outbox.resend_record(record_id) FROM outbox.dead_records WHERE subscription = '{copy.name}.t'"
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        copy.cluster.sql(resend)
    copy.cluster.sql(f"SET CONSTRAINTS ALL IMMEDIATE; {resend}")
    assert copy.sql("TABLE seen") == [(copy.name,)]


@pytest.mark.release
def test_a_restored_mirror_goes_on_where_it_was(cluster, make_cluster, server, kafka, unique):
    install_outbox(cluster, kafka)
    copy = Copy(cluster, kafka, server[1], unique)
    copy.mirror("gone int, id int PRIMARY KEY, a varchar(3)")
    copy.sql(f"ALTER TABLE t DROP gone; CREATE TABLE u (id int); SELECT outbox.mirror('u', '{copy.topic}'); DROP TABLE u")
    copy.send({"id": 1, "a": "one"}, {"id": 2, "a": "too long"})
    copy.cluster = make_cluster()
    copy.cluster.sql(f"CREATE ROLE {unique} LOGIN")
    copy.cluster.restore(cluster.dump(), "postgres")
    copy.cluster.sql("SELECT outbox.adopt()")
    copy.send({"id": 2, "a": "two"})
    assert (copy.rows(), copy.dead(), copy.shown("consumed")) == ([(1, "one"), (2, "two")], [], 2)
    assert copy.sql("SELECT target::text FROM outbox.mirrors ORDER BY subscription") == [("t",), (None,)]


def test_a_dead_record_that_the_mirror_settles_leaves_no_value(copy):
    copy.mirror("id text PRIMARY KEY, v integer")
    key = MARK.encode()
    copy.send(*[(key, {"id": MARK, "v": MARK})] * 2, headers={"user": MARK})
    assert MARK in copy.dead()[0]
    copy.cluster.sql("ANALYZE outbox._dead_record")
    copy.send((key, None))
    settled = copy.sql("SELECT DISTINCT key_bytes, payload_bytes, headers, reason FROM outbox.settled_dead_records")
    assert settled == [(None, None, {}, "SQLSTATE 22P02")]
    assert copy.sql("SELECT outbox.resend_record(record_id) FROM outbox.settled_dead_records"), "a notice, and no error"
    assert MARK not in str(copy.sql("TABLE outbox.subscriptions"))
    sampled = copy.cluster.value("SELECT array_agg(attname::text) FROM pg_stats WHERE tablename = '_dead_record'")
    assert not {"key", "payload", "headers", "reason"} & set(sampled)
