"""The queries for postgres_exporter and for CloudNativePG give the metrics of the console."""

import json
import re
import runpy

import pytest
from harness import snippets, wait_until
from harness.console import Console
from harness.embedded_kafka import ROOT
from harness.prometheus import RULES, PostgresExporter, Prometheus, promtool
from harness.source import WITHOUT_LIBRARY, Source

from console.test_prometheus import add_consumers, empty_panels

WRITER = runpy.run_path(ROOT / "console" / "exporter_queries.py")
METRICS = WRITER["metrics"]()
# These grow between two scrapes, also while nothing happens.
CLOCKS = ("outbox_oldest_pending_age_seconds", "outbox_source_lag_seconds", "outbox_source_waiting_seconds")
ODD_TABLE = r'own."a""b\c"'


def test_the_files_for_exporters_have_a_query_for_each_metric(shared_cluster, database):
    assert all(path.read_text() == text for path, text in WRITER["files"]().items()), "run python3 console/exporter_queries.py"
    with shared_cluster.connect(database) as session:
        view = session.execute("SELECT pg_get_viewdef('outbox.metrics')").fetchone()[0]
        definitions = {WRITER["ALERTS"]: view}
        for source in {metric.source for metric in METRICS} - {WRITER["ALERTS"]}:
            definitions[source] = session.execute("SELECT pg_get_functiondef(%s::regproc)", [source.split("(")[0]]).fetchone()[0]
        for source in definitions:
            for hook in re.findall(r"outbox\._metrics_of_\w+", definitions[source]):
                of_tables = session.execute("SELECT pg_get_functiondef(%s::regproc)", [hook]).fetchone()[0]
                for name in re.findall(r"outbox\._\w+_metrics\b", of_tables):
                    definitions[source] += session.execute("SELECT pg_get_viewdef(%s)", [name]).fetchone()[0]
        assert set(re.findall(r"\._(\w+)_metrics\(", view)) == set(re.findall(r"\._(\w+)_metrics?\(", " ".join(definitions)))
        defined = {name for sql in definitions.values() for name in re.findall(r"'(outbox_\w+?)_?'", sql)}
        assert defined == {metric.name for metric in METRICS}

        session.execute("SELECT outbox.expect_ack('orders', 'bank')")
        session.execute("INSERT INTO outbox._source_answer VALUES ('east', 'orders', 'bank', now(), 0, 0)")
        session.execute("SET ROLE pg_monitor; SET TRANSACTION READ ONLY")
        for metric in METRICS:
            assert f"'{metric.help}'" in definitions[metric.source]
            rows = session.execute(metric.query("value", "server")).fetchall()
            assert all(None not in row for row in rows), metric.name
            assert len({str(row[:-1]) for row in rows}) == len(rows), f"{metric.name} repeats a series"


@pytest.mark.long
@pytest.mark.parametrize(
    ("metric", "alert"),
    [
        ("outbox_process_state", None),
        ("pg_exporter_user_queries_load_error", "OutboxUnreachable"),
        ("outbox_process_state_value", "OutboxNoMetrics"),
        ("cnpg_outbox_process_state", "OutboxNoMetrics"),
        ("pg_up", "OutboxNoMetrics"),
    ],
)
def test_a_scrape_that_succeeds_without_our_metrics_raises_an_alert(tmp_path, metric, alert):
    expected = [{"labels": f'{{alertname="{alert}"}}', "value": 1}] if alert else []
    case = {
        "interval": "1m",
        "input_series": [{"series": f'{name}{{job="outbox"}}', "values": "1+0x6"} for name in ("up", metric)],
        "promql_expr_test": [{"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "6m", "exp_samples": expected}],
    }
    (tmp_path / "case.yml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": [case]}))
    promtool("test", "rules", tmp_path / "case.yml")


def types_of(text):
    """Without the suffix that the relabeling removes."""
    return {name.removesuffix("_value"): kind for name, kind in re.findall(r"^# TYPE (outbox_\w+) (\w+)$", text, re.MULTILINE)}


def check_types(console, exporter):
    every_type = {metric.name: metric.usage.lower() for metric in METRICS}
    for server in (console, exporter):
        wait_until(lambda: types_of(server.metrics().text) == every_type, 60, lambda: server.metrics().text, interval=0.5)
    text = exporter.metrics().text
    assert "a payload" not in text and not re.search(r"^outbox_.* NaN$", text, re.MULTILINE)


def samples(prometheus, database):
    series = prometheus.series(f'{{__name__=~"outbox_.*", database="{database}"}}')
    return {tuple(sorted(normal(labels).items())): value > 0 if labels["__name__"] in CLOCKS else value for labels, value in series}


def alerts(prometheus):
    return {labels["alertname"] for labels, _ in prometheus.series("ALERTS")}


def normal(labels):
    """The exporter writes the bound 1 as 1.0."""
    return labels | {"instance": ""} | ({"le": float(labels["le"])} if "le" in labels else {})


class Stage:
    """A following copy that has each metric."""

    def __init__(self, pair, kafka, topic, source):
        self.cluster, self.database = pair.copy.cluster, pair.copy.dbname
        pair.wait_equal("t")
        assert pair.copy.has_copied(pair.original)
        kafka.create_topic(topic, partitions=1, config={"max.message.bytes": 2000})
        add_consumers(self, topic)
        self.sql("SELECT outbox.set_topic('*', attempts => 1000)")
        self.sql(f"CREATE SCHEMA own; CREATE TABLE {ODD_TABLE} (id int PRIMARY KEY)")
        self.sql("SELECT outbox.capture(%s::regclass, %s)", ODD_TABLE, f"{topic}.table")
        source.add_to(self.cluster, self.database)
        source.sql("SELECT outbox.enqueue(%s, 'a payload')", [topic], user="app")
        source.wait_empty()
        self.sql("SELECT outbox.enqueue(%s, (SELECT string_agg(gen_random_uuid()::text, '') FROM generate_series(1, 500)))", topic)
        self.sql("SELECT outbox.pause_topic('held'), outbox.enqueue('held', 'a payload')")

    def sql(self, query, *params):
        return self.cluster.sql(query, params or None, dbname=self.database)


@pytest.mark.release
@pytest.mark.long
def test_postgres_exporter_gives_prometheus_what_the_console_does(follow, kafka, unique, make_cluster, closing):
    yaml = pytest.importorskip("yaml", reason="there is no PyYAML (Debian: python3-yaml)")
    pair = follow()
    source = Source(make_cluster(WITHOUT_LIBRARY))
    stage = Stage(pair, kafka, f"{unique}.consumed", source)
    cluster, database = stage.cluster, stage.database
    cluster.sql("CREATE ROLE monitor LOGIN IN ROLE pg_monitor")
    console = closing(Console(cluster, database, "monitor"))
    also_the_original = ("--auto-discover-databases", f"--include-databases={pair.original.dbname}")
    only_ours = ("--disable-default-metrics", "--disable-settings-metrics")
    exporter = closing(PostgresExporter(cluster, database, "monitor", *only_ours, *also_the_original))
    relabeling = yaml.safe_load(snippets.blocks("../console/README.md#postgres_exporter")[1])["metric_relabel_configs"]
    of_console = closing(Prometheus(console, {"database": database}))
    of_exporter = closing(Prometheus(exporter, {}, relabeling))
    check_types(console, exporter)

    def differences():
        expected = samples(of_console, database)
        return expected.items() ^ samples(of_exporter, database).items() if expected else "there is no scrape yet"

    wait_until(lambda: not differences(), 60, differences, interval=0.5)
    assert samples(of_exporter, pair.original.dbname)
    wait_until(lambda: alerts(of_console) == alerts(of_exporter) >= {"OutboxDeadLetters", "OutboxSubscriptionStuck"}, 60)

    def empty():
        source.sql("SELECT outbox.enqueue(%s, 'for the quantiles')", [f"{unique}.consumed"], user="app")
        return empty_panels(of_exporter, f"127.0.0.1:{exporter.port}", database)

    wait_until(lambda: not empty(), 30, empty, interval=0.5)

    on_standby = closing(PostgresExporter(closing(cluster.standby()), database, "monitor")).metrics().text
    assert not types_of(on_standby) and "\npg_exporter_last_scrape_error 0\n" in on_standby

    cluster.stop()
    wait_until(lambda: "OutboxUnreachable" in alerts(of_exporter) and not samples(of_exporter, database), 60)
