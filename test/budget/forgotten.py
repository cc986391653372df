"""Finds the cases that run neither in CI nor in the release check.

Such a case is allowed only if it repeats one that does run, and differs from it in a way that is unlikely to find another fault.
Its marker says so. On a test function, soak("size", of="test_name") names the function that it repeats, which may begin with a
file and "::". On a parameter, soak("orm", of="go") names the id of the parameter that the other case has in its place. All other
parameters must be the same, so a case on one kind of database never stands for one on the other.
"""

from __future__ import annotations

import collections
from collections.abc import Iterator

from .cases import Case

MAY_DIFFER = ("size", "seed", "orm", "version")
BUILD = "the build"  # Each run begins with one, which a test can repeat with another version of the compiler.


def forgotten(cases: list[Case], running: list[Case]) -> Iterator[str]:
    """A line for each, with the reason."""
    covered: dict[str, set[str]] = collections.defaultdict(set)  # the ids of the parameters, by file and function
    for case in running:
        covered[_function(case)].add(_ids(case))
    left = [case for case in cases if _ids(case) not in covered[_function(case)]]
    # A case can differ in two ways, and then repeats a repeat.
    while repeats := [case for case in left if _is_repeat(case, covered)]:
        for case in repeats:
            covered[_function(case)].add(_ids(case))
        left = [case for case in left if case not in repeats]
    return (f"{case}: {_reason(case)}" for case in left)


def _function(case: Case) -> str:
    return str(case).partition("[")[0]


def _ids(case: Case) -> str:
    return case.name.partition("[")[2].removesuffix("]")


def _is_repeat(case: Case, covered: dict[str, set[str]]) -> bool:
    if any(differs not in MAY_DIFFER for differs, _ in case.repeats):
        return False
    return any(_has_original(case, of, covered) for _, of in case.repeats)


def _has_original(case: Case, of: str, covered: dict[str, set[str]]) -> bool:
    if of == BUILD:
        return True
    if of.startswith("test_") or "::" in of:
        return _ids(case) in covered[of if "::" in of else f"{case.file}::{of}"]
    # pytest joins the ids with hyphens, and an id can have some of its own.
    words = _ids(case).split("-")
    spans = ((first, end) for first in range(len(words)) for end in range(first + 1, len(words) + 1))
    return any("-".join([*words[:first], of, *words[end:]]) in covered[_function(case)] for first, end in spans)


def _reason(case: Case) -> str:
    if not case.repeats:
        return "no run selects its markers"
    if any(differs not in MAY_DIFFER for differs, _ in case.repeats):
        return f"`soak` is for a repeat with another {' or '.join(MAY_DIFFER)}; otherwise mark it `release`"
    return f"it repeats {' and '.join(repr(of) for _, of in case.repeats)}, but no such case runs"
