"""A saga that is all SQL: on_ack and on_missing_ack enqueue the next step, and each takes effect once through kills."""

import pytest
from harness import install_outbox, seeded, wait_until

SCHEMA = """
CREATE TABLE orders (id serial PRIMARY KEY, history text NOT NULL DEFAULT 'placed');
CREATE TABLE payments (id integer, command text);
CREATE FUNCTION pay(key text, payload text) RETURNS jsonb LANGUAGE sql
AS 'INSERT INTO payments VALUES (key::integer, payload) RETURNING to_jsonb(command)';
CREATE FUNCTION answered(key text, result jsonb, late boolean) RETURNS void LANGUAGE sql AS $$
  UPDATE orders SET history = concat_ws(' ', history, result #>> '{}') WHERE id = key::integer;
  SELECT outbox.enqueue('pay', 'refund', key) WHERE late AND result = '"charge"';
  SELECT pg_sleep(0.005)
$$;
CREATE FUNCTION missed(key text) RETURNS void LANGUAGE sql AS $$
  WITH cancelled AS (UPDATE orders SET history = 'cancelled' WHERE id = key::integer AND history IN ('placed', 'cancelled') RETURNING id)
  SELECT outbox.enqueue('releases', 'release', key) FROM cancelled;
  SELECT pg_sleep(0.005)
$$;
SELECT outbox.subscribe('pay', 'pay', 'pay'), outbox.set_subscription('pay', ack_topic => 'acks');
SELECT outbox.set_ack_topic('acks'), outbox.set_subscription('outbox.acks', ordering => 'none');
SELECT outbox.expect_ack('pay', 'pay', '1 day'), outbox.on_ack('pay', 'answered'), outbox.on_missing_ack('pay', 'missed')
"""
PLACE = """WITH placed AS (INSERT INTO orders SELECT FROM generate_series(1, 50) RETURNING id)
           SELECT min(id), count(outbox.enqueue('pay', 'charge', id::text)) FROM placed"""


@pytest.mark.release
def test_functions_confirm_or_undo_each_order_once_through_kills(make_cluster, own_kafka):
    cluster, dice = make_cluster({"outbox.consumers_per_database": 2}), seeded("functions")
    for topic in ("pay", "acks", "releases"):
        own_kafka.create_topic(topic)
    install_outbox(cluster, own_kafka)
    cluster.sql(SCHEMA)
    for timeout, call in dice.sample([("1 day", "resume"), ("1 ms", "resume"), ("1 ms", "pause")] * 2, 6):
        cluster.sql(f"SELECT outbox.expect_ack('pay', 'pay', '{timeout}'), outbox.{call}_subscription('pay')")
        moved = f"SELECT 1 FROM orders WHERE id >= {cluster.value(PLACE)} AND history <> 'placed'"
        wait_until(lambda moved=moved: cluster.sql(moved))
        cluster.kill9()
        cluster.start()
        cluster.sql("SELECT outbox.resume_subscription('pay'), outbox.replay('acks', '-infinity', 'infinity')")
        wait_until(lambda: not cluster.sql("TABLE outbox.missing_acks"))
    assert cluster.value("SELECT outbox.drain('3 min')") and cluster.value("SELECT outbox.wait_consumed(timeout => '3 min')")
    ends = """SELECT DISTINCT history, (SELECT count(*) FROM payments WHERE id = orders.id),
                     (SELECT count(*) FROM outbox.messages WHERE topic = 'releases' AND key = orders.id::text) FROM orders"""
    assert set(cluster.sql(ends)) == {("placed charge", 1, 0), ("cancelled charge refund", 2, 1)}
