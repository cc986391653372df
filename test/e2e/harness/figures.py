"""Times, rates, and whatever else a busy machine can spoil. No test fails for them: bench/timed_tests.py reports them."""

import json

_figures = []


def measured(what, figure, *, below=None, at_least=None):
    """Notes a figure with one of the two limits. The test must be marked `timed`."""
    target, held = (f"below {below:g}", figure < below) if at_least is None else (f"at least {at_least:g}", figure >= at_least)
    _figures.append((what, json.dumps([f"{round(float(figure), 4):g}", target, held])))


def take():
    """The figures since the last call, as properties for pytest's report."""
    taken = _figures.copy()
    _figures.clear()
    return taken
