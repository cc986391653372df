"""A seek beside a full inbox, the manual's two ways to rebuild a read model, and topics that change under a subscription."""

import collections
import re
import time

import confluent_kafka
import pytest
from harness import size, snippets, wait_until
from harness.inbox import on_both_kinds


def keys_out_of_order(service):
    by_key = collections.defaultdict(list)
    for key, payload in service.sql("SELECT key, payload FROM got ORDER BY n"):
        by_key[key].append(int(payload))
    return [key for key, numbers in by_key.items() if numbers != sorted(numbers)]


def recipe(service, heading):
    blocks = snippets.blocks(f"rebuild.md#{heading}")
    names = {"'totals'": "'s'", "'orders'": f"'{service.topic}'", "order_totals": "got", "billing": service.role}
    return [re.sub("|".join(names), lambda found: names[found[0]], text) for text in blocks]


@on_both_kinds(pytest.mark.release)
def test_a_read_model_that_is_rebuilt_in_place_beside_a_full_inbox_gets_each_record_once_and_in_order(service):
    count = size(1200, 20_000)
    service.subscribe(options="inbox_limit => 500")
    service.produce((str(n % 20), str(n)) for n in range(count))
    service.finish(count // 2)
    service.wait("code = 'inbox_full'")
    service.sql(*recipe(service, "rebuild-a-read-model"))
    service.finish(count)
    service.wait("lag = 0 AND waiting = 0")
    assert (sorted(map(int, service.got())), keys_out_of_order(service)) == ([*range(count)], [])


@on_both_kinds(pytest.mark.release)
def test_a_read_model_that_is_rebuilt_beside_the_old_one_takes_its_place(service):
    service.subscribe(options="""headers => '{"type": "paid"}'""")
    service.produce([("1", "-1")], {"type": "viewed"})
    service.produce(((str(n % 20), str(n)) for n in range(200)), {"type": "paid"})
    service.finish(150)
    begin, caught_up, swap = recipe(service, "beside-the-old-one")
    service.sql(begin)
    work = """WITH batch AS (SELECT key, payload, outbox.complete(lease) FROM outbox.receive_batch('totals_v2', 500, '1 s'))
              INSERT INTO got_v2 (key, payload) SELECT key, payload FROM batch"""
    wait_until(lambda: service.sql(work) or service.sql(caught_up) == [(True,)])
    service.sql(swap)
    wait_until(lambda: service.sql(work) or service.sql("SELECT lag + waiting FROM outbox.subscriptions") == [(0,)])
    assert sorted(int(payload) for (payload,) in service.sql("SELECT payload FROM got_v2")) == [*range(200)]
    assert service.sql("SELECT name FROM outbox.subscriptions") == [("totals_v2",)]


def test_a_read_model_has_not_caught_up_while_a_record_has_failed(service):
    service.subscribe(options="backoff => '1 hour', backoff_cap => '1 hour'")
    service.send("a1")
    caught_up = recipe(service, "beside-the-old-one")[1].replace("'totals_v2'", "'s'")
    lease = service.receive()["a1"]
    wait_until(lambda: service.sql(caught_up) == [(True,)])
    service.call("fail(%s, 'malformed')", lease)
    assert service.sql(caught_up) == [(False,)]


@pytest.mark.release
def test_records_that_kafka_has_deleted_go_before_those_that_a_seek_reads_again(service):
    service.subscribe()
    service.send("a1 b1 a2 b2")
    leases = service.receive()
    service.call("snooze(%s, '0'), outbox.fail(%s, 'no', false)", leases["a1"], leases["b1"])
    service.as_dba("SELECT outbox.seek('s', 2, 0), outbox._rewind_inbox('s', 0, 0)")  # as 'earliest' does if the topic begins at 2
    assert service.finish(2) == ["a1", "a2"]
    wait_until(lambda: service.states() == {"b1": "dead", "b2": "held"}, 30, service.states)


@pytest.mark.release
@on_both_kinds()
def test_a_dead_record_of_an_earlier_log_does_not_let_the_waiting_ones_act_twice(service):
    service.subscribe(options="inbox_limit => 4, batch_size => 1")
    service.send("b1 a1 a2 a3")
    service.call("fail(%s, 'no', false)", service.receive(1)["b1"])
    service.as_dba("""UPDATE outbox._inbox SET fingerprint = 0, key = 'c', payload = 'c1' WHERE payload = 'b1';
                      UPDATE outbox._position SET read_in_this_log = next;
                      SELECT outbox.seek('s', 'earliest')""")
    assert sorted(service.finish(4)) == ["a1", "a2", "a3", "b1"]
    service.wait("lag = 0 AND waiting = 0 AND dead = 1")


@pytest.mark.release
@pytest.mark.parametrize("sees_the_change", [True, False])
def test_keys_keep_their_order_if_partitions_are_added_beside_a_backlog(service, sees_the_change):
    count, now = size(4000, 100_000), int(time.time() * 1000)
    service.kafka.add_partitions(service.topic, 2)
    if sees_the_change:
        service.subscribe(options="inbox_limit => 2000")
        service.wait("position ? '1'")
        service.call("pause_subscription('s')")

    def produce(first, partitions):
        producer = confluent_kafka.Producer({"bootstrap.servers": service.kafka.bootstrap, "enable.idempotence": True})
        for n in range(first, first + count):
            producer.produce(service.topic, str(n), str(n % 50), partition=n % 50 % partitions, timestamp=now + n // 50)
        assert producer.flush(120) == 0

    produce(0, 2)
    service.kafka.add_partitions(service.topic, 3)
    produce(count, 3)
    if not sees_the_change:
        service.subscribe(options="inbox_limit => 2000")
    service.wait("position ? '2'")
    service.call("resume_subscription('s')")
    service.finish(2 * count)
    assert keys_out_of_order(service) == []
