"""The results of a check, in a file that grows by a line for each. So a part that is killed loses only what was running."""

from __future__ import annotations

import dataclasses
import enum
import json
import pathlib


class Outcome(enum.StrEnum):
    PASSED = "passed"
    CANNOT_RUN = "cannot run here"
    NOT_RUN = "not run"
    FAILED = "failed"


@dataclasses.dataclass(frozen=True)
class Result:
    step: str
    test: str  # pytest's id; empty for the step itself
    outcome: Outcome
    commit: str = ""
    reason: str = ""
    skipped: tuple[str, ...] = ()  # what a step has left out, each with its reason

    @property
    def name(self) -> str:
        return f"{self.step}: {self.test}" if self.test else self.step


class Results:
    def __init__(self, path: pathlib.Path) -> None:
        self.path = path

    def add(self, result: Result) -> None:
        with self.path.open("a") as file:
            print(json.dumps(dataclasses.asdict(result)), file=file)

    def all(self) -> list[Result]:
        """Oldest first."""
        lines = map(json.loads, self.path.read_text().splitlines() if self.path.exists() else ())
        return [Result(**line | {"outcome": Outcome(line["outcome"]), "skipped": tuple(line["skipped"])}) for line in lines]

    def latest(self, step: str, tests: list[str]) -> list[Result]:
        """A failure stands until the same test has run again. It is not ended by a skip."""
        known = {test: Result(step, test, Outcome.NOT_RUN) for test in tests}
        for result in self.all():
            if result.step == step and result.test in known:
                has_run = result.outcome in (Outcome.PASSED, Outcome.FAILED)
                if has_run or known[result.test].outcome != Outcome.FAILED:
                    known[result.test] = result
        return [*known.values()]
