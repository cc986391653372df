"""Other major versions of PostgreSQL than this machine's: pg_regress, and the end-to-end tests that depend on the version."""

from __future__ import annotations

import concurrent.futures
import shutil
from collections.abc import Sequence

import e2e
import pgtap
import regress
import selection
from beside import run_beside
from context import TEST, Context
from counts import Counts
from installation import copy_pgtap, install_other, provide

MAJORS = ("14", "15", "16", "17", "18", "19")
NEWEST = "18"  # of those that conda-forge has, together with a current librdkafka
FIRST_MINOR = "17.0"
# 17 has the librdkafka of Debian 13. Both can do SCRAM with Kafka 4, which that of Debian 12 cannot.
LIBRDKAFKA = {"17": "2.8.0", NEWEST: "2.14.1"}


def run_repeats(major: str, context: Context, arguments: Sequence[str] = ()) -> Counts:
    """What depends on the version. Arguments are pytest's. They choose among all tests, and leave pg_regress and pgTAP out."""
    if arguments:
        return _run(major, context, "not soak", arguments)
    is_newest = major == NEWEST  # Only here does the release check have the optimised library.
    context = context.having(OUTBOX_QUICK="no") if is_newest else context
    return _run(major, context, selection.OTHER_POSTGRESQL[major], (), has_pgtap=is_newest)


def run_all_on_newest(context: Context, arguments: Sequence[str] = ()) -> Counts:
    """All tests of CI that need a server, on the optimised library."""
    return _run(NEWEST, context.having(OUTBOX_QUICK="no"), selection.IN_CI, arguments, has_pgtap=True)


def run_later_minor(context: Context, arguments: Sequence[str] = ()) -> Counts:
    """A package is built once, and the server below it is updated for years."""
    from harness.released import folder_of

    built = install_other(context, FIRST_MINOR)
    later = provide(context, TEST / "postgresql", FIRST_MINOR.partition(".")[0], context.folder / "later-minor")
    for kind, pattern in (("pkglibdir", "outbox.so"), ("bindir", "outbox*"), ("sharedir", "**/outbox*")):
        ours = folder_of(built.pg_config, kind)
        for file in ours.glob(pattern):
            (shutil.copytree if file.is_dir() else shutil.copy)(file, folder_of(later, kind) / file.relative_to(ours))
    return e2e.run_several(built.having(PG_CONFIG=later), "-m", selection.BASIC, *arguments)


def run_regress(major: str, context: Context) -> Counts:
    return regress.run(_install(major, context))


def run_newest(context: Context, arguments: Sequence[str] = ()) -> Counts:
    """What CI runs on the newest version. These tests are few, and each process of pytest takes seconds to start."""
    return _run(NEWEST, context, e2e.in_this_size("newest", "not soak") if arguments else selection.NEWEST, arguments, at_once=0)


def run_newest_of_group(context: Context) -> Counts:
    """Most groups have no such test, and need no build for it."""
    marked = ("-m", e2e.in_this_size("newest"))
    return run_newest(context, marked) if e2e.has_tests(context, *marked) else Counts()


def _install(major: str, context: Context) -> Context:
    """The other server is for pg_upgrade."""
    other = _install(NEWEST, context) if major > NEWEST else context
    return install_other(context, major, LIBRDKAFKA.get(major, "")).having(OUTBOX_OTHER_PG_CONFIG=other.pg_config)


def _run(
    major: str, context: Context, marked: str, arguments: Sequence[str], at_once: int = e2e.AT_ONCE, has_pgtap: bool = False
) -> Counts:
    other = _install(major, context)
    counts = Counts()
    with concurrent.futures.ThreadPoolExecutor() as threads:
        tests = threads.submit(e2e.run_several, other, "-m", marked, *arguments, at_once=at_once)
        if not arguments:
            counts.add(run_beside("sql", regress.run, other))
        if not arguments and has_pgtap:
            copy_pgtap(context, other.pg_config)
            counts.add(run_beside("pgtap", pgtap.run, other))
        counts.add(tests.result(), "e2e.")
    return counts
