"""What `make test` has no time for: the end-to-end tests that are not marked `basic`, and the newest major version of PostgreSQL."""

from __future__ import annotations

import concurrent.futures
import contextlib

import e2e
import selection
import versions
from beside import run_beside
from context import Context
from counts import Counts


def run(context: Context) -> Counts:
    with concurrent.futures.ThreadPoolExecutor() as threads:
        newest = threads.submit(run_beside, "newest", versions.run_newest, context)
        build_newest_release()
        counts = e2e.run_several(context, "-m", selection.MORE)
        counts.add(newest.result())
    return counts


def build_newest_release() -> None:
    """Into the user's cache. Beside the tests its compiler would get so little time that the tests of upgrades ended last."""
    import pytest
    from harness import released

    with contextlib.suppress(pytest.skip.Exception), released.installed(released.LAST):
        pass
