"""pytest: several sessions, brokers, crashes."""

from __future__ import annotations

import os
import sys

from context import ROOT, TEST, Context
from counts import Counts, of_junit

FULL = os.environ.get("OUTBOX_FULL", "") not in ("", "0")
AT_ONCE = (os.cpu_count() or 1) + 6  # most of their time is waiting


def run(context: Context, arguments: list[str]) -> Counts:
    """Without arguments: all of `make test`, several at once, or of `make soak`, one after the other."""
    if FULL:
        return run_pytest(context, "-rP", "-m", "not more", *arguments)
    if arguments:
        return run_pytest(context, "-rP", "-m", "not soak and not more", *arguments)
    return run_several(context)


def run_several(context: Context, *arguments: object) -> Counts:
    """As many tests at once as the machine takes."""
    return run_pytest(context, "-n", AT_ONCE, "--dist", "loadgroup", "--durations=0", *arguments)


def run_pytest(context: Context, *arguments: object) -> Counts:
    report = context.folder / "e2e.xml"
    limit = 3600 if FULL else 900  # of one test: it ends with a stack trace instead of hanging
    # Without the compiled tests of an earlier run, each process of pytest spends seconds on compiling them again.
    status = context.having(PYTHONPYCACHEPREFIX=str(ROOT / "build" / "pycache"), PYTHONDONTWRITEBYTECODE="").run(
        *(sys.executable, "-m", "pytest", TEST / "e2e", f"--timeout={limit}", f"--junitxml={report}", "-rs"), *arguments
    )
    return of_junit(report).with_status(status, "pytest")
