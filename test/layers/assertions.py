"""The tests of make test on a server with assertions, with an optimised library under UBSan and the assertions of libstdc++.

`run_under_asan` has a quick build with AddressSanitizer as well. That sees the memory of C++, but no overrun within a memory context.
A finding ends its process, and fails the test in whose server log it stands (harness/cluster.py).
"""

from __future__ import annotations

import pathlib

import e2e
import pgtap
import regress
import selection
from context import TEST, Context
from counts import Counts
from installation import copy_pgtap, install, provide

UBSAN = "-fsanitize=undefined -fno-sanitize-recover=all"
# The server frees little before it ends, and its checks of the stack's depth need the real stack.
ASAN_OPTIONS = "detect_leaks=0:detect_stack_use_after_return=0:abort_on_error=1"


def run(context: Context, arguments: list[str]) -> Counts:
    return _test(_install(context, "assertions", UBSAN, quick="no"), selection.BASIC, arguments)


def run_under_asan(context: Context, arguments: list[str]) -> Counts:
    server = _install(context, "sanitized", f"{UBSAN} -fsanitize=address", quick="yes")
    # ASan looks for the function that throws exceptions when it starts, and the server itself has none.
    runtime = " ".join(context.read("g++", f"-print-file-name={name}")[1].strip() for name in ("libasan.so", "libstdc++.so"))
    program = pathlib.Path(server.pg_config).parent / "postgres"
    program.rename(f"{program}.real")
    program.write_text(f'#!/bin/sh\nLD_PRELOAD="{runtime} $LD_PRELOAD" ASAN_OPTIONS={ASAN_OPTIONS} exec "$0.real" "$@"\n')
    program.chmod(0o755)
    return _test(server.having(OUTBOX_SLOWNESS="4", OUTBOX_TEST_ASAN="yes"), selection.SANITIZED, arguments)


def _test(server: Context, marked: str, arguments: list[str]) -> Counts:
    """Arguments are pytest's. They choose among all tests, and leave pg_regress and pgTAP out."""
    if arguments:
        return e2e.run(server, arguments)
    counts = Counts()
    counts.add(regress.run(server), "sql.")
    counts.add(pgtap.run(server), "pgtap.")
    counts.add(e2e.run_several(server, "-m", marked), "e2e.")
    return counts


def _install(context: Context, name: str, sanitizers: str, quick: str) -> Context:
    context.run("make", "-s", "-C", TEST.parent, "build/embedded-kafka")
    folder = context.folder / name
    pg_config = provide(context, TEST / "postgresql", "assert", folder / "server")
    copy_pgtap(context, pg_config)
    server = context.having(folder, PG_CONFIG=pg_config, OUTBOX_BUILD_PG_CONFIG=pg_config)
    # GCC's manual advises against -Werror with sanitizers, which cause false warnings.
    compilers = {"CC": f"gcc {sanitizers}", "CXX": f"g++ {sanitizers} -D_GLIBCXX_ASSERTIONS", "WERROR": ""}
    install(server.having(BUILD=f"build/{name}", PUBLISH_BUILD=f"build/{name}", OUTBOX_QUICK=quick, **compilers))
    return server.having(UBSAN_OPTIONS="print_stacktrace=1")
