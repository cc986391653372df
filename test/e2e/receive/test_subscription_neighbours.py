"""A subscription beside a busy advisory lock, an old snapshot, and a Schema Registry that lags behind."""

import psycopg
import pytest
from harness import wait_until
from harness.registry import framed
from harness.subscriber import produce
from harness.tokens import Endpoint

FOUND = 200, {"schema": '"int"'}
NOT_FOUND = 404, {"error_code": 40403, "message": "Schema 7 not found"}


def test_a_function_queues_for_an_advisory_lock(subscriber, cluster):
    """The lock is never free within the short wait, as if three sessions took turns."""
    subscriber.define("PERFORM pg_advisory_xact_lock(1) WHERE current_setting('lock_timeout')::interval < '50 ms';")
    with cluster.connect() as other:
        other.execute("SELECT pg_advisory_xact_lock(1)")
        subscriber.produce("abc")
        subscriber.subscribe()
        subscriber.wait_got("abc")


@pytest.mark.release
def test_a_batch_does_not_read_the_versions_that_an_old_snapshot_keeps(service):
    service.subscribe("take")
    service.wait("lag = 0")
    ((version,),) = service.as_dba("UPDATE outbox._subscription SET stopped = true, version = DEFAULT RETURNING version")
    none = "'{-1}'"
    batch = f"SELECT outbox._end_batch('s', '{{0}}', ARRAY[next + 1], 1, 0, {none}, {none}, {none}) FROM outbox._begin_batch('{version}')"
    with service.connect() as old, service.cluster.connect(service.dbname, autocommit=True) as session:
        old.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        explain = f"EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {batch}"
        pages = [session.execute(explain).fetchone()[0][0]["Plan"]["Shared Hit Blocks"] for _ in range(1500)]
    assert sum(pages[-100:]) < 3 * sum(pages[10:110])


def use_registry(service, registry):
    service.as_dba(f"""ALTER SERVER kafka OPTIONS (ADD "schema.registry.url" '{registry.url}')""")
    service.sql("CREATE FUNCTION decoded(payload bytea) RETURNS void LANGUAGE sql AS $$ SELECT take(outbox.decode($1)::text, '') $$")
    produce(service.kafka, service.topic, [framed(7, b"\2")])


@pytest.mark.parametrize("ordering", [pytest.param("partition", marks=pytest.mark.release), "key"])
def test_each_attempt_asks_the_registry_again_and_also_without_the_subject(service, closing, ordering):
    registry = closing(Endpoint(lambda request: FOUND if len(registry.requests) > 2 and "?" not in request.path else NOT_FOUND))
    use_registry(service, registry)
    subscribe = "subscribe('s', %s, 'decoded', attempts => 2, backoff => '1 ms')"
    service.call(f"{subscribe}, outbox.set_subscription('s', %s)", service.topic, ordering)
    service.wait("consumed + dead = 1")
    assert service.got() == ["1"]


def test_a_late_schema_is_fetched_for_programs_too(service, closing):
    registry = closing(Endpoint(lambda _: FOUND if len(registry.requests) > 2 else NOT_FOUND))
    use_registry(service, registry)
    service.subscribe()
    wait_until(lambda: service.as_dba("SELECT id FROM outbox._schema"))
    assert service.sql("SELECT outbox.decode(payload_bytes) FROM outbox.receive('s', 1, '1 min')") == [(1,)]


@pytest.mark.release
def test_the_errors_of_a_missing_schema_name_the_remedy_and_the_limit(service, closing):
    registry = closing(Endpoint(lambda _: NOT_FOUND))
    use_registry(service, registry)
    service.subscribe("decoded", "attempts => 1")
    service.wait("dead = 1")
    registry.answer = lambda _: FOUND
    resend = "resend_record(record_id) FROM outbox.dead_records"
    with pytest.raises(psycopg.errors.UndefinedObject, match="read_topic"):
        service.call(resend)
    service.as_dba("SELECT outbox.read_topic(%s, 0, partition => 0)", [service.topic])
    service.call(resend)
    assert service.got() == ["1"]
    with pytest.raises(psycopg.errors.InvalidBinaryRepresentation, match="__value_schema_id"):
        service.call("decode('no id')")
