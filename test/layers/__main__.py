"""Runs layers of tests, from the one without a server to the one with several servers. Called by test/run."""

from __future__ import annotations

import concurrent.futures
import contextlib
import functools
import os
import pathlib
import shutil
import signal
import sys
import tempfile
import traceback
from collections.abc import Iterator

import assertions
import budget_check
import context
import e2e
import last_release
import memcheck
import more
import pgtap
import regress
import systems
import unit
import versions
from beside import Layer, run_beside, run_layer
from budget.durations import MEASURED
from context import TEST, Context
from counts import Counts
from installation import install
from left_behind import end_left_behind

LAYERS: dict[str, Layer] = {
    "sql": regress.run,
    **{f"sql-{major}": functools.partial(versions.run_regress, major) for major in versions.MAJORS},
    "pgtap": pgtap.run,
    "budget": budget_check.run,
    "unit": unit.run,
    "asan": unit.run_sanitized,
    "tsan": unit.run_with_threads,
    "protobuf": unit.run_current_protobuf,
    "memcheck": memcheck.run,
    "more": more.run,
    "last-release": last_release.run,
    "static": systems.run_static,
    "old-toolchain": systems.run_old_toolchain,
    "arm64": systems.run_arm64,
}
# These also take arguments of pytest.
ON_OTHER_VERSIONS = {"newest": versions.run_newest} | {major: functools.partial(versions.run_repeats, major) for major in versions.MAJORS}
ON_OTHER_VERSIONS |= {"all-on-newest": versions.run_all_on_newest, "later-minor": versions.run_later_minor}
ON_OTHER_VERSIONS |= {"assertions": assertions.run, "sanitized": assertions.run_under_asan}
NAMES = [*LAYERS, *ON_OTHER_VERSIONS, "e2e"]
ALL = ["budget", "sql", "pgtap", "unit", "e2e"]
ALL_SKIPPED = 77  # an exit status, as in Automake: a run that has tested nothing is no success
WITHOUT_OWN_SERVER = {"budget", "unit", "asan", "tsan", "protobuf"}
WITHOUT_OWN_SERVER |= {"assertions", "sanitized", "memcheck", "static", "old-toolchain", "arm64"}  # They bring another one.
AS_IN_CI = {*ALL, "more", "newest"}  # In the other layers a test takes another time than the budget means.
# The tests start thousands of short-lived processes, which would spend a fifth of their time on growing and trimming their heaps.
FEWER_PAGE_FAULTS = "glibc.malloc.hugetlb=1:glibc.malloc.top_pad=4194304:glibc.malloc.trim_threshold=33554432"


def main() -> int:
    words = sys.argv[1:]
    names = []
    if words[:1] == ["group"]:
        group = " ".join(words[1:])
        if group not in e2e.GROUPS:
            print(f'no group "{group}"; there are: {" ".join(e2e.GROUPS)}')
            return 2
        os.environ["OUTBOX_GROUP"] = group
        words = ["unit", "e2e"]
    while words and words[0] in NAMES:
        names.append(words.pop(0))
    if words and not names and not words[0].startswith("-"):
        print(f"no layer {words[0]}; there are: {' '.join(NAMES)}")
        return 2
    if words and names and not {"e2e", *ON_OTHER_VERSIONS} & {*names}:
        print(f"only these layers take arguments of pytest: e2e {' '.join(ON_OTHER_VERSIONS)}")
        return 2
    folder = pathlib.Path(tempfile.mkdtemp(prefix="outbox-test-", dir=memory_if_large()))
    folder.chmod(0o755)
    os.environ["OUTBOX_TMP"] = str(folder)
    # Kafka's servers live for some seconds or minutes: less time for their compiler is less time for all
    os.environ.setdefault("JDK_JAVA_OPTIONS", "-XX:TieredStopAtLevel=1")
    if not e2e.FULL and "memcheck" not in names:
        os.environ.setdefault("GLIBC_TUNABLES", FEWER_PAGE_FAULTS)
    if not e2e.FULL and set(names) <= AS_IN_CI:
        MEASURED.parent.mkdir(exist_ok=True)
        os.environ["OUTBOX_DURATIONS"] = str(MEASURED)
    sys.path.insert(0, str(TEST / "e2e"))
    share_the_seed()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, interrupted)
    counts = Counts()
    try:
        counts = run(Context(folder, dict(os.environ), sys.stdout), names or ALL, words)
    except Exception as error:  # noqa: BLE001
        traceback.print_exc(file=sys.stdout)
        counts.failed.append(str(error))
    finally:
        counts.failed += [f"left behind: {command}" for command in end_left_behind(folder)]
        shutil.rmtree(folder, ignore_errors=True)
    for title, lines in (("skipped", counts.skipped), ("failed", counts.failed)):
        for line in lines:
            print(f"{title}: {' '.join(line.split())}")
    print(counts)
    return 1 if counts.failed else 0 if counts.passed or not counts.skipped else ALL_SKIPPED


def share_the_seed() -> None:
    """Otherwise each process of a run in full size would draw a seed of its own."""
    from harness import SEED

    os.environ["OUTBOX_SEED"] = str(SEED)
    print(f"OUTBOX_SEED={SEED}", flush=True)


def memory_if_large() -> str | None:
    """The tests copy and remove a thousand files for each server, which takes a tenth of their time on a disk."""
    memory, enough = "/dev/shm", 8 << 30
    if e2e.FULL or "TMPDIR" in os.environ or not os.access(memory, os.W_OK):
        return None
    its = os.statvfs(memory)
    return memory if its.f_bavail * its.f_frsize >= enough and not its.f_flag & os.ST_NOEXEC else None


def run(start: Context, names: list[str], arguments: list[str]) -> Counts:
    """The end-to-end tests mostly wait, so the other layers run beside them."""
    counts = Counts()
    with concurrent.futures.ThreadPoolExecutor() as threads, concurrent.futures.ThreadPoolExecutor(1) as in_turn:
        # The archive comes first, so that the unit tests are compiled beside the rest of the library.
        archive = in_turn.submit(unit.build_archive, start) if "unit" in names else None
        installed = in_turn.submit(install, start, start.folder / "postgresql") if set(names) - WITHOUT_OWN_SERVER else None
        with broker(names) as environment:
            # Beside the servers of the end-to-end tests, these would get so little time that they ended last.
            if "budget" in names:
                counts.add(run_layer("budget", budget_check.run, start), "budget.")
                names = [name for name in names if name != "budget"]
            if archive:
                unit.build_quickly(start, archive.result())
            start = (installed.result() if installed else start).having(start.folder, **environment)
            layers = LAYERS | {name: functools.partial(layer, arguments=arguments) for name, layer in ON_OTHER_VERSIONS.items()}
            if "e2e" not in names:
                for name in names:
                    counts.add(run_layer(name, layers[name], start), f"{name}.")
                return counts
            beside = [threads.submit(run_beside, name, layers[name], start) for name in names if name != "e2e"]
            counts.add(run_layer("e2e", lambda its: e2e.run(its, arguments), start), "e2e.")
            if start.group:
                counts.add(run_layer("newest", versions.run_newest_of_group, start), "newest.")
            for layer in beside:
                counts.add(layer.result())
    return counts


def interrupted(number: int, _frame: object) -> None:
    """An interrupted run still stops its servers."""
    context.stop()
    sys.exit(128 + number)


@contextlib.contextmanager
def broker(names: list[str]) -> Iterator[dict[str, str]]:
    """One real broker for all tests that do not break it; the environment that names it, empty without one."""
    import pytest
    from harness import RealKafka

    if set(names) <= {"budget", "sql", "pgtap", "protobuf"}:
        yield {}
        return
    try:
        # On a starved machine the broker misses its heartbeats. It is then fenced, and refuses to create topics.
        # Recording Java's classes pays only where more brokers follow.
        kafka = RealKafka({"broker.session.timeout.ms": 300_000}, classes="-Xshare:auto" if names == ALL else None)
    except pytest.skip.Exception as reason:
        print(reason)
        yield {}
        return
    with kafka:
        yield {"OUTBOX_TEST_BOOTSTRAP": kafka.bootstrap}


if __name__ == "__main__":
    sys.exit(main())
