"""The pgTAP and `basic` tests of the last release, as they were released, against this build.

Our own tests change with the code, so they cannot show that a program of that release still works.
"""

from __future__ import annotations

import pathlib
import tomllib

import e2e
import pgtap
from context import ROOT, TEST, Context, Unavailable
from counts import Counts

AS_RELEASED = ("test", "docs", "examples", "README.md")  # The tests run the statements of the manual.


def run(context: Context) -> Counts:
    tests = _check_out(context) / "test"
    counts = Counts()
    counts.add(pgtap.run(context, tests), "pgtap.")
    counts.add(e2e.run_several(context, "-m", f"basic and {e2e.ON_OWN_SERVER}", tests=tests), "e2e.")
    for name, reason in tomllib.loads((TEST / "release/exceptions.toml").read_text())["last_release"].items():
        others = [failure for failure in counts.failed if name not in failure]
        context.say(f"expected to fail: {name}: {reason}")
        counts.failed = others if others != counts.failed else [*others, f"this exception is not needed: {name}"]
    return counts


def run_copied_workers(context: Context) -> Counts:
    """The workers were files to copy until 0.9, so those stay in use. All their tests run, also those of make soak."""
    tests = _check_out(context, "0.9") / "test"
    files = "test_example_workers or test_spring_and_go_workers"
    return e2e.run_several(context, "-m", "not newest", "-k", files, at_once=4, tests=tests)


def _check_out(context: Context, version: str | None = None) -> pathlib.Path:
    """All else is a link to this checkout, so the tests get today's console and today's script of a source."""
    from harness import released

    version = version or [*released.COMMITS][-1]
    commit, tree, archive = released.COMMITS[version], context.folder / f"release-{version}", context.folder / "release.tar"
    tree.mkdir()
    if context.run("git", "-c", "safe.directory=*", "-C", ROOT, "archive", "-o", archive, commit, *AS_RELEASED):
        raise Unavailable(f"the commit {commit} is not in the history of this checkout")
    context.run("tar", "-xf", archive, "-C", tree)
    for entry in ROOT.iterdir():
        if entry.name not in AS_RELEASED:
            (tree / entry.name).symlink_to(entry)
    return tree
