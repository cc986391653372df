"""The pgTAP and `basic` tests of the last release and those of its manual, as they were released, against this build.

Our own tests change with the code, so they cannot show that a program of that release still works.
"""

from __future__ import annotations

import pathlib
import tomllib

import e2e
import pgtap
import selection
from budget import cases
from context import ROOT, TEST, Context, Unavailable
from counts import Counts

AS_RELEASED = ("test", "docs", "examples", "README.md")  # The tests run the statements of the manual.


def run(context: Context) -> Counts:
    tests = _check_out(context) / "test"
    counts = Counts()
    counts.add(pgtap.run(context, tests), "pgtap.")
    counts.add(e2e.run_several(context, "-m", selection.BASIC, f"--ignore={tests / 'e2e/upgrade'}", tests=tests), "e2e.")
    # Today's markers say which files run the manual.
    counts.add(e2e.run_several(context, "-m", selection.MORE, *e2e.only(cases.files_with("manual"), tests), tests=tests), "e2e.")
    for name, reason in tomllib.loads((TEST / "release/exceptions.toml").read_text())["last_release"].items():
        others = [failure for failure in counts.failed if name not in failure]
        context.say(f"expected to fail: {name}: {reason}")
        counts.failed = others if others != counts.failed else [*others, f"this exception is not needed: {name}"]
    return counts


def _check_out(context: Context) -> pathlib.Path:
    """All else is a link to this checkout, so the tests get today's console and today's script of a source."""
    from harness import released

    commit, tree, archive = released.COMMITS[released.LAST], context.folder / "last-release", context.folder / "release.tar"
    tree.mkdir()
    if context.run("git", "-c", "safe.directory=*", "-C", ROOT, "archive", "-o", archive, commit, *AS_RELEASED):
        raise Unavailable(f"the commit {commit} is not in the history of this checkout")
    context.run("tar", "-xf", archive, "-C", tree)
    for entry in ROOT.iterdir():
        if entry.name not in AS_RELEASED:
            (tree / entry.name).symlink_to(entry)
    return tree
