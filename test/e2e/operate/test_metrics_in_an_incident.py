"""Monitoring reads the failed messages only as often as it must."""

import re

import pytest
from harness import install_outbox
from harness.snippets import ROOT

ROWS_READ = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_all_tables WHERE relname = '_dead_letter'"


@pytest.mark.release
def test_a_scrape_of_an_exporter_reads_the_dead_letters_at_most_four_times(cluster, embedded):
    install_outbox(cluster, embedded)
    cluster.sql("SELECT outbox.pause(); ALTER TABLE outbox._dead_letter SET (autovacuum_enabled = off)")
    cluster.sql("VACUUM ANALYZE outbox._dead_letter")
    cluster.sql(";".join(f"CREATE TABLE t{n} (id int PRIMARY KEY); SELECT outbox.capture('t{n}')" for n in range(10)))
    cluster.sql("SELECT outbox.enqueue('t', n) FROM generate_series(1, 2000) n")
    queries = re.findall(r"query: \|\n(.*?)\n  metrics:", (ROOT / "console/postgres-exporter-queries.yml").read_text(), re.DOTALL)
    with cluster.connect() as session:
        session.execute(";".join(queries))  # Its plans are those for an empty table.
        cluster.sql("SELECT outbox.withdraw_all('t', 'why')")
        session.execute(";".join(queries))
        assert 2000 <= session.execute(ROWS_READ).fetchone()[0] <= 4 * 2000
