"""The end-to-end cases, as pytest collects them. This module is also the plugin by which pytest lists them."""

from __future__ import annotations

import collections
import dataclasses
import functools
import json
import os
import pathlib
import subprocess
import sys
import tempfile
from collections.abc import Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import pytest

TEST = pathlib.Path(__file__).resolve().parents[1]
# Without the compiled tests of an earlier run, each process of pytest spends seconds on compiling them again.
COMPILED = TEST.parent / "build" / "pycache"
KEEP_COMPILED = {"PYTHONPYCACHEPREFIX": str(COMPILED), "PYTHONDONTWRITEBYTECODE": ""}


@dataclasses.dataclass(frozen=True)
class Case:
    file: str  # below test/e2e
    name: str  # of its function, with the ids of its parameters in brackets
    markers: list[str]
    repeats: list[list[str]] = dataclasses.field(default_factory=list)  # for each marker `soak`: what differs, and from what

    def __str__(self) -> str:
        return f"{self.file}::{self.name}"


def selected(cases: Iterable[Case], expression: str) -> list[Case]:
    """As by pytest's option -m, whose expressions are Python's."""
    code = compile(expression, "markers", "eval")
    return [case for case in cases if eval(code, {}, collections.defaultdict(bool, dict.fromkeys(case.markers, True)))]


@functools.cache
def collect(folder: pathlib.Path = TEST / "e2e") -> list[Case]:
    """In the size of CI, since the markers of some tests depend on it."""
    with tempfile.NamedTemporaryFile("r") as listed:
        settings = KEEP_COMPILED | {"OUTBOX_CASES": listed.name, "OUTBOX_FULL": "0", "PYTHONPATH": str(TEST)}
        command = [sys.executable, "-m", "pytest", "-p", __name__, "--collect-only", "-qq", "-m", "", str(folder)]
        done = subprocess.run(command, env=os.environ | settings, capture_output=True, text=True, check=False)
        if done.returncode:
            raise RuntimeError(f"{done.stdout}{done.stderr}the end-to-end tests cannot be listed")
        return [Case(**fields) for fields in json.load(listed)]


def files_with(expression: str) -> set[str]:
    return {case.file for case in selected(collect(), expression)}


def pytest_collection_finish(session: pytest.Session) -> None:
    def case_of(item: pytest.Item) -> Case:
        repeats = [["".join(soak.args), soak.kwargs.get("of", "")] for soak in item.iter_markers("soak")]
        return Case(item.nodeid.partition("::")[0], item.name, [marker.name for marker in item.iter_markers()], repeats)

    pathlib.Path(os.environ["OUTBOX_CASES"]).write_text(json.dumps([dataclasses.asdict(case_of(item)) for item in session.items]))
