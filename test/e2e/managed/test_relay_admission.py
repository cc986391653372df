"""Only the real database is published from, and only to its own Kafka, until somebody calls adopt()."""

import copy
import re

import psycopg
import pytest
from harness import wait_until
from harness.relay import wrong_address
from harness.standbys import standby_on_slot
from harness.subscriber import produce

from .numbered import enqueue, numbers

pytestmark = pytest.mark.long

AT_ONCE = "SELECT outbox.set_alert('source_away', after => '0')"


@pytest.fixture
def staging(make_embedded, orders):
    embedded = make_embedded()
    embedded.create_topic(orders, 1)
    return embedded


@pytest.fixture
def working(source, new_relay, orders):
    """A relay that has published the message 0."""
    relay = new_relay().add(source)
    enqueue(source, orders, 0)
    source.wait_empty()
    return relay


def on(cluster, source):
    """That source on another server."""
    moved = copy.copy(source)
    moved.cluster = cluster
    return moved


def statements_in(text):
    return re.findall(r"SELECT [^;]*;", text)


def wait_barred(relay, source, code):
    """Returns the statements that the alert names."""
    relay.wait_source(f"state = 'awaiting_adoption' AND code = '{code}'")
    source.wait_backlog(f"code = '{code}'")
    statements = statements_in(relay.alert("source_away"))
    assert statements[0] in relay.cluster.log
    return statements


def test_a_relay_of_another_cluster_gets_nothing_while_the_right_one_is_restarted(source, working, new_relay, staging, kafka, orders):
    wrong = new_relay(broker=staging).add(source, rules=AT_ONCE).wait_source("state = 'waiting' AND code = 'other_cluster'")
    working.cluster.stop()
    enqueue(source, orders, 1, 100)
    wait_barred(wrong, source, "other_cluster")
    wrong.wait_beyond_patience("code = 'other_cluster'")
    working.cluster.start()
    source.wait_empty()
    assert (numbers(kafka, orders), staging.read_all(orders), wrong.times_fetching()) == ([*range(101)], [], 0)


def test_the_statement_in_the_reason_moves_a_source_and_stops_the_old_relay(source, working, new_relay, staging, kafka, orders):
    new = new_relay(broker=staging).add(source).wait_source("code = 'other_cluster'")
    source.sql(statements_in(new.value("SELECT reason FROM outbox.sources"))[0])
    working.wait_source("code = 'other_cluster'")
    enqueue(source, orders, 1, 3)
    source.wait_empty()
    assert (numbers(kafka, orders), numbers(staging, orders)) == ([0], [1, 2, 3])


@pytest.mark.release
def test_without_an_argument_adopt_trusts_the_next_relay_and_no_later_one(source, working, new_relay, staging, orders):
    working.cluster.stop()
    new_relay(broker=staging).add(source).wait_source("code = 'other_cluster'")
    enqueue(source, orders, 1, 3)
    source.sql("SELECT outbox.adopt()")
    source.wait_empty()
    assert numbers(staging, orders) == [1, 2, 3]
    working.cluster.start()
    working.wait_source("code = 'other_cluster'")


@pytest.mark.parametrize("warm", ["source"], indirect=True)
def test_adopt_refuses_what_is_no_id_of_a_cluster(warm):
    for cluster_id in "", " ", "broker:9092", "a:9092,b:9092":
        with pytest.raises(psycopg.errors.InvalidParameterValue, match="is not the id of a Kafka cluster"), warm.transaction():
            warm.execute("SELECT outbox.adopt(%s)", [cluster_id])


@pytest.mark.release
def test_a_relay_that_learns_its_cluster_late_fetches_but_neither_publishes_nor_reads(source, working, new_relay, staging, kafka, orders):
    working.cluster.stop()
    source.sql("SELECT outbox.subscribe_inbox('s', %s)", [orders])
    produce(staging, orders, ["of staging"])
    staging.down()
    wrong = new_relay(broker=staging).add(source, rules=AT_ONCE, may_read=[orders])
    enqueue(source, orders, 1, 5)
    wrong.wait_source("pending = 5").call("pause_topic(%s)", orders)
    wrong.sql("SELECT outbox.withdraw(message_id, 'why') FROM outbox.messages WHERE payload = '3'")
    source.wait_backlog("dead = 1")
    wrong.call("resume_topic(%s)", orders)
    staging.up()
    wait_barred(wrong, source, "other_cluster")
    assert source.sql("TABLE outbox.inbox") == []
    working.cluster.start()
    source.wait_backlog("waiting = 0")
    assert (numbers(kafka, orders), len(staging.read_all(orders))) == ([0, 1, 2, 4, 5], 1)


@pytest.mark.basic
def test_a_working_relay_that_gets_the_address_of_another_cluster_stops(source, working, staging, kafka, orders):
    change = """ALTER SERVER kafka OPTIONS (SET "bootstrap.servers" '{}')"""
    working.sql(change.format(wrong_address()))
    working.wait("SELECT bool_or(code = 'brokers_down') FROM outbox.workers")
    enqueue(source, orders, 1, 5)
    working.wait_source("pending = 5").sql(change.format(staging.bootstrap))
    working.wait_source("code = 'other_cluster'").sql(change.format(kafka.bootstrap))
    source.wait_empty()
    assert (numbers(kafka, orders), staging.read_all(orders)) == ([*range(6)], [])


def test_a_dead_letter_that_is_resent_while_the_relay_reaches_another_cluster_waits(source, new_relay, staging, kafka, orders):
    change = """ALTER SERVER kafka OPTIONS (SET "bootstrap.servers" '{}')"""
    relay = new_relay().add(source, rules=f"SELECT outbox.set_topic('{orders}', max_message_bytes => 2000, backoff_cap => '10 s')")
    enqueue(source, orders, 0)
    enqueue(source, orders, 1, width=5000)
    source.wait_backlog("(waiting, dead) = (0, 1)")
    relay.sql(change.format(staging.bootstrap))
    relay.wait_source("code = 'other_cluster'")
    relay.sql("""SELECT outbox.resend(message_id, '{"payload": "1"}') FROM outbox.dead_letters""")
    relay.wait("SELECT reason ~ 'waits until source \"shop\" has admitted' FROM outbox.parked_messages")
    relay.sql(change.format(kafka.bootstrap))
    source.wait_empty()
    assert (numbers(kafka, orders), staging.read_all(orders)) == ([0, 1], [])


def test_a_source_with_an_identity_knows_its_relay_by_that_after_a_restart_with_another_host_and_user(source, new_relay, kafka, orders):
    source.cluster.sql("CREATE ROLE rotated LOGIN IN ROLE relay")
    relay = new_relay()
    relay.call("add_source('shop', %s, identity => 'shop-production')", source.conninfo)
    enqueue(source, orders, 0)
    source.wait_empty()
    source.cluster.stop()
    relay.call("add_source('shop', %s)", f"{source.conninfo} host=localhost hostaddr=127.0.0.1 user=rotated")
    source.cluster.start()
    enqueue(source, orders, 1)
    source.wait_empty()
    source.cluster.stop()
    relay.call("add_source('shop', identity => '')")
    source.cluster.start()
    relay.wait_source("code = 'copy' AND reason ~ 'give it an identity'")
    assert numbers(kafka, orders) == [0, 1]


@pytest.mark.release
def test_a_kafka_that_is_recreated_under_a_running_relay_gets_nothing(source, new_relay, make_real_kafka):
    first = make_real_kafka()
    first.create_topic("orders", 1)
    relay = new_relay(broker=first).add(source)
    enqueue(source, "orders", 0)
    source.wait_empty()
    first.kill()
    enqueue(source, "orders", 1, 30)
    relay.wait_source("pending = 30").wait("SELECT bool_or(code = 'brokers_down') FROM outbox.workers")
    second = make_real_kafka({"auto.create.topics.enable": "true"}, port=first.port)
    relay.wait_source("code = 'other_cluster'")
    assert source.value("SELECT waiting FROM outbox.backlog") == 30
    assert "orders" not in second.admin.list_topics(timeout=30).topics or second.read_all("orders") == []


def test_a_clone_publishes_nothing_until_it_is_adopted(source, working, new_relay, closing, kafka, orders):
    reminder = source.value("SELECT outbox.enqueue(%s, '1', publish_at => now() + '1 hour')", [orders])
    closing(standby_on_slot(source.cluster, "replica"))
    wait_until(lambda: source.sql("TABLE outbox._last_standby"), 60)
    clone = on(closing(source.cluster.base_backup()), source)
    source.sql("SELECT outbox.cancel(%s)", [reminder])
    clone.sql("SELECT outbox.reschedule(%s, now())", [reminder])
    enqueue(clone, orders, 2)
    relay = new_relay().add(clone, rules=AT_ONCE)
    adopt, drop = wait_barred(relay, clone, "copy")
    relay.wait_beyond_patience("code = 'copy'")
    assert numbers(kafka, orders) == [0]
    clone.sql(drop + adopt)
    enqueue(clone, orders, 3)
    clone.wait_empty()
    assert numbers(kafka, orders) == [0, 3]
    assert "standby" not in relay.cluster.log and clone.sql("TABLE outbox._test_database") == []


@pytest.mark.release
def test_the_address_of_a_spare_relay_is_known_after_a_restart(source, working, new_relay, kafka, orders):
    source.cluster.sql("CREATE ROLE spare LOGIN IN ROLE relay")
    new_relay().add(source, conninfo=f"{source.conninfo} user=spare").wait_source("code = 'other_relay'")
    working.cluster.stop()
    source.cluster.restart()
    enqueue(source, orders, 1)
    source.wait_empty()
    assert numbers(kafka, orders) == [0, 1]
