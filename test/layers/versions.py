"""Other major versions of PostgreSQL than this machine's: pg_regress, and the end-to-end tests that depend on the version."""

from __future__ import annotations

from collections.abc import Sequence

import e2e
import regress
from context import Context
from counts import Counts
from installation import install_other

MAJORS = ("14", "15", "16", "17", "18")
NEWEST = MAJORS[-1]
# 17 has the librdkafka of Debian 13. Both can do SCRAM with Kafka 4, which that of Debian 12 cannot.
LIBRDKAFKA = {"17": "2.8.0", NEWEST: "2.14.1"}


def run_repeats(major: str, context: Context, arguments: Sequence[str] = ()) -> Counts:
    """What CI has run on another version. Arguments are pytest's, and leave pg_regress out."""
    return _run(major, context, "versions or newest" if major in LIBRDKAFKA else "versions", arguments, e2e.AT_ONCE)


def run_regress(major: str, context: Context) -> Counts:
    return regress.run(_install(major, context))


def run_newest(context: Context, arguments: Sequence[str] = ()) -> Counts:
    """What CI runs on the newest version. These tests are few, and each process of pytest takes seconds to start."""
    return _run(NEWEST, context, "newest", arguments, at_once=0)


def run_newest_of_group(context: Context) -> Counts:
    """Most groups have no such test, and need no build for it."""
    marked = ("-m", e2e.in_this_size("newest"))
    return run_newest(context, marked) if e2e.has_tests(context, *marked) else Counts()


def _install(major: str, context: Context) -> Context:
    return install_other(context, major, LIBRDKAFKA.get(major, "")).having(OUTBOX_OTHER_PG_CONFIG=context.pg_config)


def _run(major: str, context: Context, marked: str, arguments: Sequence[str], at_once: int) -> Counts:
    other = _install(major, context)
    counts = Counts()
    if not arguments:
        counts.add(regress.run(other), "sql.")
    counts.add(e2e.run_several(other, "-m", e2e.in_this_size(marked), *arguments, at_once=at_once), "e2e.")
    return counts
