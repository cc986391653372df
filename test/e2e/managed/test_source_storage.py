"""The tables of a source keep their size after a backlog. That must cost nothing, and autovacuum must not lock writers out."""

import pytest
from harness import wait_until
from harness.source import Source, TableSource, released_script, source_script

QUEUES = "('outbox._outgoing'::regclass, 'outbox._scheduled'::regclass)"
PAGES = f"SELECT sum(pg_relation_size(oid)) / 8192 FROM pg_class WHERE oid IN {QUEUES}"
PAGES_READ = f"SELECT sum(pg_stat_get_xact_blocks_fetched(oid)) FROM pg_class WHERE oid IN {QUEUES}"
MARK = "jsonb_populate_record(NULL::outbox._last_mark, jsonb_build_object('barrier', 1000000, 'begun_at', now()))"
SHRINK = "VACUUM (TRUNCATE, INDEX_CLEANUP ON) outbox._outgoing, outbox._scheduled"  # as in docs/providers.md
READERS = [
    "TABLE outbox.backlog",
    "SELECT waiting FROM outbox.backlog",  # before each chunk of a backfill
    "TABLE outbox._leaving_backlog",
    "SELECT outbox._has_dead_letters('t')",
    "SELECT outbox._last_unpublished('t', 1000000)",
    f"SELECT outbox._has_passed_barrier('{{t}}', {MARK})",
    f"SELECT outbox._failed_topics('{{t}}', {MARK})",
    "SELECT outbox._advance_sequence()",
    "SELECT outbox._count_waiting()",
]


@pytest.fixture
def source(cluster_of_sources, unique):
    yield TableSource(cluster_of_sources, unique)
    cluster_of_sources.dropdb(unique)


def pass_a_backlog(source, session):
    """A few messages stay."""
    for publish_at in (None, "infinity"):
        session.execute(
            "SELECT count(outbox.enqueue('other', repeat('x', 1500), publish_at => %s::timestamptz)) FROM generate_series(1, 2000)",
            [publish_at],
        )
    session.execute("DELETE FROM outbox._outgoing WHERE id > 3; DELETE FROM outbox._scheduled WHERE id > 2003")

    def is_vacuumed():
        session.execute("VACUUM (ANALYZE, INDEX_CLEANUP ON) outbox._outgoing, outbox._scheduled")
        return source.value(f"SELECT sum(reltuples) FROM pg_class WHERE oid IN {QUEUES}") == 6

    wait_until(is_vacuumed)
    assert source.value(PAGES) >= 800


def pages_read(session, query):
    with session.transaction():
        before = session.execute(PAGES_READ).fetchone()[0]
        session.execute(query, prepare=False)
        return session.execute(PAGES_READ).fetchone()[0] - before


@pytest.mark.versions
def test_the_pages_that_a_backlog_has_left_empty_are_not_read_and_can_be_given_back(source):
    with source.connect("owner", autocommit=True) as session:
        pass_a_backlog(source, session)
        read = {query: pages_read(session, query) for query in READERS}
        assert {query: pages for query, pages in read.items() if pages > 20} == {}
        assert source.sql("SELECT waiting, scheduled FROM outbox.backlog") == [(3, 3)]
        wait_until(lambda: session.execute(SHRINK) and source.value(PAGES) < 5)


def test_a_session_that_has_planned_for_an_empty_table_does_not_scan_a_backlog_for_each_mark(source):
    is_passed = f"SELECT outbox._has_passed_barrier('{{t}}', {MARK})"
    with source.connect("owner", autocommit=True) as session:
        session.execute("SELECT outbox.enqueue('t', 'x'); ANALYZE outbox._outgoing")
        session.execute(is_passed)
        session.execute("SELECT count(outbox.enqueue('t', repeat('x', 1500))) FROM generate_series(1, 500)")
        assert pages_read(session, is_passed) < 20


@pytest.mark.parametrize("version", [None, pytest.param("0.6", marks=pytest.mark.soak("version", of="None"))])
def test_the_toast_tables_have_the_options_of_their_tables(cluster_of_sources, unique, version):
    source = Source(cluster_of_sources, unique, script=version and released_script(version))
    if version:
        source.sql(source_script())
    options = source.sql("""SELECT main.relname, main.reloptions, toast.reloptions
                            FROM pg_class main JOIN pg_class toast ON toast.oid = main.reltoastrelid
                            WHERE main.relnamespace = 'outbox'::regnamespace AND main.reloptions::text ~ 'vacuum'""")
    assert len(options) >= 3
    assert [name for name, of_main, of_toast in options if set(of_main) != set(of_toast or ())] == []
