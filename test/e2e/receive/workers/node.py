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
OWN_FOLDERS = ("nestjs", "prisma8")  # Beside that of the other examples.
SOURCES = pathlib.Path(__file__).parent / "services"


def build(program, orm, folder, *arguments):
    version = cache.run("node", "-p", "process.versions.node").strip()
    if [*map(int, version.split("."))] < [20, 19]:
        raise cache.Unavailable(f"Node {version} is too old for the ORMs")
    example = EXAMPLE.with_name(orm) if orm in OWN_FOLDERS else EXAMPLE
    shutil.copytree(example, folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns("node_modules", "generated", "dist"))
    for service in SOURCES.glob("*.js"):
        shutil.copy(service, folder)
    clients.node(folder, SOURCES / "sequelize.json" if orm == "sequelize" else example / "package.json")
    if orm == "prisma":
        subprocess.run([*PRISMA, "generate"], cwd=folder, check=True)
    elif orm == "nestjs" or (orm, program) == ("prisma8", "service.js"):  # For the latter it only checks the types.
        subprocess.run(["node_modules/.bin/tsc"], cwd=folder, check=True)
    return ["node", program, orm, *arguments]


def with_each(program, orms):
    return {"node" if orm == "pg" else orm: functools.partial(build, program.format(orm), orm) for orm in orms}


SERVICES = with_each("effects.js", ("pg", "drizzle-on-client", *ORMS, "prisma8", "drizzle-without-pool", "sequelize"))
SERVICES |= with_each("dist/main.js", ["nestjs"])
SERVICES["node-with-server"] = lambda folder: build("effects.js", "pg", folder, "with a server")
EXAMPLES = with_each("service.js", ["pg", "prisma8"]) | with_each("{}_service.js", ORMS)
UNIT_TESTS = with_each("drained.js", ("pg", *ORMS, "prisma8"))
