"""A mirror through the migrations of its table."""

import pytest
from harness import install_outbox, wait_until


@pytest.mark.release
def test_a_copy_from_a_dump_misses_no_record_when_its_table_is_swapped(cluster, kafka, unique):
    install_outbox(cluster, kafka)
    cluster.sql(f"CREATE SCHEMA {unique}; CREATE TABLE {unique}.t (id int)")
    table = kafka.create_topic(f"{unique}.t", partitions=1)
    copy = cluster.createdb("copy")
    cluster.restore(cluster.dump("--schema-only"), copy)

    def in_copy(query):
        return cluster.sql(query, dbname=copy)

    def send(number):
        cluster.sql("SELECT outbox.enqueue(%s, jsonb_build_object('id', %s::int))", [table, number])
        assert cluster.value("SELECT outbox.drain('2 min')")

    def rows(name):
        assert in_copy("SELECT outbox.wait_consumed()") == [(True,)], in_copy("TABLE outbox.mirrors")
        return in_copy(f"TABLE {name} ORDER BY 1")

    in_copy(f"SELECT outbox.mirror_schema('{unique}')")
    in_copy("SELECT outbox.adopt()")
    send(1)
    assert rows(table) == [(1,)]
    in_copy(f"ALTER TABLE {table} RENAME TO old; CREATE TABLE {table} AS TABLE {unique}.old")
    send(2)
    wait_until(lambda: in_copy("SELECT 1 FROM outbox._subscription WHERE reason ~ 'another table has the name'"))
    in_copy(f"SELECT outbox.mirror('{table}')")
    assert (rows(table), rows(f"{unique}.old")) == ([(1,), (2,)], [(1,)])
