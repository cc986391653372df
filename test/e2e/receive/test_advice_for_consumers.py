"""The statements that a reason or the manual advises for a subscription, judged by the consumer's data afterwards."""

import json

import psycopg
import pytest
from harness import install_outbox, wait_until
from harness.incident import MANY, SCHEMA, copy, delete_records, recipe

PAUSE = "SELECT outbox.pause_subscription('shipping')"
RESUME = "SELECT outbox.resume_subscription('shipping')"
REPLAY = "SELECT outbox.replay('orders', NULL, NULL)"
AS_IF_OLD_IDS_HAD_EXPIRED = "UPDATE outbox._subscription SET consumed = consumed + 1"


def fall_behind(incident):
    """The first half of the orders is paid."""
    incident.order(MANY // 2)
    incident.catch_up()
    incident.run(PAUSE)
    incident.order(MANY // 2)
    incident.drain()


@pytest.mark.parametrize("ordering", [pytest.param("partition", marks=pytest.mark.release), "key"])
def test_in_a_copy_with_other_offsets_each_partition_goes_on_where_it_was(incident, kafka, ordering):
    incident.order(100)
    incident.catch_up()
    incident.sql(f"""{AS_IF_OLD_IDS_HAD_EXPIRED}; INSERT INTO broken VALUES ('k7');
        SELECT outbox.subscribe('shipping', '{incident.topic}', 'ship', backoff => '1 day', backoff_cap => '1 day'),
               outbox.set_subscription('shipping', '{ordering}')""")
    incident.order()
    incident.drain()
    incident.wait(f"SELECT count(*) FILTER (WHERE next = end_offset) >= 3 AND sum(end_offset) = {MANY + 100} FROM outbox._position")
    incident.run(PAUSE)
    incident.recreate_topic([record for record in kafka.read_all(incident.topic) if record.offset >= 2])
    incident.sql("DELETE FROM broken")
    with incident.traffic():
        incident.run(RESUME)
        incident.follow_the_reason("topic_recreated")
    incident.assert_each_order_is_paid_once()


@pytest.mark.parametrize(
    "call", ["recover_subscription('shipping')", pytest.param("seek('shipping', 'earliest')", marks=pytest.mark.release)]
)
def test_a_replay_to_a_recreated_topic_pays_nothing_twice_and_a_later_rewind_still_repeats(incident, call):
    fall_behind(incident)
    incident.recreate_topic()
    incident.wait("SELECT state = 'stopped' FROM outbox.subscriptions")
    incident.run(REPLAY)
    incident.drain()
    with incident.traffic():
        incident.run(f"SELECT outbox.{call}; {RESUME}")
    assert not incident.said
    incident.assert_each_order_is_paid_once()
    incident.sql("TRUNCATE paid; SELECT outbox.seek('shipping', 'earliest')")
    incident.assert_each_order_is_paid_once()


def test_after_retention_one_call_skips_only_what_is_lost_and_a_replay_brings_that(incident, kafka):
    fall_behind(incident)
    position = incident.value("SELECT position FROM outbox.subscriptions")
    for partition in range(3):
        delete_records(kafka, incident.topic, partition, position[str(partition)] + 10)
        incident.wait("SELECT state = 'stopped' FROM outbox.subscriptions")
    with incident.traffic():
        incident.follow_the_reason("offsets_expired")
        assert "in all 10 offsets of 1 partition" in incident.said
    incident.catch_up()
    assert incident.value("SELECT last_error FROM outbox.subscriptions").startswith("skipped 30 offsets of 3 partitions")
    assert incident.value("SELECT count(*) - (SELECT count(*) FROM paid) FROM orders") == 30
    incident.run(REPLAY)
    incident.assert_each_order_is_paid_once(in_order=False)
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="neither stopped nor paused"):
        incident.run("SELECT outbox.recover_subscription('shipping')")
    fall_behind(incident)
    delete_records(kafka, incident.topic, 0, incident.value("SELECT position -> '0' FROM outbox.subscriptions") + 1)
    incident.wait("SELECT state = 'stopped' FROM outbox.subscriptions")
    incident.run("SELECT outbox.seek('shipping', 'earliest')")
    assert "skip or repeat" in incident.said


@pytest.mark.release
def test_records_that_a_seek_has_skipped_stay_skipped(incident, kafka):
    incident.order(100)
    incident.catch_up()
    incident.run(PAUSE)
    incident.order_wrongly()
    incident.drain()
    for partition, last in {record.partition: record.offset for record in kafka.read_all(incident.topic)}.items():
        incident.run(f"SELECT outbox.seek('shipping', {last + 1}, {partition})")
    incident.run(RESUME)
    fall_behind(incident)
    incident.run("SELECT outbox.recover_subscription('shipping')")
    incident.assert_each_order_is_paid_once()


@pytest.mark.release
def test_a_place_that_has_expired_in_the_new_topic_is_reported(incident, kafka):
    fall_behind(incident)
    records = kafka.read_all(incident.topic)
    incident.recreate_topic()
    incident.wait("SELECT state = 'stopped' FROM outbox.subscriptions")
    copy(records, kafka)
    delete_records(kafka, incident.topic, 0, sum(record.partition == 0 for record in records))
    incident.run("SELECT outbox.recover_subscription('shipping')")
    incident.wait("SELECT last_error ~ 'may be lost.* 1 partition' FROM outbox.subscriptions")


@pytest.mark.release
def test_the_move_to_another_cluster_that_has_the_same_offsets(incident, kafka, own_kafka):
    fall_behind(incident)
    incident.sql(AS_IF_OLD_IDS_HAD_EXPIRED)
    own_kafka.create_topic(incident.topic, 4)
    incident.run("SELECT outbox.pause()")
    with incident.traffic():
        copy(kafka.read_all(incident.topic), own_kafka)
        (move,) = recipe("move.md#move-to-another-cluster-or-server")
        incident.cluster.psql(move.replace("new-kafka:9092", own_kafka.bootstrap), incident.dbname)
        incident.run("SELECT outbox.resume()")
    incident.assert_each_order_is_paid_once()


@pytest.mark.release
def test_the_move_by_logical_replication_carries_the_positions_over(incident, kafka, cluster):
    stop, subscribe, seek = recipe("../src/receive/README.md#moving-a-subscription-to-another-server")
    install_outbox(cluster, kafka)
    with incident.traffic():
        fall_behind(incident)
        incident.run(stop)
        position = incident.value("SELECT position FROM outbox.subscriptions WHERE waiting + dead = 0")
        cluster.psql(f"{SCHEMA};" + subscribe.replace("orders", incident.topic))
        wait_until(lambda: cluster.value("SELECT position FROM outbox.subscriptions"))
        cluster.psql(seek.replace('{"0": 17, "1": 33}', json.dumps(position)))
    incident.drain()
    assert cluster.value("SELECT outbox.wait_consumed('shipping', '5 min')")
    cluster.sql(f"{PAUSE}, outbox.recover_subscription('shipping')")  # It must not go back behind the move.
    assert cluster.value("SELECT outbox.wait_consumed('shipping', '5 min')")
    assert sorted(incident.sql("SELECT id FROM paid") + cluster.sql("SELECT id FROM paid")) == sorted(incident.sql("TABLE orders"))


def test_dead_records_are_resent_or_discarded_and_replayed(incident):
    incident.sql("INSERT INTO broken SELECT 'k' || generate_series(0, 24)")
    with incident.traffic():
        incident.order()
        incident.wait(f"SELECT dead = 25 AND waiting > {MANY // 3} FROM outbox.subscriptions")
        incident.sql("DELETE FROM broken")
        incident.run(*recipe("codes.md#dead_records"))
    incident.assert_each_order_is_paid_once()
    incident.sql("INSERT INTO broken SELECT 'k' || generate_series(0, 24)")
    incident.order(50)
    incident.catch_up()
    incident.sql("DELETE FROM broken")
    with incident.traffic():
        incident.run(f"SELECT outbox.discard_records('shipping', 'why', forget_ids => true); {REPLAY}")
    incident.assert_each_order_is_paid_once()


def test_subscribing_again_without_its_options_warns_of_deduplication(quiet_cluster, quiet_database):
    said = []
    with quiet_cluster.connect(quiet_database, autocommit=True) as session:
        session.execute("SELECT outbox.subscribe_inbox('other', 'orders', deduplicate => false)")
        session.add_notice_handler(lambda notice: said.append(notice.message_primary))
        session.execute("SELECT outbox.subscribe_inbox('other', 'orders', timeout => '5 s')")
    assert "now skips records" in str(said)
