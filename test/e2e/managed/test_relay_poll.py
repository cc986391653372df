"""While messages come, a relay gets each small window with one call."""

import time

import pytest
from harness import wait_until
from harness.source import taking

POLL = "SELECT window_end, payload FROM outbox._poll('north', %s)"
CALLS = "SELECT coalesce(sum(calls), 0) FROM pg_stat_user_functions WHERE funcname = '_poll'"


@pytest.mark.versions
def test_a_poll_has_what_was_committed_since_or_says_that_it_is_not_the_whole_window(source):
    def poll():
        rows = relay.execute(POLL, ends[-1:]).fetchall()
        if not rows or not rows[-1][0]:
            return None
        ends.append(rows.pop()[0])
        return sorted(payload for _, payload in rows)

    with source.connect("relay", autocommit=True) as relay, source.connect() as slow:
        relay.execute(taking("north"))
        ends = [relay.execute("SELECT window_end FROM outbox._open_window('north', NULL)").fetchone()[0]]
        slow.execute("SELECT outbox.enqueue('t', 'slow')")
        source.sql("SELECT outbox.enqueue('t', 'a'), outbox.enqueue('t', 'b')")
        assert [poll(), poll()] == [[b"a", b"b"], []]
        slow.commit()
        assert poll() == [b"slow"]
        for rows, length in ((501, 1), (2, 600_000)):
            source.sql("SELECT outbox.enqueue('t', repeat('x', %s)) FROM generate_series(1, %s)", [length, rows])
            assert poll() is None
            source.sql("DELETE FROM outbox._outgoing")
        assert poll() == []
        relay.execute("""SELECT outbox._hold_topics('north', '{"t": 0}')""")
        assert poll() is None


@pytest.mark.release
def test_frequent_polls_keep_the_order_and_give_way_to_an_interval_that_is_set(source, new_relay, kafka, unique):
    def send(count=1):
        numbers = [*range(len(sent), len(sent) + count)]
        source.sql("SELECT outbox.enqueue(%s, unnest(%s::integer[]), 'key')", [topic, numbers])
        sent.extend(numbers)
        return True

    topic, sent = kafka.create_topic(unique, 1), []
    source.cluster.sql(f"ALTER DATABASE {source.dbname} SET track_functions = 'pl'")
    relay = new_relay({"outbox.source_busy_poll_interval": "1ms"}).add(source)
    wait_until(lambda: send() and source.value(CALLS) > 10, interval=0.01)
    for count in (1, 700, 1):
        send(count)
    source.wait_empty()
    assert [int(record.value) for record in kafka.read_all(topic)] == sent

    relay.cluster.stop()
    wait_until(lambda: not source.cluster.value("SELECT count(*) FROM pg_stat_activity WHERE usename = 'relay'"))
    relay.cluster.configure(**{"outbox.source_poll_interval": "500ms"})
    before, began = source.value(CALLS), time.monotonic()
    relay.cluster.start()
    wait_until(lambda: send() and relay.value("SELECT fetched > 150 FROM outbox.sources"), interval=0.01)
    assert source.value(CALLS) - before <= 5 + 2 * (time.monotonic() - began)
