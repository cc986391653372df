"""Functions whose failures hold up only their key, and functions that declare only some arguments."""

import json

import pytest
from harness import size
from harness.fixed_registry import fixed_registry
from harness.inbox import Service
from harness.registry import framed

DEAD = "SELECT payload, error_code, attempts FROM outbox.dead_records ORDER BY \"offset\""


def test_after_a_bad_deploy_one_statement_makes_all_data_right(shared_cluster, database, kafka, unique):
    count, keys = size((4000, 801), (20_000, 4001))
    service = Service(shared_cluster, kafka, unique, database, partitions=3)
    service.sql("INSERT INTO bad SELECT generate_series(0, %s - 1, 20)", [count])
    service.subscribe("take", "attempts => 2, backoff => '1 ms'")
    service.produce((str(n % keys), str(n)) for n in range(count))
    free = [n for n in range(count) if all(earlier % 20 for earlier in range(n % keys, n + 1, keys))]
    service.wait(f"dead = {count // 20} AND consumed = {len(free)} AND consumed + dead + held = {count}")
    assert sorted(map(int, service.got())) == free
    service.sql("DELETE FROM bad")
    assert service.call("resend_records('s')") == count // 20
    assert service.call("wait_consumed('s', '5 min')")
    assert sorted(map(int, service.got()), key=lambda n: n % keys) == sorted(range(count), key=lambda n: n % keys)
    assert service.states() == {}


@pytest.mark.parametrize(("ordering", "got"), [("key", "b1 -2"), ("none", "a2 b1 -2")])
def test_what_a_failure_holds_up(service, ordering, got):
    service.sql("INSERT INTO bad VALUES ('a1'), ('-1')")
    service.subscribe("take")
    service.call("set_subscription('s', %s)", ordering)
    service.send("a1 a2 b1 -1 -2")
    assert service.got() == got.split()
    assert "cannot take" in service.shown("last_error")
    service.sql("DELETE FROM bad")
    service.call("resume_subscription('s')")
    service.wait("consumed = 5")


@pytest.mark.parametrize("ordering", ["key", pytest.param("partition", marks=pytest.mark.release)])
def test_a_record_that_is_rejected_or_cannot_be_converted_is_dead_at_once(service, ordering):
    service.sql("""CREATE FUNCTION ship(message_id text, payload jsonb, key text) RETURNS void LANGUAGE sql AS $$
        SELECT outbox.reject('no order') WHERE payload = '0'; INSERT INTO got (key, payload) VALUES (message_id, payload) $$""")
    service.subscribe("ship")
    service.call("set_subscription('s', %s)", ordering)
    service.produce([("a", "0"), ("b", "{"), (b"\xff", "1"), ("c", b"\0\0\0\0\7"), ("d", '{"n":2}'), ("e", None)])
    service.wait("consumed = 2")
    assert service.sql("SELECT key, payload FROM got ORDER BY n") == [('{"n":2}', '{"n": 2}'), (None, None)]
    assert service.sql(DEAD) == [("0", "OX004", 1), ("{", "OX005", 1), ("1", "OX005", 1), (None, "OX005", 1)]


def test_avro_is_decoded_for_a_function_and_for_a_program(service, closing):
    url = closing(fixed_registry(7, json.dumps({"type": "record", "name": "Order", "fields": [{"name": "n", "type": "int"}]})))
    service.as_dba(f"""ALTER SERVER kafka OPTIONS (ADD "schema.registry.url" '{url}')""")
    service.subscribe()
    service.produce([("a", framed(7, b"\2"))])
    ((lease, decoded),) = service.sql("SELECT lease, outbox.decode(payload_bytes) FROM outbox.receive('s', 1, '5 min')")
    assert decoded == {"n": 1} and service.call("snooze(%s, '0')", lease)
    service.sql("CREATE FUNCTION ship(payload jsonb) RETURNS void LANGUAGE sql AS 'INSERT INTO got (payload) VALUES (payload)'")
    service.subscribe("ship")
    service.wait("consumed = 1")
    assert service.got() == ['{"n": 1}']


def test_a_deferred_constraint_fails_only_its_record(service):
    service.sql("ALTER TABLE got ADD UNIQUE (payload) INITIALLY DEFERRED; INSERT INTO got (payload) VALUES ('b1'), ('d1')")
    service.subscribe("take", "attempts => 3, backoff => '1 ms'")
    service.send("a1 b1 c1 b2 d1 e1")
    service.wait("dead = 2")
    assert (service.sql(DEAD), service.got()[2:]) == ([("b1", "23505", 3), ("d1", "23505", 3)], ["a1", "c1", "e1"])


def test_a_timeout_is_an_attempt(service):
    service.sql("CREATE FUNCTION hang(key text) RETURNS void LANGUAGE sql AS 'SELECT pg_sleep(600)'")
    service.subscribe("hang", "attempts => 2, backoff => '1 ms', timeout => '200 ms'")
    service.send("a1 a2")
    service.wait("dead = 1 AND held = 1")
    assert service.sql(DEAD) == [("a1", "57014", 2)]


def test_a_lock_costs_no_attempt_and_a_long_key_catches_up_in_batches(service):
    count = size(1500, 90_000)
    service.sql("INSERT INTO bad VALUES ('0'); ALTER TABLE got ADD xid xid8 DEFAULT pg_current_xact_id()")
    service.subscribe("take", "attempts => 1")
    service.produce(("a", str(n)) for n in range(count))
    service.wait(f"held = {count - 1}")
    with service.connect() as migration:
        migration.execute("DELETE FROM bad; LOCK got")
        service.call("resend_records('s')")
        service.wait("code = 'lock_wait'")
    service.wait(f"consumed = {count}")
    assert service.got() == [str(n) for n in range(count)]
    assert service.sql("SELECT count(DISTINCT xid) FROM got")[0][0] < count / 2


@pytest.mark.release
def test_the_notes_of_a_busy_key_do_not_shrink_its_retries(service):
    service.sql("INSERT INTO bad VALUES ('0')")
    service.subscribe("take", "attempts => 1")
    service.produce(("a", str(n)) for n in range(20))
    service.wait("held = 19")
    service.call("pause_subscription('s'), outbox.discard_records('s', 'bad')")
    service.as_dba("INSERT INTO outbox._key_note SELECT subscription, key_hash, 0 FROM outbox._inbox")
    retry = "SELECT count(*) FROM outbox._begin_retries('s', NULL, '-infinity', 10, 9999)"
    assert service.as_dba(retry) == [(10,)]
    assert service.as_dba("SELECT count(record_id) FROM outbox._noted_records") == [(0,)]


def test_a_rewind_calls_the_function_once_for_each_held_record(service):
    service.sql("INSERT INTO bad VALUES ('a2')")
    service.subscribe("take", "attempts => 1")
    service.send("a1 a2 a3")
    service.sql("DELETE FROM bad; SELECT outbox.seek('s', now() - interval '1 day')")
    service.wait("consumed = 4 AND waiting = 0 AND dead = 0")
    assert service.got() == ["a1", "a1", "a2", "a3"]
