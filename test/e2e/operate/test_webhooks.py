"""Alerts reach HTTP servers: in each format, in order, whatever another one does, and not from a copy."""

import base64
import hmac
import re
import time

import pytest
from harness import install_outbox, snippets, wait_until
from harness.receiver import Receiver

SECRET = "SEC" + "0123456789abcdef" * 4  # as long as DingTalk's: longer than a block of SHA-256
# A database without a Kafka server has this alert at once.
PROVOKE = "SELECT outbox.set_alert('worker_unconfigured', after => '0')"
WAITING = "SELECT sum(waiting) FROM outbox.webhooks"
LAST_ERROR = "SELECT last_error FROM outbox.webhooks"


def signed(key, text):
    return base64.b64encode(hmac.digest(key.encode(), text.encode(), "sha256")).decode()


@pytest.mark.basic
def test_each_format_is_as_its_receiver_wants_it(shared_cluster, database, closing):
    template = '{"key": "{{secret}}", "alert": {"title": "{{code}} {{status}} – größer", "body": "{{message}}"}}'
    answers = {"dingtalk": '{"errcode":0,"errmsg":"ok"}', "feishu": '{"code":0,"msg":"success"}', "slack": "ok", "json": "", template: ""}
    receivers = [closing(Receiver(answer)) for answer in answers.values()]
    with shared_cluster.connect(database) as c:
        c.execute(PROVOKE)
        for n, (its, receiver) in enumerate(zip(answers, receivers, strict=True)):
            url, secret = f"{receiver.url}?access_token=t", None if its == "slack" else SECRET
            c.execute("SELECT outbox.set_webhook(%s, %s, %s, %s)", [str(n), url, its, secret])
    wait_until(lambda: all(receiver.posts for receiver in receivers) and shared_cluster.value(WAITING, dbname=database) == 0)
    dingtalk, feishu, slack, plain, filled = (receiver.posts[0] for receiver in receivers)

    message = plain.json["message"]
    assert message == f'outbox alert worker_unconfigured (outbox worker 1) in database "{database}" since {{since}}: {{text}}'.format(
        **plain.json
    )
    assert plain.headers["X-Outbox-Signature"] == "sha256=" + hmac.digest(SECRET.encode(), plain.body, "sha256").hex()
    assert plain.headers["Content-Type"] == "application/json; charset=utf-8"
    assert filled.json == {"key": SECRET, "alert": {"title": "worker_unconfigured new – größer", "body": message}}
    assert slack.json == {"text": message, "mrkdwn": False}

    milliseconds, seconds = dingtalk.query["timestamp"], feishu.json["timestamp"]
    assert abs(int(milliseconds) / 1000 - time.time()) < 3600 > abs(int(seconds) - time.time())
    assert dingtalk.query == {"access_token": "t", "timestamp": milliseconds, "sign": signed(SECRET, f"{milliseconds}\n{SECRET}")}
    assert dingtalk.json == {"msgtype": "text", "text": {"content": message}}
    sign = signed(f"{seconds}\n{SECRET}", "")
    assert feishu.json == {"timestamp": seconds, "sign": sign, "msg_type": "text", "content": {"text": message}}
    wait_until(lambda: not shared_cluster.backends("outbox webhook", database), message="the process ends")


def test_the_template_for_pagerduty_opens_and_resolves_one_incident(warm, closing):
    request = """
        SELECT convert_from(request.body, 'UTF8')::jsonb
        FROM outbox.webhooks,
             gen_random_uuid() AS id,
             unnest(ARRAY['new', 'repeated', 'over']) AS status,
             outbox._webhook_request(format, '', 'key', outbox._event(id, status, 'c', 's', now(), repeat('x', 2000)), now()) AS request"""
    warm.execute(re.sub("https://[^']+", closing(Receiver()).url, snippets.snippet("monitoring.md#webhooks")))
    bodies = [body for (body,) in warm.execute(request)]
    assert [body["event_action"] for body in bodies] == ["trigger", "trigger", "resolve"]
    assert {(body["routing_key"], body["dedup_key"]) for body in bodies} == {("key", bodies[0]["dedup_key"])}
    assert bodies[0]["payload"].keys() >= {"summary", "source", "severity"} and len(bodies[0]["payload"]["summary"]) <= 1024


def test_a_robot_that_refuses_a_template_with_status_200_has_not_taken_the_event(warm):
    wecom, feishu, other = '{"msgtype": "text"}', '{"msg_type": "text"}', '{"text": ""}'
    for template, answer, refusal in [
        (wecom, '{"errcode": 93000, "errmsg": "invalid webhook url /secret"}', "the robot answers 93000"),
        ("json", '{"errcode": 40008, "errmsg": "invalid message type"}', None),
        (feishu, '{"code": 19024, "msg": "Key Words Not Found"}', "the robot answers 19024"),
        (wecom, '{"errcode": 0, "errmsg": "ok"}', None),
        (feishu, '{"code": 0}', None),
        *((other, answer, None) for answer in ('{"code": 1}', '{"errcode": 200}', '{"errcode": "ok"}', "[]", "ok", "")),
    ]:
        assert warm.execute("SELECT outbox._webhook_refusal(%s, 200, %s)", [template, answer]).fetchone() == (refusal,)


@pytest.mark.long
def test_a_receiver_that_hangs_delays_nothing_and_gets_all_in_order_later(cluster, embedded, closing):
    hanging, good = closing(Receiver()), closing(Receiver())
    hanging.answers.clear()
    cluster.create_extension()
    cluster.sql("SELECT outbox.set_webhook('hanging', %s), outbox.set_webhook('good', %s)", [hanging.url, good.url])
    cluster.sql(f"{PROVOKE}, outbox.set_alert('webhook_failing', after => '0')")

    def got(receiver, code):
        return [*dict.fromkeys(post.json["status"] for post in receiver.posts if post.json["code"] == code)]

    wait_until(lambda: hanging.posts)
    install_outbox(cluster, embedded)
    assert cluster.value("SELECT outbox.wait_published(%s, '2 min')", [cluster.value("SELECT outbox.enqueue('orders', 'x')")])
    wait_until(lambda: got(good, "worker_unconfigured") == ["new", "over"] and got(good, "webhook_failing"))
    assert cluster.value("SELECT text FROM outbox.alerts WHERE subject = 'hanging'") == "alerts do not arrive: Timeout was reached"
    wait_until(lambda: len(hanging.posts) > 1)
    cluster.restart()
    hanging.answers.set()
    wait_until(lambda: got(hanging, "worker_unconfigured") == ["new", "over"])
    assert "secret-path" not in cluster.log


@pytest.mark.parametrize("way", ["template", *(way for way in ("dump", "base backup"))])
@pytest.mark.release
def test_a_copy_is_silent_before_adopt_and_says_why(way, cluster, closing):
    receiver = closing(Receiver())
    cluster.create_extension()
    if way != "template":  # Without a segment, nothing but the webhook shows that the database is a copy.
        cluster.sql("SELECT outbox.roll()")
    cluster.psql("SELECT outbox.set_alert(code, false) FROM outbox.alert_rules")
    cluster.sql("SELECT outbox.set_webhook('ops', %s)", [receiver.url])
    if way == "base backup":
        copy = closing(cluster.base_backup()).connect(autocommit=True)
    elif way == "template":
        cluster.sql("CREATE DATABASE copy TEMPLATE postgres", dbname="template1")
        copy = cluster.connect("copy", autocommit=True)
    else:
        cluster.restore(cluster.dump("--schema-only"), cluster.createdb("copy"))
        copy = cluster.connect("copy", autocommit=True)
    copy.execute("SELECT outbox.test_webhook('ops')")
    copy.execute("SELECT outbox.set_alert(c, true, '0', NULL, '1 s') FROM unnest(ARRAY['awaiting_adoption', 'worker_unconfigured']) c")
    wait_until(lambda: copy.execute("SELECT 1 FROM outbox.alerts WHERE times_told > 1").fetchall())
    assert receiver.posts == [] and copy.execute(WAITING).fetchone() == (1,)
    assert re.fullmatch(r"nothing is posted: .* SELECT outbox.adopt\(\)", copy.execute(LAST_ERROR).fetchone()[0] or "")
    copy.execute("SELECT outbox.adopt()")
    assert wait_until(lambda: receiver.posts)[0].json["code"] == "test"
    wait_until(lambda: copy.execute(LAST_ERROR).fetchone() == (None,))
    copy.execute("ALTER SYSTEM SET outbox.enabled = off")
    copy.execute("SELECT pg_reload_conf()")
    wait_until(lambda: "outbox.enabled is off" in (copy.execute(LAST_ERROR).fetchone()[0] or ""))


def test_later_events_pass_one_that_is_refused_and_the_answer_is_shown_without_secrets(shared_cluster, database, closing):
    receiver = closing(Receiver("<p>text not allowed\r\nfor %2Fsecret-path with T0ps3cret</p>"))
    receiver.status = 400
    with shared_cluster.connect(database, autocommit=True) as c:
        c.execute("SELECT outbox.set_alert(code, false) FROM outbox.alert_rules")
        c.execute("SELECT outbox.set_webhook('ops', %s, secret => 'T0ps3cret'), outbox.test_webhook('ops')", [receiver.url])
        error = wait_until(lambda: c.execute(LAST_ERROR).fetchone()[0])
        assert error == "HTTP status 400: <p>text not allowed for %2F***-*** with ***</p>"
        # Its next attempt but one is minutes away.
        c.execute("UPDATE outbox._webhook_event SET attempts = 7")
        wait_until(lambda: c.execute("SELECT 1 FROM outbox._webhook_event WHERE attempts > 7").fetchone())
        receiver.status = 200
        c.execute("SELECT outbox.test_webhook('ops')")
        wait_until(lambda: len({post.json["id"] for post in receiver.posts}) == 2 and c.execute(WAITING).fetchone() == (1,))
