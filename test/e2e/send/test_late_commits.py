"""A transaction may commit late, however late: it holds nobody up and is not lost."""

import concurrent.futures
import contextlib
import time

import pytest
from harness import install_outbox, measured, wait_until
from harness.load import assert_nothing_is_left, drain


def enqueue(connection, topic, value, key="k"):
    return str(connection.execute("SELECT outbox.enqueue(%s, %s, %s)", [topic, value, key]).fetchone()[0])


def commit(cluster, topic, values, dbname="postgres"):
    """Each value in a transaction of its own."""
    with cluster.connect(dbname, autocommit=True) as c:
        for value in values:
            enqueue(c, topic, value)


def values(records):
    return [r.value.decode() for r in sorted(records, key=lambda r: r.offset)]


@pytest.fixture
def topic(kafka, unique):
    return kafka.create_topic(unique, partitions=1)


@pytest.fixture
def reader(kafka, topic):
    with kafka.reader(topic) as reader:
        yield reader


@pytest.fixture
def here(shared_cluster, database, kafka):
    """connect() to a database of the shared cluster that has the extension."""
    install_outbox(shared_cluster, kafka, database)
    return lambda **kwargs: shared_cluster.connect(database, **kwargs)


@pytest.mark.basic
def test_a_low_id_that_commits_last_arrives_last_and_holds_nobody_up(shared_cluster, database, here, topic, reader):
    others = [f"other {i}" for i in range(50)]
    with here() as low:
        enqueue(low, topic, "low")
        commit(shared_cluster, topic, others, database)
        assert values(reader.read(until=50)) == others
        drain(shared_cluster, database)
        reader.assert_nothing_more()
    assert values(reader.read(until=51)) == [*others, "low"]
    drain(shared_cluster, database)
    reader.assert_nothing_more()


def test_a_commit_of_many_windows_ago_is_not_forgotten(shared_cluster, database, here, topic, reader):
    # xids of before and after the late ones finish in between, so the late ones stay in every snapshot's list
    late = [here() for _ in range(3)]
    for i, session in enumerate(late):
        enqueue(session, topic, f"late {i}")
    with here(autocommit=True) as c:
        for i in range(200):
            message_id = enqueue(c, topic, str(i))
            if i % 10 == 0:
                assert c.execute("SELECT outbox.wait_published(%s, '2 min')", [message_id]).fetchone()[0]
    reader.read(until=200)
    late[1].rollback()
    late[2].commit()
    late[0].commit()
    found = values(reader.read(until=202))
    assert (found[:200], sorted(found[200:])) == ([str(i) for i in range(200)], ["late 0", "late 2"])
    drain(shared_cluster, database)
    reader.assert_nothing_more()


def test_a_write_transaction_open_in_another_database_holds_up_nobody(shared_cluster, database, here, topic, reader, unique):
    other = shared_cluster.createdb(f"{unique}_other")
    try:
        with shared_cluster.connect(other) as open_elsewhere, here() as late:
            open_elsewhere.execute("CREATE TABLE t AS SELECT pg_current_xact_id()")
            enqueue(late, topic, "late")
            commit(shared_cluster, topic, [str(i) for i in range(20)], database)
            assert values(reader.read(until=20)) == [str(i) for i in range(20)]
            drain(shared_cluster, database)
            late.commit()
            assert values(reader.read(until=21, timeout=5))[-1] == "late"
            assert_nothing_is_left(shared_cluster, database)
            assert open_elsewhere.info.transaction_status.name == "INTRANS"
    finally:
        shared_cluster.dropdb(other)


def test_subtransactions_beyond_what_a_snapshot_holds_are_published_as_a_whole(
    shared_cluster, database, here, topic, reader
):
    # more than PGPROC_MAX_CACHED_SUBXIDS (64): snapshots overflow while it is open
    with here() as c:
        c.execute("BEGIN")
        for i in range(150):
            with contextlib.suppress(ZeroDivisionError), c.transaction():
                enqueue(c, topic, f"sub {i}")
                if i % 3 == 0:
                    raise ZeroDivisionError
            if i == 100:
                commit(shared_cluster, topic, ["other 1", "other 2"], database)
                assert values(reader.read(until=2)) == ["other 1", "other 2"]
        drain(shared_cluster, database)
        reader.assert_nothing_more()
    expected = [f"sub {i}" for i in range(150) if i % 3]
    assert values(reader.read(until=2 + len(expected)))[2:] == expected
    drain(shared_cluster, database)
    reader.assert_nothing_more()


@pytest.mark.basic
def test_nested_savepoints_keep_what_their_outermost_commits(shared_cluster, database, here, topic, reader):
    with here() as c:
        enqueue(c, topic, "top 1")
        c.execute("SAVEPOINT a")
        enqueue(c, topic, "a 1")
        c.execute("SAVEPOINT b")
        enqueue(c, topic, "b rolled back")
        c.execute("ROLLBACK TO b")
        enqueue(c, topic, "b again")
        c.execute("RELEASE b")
        c.execute("SAVEPOINT c")
        enqueue(c, topic, "c rolled back with d")
        c.execute("SAVEPOINT d")
        enqueue(c, topic, "d rolled back")
        c.execute("RELEASE d")
        c.execute("ROLLBACK TO c")
        c.execute("RELEASE a")
        enqueue(c, topic, "top 2")
    drain(shared_cluster, database)
    assert values(reader.read_all()) == ["top 1", "a 1", "b again", "top 2"]
    assert_nothing_is_left(shared_cluster, database)


@pytest.mark.parametrize("stop_mode", [pytest.param("fast", marks=pytest.mark.release), "immediate"])
@pytest.mark.timed
def test_a_prepared_transaction_outlives_a_restart(cluster, kafka, topic, reader, stop_mode):
    install_outbox(cluster, kafka)
    commit(cluster, topic, ["before"])
    for name in ("kept", "dropped"):
        with cluster.connect() as c:
            enqueue(c, topic, f"{name} 1")
            with c.transaction():
                enqueue(c, topic, f"{name} 2")
            c.execute(f"PREPARE TRANSACTION '{name}'")
    commit(cluster, topic, ["between"])
    assert values(reader.read(until=2)) == ["before", "between"]
    drain(cluster)
    cluster.restart(stop_mode)
    commit(cluster, topic, ["after"])
    drain(cluster)
    # after a crash what was just sent may come again
    expected = reader.read_all()
    assert list(dict.fromkeys(values(expected))) == ["before", "between", "after"]
    assert stop_mode == "immediate" or len(expected) == 3
    cluster.sql("ROLLBACK PREPARED 'dropped'")
    commit(cluster, topic, ["last"])
    reader.read(until=lambda records: values(records)[-1] == "last")
    drain(cluster)
    sent = len(reader.records)

    started = time.monotonic()
    cluster.sql("COMMIT PREPARED 'kept'")
    reader.read(until=sent + 2, timeout=30)
    took = time.monotonic() - started
    assert values(reader.records)[sent:] == ["kept 1", "kept 2"]
    measured("seconds after COMMIT PREPARED", took, below=1)
    drain(cluster)
    reader.assert_nothing_more()
    assert_nothing_is_left(cluster)


def test_a_transaction_that_is_being_prepared_while_the_worker_looks_is_published_once(make_cluster, topic, kafka):
    cluster = make_cluster({"outbox.wait_for_standbys": "off"})
    install_outbox(cluster, kafka)
    commit(cluster, topic, ["first"])
    with cluster.connect(autocommit=True) as preparing, cluster.connect(autocommit=True) as other:
        other.execute("SET synchronous_commit = local")
        # PREPARE TRANSACTION waits for a replica that is not there, and stands twice in every snapshot meanwhile
        cluster.configure(synchronous_standby_names="away")
        cluster.reload()
        wait_until(lambda: cluster.value("SHOW synchronous_standby_names") == "away", 10)
        preparing.execute("BEGIN")
        enqueue(preparing, topic, "prepared")
        with concurrent.futures.ThreadPoolExecutor() as threads:
            prepared = threads.submit(preparing.execute, "PREPARE TRANSACTION 'p'")
            waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE 'PREPARE%%'"
            wait_until(lambda: other.execute(waits).fetchone()[0] == 1, 10)
            message = enqueue(other, topic, "meanwhile")
            assert other.execute("SELECT outbox.wait_published(%s, '2 min')", [message]).fetchone()[0]
            cluster.configure(synchronous_standby_names="")
            cluster.reload()
            prepared.result()
        other.execute("COMMIT PREPARED 'p'")
    drain(cluster)
    assert values(kafka.read_all(topic)) == ["first", "meanwhile", "prepared"]
    assert_nothing_is_left(cluster)
