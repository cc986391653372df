"""A plugin of pytest that runs only the tests that a part of a check wants, begins none after its time, and records each result.

OUTBOX_PART names a file with the fields of Part.
"""

from __future__ import annotations

import dataclasses
import json
import os
import pathlib
import re
import time

import pytest

from .results import Outcome, Result, Results


@dataclasses.dataclass
class Part:
    step: str
    tests: list[str]
    end: float  # in seconds since 1970
    commit: str
    results: str  # the path of their file


def pytest_configure(config: pytest.Config) -> None:
    part = Part(**json.loads(pathlib.Path(os.environ["OUTBOX_PART"]).read_text()))
    config.pluginmanager.register(Selection(part))
    # The first process gets the reports of all others, and makes one for a process that crashes.
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(Recorder(part))


def without_group(node_id: str) -> str:
    """pytest-xdist appends the group of a test to its id."""
    return re.sub(r"@[\w.]+$", "", node_id)


class Selection:
    def __init__(self, part: Part) -> None:
        self.part = part

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        wanted = set(self.part.tests)
        items[:] = [item for item in items if without_group(item.nodeid) in wanted]

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self) -> bool | None:
        """True tells pytest that there is nothing to do for a test."""
        return time.time() > self.part.end or None


class Recorder:
    def __init__(self, part: Part) -> None:
        self.part = part
        self.decided: set[str] = set()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """There is a report for the set-up, the call and the teardown of a test. It has passed only if all three have."""
        if report.failed:
            crash = getattr(report.longrepr, "reprcrash", None)
            self.record(report, Outcome.FAILED, crash.message if crash else report.longreprtext)
            self.keep_output(report)
        elif report.skipped and not hasattr(report, "wasxfail"):
            self.record(report, Outcome.CANNOT_RUN, report.longrepr[2].removeprefix("Skipped: "))
        elif report.when == "teardown" and report.nodeid not in self.decided:
            self.record(report, Outcome.PASSED)

    def keep_output(self, report: pytest.TestReport) -> None:
        """pytest prints it only when the part ends, which may be hours later."""
        with pathlib.Path(self.part.results).with_name("failures.log").open("a") as log:
            print(f"==== {self.part.step}: {without_group(report.nodeid)} at {self.part.commit}", report.longreprtext, sep="\n", file=log)
            for title, text in report.sections:
                print(f"---- {title}", text, sep="\n", file=log)

    def record(self, report: pytest.TestReport, outcome: Outcome, reason: str = "") -> None:
        self.decided.add(report.nodeid)
        result = Result(self.part.step, without_group(report.nodeid), outcome, self.part.commit, reason.strip().partition("\n")[0][:300])
        Results(pathlib.Path(self.part.results)).add(result)
