"""The Node worker, alone and with each ORM."""

import functools
import pathlib
import shutil
import subprocess

from harness import cache, clients, snippets

EXAMPLE = snippets.ROOT / "examples/workers/node"
# The schema engine is only for migrations, and Prisma would download it. CHECKPOINT_DISABLE turns its telemetry off.
PRISMA = ("env", "CHECKPOINT_DISABLE=1", "PRISMA_SCHEMA_ENGINE_BINARY=/bin/true", "node_modules/.bin/prisma")
ORMS = ("drizzle", "kysely", "prisma")


def build(program, orm, folder):
    version = cache.run("node", "-p", "process.versions.node").strip()
    if [*map(int, version.split("."))] < [20, 19]:
        raise cache.Unavailable(f"Node {version} is too old for the ORMs")
    shutil.copytree(EXAMPLE, folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns("node_modules", "generated"))
    for service in (pathlib.Path(__file__).parent / "services").glob("*.js"):
        shutil.copy(service, folder)
    clients.node(folder, EXAMPLE / "package.json")
    if orm == "prisma":
        subprocess.run([*PRISMA, "generate"], cwd=folder, check=True)
    return ["node", program, orm]


def with_each(program, orms):
    return {"node" if orm == "pg" else orm: functools.partial(build, program.format(orm), orm) for orm in orms}


VARIANTS = with_each("effects.js", ("pg", "drizzle-on-client", *ORMS))
EXAMPLES = with_each("service.js", ["pg"]) | with_each("{}_service.js", ORMS)
UNIT_TESTS = with_each("drained.js", ("pg", *ORMS))
