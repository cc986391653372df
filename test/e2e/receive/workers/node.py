"""The Node worker."""

import functools
import pathlib
import shutil

from harness import snippets

from receive.test_example_consumers import packages


def build(program, folder):
    shutil.copytree(snippets.ROOT / "examples/workers/node", folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns("node_modules"))
    for service in (pathlib.Path(__file__).parent / "services").glob("*.js"):
        shutil.copy(service, folder)
    installed = packages(folder, ["package.json"], "npm", "install", "--ignore-scripts", "--no-audit")
    (folder / "node_modules").symlink_to(installed / "node_modules")
    return ["node", program]


VARIANTS = {"node": functools.partial(build, "effects.js")}
EXAMPLES = {"node": functools.partial(build, "service.js")}
UNIT_TESTS = {"node": functools.partial(build, "drained.js")}
