"""A batch records its plain acknowledgements as a set, and that changes no result."""

import uuid

import confluent_kafka
import pytest
from harness import seeded, size, wait_until
from harness.inbox import Service, on_both_kinds
from harness.sender import Sender

MESSAGES = size(120, 1500)
RESULT = """
SELECT 'ack', message.key, concat_ws(' ', consumer, result, came_after) FROM outbox._ack JOIN outbox.messages AS message USING (message_id)
UNION ALL
SELECT 'missing', key, concat_ws(' ', state, error_code) FROM outbox.missing_acks
UNION ALL
SELECT 'dead', "offset"::text, error_code FROM outbox.dead_records
UNION ALL
SELECT 'held', "offset"::text, state FROM outbox.inbox WHERE subscription = 'outbox.acks'
ORDER BY 1, 2, 3
"""
CALLS = "SELECT coalesce(sum(calls), 0) FROM pg_stat_user_functions WHERE funcname = '_ack_record'"


def produce(sender, records):
    producer = confluent_kafka.Producer({"bootstrap.servers": sender.service.kafka.bootstrap, "enable.idempotence": True})
    for key, payload, headers in records:
        producer.produce(sender.acks, payload, key, headers=headers)
    assert producer.flush(120) == 0


def mixed_answers(ids, with_bad_json):
    dice, pay = seeded("answers"), {"consumer": "pay"}
    kinds = [
        lambda id, n: (id, f'{{"n": {n}}}', pay),
        lambda id, n: (id, None, pay),
        lambda id, n: (id, "", {"consumer": "other"}),
        lambda id, n: (f"failed:{id}", "ignored", pay | {"error_code": f"E{n}"}),
        lambda id, n: (str(uuid.UUID(int=n)), "not JSON", pay),
        lambda id, n: (dice.choice([None, "no id"]), "1", pay),
        lambda id, n: (id, "1", {}),
        lambda id, n: (id, "1e5000", pay),
        lambda id, n: (id, b"\xff" if with_bad_json else "2", pay),
    ]
    return [dice.choices(kinds, [20, 3, 3, 5, 2, 1, 1, 1, 1])[0](dice.choice(ids), n) for n in range(2 * len(ids))]


def apply(sender, records):
    """All of them wait in Kafka before the first batch."""
    sender.operate("pause_subscription('outbox.acks')")
    produce(sender, records)
    sender.operate("resume_subscription('outbox.acks')")
    is_read = f"SELECT sum(next) = {len(records)} FROM outbox._position WHERE subscription = 'outbox.acks'"
    wait_until(lambda: sender.service.as_dba(is_read)[0][0] and not sender.service.as_dba("TABLE outbox._outcome"), 120)


@pytest.mark.parametrize(
    ("ordering", "with_bad_json"),
    [("partition", False), *(pytest.param(*rare, marks=pytest.mark.release) for rare in [("partition", True), ("key", False)])],
)
def test_a_batch_of_mixed_answers_gives_the_same_result_as_one_at_a_time(cluster, kafka, unique, ordering, with_bad_json):
    results = []
    for most in 1, 1000:
        sender = Sender(Service(cluster, kafka, f"{unique}_{most}", cluster.createdb_with_extension(f"of_{most}")))
        sender.operate("subscribe('outbox.acks', %s, 'outbox._ack_record', batch_size => %s, deduplicate => false)", sender.acks, most)
        sender.operate("set_subscription('outbox.acks', %s)", ordering)
        ids = [str(id) for id in sender.send(map(str, range(MESSAGES))).values()]
        sender.operate("drain('2 min')")
        for failed, waived in zip(ids[:5], ids[5:10], strict=True):
            sender.operate("nack(%s, 'pay'), outbox.waive_ack(%s, 'pay', 'by hand')", failed, waived)
        apply(sender, mixed_answers(ids, with_bad_json))
        results.append((sender.service.as_dba(RESULT), sender.outcomes()))
    assert results[0] == results[1]
    assert {kind for kind, _, _ in results[0][0]} >= {"ack", "missing", "dead"} and "acked_late" in str(results[0][1])


@pytest.mark.release
def test_plain_acknowledgements_call_no_function_and_those_before_a_locked_one_do_not_wait(cluster, kafka, unique):
    cluster.configure(track_functions="pl")
    cluster.reload()
    sender = Sender(Service(cluster, kafka, unique))
    ids = [*sender.send(map(str, range(200))).values()]
    sender.operate("pause_subscription('outbox.acks')")
    produce(sender, [(str(id), "1", {"consumer": "pay"}) for id in ids])
    with sender.service.connect() as by_hand:
        by_hand.execute("SELECT outbox.ack(%s, 'pay', '2')", [ids[150]])
        sender.operate("resume_subscription('outbox.acks')")
        wait_until(lambda: len(sender.outcomes()) == 150, 60)
    sender.wait_outcomes(**{str(n): "acked 2" if n == 150 else "acked 1" for n in range(200)})
    cluster.restart()  # The consumer process reports its calls when it ends.
    assert cluster.value(CALLS) < 100


def test_acked_late_follows_late_although_its_transaction_is_older_than_the_first_subscription(service):
    sender = Sender(service, subscribes=False)
    ids = sender.send("a")
    with service.connect() as consumer:
        consumer.execute("SELECT outbox.ack(%s, 'pay', '1')", [ids["a"]])
        service.call("subscribe_outcomes('s', %s)", sender.topic)
        sender.set_timeout("1 ms")
        sender.wait_outcomes(a="late")
    sender.wait_outcomes(a="late, acked_late 1")
    assert service.as_dba("TABLE outbox._missing_ack") == []


@on_both_kinds(pytest.mark.release)
def test_answers_to_unknown_messages_are_counted_for_their_database_without_an_alert(service):
    sender = Sender(service)
    apply(sender, [(str(id), "1", {"consumer": "pay"}) for id in (*sender.send("a").values(), uuid.uuid4(), uuid.uuid4())])
    labels = f'{{"source": "{service.dbname}"}}' if service.is_at_source else "{}"
    ignored = "SELECT value FROM outbox.metrics WHERE name = 'outbox_acks_ignored_total' AND labels = %s"
    wait_until(lambda: service.at_reader(ignored, [labels]) == [(2,)], 60)
    service.wait_alerts()
