"""Says what has passed, what has failed, what has not run and what cannot run on this machine."""

from __future__ import annotations

import collections
import math
from collections.abc import Iterator

from .check import UNCOMMITTED, Check
from .results import Outcome, Result


def has_succeeded(check: Check) -> bool:
    return all(result.outcome in (Outcome.PASSED, Outcome.CANNOT_RUN) for result in check.state())


def lines_of(check: Check, most: float = math.inf) -> Iterator[str]:
    """More than `most` tests of a step that have the same to say are only counted, unless they have failed."""
    state, commit = check.state(), check.commit()
    failed_at = {(result.name, result.commit) for result in check.results.all() if result.outcome == Outcome.FAILED}

    def is_earlier(result: Result) -> bool:
        return result.outcome != Outcome.NOT_RUN and (result.commit != commit or commit.endswith(UNCOMMITTED))

    def remark_on(result: Result) -> str:
        remarks = [f"not of this commit, but of {result.commit}"] if is_earlier(result) else []
        if result.outcome == Outcome.PASSED and (result.name, result.commit) in failed_at:
            remarks.append("it has also failed at that commit")
        return "".join(f" ({remark})" for remark in remarks) + (f": {result.reason}" if result.reason else "")

    yield f"---- at {commit}" + (f", with OUTBOX_SEED={check.seed}" if any(step.in_full_size for step in check.steps) else "")
    for outcome in Outcome:
        alike = collections.defaultdict(list)
        for result in state:
            if result.outcome == outcome:
                alike[result.step, remark_on(result)].append(result.name)
        for (step, remark), names in alike.items():
            is_counted = len(names) > most and outcome != Outcome.FAILED
            yield from (f"{outcome}: {name}{remark}" for name in ([f"{step}: {len(names)} tests"] if is_counted else names))
        if outcome == Outcome.CANNOT_RUN:
            yield from _left_out(state, most)
    counts = collections.Counter(result.outcome for result in state)
    totals = ", ".join(f"{counts[outcome]} {outcome}" for outcome in Outcome)
    yield f"{totals}; {sum(map(is_earlier, state))} of these results are not of this commit"


def _left_out(state: list[Result], most: float) -> Iterator[str]:
    """The tests that were skipped within a step that has passed."""
    for result in state:
        counted = [f"{len(result.skipped)} of its tests"]
        yield from (f"{Outcome.CANNOT_RUN}: {result.step}: {line}" for line in (counted if len(result.skipped) > most else result.skipped))
