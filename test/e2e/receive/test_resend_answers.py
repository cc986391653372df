"""outbox.resend_answers(): a consumer sends its answers again after Kafka has lost them."""

import json

import psycopg
import pytest
from harness import segments, wait_until
from harness.inbox import Service, ServiceAtSource, on_both_kinds
from harness.source import Source, released_script, source_script


def answer_on_a_topic(service):
    service.subscribe(options="attempts => 1, timeout => '1 day'")
    service.answers = service.kafka.create_topic(f"{service.topic}.acks", 1)
    service.as_dba("SELECT outbox.grant_producer(%s)", [service.role])
    service.call("set_subscription('s', ack_topic => %s)", service.answers)


def finish(service, results):
    service.send(" ".join(results))
    for payload, lease in service.receive().items():
        service.call("complete(%s, %s)", lease, results[payload])


def resend(service, since, subscription="s"):
    """(the number, the warnings)"""
    warnings = []
    with service.connect(autocommit=True) as db:
        db.add_notice_handler(lambda notice: warnings.append(f"{notice.message_primary}: {notice.message_detail}"))
        return db.execute("SELECT outbox.resend_answers(%s, %s)", [subscription, since]).fetchone()[0], warnings


def answers(service, count):
    records = service.kafka.consume(service.answers, until=lambda records: len(records) >= count)
    return [(one.key.decode(), one.value.decode(), one.header("consumer"), dict(one.headers).get("error_code")) for one in records]


def now(service):
    return service.sql("SELECT clock_timestamp()")[0][0]


@on_both_kinds(extension=pytest.mark.basic)
def test_the_last_answer_of_each_record_is_sent_again_with_its_result(service):
    answer_on_a_topic(service)
    finish(service, {"old": "1"})
    since = now(service)
    service.send("a1 b1 c1 d1")
    leases = service.receive()
    service.call("complete(%s, '{\"paid\": true}'), outbox.complete(%s)", leases["a1"], leases["b1"])
    for payload in "c1", "d1":
        service.call("fail(%s, 'no', error_code => 'declined')", leases[payload])
    service.call("resend_records('s', key => 'd')")
    service.call("complete(%s, '4')", service.receive()["d1"])

    last = [("a1", '{"paid": true}', b"s", None), ("b1", "", b"s", None), ("failed:c1", "", b"s", b"declined"), ("d1", "4", b"s", None)]
    assert resend(service, since) == (4, [])
    assert answers(service, 10)[6:] == last
    assert resend(service, None) == (5, [])
    assert sorted(answers(service, 15)[10:]) == sorted([("old", "1", b"s", None), *last])
    assert service.shown("consumed") == 4 and service.receive() == {}


@on_both_kinds()
def test_only_its_role_or_an_operator_resends_and_only_the_answers_of_that_subscription(service):
    answer_on_a_topic(service)
    service.call("subscribe_inbox('twin', %s), outbox.subscribe_inbox('silent', %s)", service.topic, service.topic)
    service.call("set_subscription('twin', ack_topic => %s)", service.answers)
    service.call("set_consumer('s', 'billing'), outbox.set_consumer('twin', 'billing')")
    service.call("pause_subscription('twin')")
    finish(service, {"a1": "1"})
    assert (resend(service, None)[0], resend(service, None, "twin")[0]) == (1, 0)
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match='"silent" gives no answers'):
        resend(service, None, "silent")
    with pytest.raises(psycopg.errors.UndefinedObject):
        resend(service, None, "other")

    stranger, call = f"{service.role}_b", "SELECT outbox.resend_answers('s', NULL)"
    service.as_dba(f"CREATE ROLE {stranger} LOGIN; SELECT outbox.grant_subscriber('{stranger}'), outbox.grant_producer('{stranger}')")
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        service.cluster.sql(call, dbname=service.dbname, user=stranger)
    service.as_dba("SELECT outbox.grant_operator(%s)", [stranger])
    assert service.cluster.value(call, dbname=service.dbname, user=stranger) == 1


@pytest.mark.release
@pytest.mark.parametrize("service", ["source"], indirect=True)
def test_a_source_says_what_it_has_not_kept_and_forgets_the_rest_in_time(service):
    answer_on_a_topic(service)
    finish(service, {"a1": json.dumps("x" * 65_534), "b1": json.dumps("x" * 65_535), "c1": "3"})
    sent, (too_large,) = resend(service, "2000-01-01")
    assert sent == 2 and "1 answer could not be sent again: A result of more than 64 kB" in too_large

    service.source.sql("DELETE FROM outbox._given_answer WHERE key_hash = sha256('a')")  # As its expiry would.
    service.as_dba("UPDATE outbox._given_answer SET given_at = given_at - interval '10 days' WHERE key = 'b1'")
    wait_until(lambda: service.as_dba("SELECT key FROM outbox._given_answer") == [("c1",)], 60)
    service.source.sql("UPDATE outbox.settings SET inbox_retention = '30 days'")  # That brings nothing back.
    sent, (too_old,) = resend(service, None)
    assert sent == 1 and "inbox_retention" in too_old
    service.call("unsubscribe('s')")
    service.subscribe()
    service.wait("waiting = 3")
    service.call("complete(%s, '4')", service.receive()["a1"])
    assert service.as_dba("TABLE outbox._given_answer") == []


@pytest.mark.release
def test_a_source_says_that_it_has_no_answers_from_before_its_update(cluster_of_sources, shared_cluster, database, kafka, unique):
    source = Source(cluster_of_sources, unique, script=released_script("0.9"))
    source.sql("SELECT outbox.subscribe_inbox('earlier', 't'), outbox.set_subscription('earlier', ack_topic => 'acks')")
    since = source.value("SELECT clock_timestamp()")
    source.sql(source_script())
    source.sql("SELECT outbox.unsubscribe('earlier')")
    service = ServiceAtSource(source, shared_cluster, kafka, unique, database)
    answer_on_a_topic(service)
    updated = now(service)
    finish(service, {"b1": "2"})
    sent, (warning,) = resend(service, since)
    assert sent == 1 and "only since the script has version 1.0" in warning
    assert resend(service, updated) == (1, [])


@pytest.mark.release
def test_resend_answers_and_replay_say_what_has_left_the_log(cluster, kafka, unique):
    service = Service(cluster, kafka, unique)
    answer_on_a_topic(service)
    since = now(service)
    finish(service, {"a1": "1"})
    assert resend(service, "2000-01-01") == (1, [])
    segments.configure(cluster, retention=0)
    segments.roll(cluster)
    segments.wait_dropped(cluster, 1)
    segments.configure(cluster, retention="1d")
    later = now(service)
    service.as_dba("SELECT outbox.set_topic(%s, keep_payload => false)", [service.answers])
    finish(service, {"b1": "2", "c1": None})

    warnings = []
    with cluster.connect(autocommit=True) as db:
        db.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
        for start in None, later, since:
            db.execute("SELECT outbox.replay(%s, %s, NULL)", [service.topic, start])
    assert len(warnings) == 1 and "may be missing" in warnings[0]

    segments.roll(cluster)
    wait_until(lambda: cluster.value("SELECT every(payload_removed) FROM outbox.messages"), 60)
    sent, (too_old, removed) = resend(service, since)
    assert sent == 1 and "outbox.retention" in too_old and "1 answer could not be sent again" in removed and "keep_payload" in removed


@on_both_kinds(pytest.mark.release)
def test_an_answer_that_was_withdrawn_is_not_sent_again(service):
    answer_on_a_topic(service)
    service.at_reader("SELECT outbox.pause_topic(%s)", [service.answers])
    finish(service, {"a1": "1", "b1": "2"})
    wait_until(lambda: service.at_reader("SELECT count(*) FROM outbox.parked_messages") == [(2,)])
    service.at_reader("SELECT outbox.withdraw_all(%s, 'wrong', key => 'a1')", [service.answers])
    if service.is_at_source:
        service.source.wait_backlog("dead = 1")
    sent, (warning,) = resend(service, None)
    assert sent == 1 and "1 answer could not be sent again" in warning
    assert ("an answer that was withdrawn" if service.is_at_source else "They are dead letters") in warning

    service.at_reader("SELECT outbox.discard_all(%(topic)s, 'wrong'), outbox.resume_topic(%(topic)s)", {"topic": service.answers})
    if service.is_at_source:
        service.source.wait_empty()
    assert resend(service, None)[0] == 1
    assert [key for key, *_ in answers(service, 3)] == ["b1"] * 3


@pytest.mark.release
@on_both_kinds()
def test_withdrawing_its_copy_leaves_a_published_answer_to_be_sent_again(service):
    answer_on_a_topic(service)
    finish(service, {"a1": "1"})
    answers(service, 1)
    service.at_reader("SELECT outbox.pause_topic(%s)", [service.answers])
    resend(service, None)
    wait_until(lambda: service.at_reader("SELECT count(*) FROM outbox.parked_messages") == [(1,)])
    service.at_reader("SELECT outbox.withdraw_all(%s, 'too early')", [service.answers])
    if service.is_at_source:
        service.source.wait_backlog("dead = 1")
    assert resend(service, None) == (1, [])


@pytest.mark.release
def test_an_answer_that_was_withdrawn_before_the_update_of_the_script_is_not_sent_again(cluster_of_sources, unique):
    source = Source(cluster_of_sources, unique, script=released_script("1.0"))
    source.sql("""SELECT outbox.allow_data_loss(true), outbox.subscribe_inbox('s', 't'), outbox.set_subscription('s', ack_topic => 'acks');
                  SELECT outbox.add_record_for_tests('s', 'x', id, jsonb_build_object('id', id)) FROM unnest('{a1, b1}'::text[]) AS id""")
    source.sql("SELECT outbox.complete(lease) FROM outbox.receive('s', 2)")
    source.sql("UPDATE outbox._outgoing SET dead_reason = 'withdrawn by ops: wrong' WHERE key = 'a1'")  # as a relay does
    source.sql(source_script())
    assert source.value("SELECT outbox.resend_answers('s', NULL)") == 1
