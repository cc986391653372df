"""Builds outbox for a PostgreSQL and installs it into a copy of that."""

from __future__ import annotations

import pathlib
import shutil

from context import TEST, Context, Failed, Unavailable


def install(context: Context, *folder: pathlib.Path) -> Context:
    """The same context with the copy as its PostgreSQL; without a folder there is none."""
    status, pg_config, _ = context.read(TEST / "installation", *folder)
    if status:
        raise Failed(f"outbox is not built and installed for {context.pg_config}")
    # a copy runs and is no place to build for: it has no headers
    return context.having(OUTBOX_BUILD_PG_CONFIG=context.pg_config, PG_CONFIG=pg_config.strip())


def provide(context: Context, script: pathlib.Path, *arguments: object) -> str:
    """Runs a script that fetches or builds something, and returns the path that it prints."""
    status, path, errors = context.read(script, *arguments)
    if status == 3:
        raise Unavailable(errors.strip().splitlines()[-1])
    if status:
        raise Failed(f"test/{script.name} has failed")
    return path.strip()


def copy_pgtap(context: Context, to_pg_config: str) -> None:
    """It is plain SQL, so that of this machine's PostgreSQL serves any other."""
    from harness.released import folder_of

    for script in folder_of(context.pg_config, "sharedir").glob("extension/pgtap*"):
        shutil.copy(script, folder_of(to_pg_config, "sharedir") / "extension")


def install_other(context: Context, version: str, librdkafka: str = "") -> Context:
    """The same with another version, in a folder of its own; test/postgresql says which there are. Also with another librdkafka."""
    folder = context.folder / f"postgresql-{version}"
    packages = [f"librdkafka={librdkafka}"] if librdkafka else []
    settings = {
        "PG_CONFIG": provide(context, TEST / "postgresql", version, folder / "server", *packages),
        "BUILD": f"build/postgresql-{version}",
        "OUTBOX_LIBRDKAFKA": str(folder / "server") if librdkafka else "",
    }
    if version == "assert":
        settings["OUTBOX_QUICK"] = "no"  # Valgrind is slow enough with optimised code.
    return install(context.having(folder, **settings))
