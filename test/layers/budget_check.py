"""test/budget as a layer."""

from __future__ import annotations

from budget import check
from context import Context
from counts import Counts


def run(context: Context) -> Counts:
    failures = check.failures(context.say, named=3)
    return Counts(passed=int(not failures), failed=failures)
