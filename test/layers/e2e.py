"""pytest: several sessions, brokers, crashes."""

from __future__ import annotations

import os
import subprocess
import sys

from context import ROOT, TEST, Context
from counts import Counts, of_junit

FULL = os.environ.get("OUTBOX_FULL", "") not in ("", "0")
AT_ONCE = (os.cpu_count() or 1) + 6  # most of their time is waiting
COMPILED = ROOT / "build" / "pycache"
NO_TESTS = 5  # an exit status of pytest
GROUPS = sorted({file.parent.name for file in TEST.glob("e2e/*/test_*.py")})
# What CI runs on this machine's PostgreSQL. `make test` takes the basic tests, and `make test-more` the others.
IN_CI = "not soak and not more"


def run(context: Context, arguments: list[str]) -> Counts:
    """Without arguments: all of `make test` or of a group, several at once, or of `make soak`, one after the other."""
    if FULL:
        return run_pytest(context, "-rP", "-m", "not more", *arguments)
    if arguments:
        return run_pytest(context, "-rP", "-m", IN_CI, *arguments)
    return run_several(context, "-m", IN_CI if context.group else f"basic and {IN_CI}")


def run_several(context: Context, *arguments: object) -> Counts:
    """As many tests at once as the machine takes."""
    if not COMPILED.exists():  # The processes start together, so each would compile all tests and libraries.
        _pytest(context, "--collect-only", stdout=subprocess.DEVNULL)
    return run_pytest(context, "-n", AT_ONCE, "--dist", "loadgroup", "--durations=0", *arguments)


def run_pytest(context: Context, *arguments: object) -> Counts:
    report = context.folder / "e2e.xml"
    limit = 3600 if FULL else 900  # of one test: it ends with a stack trace instead of hanging
    status = _pytest(context, f"--timeout={limit}", f"--junitxml={report}", "-rs", *arguments)
    return of_junit(report).with_status(status, "pytest")


def has_tests(context: Context, *arguments: object) -> bool:
    return _pytest(context, "--collect-only", *arguments, stdout=subprocess.DEVNULL) != NO_TESTS


def _pytest(context: Context, *arguments: object, **streams: int) -> int:
    # Without the compiled tests of an earlier run, each process of pytest spends seconds on compiling them again.
    context = context.having(PYTHONPYCACHEPREFIX=str(COMPILED), PYTHONDONTWRITEBYTECODE="")
    return context.run(sys.executable, "-m", "pytest", TEST / "e2e" / context.group, *arguments, **streams)
