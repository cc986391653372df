"""The page alone names a cause and its remedy, on a desktop and a phone. With OUTBOX_PICTURES=folder the tests leave screenshots there."""

import contextlib

import pytest
from harness import install_outbox, wait_until
from harness.browser import ENTER
from harness.console import Console
from harness.console_stage import Stage
from harness.late_cluster import LateCluster
from harness.registry import Registry, framed
from harness.source import Source
from harness.subscriber import ARGUMENTS, produce

from receive.test_delivered_and_acked import commit


@pytest.fixture(scope="module")
def stage(kafka):
    """The tests share it, so each fixes what it has broken."""
    with LateCluster() as cluster, contextlib.ExitStack() as stack:
        stage = Stage(cluster, cluster.createdb_with_extension("sales"), kafka, stack.enter_context, topic="sales.orders", role="ops")
        stage.monitor = stage.console_of_monitor()
        stage.enqueue_many(20)
        stage.sql("SELECT outbox.drain()")
        yield stage


@pytest.fixture
def browser(chromium, stage):
    chromium.open(stage.console.link)
    yield chromium
    chromium.open("about:blank")


@pytest.mark.release  # the page watches a consumer for 15 s before it calls it stalled
def test_a_frozen_consumer_is_never_all_is_well(browser, stage):
    topic = stage.kafka.create_topic("sales.invoices", partitions=1)
    produce(stage.kafka, topic, range(30))
    commit(stage.kafka, "billing", topic, {0: 5})
    stage.sql("SELECT outbox.watch_group(%s, 'billing')", topic)
    browser.go("Consumers")
    browser.wait_text("#groups", "billing", "25")
    browser.go("Overview")
    assert "All is well" not in browser.text("#problems")
    browser.wait_text("#problems", 'group "billing" of topic "sales.invoices" does not move', "25 records behind", "Restart them")
    browser.check_widths("frozen-consumer")
    browser.open(stage.monitor.link)
    browser.wait_text("#problems", '"billing" is 25 records behind')
    commit(stage.kafka, "billing", topic, {0: 30})
    browser.wait_text("#problems", "All is well")


@pytest.mark.release
def test_a_failing_function_is_named_and_its_dead_records_are_settled(browser, stage):
    def define(body):
        stage.sql(f"CREATE OR REPLACE FUNCTION book({ARGUMENTS}) RETURNS void LANGUAGE plpgsql AS $$ BEGIN {body} END $$")

    topic = stage.kafka.create_topic("sales.payments", partitions=1)
    define("RAISE 'no account <i>7</i>';")
    produce(stage.kafka, topic, ['{"account": 7}', '{"account": 7, "again": true}', "{}"])
    subscribe = "SELECT outbox.subscribe('ledger', %s, 'book', 'earliest', attempts => %s::int, backoff => '0.2 s', backoff_cap => '0.2 s')"
    stage.sql(subscribe, topic, 1000)
    browser.wait_text("#problems", 'book of subscription "ledger" fails', "no account <i>7</i>", "Fix the function")
    browser.check_widths("failing-function")
    stage.sql("SELECT outbox.subscribe('ledger', %s, 'book', attempts => 1)", topic)
    browser.wait_text("#problems", "3 dead records")
    browser.click("#problems", "Show details")
    browser.wait_text("#records", '{"account": 7}', "no account")
    browser.check_widths("dead-records")
    browser.click("#records tbody", "Resend")
    browser.confirm()
    browser.wait_text("#outcome", "no account")
    define("")
    browser.click("#records tbody", "Resend")
    browser.confirm()
    browser.wait_text("#records", "of 2")
    browser.click("#records tbody", "Discard")
    browser.press("a test", ENTER)
    browser.wait_text("#outcome", "Discarded 1 record")
    browser.click("#records", "Resend all 1")
    browser.confirm()
    browser.wait_text("#outcome", "Resent 1 dead record")
    browser.go("Consumers")
    wait_until(lambda: "dead record" not in browser.text("#problems"))  # the page moves up when the banner goes
    browser.click("#subscriptions", "Pause")
    browser.click("#problems", "Resume")
    browser.go("Overview")
    browser.wait_text("#problems", "All is well")
    assert stage.sql("SELECT outcome FROM outbox.settled_dead_records ORDER BY settled_at") == [("resent",), ("discarded",), ("resent",)]


@pytest.mark.release
def test_a_late_acknowledgement_leads_to_the_way_of_its_message(browser, stage):
    stage.sql("SELECT outbox.expect_ack(%s, c, '0.1 s') FROM unnest('{shipping,mail}'::text[]) c", stage.topic)
    message_id = stage.enqueue(b'{"order": 42}', b"42", '{"type": "OrderPlaced"}')
    stage.sql("SELECT outbox.ack(%s, 'mail')", message_id)
    browser.wait_text("#problems", '"shipping" of topic "sales.orders" has late', "Missing answers")
    browser.check_widths("late-acknowledgement")
    browser.click("#problems", message_id)
    browser.wait_text("#detail", "Enqueued", "to partition 0, offset", 'Acked by "mail"', 'Late at "shipping"', '"order": 42')
    assert browser.text("#detail").count("offset") == 1
    browser.check_widths("message")
    address = browser.driver.current_url
    browser.open(address.replace(stage.console.url, stage.monitor.link))
    browser.wait_text("#detail", "may not read messages")
    browser.open(address)
    stage.sql("SELECT outbox.ack(%s, 'shipping')", message_id)
    browser.wait_text("#detail", 'Acked late by "shipping"')
    stage.sql("SELECT outbox.unexpect_ack(topic, consumer) FROM outbox.expected_acks")
    browser.go("Overview")
    browser.wait_text("#problems", "All is well")


@pytest.mark.release
def test_the_messages_of_a_mistyped_topic_are_sent_to_the_right_one_or_discarded(browser, stage):
    ids = stage.enqueue_many(3, b'{"order": 43}', topic="sales.ordres")
    browser.wait_text("#problems", '"sales.ordres" is held up', "unknown to Kafka", 'Did you mean "sales.orders"?')
    browser.check_widths("mistyped-topic")
    browser.click("#problems", "Try now")
    browser.wait_text("#outcome", "sales.ordres")
    browser.click("#problems", "Redirect or discard")
    browser.wait_text("#give-up[open]", "3 messages")
    browser.check_widths("give-up")
    right = browser.find("#give-up-to")
    right.send_keys(" x", ENTER)
    browser.wait_text("#give-up-outcome", "illegal topic name")
    assert stage.sql("SELECT parked, dead FROM outbox.failures") == [(3, 0)]
    right.clear()
    right.send_keys("sales.orders")
    browser.click("#give-up", "Send them there")
    browser.wait_text("#outcome", "Redirected 3 messages", '"sales.orders"')
    stage.sql("SELECT outbox.drain()")
    assert [record.id for record in stage.kafka.read_all(stage.topic)][-3:] == ids

    stage.sql("SELECT outbox.set_topic('nowhere', attempts => 77, backoff => '1 h', backoff_cap => '1 h')")
    stage.enqueue(b"{}", topic="nowhere")
    browser.wait_text("#problems", 'Topic "nowhere" is held up')
    browser.go("Topics")
    browser.click("#topics", "nowhere")
    browser.click("#detail", "Redirect or discard")
    browser.find("#give-up[open] #give-up-reason").send_keys("a test", ENTER)
    browser.wait_text("#outcome", "Discarded 1 message")
    assert stage.sql("SELECT rule, attempts FROM outbox.topics WHERE rule IS NOT NULL") == [("nowhere", 77)]
    ((attempts, reason),) = stage.sql("SELECT attempts, reason FROM outbox.settled_dead_letters WHERE topic = 'nowhere'")
    assert attempts < 77 and reason.startswith("withdrawn by ops: a test")
    assert stage.sql("SELECT topic FROM outbox.topics WHERE pause IS NOT NULL") == []


@pytest.mark.release
def test_a_redirect_ends_although_the_producer_goes_on_writing(browser, stage):
    stage.sql("SELECT outbox.set_topic('busy', attempts => 1000)")
    first = stage.enqueue(b"{}", topic="busy")
    browser.click("#problems", "Redirect or discard")
    browser.find("#give-up[open] #give-up-to").send_keys(stage.topic, ENTER)
    wait_until(lambda: stage.enqueue(b"{}", topic="busy") and "Redirected" in browser.text("#outcome"), interval=0.02)
    stage.kafka.create_topic("busy", partitions=1)
    stage.sql("SELECT outbox.drain()")
    wait_until(lambda: not stage.sql("UPDATE outbox.parked_messages SET next_attempt_at = now() RETURNING message_id"), interval=0.5)
    stage.sql("SELECT outbox.discard(message_id, 'a test') FROM outbox.dead_letters")
    stage.sql("SELECT outbox.reset_topic('busy')")
    assert stage.sql("SELECT topic FROM outbox.settled_dead_letters WHERE message_id = %s", first) == [(stage.topic,)]
    browser.wait_text("#problems", "All is well")


@pytest.mark.release
def test_a_topic_is_paused_and_what_a_search_finds_is_withdrawn_before_it_is_resumed(browser, stage):
    topic = stage.kafka.create_topic("sales.prices", partitions=1)
    stage.enqueue(b"early", b"wrong", topic=topic)
    stage.sql("SELECT outbox.drain()")
    browser.open(f"{stage.console.link}#topic/{topic}")
    browser.click("#tools", "Pause topic")
    browser.wait_text("main", "This topic is paused", "Resume topic")
    wait_until(lambda: stage.sql("SELECT topic FROM outbox.topics WHERE paused_since IS NOT NULL"))
    for payload, key in (b"1", b"wrong"), (b"2", b"wrong"), (b"late", b"right"):
        stage.enqueue(payload, key, topic=topic)
    browser.go("Topics")
    browser.wait_text(f'#topics [data-key="{topic}"]', "paused")
    browser.wait_text("#problems", f'Topic "{topic}" is paused', "3 waiting messages")
    assert "held up" not in browser.text("main") and "Try now" not in browser.text("main")

    browser.go("Find a message")
    browser.find("#search-text").send_keys("wrong", ENTER)
    browser.wait_text("#found", "Withdraw these 2")
    browser.check_widths("found")
    browser.click("#found", "Withdraw these 2")
    browser.find("#confirm[open] #confirm-reason").send_keys("<i>bad</i> deploy", ENTER)
    browser.wait_text("#outcome", "Withdrew 2 messages")
    assert browser.text("#outcome") == "Withdrew 2 messages."
    browser.wait_text("#found", "withdrawn by ops: <i>bad</i> deploy")
    browser.click("#problems", "Resume topic")
    assert [record.value for record in stage.kafka.consume(topic, until=2)] == [b"early", b"late"]
    assert stage.sql("SELECT outbox.discard_all(%s, 'a test')", topic) == [(2,)]


@pytest.mark.release
def test_a_withdrawal_pauses_first_and_says_what_it_left_and_what_kafka_may_have(browser, stage):
    stage.sql("SELECT outbox.set_topic('lost', attempts => 1000)")
    oldest, *_ = [stage.enqueue(b"{}", b"many", topic="lost") for _ in range(21)]
    wait_until(lambda: stage.sql("SELECT parked FROM outbox.failures WHERE topic = 'lost'") == [(21,)])
    stage.cluster.restart()  # Kafka may have any message that is older than the server's start.
    browser.open(f"{stage.console.link}#search?by=text&text=many")
    browser.click("#found", "Withdraw these 20")
    browser.wait_text("#confirm[open]", '"lost" has to be paused first', "Older ones may be waiting", "Pause and withdraw")
    browser.check_widths("withdraw")
    browser.find("#confirm-reason").send_keys("wrong; all of them", ENTER)
    browser.wait_text("#outcome", "Withdrew 20 messages", "Kafka may have 20", "stays paused until you resume it", "Older ones may be")
    browser.picture("withdrawn")
    browser.open(f"{stage.console.link}#message/{oldest}")
    browser.click("#detail", "Withdraw")
    browser.find("#confirm[open] #confirm-reason").send_keys("wrong; this too", ENTER)
    browser.wait_text("#outcome", "Withdrew 1 message")
    browser.go("Dead letters")
    browser.wait_text("#dead-letters", "wrong; this too (Kafka may have it)")
    browser.open(stage.monitor.link)
    browser.wait_text("#problems", 'Topic "lost" is paused')
    stage.sql("SELECT outbox.discard_all('lost', 'a test'), outbox.resume_topic('lost'), outbox.reset_topic('lost')")


@pytest.mark.release
def test_a_topic_shows_its_backlog_and_its_messages_and_is_verified(browser, stage):
    browser.go("Topics")
    browser.click("#tools", "Pause publishing")
    browser.wait_text("#tools", "Resume publishing")
    stage.enqueue(b'{"note": "<i>last</i>"}', b"k1", '{"type": "Noted"}')
    browser.wait_text(f'#topics [data-key="{stage.topic}"] [data-label=Pending]', "1")
    browser.go("Overview")
    browser.click("#problems", "Resume publishing")
    stage.sql("SELECT outbox.drain()")
    browser.go("Topics")
    browser.click("#topics", stage.topic)
    browser.wait_text("#detail", "<i>last</i>", "k1", "Noted", "1 partition", "the defaults apply")
    browser.wait_text(".record pre", '{\n  "note": "<i>last</i>"\n}')
    browser.click("#detail", "Verify")
    browser.wait_text("#outcome", "Kafka has what was published")
    browser.check_widths("topic")


@pytest.mark.release
def test_dead_letters_are_grouped_by_reason_beside_scheduled_messages_and_captured_tables(browser, stage):
    stage.sql("CREATE TABLE stock (id int PRIMARY KEY); SELECT outbox.capture('stock', 'sales.orders')")
    stage.sql("SELECT outbox.enqueue(%s, 'later', publish_at => now() + interval '1 day')", stage.topic)
    for size in (3000, 4000):
        stage.dead_letter(b"x" * size)
    browser.go("Topics")
    browser.wait_text("#scheduled", stage.topic)
    browser.go("Tables")
    browser.wait_text("#captures", "stock", "2 dead letters")
    browser.go("Dead letters")
    browser.click("#reasons", "Show 2")
    browser.wait_text("#dead-letters select", "sales.orders, error")
    browser.check_widths("reasons")
    browser.find("#dead-letters [type=search]").send_keys("sales")
    browser.click("#reasons", "Resend all")
    browser.wait_text("#confirm", "Resend 2 dead letters", 'topic "sales.orders", error code', 'text "sales"')
    browser.confirm()
    browser.wait_text("#outcome", "Resent 2 dead letters")
    wait_until(lambda: stage.sql("SELECT resends FROM outbox.dead_letters") == [(1,), (1,)])
    browser.open(stage.monitor.link)
    browser.wait_text("#problems", "2 dead letters")
    assert not browser.evaluate("[...document.querySelectorAll('button')].some((button) => button.offsetParent)")
    stage.sql("SELECT outbox.discard(message_id, 'a test') FROM outbox.dead_letters")
    stage.sql("SELECT outbox.uncapture('stock')")  # the resend has made it a problem


@pytest.mark.release
def test_topics_that_are_missing_share_one_banner(browser, stage):
    for number in range(5):
        stage.enqueue(b"{}", topic=f"absent{number}")
    browser.wait_text("#problems", "5 topics are missing in Kafka", "absent0", "and 2 more")
    assert browser.evaluate("document.querySelectorAll('#problems .problem').length") == 1
    for number in range(5):
        stage.kafka.create_topic(f"absent{number}", partitions=1)
    stage.sql("UPDATE outbox.parked_messages SET next_attempt_at = now()")
    browser.wait_text("#problems", "All is well")


@pytest.mark.release
def test_a_table_shows_its_columns_and_its_owner_verifies_and_repairs_it(browser, stage):
    stage.sql("CREATE TABLE people (id int PRIMARY KEY, name text, secret text); INSERT INTO people VALUES (1), (2)")
    stage.sql("CREATE TABLE copies (id int PRIMARY KEY)")
    stage.kafka.create_topic("sales.people", partitions=1, config={"cleanup.policy": "compact"})
    stage.sql("SELECT outbox.capture('people', 'sales.people', exclude => '{sec*}'), outbox.mirror('copies', 'sales.people')")
    browser.go("Tables")
    browser.wait_text("#captures [data-label=Columns]:is(td)", "id, name")
    browser.wait_text("#captures [data-label='Left out']:is(td)", "secret")
    browser.click("#captures", "public.people")
    browser.wait_text("#detail", "Only the owner")
    stage.sql("SELECT outbox.grant_producer('ops'); ALTER TABLE people OWNER TO ops")
    browser.click("#detail", "Verify")
    browser.wait_text("#table-result", "2 missing on the topic")
    browser.click("#detail", "Repair")
    browser.confirm()
    browser.wait_text("#table-result", "The repair finished")
    assert len(stage.kafka.consume("sales.people", until=2)) == 2

    stage.enqueue(b'{"id": 3}', b"3", topic="sales.people")
    browser.click("#detail", "Repair")
    browser.confirm()
    browser.wait_text("#warnings", "deletes => true")
    browser.check_widths("table")
    browser.click("#detail", "Repair")
    browser.find("#confirm[open] #confirm-option").click()
    browser.confirm()
    deleted = stage.kafka.consume("sales.people", until=4)[-1]
    assert (deleted.key, deleted.value) == (b"3", None)
    browser.go("Tables")
    browser.wait_text("#mirrors [data-label='Left out']:is(td)", "name")
    stage.sql("ALTER TABLE copies ADD name text")
    browser.wait_text("#problems", "public.copies may differ from its topic")
    stage.sql(browser.text("#problems .statement"))
    wait_until(lambda: "public.copies may differ" not in browser.text("main"))
    stage.sql("SELECT outbox.unmirror('copies'), outbox.uncapture('people')")


@pytest.mark.release
def test_a_table_shows_how_far_its_backfill_is_and_that_its_topic_forgets_rows(browser, stage):
    stage.kafka.create_topic("sales.items", partitions=1, config={"cleanup.policy": "delete"})
    stage.sql("CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items SELECT generate_series(1, 400); ANALYZE items")
    stage.sql("SELECT outbox.capture('items', 'sales.items')")
    stage.sql("CALL outbox.backfill('items')")
    browser.wait_text("#problems", 'Topic "sales.items" will forget rows', "cleanup.policy")
    browser.go("Tables")
    browser.wait_text("#captures", "topic forgets rows", "400 rows, finished")
    stage.sql("UPDATE outbox._backfill SET rows = 100, finished_at = NULL WHERE source = 'items'::regclass")
    browser.wait_text("#captures", "100 rows of about 400, not finished")
    assert browser.find("#captures progress").get_property("position") == 0.25
    browser.check_widths("backfill")
    stage.sql("SELECT outbox.uncapture('items')")


@pytest.mark.release
def test_a_topic_shows_its_schemas_and_its_records_decoded(browser, stage, closing):
    stage.sql(f"ALTER SERVER kafka OPTIONS (ADD \"schema.registry.url\" '{closing(Registry()).url}')")
    avro = '{"type": "record", "name": "Parcel", "fields": [{"name": "weight", "type": "int"}]}'
    for kind, schema in ("avro", avro), ("protobuf", 'syntax = "proto3"; message Parcel { int32 weight = 1; }'):
        topic = stage.kafka.create_topic(f"sales.{kind}", partitions=1)
        stage.sql("SELECT outbox.set_schema(%s, %s)", topic, schema)
        stage.sql("SELECT outbox.enqueue(%s, jsonb_build_object('weight', 7))", topic)
        stage.kafka.consume(topic, until=1)
        browser.open(f"{stage.console.link}#topic/{topic}")
        browser.wait_text(".record pre", '{\n  "weight": 7\n}', "decoded from")
        browser.find("[data-key=Schemas] summary").click()
        browser.wait_text("[data-key=Schemas]", f"{topic}-value", "Parcel")
        browser.check_widths(kind)

    ((schema_id,),) = stage.sql("SELECT outbox.set_schema(%s, '\"long\"', part => 'key')", stage.topic)
    message_id = stage.dead_letter(key=framed(schema_id, b"\x8e\xda\x96\x01"))  # 1234567
    browser.open(f"{stage.console.link}#dead?dead-letters=234567")
    browser.find(f'#dead-letters [value="{message_id}"]')
    stage.sql("SELECT outbox.discard(%s, 'a test'), outbox.reset_schema(%s, 'key')", message_id, stage.topic)
    stage.sql('ALTER SERVER kafka OPTIONS (DROP "schema.registry.url")')


@pytest.mark.release
def test_a_locked_table_does_not_stop_the_page(browser, stage):
    stage.sql("CREATE TABLE migrated (id int PRIMARY KEY); SELECT outbox.capture('migrated', 'sales.orders', condition => 'id > 0')")
    with stage.cluster.connect(stage.database) as migration:
        migration.execute("LOCK migrated")
        browser.open(stage.console.link + "#tables")
        browser.wait_text("#captures", "public.migrated")
        wait_until(lambda: browser.find("#state").get_attribute("aria-busy") == "false")
        assert "timeout" not in browser.text("main")
    stage.sql("SELECT outbox.uncapture('migrated')")


@pytest.mark.release
def test_a_source_that_is_away_is_named(browser, stage):
    source = Source(stage.cluster, "branch").add_to(stage.cluster, stage.database)
    browser.go("Sources")
    browser.wait_text("#sources", "running")
    stage.sql(f"ALTER DATABASE {source.dbname} ALLOW_CONNECTIONS false")
    stage.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'relay'")
    browser.wait_text("#problems", 'Source "branch" is away', "not currently accepting connections", "Start that database")
    browser.check_widths("source-away")
    stage.sql("SELECT outbox.drop_source('branch')")


@pytest.mark.release
def test_a_standby_that_is_away_is_named(browser, stage):
    stage.sql("SELECT pg_create_physical_replication_slot('standby1', true)")
    stage.sql("ALTER SYSTEM SET outbox.standby_slots = 'standby1'")
    stage.cluster.reload()
    browser.wait_text("#problems", "new messages will wait", '"standby1"')
    # The worker takes the setting a moment after the reload, and publishes until then.
    wait_until(lambda: stage.enqueue(b"{}") and "publishing waits" in browser.text("#problems"), interval=0.5)
    browser.wait_text("#problems", "A standby is away", '"standby1" has no standby connected', "outbox.standby_slots", "Bring the standby")
    browser.check_widths("standby-away")
    stage.sql("ALTER SYSTEM RESET outbox.standby_slots")
    stage.cluster.reload()
    browser.wait_text("#problems", "All is well")


@pytest.mark.release
def test_the_menu_counts_mirrors_for_a_monitor_too(browser, stage, unique):
    stage.kafka.create_topic(unique)
    for table in ("whole", "broken"):
        stage.sql(f"CREATE TABLE {table} (id int PRIMARY KEY); SELECT outbox.mirror('{table}', '{unique}')")
    stage.sql("ALTER TABLE broken DROP CONSTRAINT broken_pkey")
    ((tables,),) = stage.sql("SELECT (SELECT count(*) FROM outbox.mirrors) + count(*) FROM outbox.captures")
    browser.open(stage.monitor.link)
    browser.wait_text("nav [href='#tables']", f"1 of {tables}")
    stage.sql("SELECT outbox.unmirror('whole'), outbox.unmirror('broken')")


@pytest.mark.release
def test_the_menu_leads_to_another_database_and_a_change_goes_to_that_one(browser, stage, closing):
    other = stage.cluster.createdb_with_extension("other")
    install_outbox(stage.cluster, stage.kafka, other)
    conninfo = f"host={stage.cluster.host} port={stage.cluster.port} dbname={other} user=postgres"
    console = closing(Console(stage.cluster, stage.database, more=[conninfo]))
    browser.open(console.link)
    browser.find("#database:not([hidden])").send_keys("other")
    wait_until(lambda: browser.evaluate("document.querySelector('#connection')?.innerText.includes('database other')"))
    assert browser.evaluate("document.querySelector('#database').selectedOptions[0].text") == "other"
    browser.wait_text("#connection", f":{stage.cluster.port}")
    browser.check_widths("databases")
    browser.go("Topics")
    browser.click("#tools", "Pause publishing")
    browser.wait_text("#tools", "Resume publishing")
    assert stage.sql("SELECT count(*) FROM outbox.workers WHERE state = 'paused'") == [(0,)]
