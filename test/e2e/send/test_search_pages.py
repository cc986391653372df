"""Each usual search of outbox.messages reads about as many pages of a large log as of a small one."""

import psycopg
import pytest

from .stopping import Operated

READ = """SELECT coalesce(sum(pg_stat_get_xact_blocks_fetched(inhrelid)), 0)::int
          FROM pg_inherits WHERE inhparent = 'outbox._message'::regclass"""
# So that few messages fill many pages.
FILL = "SELECT count(outbox.enqueue('orders', repeat('x', 900), 'c' || n)) FROM generate_series(%s::int, %s::int) n"


def fill(db, first, last):
    db.call("resume()")
    db.sql(FILL, [first, last])
    db.sql("SELECT outbox.roll()")
    db.wait("SELECT every(state IN ('open', 'archived')) FROM outbox.segments")
    db.call("pause()")
    db.wait_state("paused")
    recent = db.value("SELECT now()")
    db.sql(FILL, [-100, -1])
    return recent


def pages_read(session, query, params, rows, plan):
    """`plan`: whether the values are part of the text, or are parameters of a plan that does not know them."""
    with session.transaction():
        session.execute("SET LOCAL plan_cache_mode = force_generic_plan")
        before = session.execute(READ).fetchone()[0]
        cursor = psycopg.ClientCursor(session) if plan == "literals" else session.cursor()
        assert len(cursor.execute(query, params, prepare=plan == "generic").fetchall()) == rows, query
        return session.execute(READ).fetchone()[0] - before


def measure(db, recent):
    searches = [
        ("key = %s", "c4711", 1),
        ("key_bytes = %s", b"c4711", 1),
        ("key = ANY (%s)", ["c4711", "c4712"], 2),
        ("key = ANY (ARRAY(SELECT %s::text))", "c4711", 1),
        ("message_id = %s", db.value("SELECT message_id FROM outbox.messages WHERE key = 'c4711'"), 1),
        ("topic = %s", "missing", 2),
        ("topic = 'orders' AND enqueued_at > %s", recent, 100),
        ("enqueued_at > %s ORDER BY enqueued_at DESC LIMIT 20", recent, 20),
        *(("state = %s", state, rows) for state, rows in (("pending", 100), ("parked", 2), ("dead", 1), ("scheduled", 1))),
    ]
    queries = [(f"SELECT * FROM outbox.messages WHERE {condition}", [value], rows) for condition, value, rows in searches]
    queries.append(("SELECT * FROM outbox.latest_messages(%s)", ["orders"], 20))
    queries.append(("SELECT * FROM outbox.latest_messages(max_messages => %s::int)", [30], 30))
    queries.append(("SELECT outbox.replay('orders', %s, NULL)", [recent], 1))
    with db.cluster.connect(db.dbname, db.operator, autocommit=True) as session:
        return {
            (number, query, plan): pages_read(session, query, params, rows, plan)
            for number, (query, params, rows) in enumerate(queries)
            for plan in ("literals", "generic")
        }


@pytest.mark.versions
@pytest.mark.release
def test_searches_read_no_more_pages_of_a_larger_log(cluster, embedded):
    db = Operated(cluster, embedded)
    embedded.create_topic("orders")
    embedded.create_topic("missing")
    embedded.topic_error("missing", "UNKNOWN_TOPIC_OR_PART")
    db.call("set_topic('missing', backoff => '1 day', backoff_cap => '1 day')")
    db.sql("SELECT outbox.enqueue('later', 'p', publish_at => now() + '1 day')")
    db.call("pause()")
    db.call("withdraw(%s, 'why')", *db.enqueue("orders", [0]))
    db.enqueue("missing", [1, 2])
    small = measure(db, fill(db, 1, 10000))
    large = measure(db, fill(db, 10001, 50000))
    # A range has 32 pages, and a filter is wrong about one range in a thousand.
    whole_log = db.value("SELECT sum(pg_relation_size(inhrelid)) / 8192 FROM pg_inherits WHERE inhparent = 'outbox._message'::regclass")
    assert whole_log > 6000
    assert {search: (small[search], pages) for search, pages in large.items() if pages > min(small[search] + 100, 500)} == {}


def test_the_first_messages_of_a_segment_write_no_summaries(shared_cluster, database):
    shared_cluster.sql("SELECT outbox.enqueue('orders', 'p'), outbox.roll()", dbname=database)
    enqueue = "SELECT outbox.enqueue('orders', 'p', n::text) FROM generate_series(1, 1000) n"
    (explained,) = shared_cluster.value(f"EXPLAIN (ANALYZE, WAL, FORMAT JSON) {enqueue}", dbname=database)
    assert explained["Plan"]["WAL Bytes"] < 1000 * 400


@pytest.mark.release
def test_the_newest_messages_are_found_behind_many_that_were_resent(shared_cluster, database, kafka):
    """Those have new ids and their old times."""
    db = Operated(shared_cluster, kafka, database)
    db.call("pause()")
    db.enqueue("wrong", range(2500))
    db.call("withdraw_all('wrong', 'why')")
    db.sql(FILL, [1, 20000])
    db.sql("SELECT outbox.roll()")
    db.sql("SELECT brin_summarize_new_values('outbox._message_1_id')")
    db.call("resend_all('wrong')")
    with shared_cluster.connect(database, db.operator, autocommit=True) as session:
        assert pages_read(session, "SELECT * FROM outbox.latest_messages(%s)", [None], 20, "literals") < 2500
