"""What a message costs a worker of Citus in a distributed function, beside a single server. It needs a PostgreSQL with Citus."""

import usage
from harness import Cluster, processes
from harness.citus import MISSING, Citus, is_installed
from report import Line
from stage import SETTINGS, Stage, median, number

RUNS = 5
CALLS = number("BENCH_CALLS", 6000)
SHOP = """
CREATE TABLE bench_order (id bigint, body text);
CREATE FUNCTION bench_place(id bigint, topic text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO public.bench_order VALUES (id, 'order');
  IF topic <> '' THEN
    PERFORM outbox.enqueue(topic, lpad(id::text, 200, 'x'), id::text);
  END IF;
END $$;
"""
DISTRIBUTE = """
SELECT create_distributed_table('bench_order', 'id');
SELECT create_distributed_function('bench_place(bigint, text)', 'id', colocate_with => 'bench_order');
"""


def cpu_of(node: Cluster) -> float:
    return usage.cpu_seconds(processes.processes_in(node.data)) + usage.cpu_seconds_of_children(node.postmaster_pid)


def microseconds_a_call(entry: Cluster, node: Cluster, topic: str) -> float:
    script = entry.folder / "place.sql"
    script.write_text(f"\\set id random(1, 10000)\nSELECT bench_place(:id, '{topic}');\n")
    before = cpu_of(node)
    entry.run("pgbench", "-n", "-c", 4, "-t", CALLS // 4, "-R", 1500, "-f", script)
    assert node.value("SELECT outbox.drain('1 minute')")
    return (cpu_of(node) - before) / CALLS * 1e6


def cost_of_message(entry: Cluster, node: Cluster, topic: str) -> float:
    return microseconds_a_call(entry, node, topic) - microseconds_a_call(entry, node, "")


def measure(stage: Stage) -> list[Line]:
    if not is_installed():
        return [Line("Citus", MISSING)]
    topic = stage.topic()
    stage.cluster.psql(SHOP)
    with Citus(stage.kafka, workers=1, options=SETTINGS) as citus:
        citus.coordinator.psql(SHOP + DISTRIBUTE)
        servers = ((citus.coordinator, citus.workers[0]), (stage.cluster, stage.cluster))
        runs = [[cost_of_message(entry, node, topic) for entry, node in servers] for _ in range(RUNS)]
        at_coordinator = citus.enqueued(topic)[0]
    worker, single = map(median, zip(*runs, strict=True))
    ratio = f"{worker / single:.2f} ({worker:.0f} µs / {single:.0f} µs)"
    return [
        Line("CPU of a message at 1,500/s: a worker of Citus / a single server", ratio, "at most 1.2", worker <= 1.2 * single),
        Line("messages of a distributed function that the coordinator has written", str(at_coordinator), "0", at_coordinator == 0),
    ]
