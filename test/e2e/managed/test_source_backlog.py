"""What waits at a source is counted and is fetched in order, also after a move to another server. The tests call what a relay calls."""

import pytest
from harness.source import Source, released_script, source_script, taking
from psycopg import errors

ENQUEUE = "SELECT outbox.enqueue('t', n, 'key') FROM generate_series(%s::integer, %s) n"
SEQUENCE_OF_ID = "SELECT pg_get_serial_sequence('outbox._outgoing', 'id')"


@pytest.fixture
def source(managed, unique):
    return Source(managed, unique)


def take(source):
    relay = source.connect("relay", autocommit=True)
    try:
        assert relay.execute(taking("north")).fetchone() == (None,)
    except errors.Error:
        relay.close()
        raise
    return relay


def fetch_all(relay, most_calls=20):
    """The payloads of a first window, as numbers."""
    end, after, last = relay.execute("SELECT window_end, after_id, last_id FROM outbox._open_window('north', NULL)").fetchone()
    payloads = []
    for _ in range(most_calls):
        rows = relay.execute("SELECT id, payload FROM outbox._fetch('north', NULL, %s, %s, %s, false, true)", [end, after, last]).fetchall()
        payloads += [int(payload) for _, payload in rows if payload]
        after = rows[-1][0]
        if after == last:
            return payloads
    pytest.fail(f"{most_calls} calls have reached id {after} of {last}")


def move_without_the_sequence(source):
    """Messages 20 to 22 wait, and the sequence begins again."""
    source.sql("SELECT setval('outbox._message_id', 19)")
    source.sql(ENQUEUE, [20, 22])
    source.sql("ALTER SEQUENCE outbox._message_id RESTART")


def test_a_scheduled_message_waits_from_its_time_on(source):
    source.sql("SELECT outbox.enqueue('t', 'later', publish_at => now() + '1 day')")
    message = source.value("SELECT outbox.enqueue('t', 'due', publish_at => 'infinity')")
    counts = "SELECT waiting, waiting_since, scheduled FROM outbox.backlog"
    assert source.sql(counts, user="app") == [(0, None, 2)]
    due = source.value("SELECT now() FROM outbox.reschedule(%s, now())", [message])
    assert source.sql(counts, user="app") == [(1, due, 1)]
    source.sql(ENQUEUE, [1, 1])
    assert source.sql(counts, user="app") == [(2, due, 1)]


@pytest.mark.versions
@pytest.mark.parametrize("publish_at", ["2001-01-01", "-infinity"])
def test_a_message_scheduled_for_the_past_waits_since_it_was_enqueued(source, publish_at):
    before = source.value("SELECT now() - interval '1 ms'")
    source.sql("SELECT outbox.enqueue('t', 'x', publish_at => %s)", [publish_at])
    assert source.value("SELECT waiting_since BETWEEN %s AND now() FROM outbox.backlog", [before]) is True


def test_the_sequence_of_ids_belongs_to_its_column(source):
    assert source.value(SEQUENCE_OF_ID) == "outbox._message_id"


@pytest.mark.release
def test_an_update_that_cannot_lock_the_sequence_warns_and_leaves_it_to_the_next_run(managed, unique):
    source = Source(managed, unique, script=released_script("0.3"))
    warnings = []
    with source.connect() as producer, source.connect("owner", autocommit=True) as owner:
        producer.execute(ENQUEUE, [1, 1])
        owner.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
        owner.execute(source_script())
    assert "sequence outbox._message_id does not belong to its column yet" in warnings
    source.sql(source_script())
    assert source.value(SEQUENCE_OF_ID) == "outbox._message_id"


@pytest.mark.versions
@pytest.mark.parametrize("last", [22, 25])
def test_a_sequence_that_is_behind_is_advanced_and_later_messages_follow_the_earlier(source, last):
    move_without_the_sequence(source)
    source.sql(ENQUEUE, [23, last])
    with take(source) as relay:
        source.sql(ENQUEUE, [last + 1, 60])
        assert fetch_all(relay) == list(range(20, 61))


def test_the_sequence_is_not_advanced_past_a_transaction_that_has_drawn_a_low_id(source):
    move_without_the_sequence(source)
    with source.connect() as producer:
        producer.execute(ENQUEUE, [23, 23])
        with pytest.raises(errors.LockNotAvailable):
            take(source)
    source.wait_backlog("NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory')")
    with take(source) as relay:
        assert fetch_all(relay) == [20, 21, 22, 23]


def test_the_sequence_is_advanced_past_scheduled_messages_too(source):
    at_one_time = "SELECT outbox.enqueue('t', n, 'key', publish_at => '2001-01-01') FROM generate_series(%s::integer, %s) n"
    source.sql(at_one_time, [1, 3])
    source.sql("ALTER SEQUENCE outbox._message_id RESTART")
    with take(source) as relay:
        source.sql(at_one_time, [4, 5])
        relay.execute("SELECT outbox._tidy('north', false)")
        assert fetch_all(relay) == [1, 2, 3, 4, 5]


def test_a_relay_that_is_connected_is_told_that_the_sequence_is_behind(source):
    with take(source) as relay:
        move_without_the_sequence(source)
        with pytest.raises(errors.ObjectNotInPrerequisiteState, match="is behind"):
            fetch_all(relay)


def test_a_first_window_skips_the_ids_that_are_gone(source):
    for n in (1, 2):
        source.sql("SELECT setval('outbox._message_id', %s)", [n * 10**15])
        source.sql(ENQUEUE, [n, n])
    source.sql("SELECT setval('outbox._message_id', %s)", [3 * 10**15])
    with take(source) as relay:
        assert fetch_all(relay) == [1, 2]
