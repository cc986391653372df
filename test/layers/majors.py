"""The other major versions of PostgreSQL: pg_regress, and some seconds end to end."""

from __future__ import annotations

import concurrent.futures
import functools
import re

import e2e
import regress
from beside import run_beside
from context import Context
from counts import Counts
from installation import Unavailable, install_other

MAJORS = ("14", "15", "16", "17", "18")


def run(context: Context, majors: tuple[str, ...] = MAJORS) -> Counts:
    """Side by side: the builds take turns, and the tests of one mostly wait."""
    own = re.search(r"\d+", context.read(context.pg_config, "--version")[1])
    others = [major for major in majors if not own or major != own[0]]
    counts = Counts()
    with concurrent.futures.ThreadPoolExecutor() as threads:
        for its in threads.map(lambda major: run_beside(f"PostgreSQL {major}", functools.partial(run_one, major), context), others):
            counts.add(its)
    return counts


def run_one(major: str, context: Context) -> Counts:
    try:
        other = install_other(context, major)
    except Unavailable as reason:
        return Counts(skipped=[f"{layer}: {reason}" for layer in ("sql", "e2e")])
    counts = Counts()
    counts.add(regress.run(other), "sql.")
    # What holds on the oldest and on the newest version seldom fails between them.
    if major in (MAJORS[0], MAJORS[-1]) or e2e.FULL:
        marked = "majors or newest" if major == MAJORS[-1] else "majors"
        counts.add(e2e.run_pytest(other, "-q", "-m", marked if e2e.FULL else f"({marked}) and not soak"), "e2e.")
    return counts
