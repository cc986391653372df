"""When a held topic is tried next: next_attempt_at as an operator or a clock that was set has left it."""

import pytest
from harness import install_outbox, measured, wait_until
from harness.sizes import size

CAP_S = 300
SOON_S = 5

# a difference of infinite times is an error before PostgreSQL 17
HELD = """
SELECT DISTINCT attempts,
       CASE WHEN isfinite(next_attempt_at) THEN extract(epoch FROM next_attempt_at - last_failed_at)::float8 ELSE 'infinity' END,
       CASE WHEN isfinite(next_attempt_at) THEN extract(epoch FROM next_attempt_at - now())::float8 ELSE 'infinity' END
FROM outbox.parked_messages WHERE topic = %s
"""


def held(cluster, database, topic):
    """attempts, seconds from the last attempt to the next, seconds from now to the next."""
    rows = cluster.sql(HELD, [topic], dbname=database)
    assert len(rows) <= 1, rows
    return rows[0] if rows else None


def set_next(cluster, database, topic, when):
    query = f"UPDATE outbox.parked_messages SET next_attempt_at = {when} WHERE topic = %s"
    cluster.sql(query, [topic], dbname=database)


def wait_tried(cluster, database, topic, after, timeout=SOON_S, cap_s=CAP_S):
    """Until there were more than `after` attempts, and the back-off of the last counts; returns the state then."""

    def tried():
        state = held(cluster, database, topic)
        return state if state is not None and state[0] > after and 0 <= state[1] <= cap_s else None

    return wait_until(tried, timeout, lambda: f"tried: {held(cluster, database, topic)}")


def park(cluster, database, topic, messages=3, **rule):
    """Parked, and the next attempt far away, unless the rule has a cap of its own."""
    settings = {"backoff": f"{CAP_S} s", "backoff_cap": f"{CAP_S} s", "attempts": 100_000} | rule
    given = ", ".join(f"{name} => '{value}'" for name, value in settings.items())
    cluster.sql(f"SELECT outbox.set_topic(%s, {given})", [topic], dbname=database)
    query = "SELECT count(outbox.enqueue(%s, n::text, 'k')) FROM generate_series(1, %s) n"
    cluster.sql(query, [topic, messages], dbname=database)
    wait_until(lambda: held(cluster, database, topic), 30, "parked")
    wait_tried(cluster, database, topic, 0)
    if "backoff_cap" not in rule:
        postpone(cluster, database, topic)


def postpone(cluster, database, topic):
    """A pause is drawn at random, so the next attempt may be under way, and its end would set another time."""

    def is_far_away():
        ahead = held(cluster, database, topic)[2]
        if 2 < ahead <= 60:
            set_next(cluster, database, topic, "clock_timestamp()")
        return 60 < ahead <= CAP_S

    wait_until(is_far_away, 60, lambda: held(cluster, database, topic))
    set_next(cluster, database, topic, "clock_timestamp() + interval '4 min'")


def assert_worker_looks(cluster, database, kafka_topic):
    """It has been through its loop: what is due has been begun."""
    for _ in range(10):
        sent = cluster.value("SELECT outbox.enqueue(%s, 'x'::text)", [kafka_topic], dbname=database)
        assert cluster.value("SELECT outbox.wait_published(%s, '2 min')", [sent], dbname=database)


@pytest.fixture
def missing(shared_cluster, database, kafka, unique):
    install_outbox(shared_cluster, kafka, database)
    return f"{unique}.missing"


@pytest.fixture
def good(kafka, unique):
    return kafka.create_topic(unique, partitions=1)


NO_BACK_OFF = [
    "clock_timestamp() - interval '10 min'",
    "clock_timestamp() + interval '10 min'",  # beyond the cap
    "clock_timestamp() + interval '1000 years'",
    "clock_timestamp() - interval '1000 years'",
    "'infinity'",
    "'-infinity'",
]


@pytest.mark.release
def test_a_time_that_no_back_off_gives_is_due(shared_cluster, database, missing, good):
    park(shared_cluster, database, missing)
    for when in NO_BACK_OFF:
        attempts = held(shared_cluster, database, missing)[0]
        assert_worker_looks(shared_cluster, database, good)
        assert held(shared_cluster, database, missing)[0] == attempts, "tried before its time"
        set_next(shared_cluster, database, missing, when)
        now_attempts, _, ahead = wait_tried(shared_cluster, database, missing, attempts)
        assert now_attempts == attempts + 1 or ahead < SOON_S, when  # full jitter: it may be nearly zero
        postpone(shared_cluster, database, missing)


def test_a_time_within_the_cap_is_waited_for(shared_cluster, database, missing):
    park(shared_cluster, database, missing)
    attempts = held(shared_cluster, database, missing)[0]
    set_at = shared_cluster.value("SELECT clock_timestamp()", dbname=database)
    set_next(shared_cluster, database, missing, "clock_timestamp() + interval '2 s'")
    wait_tried(shared_cluster, database, missing, attempts, 2 + SOON_S)
    query = "SELECT extract(epoch FROM min(last_failed_at) - %s)::float8 FROM outbox.parked_messages"
    assert shared_cluster.value(query, [set_at], dbname=database) > 1.9


@pytest.mark.release
@pytest.mark.timed
def test_later_back_offs_are_neither_zero_nor_endless(shared_cluster, database, missing):
    """Set to and fro all the time, and left alone in between."""
    park(shared_cluster, database, missing, backoff="200 ms", backoff_cap="1 s")
    pauses = []
    for n in range(size(12, 60)):
        attempts = held(shared_cluster, database, missing)[0]
        if n % 3 < 2:
            set_next(shared_cluster, database, missing, f"clock_timestamp() {'-+'[n % 3]} interval '10 min'")
        _, pause, _ = wait_tried(shared_cluster, database, missing, attempts, cap_s=1)
        pauses.append(pause)
    assert sum(pauses) / len(pauses) > 0.1, f"of 0.5 s on the average {pauses}"
    begin = held(shared_cluster, database, missing)[0]
    seconds = size(5, 30)
    measure = "SELECT pg_sleep(%s)"  # how many there are in a time is what is measured
    shared_cluster.sql(measure, [seconds], dbname=database)
    wait_tried(shared_cluster, database, missing, begin, cap_s=1)
    tried = held(shared_cluster, database, missing)[0] - begin
    measured(f"attempts in {seconds} s", tried, at_least=seconds / 1.5)
    assert tried <= seconds * 8, f"{tried} attempts in {seconds} s, of 2 a second at most"


def test_an_operator_who_is_not_ready_yet_holds_up_only_this_topic(shared_cluster, database, kafka, missing, good):
    park(shared_cluster, database, missing)
    attempts = held(shared_cluster, database, missing)[0]
    with shared_cluster.connect(database) as c:
        c.execute("UPDATE outbox.parked_messages SET next_attempt_at = clock_timestamp() - interval '10 min'")
        assert_worker_looks(shared_cluster, database, good)
        assert held(shared_cluster, database, missing)[0] == attempts
        c.commit()
    wait_tried(shared_cluster, database, missing, attempts)


def test_a_topic_that_works_is_not_said_to_fail_because_an_operator_had_locked_it(shared_cluster, database, kafka, missing):
    park(shared_cluster, database, missing)
    with shared_cluster.connect(database) as c:
        c.execute("UPDATE outbox.parked_messages SET next_attempt_at = clock_timestamp() + interval '1 min'")
        kafka.create_topic(missing, partitions=1)
        assert shared_cluster.value("SELECT outbox.drain('2 min')", dbname=database)
        c.commit()
    state = "SELECT parked, next_attempt_at, last_error FROM outbox.topics WHERE topic = %s"
    assert shared_cluster.sql(state, [missing], dbname=database) == [(0, None, None)]


def test_a_topic_that_works_again_gets_everything_when_it_is_tried(shared_cluster, database, kafka, missing):
    """Not only when the worker sees by itself that the topic is there."""
    park(shared_cluster, database, missing, messages=50)
    kafka.create_topic(missing, partitions=1)
    set_next(shared_cluster, database, missing, "clock_timestamp() - interval '10 min'")
    with kafka.reader(missing) as reader:
        assert [int(r.value) for r in reader.read(until=50, timeout=SOON_S)] == list(range(1, 51))
    assert shared_cluster.value("SELECT outbox.drain('2 min')", dbname=database)
    assert held(shared_cluster, database, missing) is None
