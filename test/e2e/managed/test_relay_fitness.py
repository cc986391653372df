"""Of several relays, the one that can do most of the job has the source."""

import signal

import pytest
from harness import processes, released, snippets, wait_until
from harness.relay import Relay, confirm_withdrawal, wrong_address
from harness.relay_command import Machine
from harness.source import Source

from .numbered import enqueue, numbers, pass_a_record

pytestmark = pytest.mark.long

RUNS = "state = 'running'"
ADVISES_ADOPT = "SELECT text FROM outbox.alerts WHERE text ~ 'adopt'"
AT_ONCE = "SELECT outbox.set_alert(code, after => '0') FROM unnest('{spare_unfit, subscription_failing}'::text[]) AS code"


@pytest.fixture
def source(source, orders):
    source.sql("SELECT outbox.subscribe_inbox('s', %s)", [orders])
    return source


@pytest.fixture
def start(new_relay, source, kafka, orders):
    """Starts a relay that is right, unless the arguments say otherwise."""

    def start(broker=kafka, may_read=(orders,), rules=AT_ONCE, options=None, **settings):
        return new_relay(settings, broker, **options or {}).add(source, keeps_rules=True, rules=rules, may_read=may_read)

    return start


def trouble_at(source):
    """What the manual's query for a managed database finds, as pg_monitor."""
    source.cluster.sql("DO $$ BEGIN CREATE ROLE watcher LOGIN IN ROLE pg_monitor; EXCEPTION WHEN duplicate_object THEN END $$")
    return [row[0] for row in source.sql(snippets.blocks("monitoring.md#a-managed-database")[0], user="watcher")]


def wait_trouble(source, *codes):
    wait_until(lambda: trouble_at(source) == [*codes], 30, lambda: trouble_at(source))


def trouble_on(relay):
    """The same for a relay."""
    with relay.cluster.connect() as session:
        session.execute("SET ROLE pg_monitor")
        return {row[0] for row in session.execute(snippets.blocks("monitoring.md#a-managed-database")[1])}


def test_after_a_restart_of_the_source_the_relay_that_reaches_kafka_has_it(source, start, orders):
    right = start().wait_source(RUNS)
    pass_a_record(source, orders)
    wait_trouble(source)
    wrong = start(wrong_address()).wait_source("state = 'waiting' AND code = 'lacks_kafka'")
    assert "brokers are down" in wait_until(lambda: "Its worker says" in (text := wrong.alert("spare_unfit")) and text)
    assert "does not reach Kafka" in wrong.cluster.log
    wait_trouble(source, "spare_unfit")
    assert "spare_unfit" in trouble_on(wrong)
    source.cluster.restart()
    pass_a_record(source, orders)
    assert (right.value("SELECT state FROM outbox.sources"), wrong.times_fetching()) == ("running", 0)


@pytest.mark.release
def test_a_relay_without_kafka_yields_the_source_and_suggests_no_adoption(source, start, orders):
    right = start().wait_source(RUNS)
    pass_a_record(source, orders)
    right.cluster.stop()
    source.cluster.restart()
    wrong = start(wrong_address()).wait_source(RUNS)
    wrong.wait("SELECT count(*) > 0 FROM outbox._source_inbox")  # It has the source's problems by then.
    wrong.wait("SELECT bool_or(code = 'brokers_down') FROM outbox.workers")
    assert wrong.sql(ADVISES_ADOPT) == []
    enqueue(source, orders, 1, 20)
    wrong.wait_source("pending >= 20")
    right.cluster.start()
    source.wait_empty()
    pass_a_record(source, orders)
    wrong.wait_source("code = 'lacks_kafka'")
    assert wrong.times_fetching() == 1


@pytest.mark.release
def test_a_relay_without_kafka_yields_also_with_a_withdrawal_and_a_backlog_that_it_has_not_seen_whole(source, start, orders):
    first = start(rules=f"SELECT outbox.pause_topic('{orders}')")
    enqueue(source, orders, 0)
    first.wait_parked(1).call("withdraw_all(%s, 'why')", orders)
    confirm_withdrawal(first, orders)
    first.call("resume_topic(%s)", orders)
    first.wait_saved().cluster.stop()
    enqueue(source, orders, 1, 5000)
    wrong = start(wrong_address(), **{"outbox.source_parked_limit": "100kB"}).wait_source("pending > 0")
    wrong.call("set_topic('t', 3)")  # With each change of the rules, it looks whether there are withdrawals.
    first.cluster.start()
    source.wait_backlog("waiting = 0 AND dead = 1")


@pytest.mark.release
def test_a_relay_without_a_topic_says_so_and_yields_the_source_but_a_mistyped_topic_harms_none(source, start, orders):
    source.sql("SELECT outbox.subscribe_inbox('mistyped', 'odrers')")
    wrong = start(may_read=()).wait_source(RUNS)
    source.wait_backlog("code = 'may_not_read'")
    assert "OUTBOX_READ_TOPICS" in wrong.alert("subscription_failing")
    right = start()
    pass_a_record(source, orders)
    wrong.wait_source(f"code = 'lacks_topics' AND strpos(reason, '\"{orders}\"') > 0 AND reason ~ 'OUTBOX_READ_TOPICS'")
    wrong.call("allow_reading('shop', %s)", [orders])
    wrong.wait_beyond_patience("code = 'other_relay'").wait_no_alert("spare_unfit")
    assert (wrong.times_fetching(), right.times_fetching()) == (1, 1)


def test_a_relay_that_can_use_a_saved_rule_gets_the_source_from_one_that_cannot(source, start, kafka, healthy):
    old = start().wait_source(RUNS)
    server = f"CREATE SERVER second FOREIGN DATA WRAPPER outbox_kafka OPTIONS (\"bootstrap.servers\" '{kafka.bootstrap}')"
    start(rules=f"{server}; SELECT outbox.set_topic('{healthy}', server => 'second')").wait_saved()
    enqueue(source, healthy, 1, 3)
    source.wait_empty()
    old.wait_source(f"code = 'lacks_rules' AND reason ~ 'topic rule \"{healthy}\".*second'")
    assert numbers(kafka, healthy) == [1, 2, 3]


@pytest.mark.release
def test_a_spare_relay_of_another_cluster_gets_nothing_during_an_outage(source, start, make_embedded, orders):
    production, staging = make_embedded(), make_embedded()
    for cluster in (production, staging):
        cluster.create_topic(orders, 1)
    working = start(production).wait_source(RUNS)
    pass_a_record(source, orders)
    source.wait_empty()
    spare = start(staging).wait_source("code = 'other_cluster'")
    production.down()
    enqueue(source, orders, 1, 5)
    replaced, working = working, start(production).wait_source("state = 'waiting'")
    replaced.cluster.stop()  # The new relay has never reached Kafka, and lets the source wait.
    working.wait_source(RUNS)
    source.cluster.restart()
    working.wait_source(RUNS)
    spare.wait_beyond_patience("code = 'other_cluster'")
    assert (spare.times_fetching(), staging.read_all(orders)) == (0, [])
    production.up()
    source.wait_empty()
    assert [record.value for record in production.read_all(orders)][1:] == [b"1", b"2", b"3", b"4", b"5"]


@pytest.mark.release
def test_relays_that_all_lack_kafka_keep_their_places_and_an_operator_can_withdraw(source, start, embedded, orders):
    embedded.create_topic(orders, 1)
    working = start(embedded).wait_source(RUNS)
    spare = start(embedded).wait_source("code = 'other_relay'")
    embedded.down()
    working.call("pause_topic(%s)", orders)
    enqueue(source, orders, 1, 5)
    wait_trouble(source, "lacks_kafka")
    working.wait_source("pending = 5")
    spare.wait_beyond_patience("code = 'other_relay'")
    assert (working.call("withdraw_all(%s, 'why')", orders), working.times_fetching(), spare.times_fetching()) == (5, 1, 0)


@pytest.mark.release
def test_a_spare_relay_notices_by_itself_that_its_kafka_hangs(source, start, embedded, orders):
    embedded.create_topic(orders, 1)
    start(embedded).wait_source(RUNS)
    spare = start(embedded, options={"topic.metadata.refresh.interval.ms": 3_600_000})
    spare.wait_source("code = 'other_relay'")
    processes.send(embedded.pid, signal.SIGSTOP)
    try:
        spare.wait_source("code = 'lacks_kafka'")  # The working relay has nothing to send, and so does not know.
    finally:
        processes.send(embedded.pid, signal.SIGCONT)
    spare.wait_source("code = 'other_relay'")


@pytest.mark.release
def test_the_locks_of_an_application_do_not_pass_for_a_fitter_relay(source, start, orders):
    source.sql("SELECT outbox.subscribe_inbox('mistyped', 'odrers')")
    with source.connect(autocommit=True) as application:
        application.execute("SELECT pg_advisory_lock_shared(1869968483, 299999999)")
        start()
        pass_a_record(source, orders)


@pytest.mark.release
def test_relays_work_where_their_role_may_not_read_the_locks(source, start, orders):
    source.sql("REVOKE SELECT ON pg_locks FROM PUBLIC; GRANT SELECT ON pg_locks TO owner", user="postgres")
    first = start().wait_source(RUNS)
    start().wait_source("code = 'other_relay'")
    first.cluster.stop()
    pass_a_record(source, orders)


def test_the_query_for_a_managed_database_finds_a_dead_relay_and_an_inbox_that_awaits_adoption(source, start, new_relay, orders):
    relay = start().wait_source(RUNS)
    pass_a_record(source, orders)
    relay.throw_away()
    wait_trouble(source, "no_relay")
    source.cluster.sql("CREATE ROLE staging LOGIN IN ROLE relay")
    source.cluster.restart()
    relay = new_relay().add(source, rules=AT_ONCE, conninfo=source.conninfo.replace("user=relay", "user=staging"), may_read=[orders])
    relay.call("set_alert('source_away', after => '0')")
    wait_until(lambda: trouble_on(relay) == {"source_away"})
    wait_trouble(source, "copy")
    source.sql("SELECT outbox.adopt()")
    wait_trouble(source)


@pytest.mark.release
def test_relays_of_the_last_release_and_of_today_hand_over_to_each_other(source, start, make_cluster, kafka, orders, healthy):
    long_lease = {"outbox.source_timeout": "10min"}  # So a relay that takes over has been handed the source.
    source.sql("SELECT outbox.subscribe_inbox('mistyped', 'odrers')")
    with released.installed(released.LAST) as pg_config, make_cluster(long_lease, pg_config=pg_config) as older:
        Relay(older, kafka).add(source, keeps_rules=True, rules=f"SELECT outbox.pause_topic('{healthy}')", may_read=[orders])
        pass_a_record(source, orders)
        wrong = [start(wrong_address(), **long_lease), start(may_read=(), **long_lease)]
        for relay, code in zip(wrong, ["lacks_kafka", "lacks_topics"], strict=True):
            relay.wait_source(f"code = '{code}'").cluster.stop()
        newer = start(**long_lease).wait_source("code = 'other_relay'")
        enqueue(source, healthy, 1)
        older.stop()
        pass_a_record(source, orders)
        older.start()
        newer.wait_parked(1).call("resume_topic(%s)", healthy)
        newer.wait_saved()
        source.wait_empty()
        newer.cluster.stop()
        enqueue(source, healthy, 2)
        pass_a_record(source, orders)
        source.wait_empty()
    assert numbers(kafka, healthy) == [1, 2]


@pytest.mark.release
@pytest.mark.xdist_group("console")
def test_a_new_relay_is_ready_only_if_it_may_read_what_the_working_one_reads(source, kafka, orders, healthy, closing):
    tenant = Source(source.cluster, "tenant")
    tenant.sql("SELECT outbox.subscribe_inbox('s', %s)", [healthy])
    machine = closing(Machine(kafka))
    both = f"SELECT outbox.add_source('tenant', '{tenant.conninfo}'), outbox.keep_rules_in('default');"
    old = machine.start(source, machine.file(f"{both} SELECT outbox.allow_reading('tenant', '{{{healthy}}}')"), OUTBOX_READ_TOPICS=orders)
    old.wait_ready()
    pass_a_record(source, orders)
    new = machine.start(source, machine.file(both))
    new.wait_log(f'source "default": another relay may read topic "{orders}".*OUTBOX_READ_TOPICS.*unsubscribe or stop')
    new.wait_log(f'source "tenant": another relay may read topic "{healthy}"')
    assert new.request("/readyz").status == 503
    source.sql("SELECT outbox.unsubscribe('s')")
    new.wait_ready()  # although it may not read the topic of the other source
