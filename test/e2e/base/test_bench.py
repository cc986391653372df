"""The benchmark runs as its page says. What it measures is not judged here."""

import os
import pathlib
import subprocess

import pytest
from harness import cache, released

ROOT = pathlib.Path(__file__).resolve().parents[3]


@pytest.mark.release
def test_the_comparison_with_the_newest_release_works_with_an_empty_cache(tmp_path):
    try:
        cache.run("git", "-c", "safe.directory=*", "-C", ROOT, "cat-file", "-e", released.COMMITS[released.LAST])
    except cache.Unavailable as reason:
        pytest.skip(str(reason))
    environment = os.environ | {"XDG_CACHE_HOME": str(tmp_path), "BENCH_MESSAGES": "1000", "BENCH_RUNS": "1"}
    # The benchmark is started by hand, and so for the machine's PostgreSQL, not for the copy of these tests.
    environment["PG_CONFIG"] = environment.pop("OUTBOX_BUILD_PG_CONFIG")
    table = tmp_path / "table.md"
    subprocess.run([ROOT / "bench/run", "--against", released.LAST, "--output", table, "drain"], env=environment, check=True)
    assert "| drain of 1,000 committed messages |" in table.read_text()
