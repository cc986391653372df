"""pytest: several sessions, brokers, crashes."""

from __future__ import annotations

import os
import pathlib
import subprocess
import sys

import selection
from budget.cases import COMPILED, KEEP_COMPILED, files_with
from context import TEST, Context
from counts import Counts, of_junit

FULL = os.environ.get("OUTBOX_FULL", "") not in ("", "0")
AT_ONCE = (os.cpu_count() or 1) + (1 if FULL else 5)  # in the size of CI most of their time is waiting
NO_TESTS = 5  # an exit status of pytest
GROUPS = sorted({file.parent.name for file in TEST.glob("e2e/*/test_*.py")})


def in_this_size(marked: str, in_ci_size: str = selection.IN_CI) -> str:
    """A run in full size has the tests of all markers."""
    return marked if FULL else f"({marked}) and {in_ci_size}"


def run(context: Context, arguments: list[str]) -> Counts:
    """Without arguments: all of `make test`, or what CI has of a group."""
    if arguments:
        return run_pytest(context, "-rP", "-m", in_this_size("not newest", "not soak"), *arguments)
    if context.group:
        return run_several(context, "-m", in_this_size("not newest"))
    # Each process of pytest would spend seconds on the files without such a test.
    return run_several(context, "-m", selection.BASIC, *only(files_with(selection.BASIC)))


def only(files: set[str], tests: pathlib.Path = TEST) -> list[str]:
    """Arguments of pytest that leave the other files out."""
    return [f"--ignore={file}" for file in tests.glob("e2e/*/test_*.py") if f"{file.parent.name}/{file.name}" not in files]


def run_several(context: Context, *arguments: object, at_once: int = AT_ONCE, tests: pathlib.Path = TEST) -> Counts:
    """By default as many tests at once as the machine takes."""
    if not COMPILED.exists():  # The processes start together, so each would compile all tests and libraries.
        _pytest(context, "--collect-only", stdout=subprocess.DEVNULL)
    return run_pytest(context, "-n", at_once, "--dist", "loadgroup", *arguments, tests=tests)


def run_pytest(context: Context, *arguments: object, tests: pathlib.Path = TEST) -> Counts:
    report = context.folder / "e2e.xml"
    report.unlink(missing_ok=True)
    limit = 3600 if FULL else 900  # of one test: it ends with a stack trace instead of hanging
    status = _pytest(context, f"--timeout={limit}", f"--junitxml={report}", "-rs", *arguments, tests=tests)
    return of_junit(report).with_status(status, "pytest")


def has_tests(context: Context, *arguments: object) -> bool:
    return _pytest(context, "--collect-only", *arguments, stdout=subprocess.DEVNULL) != NO_TESTS


def _pytest(context: Context, *arguments: object, tests: pathlib.Path = TEST, **streams: int) -> int:
    return context.having(**KEEP_COMPILED).run(sys.executable, "-m", "pytest", tests / "e2e" / context.group, *arguments, **streams)
