"""Several Kafka servers from one database: each has lanes of its own, and an outage of one does not delay the other."""

import contextlib
import math
import socket
import statistics
import time

import psycopg
import pytest
from harness import free_port, install_outbox, measured, wait_until
from harness.load import drain
from harness.segments import configure, roll, states
from harness.waiting import TIMED


def add_server(cluster, kafka, name="second"):
    cluster.sql(
        f"""CREATE SERVER {name} FOREIGN DATA WRAPPER outbox_kafka OPTIONS ("bootstrap.servers" '{kafka.bootstrap}')"""
    )


def two_servers(cluster, make_embedded, here_topic, away_topic, partitions):
    """The default one, and "second", to which `away_topic` goes."""
    here, away = make_embedded(), make_embedded()
    here.create_topic(here_topic, partitions=partitions)
    away.create_topic(away_topic, partitions=partitions)
    install_outbox(cluster, here)
    add_server(cluster, away)
    cluster.sql("SELECT outbox.set_topic(%s, server => 'second')", [away_topic])
    return here, away


def enqueue_many(cluster, topic, number, first=0):
    query = "SELECT count(outbox.enqueue(%s, n::text, (n %% 100)::text)) FROM generate_series(%s::int, %s::int) n"
    cluster.sql(query, [topic, first, first + number - 1])


def lanes(cluster, column):
    return dict(cluster.sql(f"SELECT server, sum({column}) FROM outbox.lanes GROUP BY server"))


def drain_rate(cluster, topic, number):
    """Messages a second, of one server."""
    before = lanes(cluster, "published")["kafka"]
    cluster.sql("SELECT outbox.pause()")
    enqueue_many(cluster, topic, number)
    cluster.sql("SELECT outbox.resume()")
    started = time.monotonic()
    wait_until(lambda: lanes(cluster, "published")["kafka"] >= before + number, 120, interval=0.005)
    return number / (time.monotonic() - started)


def order_is_kept(records):
    keys = {}
    for r in records:
        keys.setdefault(r.key, []).append(int(r.value))
    return all(numbers == sorted(numbers) for numbers in keys.values())


@contextlib.contextmanager
def is_down(cluster, away):
    away.down()
    yield
    away.up()


@contextlib.contextmanager
def is_elsewhere(cluster, away, address):
    """For the extension; a producer that never sees a broker."""
    to = """ALTER SERVER second OPTIONS (SET "bootstrap.servers" '%s')"""
    # Without the pause, a busy worker may read the next messages before the new address.
    cluster.sql("SELECT outbox.pause()")
    wait_until(lambda: cluster.value("SELECT every(state = 'paused') FROM outbox.workers WHERE worker IS NOT NULL"))
    cluster.sql(to % address)
    cluster.sql("SELECT outbox.resume()")
    yield
    cluster.sql(to % away.bootstrap)


@contextlib.contextmanager
def says_nothing(cluster, away):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        with is_elsewhere(cluster, away, f"127.0.0.1:{listener.getsockname()[1]}"):
            yield


@contextlib.contextmanager
def is_not_there(cluster, away):
    with is_elsewhere(cluster, away, f"127.0.0.1:{free_port()}"):
        yield


@pytest.mark.parametrize("outage", [is_down, *(pytest.param(one, marks=pytest.mark.release) for one in (is_not_there, says_nothing))])
def test_messages_go_out_while_another_cluster_is_away(cluster, make_embedded, outage):
    _, away = two_servers(cluster, make_embedded, "here", "away", partitions=4)
    for topic in ("here", "away"):
        enqueue_many(cluster, topic, 100)
    assert cluster.value("SELECT outbox.drain('2 min')")
    with outage(cluster, away):
        enqueue_many(cluster, "away", 100, first=100)
        enqueue_many(cluster, "here", 1000, first=100)
        expected = {"kafka": 0, "second": 100}
        wait_until(lambda: lanes(cluster, "pending") == expected, 30, lambda: lanes(cluster, "pending"))
    assert cluster.value("SELECT outbox.drain('2 min')")
    with away.reader("away") as reader:
        assert order_is_kept(reader.read(until=200))


@pytest.mark.release
@pytest.mark.parametrize("outage", [is_down, is_not_there, says_nothing])
@pytest.mark.timed
def test_one_cluster_that_is_away_does_not_delay_the_other(cluster, make_embedded, outage):
    _, away = two_servers(cluster, make_embedded, "here", "away", partitions=4)
    for topic in ("here", "away"):
        enqueue_many(cluster, topic, 100)
    assert cluster.value("SELECT outbox.drain('2 min')")
    number, waiting = 400_000 if TIMED else 10_000, 100  # Only a timed run judges the rate.

    def round_of_each():
        """Messages a second: with both clusters, and with one away."""
        nonlocal waiting
        normal = drain_rate(cluster, "here", number)
        with outage(cluster, away):
            enqueue_many(cluster, "away", 100, first=waiting)
            waiting += 100
            without = drain_rate(cluster, "here", number)
            assert lanes(cluster, "pending") == {"kafka": 0, "second": 100}
        assert cluster.value("SELECT outbox.drain('2 min')")
        return normal, without

    # In turns, as what else the machine does comes and goes. A single round scatters by a factor of two: more of them where the
    # other one looks slower, and two standard errors of doubt at the end.
    rates = [round_of_each() for _ in range(4)]

    def slower():
        """(the mean of the rounds' ratios, that with the doubt)"""
        ratios = [math.log(without / normal) for normal, without in rates]
        mean = statistics.fmean(ratios)
        return math.exp(mean), math.exp(mean + 2 * statistics.stdev(ratios) / math.sqrt(len(ratios)))

    while TIMED and slower()[0] < 0.9 and len(rates) < 12:
        rates.append(round_of_each())
    print("messages/s with both, with one away:", *(f"{normal:,.0f} {without:,.0f};" for normal, without in rates))
    print("one away / both: {:.2f}, at most {:.2f}".format(*slower()))
    measured("rate with one away / with both, plus two standard errors", slower()[1], at_least=0.9)

    with away.reader("away") as reader:
        records = reader.read(until=waiting)
    assert order_is_kept(records)
    assert cluster.value("SELECT count(*) FROM outbox.dead_letters") == 0
    assert cluster.value("SELECT count(*) FROM outbox.parked_messages") == 0


def test_a_server_that_is_not_used_any_more_can_be_dropped(cluster, make_embedded):
    here, away = two_servers(cluster, make_embedded, "topic", "topic", partitions=1)
    enqueue_many(cluster, "topic", 10)
    assert cluster.value("SELECT outbox.drain('2 min')")
    cluster.sql("SELECT outbox.reset_topic('topic')")
    cluster.sql("SELECT outbox.set_lanes(0, 'second')")
    enqueue_many(cluster, "topic", 10, first=10)
    assert cluster.value("SELECT outbox.drain('2 min')")
    cluster.sql("DROP SERVER second")
    enqueue_many(cluster, "topic", 10, first=20)
    assert cluster.value("SELECT outbox.drain('2 min')")
    states = "SELECT DISTINCT state FROM outbox.workers WHERE process = 'outbox worker'"
    wait_until(lambda: cluster.sql(states) == [("idle",)], 10, lambda: cluster.sql("TABLE outbox.workers"))
    assert set(lanes(cluster, "lane")) == {"kafka"}
    for kafka, numbers in ((away, range(10)), (here, range(10, 30))):
        with kafka.reader("topic") as reader:
            assert sorted(int(r.value) for r in reader.read_all()) == list(numbers)


def test_to_move_a_topic_or_remove_a_server_is_refused_only_while_messages_wait(cluster, make_embedded):
    _, away = two_servers(cluster, make_embedded, "here", "away", partitions=1)
    away.topic_error("parks", "TOPIC_AUTHORIZATION_FAILED")

    def warnings(call):
        said = []
        with cluster.connect(autocommit=True) as session:
            session.add_notice_handler(lambda n: n.severity == "WARNING" and said.append(f"{n.message_primary}: {n.message_detail}"))
            session.execute(f"SELECT outbox.{call}")
        return [text.split(". ")[0] for text in said]

    enqueue_many(cluster, "away", 3)
    assert cluster.value("SELECT outbox.drain('2 min')")
    for call in ("reset_topic('away')", "set_lanes(0, 'second')", "set_topic('away', server => 'second')"):
        assert warnings(call) == []
    cluster.sql("SELECT outbox.set_topic('parks', server => 'second')")
    enqueue_many(cluster, "parks", 2)
    wait_until(lambda: cluster.value("SELECT count(*) FROM outbox.parked_messages") == 2)
    away.down()
    enqueue_many(cluster, "away", 3)
    for call, waiting in (("set_topic('away', server => 'kafka')", 3), ("reset_topic('parks')", 2)):
        with pytest.raises(psycopg.errors.ObjectInUse, match='still wait for Kafka server "second"') as refused:
            warnings(call)
        assert refused.value.diag.message_detail.startswith(f"Waiting: {waiting}.")
    assert warnings("set_lanes(2, 'second')")[0].startswith(
        'new messages of all topics wait for the pending messages of Kafka server "second"')

    # The way that the hint names.
    for topic in ("away", "parks"):
        for call in ("pause_topic(%s)", "withdraw_all(%s, 'it moves')", "reset_topic(%s)"):
            cluster.sql(f"SELECT outbox.{call}", [topic])
    cluster.sql("SELECT outbox.set_lanes(0, 'second')")
    assert cluster.value("SELECT outbox.resend_all()") == 5


# The only worker can only say what is wrong with one of them.
def test_the_outage_of_a_server_is_not_said_to_be_why_messages_of_another_are_parked(cluster, make_embedded):
    here, away = two_servers(cluster, make_embedded, "good", "away", 1)
    here.topic_error("missing", "UNKNOWN_TOPIC_OR_PART")
    away.topic_error("missing_there", "UNKNOWN_TOPIC_OR_PART")
    cluster.sql("SELECT outbox.set_topic('missing_there', server => 'second')")
    explained = "SELECT state, explanation FROM outbox.explain(%s)"
    sent = {topic: cluster.value("SELECT outbox.enqueue(%s, 'x'::text)", [topic]) for topic in ("missing", "missing_there")}
    wait_until(lambda: cluster.value("SELECT count(*) FROM outbox.parked_messages") == 2, 20)
    reasons = dict(cluster.sql("SELECT topic, reason FROM outbox.parked_messages"))
    assert reasons["missing"].startswith('topic "missing" is unknown to Kafka')
    assert reasons["missing_there"].startswith('server "second": topic "missing_there" is unknown to Kafka')
    with is_down(cluster, away):
        trouble = 'worker 1 has the lane and is backing_off: server "second": all brokers are down'
        wait_until(lambda: trouble in cluster.sql(explained, [sent["missing_there"]])[0][1], 30)
        ((state, explanation),) = cluster.sql(explained, [sent["missing"]])
        assert state == "parked" and "worker" not in explanation
        later = cluster.value("SELECT outbox.enqueue('away', 'x'::text)")
        assert trouble in cluster.sql(explained, [later])[0][1]


# Its number is used again.
def test_a_lane_of_a_new_server_has_nothing_of_what_another_did(cluster, make_embedded):
    _, second = two_servers(cluster, make_embedded, "good", "away", 1)
    second.topic_error("bad", "TOPIC_AUTHORIZATION_FAILED")
    cluster.sql("SELECT outbox.set_topic('bad', server => 'second', attempts => 1)")
    cluster.sql("SELECT outbox.enqueue(t, 'x'::text) FROM unnest('{away, bad}'::text[]) t")
    wait_until(lambda: cluster.value("SELECT count(*) FROM outbox.dead_letters") == 1, 20)
    number = "SELECT lane, published, failures, last_error IS NULL FROM outbox.lanes WHERE server = %s"
    assert cluster.sql(number, ["second"]) == [(1, 1, 1, False)]
    cluster.sql("SELECT outbox.reset_topic(t) FROM unnest('{away, bad}'::text[]) t")
    cluster.sql("SELECT outbox.set_lanes(0, 'second')")
    wait_until(lambda: cluster.value("SELECT outbox.drain('1 s')"), 20)
    add_server(cluster, make_embedded(), "third")
    cluster.sql("SELECT outbox.set_topic('later', server => 'third')")
    cluster.sql("SELECT outbox.enqueue('later', 'x'::text)")
    assert cluster.value("SELECT outbox.drain('2 min')")
    assert cluster.sql(number, ["third"]) == [(1, 1, 0, True)]


def test_a_server_does_not_lose_its_lanes_while_a_rule_comes_to_name_it(cluster, make_embedded):
    two_servers(cluster, make_embedded, "here", "away", partitions=1)
    cluster.sql("SELECT outbox.reset_topic('away')")
    with cluster.connect("postgres") as rule, cluster.connect("postgres") as lanes:
        rule.execute("SELECT outbox.set_topic('other', server => 'second')")
        with pytest.raises(psycopg.errors.LockNotAvailable, match="rules of topics are locked"):
            lanes.execute("SELECT outbox.set_lanes(0, 'second')")
        lanes.rollback()
        rule.commit()
        with pytest.raises(psycopg.errors.ObjectInUse):
            lanes.execute("SELECT outbox.set_lanes(0, 'second')")
        lanes.rollback()
        # The other way round: who has waited sees that there are none any more.
        rule.execute("SELECT outbox.reset_topic('other')")
        rule.commit()
        lanes.execute("SELECT outbox.set_lanes(0, 'second')")
        rule.execute("SET lock_timeout = '100 ms'")
        with pytest.raises(psycopg.errors.LockNotAvailable, match='rule for "other" is locked'):
            rule.execute("SELECT outbox.set_topic('other', server => 'second')")
        rule.rollback()
        lanes.commit()
        rule.execute("SELECT outbox.set_topic('other', server => 'second')")
        rule.commit()
        rule.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        with pytest.raises(psycopg.errors.InvalidTransactionState, match="READ COMMITTED"):
            rule.execute("SELECT outbox.set_topic('another', server => 'second')")
    assert cluster.value("SELECT count(*) FROM outbox.lanes WHERE server = 'second'") == 1


def test_a_topic_moves_to_another_server_and_back(cluster, make_embedded):
    first, second = make_embedded(), make_embedded()
    for kafka in (first, second):
        kafka.create_topic("moves", partitions=2)
    install_outbox(cluster, first)
    add_server(cluster, second)
    enqueue_many(cluster, "moves", 500)
    assert cluster.value("SELECT outbox.drain('2 min')")
    cluster.sql("SELECT outbox.set_topic('moves', server => 'second')")
    enqueue_many(cluster, "moves", 500, first=500)
    assert cluster.value("SELECT outbox.drain('2 min')")
    with first.reader("moves") as reader:
        assert sorted(int(r.value) for r in reader.read(until=500)) == list(range(500))
    with second.reader("moves") as reader:
        assert sorted(int(r.value) for r in reader.read(until=500)) == list(range(500, 1000))
    cluster.sql("SELECT outbox.reset_topic('moves')")
    with first.reader("moves") as reader:
        reader.read(until=500)
        enqueue_many(cluster, "moves", 1, first=1000)
        assert [r.value for r in reader.read(until=501)][-1] == b"1000"


def test_a_server_that_is_dropped_is_said_and_the_other_goes_on(cluster, make_embedded):
    first, second = make_embedded(), make_embedded()
    first.create_topic("here", partitions=1)
    second.create_topic("there", partitions=1)
    install_outbox(cluster, first)
    add_server(cluster, second)
    cluster.sql("SELECT outbox.set_topic('there', server => 'second')")
    cluster.sql("DROP SERVER second CASCADE")
    enqueue_many(cluster, "there", 3)
    enqueue_many(cluster, "here", 3)
    with first.reader("here") as reader:
        reader.read(until=3)

    def reason():
        return cluster.value("SELECT string_agg(reason, ' ') FROM outbox.workers") or ""

    wait_until(lambda: "second" in reason(), 30, reason)
    add_server(cluster, second)
    with second.reader("there") as reader:
        assert len(reader.read(until=3)) == 3


def test_a_segment_stays_while_one_of_its_lanes_is_behind(cluster, make_embedded):
    _, away = two_servers(cluster, make_embedded, "here", "away", partitions=1)
    configure(cluster, retention="0")
    with is_down(cluster, away):
        for topic in ("here", "away"):
            enqueue_many(cluster, topic, 10)
        segment = roll(cluster) - 1
        is_drained = cluster.value("SELECT outbox.drain('2 s')")
        assert (states(cluster).get(segment), is_drained) == ("rolled", False)
    drain(cluster)
    assert len(away.read_all("away")) == 10
