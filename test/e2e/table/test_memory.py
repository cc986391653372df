"""What the processes of a database with a capture, a mirror and a source take of the machine's memory."""

import pytest
from harness import install_outbox, processes, wait_until
from harness.source import WITHOUT_LIBRARY, TableSource

MEASURES_MEMORY = True
MOST_KB = 20 * 1024


@pytest.fixture
def busy(cluster, make_cluster, kafka, unique):
    install_outbox(cluster, kafka)
    source = TableSource(make_cluster(WITHOUT_LIBRARY)).add_to(cluster)
    cluster.sql(f"""CREATE TABLE t (id integer PRIMARY KEY, v text); CREATE TABLE copy (LIKE t INCLUDING ALL);
                    SELECT outbox.capture('t', '{kafka.create_topic(unique)}'), outbox.mirror('copy', '{unique}')""")
    cluster.sql("INSERT INTO t SELECT n, 'v' FROM generate_series(1, 100) n")
    source.sql("SELECT outbox.enqueue(%s, 'x')", [kafka.create_topic(f"{unique}.relayed")])
    source.wait_empty()
    wait_until(lambda: cluster.value("SELECT count(*) FROM copy") == 100)
    return cluster


@pytest.mark.release
@pytest.mark.long
def test_the_maintenance_process_gives_back_what_its_queries_have_taken(busy):
    (maintenance,) = busy.backends("outbox maintenance")
    busy.sql("SELECT outbox.set_alert('capture_broken', after => '0 s'); ALTER TABLE t ADD w integer DEFAULT 1")
    wait_until(lambda: busy.value("SELECT count(*) FROM outbox._alert WHERE code = 'capture_broken'"))
    wait_until(lambda: processes.rss_anon_kb(maintenance["pid"]) <= MOST_KB, 10, lambda: f"{processes.rss_anon_kb(maintenance['pid'])} kB")
