"""pg_regress: what a user of SQL sees."""

from __future__ import annotations

import re

from context import ROOT, Context
from counts import Counts

# PostgreSQL 15: "test name ... ok    12 ms"; from 16 on: "ok 1     - name    12 ms"
RESULT = re.compile(r"(?:test )?\s*(?P<old>\S+)\s+\.\.\. (?P<verdict>ok|FAILED)|(?P<tap>not ok|ok) \d+\s+[-+] (?P<new>\S+)")


def run(context: Context) -> Counts:
    from harness import Cluster

    output = context.folder / "regress"
    settings = [
        f"PG_CONFIG={context.build_pg_config}",
        f"BUILD={context.environment.get('BUILD', 'build')}",
        f"REGRESS_OUTPUT={output}",
    ]
    with Cluster(pg_config=context.pg_config) as cluster:
        command = ["make", "-s", "--no-print-directory", "-C", ROOT, *settings, "installcheck"]
        status, text, _ = context.read(*command, env=cluster.environment())
    context.say(text)
    differences = output / "regression.diffs"
    if status and differences.exists():
        context.say(differences.read_text(errors="replace"))
    counts = Counts()
    for found in filter(None, map(RESULT.match, text.splitlines())):
        if "ok" in (found["verdict"], found["tap"]):
            counts.passed += 1
        else:
            counts.failed.append(found["old"] or found["new"])
    return counts.with_status(status, "pg_regress")
