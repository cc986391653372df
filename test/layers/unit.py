"""GoogleTest, without a server."""

from __future__ import annotations

import concurrent.futures
import fcntl
import json
import pathlib
import shlex
import subprocess

from context import ROOT, TEST, Context, Failed
from counts import Counts, of_junit
from installation import provide

PARTS = 4  # at a time: most of their time is waiting


def run(context: Context) -> Counts:
    if not (TEST / "unit" / context.group).is_dir():
        return Counts()
    build_quickly(context)
    if context.group:
        context = context.having(GTEST_FILTER=filter_of_group(context))
    return run_parts(context, "unit")


def build_quickly(context: Context, archive: str = "") -> None:
    if (TEST / "unit" / context.group).is_dir():
        build(context, "unit", f"-DPUBLISH_ARCHIVE={archive or build_archive(context)}")


def build_archive(context: Context) -> str:
    """Of those objects of the quick build that know no server."""
    return provide(context.having(PG_CONFIG=context.build_pg_config, OUTBOX_QUICK="yes"), TEST / "installation", "--archive")


def filter_of_group(context: Context) -> str:
    """GoogleTest selects only by name, but its list has the file of each test."""
    listed = context.folder / "unit.json"
    if context.run(ROOT / "build/unit/unit", "--gtest_list_tests", f"--gtest_output=json:{listed}", stdout=subprocess.DEVNULL):
        raise Failed("the unit tests cannot be listed")
    return ":".join(
        f"{suite['name']}.{test['name']}"
        for suite in json.loads(listed.read_text())["testsuites"]
        for test in suite["testsuite"]
        if pathlib.Path(test["file"]).parent.name == context.group
    )


def run_parts(context: Context, preset: str, *emulator: object) -> Counts:
    counts = Counts()
    with concurrent.futures.ThreadPoolExecutor(PARTS) as threads:
        for part in threads.map(lambda part: run_part(context, preset, part, *emulator), range(PARTS)):
            counts.add(part)
    return counts


def run_sanitized(context: Context) -> Counts:
    """Under AddressSanitizer and UndefinedBehaviorSanitizer, and with a current librdkafka: its interface is stable."""
    from harness import cache, current_librdkafka

    build(context, "asan")  # with the system's libraries: the linker would mix two versions of OpenSSL
    counts = Counts()
    try:
        libraries = current_librdkafka.prefix() / "lib"
        context = context.having(LD_LIBRARY_PATH=str(libraries), OUTBOX_TEST_LIBRDKAFKA=current_librdkafka.VERSION)
    except cache.Unavailable as reason:
        counts.skipped.append(f"with a current librdkafka: {reason}")
    counts.add(run_parts(context, "asan"))
    return counts


def run_with_threads(context: Context) -> Counts:
    """Under ThreadSanitizer. A report in which librdkafka takes part is left out (test/unit/c11_threads.cpp)."""
    build(context, "tsan")
    return run_parts(context, "tsan")


def run_current_protobuf(context: Context) -> Counts:
    """The tests of the Protobuf codec with a current libprotobuf. The Makefile compiles the codec, as it does for a user."""
    from harness import cache, current_protobuf

    try:
        libraries = current_protobuf.prefix() / "lib"
    except cache.Unavailable as reason:
        return Counts(skipped=[f"all: {reason}"])
    context = context.having(PKG_CONFIG_PATH=str(libraries / "pkgconfig"))
    folder = context.folder / "current-protobuf"
    units = [folder / f"units/{name}.o" for name in ("protobuf", "avro", "json")]
    settings = [f"PG_CONFIG={context.build_pg_config}", f"BUILD={folder}", "CXX=g++", "OPTIMIZE=-O0", "PROTOBUF=yes"]
    flags = shlex.split(context.read("pkg-config", "--cflags", "--libs", "protobuf", "gtest_main")[1])
    program, report = folder / "unit", folder / "report.xml"
    link = ["g++", "-std=c++20", "-Isrc", "-o", program, "test/unit/format/test_protobuf.cpp", *units, *flags, f"-Wl,-rpath,{libraries}"]
    if context.run("make", "-s", *settings, *units, cwd=ROOT) or context.run(*link, cwd=ROOT):
        raise Failed(f"the tests do not build with libprotobuf {current_protobuf.VERSION}")
    status = context.run(program, "--gtest_brief=1", f"--gtest_output=xml:{report}")
    return of_junit(report).with_status(status, "unit")


def build(context: Context, preset: str, *options: str) -> None:
    (ROOT / "build").mkdir(exist_ok=True)
    with open(ROOT / "build" / f"{preset}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # two runs in one checkout share the folder
        configure = ["cmake", "--preset", preset, "-Wno-dev", "--log-level=WARNING", f"-DPG_CONFIG={context.build_pg_config}"]
        if context.run(*configure, *options, cwd=ROOT, stdout=subprocess.DEVNULL) or context.run(
            "cmake", "--build", "--preset", preset, "--target", "unit", "--", "--quiet", cwd=ROOT
        ):
            raise Failed("the unit tests do not build")


def run_part(context: Context, preset: str, part: int, *emulator: object) -> Counts:
    report, log = (context.folder / f"{preset}-{part}.{kind}" for kind in ("xml", "log"))
    environment = context.environment | {"GTEST_TOTAL_SHARDS": str(PARTS), "GTEST_SHARD_INDEX": str(part)}
    program = [*emulator, ROOT / f"build/{preset}/unit", "--gtest_brief=1", f"--gtest_output=xml:{report}"]
    with open(log, "w") as output:
        status = context.run(*program, cwd=context.folder, env=environment, stdout=output)
    context.say(f"---- {preset}, part {part + 1} of {PARTS}\n{log.read_text(errors='replace')}")
    return of_junit(report).with_status(status, f"part {part + 1}")
