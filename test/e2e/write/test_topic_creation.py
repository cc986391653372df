"""The worker creates the missing topics of captured tables, and those that a rule asks for."""

import json

import pytest
from confluent_kafka.admin import ConfigResource
from harness import RealKafka, install_outbox, size, wait_until
from harness.captured import Captured
from harness.distant_kafka import DistantKafka
from harness.load import drain
from harness.troubled_kafka import FencedKafka

FILLED = "CREATE TABLE t (id integer PRIMARY KEY, v text); INSERT INTO t SELECT i, 'v' FROM generate_series(1, 30) i"
DEADLINE = {"max.compaction.lag.ms": "1209600000"}
COMPACTED = {"cleanup.policy": "compact", "min.compaction.lag.ms": "604800000"} | DEADLINE
LOST = "the topic was lost, and has been created anew. Run: CALL outbox.backfill('public.t');"


@pytest.fixture
def capture(shared_cluster, database, unique, closing):
    """`before` runs with the definition of the table."""
    return lambda kafka, before="": closing(Captured(shared_cluster, database, kafka, unique, f"{FILLED}; {before}"))


@pytest.fixture(scope="module")
def eager_kafka():
    """It creates topics by itself, and has users."""
    with RealKafka({"auto.create.topics.enable": "true"}, secure=True) as kafka:
        yield kafka


def topics_of(kafka):
    return kafka.admin.list_topics(timeout=30).topics


def shape_of(kafka, topic):
    """The number of its partitions and its own configuration, once it exists."""
    partitions = wait_until(lambda: topics_of(kafka).get(topic)).partitions
    (answer,) = kafka.admin.describe_configs([ConfigResource("topic", topic)], request_timeout=30).values()
    return len(partitions), {name: entry.value for name, entry in answer.result().items() if entry.source == 1}


def delete(kafka, topic):
    kafka.delete_topic(topic)
    wait_until(lambda: topic not in topics_of(kafka))


def wait_found(table):
    wait_until(lambda: table.value("SELECT count(*) FROM outbox._found_topic"))


def last_error(cluster, database):
    return wait_until(lambda: cluster.value("SELECT min(last_error) FROM outbox.topics", dbname=database))


@pytest.mark.basic
def test_the_topics_of_empty_tables_are_created_compacted(shared_cluster, database, kafka, unique):
    install_outbox(shared_cluster, kafka, database)
    topics = {f"{unique}.{n}" for n in range(size(3, 500))}
    with shared_cluster.connect(database) as c:
        for n, topic in enumerate(topics):
            c.execute(f"CREATE TABLE t{n} (id integer PRIMARY KEY); SELECT outbox.capture('t{n}', '{topic}')")
    wait_until(lambda: topics <= topics_of(kafka).keys(), 25)  # before the worker looks at the catalogs by itself
    assert shape_of(kafka, f"{unique}.0")[1] == COMPACTED
    wait_until(lambda: shared_cluster.value("SELECT count(*) FROM outbox._found_topic", dbname=database) == len(topics))
    assert shared_cluster.sql("SELECT DISTINCT problem, topic_warning FROM outbox.captures", dbname=database) == [(None, None)]


def test_a_first_backfill_is_no_problem_and_a_lost_topic_is_one(capture, kafka):
    table = capture(kafka, "SELECT outbox.pause()")
    table.run("CALL outbox.backfill('t')")
    assert table.topic not in topics_of(kafka)
    table.run("SELECT outbox.resume()")
    assert table.equals_topic()
    wait_found(table)
    assert table.problem is None
    delete(kafka, table.topic)
    table.run("UPDATE t SET v = 'later' WHERE id = 1")
    wait_until(lambda: (table.problem or "").endswith(LOST))
    assert shape_of(kafka, table.topic)[1] == COMPACTED
    table.follow_advice()
    assert table.equals_topic()


@pytest.mark.release
def test_a_topic_that_is_lost_while_the_server_is_down_is_a_problem_without_a_write(cluster, kafka, unique):
    with Captured(cluster, "postgres", kafka, unique, FILLED) as table:
        table.run("CALL outbox.backfill('t')")
        wait_found(table)
    cluster.stop()
    delete(kafka, unique)
    cluster.start()
    assert wait_until(lambda: cluster.value("SELECT problem FROM outbox.captures")).endswith(LOST)


def test_our_compaction_gives_way_to_events_and_to_a_rule(shared_cluster, database, kafka, unique):
    install_outbox(shared_cluster, kafka, database)
    rule = {"cleanup.policy": "compact", "max.compaction.lag.ms": "1000"}
    shared_cluster.sql(f"""SELECT outbox.set_topic('{unique}.*', create_with => '{json.dumps(rule)}');
                           CREATE TABLE a (id integer PRIMARY KEY); CREATE TABLE log (line text);
                           SELECT outbox.capture_schema('public', topic_prefix => '{unique}.', keyless => true)""", dbname=database)
    assert shape_of(kafka, f"{unique}.public.a")[1] == rule
    assert shape_of(kafka, f"{unique}.public.log")[1] == {"max.compaction.lag.ms": "1000"}


@pytest.mark.release
def test_null_removes_a_default_of_ours(shared_cluster, database, kafka, unique):
    install_outbox(shared_cluster, kafka, database)
    for name, setting in (("lag", "min.compaction.lag.ms"), ("policy", "cleanup.policy")):
        shared_cluster.sql(f"""SELECT outbox.set_topic('{unique}.{name}', create_with => '{{"{setting}": null, "replicas": null}}');
                               CREATE TABLE {name} (id integer PRIMARY KEY);
                               SELECT outbox.capture('{name}', '{unique}.{name}')""", dbname=database)
    assert (shape_of(kafka, f"{unique}.lag")[1], shape_of(kafka, f"{unique}.policy")[1]) == ({"cleanup.policy": "compact"} | DEADLINE, {})
    warned = "SELECT topic FROM outbox.captures WHERE topic_warning IS NOT NULL"
    # One inspection creates the topic, and the next one, about a minute later, reads its configuration.
    assert wait_until(lambda: shared_cluster.sql(warned, dbname=database), 150) == [(f"{unique}.policy",)]


@pytest.mark.release
def test_brokers_that_compact_within_a_day_refuse_only_a_lag_that_was_asked_for(cluster, make_real_kafka, unique):
    kafka = make_real_kafka({"log.cleaner.max.compaction.lag.ms": "86400000"})
    keep_deadline = """SELECT outbox.set_topic('*', create_with => '{"max.compaction.lag.ms": null}')"""
    with Captured(cluster, "postgres", kafka, unique, f"{keep_deadline}; {FILLED}") as table:
        table.run("CALL outbox.backfill('t')")
        assert shape_of(kafka, unique)[1] == {"cleanup.policy": "compact"}
        assert (table.equals_topic(), table.problem) == (True, None)
        wait_until(lambda: "Kafka has refused a min.compaction.lag.ms of one week" in cluster.log)
        asked = COMPACTED | {"max.compaction.lag.ms": None}
        table.run(f"""SELECT outbox.set_topic('{unique}.asked', create_with => '{json.dumps(asked)}');
                      SELECT outbox.capture('t', '{unique}.asked'); UPDATE t SET v = 'new'""")
        assert "min.compaction.lag.ms" in last_error(cluster, "postgres")
        assert f"{unique}.asked" not in topics_of(kafka)


def test_one_rule_applies_as_a_whole(shared_cluster, database, kafka, unique):
    install_outbox(shared_cluster, kafka, database)
    with shared_cluster.connect(database) as c:
        c.execute(f"""
            SELECT outbox.set_topic('{unique}.*', create_with => '{{"partitions": 2, "replicas": 1, "min.compaction.lag.ms": 5}}');
            SELECT outbox.set_topic('{unique}.own', attempts => 100), outbox.set_topic('{unique}.true.*', create_with => 'true');
            SELECT outbox.set_topic('{unique}.never', create_with => 'false');
            CREATE TABLE a (id integer PRIMARY KEY); CREATE TABLE b (LIKE a INCLUDING ALL);
            SELECT outbox.capture('a', '{unique}.table'), outbox.capture('b', '{unique}.never');
            SELECT outbox.enqueue('{unique}.' || name, 'x', 'k') FROM unnest('{{plain, own, true.1, never}}'::text[]) name""")
    assert shape_of(kafka, f"{unique}.plain") == (2, {"min.compaction.lag.ms": "5"})
    assert shape_of(kafka, f"{unique}.table") == (2, COMPACTED | {"min.compaction.lag.ms": "5"})
    assert shape_of(kafka, f"{unique}.true.1")[1] == {}
    missing = [(f"{unique}.never",), (f"{unique}.own",)]
    parked = "SELECT topic FROM outbox.topics WHERE last_error ~ 'unknown to Kafka' ORDER BY 1"
    wait_until(lambda: shared_cluster.sql(parked, dbname=database) == missing)
    assert not {topic for (topic,) in missing} & topics_of(kafka).keys()


def test_a_refusal_parks_the_messages_until_the_rule_is_changed(shared_cluster, database, capture, kafka, unique):
    table = capture(kafka, f"""SELECT outbox.set_topic('{unique}', create_with => '{{"replicas": 3}}')""")
    table.run("UPDATE t SET v = 'new'")
    reason = last_error(shared_cluster, database)
    assert reason.startswith(f'topic "{unique}" is missing, and Kafka refuses to create it; create it, or change create_with')
    assert "replication factor" in reason
    table.run(f"SELECT outbox.set_topic('{unique}', create_with => 'true')")
    wait_until(lambda: table.problem is None)
    assert table.equals_topic()


@pytest.mark.release
def test_an_existing_topic_is_not_changed_but_named_as_long_as_it_forgets_rows(shared_cluster, database, kafka, unique):
    cases = [
        ({}, "retention.ms"),
        ({"cleanup.policy": "compact,delete"}, "retention.ms"),
        ({"retention.ms": -1, "retention.bytes": 10**9}, "retention.bytes"),
        ({"retention.ms": -1}, None),
    ]
    topics = [kafka.create_topic(f"{unique}.{n}", 2, config) for n, (config, _) in enumerate(cases)]
    shapes = [shape_of(kafka, topic) for topic in topics]
    install_outbox(shared_cluster, kafka, database)
    with shared_cluster.connect(database) as c:
        for n, topic in enumerate(topics):
            c.execute(f"CREATE TABLE t{n} (id integer PRIMARY KEY); SELECT outbox.capture('t{n}', '{topic}')")
    wait_until(lambda: shared_cluster.value("SELECT count(*) FROM outbox._found_topic", dbname=database) == len(topics))
    shown = "SELECT topic_warning, problem FROM outbox.captures ORDER BY topic"
    for (config, setting), (warning, problem) in zip(cases, shared_cluster.sql(shown, dbname=database), strict=True):
        assert f"old records by {setting}. Set its cleanup.policy to compact" in warning if setting else warning is None, config
        assert problem is None, config
    assert [shape_of(kafka, topic) for topic in topics] == shapes

    kafka.alter_topic(topics[0], {"cleanup.policy": "compact"})
    shared_cluster.sql("""ALTER SERVER kafka OPTIONS ("linger.ms" '1')""", dbname=database)  # a new publisher does not wait for a minute
    wait_until(lambda: shared_cluster.sql(shown, dbname=database)[0] == (None, None))


def test_brokers_that_take_no_request_to_create_a_topic_still_create_it_by_themselves(capture, embedded):
    table = capture(embedded)
    table.run("CALL outbox.backfill('t')")
    assert (table.equals_topic(), table.problem) == (True, None)


@pytest.mark.release
@pytest.mark.long
def test_the_worker_comes_before_a_broker_that_creates_topics(shared_cluster, database, eager_kafka, unique):
    install_outbox(shared_cluster, eager_kafka, database)
    topics = [f"{unique}.{n}" for n in range(size(10, 100))]
    for n, topic in enumerate(topics):
        with shared_cluster.connect(database) as c:
            c.execute(f"""CREATE TABLE t{n} (id integer PRIMARY KEY); SELECT outbox.capture('t{n}', '{topic}');
                          INSERT INTO t{n} VALUES (1); SELECT outbox.enqueue('{topic}.plain', 'x')""")
    drain(shared_cluster, database)
    assert [shape_of(eager_kafka, topic)[1] for topic in topics] == [COMPACTED] * len(topics)
    assert shape_of(eager_kafka, f"{unique}.0.plain")[1] == {}
    for topic in (f"{unique}.0", f"{unique}.0.plain"):
        eager_kafka.delete_topic(topic, wait=True)
    shared_cluster.sql(f"INSERT INTO t0 VALUES (2); SELECT outbox.enqueue('{unique}.0.plain', 'y')", dbname=database)
    assert wait_until(lambda: shared_cluster.value("SELECT min(problem) FROM outbox.captures WHERE problem ~ 'lost'", dbname=database))
    assert (shape_of(eager_kafka, f"{unique}.0")[1], shape_of(eager_kafka, f"{unique}.0.plain")[1]) == (COMPACTED, {})


@pytest.mark.release
@pytest.mark.long
def test_a_user_who_may_only_write_publishes_to_what_exists_and_is_told_what_is_missing(cluster, eager_kafka, unique):
    old, new = eager_kafka.create_topic(f"{unique}.old"), f"{unique}.new"
    for topic in (old, new):
        eager_kafka.grant("bob", "Write", topic=topic)
    options = {"security.protocol": "SASL_SSL", "sasl.mechanism": "PLAIN", "ssl.ca.location": eager_kafka.ca}
    secrets = {"sasl.username": "bob", "sasl.password": "bob-secret"}
    install_outbox(cluster, eager_kafka.secure_bootstrap, options=options, user_mapping=secrets)
    cluster.sql(f"{FILLED}; SELECT outbox.capture('t', '{old}'); UPDATE t SET v = 'old'")
    eager_kafka.consume(old, until=30)
    assert cluster.sql("SELECT topic_warning FROM outbox.captures") == [(None,)]
    assert "WARNING:  outbox" not in cluster.log
    cluster.sql(f"SELECT outbox.capture('t', '{new}'); UPDATE t SET v = 'new'")
    assert last_error(cluster, "postgres").endswith("Kafka refuses to create it for this client; create it, or grant CREATE on the topic")
    eager_kafka.grant("bob", "Create", topic=new)
    cluster.sql("UPDATE outbox.parked_messages SET next_attempt_at = now()")
    assert shape_of(eager_kafka, new)[1] == COMPACTED
    eager_kafka.consume(new, until=30)


@pytest.mark.release
def test_a_refusal_is_logged_when_no_message_could_show_it(shared_cluster, capture, kafka, unique):
    capture(kafka, f"""SELECT outbox.set_topic('{unique}', create_with => '{{"replicas": 3}}')""")
    wait_until(lambda: f'topic "{unique}" is missing, and Kafka refuses to create it' in shared_cluster.log)


@pytest.mark.release
def test_a_broker_that_takes_seconds_for_each_answer_creates_a_topic(make_cluster, with_librdkafka, kafka, unique, closing):
    cluster = make_cluster(environment=with_librdkafka)
    install_outbox(cluster, closing(DistantKafka(kafka, 4)))
    cluster.sql(f"{FILLED}; SELECT outbox.capture('t', '{unique}')")
    wait_until(lambda: f'outbox has created topic "{unique}"' in cluster.log)
    assert f'topic "{unique}" cannot be looked up or created for now' in cluster.log
    assert shape_of(kafka, unique)[1] == COMPACTED


@pytest.mark.release
def test_a_topic_is_created_when_the_controller_is_back(shared_cluster, database, capture, kafka, unique, closing):
    fenced = closing(FencedKafka(kafka))
    table = capture(fenced)
    wait_found(table)
    fenced.is_fenced = True
    table.run(f"SELECT outbox.capture('t', '{unique}.new'); UPDATE t SET v = 'new'")
    assert "cannot be looked up or created for now" in last_error(shared_cluster, database)
    fenced.is_fenced = False
    assert shape_of(kafka, f"{unique}.new")[1] == COMPACTED
