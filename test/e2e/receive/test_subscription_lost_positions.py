"""A position is good only on the log that it came from, and the lag beside it is true."""

import re
import time

import confluent_kafka
import pytest
from harness import EmbeddedKafka, wait_until
from harness.subscriber import Subscriber, produce

EARLIER = int(time.time() - 3600) * 1000


def write(kafka, topic, payloads, partition=0):
    """A record's time follows from its letter, so that it is the same in each log."""
    for payload in payloads:
        produce(kafka, topic, payload, partition=partition, timestamp=EARLIER + ord(payload))


def follow_the_hint(subscriber):
    subscriber.wait("state = 'stopped' AND code = 'topic_recreated' AND lag IS NULL")
    with subscriber.cluster.connect() as session:
        said = []
        session.add_notice_handler(lambda notice: said.append(notice.message_primary))
        session.execute("SELECT " + re.search(r"outbox\.\w+\(.*?\)", subscriber.shown("reason"))[0])
        assert said == ['some records of subscription "s" may act again']


def replace_topic(subscriber, *partitions):
    subscriber.cluster.stop()
    subscriber.kafka.delete_topic(subscriber.topic)
    subscriber.kafka.create_topic(subscriber.topic, partitions=len(partitions))
    for partition, payloads in enumerate(partitions):
        write(subscriber.kafka, subscriber.topic, payloads, partition)
    subscriber.cluster.start()


def test_a_partition_that_has_lost_its_end_stops_it_and_records_without_an_id_rather_repeat(subscriber, kafka):
    write(kafka, subscriber.topic, "12", partition=1)
    subscriber.subscribe()
    subscriber.wait_got("12")
    write(kafka, subscriber.topic, "abc")
    subscriber.wait_got("12abc")
    replace_topic(subscriber, "adef", "12")
    follow_the_hint(subscriber)
    subscriber.wait("lag = 0")
    assert "".join(sorted(subscriber.got())) == "122abcdef"


@pytest.mark.release
@pytest.mark.parametrize("copy", [["1a3bc"], ["1", "a3b", "c"]])
def test_with_another_number_of_partitions_all_go_on_from_the_oldest_time(subscriber, kafka, copy):
    write(kafka, subscriber.topic, "ab")
    write(kafka, subscriber.topic, "1", partition=1)
    subscriber.subscribe()
    subscriber.wait("consumed = 3")
    replace_topic(subscriber, "2" + copy[0], *copy[1:])
    follow_the_hint(subscriber)
    subscriber.wait("lag = 0")
    assert set(subscriber.got()) == set("123abc")


@pytest.mark.release
def test_a_mirror_with_other_offsets_stops_it(cluster, kafka, unique, closing):
    first = closing(EmbeddedKafka())
    first.create_topic(unique, 1)
    write(first, unique, "01ab")  # the mirror has begun after the first two
    write(kafka, kafka.create_topic(unique, partitions=1), "abcde")
    subscriber = Subscriber(cluster, first, unique)
    subscriber.subscribe()
    subscriber.wait_got("01ab")
    cluster.sql(f"""ALTER SERVER kafka OPTIONS (SET "bootstrap.servers" '{kafka.bootstrap}')""")
    follow_the_hint(subscriber)
    subscriber.wait_got("01abbcde")


@pytest.mark.release
def test_a_log_that_is_replaced_during_an_outage_stops_it_without_a_restart(cluster, own_kafka):
    subscriber = Subscriber(cluster, own_kafka, own_kafka.create_topic("t", partitions=1))
    write(own_kafka, "t", "ab")
    subscriber.subscribe()
    subscriber.wait_got("ab")
    cluster.sql("UPDATE outbox._position SET last_fingerprint = 1")  # as if another record had been consumed
    own_kafka.kill()
    subscriber.wait("code = 'brokers_down' AND lag IS NULL")
    own_kafka.start()
    subscriber.wait("code = 'topic_recreated'")


@pytest.mark.release
def test_it_goes_on_where_the_last_record_is_unknown_or_gone_and_looks_up_no_time(subscriber, cluster, kafka):
    producer = confluent_kafka.Producer({"bootstrap.servers": kafka.bootstrap, "transactional.id": subscriber.topic})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce(subscriber.topic, "a", partition=0)
    producer.commit_transaction()
    subscriber.produce("b", partition=1)
    subscriber.subscribe()
    subscriber.wait("""position = '{"0": 2, "1": 1}'""")
    assert cluster.sql("SELECT DISTINCT time_ms FROM outbox._question") == [(None,)]
    # At the marker there is no record, as after compaction; 0.2 has stored no last record.
    cluster.sql("UPDATE outbox._position SET last_offset = CASE partition WHEN 0 THEN 1 END, last_fingerprint = 1")
    cluster.restart()
    for partition in (0, 1):
        subscriber.produce("c", partition)
    subscriber.wait("consumed = 4 AND state = 'running'")


@pytest.mark.release
def test_records_behind_an_open_transaction_are_lag_and_an_alert(subscriber, cluster, kafka):
    cluster.sql("SELECT outbox.set_alert('subscription_stalled', after => '0')")
    options = {"bootstrap.servers": kafka.bootstrap, "transactional.id": subscriber.topic, "transaction.timeout.ms": 600_000}
    producer = confluent_kafka.Producer(options)
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce(subscriber.topic, "a", partition=0)
    producer.flush()
    subscriber.produce("bc")
    subscriber.subscribe()
    subscriber.wait("lag = 3 AND consumed = 0")
    subscriber.wait_alerts("subscription_stalled")
    producer.commit_transaction()
    subscriber.wait_got("abc")
    subscriber.wait_alerts()
    cluster.sql("SELECT outbox.pause_subscription('s')")
    subscriber.produce("d")
    subscriber.wait_alerts("subscription_stalled")


@pytest.mark.release
@pytest.mark.parametrize("lasts", [False, True])
def test_a_replicated_partition_that_seems_too_short_stops_it_only_if_that_lasts(cluster, make_embedded, lasts):
    """A position beyond the end stands for the old answer of a former leader. The trigger ends that once it was noticed."""
    kafka = make_embedded(brokers=3)
    write(kafka, "replicated", "a")  # A topic that it creates by itself has three replicas.
    subscriber = Subscriber(cluster, kafka, "replicated")
    subscriber.subscribe()
    subscriber.wait_got("a")
    cluster.sql(f"""
        SET outbox.allow_data_loss = on;
        CREATE FUNCTION recover() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN UPDATE outbox._position SET next = 1 WHERE next = 100; RETURN NULL; END';
        CREATE TRIGGER recover AFTER UPDATE ON outbox._subscription FOR EACH ROW
        WHEN (NEW.reason ~ 'ends at offset 1' AND NOT {lasts}) EXECUTE FUNCTION recover();
        UPDATE outbox._position SET next = 100 WHERE partition = 0; UPDATE outbox._subscription SET version = DEFAULT""")
    if lasts:
        subscriber.wait("state = 'stopped' AND code = 'topic_recreated'")
        return
    wait_until(lambda: cluster.value("SELECT max(next) = 1 FROM outbox._position"))
    assert subscriber.shown("state") != "stopped"
    write(kafka, "replicated", "b")
    subscriber.wait_got("ab")
    subscriber.wait("state = 'running'")


@pytest.mark.release
def test_a_topic_that_is_replaced_before_the_first_record_stops_it(subscriber, cluster, kafka):
    write(kafka, subscriber.topic, "ab")
    subscriber.subscribe("start => 'latest'")
    wait_until(lambda: cluster.value("SELECT last_offset FROM outbox._position WHERE partition = 0") == 1)
    replace_topic(subscriber, "cde", "")
    subscriber.wait("state = 'stopped' AND code = 'topic_recreated'")
    cluster.sql("SELECT outbox.seek('s', 'earliest')")
    subscriber.wait_got("cde")
