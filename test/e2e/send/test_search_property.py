"""Random conditions on a log with messages in every state: outbox.messages answers as its definition of 0.6 does when that
reads the whole log. OUTBOX_SEED repeats a run."""

import pathlib

import psycopg
import pytest
from harness import seeded, size

from receive.test_delivered_and_acked import commit

from .stopping import Operated

STATES = ["acked", "dead", "delivered", "parked", "pending", "published", "scheduled"]
TOPICS = ["plain", "acked", "read", "missing", "forgetful", "wrong"]
ENQUEUE = """SELECT count(outbox.enqueue((%s::text[])[1 + (n / %s) %% 6], convert_to(repeat('x', 1000), 'UTF8'),
                                         CASE n %% 50 WHEN 0 THEN NULL WHEN 1 THEN '\\xff00' WHEN 2 THEN 'Zoë' WHEN 3 THEN ''
                                                      ELSE convert_to('c' || n %% 300, 'UTF8') END))
             FROM generate_series(1, %s) n"""
DIGEST = "SELECT count(*) AS rows, sum(hashtext(found::text)) FROM {} AS found WHERE {}"
ROLES = """CREATE ROLE app LOGIN; SELECT outbox.grant_producer('app');
           CREATE ROLE both_rights LOGIN; SELECT outbox.grant_producer('both_rights'), outbox.grant_operator('both_rights');
           GRANT SELECT ON messages_of_0_6 TO PUBLIC"""


def enqueue(db, dice):
    db.sql(ENQUEUE, [TOPICS, dice.choice([1, 7, 150]), 900])
    db.sql("INSERT INTO outbox.messages (message_id, topic, key, payload) VALUES (gen_random_uuid(), 'plain', 'c1', 'given')")
    db.sql("SELECT outbox.enqueue('plain', 'later', 'c1', publish_at => now() + '1 day')")


def publish(db):
    db.call("resume()")
    db.wait("SELECT NOT EXISTS (SELECT FROM outbox.messages WHERE state || '' = 'pending')")


def make_history(db, kafka, dice):
    """Ends with the worker stopped, and with a transaction that commits after later ones are published."""
    for topic in TOPICS:
        kafka.create_topic(topic, partitions=2)
    kafka.topic_error("missing", "UNKNOWN_TOPIC_OR_PART")
    db.call("set_topic('missing', backoff => '1 day', backoff_cap => '1 day')")
    db.call("set_topic('forgetful', keep_payload => false)")
    db.call("expect_ack('acked', 'billing')")
    db.call("watch_group('read', 'readers')")
    for change in ("set_lanes(3)", "set_own_lane('read')", "roll()"):
        db.call("pause()")
        enqueue(db, dice)
        db.call("withdraw_all('wrong', 'why')")
        db.call("resend_all('wrong', max_messages => 20)")
        db.call("discard_all('wrong', 'why', max_messages => 20)")
        db.call("replay('plain', NULL, NULL, key => 'c4')")
        publish(db)
        db.call(change)
    db.sql("SELECT outbox.ack(message_id, 'billing') FROM outbox.messages WHERE topic = 'acked' AND key < 'c3'")
    commit(kafka, "readers", "read", {0: 40})
    db.wait("SELECT every(state IN ('open', 'archived')) FROM outbox.segments")
    db.wait("SELECT EXISTS (SELECT FROM outbox.messages WHERE state = 'delivered')")
    with db.cluster.connect() as late:
        late.execute("SELECT outbox.enqueue('plain', 'late', 'c1')")
        enqueue(db, dice)
        publish(db)
        db.call("pause()")
        db.wait_state("paused")
    enqueue(db, dice)
    db.call("withdraw_all('forgetful', 'why', key => 'Zoë')")


def draw_condition(dice, messages):
    def some(column):
        return [getattr(message, column) for message in dice.sample(messages, dice.choice([1, 2, 3, 150]))]

    message = dice.choice(messages)
    column = dice.choice(["key", "key_bytes", "message_id", "topic"])
    return dice.choice(
        [
            (f"{column} = %s", getattr(message, column)),
            (f"%s = {column}", getattr(message, column)),
            (f"{column} = ANY (%s)", some(column)),
            (f"{column} <> %s", getattr(message, column)),
            (f"enqueued_at {dice.choice(['<', '<=', '=', '>=', '>'])} %s", message.enqueued_at),
            ("enqueued_at >= %s", message.enqueued_at.date()),
            ("state = %s", dice.choice(STATES)),
            ("state = %s", dice.choice(["pending", "parked", "dead", "no state", None])),
            ("state = ANY (%s)", dice.sample(STATES, 2)),
        ]
    )


def compare(db, dice, rounds):
    with db.cluster.connect(db.dbname, row_factory=psycopg.rows.namedtuple_row) as session:
        session.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SET LOCAL jit = off")
        messages = session.execute("SELECT message_id, topic, key, key_bytes, enqueued_at FROM messages_of_0_6 ORDER BY 5, 1").fetchall()
        for role in ("postgres", db.operator, "both_rights", "app"):
            session.execute(f"SET ROLE {role}; CREATE TEMP TABLE of_{role} AS TABLE messages_of_0_6")
            for turn in range(rounds if role == db.operator else 2):
                conditions = [draw_condition(dice, messages) for _ in range(dice.choice([1, 1, 2, 3]) if turn else 0)]
                where = dice.choice([" AND ", " AND ", " OR "]).join(text for text, _ in conditions) or "true"
                values = [value for _, value in conditions]
                session.execute(f"SET plan_cache_mode = force_{dice.choice(['generic', 'custom'])}_plan")
                ours, expected = (
                    session.execute(DIGEST.format(rows, where), values, prepare=True).fetchone()
                    for rows in ("outbox.messages", f"of_{role}")
                )
                assert ours == expected, (role, where, values)
                assert turn or bool(ours.rows) == (role != "app")
        session.execute("RESET ROLE")
        for topic in (None, *TOPICS):
            most = dice.choice([1, 20, 3000])
            newest = "SELECT * FROM of_postgres WHERE topic = coalesce(%s, topic) ORDER BY enqueued_at DESC, message_id DESC LIMIT %s"
            found, expected = (
                [(row.message_id, row.enqueued_at) for row in session.execute(query, [topic, most])]
                for query in ("SELECT * FROM outbox.latest_messages(%s, %s::int)", newest)
            )
            assert found == expected, (topic, most)
        session.rollback()


@pytest.mark.versions
@pytest.mark.release
def test_the_view_answers_as_that_of_0_6(cluster, embedded):
    dice = seeded("searches")
    db = Operated(cluster, embedded)
    db.sql(pathlib.Path(__file__).with_name("messages_of_0_6.sql").read_text())
    db.sql(ROLES)
    make_history(db, embedded, dice)
    assert db.value("SELECT array_agg(DISTINCT state) FROM messages_of_0_6") == STATES
    compare(db, dice, size(20, 1000))
    cluster.restore(cluster.dump(), cluster.createdb("copy"))
    db.dbname = "copy"
    compare(db, dice, size(10, 200))
    db.call("adopt()")
    compare(db, dice, size(10, 200))


def test_a_search_is_run_again_for_each_outer_row(shared_cluster, database, kafka):
    """So few ids of dead letters are stored in a short form, and have to be copied."""
    db = Operated(shared_cluster, kafka, database)
    db.call("pause()")
    db.enqueue("orders", range(3))
    db.sql("SELECT outbox.roll()")
    db.enqueue("orders", range(3, 6))
    db.call("withdraw_all('orders', 'why')")
    dead = "SELECT count(*) FROM outbox.messages WHERE key = n::text AND state = 'dead'"
    assert db.value(f"SELECT array_agg(({dead})) FROM generate_series(0, 6) n") == [1, 1, 1, 1, 1, 1, 0]


def test_the_messages_of_a_segment_that_the_log_does_not_know_are_found_as_pending(warm):
    """As after a restore without the extension's own tables."""
    warm.execute("SELECT outbox.enqueue('orders', 'stranded')")
    warm.execute("SET LOCAL outbox.allow_data_loss = on; DELETE FROM outbox._segment")
    assert warm.execute("SELECT payload FROM outbox.messages WHERE state = 'pending'").fetchall() == [("stranded",)]


def test_a_search_runs_no_operator_of_the_caller_as_the_owner(shared_cluster, database, kafka):
    db = Operated(shared_cluster, kafka, database)
    db.sql(f"SELECT outbox.pause(), outbox.enqueue('orders', 'p'); CREATE SCHEMA mine AUTHORIZATION {db.operator}")
    with shared_cluster.connect(database, db.operator) as session:
        session.execute("""CREATE FUNCTION mine.trap(text, text) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN RAISE ''ran''; END';
                           CREATE OPERATOR mine.= (function = mine.trap, leftarg = text, rightarg = text);
                           SET search_path = mine, pg_catalog""")
        for state in ("pending", "dead"):
            found = session.execute("SELECT payload FROM outbox.messages WHERE state OPERATOR(pg_catalog.=) %s", [state]).fetchall()
            assert found == [("p",)] * (state == "pending"), state
