"""What the webhook of several relays gets."""

import pytest
from harness import measured, wait_until
from harness.receiver import Receiver
from harness.source import WITHOUT_LIBRARY, Source

from .numbered import enqueue, pass_a_record

pytestmark = pytest.mark.long

OPEN = "SELECT count(*) FROM outbox._saved_alert"


@pytest.fixture
def hook(closing):
    return closing(Receiver())


@pytest.fixture
def start(new_relay, source, kafka, hook):
    def start(of=source, broker=kafka, rules="", **options):
        rules = f"SELECT outbox.set_webhook('ops', '{hook.url}'); {rules}"
        return new_relay(broker=broker).add(of, keeps_rules=True, rules=rules, **options)

    return start


def events(hook, code):
    return [(post.json["id"], post.json["status"]) for post in hook.posts if post.json["code"] == code]


def wait_all_over(hook, code):
    wait_until(lambda: set(dict(events(hook, code)).values()) == {"over"}, 30, lambda: events(hook, code))


@pytest.mark.parametrize("end", ["crash", "restart"])
@pytest.mark.release
def test_an_alert_goes_on_under_its_id_with_the_next_relay_and_gets_its_end(source, start, hook, kafka, unique, end):
    topic = kafka.create_topic(unique, 1, config={"max.message.bytes": 2000})
    old = start().wait_source("state = 'running'")
    new = start().wait_source("state = 'waiting'")
    enqueue(source, topic, 1, width=3000)
    ((first, _),) = wait_until(lambda: events(hook, "dead_letters"))
    source.wait_backlog("dead = 1")
    if end == "crash":
        wait_until(lambda: source.value(OPEN))
        old.throw_away()
    else:
        old.cluster.stop()
    new.wait("SELECT count(*) = 1 FROM outbox.dead_letters")
    if end == "restart":
        old.cluster.start()
        old.wait_source("state = 'waiting'").wait_no_alert("dead_letters")
    new.wait("SELECT count(*) = 1 FROM outbox._alert WHERE code = 'dead_letters' AND gone_at IS NULL")
    assert set(events(hook, "dead_letters")) <= {(first, "new"), (first, "repeated")}
    new.call("discard_all(%s, 'why')", topic)
    wait_all_over(hook, "dead_letters")
    assert {alert for alert, _ in events(hook, "dead_letters")} == {first}
    wait_until(lambda: source.value(OPEN) == 0)


@pytest.mark.release
@pytest.mark.timed
def test_a_relay_that_yields_ends_its_alert_for_dead_letters_after_the_next_one_has_posted_its_own(source, start, hook, kafka, unique):
    topic = kafka.create_topic(unique, 1, config={"max.message.bytes": 2000})
    source.sql("SELECT outbox.subscribe_inbox('s', %s)", [topic])
    start()
    enqueue(source, topic, 1, width=3000)
    ((first, _),) = wait_until(lambda: events(hook, "dead_letters"))
    fitter = start(may_read=[topic])
    wait_until(lambda: (first, "over") in events(hook, "dead_letters"))
    fitter.alert("dead_letters")
    measured("alerts that were open before the first one ended", events(hook, "dead_letters").index((first, "over")), at_least=2)
    fitter.call("discard_all(%s, 'why')", topic)
    wait_all_over(hook, "dead_letters")


@pytest.mark.release
def test_the_working_relay_ends_the_alerts_of_a_spare_one_that_is_gone(source, start, hook, orders):
    source.sql("SELECT outbox.subscribe_inbox('s', %s)", [orders])
    at_once = "SELECT outbox.set_alert('spare_unfit', after => '0'), outbox.set_alert('topic_paused', after => '0')"
    working = start(rules=f"{at_once}, outbox.pause_topic('unused')", may_read=[orders])
    working.wait_source("state = 'running'").alert("topic_paused")
    spare = start(rules=at_once)
    spare.alert("spare_unfit")
    spare.alert("topic_paused")
    wait_until(lambda: len(events(hook, "spare_unfit") + events(hook, "topic_paused")) == 3)
    spare.cluster.stop()
    wait_all_over(hook, "spare_unfit")
    assert list(dict(events(hook, "topic_paused")).values()) == ["new", "new"], "both have posted the pause, which lasts"
    working.call("resume_topic('unused')")
    wait_all_over(hook, "topic_paused")


@pytest.mark.release
def test_a_spare_relay_stays_unfit_while_its_source_is_away_and_a_copy_of_that_ends_no_alert(source, start, hook, make_cluster, orders):
    source.sql("SELECT outbox.subscribe_inbox('s', %s)", [orders])
    start(may_read=[orders]).wait_source("state = 'running'")
    spare = start(rules="SELECT outbox.set_alert('spare_unfit', after => '0')")
    wait_until(lambda: source.value(OPEN))
    dump = source.cluster.dump("--data-only", "--table=outbox._saved_alert", dbname="shop")
    source.cluster.stop()
    copy = Source(make_cluster(WITHOUT_LIBRARY))
    copy.cluster.restore(dump, "shop")
    of_copy = start(copy)
    wait_until(lambda: copy.value("SELECT saved_by = (SELECT relay FROM outbox.backlog) FROM outbox._saved_alert"))
    spare.wait_source("state = 'backing_off' AND since < now() - interval '3 s'")
    assert of_copy.sql("SELECT id FROM outbox.alerts WHERE code = 'spare_unfit'") == []
    assert [status for _, status in events(hook, "spare_unfit")] == ["new"]


@pytest.mark.release
def test_an_outage_of_kafka_posts_one_alert_for_each_service_which_names_its_database(source, start, hook, embedded):
    codes = ["worker_backing_off", "subscription_failing", "pending_age", "source_stalled"]
    soon = "SELECT " + ", ".join(f"outbox.set_alert('{code}', after => '2 s')" for code in codes)
    services = {"shop": source, "billing": Source(source.cluster, "billing")}
    relays = []
    for name, service in services.items():
        topics = [embedded.create_topic(name, 1), embedded.create_topic(f"{name}.more", 1)]
        service.sql("SELECT outbox.subscribe_inbox('s', %s), outbox.subscribe_inbox('t', %s)", topics)
        relays.append(start(service, embedded, may_read=topics))
        pass_a_record(service, name)
        relays[-1].sql(soon)
    embedded.down()
    for relay, (name, service) in zip(relays, services.items(), strict=True):
        enqueue(service, name, 1)
        relay.wait("SELECT count(*) = 2 FROM outbox.alerts WHERE code = 'subscription_failing' AND since < now() - interval '5 s'")
        relay.wait("SELECT count(told_at) > 0 FROM outbox.alerts").wait("SELECT waiting = 0 FROM outbox.webhooks")
    posted = sorted((post.json["source"], post.json["message"]) for post in hook.posts)
    assert [name for name, _ in posted] == ["billing", "shop"]
    for name, message in posted:
        assert f'the relay of source "{name}" (database "{name}" at 127.0.0.1), since' in message


@pytest.mark.release
def test_the_alert_of_a_subscription_names_only_its_source_and_says_where_to_act(source, start, hook, orders):
    relay = start(may_read=[orders]).add(Source(source.cluster, "billing"))
    source.sql("SELECT outbox.subscribe_inbox('s', %s)", [orders])
    enqueue(source, orders, 1)
    wait_until(lambda: source.sql("SELECT outbox.fail(lease, 'why', false) FROM outbox.receive('s')"))
    assert 'in source "shop"; follow any advice in that database' in relay.alert("dead_records")
    wait_until(lambda: hook.posts)
    relay.call("test_webhook('ops')")
    wait_until(lambda: len(hook.posts) == 2)
    assert [post.json["source"] for post in hook.posts] == ["shop", "billing, shop"]
