"""pgTAP: catalog and privileges."""

from __future__ import annotations

import pathlib
import re

from context import TEST, Context
from counts import Counts

RESULT = re.compile(r"(not ok|ok) \d+(?: - )?([^#]*)(?:# *SKIP *(.*))?", re.IGNORECASE)


def run(context: Context, tests: pathlib.Path = TEST) -> Counts:
    from harness import Cluster

    with Cluster(pg_config=context.pg_config) as cluster:
        if not cluster.sql("SELECT name FROM pg_available_extensions WHERE name = 'pgtap'"):
            return Counts(skipped=["all: this PostgreSQL has no extension pgtap"])
        cluster.createdb("pgtap")
        cluster.sql("CREATE EXTENSION pgtap", dbname="pgtap")
        command = ["pg_prove", "-v", "-d", "pgtap", *sorted((tests / "pgtap").glob("*.sql"))]
        status, text, _ = context.read(*command, env=cluster.environment())
    context.say(text)
    counts = Counts()
    for found in filter(None, map(RESULT.match, text.splitlines())):
        name = found[2].strip()
        if found[3] is not None:
            counts.skipped.append(f"{name}: {found[3]}")
        elif found[1].lower() == "ok":
            counts.passed += 1
        else:
            counts.failed.append(name)
    # A file that ends early must not hide behind a failure that is expected.
    counts.failed += re.findall(r"Parse errors: .*", text)
    return counts.with_status(status, "pg_prove")
