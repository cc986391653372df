"""The captured tables of a source on their way through a relay."""

import concurrent.futures
import contextlib

import psycopg
import pytest
from harness import install_outbox, seeded, shop, size, wait_until
from harness.source import WITHOUT_LIBRARY, TableSource

from table.test_mirror_schema import assert_equal_in_the_end
from write.test_topic_creation import COMPACTED, delete, shape_of

ALERTS = "SELECT subject, text FROM outbox.alerts WHERE code = 'capture_broken' AND ended_at IS NULL"


@pytest.fixture
def source(make_cluster):
    return TableSource(make_cluster(WITHOUT_LIBRARY))


@pytest.fixture
def relay(make_cluster):
    return make_cluster({"outbox.source_timeout": "2s"})


@pytest.mark.release
def test_a_shop_is_equal_in_a_mirror_after_source_and_relay_were_killed_during_the_backfill(source, relay, make_cluster, kafka, unique):
    copy, random = make_cluster(), seeded("shop at a source")
    source.sql(shop.SCHEMA + f"INSERT INTO visits (score) SELECT generate_series(1, {size(4000, 200_000)})")
    copy.sql(shop.SCHEMA)
    for cluster in (relay, copy):
        install_outbox(cluster, kafka)
    source.add_to(relay)

    def change(times):
        with source.connect("owner", autocommit=True) as connection:
            for _ in range(times):
                shop.change(connection, random)

    def backfill():
        with source.connect("owner", autocommit=True) as connection:
            connection.execute("CALL outbox.backfill_schema('public')")

    change(300)
    source.sql("SELECT outbox.capture_schema('public', topic_prefix => %s)", [f"{unique}."])
    copy.sql("SELECT outbox.mirror_schema('public', topic_prefix => %s)", [f"{unique}."])
    # The backfill stops at a locked row, so each kill comes while it runs.
    with concurrent.futures.ThreadPoolExecutor() as threads, contextlib.closing(source.connect("owner")) as holder:
        holder.execute("SELECT FROM visits WHERE id = 3000 FOR UPDATE")
        interrupted = threads.submit(backfill)
        for victim in (relay, source.cluster):
            change(size(200, 2000))
            wait_until(lambda: source.value("SELECT max(backfill_rows) FROM outbox.captures") == 2999)
            victim.crash()
            victim.start()
        assert isinstance(interrupted.exception(), psycopg.OperationalError)
    backfill()
    while not all(shop.rows(source.cluster, source.dbname).values()):
        change(50)
    source.wait_empty(120)
    assert_equal_in_the_end(source.cluster, copy, original_dbname=source.dbname)
    assert shape_of(kafka, f"{unique}.public.visits")[1] == COMPACTED
    assert source.sql("SELECT problem FROM outbox.captures WHERE problem IS NOT NULL") == []


@pytest.mark.release
def test_the_relay_creates_a_topic_before_the_broker_does(source, relay, make_real_kafka, unique):
    kafka = make_real_kafka({"auto.create.topics.enable": "true"})
    install_outbox(relay, kafka)
    source.add_to(relay).sql(f"SELECT outbox.enqueue('{unique}.plain', 'x')")
    source.wait_empty()
    source.sql(f"CREATE TABLE t (id integer PRIMARY KEY); SELECT outbox.capture('t', '{unique}'); INSERT INTO t VALUES (1)")
    source.wait_empty()
    assert shape_of(kafka, unique)[1] == COMPACTED


@pytest.mark.long
@pytest.mark.release
def test_the_relay_raises_an_alert_for_drift_and_tells_the_source_what_kafka_does(source, relay, kafka, unique):
    install_outbox(relay, kafka)
    kafka.create_topic(f"{unique}.public.brief", config={"retention.ms": 60_000})
    source.add_to(relay).sql(f"""CREATE TABLE t (id integer PRIMARY KEY, v text); CREATE TABLE brief (LIKE t INCLUDING ALL);
                                 CREATE TABLE large (LIKE t INCLUDING ALL); CREATE TABLE lost (LIKE t INCLUDING ALL);
                                 SELECT outbox.capture_schema('public', topic_prefix => '{unique}.');
                                 INSERT INTO t VALUES (1); INSERT INTO lost VALUES (1);
                                 INSERT INTO large VALUES (1, repeat('x', 2000000))""")
    wait_until(lambda: relay.value("SELECT count(*) FROM outbox._found_topic") == 4)
    source.wait_backlog("waiting = 0")
    delete(kafka, f"{unique}.public.lost")
    source.sql("ALTER TABLE t RENAME v TO w; INSERT INTO lost VALUES (2)")
    wait_until(lambda: len(relay.sql(ALERTS)) == 3, 60, lambda: relay.sql(ALERTS))
    alerts = dict(relay.sql(ALERTS))
    assert "a column was renamed to w. Run: CALL outbox.backfill('public.t');" in alerts["shop: public.t"]
    assert "the topic was lost" in alerts["shop: public.lost"] and "dead letters" in alerts["shop: public.large"]
    assert source.value("SELECT source::text FROM outbox.captures WHERE topic_warning LIKE '%retention.ms%'") == "brief"
    relay.sql("SELECT outbox.discard(message_id, 'too large') FROM outbox.dead_letters")
    source.sql("UPDATE large SET v = 'small'")
    source.wait_empty()
    with source.connect("owner", autocommit=True) as session:
        session.execute("CALL outbox.backfill_schema('public')")
    wait_until(lambda: relay.sql(ALERTS) == [], 60, lambda: relay.sql(ALERTS))
