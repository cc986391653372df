"""A broker that answers too late hides the lag of its own topics only."""

import pytest
from harness import wait_until
from harness.subscriber import Subscriber

WITHOUT_LAG = "SELECT name FROM outbox.subscriptions WHERE lag IS NULL OR code IS NOT NULL ORDER BY 1"


@pytest.mark.release
def test_beside_a_slow_broker_the_other_subscriptions_keep_getting_offsets(cluster, make_embedded):
    kafka = make_embedded(brokers=2)
    for broker in (1, 2):
        kafka.create_topic(f"on{broker}", 1)
        kafka.set_leader(f"on{broker}", 0, broker)
    subscriber = Subscriber(cluster, kafka, "on1")
    cluster.sql("SELECT outbox.subscribe('s', 'on1', 'take'), outbox.subscribe('other', 'on2', 'take')")
    assert cluster.value("SELECT outbox.wait_consumed()")
    wait_until(lambda: not cluster.sql(WITHOUT_LAG))
    kafka.delay(4000, 2)

    def without_lag():
        names = cluster.sql(WITHOUT_LAG)
        assert ("s",) not in names, subscriber.shown()
        return names

    wait_until(without_lag)
    # Each call asks for metadata anew, and librdkafka chooses the broker for that by chance.
    for _ in range(8):
        wait_until(lambda: without_lag() and cluster.value("SELECT outbox.wait_consumed('s', '1 s')"))
    kafka.delay(0, 2)
    wait_until(lambda: not without_lag())
