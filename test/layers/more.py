"""What `make test` has no time for: the end-to-end tests that are not marked `basic`; the unit tests under sanitizers, with a current
librdkafka; those of Protobuf with a current libprotobuf; the other major versions of PostgreSQL; and on 17, with the librdkafka of
Debian 13, also the tests marked `more` and once more those marked `twice`."""

from __future__ import annotations

import concurrent.futures
from collections.abc import Sequence

import e2e
import majors
import regress
import unit
from beside import run_beside
from context import Context
from counts import Counts
from installation import Unavailable, install_other

# 14 and 18 run the tests marked `majors`, and a slow test costs as much the second time.
SELECTED = "more or twice or majors" if e2e.FULL else "(more or (twice and not slow)) and not soak"


def run(context: Context) -> Counts:
    # 17 has its own step below. What builds and passes on 15 and on 17 seldom fails on 16.
    others = ("14", "15", "16", "18") if e2e.FULL else ("14", "15", "18")
    with concurrent.futures.ThreadPoolExecutor() as threads:
        beside = [
            threads.submit(run_beside, "asan", unit.run_sanitized, context),
            threads.submit(run_beside, "protobuf", unit.run_current_protobuf, context),
            threads.submit(run_beside, "majors", lambda its: majors.run(its, others), context),
        ]
        counts = e2e.run_several(context, "-m", f"not basic and {e2e.IN_CI}")
        counts.add(run_selected(context), "17.")
        for layer in beside:
            counts.add(layer.result())
    return counts


def run_rest_of_group(context: Context) -> Counts:
    """The tests that run only on 17. Most groups have none, and need no build for it."""
    marked = ("-m", "more and not soak")
    # The test of pg_upgrade is collected only if this variable is set.
    return run_selected(context, marked) if e2e.has_tests(context.having(OUTBOX_OLDER_PG_CONFIG=""), *marked) else Counts()


def run_selected(context: Context, arguments: Sequence[str] = ()) -> Counts:
    """On 17. With arguments, these are pytest's, and pg_regress is left out."""
    try:
        older, newer = install_other(context, "14"), install_other(context, "17", librdkafka="2.8.0")
    except Unavailable as reason:
        return Counts(skipped=[f"all: {reason}"])
    counts = e2e.run_several(newer.having(OUTBOX_OLDER_PG_CONFIG=older.pg_config), "-m", SELECTED, *arguments)
    if not arguments:
        counts.add(regress.run(newer), "sql.")
    return counts
