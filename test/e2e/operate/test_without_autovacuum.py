"""Nothing depends on vacuum, analyze or an operator: not how many rows are read, and not that the disk is cleaned up."""


import pytest
from harness import install_outbox, size, wait_until
from harness.load import Load, assert_nothing_is_left, check, drain
from harness.segments import Watch, configure, states, wait_only_open, wait_opened


@pytest.fixture
def left_alone(make_cluster):
    """A cluster in which nobody vacuums or analyzes."""
    return make_cluster({"autovacuum": "off", "shared_buffers": "256MB", "max_wal_size": "4GB"})


@pytest.mark.release
def test_dead_letters_are_fetched_by_their_keys_although_the_statistics_know_one_message(left_alone, kafka, unique):
    topic = kafka.create_topic(unique, partitions=1, config={"cleanup.policy": "compact"})
    install_outbox(left_alone, kafka)
    enqueue = "SELECT count(outbox.enqueue(%s, 'x', %s::text)) FROM generate_series(1, %s)"
    left_alone.sql(enqueue, [topic, "key", 1])
    left_alone.sql("VACUUM ANALYZE")
    left_alone.sql(enqueue, [topic, "key", 2000])
    drain(left_alone)
    left_alone.restart()  # the worker hands in its statistics
    left_alone.sql("SELECT pg_stat_reset()")
    left_alone.sql(enqueue, [topic, None, 100])
    drain(left_alone)
    left_alone.restart()
    assert left_alone.sql("SELECT dead FROM outbox.failures") == [(100,)]
    assert 100 <= left_alone.value("SELECT idx_tup_fetch FROM pg_stat_all_tables WHERE relname = '_message_1'") < 2000


# ---- what is cleaned up


COPY_OUT = """
CREATE FUNCTION copy_out(segment regclass) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  EXECUTE format('INSERT INTO public.copied SELECT message_id FROM %s', segment);
END $$
"""
RELATIONS = "SELECT count(*) FROM pg_class WHERE relnamespace = 'outbox'::regnamespace"
ROWS = "SELECT (SELECT count(*) FROM outbox._segment) + (SELECT count(*) FROM outbox._segment_event)"


@pytest.mark.release
def test_old_segments_are_archived_and_go_without_an_operator_or_autovacuum(left_alone, kafka, unique):
    cluster = left_alone
    topic = kafka.create_topic(unique, partitions=3)
    install_outbox(cluster, kafka)
    cluster.sql("CREATE TABLE copied (message_id uuid)")
    cluster.sql(COPY_OUT)
    cluster.sql("SELECT outbox.enqueue(%s, 'opens the first segment', 'other')", [topic])
    relations = cluster.value(RELATIONS)
    cluster.sql("SELECT outbox.set_archive_function('copy_out(regclass)')")
    configure(cluster, segment_max_age="1s", retention="2s", archive_mode="function")
    with Watch(cluster) as watch, Load(cluster, topic, writers=size(2, 8)) as load:
        load.wait_for_more(10)
        wait_opened(cluster, max(states(cluster)) + size(3, 60), timeout=30 + size(0, 120))
        load.wait_for_more(10)
    drain(cluster)
    with kafka.reader(topic) as reader:
        check(load, [r for r in reader.read_all() if r.key != b"other"])
    wait_only_open(cluster)
    assert_nothing_is_left(cluster)
    # what is left is what one segment needs
    assert cluster.value(RELATIONS) == relations
    wait_until(lambda: cluster.value(ROWS) < 20, 30, lambda: f"few rows: {cluster.value(ROWS)}")
    elsewhere = [i for (i,) in cluster.sql("SELECT message_id::text FROM copied")]
    assert len(elsewhere) == len(set(elsewhere))
    here = [i for (i,) in cluster.sql("SELECT message_id::text FROM outbox._message")]
    assert load.events().keys() <= {*here, *elsewhere}
    assert "archived" in {state for its in watch.seen.values() for state in its}
    print(f"{len(watch.seen)} segments, {len(load.events())} messages, {len(elsewhere)} of them kept elsewhere")
