"""With `follow` on both sides, the deploys of a real application need no step by hand."""

import collections
import contextlib
import time

import psycopg
import pytest
from harness import install_outbox, measured, wait_until
from harness.source import WITHOUT_LIBRARY
from harness.wagtail import DATABASE, DEPLOYS, SECRET, Wagtail
from harness.waiting import poll

pytestmark = pytest.mark.release

COLUMNS = """
SELECT attrelid::regclass::text, array_agg(attname::text)
FROM pg_attribute JOIN pg_class ON pg_class.oid = attrelid
WHERE relnamespace = 'public'::regnamespace AND relkind = 'r' AND attnum > 0 AND NOT attisdropped
GROUP BY attrelid
"""
STATE = [
    "TABLE outbox.followed_schemas",
    "TABLE outbox.left_out_tables",
    "SELECT code, subject, since, ended_at, text FROM outbox.alerts",
    "SELECT topic, work, verified_at, problem FROM outbox.captures ORDER BY topic",
    "SELECT topic, work, verified_at, problem FROM outbox.mirrors ORDER BY topic",
]
UNSETTLED = """
SELECT topic FROM outbox.{} WHERE work IS NOT NULL OR problem IS NOT NULL
UNION ALL SELECT topic FROM outbox.followed_schemas WHERE problem IS NOT NULL
"""


def sql(cluster, query):
    return cluster.sql(query, dbname=DATABASE)


def rows(cluster, table):
    return collections.Counter(row for (row,) in sql(cluster, f"SELECT (to_jsonb(t) - 'password')::text FROM {table} t"))


def differences(original, copy):
    """A text for each table of the original that differs. The copy may have more tables, since it drops none."""
    copied = dict(sql(copy, COLUMNS))
    for table, columns in sql(original, COLUMNS):
        if table not in copied:
            yield f"{table}: not in the copy"
        elif odd := (set(columns) - {"password"}) ^ set(copied[table]):
            yield f"{table}: the columns {sorted(odd)} differ"
        else:
            try:
                wanted, found = rows(original, table), rows(copy, table)
            except psycopg.errors.UndefinedTable:
                yield f"{table}: just renamed in the copy"
                continue
            if wanted != found:
                missing, extra = list(wanted - found), list(found - wanted)
                yield f"{table}: {len(missing)} rows are missing, {missing[:1]}, and {len(extra)} are extra, {extra[:1]}"


@contextlib.contextmanager
def state_on_failure(**clusters):
    try:
        yield
    except Exception:
        for side, cluster in clusters.items():
            for query in STATE:
                print(f"---- {side}: {query}")
                try:
                    print(*(" | ".join(map(str, row)) for row in sql(cluster, query)), sep="\n")
                except psycopg.Error as error:
                    print(error)
        raise


def assert_catches_up(site, copy, what):
    def equal():
        # Only tables at rest can be compared, but the remedies must meet writes. So writing and comparing take turns.
        site.writer.wait_writes(100)
        with site.writer.held:
            return poll(lambda: not any(differences(site.cluster, copy)), 2, interval=0.5)

    def is_settled():
        return not sql(site.cluster, UNSETTLED.format("captures")) + sql(copy, UNSETTLED.format("mirrors"))

    def report():
        with site.writer.held:
            return "\n".join([what, *differences(site.cluster, copy)])

    with state_on_failure(original=site.cluster, copy=copy):
        began = time.monotonic()
        limit = 60 if site.publisher is site.cluster else 120
        wait_until(equal, limit, report)
        took = time.monotonic() - began
        print(f"{what}: equal after {took:.1f} s")
        measured(f"{what}: seconds until it is equal", took, below=limit)
        wait_until(is_settled, limit, f"{what}: no work and no problem", interval=1)
        for cluster in (site.publisher, copy):
            assert sql(cluster, "SELECT code, subject, text FROM outbox.alerts") == [], what  # the view also has those that have ended


def topics(kafka):
    return [name for name in kafka.admin.list_topics(timeout=30).topics if not name.startswith("__")]


def published(site, kafka):
    """Without the site's own marks, which come at times of their own."""
    mark = f"{site.sql('SELECT outbox.origin()')[0][0]}:mark".encode()
    return collections.Counter(record.topic for record in kafka.read_all(*topics(kafka)) if record.key != mark)


def assert_its_tests_publish_nothing(site, kafka):
    with site.writer.held, state_on_failure(original=site.cluster):
        assert sql(site.cluster, "SELECT outbox.drain('1 min')") == [(True,)]
        before = published(site, kafka)
        assert "Ran 1 test" in site.manage("test", "--noinput")
        assert published(site, kafka) == before


def following_copy(cluster, kafka):
    install_outbox(cluster, kafka, cluster.createdb_with_extension(DATABASE))
    sql(cluster, "SELECT outbox.mirror_schema('public', follow => true)")
    return cluster


@pytest.mark.parametrize("where", ["extension", "source"])
@pytest.mark.timed
def test_copies_follow_four_deploys_of_wagtail_and_its_tests_publish_nothing(make_cluster, own_kafka, where):
    site = Wagtail(make_cluster(WITHOUT_LIBRARY), own_kafka, make_cluster()) if where == "source" else Wagtail(make_cluster(), own_kafka)
    if where == "extension":
        absent = following_copy(make_cluster(), own_kafka)
        absent.stop()
    copy = None
    with site.writer:
        for number, deploy in enumerate(DEPLOYS, 1):
            with state_on_failure(original=site.cluster):
                count = site.deploy(deploy)
            copy = copy or following_copy(make_cluster(), own_kafka)
            assert_catches_up(site, copy, f"deploy {number} ({count} migrations: {deploy.name})")

        # No relay fetches from the test database of a source, and a copy catches up with both kinds of originals alike.
        if where == "extension":
            assert_its_tests_publish_nothing(site, own_kafka)
            absent.start()
            assert_catches_up(site, absent, "the copy that was off")
            assert_catches_up(site, following_copy(make_cluster(), own_kafka), "the copy that was made at the end")
            assert_catches_up(site, copy, "the first copy at the end")

    assert {record.topic for record in own_kafka.read_all(*topics(own_kafka)) if SECRET.encode() in (record.value or b"")} == set()
