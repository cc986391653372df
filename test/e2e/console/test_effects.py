"""A control does what it shows, does it once, and says afterwards what has happened."""

import contextlib
import json
import socket
import socketserver
import threading

import pytest
from harness import wait_until
from harness.browser import DOWN, ENTER, SELECT_ALL, TAB
from harness.console import Console
from harness.console_stage import TOO_LARGE


@pytest.fixture
def browser(chromium, shared_stage):
    yield chromium
    chromium.open("about:blank")
    shared_stage.clear()


@pytest.fixture
def stage(shared_stage):
    return shared_stage


def park(stage, topic, count):
    """Kafka lacks the topic."""
    ids = stage.enqueue_many(count, topic=topic)
    parked = "SELECT 1 FROM outbox.parked_messages WHERE message_id = %s AND reason LIKE '%%unknown to Kafka%%'"
    wait_until(lambda: stage.sql(parked, ids[-1]))
    return ids


def is_paused(stage, topic):
    return bool(stage.sql("SELECT 1 FROM outbox.topics WHERE topic = %s AND pause IS NOT NULL", topic))


def published_ids(stage, topic):
    waiting = "SELECT 1 FROM outbox.messages WHERE topic = %s AND state IN ('pending', 'parked')"
    wait_until(lambda: not stage.sql(waiting, topic))
    return [record.id for record in stage.kafka.read_all(topic)]


@pytest.mark.release
def test_a_redirect_takes_what_it_has_counted_and_nothing_that_was_withdrawn(browser, stage, unique):
    right, wrong = stage.kafka.create_topic(unique, partitions=1), f"{unique}.wrong"
    withdrawn, withdrawn_meanwhile, *ids = park(stage, wrong, 4)
    stage.withdraw(wrong, withdrawn)
    browser.open(f"{stage.console.link}#topic/{wrong}")
    browser.click("#detail", "Redirect or discard")
    browser.wait_text("#give-up[open]", "3 messages", "leaves out 1 withdrawn message")
    stage.withdraw(wrong, withdrawn_meanwhile)
    later = park(stage, wrong, 1)
    browser.find("#give-up-to").send_keys(SELECT_ALL, right, ENTER)
    browser.wait_text("#outcome", "Redirected 2 messages.", "1 had changed meanwhile")
    assert published_ids(stage, right) == ids
    assert stage.dead_ids() == {withdrawn, withdrawn_meanwhile} and not is_paused(stage, wrong)
    assert stage.sql("SELECT message_id::text FROM outbox.parked_messages") == [tuple(later)]


@pytest.mark.release
def test_a_redirect_takes_a_dead_letter_before_the_messages_behind_it(browser, stage, unique):
    roomy = stage.kafka.create_topic(unique, partitions=1)
    ids = [stage.dead_letter(key=b"k"), stage.enqueue(b"{}", b"k")]
    wait_until(lambda: stage.sql("TABLE outbox.parked_messages"))
    browser.open(f"{stage.console.link}#dead")
    browser.click("#dead-letters", "1 message behind it")
    browser.wait_text("#detail", "1 message behind it", ids[1])
    stage.sql("SELECT outbox.pause_topic(%s)", stage.topic)  # as a browser leaves it that has crashed during a redirect
    browser.click("#detail", stage.topic)
    browser.click("#detail", "Redirect or discard")
    browser.wait_text("#give-up[open]", "1 waiting message and 1 dead letter")
    browser.find("#give-up-to").send_keys(SELECT_ALL, roomy, ENTER)
    browser.wait_text("#outcome", "Redirected 2 messages.")
    assert published_ids(stage, roomy) == ids and is_paused(stage, stage.topic)


@contextlib.contextmanager
def held_up_withdrawal(stage):
    """Yields a function that waits for a withdrawal to be held up, and returns its process."""
    with stage.cluster.connect(stage.database) as other:
        other.execute("LOCK outbox._withdrawn IN SHARE UPDATE EXCLUSIVE MODE")
        waiting = "SELECT pid FROM pg_locks WHERE relation = 'outbox._withdrawn'::regclass AND NOT granted"
        yield lambda: wait_until(lambda: stage.sql(waiting))[0][0]


@pytest.mark.release
def test_a_reload_during_a_redirect_ends_its_pause_and_leaves_nothing_half_done(browser, stage, unique):
    right, wrong = stage.kafka.create_topic(unique, partitions=1), f"{unique}.wrong"
    ids = park(stage, wrong, 25)
    browser.open(f"{stage.console.link}#topic/{wrong}")
    browser.click("#detail", "Redirect or discard")
    with held_up_withdrawal(stage) as held_up:
        browser.find("#give-up[open] #give-up-to").send_keys(SELECT_ALL, right, ENTER)
        process = held_up()
        browser.driver.refresh()
    wait_until(lambda: not is_paused(stage, wrong))
    wait_until(lambda: not stage.sql("SELECT 1 FROM pg_stat_activity WHERE pid = %s AND state = 'active'", process))
    assert stage.dead_ids() == set() and published_ids(stage, right) in ([], ids)


@pytest.mark.release
def test_a_discard_that_fails_publishes_nothing_that_waited_behind_a_dead_letter(browser, stage):
    letter, behind = stage.dead_letter(key=b"k"), stage.enqueue(b"{}", b"k")
    wait_until(lambda: stage.sql("TABLE outbox.parked_messages"))
    browser.open(f"{stage.console.link}#topic/{stage.topic}")
    browser.click("#detail", "Redirect or discard")
    with held_up_withdrawal(stage) as held_up:
        browser.find("#give-up[open] #give-up-reason").send_keys("a test", ENTER)
        stage.sql("SELECT pg_cancel_backend(%s)", held_up())
        browser.wait_text("#give-up-outcome", "Discarded 0 messages.", "Stopped with 2 left.")
    assert stage.dead_ids() == {letter} and not is_paused(stage, stage.topic)
    assert stage.sql("SELECT message_id::text FROM outbox.parked_messages") == [(behind,)]


@pytest.mark.release
def test_a_redirect_is_refused_while_the_rest_of_a_key_waits_at_its_source(browser, stage):
    letter = stage.dead_letter(key=b"k")
    stage.enqueue(b"{}", b"k")
    wait_until(lambda: stage.sql("TABLE outbox.parked_messages"))
    stage.sql("INSERT INTO outbox._left_behind VALUES (%s, 'east', 3)", letter)
    browser.open(f"{stage.console.link}#topic/{stage.topic}")
    browser.click("#detail", "Redirect or discard")
    browser.wait_text("#outcome", "cannot reach 3 messages")
    stage.sql("DELETE FROM outbox._left_behind")
    browser.click("#detail", "Redirect or discard")
    browser.wait_text("#give-up[open]", "1 waiting message and 1 dead letter")


def test_a_redirect_does_not_depend_on_the_defaults_of_its_role(stage, unique, closing):
    right, wrong = stage.kafka.create_topic(unique, partitions=1), f"{unique}.wrong"
    ids = park(stage, wrong, 2)
    stage.sql(f"CREATE ROLE {unique} LOGIN IN ROLE {stage.role}; ALTER ROLE {unique} SET default_transaction_isolation = serializable")
    stage.sql("SELECT outbox.pause_topic(%s)", wrong)
    console = closing(Console(stage.cluster, stage.database, unique))
    assert console.post("give-up", topic=wrong, to=right, ids=ids, letters=0).text == "2"
    stage.sql("SELECT outbox.resume_topic(%s)", wrong)
    assert published_ids(stage, right) == ids


def enqueue_the_last_first(stage, topic):
    """Returns the ids in the order of the commits. They are more than the first part of an action takes."""
    with stage.cluster.connect(stage.database) as slow:
        (last,) = slow.execute("SELECT outbox.enqueue(%s, '{}', 'k')::text", [topic]).fetchone()
        return [stage.enqueue(b"{}", b"k", topic=topic) for _ in range(25)] + [last]


@pytest.mark.release
def test_resending_all_keeps_the_order_of_the_commits(browser, stage, unique):
    topic = stage.kafka.create_topic(unique, partitions=1)
    stage.sql("SELECT outbox.pause_topic(%s)", topic)
    ids = enqueue_the_last_first(stage, topic)
    stage.sql("SELECT outbox.withdraw_all(%s, 'a test')", topic)
    stage.sql("SELECT outbox.resume_topic(%s)", topic)
    browser.open(f"{stage.console.link}#dead/{topic}")
    browser.click("#reasons", "Resend all")
    browser.click("#confirm[open]", "Resend")
    browser.wait_text("#outcome", "Resent 26 dead letters.")
    assert published_ids(stage, topic) == ids


@pytest.mark.release
def test_a_redirect_keeps_the_order_of_the_commits(browser, stage, unique):
    right, wrong = stage.kafka.create_topic(unique, partitions=1), f"{unique}.wrong"
    ids = enqueue_the_last_first(stage, wrong)
    wait_until(lambda: len(stage.sql("TABLE outbox.parked_messages")) == len(ids))
    browser.open(f"{stage.console.link}#topic/{wrong}")
    browser.click("#detail", "Redirect or discard")
    browser.find("#give-up[open] #give-up-to").send_keys(SELECT_ALL, right, ENTER)
    browser.wait_text("#outcome", "Redirected 26 messages.")
    assert published_ids(stage, right) == ids


@pytest.mark.release
def test_discarding_all_records_takes_those_that_are_held_behind_a_dead_one(browser, stage, unique):
    topic = stage.dead_records(unique, [("E1", "no stock")])
    stage.sql("SELECT outbox.enqueue(%s, '{}', '0') FROM generate_series(1, 24)", topic)
    wait_until(lambda: len(stage.sql("SELECT 1 FROM outbox.inbox WHERE state = 'held'")) == 24)
    browser.open(f"{stage.console.link}#subscription/{unique}?state=all")
    browser.click("#records", "Discard all 25")
    browser.find("#confirm[open] #confirm-reason").send_keys("a test", ENTER)
    browser.wait_text("#outcome", "Discarded")
    assert browser.text("#outcome") == "Discarded 25 records." and not stage.sql("TABLE outbox.inbox")


@pytest.mark.parametrize("button", ["Discard 2 selected", "Discard all 2"])
@pytest.mark.release
def test_a_record_that_a_colleague_has_resent_is_not_discarded(browser, stage, unique, button):
    stage.dead_records(unique, [("E1", "no stock")] * 2)
    browser.open(f"{stage.console.link}#subscription/{unique}?state=all")
    if "selected" in button:
        browser.find("#records .bulk input").click()
    browser.click("#records", button)
    reason = browser.find("#confirm[open] #confirm-reason")
    stage.sql("SELECT outbox.resend_records(%s, key => '0')", unique)
    ((lease,),) = stage.sql("SELECT lease FROM outbox.receive(%s)", unique)
    reason.send_keys("a test", ENTER)
    browser.wait_text("#outcome", "Discarded 1 record.", "1 had changed meanwhile")
    browser.wait_text("#records tbody", "leased")
    assert "selected" not in browser.text("#records")
    stage.sql("SELECT outbox.complete(%s)", lease)


def withdraw_after_a_resend(browser, stage, message_id):
    browser.wait_refreshed()
    stage.sql("SELECT outbox.pause_topic(%s)", stage.topic)
    stage.sql("SELECT outbox.resend(%s)", message_id)
    stage.withdraw(stage.topic, message_id)


@pytest.mark.parametrize("count", [1, 2])
@pytest.mark.release
def test_a_dead_letter_that_a_colleague_has_withdrawn_since_the_question_is_not_resent(browser, stage, count):
    ids = [stage.dead_letter() for _ in range(count)]
    browser.open(f"{stage.console.link}#dead")
    browser.click("#dead-letters", f"Resend all {count}")
    browser.find("#confirm[open]")
    withdraw_after_a_resend(browser, stage, ids[0])
    browser.confirm()
    browser.wait_text("#outcome", "Resent")
    assert "1 had changed meanwhile" in browser.text("#outcome")
    assert stage.sql("SELECT error_code FROM outbox.dead_letters WHERE message_id = %s", ids[0]) == [(-1000,)]


@pytest.mark.release
def test_the_editor_sends_only_the_letter_that_it_shows_and_enter_adds_nothing_to_a_key(browser, stage):
    letter = stage.dead_letter(key=b"k")
    browser.open(f"{stage.console.link}#dead")
    browser.click("#dead-letters", "Correct")
    browser.find("#editor[open] #editor-key").send_keys(SELECT_ALL, "k2", ENTER)
    assert browser.find("#editor-key").get_property("value") == "k2"
    withdraw_after_a_resend(browser, stage, letter)
    browser.find("#editor-resend").click()
    browser.wait_text("#editor-outcome", "has changed")
    assert stage.sql("SELECT key, error_code FROM outbox.dead_letters") == [("k", -1000)]


@pytest.mark.release
def test_a_short_filter_of_answers_matches_what_is_shown_and_no_part_of_an_id(stage, unique):
    message_id = stage.late_answers(stage.kafka.create_topic(unique, partitions=1), ["bank", "mail"])
    for text, total in {message_id[6:11]: 0, message_id: 2, "bank": 1}.items():
        assert stage.console.get("answers-page", page=json.dumps({"text": text}))["total"] == total


@pytest.mark.release
def test_the_address_of_a_period_has_its_time_zone(browser, stage):
    stage.sql("SELECT outbox.pause_topic(%s)", stage.topic)
    stage.enqueue(b"{}")
    browser.open(f"{stage.console.link}#topic/{stage.topic}")
    browser.driver.execute_cdp_cmd("Emulation.setTimezoneOverride", {"timezoneId": "America/St_Johns"})
    try:
        browser.find("#waiting [name=since]").send_keys("2020-01-31 14:05", TAB)
        assert browser.evaluate("new URLSearchParams(location.hash.split('?')[1]).get('since')") == "2020-01-31 14:05 -03:30"
        browser.wait_refreshed()
        browser.wait_text("#waiting", "Withdraw all 1")
    finally:
        browser.driver.execute_cdp_cmd("Emulation.setTimezoneOverride", {"timezoneId": ""})


@pytest.mark.release
def test_each_menu_shows_what_was_chosen(browser, stage, unique):
    topic = stage.dead_records(unique, [("E1", "no stock"), ("E2", "no stock")])
    stage.late_answers(topic, ["bank", "mail", "post"])
    stage.dead_letter()
    for page, menu, choice in [
        ("answers", "#answers [name=consumer]", "bank"),
        (f"subscription/{unique}", "#records [name=state]", "failed"),
        ("records", "#records [name=code]", "E1"),
        ("dead", "#dead-letters [name=topic]", stage.topic),
    ]:
        browser.open(f"{stage.console.link}#{page}")
        browser.choose(menu, choice)
        assert browser.chosen(menu) == choice
    browser.choose(menu, "")
    assert browser.chosen(menu) == "all topics"

    browser.go("Missing answers")
    menu = "#answers [name=consumer]"
    for consumer in ("bank", "mail"):
        browser.find(menu).send_keys(DOWN)
        browser.wait_text("#answers tbody tr:only-child", consumer)
        assert browser.chosen(menu) == consumer
    browser.click("#answers", "Waive all 1")
    browser.find("#confirm[open] #confirm-reason").send_keys("a test", ENTER)
    browser.wait_text("#answers", "No such answer is missing")
    assert browser.chosen(menu) == "mail" and stage.sql("SELECT consumer FROM outbox.waived_acks WHERE topic = %s", topic) == [("mail",)]


@pytest.mark.release
def test_the_second_click_of_a_double_click_does_not_undo_the_first(browser, stage, unique):
    stage.dead_records(unique, [])
    for page in ("topics", f"topic/{stage.topic}", f"subscription/{unique}"):
        browser.open(f"{stage.console.link}#{page}")
        for before, after in ("Pause", "Resume"), ("Resume", "Pause"):
            browser.wait_text("#tools", before)
            point = browser.centre_of("#tools button")
            browser.click_at(point, 1)
            browser.wait_text("#tools", after)
            outcome = browser.text("#outcome")
            browser.click_at(point, 2)
            assert browser.text("#outcome") == outcome, page


@contextlib.contextmanager
def bad_tunnel(console, repeats):
    """It loses the answer to each change. With `repeats` it sends the request again, as a browser does on a connection that it has kept."""

    def ask(request):
        with socket.create_connection(("127.0.0.1", console.port)) as upstream, upstream.makefile("rb") as answer:
            upstream.sendall(request)
            return answer.read()

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            head = b""
            while (line := self.rfile.readline()).strip():
                head += line
            if not head:
                return
            length = int(head.lower().partition(b"content-length:")[2].partition(b"\r")[0] or 0)
            request = head + b"\r\n" + self.rfile.read(length)
            answer = ask(request)
            if request.startswith(b"POST"):
                answer = ask(request) if repeats else b""
            with contextlib.suppress(OSError):
                self.wfile.write(answer)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield console.link.replace(f":{console.port}/", f":{server.server_address[1]}/")
        finally:
            server.shutdown()


@pytest.mark.release
@pytest.mark.parametrize("repeats", [False, True])
def test_a_change_whose_answer_is_lost_has_an_unknown_result(browser, stage, unique, repeats):
    stage.late_answers(stage.kafka.create_topic(unique, partitions=1), ["bank", "mail"])
    stage.dead_letter(), stage.dead_letter()
    with bad_tunnel(stage.console, repeats) as link:
        for page, rows, button, words, empty in [
            ("dead", "#dead-letters", "Discard all 2", "2 dead letters", "There are no dead letters"),
            ("answers", "#answers", "Waive all 2", "2 answers", "No such answer is missing"),
        ]:
            browser.open(f"{link}#{page}")
            browser.click(rows, button)
            browser.find("#confirm[open] #confirm-reason").send_keys("a test", ENTER)
            browser.find("#outcome[aria-busy=false]:not(:empty)")
            assert browser.text("#outcome").startswith(f"The result is not known for {words}.") and "left" not in browser.text("#outcome")
            browser.wait_text(rows, empty)
        browser.go("Topics")
        browser.click("#tools", "Pause publishing")
        browser.wait_text("#outcome", "The result is not known.")
        browser.wait_text("#tools", "Resume publishing")


@pytest.mark.release
def test_a_search_follows_its_messages_and_pauses_no_topic_for_one_that_has_gone(browser, stage, unique):
    topic = stage.kafka.create_topic(unique, partitions=1)
    stage.sql("SELECT outbox.expect_ack(%s, 'bank')", topic)
    message_id = park(stage, f"{unique}.late", 1)[0]
    browser.open(f"{stage.console.link}#search?text={message_id}")
    browser.click("#found", "Withdraw")
    browser.wait_text("#confirm[open]", "has to be paused first")
    stage.kafka.create_topic(f"{unique}.late", partitions=1)
    wait_until(lambda: not stage.sql("UPDATE outbox.parked_messages SET next_attempt_at = now() RETURNING 1"), interval=0.5)
    browser.wait_text("#found [data-label=State]:is(td)", "published")
    browser.find("#confirm-reason").send_keys("a test", ENTER)
    browser.wait_text("#outcome", "Withdrew 0 messages.", "no longer waited")
    assert "paused" not in browser.text("#outcome") and not is_paused(stage, f"{unique}.late")
    assert "Withdraw" not in browser.text("#found")

    message_id = stage.enqueue(b"{}", topic=topic)
    browser.find("#search-text").send_keys(SELECT_ALL, message_id, ENTER)
    browser.wait_text("#found", 'consumer "bank": waiting')
    stage.sql("SELECT outbox.ack(%s, 'bank')", message_id)
    browser.wait_text("#found", 'consumer "bank": acked')


@pytest.mark.release
def test_a_correction_that_fails_again_says_so_in_view_on_each_page(browser, stage):
    message_id = stage.dead_letter(key=b"k")
    for page, rows in ("dead", "#dead-letters"), (f"message/{message_id}", "#detail"), (f"search?text={message_id}", "#found"):
        browser.open(f"{stage.console.link}#{page}")
        browser.resize(390, 700)
        browser.click(rows, "Correct")
        browser.find("#editor[open] #editor-key").send_keys("2")
        browser.find("#editor-topic").send_keys(ENTER)
        browser.wait_text("#fates", "It failed again", "max.message.bytes")
        assert browser.is_in_view("#fates"), page
    assert stage.sql("SELECT resends, payload_bytes FROM outbox.dead_letters") == [(3, TOO_LARGE)]
