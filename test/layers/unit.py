"""GoogleTest, without a server."""

from __future__ import annotations

import concurrent.futures
import fcntl
import subprocess

from context import ROOT, Context, Failed
from counts import Counts, of_junit

PARTS = 4  # at a time: most of their time is waiting


def run(context: Context) -> Counts:
    preset = "asan" if context.environment.get("OUTBOX_SANITIZE") else "unit"
    build(context, preset)
    return run_parts(context, preset)


def run_parts(context: Context, preset: str) -> Counts:
    counts = Counts()
    with concurrent.futures.ThreadPoolExecutor(PARTS) as threads:
        for part in threads.map(lambda part: run_part(context, preset, part), range(PARTS)):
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


def build(context: Context, preset: str) -> None:
    (ROOT / "build").mkdir(exist_ok=True)
    with open(ROOT / "build" / f"{preset}.lock", "w") as lock:  # two runs in one checkout share the folder
        fcntl.flock(lock, fcntl.LOCK_EX)
        configure = ["cmake", "--preset", preset, "-Wno-dev", "--log-level=WARNING", f"-DPG_CONFIG={context.build_pg_config}"]
        if context.run(*configure, cwd=ROOT, stdout=subprocess.DEVNULL) or context.run(
            "cmake", "--build", "--preset", preset, "--target", "unit", "--", "--quiet", cwd=ROOT
        ):
            raise Failed("the unit tests do not build")


def run_part(context: Context, preset: str, part: int) -> Counts:
    report, log = (context.folder / f"{preset}-{part}.{kind}" for kind in ("xml", "log"))
    environment = context.environment | {"GTEST_TOTAL_SHARDS": str(PARTS), "GTEST_SHARD_INDEX": str(part)}
    program = [ROOT / f"build/{preset}/unit", "--gtest_brief=1", f"--gtest_output=xml:{report}"]
    with open(log, "w") as output:
        status = context.run(*program, cwd=context.folder, env=environment, stdout=output)
    context.say(f"---- {preset}, part {part + 1} of {PARTS}\n{log.read_text(errors='replace')}")
    return of_junit(report).with_status(status, f"part {part + 1}")
