"""What has to pass before a release, in the order in which it runs. CONTRIBUTING.md explains the steps."""

from __future__ import annotations

import dataclasses
import os


@dataclasses.dataclass(frozen=True)
class Step:
    """A command that is run in the top folder. Its exit status says whether it has failed.

    If it ends with "N passed, N failed, N skipped" and has only skipped, it cannot run on this machine.
    """

    name: str
    command: str
    in_full_size: bool = False
    # If it has one, the command takes arguments of pytest, and each test that this expression of markers selects has its own result.
    marked: str = ""


# Tests in full size wait less than those of CI, so fewer of them run at once.
IN_PARALLEL = f"-n {(os.cpu_count() or 1) + 1} --dist loadgroup"

SOAK = [
    Step("soak-unit", "test/run unit", in_full_size=True),
    Step("soak", f"test/run e2e {IN_PARALLEL}", in_full_size=True, marked="not alone and not newest"),
    Step("soak-alone", "test/run e2e", in_full_size=True, marked="alone"),
    Step("soak-newest", f"test/run newest {IN_PARALLEL}", in_full_size=True, marked="newest"),
]


def on_version(major: int) -> list[Step]:
    """17 repeats the tests of soak-newest with another librdkafka."""
    marked = "versions or newest" if major == 17 else "versions"
    return [
        Step(f"sql-{major}", f"test/run sql-{major}", in_full_size=True),
        Step(f"postgresql-{major}", f"test/run {major}", in_full_size=True, marked=marked),
    ]


def for_a_release(release_before: str) -> list[Step]:
    return [
        Step("ci", ".ci/run"),
        *(step for major in range(14, 19) for step in on_version(major)),
        Step("sanitizers", "test/run asan", in_full_size=True),
        Step("current-protobuf", "test/run protobuf", in_full_size=True),
        *(Step(system, f"test/run {system}") for system in ("static", "old-toolchain", "arm64")),
        *(Step(f"fuzz-{name}", f"test/fuzz/run {name} 600") for name in ("avro_decode", "protobuf")),
        *SOAK,
        Step("memcheck", "test/run memcheck"),
        *(Step(f"packages-{debian}", f"env OUTBOX_DEBIAN={debian} test/packages") for debian in ("trixie", "bookworm")),
        Step("bench-against", f"bench/run --check --against {release_before}"),
        *(Step(f"bench-{measure}", f"bench/run --check {measure}") for measure in ("follow", "large_log", "timed_tests")),
    ]
