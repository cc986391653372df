"""How many CPU seconds the end-to-end cases of each run may take.

Builds, the shared broker and the other layers come on top. In CI they take about 1,500 CPU seconds.
"""

from __future__ import annotations

import collections
import dataclasses
from collections.abc import Iterator

import selection
from release.steps import RELEASE

from .cases import Case, selected
from .durations import Durations

# A new case counts for more than a usual one takes, so it need not be measured at once.
UNMEASURED_SECONDS = 4.0
MOST_UNMEASURED = 50


@dataclasses.dataclass(frozen=True)
class Budget:
    name: str
    limit: int
    runs: list[tuple[str, float]]  # an expression of markers, and how many times longer than in CI a case takes in that run

    def costs(self, cases: list[Case], durations: Durations) -> collections.Counter[str]:
        """The seconds of each of its cases, in all its runs."""
        costs: collections.Counter[str] = collections.Counter()
        for expression, slowness in self.runs:
            costs.update({str(case): slowness * durations.get(str(case), UNMEASURED_SECONDS) for case in selected(cases, expression)})
        return costs


BUDGETS = [
    Budget("make test", 200, [(selection.BASIC, 1)]),
    Budget(".ci/run", 1750, [(selection.BASIC, 1), (selection.MORE, 1), (selection.NEWEST, 1)]),
    Budget("make release-check", 9500, [(step.cases, step.slowness) for step in RELEASE if step.cases]),
]


def running(cases: list[Case]) -> list[Case]:
    """Those of CI and of the release check."""
    return selected(cases, " or ".join(f"({expression})" for budget in BUDGETS for expression, _ in budget.runs))


def report(budget: Budget, costs: collections.Counter[str], named: int) -> Iterator[str]:
    yield f"{budget.name}: {len(costs)} cases take {costs.total():.0f} of {budget.limit} CPU seconds. The most expensive are:"
    yield from (f"{seconds:7.1f} {case}" for case, seconds in costs.most_common(named))
