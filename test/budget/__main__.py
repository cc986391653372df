"""Checks that each end-to-end case runs somewhere, and that each run keeps its budget. Called by make budget and make test."""

from __future__ import annotations

import argparse
import sys

import selection

from . import cases, durations, limits
from .forgotten import forgotten


def main() -> int:
    parser = argparse.ArgumentParser(prog="make budget", description=__doc__)
    parser.add_argument("--record", action="store_true", help=f"first take over what the tests have measured in {durations.MEASURED}")
    parser.add_argument("--named", type=int, default=5, help="how many of the most expensive cases to name")
    arguments = parser.parse_args()
    every = cases.collect()
    running = limits.running(every)
    known = durations.read(durations.COMMITTED)
    if arguments.record:
        known = durations.updated(known, durations.read(durations.MEASURED))
        durations.write(durations.COMMITTED, {str(case): known[str(case)] for case in running if str(case) in known})
        durations.MEASURED.unlink(missing_ok=True)

    failures = [f"runs nowhere: {line}" for line in forgotten(every, running)]
    if (unmeasured := sum(str(case) not in known for case in cases.selected(every, selection.IN_CI))) > limits.MOST_UNMEASURED:
        failures.append(f"{unmeasured} cases of CI have no duration; run them, and then make durations")
    for budget in limits.BUDGETS:
        costs = budget.costs(every, known)
        print(*limits.report(budget, costs, arguments.named), sep="\n")
        if costs.total() > budget.limit:
            failures.append(f"{budget.name} is {costs.total() - budget.limit:.0f} CPU seconds over its budget")
    print("".join(f"failed: {failure}\n" for failure in failures), end="")
    return 1 if failures else 0


sys.exit(main())
