"""End-to-end basics on a server with assertions: once where no cache lasts, and once under valgrind. Before them, the tests that
interrupt our processes or run the functions of an index in them."""

from __future__ import annotations

import contextlib
import pathlib
import re
from collections.abc import Iterator

import e2e
from context import Context
from counts import Counts
from installation import install_other

BASICS = ("-m", "memcheck", "--timeout=5400")
ERROR_PATHS = ("-m", "interrupts and not soak")


def run(context: Context) -> Counts:
    server = install_other(context, "assert").having(OUTBOX_SLOWNESS="20")
    keep_caches_in_sql(server)
    counts = Counts()
    counts.add(e2e.run_pytest(server, *ERROR_PATHS), "assertions.")
    counts.add(without_caches(server), "without caches.")
    counts.add(under_valgrind(context, server), "valgrind.")
    return counts


@contextlib.contextmanager
def started_by(server: Context, *command: str, settings: str = "") -> Iterator[None]:
    """The postmaster and its children run so; initdb, which begins otherwise and would take an hour, as always."""
    program = pathlib.Path(server.pg_config).parent / "postgres"
    real = program.rename(f"{program}.real")
    program.write_text(f'#!/bin/sh\n[ "$1" = -D ] || exec {real} "$@"\nexec {" ".join(command)} {real} "$@" {settings}\n')
    program.chmod(0o755)
    try:
        yield
    finally:
        real.rename(program)


def keep_caches_in_sql(server: Context) -> None:
    """Only our C++ can use a pointer for too long. Our functions in SQL would be planned anew in each call, which takes hours."""
    share = pathlib.Path(server.read(server.pg_config, "--sharedir")[1].strip()) / "extension"
    for script in share.glob("outbox--*.sql"):
        with_settings = r"^LANGUAGE (plpgsql|sql) .*?(?=SET search_path)"
        script.write_text(re.sub(with_settings, r"\g<0>SET debug_discard_caches = 0 ", script.read_text(), flags=re.MULTILINE))


def without_caches(server: Context) -> Counts:
    """Whatever PostgreSQL keeps of the catalogs is gone after each look: who uses a pointer for too long reads garbage."""
    with started_by(server, settings="-c debug_discard_caches=1"):
        return e2e.run_pytest(server, *BASICS)


def under_valgrind(context: Context, server: Context) -> Counts:
    logs = context.folder / "valgrind"
    logs.mkdir()
    logs.chmod(0o777)
    valgrind = (
        *("valgrind", "--quiet", "--leak-check=no", "--error-limit=no", "--fair-sched=yes", "--num-callers=30"),
        *("--gen-suppressions=all", f"--suppressions={server.folder}/server/valgrind.supp", f"--log-file={logs}/%p.log"),
        "--error-markers=VALGRINDERROR-BEGIN,VALGRINDERROR-END",
    )
    with started_by(server, *valgrind):
        counts = e2e.run_pytest(server, *BASICS)
    counts.add(errors_of_valgrind(context, logs))
    return counts


def errors_of_valgrind(context: Context, logs: pathlib.Path) -> Counts:
    """One test for each process that was looked at."""
    counts = Counts()
    for log in sorted(logs.iterdir()):
        text = log.read_text(errors="replace")
        if "VALGRINDERROR-BEGIN" in text:
            context.say(text[:20_000])
            counts.failed.append(f"{log.stem}: {text.count('VALGRINDERROR-BEGIN')} errors")
        else:
            counts.passed += 1
    return counts if counts.passed or counts.failed else Counts(failed=["valgrind did not run"])
