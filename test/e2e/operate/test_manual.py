"""The statements that the manual gives to operators, run as they are printed."""

import os
import re
import subprocess

import pytest
from harness import install_outbox, snippets, wait_until
from harness.cluster import bindir
from harness.followed import Side
from harness.receiver import Receiver
from harness.source import WITHOUT_LIBRARY, Source

pytestmark = pytest.mark.manual


@pytest.mark.release
def test_the_pages_for_senders_lead_to_a_record_and_to_a_post(cluster, kafka, unique, closing):
    chat, topic = closing(Receiver()), kafka.create_topic(unique)
    (connect, check), (send,), (look,) = (
        [code.replace("127.0.0.1:9092", kafka.bootstrap).replace("'orders'", f"'{topic}'") for code in blocks]
        for blocks in snippets.of_page("events.md").values()
    )
    cluster.psql(connect)
    assert False not in [ok for _, _, ok, _, _ in cluster.sql(check)]
    cluster.psql(f"{send} CREATE ROLE app; SELECT outbox.grant_producer('app')")
    cluster.psql(f"BEGIN; SET ROLE app; SELECT outbox.enqueue('{topic}', 'allowed'); ROLLBACK")
    (record,) = kafka.consume(topic, until=1)
    wait_until(lambda: [(str(message), *rest) for message, *rest in cluster.sql(look)] == [(record.id, "42", "published")])
    cluster.sql("CREATE ROLE ops")
    cluster.psql(re.sub("https://[^']+", chat.url, snippets.snippet("production.md#checklist-for-production")))
    wait_until(lambda: chat.posts)


def test_a_dump_is_restored_on_a_server_without_outbox(cluster, make_cluster, embedded, tmp_path, closing):
    install_outbox(cluster, embedded)
    cluster.psql(f"""
        CREATE USER MAPPING FOR PUBLIC SERVER kafka OPTIONS ("sasl.password" 'hush'); CREATE EXTENSION citext;
        CREATE TABLE "My users" (email citext PRIMARY KEY); CREATE TABLE outbox (id int PRIMARY KEY);
        CREATE TABLE orders (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE rest PARTITION OF orders DEFAULT;
        CREATE TRIGGER mine BEFORE UPDATE ON outbox FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
        SELECT outbox.set_webhook('chat', '{closing(Receiver()).url}/hush', 'slack');
        CREATE ROLE app; SELECT outbox.grant_producer('app'), outbox.capture('orders', condition => 'id > 0');
        SELECT outbox.capture_schema('public'); INSERT INTO orders VALUES (1); SELECT outbox.enqueue('t', 'hush')""")
    developer = make_cluster(WITHOUT_LIBRARY)
    environment = cluster.environment() | {
        "PATH": f"{bindir(cluster.pg_config)}:{os.environ['PATH']}",
        "PRODUCTION": f"postgresql://postgres@127.0.0.1:{cluster.port}/postgres",
        "DEVELOPMENT": f"postgresql://postgres@127.0.0.1:{developer.port}/postgres",
    }
    commands = snippets.snippet("dump.md#dump") + snippets.snippet("dump.md#a-dump-for-a-server-without-outbox")
    subprocess.run(["bash", "-e", "-o", "pipefail", "-c", commands], env=environment, cwd=tmp_path, check=True)
    assert b"hush" in subprocess.check_output(["pg_restore", "--file=-", "backup.dump"], env=environment, cwd=tmp_path)
    assert not re.search(rf"hush|{b'hush'.hex()}|outbox\.", (tmp_path / "shop.sql").read_text())
    assert developer.sql("SELECT extname FROM pg_extension ORDER BY 1") == [("citext",), ("plpgsql",)]
    assert developer.sql("SELECT tgname FROM pg_trigger") == [("mine",)]
    assert developer.sql("INSERT INTO orders SELECT id + 1 FROM orders RETURNING id") == [(2,)]


@pytest.mark.release
def test_the_deadlines_leave_no_personal_data_in_the_database(cluster, kafka, unique):
    install_outbox(cluster, kafka)
    side = Side(cluster, "postgres")
    topic = kafka.create_topic(unique, config={"max.message.bytes": 1000})
    side.run(f"""CREATE ROLE ops; SELECT outbox.grant_operator('ops');
        CREATE TABLE copy (id int PRIMARY KEY, name int); SELECT outbox.mirror('copy', '{topic}');
        SELECT outbox.enqueue('{topic}', '{{"id": 1, "name": "Annabel"}}', key => 1);
        SELECT outbox.enqueue('{topic}', string_agg('Annabel' || random(), '')) FROM generate_series(1, 1000)""")
    recipes = (snippets.snippet(f"personal-data.md#{anchor}") for anchor in ("personal-data", "delete-what-has-failed"))
    delete, undecided = (code.replace("14 days", "0") for code in recipes)
    behind = snippets.snippet("tables/personal-data.md#check-the-copies")
    side.wait(lambda: [kind for kind, _, _ in side.rows(undecided)] == ["dead letter", "dead record"])
    assert len(side.rows(behind)) == 1
    side.run("""SELECT outbox.discard(message_id, 'old') FROM outbox.dead_letters;
                SELECT outbox.discard_record(record_id, 'old') FROM outbox.dead_records;
                SELECT outbox.accept_differences('copy'), outbox.roll()""")
    cluster.psql("ALTER SYSTEM SET outbox.inbox_retention = 1;" + snippets.snippet("retention.md#retention").replace("2d", "0"))
    side.wait("SELECT last_error !~ 'Annabel' FROM outbox.subscriptions")
    side.wait("SELECT count(*) = 1 FROM outbox.segments")
    side.wait(lambda: not side.rows(behind))
    name = f"Annabel|{b'Annabel'.hex()}"
    assert re.search(name, cluster.dump())
    side.run(f"SET ROLE ops; {delete}")
    assert re.findall(f".*(?:{name}).*", cluster.dump()) == []


def test_the_statistics_of_a_managed_database_get_no_payloads(cluster_of_sources, unique):
    source = Source(cluster_of_sources, unique)
    source.sql("SELECT outbox.enqueue('t', 'Annabel'), outbox.enqueue('t', 'Annabel', publish_at => now() + '1 day'); ANALYZE")
    assert source.sql("SELECT attname FROM pg_stats WHERE attname IN ('is_text', 'payload')") == [("is_text",)] * 2
    cluster_of_sources.dropdb(unique)
