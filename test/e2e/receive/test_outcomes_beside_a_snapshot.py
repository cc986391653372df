"""What outcomes cost while a snapshot stays open, as for a dump. No process of outbox runs, so the tests make its calls."""

import contextlib

import psycopg
import pytest
from harness.source import WITHOUT_LIBRARY, Source

TEND = "SELECT outbox._tend_outcomes(clock_timestamp())"
TAKE = "SELECT headers ->> 'outcome', key, outbox.complete(lease) FROM outbox.receive('s', 10000)"


class Shop:
    def __init__(self, cluster, is_source):
        self.cluster, self.is_source = cluster, is_source
        if is_source:
            Source(cluster, "shop")
        else:
            cluster.createdb_with_extension("shop")
        self.session = cluster.connect("shop", autocommit=True)
        self.sql("SELECT outbox.expect_ack('orders', 'pay', '1 ms'), outbox.subscribe_outcomes('s', 'orders')")

    def sql(self, query, params=None):
        return self.session.execute(query, params).fetchall()

    def send(self, count):
        ids = [id for (id,) in self.sql("SELECT outbox.enqueue('orders', 'x', gen_random_uuid()) FROM generate_series(1, %s)", [count])]
        if self.is_source:  # as a relay does
            self.sql("SELECT outbox._settle_answers(%s, false)", [ids])
        return ids

    def answer(self, call, count):
        self.sql(f"SELECT count(outbox.{call}(id, 'pay')) FROM unnest(%s) AS id", [self.send(count)])

    def cost_of_an_outcome(self):
        """The least of some, since a round may read catalogs, or be one of the few that scan a whole index."""
        costs = []
        for _ in range(5):
            steps = f"SELECT outbox.ack('{self.send(1)[0]}', 'pay')", f"{TEND} FROM generate_series(1, 3)", TAKE
            plans = [self.sql(f"EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {step}")[0][0][0]["Plan"] for step in steps]
            assert plans[-1]["Actual Rows"] == 1
            costs.append(sum(plan["Shared Hit Blocks"] + plan["Shared Read Blocks"] for plan in plans))
        return min(costs)

    @contextlib.contextmanager
    def transaction(self, isolation=None):
        with self.cluster.connect("shop", autocommit=False) as session:
            session.isolation_level = isolation
            session.execute("SELECT FROM pg_class")
            yield session


@pytest.fixture
def shop(request, make_cluster):
    shop = Shop(make_cluster(WITHOUT_LIBRARY | {"autovacuum": "off"}), getattr(request, "param", None) == "source")
    yield shop
    shop.session.close()


@pytest.mark.release
@pytest.mark.parametrize("shop", ["extension", "source"], indirect=True)
def test_an_outcome_costs_no_more_after_thousands_beside_an_open_snapshot(shop):
    with shop.transaction(psycopg.IsolationLevel.REPEATABLE_READ):
        first = shop.cost_of_an_outcome()
        for call in ["ack", "nack"] * 3:
            shop.answer(call, 2000)
            shop.sql(TEND)
        while shop.sql(TAKE):
            pass
        assert shop.cost_of_an_outcome() <= 3 * first

        shop.sql("SELECT outbox._look_at_outcome_inboxes()")
        read = "SELECT pg_stat_get_xact_blocks_fetched('outbox._outcome'::regclass)"
        with shop.session.transaction():
            ((before,),) = shop.sql(read)
            shop.sql("SELECT outbox._look_at_outcome_inboxes()")
            assert shop.sql(read)[0][0] - before < 10


@pytest.mark.release
def test_an_outcome_costs_no_more_although_some_transaction_always_has_an_open_one(shop):
    with shop.transaction(psycopg.IsolationLevel.REPEATABLE_READ), shop.transaction() as older, shop.transaction() as newer:
        first = shop.cost_of_an_outcome()
        for count in [2000] * 5 + [1] * 3:
            newer.execute("SELECT outbox.ack(%s, 'pay')", shop.send(1))
            older.commit()
            older, newer = newer, older
            shop.answer("ack", count)
            shop.sql(f"{TEND} FROM generate_series(1, 2)")
            shop.sql(TAKE)
        assert shop.cost_of_an_outcome() <= 3 * first


def test_an_outcome_that_commits_after_its_subscription_has_gone_is_deleted(shop):
    shop.sql("SELECT outbox.subscribe_outcomes('gone', 'orders'), outbox.subscribe_outcomes('newer', 'orders')")
    (slow,) = shop.send(1)
    with shop.transaction() as session:
        session.execute("SELECT outbox.ack(%s, 'pay')", [slow])
        shop.sql("SELECT outbox.unsubscribe('gone')")
    shop.sql("SELECT outbox._look_at_outcome_inboxes()")
    left = "SELECT name FROM outbox._outcome LEFT JOIN outbox._outcome_subscription USING (number) ORDER BY name"
    assert shop.sql(left) == [("newer",), ("s",)]


def test_an_outcome_that_commits_after_thousands_of_later_ones_is_moved_and_keeps_its_order(shop):
    (slow,) = shop.send(1)
    with shop.transaction() as session:
        session.execute("SELECT outbox.nack(%s, 'pay')", [slow])
        for _ in range(4):
            shop.answer("ack", 300)
            shop.sql(TEND)
            shop.sql(TEND)
        assert len(shop.sql(TAKE)) == 1200
    shop.sql("SELECT outbox.ack(%s, 'pay')", [slow])
    shop.sql(TEND)
    assert [outcome for outcome, *_ in shop.sql(TAKE) + shop.sql(TAKE)] == ["failed", "acked_late"]
