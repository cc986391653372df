"""The Go worker."""

import pathlib
import shutil
import subprocess

from harness import cache, snippets

EXAMPLE = snippets.ROOT / "examples/workers/go"


def build(main, folder, verb=("build",)):
    shutil.copytree(EXAMPLE, folder, dirs_exist_ok=True)
    shutil.copy(main, folder / "main.go")
    cache.run("go", "mod", "download", cwd=folder)
    subprocess.run(["go", *verb, "-ldflags=-w", "-o", "worker"], cwd=folder, check=True)
    return ["./worker"]


VARIANTS = {"go": lambda folder: build(pathlib.Path(__file__).parent / "services/effects.go", folder)}
EXAMPLES = {"go": lambda folder: build(EXAMPLE / "main.go", folder)}
UNIT_TESTS = {"go": lambda folder: build(EXAMPLE / "main.go", folder, ("test", "-c", "-vet=off"))}
