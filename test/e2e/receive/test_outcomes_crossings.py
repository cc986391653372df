"""Outcomes where they meet older features: formats, retention, isolation levels, copies, and the recipes for many rows."""

import contextlib

import psycopg
import pytest
from harness import size, wait_until
from harness.fixed_registry import remembering_registry
from harness.inbox import Service, on_both_kinds
from harness.sender import Sender

NO_TEXT = b"\xff\x00"


@pytest.fixture
def shop(service):
    return Sender(service)


@pytest.mark.release
@on_both_kinds()
def test_an_encoded_message_a_tombstone_and_a_key_that_is_no_text_have_their_outcomes(shop, service):
    with remembering_registry(7) as registry:
        service.at_reader(f"ALTER SERVER kafka OPTIONS (ADD \"schema.registry.url\" '{registry}')")
        shop.at_publisher("set_schema(%s, '\"int\"'), outbox.set_record_format(%s, id_header => 'ce_id')", shop.topic, shop.topic)
    ids = {key: service.call("enqueue(%s, %s::jsonb, %s)", shop.topic, payload, key) for key, payload in ((NO_TEXT, "1"), (b"gone", None))}
    for record in service.kafka.consume(shop.topic, until=2):
        shop.answer(dict(record.headers)["ce_id"].decode())
    service.wait("waiting = 2")
    got = service.sql("SELECT key_bytes, message_id::uuid, headers ->> 'outcome' FROM outbox.receive('s', 10)")
    assert sorted(got) == sorted((key, message, "acked") for key, message in ids.items())


def test_an_answer_that_comes_after_retention_has_its_outcome_with_the_key(cluster, kafka, unique):
    shop = Sender(Service(cluster, kafka, unique))
    shop.operate("set_topic(%s, keep_payload => false)", shop.topic)
    ids = shop.send("abc")
    shop.wait_published()
    cluster.psql("ALTER SYSTEM SET outbox.retention = 0; SELECT pg_reload_conf(); SELECT outbox.roll()")
    wait_until(lambda: cluster.value("SELECT count(*) FROM outbox.messages") == 0, 60)
    shop.answer(ids["a"], "1")
    shop.answer(f"failed:{ids['b']}")
    shop.wait_outcomes(a="acked 1", b="failed")
    shop.set_timeout("1 ms")
    shop.wait_outcomes(a="acked 1", b="failed", c="late")
    for message in [*ids.values()] * 2:
        shop.answer(message, "2")
    shop.operate("wait_consumed('outbox.acks', '5 min')")
    shop.wait_outcomes(a="acked 1", b="failed, acked_late 2", c="late, acked_late 2")


@on_both_kinds(pytest.mark.release)
def test_an_acknowledgement_with_a_snapshot_from_before_the_timeout_is_late(shop, service):
    message = shop.send("a")["a"]
    shop.wait_published()
    with contextlib.suppress(psycopg.errors.SerializationFailure), service.connect() as session:
        session.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT")
        shop.set_timeout("1 ms")
        shop.wait_outcomes(a="late")
        session.execute("SELECT outbox.ack(%s, 'pay')", [message])
    service.call("ack(%s, 'pay')", message)  # the application's retry
    shop.let_upkeep_pass()
    assert shop.outcomes() == {"a": "late, acked_late"}


@on_both_kinds(pytest.mark.release)
def test_no_failure_follows_an_acknowledgement_that_its_snapshot_does_not_show(shop, service):
    message = shop.send("a")["a"]
    with contextlib.suppress(psycopg.errors.SerializationFailure), service.connect() as session:
        session.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT")
        service.call("ack(%s, 'pay')", message)
        session.execute("SELECT outbox.nack(%s, 'pay')", [message])
    shop.let_upkeep_pass()
    assert shop.outcomes() == {"a": "acked"}


@pytest.mark.release
@on_both_kinds()
def test_a_result_that_is_too_long_to_write_out_is_dead_and_holds_up_no_other(shop, service):
    ids = shop.send("ab")
    shop.answer(ids["a"], "[1e131071, 0e-16000]")
    shop.answer(ids["b"], '["1e131071", 1e2]')
    shop.wait_outcomes(b='acked ["1e131071", 100]')
    wait_until(lambda: service.as_dba("SELECT key, error_code FROM outbox.dead_records") == [(str(ids["a"]), "OX007")])


@pytest.mark.release
@on_both_kinds()
def test_serializable_senders_do_not_fail_each_other(shop, service):
    with service.connect() as first, service.connect() as second:
        for session in first, second:
            session.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
        for session, key in zip([first, second] * 2, "abcd", strict=True):
            session.execute("SELECT outbox.enqueue(%s, 'order', %s::text)", [shop.topic, key])
    shop.set_timeout("1 ms")
    shop.wait_outcomes(**dict.fromkeys("abcd", "late"))


@pytest.mark.release
def test_a_restored_dump_makes_nobody_late_before_adopt_and_forgets_no_answer(cluster, kafka, unique):
    shop = Sender(Service(cluster, kafka, unique))
    ids = shop.send("abc")
    shop.service.call("nack(%s, 'pay')", ids["a"])
    shop.wait_published()
    shop.service.dbname = cluster.createdb("copy")
    cluster.restore(cluster.dump(), "copy")
    shop.answer(ids["b"])
    shop.set_timeout("1 ms")
    wait_until(lambda: shop.service.as_dba("SELECT 1 FROM outbox.expected_acks WHERE problem ~ 'adopt'"))
    assert shop.service.as_dba("SELECT 1 FROM outbox._missing_ack WHERE late_at IS NOT NULL") == []
    shop.operate("adopt()")
    shop.wait_outcomes(a="failed", b="acked", c="late")


@pytest.mark.release
@on_both_kinds()
def test_reset_for_tests_leaves_no_outcome_and_the_next_test_gets_its_own(shop, service):
    ids = shop.send("ab")
    service.call("nack(%s, 'pay')", ids["a"])
    service.wait("waiting = 1")
    service.allow_data_loss()
    shop.operate("reset_for_tests()")
    shop.answer(ids["b"])
    shop.answer(shop.send("c")["c"])
    shop.wait_outcomes(c="acked")
    assert shop.missing() == {}


@pytest.mark.release
@on_both_kinds()
def test_each_order_of_a_bad_deploy_is_told_once_that_it_was_discarded(shop, service):
    count = size(2500, 20_000)  # more than one round of the upkeep
    shop.withdraw(map(str, range(count)))
    shop.at_publisher("discard_all(%s, 'a bad deploy')", shop.topic)
    wait_until(lambda: service.shown("waiting") == count, 120, service.shown)
    told = "SELECT headers ->> 'outcome', count(DISTINCT key) FROM outbox.inbox GROUP BY 1"
    assert (service.sql(told), shop.missing()) == ([("discarded", count)], {})
