"""A whole schema is mirrored under random traffic, from a capture and from a real Debezium, and the copy ends up equal."""

import psycopg
import pytest
from harness import cache, install_outbox, seeded, shop, size, wait_until
from harness.debezium import Debezium
from harness.registry import Registry


def assert_equal_in_the_end(original, copy, dbname="postgres", original_dbname="postgres"):
    expected = shop.rows(original, original_dbname)
    assert all(expected.values()), "a table is empty"

    def differences():
        found = shop.rows(copy, dbname)
        odd = {table: [row[:300] for row in set(found[table]) ^ set(expected[table])][:4] for table in expected}
        dead = copy.sql("SELECT subscription, reason FROM outbox.dead_records LIMIT 5", dbname=dbname)
        trouble = copy.sql("SELECT subscription, reason FROM outbox.mirrors WHERE reason IS NOT NULL", dbname=dbname)
        return [what for what in (*odd.items(), *dead, *trouble) if what[1]]

    wait_until(lambda: copy.value("SELECT outbox.wait_consumed()", dbname=dbname) and not differences(), 30, differences, interval=0.5)


@pytest.mark.release
@pytest.mark.parametrize("form", ["row", "debezium"])
def test_a_shop_is_equal_after_random_traffic_and_kills_of_both_servers(make_cluster, kafka, unique, form):
    original, copy, random = make_cluster(), make_cluster(), seeded(form)
    for cluster in (original, copy):
        cluster.sql(shop.SCHEMA + "CREATE TABLE log (line text); CREATE TABLE migrations (version text PRIMARY KEY)")
        install_outbox(cluster, kafka)
    original.sql("ALTER TABLE customers ADD hash text DEFAULT 'SECRET'")
    kafka.create_topic(f"{unique}.public.customers", partitions=4)
    with original.connect(autocommit=True) as connection:
        for _ in range(200):
            shop.change(connection, random)
        connection.execute("SELECT outbox.capture_schema('public', '{migrations, customers.hash}', %s, %s, true)", [f"{unique}.", form])
        connection.execute("CALL outbox.backfill_schema('public')")
        connection.execute("""ALTER TABLE customers RENAME hash TO old_hash; ALTER TABLE customers ADD hash text DEFAULT 'SECRET';
                              INSERT INTO log VALUES ('a'), ('a'), ('b'); DELETE FROM log WHERE line = 'b'""")
    assert copy.value("SELECT outbox.mirror_schema('public', '{migrations}', %s)", [f"{unique}."]) == 13
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match=r"unmirror\('public.log'\)"):
        copy.sql("SELECT outbox.mirror_schema('public', '{migrations, log}')")
    for victim in [None, *[copy, original] * size(1, 10), None]:
        with original.connect(autocommit=True) as connection:
            for _ in range(size(300, 1000)):
                shop.change(connection, random)
            wait_until(lambda: copy.value("SELECT sum(consumed) > 0 FROM outbox.mirrors"))
        if victim:
            victim.crash()
            victim.start()
    with original.connect(autocommit=True) as connection:
        while not all(shop.rows(original).values()):
            shop.change(connection, random)
    assert original.value("SELECT outbox.drain('2 min')")
    original.sql("ALTER TABLE customers DROP hash, DROP old_hash")
    # A table without a key has no row to delete, so the copy keeps that row and has a dead record.
    discard = "SELECT count(outbox.discard_record(record_id, 'kept')) FROM outbox.dead_records WHERE reason LIKE '%a delete%'"
    wait_until(lambda: copy.value(discard))
    assert_equal_in_the_end(original, copy)
    assert copy.sql("SELECT line FROM log ORDER BY 1") == [("a",), ("a",), ("b",)]
    records = kafka.read_all(f"{unique}.public.customers")
    assert records and not any(b"SECRET" in (record.value or b"") for record in records)
    assert "SECRET" not in original.dump("--data-only")


MIGRATIONS = [
    "ALTER TABLE orders ADD note text; UPDATE orders SET note = 'n' || id",
    "ALTER TABLE visits ADD source text; ALTER TABLE lines DROP total, ALTER count TYPE bigint",
    "ALTER TABLE categories ALTER name TYPE text, ALTER id TYPE bigint; ALTER TABLE payments ALTER sum TYPE numeric(24, 4)",
    "ALTER TABLE customers DROP letters",
]


@pytest.mark.release
def test_a_shop_in_avro_is_equal_across_migrations_under_traffic(cluster, kafka, unique, closing):
    registry, random, copy = closing(Registry(compatibility="BACKWARD")), seeded("avro"), cluster.createdb("copy")
    for dbname in ("postgres", copy):
        cluster.sql(shop.SCHEMA, dbname=dbname)
        install_outbox(cluster, kafka, dbname, options={"schema.registry.url": registry.url})
    with cluster.connect(autocommit=True) as connection:
        for _ in range(200):
            shop.change(connection, random)
        connection.execute("SELECT outbox.capture_schema('public', topic_prefix => %s, format => 'avro')", [f"{unique}."])
        connection.execute("CALL outbox.backfill_schema('public')")
        cluster.sql("SELECT outbox.mirror_schema('public', topic_prefix => %s)", [f"{unique}."], dbname=copy)
        for migration in MIGRATIONS:
            # A new type of a key checks the foreign keys again, and they hold only in a copy that has caught up.
            if "ALTER id" in migration:
                assert cluster.value("SELECT outbox.drain('2 min')")
                wait_until(lambda: cluster.value("SELECT outbox.wait_consumed()", dbname=copy), 60)
            cluster.sql(migration.split("; UPDATE")[0], dbname=copy)
            for step in range(size(100, 1000)):
                shop.change(connection, random)
                if step == 20:
                    connection.execute(migration)
        while not all(shop.rows(cluster).values()):
            shop.change(connection, random)
    assert cluster.value("SELECT outbox.drain('2 min')") and cluster.value("SELECT count(*) FROM outbox.dead_letters") == 0
    assert_equal_in_the_end(cluster, cluster, copy)
    records = [(topic, record) for topic in (f"{unique}.public.{table}" for table in shop.TABLES) for record in kafka.read_all(topic)]
    encoded = [(topic, part, getattr(record, part)) for topic, record in records for part in ("key", "value") if getattr(record, part)]
    assert None not in registry.deserialize(None, encoded)


@pytest.mark.release
def test_a_shop_is_equal_when_debezium_feeds_it_with_schemas(make_cluster, kafka, unique):
    cluster, random = make_cluster({"wal_level": "logical"}), seeded("debezium")
    copy = cluster.createdb("copy")
    for dbname in ("postgres", copy):
        cluster.sql(shop.SCHEMA, dbname=dbname)
    install_outbox(cluster, kafka, copy)
    for table in shop.TABLES:
        kafka.create_topic(f"{unique}.public.{table}", partitions=3)
    cluster.sql("SELECT outbox.mirror_schema('public', topic_prefix => %s)", [f"{unique}."], dbname=copy)
    settings = {"topic.prefix": unique, "producer.bootstrap.servers": kafka.bootstrap, "converter.schemas.enable": "true",
                "publish.via.partition.root": "true",
                "table.include.list": ",".join(f"public.{table}" for table in shop.TABLES)}  # fmt: skip
    with cluster.connect(autocommit=True) as connection:
        for _ in range(500):
            shop.change(connection, random)
        try:
            debezium = Debezium(cluster, settings)
        except cache.Unavailable as reason:
            pytest.skip(f"no Debezium: {reason}")
        with debezium:
            begun = "SELECT sum(consumed + dead) > 0 FROM outbox.mirrors"
            wait_until(lambda: cluster.value(begun, dbname=copy) or debezium.process.poll(), 120, debezium.log_sections)
            assert debezium.process.poll() is None, debezium.log_sections()
            for _ in range(3000):
                shop.change(connection, random)
            while not all(shop.rows(cluster).values()):
                shop.change(connection, random)
            assert_equal_in_the_end(cluster, cluster, copy)
