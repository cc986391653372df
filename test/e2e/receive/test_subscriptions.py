"""Kafka to SQL: what the function gets, as whom it runs, and where a subscription starts."""

import datetime
import time

import confluent_kafka
import pytest
from confluent_kafka.admin import NewPartitions
from harness import wait_until


@pytest.mark.versions
@pytest.mark.basic
def test_the_function_gets_each_part_of_a_record_and_can_enqueue(subscriber, cluster, kafka):
    out = kafka.create_topic(f"{subscriber.topic}.out", partitions=1)
    subscriber.define(f"PERFORM outbox.enqueue('{out}', payload);")
    headers = [("a", "1"), ("none", None), ("a", "ü"), ("bytes", b"\xff\0"), ("empty", "")]
    now = int(time.time())
    subscriber.produce([b"\0\xff"], partition=1, key=b"\1", headers=headers, timestamp=now * 1000)
    subscriber.produce([None, b""], partition=1)
    subscriber.subscribe()
    subscriber.wait("consumed = 3 AND lag = 0 AND state = 'running'")
    first, tombstone, empty = cluster.sql("SELECT * FROM got ORDER BY n")
    as_json = {"a": ["1", "ü"], "none": None, "bytes": "\\xff00", "empty": ""}
    assert first[:7] == (subscriber.topic, 1, 0, b"\1", b"\0\xff", as_json, datetime.datetime.fromtimestamp(now, datetime.UTC))
    assert (tombstone[2:6], empty[4]) == ((1, None, None, {}), b"")
    assert subscriber.shown("position") == {"0": 0, "1": 3}
    assert cluster.value("SELECT outbox.drain()")
    assert [record.value for record in kafka.read_all(out)] == [b"\0\xff", None, b""]
    cluster.sql("SELECT outbox.unsubscribe('s')")
    wait_until(lambda: not cluster.backends("outbox consumer"), 10)


def test_what_the_function_enqueues_continues_the_trace_also_when_a_dead_record_is_resent(subscriber, cluster):
    parent = ("traceparent", "00-a-b-01")
    longest = ",".join(f"{n:0256}={n:0256}" for n in range(32))
    given = {
        "a": [parent, ("tracestate", "shop=1"), ("other", "1")],
        "b": [("tracestate", "z=1"), parent, ("tracestate", None), ("tracestate", ""), ("tracestate", "y=2,x=3")],
        "c": [("tracestate", "without=parent")],
        "d": [parent, ("tracestate", longest)],
        "e": [parent, ("tracestate", longest), ("tracestate", longest)],
        "f": [parent, ("tracestate", "dead=1")],
        "g": [parent],
    }
    enqueue = "PERFORM outbox.enqueue('out', payload);"
    subscriber.define(f"ASSERT payload < 'f'; {enqueue}")
    for payload, headers in given.items():
        subscriber.produce([payload], headers=headers)
    subscriber.subscribe("attempts => 1")
    subscriber.wait("consumed = 5 AND dead = 2")
    subscriber.define(enqueue)
    cluster.sql("""SET outbox.headers = '{"traceparent": "00-c-d-01", "tracestate": "operator=1"}';
                   SELECT outbox.resend_record(record_id) FROM outbox.dead_records""")
    assert dict(cluster.sql("SELECT payload, headers FROM outbox.messages")) == {
        "a": dict([parent], tracestate="shop=1"),
        "b": dict([parent], tracestate="z=1,y=2,x=3"),
        "c": None,
        "d": dict([parent], tracestate=longest),
        "e": dict([parent]),
        "f": dict([parent], tracestate="dead=1"),
        "g": dict([parent]),
    }


@pytest.mark.versions
def test_it_runs_as_the_role_that_subscribed_and_leaves_nothing_in_the_process(subscriber, cluster):
    cluster.psql("""
        CREATE ROLE shop LOGIN; SELECT outbox.grant_operator('shop'); CREATE SCHEMA books AUTHORIZATION shop;
        CREATE TABLE books.entry (); GRANT ALL ON got, got_n_seq, books.entry TO shop; ALTER ROLE shop SET search_path = books, public""")
    subscriber.define("""
        INSERT INTO entry DEFAULT VALUES; CREATE TEMP TABLE scratch (); EXECUTE 'PREPARE p AS SELECT'; PERFORM pg_advisory_lock(7);
        EXECUTE 'DECLARE c CURSOR WITH HOLD FOR SELECT'; ASSERT current_setting('work_mem') <> '99MB'; SET work_mem = '99MB';
        IF payload = 'x' THEN SET ROLE postgres; END IF;""")
    subscriber.produce("axb")
    subscriber.subscribe("batch_size => 1, attempts => 1", user="shop")
    subscriber.wait_got("ab")
    assert cluster.sql("SELECT DISTINCT role FROM got") == [("shop",)]
    assert cluster.sql("SELECT payload, error_code FROM outbox.dead_records") == [("x", "42501")]
    assert cluster.value("SELECT pg_try_advisory_lock(7)")
    cluster.sql("SELECT outbox.revoke_operator('shop')")
    subscriber.produce("c")
    subscriber.wait("reason ~ 'is not a subscriber' AND dead = 1")
    cluster.sql("SELECT outbox.grant_operator('shop')")
    subscriber.wait_got("abc")


@pytest.mark.basic
def test_a_repeated_id_is_left_out_also_after_a_seek_until_it_is_forgotten(subscriber, cluster):
    subscriber.produce("aa", headers={"id": "1"})
    subscriber.produce("bc", headers={"id": ""})
    subscriber.subscribe()
    subscriber.wait_got("abc")
    subscriber.wait("consumed = 3 AND deduplicated = 1")
    wait_until(lambda: cluster.value("SELECT value FROM outbox.metrics WHERE name = 'outbox_records_deduplicated_total'") == 1)
    subscriber.produce("a", partition=1, headers={"id": "1"})
    subscriber.wait("position -> '1' = '1'")
    cluster.sql("SELECT outbox.seek('s', 'earliest')")
    subscriber.wait("""position = '{"0": 4, "1": 1}'""")
    assert subscriber.got() == "abcabc"
    cluster.sql("UPDATE outbox._consumed_id SET consumed_at = consumed_at - interval '10 days'")
    cluster.restart()
    wait_until(lambda: not cluster.sql("TABLE outbox._consumed_id"), 10)
    subscriber.subscribe("deduplicate => false")
    subscriber.produce("dd", headers={"id": "2"})
    subscriber.wait_got("abcabcdd")


@pytest.mark.basic
def test_it_starts_and_seeks_where_it_is_told_and_reads_all_of_a_new_partition(subscriber, cluster, kafka):
    subscriber.produce("ab", timestamp=int(time.time() - 7200) * 1000)
    subscriber.produce("cd")
    subscriber.subscribe("start => 'latest'")
    subscriber.wait("state = 'running'")
    subscriber.produce("e")
    subscriber.wait_got("e")
    cluster.sql("SELECT outbox.seek('s', now() - interval '1 hour')")
    subscriber.wait_got("ecde")
    cluster.sql("SELECT outbox.pause_subscription('s'), outbox.seek('s', 'latest')")
    subscriber.wait("lag = 0")
    cluster.sql("SELECT outbox.seek('s', 3, partition => 0)")
    subscriber.wait("state = 'paused' AND lag = 2")
    cluster.sql("SELECT outbox.resume_subscription('s')")
    subscriber.wait_got("ecdede")
    cluster.stop()
    kafka.admin.create_partitions([NewPartitions(subscriber.topic, 3)])[subscriber.topic].result()
    wait_until(lambda: kafka._has_leaders(subscriber.topic, 3), 10)
    subscriber.produce("f", partition=2)
    cluster.start()
    subscriber.wait_got("ecdedef")


def test_aborted_records_and_the_markers_of_transactions_are_passed(subscriber, kafka):
    producer = confluent_kafka.Producer({"bootstrap.servers": kafka.bootstrap, "transactional.id": subscriber.topic})
    producer.init_transactions()
    for payload in "axb":
        producer.begin_transaction()
        producer.produce(subscriber.topic, payload, partition=0)
        producer.flush()
        (producer.abort_transaction if payload == "x" else producer.commit_transaction)()
    subscriber.subscribe()
    subscriber.wait("position -> '0' = '6' AND lag = 0")
    assert subscriber.got() == "ab"
