"""The tests of make test on a server with assertions, with an optimised library under UBSan and the assertions of libstdc++.

A finding ends its process, and fails the test in whose server log it stands (harness/cluster.py).
"""

from __future__ import annotations

import shutil

import e2e
import pgtap
import regress
from context import TEST, Context
from counts import Counts
from installation import install, provide

UBSAN = "-fsanitize=undefined -fno-sanitize-recover=all"
BUILD = "build/assertions"


def run(context: Context, arguments: list[str]) -> Counts:
    """Arguments are pytest's, and leave pg_regress and pgTAP out."""
    server = _install(context)
    counts = Counts()
    if not arguments:
        counts.add(regress.run(server), "sql.")
        counts.add(pgtap.run(server), "pgtap.")
    counts.add(e2e.run(server, arguments), "e2e.")
    return counts


def _install(context: Context) -> Context:
    from harness.released import folder_of

    context.run("make", "-s", "-C", TEST.parent, "build/embedded-kafka")
    folder = context.folder / "assertions"
    pg_config = provide(context, TEST / "postgresql", "assert", folder / "server")
    for script in folder_of(context.pg_config, "sharedir").glob("extension/pgtap*"):  # It is plain SQL.
        shutil.copy(script, folder_of(pg_config, "sharedir") / "extension")
    server = context.having(folder, PG_CONFIG=pg_config, OUTBOX_BUILD_PG_CONFIG=pg_config, OUTBOX_BUILD_NAME="assertions")
    # GCC's manual advises against -Werror with sanitizers, which cause false warnings.
    compilers = {"CC": f"gcc {UBSAN}", "CXX": f"g++ {UBSAN} -D_GLIBCXX_ASSERTIONS", "WERROR": ""}
    install(server.having(BUILD=BUILD, PUBLISH_BUILD=BUILD, OUTBOX_QUICK="no", **compilers))
    return server.having(UBSAN_OPTIONS="print_stacktrace=1")
