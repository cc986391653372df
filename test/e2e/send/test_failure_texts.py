"""What is said of messages that fail, in views, in errors of waiting sessions and in the server log: which message, which topic, what to set."""

import psycopg
import pytest
from harness import install_outbox, wait_until

DEAD = "01890000-0000-7000-8000-00000000000"


def test_what_has_used_up_its_attempts_says_how_many_what_sets_them_and_what_kafka_said(cluster, kafka, unique):
    install_outbox(cluster, kafka)
    prefix = unique[:-1] + "*"
    cluster.sql("SELECT outbox.set_topic(%s, attempts => 2, backoff => '10 ms', backoff_cap => '20 ms')", [prefix])
    with cluster.connect() as c:
        sent = [c.execute("SELECT outbox.enqueue(%s, 'x', %s)", [unique, key]).fetchone()[0] for key in "abc"]
    reasons = "SELECT DISTINCT reason FROM outbox.dead_letters"
    wait_until(lambda: cluster.value("SELECT count(*) FROM outbox.dead_letters") == 3, 60)
    said = (
        f'all 2 attempts for topic "{unique}" failed, and outbox.set_topic(\'{prefix}\', attempts => 2) allows no more;'
        f' the last one because topic "{unique}" is unknown to Kafka and not created yet; create it, or if the name is misspelt,'
        " fix the application and redirect the messages with outbox.pause_topic(), withdraw_all() and resend_all(target_topic => ...)"
    )
    assert cluster.sql(reasons) == [(said,)]
    log = cluster.log
    assert f'message "{sent[0]}" of topic "{unique}" is parked and tried again' in log
    assert f"outbox.set_topic('{prefix}', attempts => ..., backoff => ...)" in log
    assert f'message "{sent[0]}" of topic "{unique}" is a dead letter' in log
    assert "So are 2 more. See outbox.dead_letters; outbox.resend() sends it again, outbox.discard() gives it up." in log
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState) as refused:
        cluster.sql("SELECT outbox.wait_published(%s, '1 s')", [sent[1]])
    assert refused.value.diag.message_primary == f'message "{sent[1]}" of topic "{unique}" is a dead letter'
    assert refused.value.diag.message_detail == said
    assert refused.value.diag.message_hint.startswith(f"outbox.resend('{sent[1]}') sends it again")


# Its limit is less than a batch may have, so that each message goes alone, and no refused batch has the limits read again.
def test_a_limit_that_was_lowered_under_way_is_said_as_it_is_now(cluster, kafka, unique):
    install_outbox(cluster, kafka)
    kafka.create_topic(unique, partitions=1, config={"max.message.bytes": 200_000})
    cluster.sql("SELECT outbox.enqueue(%s, 'x'::text)", [unique])
    assert cluster.value("SELECT outbox.drain('2 min')")
    kafka.alter_topic(unique, {"max.message.bytes": 2000})
    dead = "SELECT reason FROM outbox.dead_letters"
    # More than a second after the limits were read they are not taken for granted.
    read_at = "SELECT clock_timestamp() > %s::timestamptz + interval '1.5 s'"
    now = cluster.value("SELECT clock_timestamp()")
    wait_until(lambda: cluster.value(read_at, [now]), 10)
    cluster.sql("SELECT outbox.enqueue(%s, repeat('x', 3000))", [unique])
    reason = wait_until(lambda: cluster.value(dead), 20)
    assert "the message needs 3" in reason and "max.message.bytes of the topic is 2000;" in reason


@pytest.fixture
def rows(shared_cluster, database):
    """Two dead letters and a parked message, made by hand; returns the parked one's id."""
    with shared_cluster.connect(database) as c:
        c.execute(
            """INSERT INTO outbox._dead_letter (message_id, id, first_id, lane, topic, enqueued_at, reason, error_code, attempts,
                                               first_failed_at, last_failed_at)
               SELECT (%s || n)::uuid, n, n, 0, 'orders', now(), 'too large', 10, 1, now(), now() FROM generate_series(1, 2) n""",
            [DEAD],
        )
        parked = c.execute("SELECT outbox.enqueue('held', 'x')").fetchone()[0]
        c.execute(
            """INSERT INTO outbox._parked SELECT m.id, 1, 0, 0, m.topic, m.key, 0, m.segment, m.lane, m.xid, m.message_id,
                      m.enqueued_at, now() FROM outbox._message m"""
        )
        c.execute("INSERT INTO outbox._held_topic VALUES (0, 'held', 1, 'infinity', 3, 'unknown', now(), now())")
    return parked


def test_a_dead_letter_that_another_session_has_is_named(shared_cluster, database, rows):
    with shared_cluster.connect(database) as first, shared_cluster.connect(database) as second:
        first.execute("SELECT outbox.resend(%s)", [DEAD + "1"])
        second.execute("SET lock_timeout = '50 ms'")
        second.commit()
        for call in ("outbox.resend(%s)", "outbox.discard(%s, 'why')"):
            with pytest.raises(psycopg.errors.LockNotAvailable) as waited:
                second.execute(f"SELECT {call}", [DEAD + "1"])
            assert waited.value.diag.message_primary == f'the dead letter "{DEAD}1" of topic "orders" is locked', call
            assert "lock_timeout is 50ms" in waited.value.diag.message_detail, call
            assert "raise lock_timeout" in waited.value.diag.message_hint, call
            second.rollback()
            second.execute("SELECT outbox.resend(%s)", [DEAD + "2"])
            with pytest.raises(psycopg.errors.LockNotAvailable) as refused:
                second.execute(f"SELECT {call}", [DEAD + "1"])
            told = f'another session is about to resend or discard the dead letter "{DEAD}1" of topic "orders"'
            assert refused.value.diag.message_primary == told, call
            second.rollback()


def test_a_time_that_another_session_is_changing_is_named(shared_cluster, database, rows):
    update = "UPDATE outbox.parked_messages SET next_attempt_at = %s WHERE topic = 'held'"
    with shared_cluster.connect(database) as first, shared_cluster.connect(database) as second:
        first.execute(update, ["2100-01-01"])
        second.execute("SET lock_timeout = '50 ms'")
        with pytest.raises(psycopg.errors.LockNotAvailable) as refused:
            second.execute(update, ["2100-01-02"])
        assert refused.value.diag.message_primary == f'next_attempt_at of message "{rows}" of topic "held" is locked'
        assert "lock_timeout is 50ms" in refused.value.diag.message_detail
        second.rollback()


def test_a_rule_that_another_session_is_changing_is_named(shared_cluster, database):
    shared_cluster.sql("SELECT outbox.set_topic('orders', attempts => 1)", dbname=database)
    with shared_cluster.connect(database) as first, shared_cluster.connect(database, autocommit=True) as second:
        first.execute("SELECT outbox.set_topic('orders', attempts => 2)")
        second.execute("SET lock_timeout = '50 ms'")
        for call in ("outbox.set_topic('orders', attempts => 3)", "outbox.reset_topic('orders')"):
            with pytest.raises(psycopg.errors.LockNotAvailable) as refused:
                second.execute(f"SELECT {call}")
            assert refused.value.diag.message_primary == 'the rule for "orders" is locked', call
            assert "lock_timeout is 50ms" in refused.value.diag.message_detail, call
            assert "raise lock_timeout" in refused.value.diag.message_hint, call


def test_a_log_that_another_session_has_locked_is_named(shared_cluster, database):
    shared_cluster.sql("CREATE SERVER second FOREIGN DATA WRAPPER outbox_kafka", dbname=database)
    with shared_cluster.connect(database) as first, shared_cluster.connect(database, autocommit=True) as second:
        first.execute("SELECT outbox.roll()")
        for call in ("outbox.roll()", "outbox.set_lanes(2)", "outbox.set_topic('orders', server => 'second')"):
            with pytest.raises(psycopg.errors.LockNotAvailable) as refused:
                second.execute(f"SELECT {call}")
            assert refused.value.diag.message_primary == "the log is locked", call
            assert "waited for 1s" in refused.value.diag.message_detail, call
            assert "pg_locks" in refused.value.diag.message_hint, call
