"""What has to pass before a release, in the order in which it runs. test/README.md explains the steps."""

from __future__ import annotations

import dataclasses
import os

import selection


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
    # For test/budget: the end-to-end cases that the command selects, and how many times longer than in CI they take there.
    cases: str = ""
    slowness: float = 1


# Tests in full size wait less than those of CI, so fewer of them run at once.
IN_PARALLEL = f"-n {(os.cpu_count() or 1) + 1} --dist loadgroup"

SOAK = [
    Step("soak-unit", "test/run unit", in_full_size=True),
    Step("soak", f"test/run e2e {IN_PARALLEL}", in_full_size=True, marked="not alone and not newest"),
    Step("soak-alone", "test/run e2e", in_full_size=True, marked="alone"),
    Step("soak-newest", f"test/run newest {IN_PARALLEL}", in_full_size=True, marked="newest"),
    Step("soak-postgresql-18", "test/run all-on-newest"),
]

OTHER_POSTGRESQL = ("18", "14", "16", "17", "19")
# The last release of Kafka 3, and the newest one.
OTHER_KAFKA = ("3.9.2", "4.4.0")


def _side_by_side(cases: str) -> str:
    return f"test/run e2e -n {(os.cpu_count() or 1) + 5} --dist loadgroup -m '{cases}'"


RELEASE = [
    Step("beyond-ci", _side_by_side(selection.SIDE_BY_SIDE), cases=selection.SIDE_BY_SIDE),
    Step("alone", f"test/run e2e -m '{selection.ALONE}'", cases=selection.ALONE, slowness=4),  # The cores are mostly idle.
    *(Step(f"postgresql-{major}", f"test/run {major}", cases=selection.OTHER_POSTGRESQL[major]) for major in OTHER_POSTGRESQL),
    Step("later-minor", "test/run later-minor", cases=selection.BASIC),
    *(
        Step(f"kafka-{version}", f"env OUTBOX_TEST_KAFKA={version} {_side_by_side(selection.OTHER_KAFKA)}", cases=selection.OTHER_KAFKA)
        for version in OTHER_KAFKA
    ),
    Step("asan", "test/run sanitized", cases=selection.SANITIZED, slowness=3),
    Step("tsan", "test/run tsan"),
    *(Step(f"fuzz-{name}", f"test/fuzz/run {name} 120") for name in ("avro_decode", "protobuf")),
    Step("last-release", "test/run last-release"),
    Step("package", "test/packages deb"),
]
