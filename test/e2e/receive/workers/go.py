"""The Go worker, with pgx, database/sql and GORM."""

import functools
import pathlib
import shutil
import subprocess

from harness import cache, clients, snippets

EXAMPLE = snippets.ROOT / "examples/workers/go"
EFFECTS = pathlib.Path(__file__).parent / "services/effects.go"


def build(main, arguments, folder, verb=("build",), modules=()):
    shutil.copytree(EXAMPLE, folder, dirs_exist_ok=True)
    shutil.copy(main, folder / "main.go")
    clients.go(folder)
    for module in modules:
        cache.run("go", "get", module, cwd=folder)
    subprocess.run(["go", *verb, "-trimpath", "-ldflags=-w", "-o", "worker"], cwd=folder, check=True)
    return ["./worker", *arguments]


def build_with_resolver(folder):
    shutil.copy(EFFECTS.with_name("resolver.go"), folder)
    return build(EFFECTS, ["gorm"], folder, ("build", "-tags=resolver"), ["gorm.io/plugin/dbresolver@v1.6.2"])


DRIVERS = {"go": "pgx", "database-sql": "sql", "gorm": "gorm"}
SERVICES = {name: functools.partial(build, EFFECTS, [driver]) for name, driver in DRIVERS.items()}
SERVICES["gorm-resolver"] = build_with_resolver
EXAMPLES = {name: functools.partial(build, EXAMPLE / driver.replace("pgx", "") / "main.go", []) for name, driver in DRIVERS.items()}
UNIT_TESTS = {
    "go": functools.partial(build, EXAMPLE / "main.go", [], verb=("test", "-c", "-vet=off")),
    "gorm": functools.partial(build, EFFECTS, ["gorm", "in a test"]),
}
