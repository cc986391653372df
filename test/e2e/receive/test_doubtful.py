"""A record that may or may not be a repeat is dead from the start. It is neither dropped nor handed out unasked."""

import time

import pytest
from harness import wait_until
from harness.inbox import on_both_kinds

DEAD = "SELECT payload, error_code, attempts FROM outbox.dead_records ORDER BY 1"
REPLAYED = {"outbox-replayed": "2027-01-01T00:00:00.000000Z"}


def days_ago(days):
    return int(time.time() - days * 86400) * 1000


def wait_read(service):
    service.wait(f"(position ->> '0')::bigint = {service.produced}")


@on_both_kinds(extension=pytest.mark.basic)
def test_records_that_share_an_id_and_differ_are_dead_hold_up_no_key_and_are_resent_in_order(service):
    service.as_dba("SELECT outbox.grant_producer(%s)", [service.role])
    service.subscribe(options=f"ack_topic => '{service.kafka.create_topic(f'{service.topic}_answers', 1)}'")
    service.produce([("a", "line1"), ("a", "line2"), ("a", "line1")], {"id": "order"})
    wait_read(service)
    service.produce([("a", "line3"), ("b", "line1"), ("a", "line1")], {"id": "order"})
    service.produce([("a", "later")])
    wait_read(service)
    assert service.sql(DEAD) == [("line1", "OX008", 0), ("line2", "OX008", 0), ("line3", "OX008", 0)]
    assert service.shown("ARRAY[consumed, deduplicated, waiting, held, dead]") == [0, 2, 2, 0, 3]
    assert "deduplicate => false" in service.shown("last_error")
    service.wait_alerts("dead_records")
    assert service.finish(1) == ["line1"]

    assert service.call("discard_records('s', 'no', key => 'b', forget_ids => true)") == 1
    assert service.call("resend_records('s')") == 2
    assert [*(leases := service.receive())] == ["later"], "a key runs one record at a time"
    service.call("complete(%s)", leases["later"])
    assert service.finish(2) == ["line2", "line3"]
    service.produce([("a", "line1")], {"id": "order"})
    service.wait("deduplicated = 3 AND consumed = 4 AND waiting + dead = 0")
    answers = service.kafka.consume(f"{service.topic}_answers", until=lambda records: len(records) >= 4)
    assert [answer.key for answer in answers] == [b"order", b"later", b"order", b"order"]


@on_both_kinds(pytest.mark.release)
def test_they_fill_the_inbox_and_a_seek_without_deduplication_replaces_them(service):
    service.subscribe(options="inbox_limit => 5")
    service.produce([("a", str(n)) for n in range(9)], {"id": "order"})
    assert service.finish(1) == ["0"]
    service.wait("dead = 5 AND lag = 3 AND code = 'inbox_full'")
    service.call("set_subscription('s', deduplicate => false), outbox.seek('s', 1, 0)")
    assert service.finish(8) == [str(n) for n in range(1, 9)]
    service.wait("consumed = 9 AND waiting + dead = 0")


@pytest.mark.parametrize("ordering", ["key", pytest.param("partition", marks=pytest.mark.release)])
def test_a_function_is_called_for_one_only_when_it_is_resent(service, ordering):
    service.subscribe("take", f"ordering => '{ordering}'")
    service.produce([("a", "line1"), ("a", "line2")], {"id": "order"})
    service.produce([("a", "later")])
    wait_read(service)
    assert (service.got(), service.sql(DEAD)) == (["line1", "later"], [("line2", "OX008", 0)])
    service.call("resend_record(record_id) FROM outbox.dead_records")
    assert (service.got(), service.shown("waiting + dead")) == (["line1", "later", "line2"], 0)


@on_both_kinds(pytest.mark.release)
def test_an_id_from_before_the_update_skips_any_record(service):
    service.subscribe()
    service.send("a1")
    service.as_dba("UPDATE outbox._consumed_id SET content = NULL")
    service.produce([("a", "other")], {"id": "a1"})
    service.wait("deduplicated = 1 AND dead = 0")


@on_both_kinds(pytest.mark.release)
def test_a_replay_is_skipped_for_as_long_as_the_log_keeps_it_and_is_dead_once_its_id_may_be_forgotten(service):
    service.subscribe()
    service.produce([("a", "first")], REPLAYED, timestamp=days_ago(30))
    service.produce([("a", "old"), ("a", "recent")])
    assert service.finish(3) == ["first", "old", "recent"], "a new subscription has forgotten nothing"
    service.as_dba("""
        UPDATE outbox._subscription SET began_at = now() - interval '1 year';
        UPDATE outbox._consumed_id SET consumed_at = now() - CASE id WHEN 'old' THEN interval '10 days' ELSE '8 days' END;
        SELECT outbox._forget_consumed()""")
    service.produce([("a", "old")], REPLAYED, timestamp=days_ago(10))
    service.produce([("a", "recent"), ("a", "missed")], REPLAYED, timestamp=days_ago(8))
    service.produce([("a", "late")], timestamp=days_ago(10))
    wait_read(service)
    assert (service.sql(DEAD), service.finish(2)) == ([("old", "OX009", 0)], ["missed", "late"])
    wait_until(lambda: service.states() == {"old": "dead"})


@pytest.mark.release
@on_both_kinds()
def test_a_rebuild_keeps_one_dead_record_for_each_and_takes_an_old_replay_that_is_the_only_copy(service):
    service.subscribe()
    service.produce([("a", "line1"), ("a", "line2")], {"id": "order"})
    service.produce([("a", "replayed")], REPLAYED, timestamp=days_ago(10))
    assert service.finish(2) == ["line1", "replayed"]
    service.as_dba("UPDATE outbox._subscription SET began_at = now() - interval '1 year'")
    service.as_dba("DELETE FROM outbox._consumed_id; SELECT outbox.seek('s', 'earliest')")
    service.wait("(position ->> '0')::bigint = 3")
    assert (service.sql(DEAD), service.finish(2)) == ([("line2", "OX008", 0)], ["line1", "replayed"])


def test_a_resent_one_does_not_pass_a_failed_record_of_its_key(service):
    service.sql("INSERT INTO bad VALUES ('line1')")
    service.subscribe("take")
    service.produce([("a", "line1"), ("a", "line2")], {"id": "order"})
    wait_read(service)
    service.call("resend_record(record_id) FROM outbox.dead_records")
    assert (service.got(), service.states()) == ([], {"line1": "failed", "line2": "held"})
