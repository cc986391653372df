"""Checks that each end-to-end case runs somewhere, and that each run keeps its budget."""

from __future__ import annotations

from collections.abc import Callable

import selection

from . import cases, durations, limits
from .forgotten import forgotten


def failures(say: Callable[[str], None], named: int) -> list[str]:
    """Says the sum of each run, and so many of its most expensive cases."""
    every, known = cases.collect(), durations.read(durations.COMMITTED)
    found = [f"runs nowhere: {line}" for line in forgotten(every, limits.running(every))]
    if (unmeasured := sum(str(case) not in known for case in cases.selected(every, selection.IN_CI))) > limits.MOST_UNMEASURED:
        found.append(f"{unmeasured} cases of CI have no duration; run them, and then make durations")
    for budget in limits.BUDGETS:
        costs = budget.costs(every, known)
        say("\n".join(limits.report(budget, costs, named)))
        if costs.total() > budget.limit:
            found.append(f"{budget.name} is {costs.total() - budget.limit:.0f} CPU seconds over its budget")
    return found
