"""Runs the measures and prints their table. Called by bench/run."""

import argparse
import importlib
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import time

BENCH = pathlib.Path(__file__).resolve().parent
ROOT = BENCH.parent
sys.path.insert(0, str(ROOT / "test" / "e2e"))

BUILD = os.environ.get("BUILD", "build")
MEASURES = ["drain", "transactions", "capture", "verify_mirror", "latency", "backlog", "dead_tuples", "mirror", "relay"]
MEASURES += ["inbox", "old_snapshot", "source_inbox", "source_enqueue", "handover", "workers", "batches"]
ONLY_BY_NAME = ["consuming", "change_capture", "timed_tests"]
RELEASES = ["1.0", "1.1"]
COMPARED = ["drain", "relay", "latency", "inbox", "answers", "commit_order"]


def install(tmp):
    """A PostgreSQL with outbox in this run's folder, so that it meets no other run."""
    source = os.environ.get("PG_CONFIG", "pg_config")
    command = [ROOT / "test" / "installation", tmp / "postgresql"]
    done = subprocess.run([*map(str, command)], stdout=subprocess.PIPE, text=True, check=True)
    make = ["make", "-s", "-C", ROOT, f"PG_CONFIG={source}", f"BUILD={BUILD}", f"{BUILD}/bare-producer"]
    subprocess.run([*map(str, make)], check=True)
    # A copy runs, and is no place to build for: it has no headers.
    os.environ["OUTBOX_BUILD_PG_CONFIG"] = source
    os.environ["PG_CONFIG"] = done.stdout.strip()


def measure(names: list[str], version: str | None) -> str:
    """Returns the text of the table. `version`: the release that runs in turns with this code."""
    import against
    import release
    import report
    from stage import Stage

    if version:
        release.build(version)
    started = time.monotonic()
    with Stage() as stage:
        stage.warm_up()
        if version:
            table = against.table(stage, version, names or COMPARED)
        else:
            table = [*report.table(measure_all(stage, names or MEASURES))]
        text = "\n".join([*table, "", *report.conditions(stage), ""])
    print(f"\n{text}\nlines that do not hold: {text.count('**no**')}; {time.monotonic() - started:.0f} s")
    return text


def measure_all(stage, names):
    lines = []
    for name in names:
        measured = importlib.import_module(name).measure(stage)
        print(*(f"{line.measure}: {line.result}" for line in measured), sep="\n", flush=True)
        lines += measured
    return lines


def judge(rows: list[str]) -> None:
    """For --check: lists the lines that were not judged, and fails with those that do not hold."""
    for row in rows:
        if "| unclear |" in row or "| skipped: " in row:
            print(f"skipped: {row}", flush=True)
    if missed := [f"failed: {row}" for row in rows if "**no**" in row]:
        sys.exit("\n".join(missed))


def main():
    parser = argparse.ArgumentParser(prog="bench/run")
    known = f"{', '.join(MEASURES)} (the default); {', '.join(ONLY_BY_NAME)}"
    parser.add_argument("measures", nargs="*", metavar="measure", help=known)
    parser.add_argument("--against", choices=RELEASES, help=f"in turns with that one: {', '.join(COMPARED)}")
    parser.add_argument("--output", type=pathlib.Path, help="where the table is also written (build/bench.md)")
    parser.add_argument("--check", action="store_true", help="fail if a line does not hold")
    arguments = parser.parse_args()
    if unknown := set(arguments.measures) - set(COMPARED if arguments.against else [*MEASURES, *ONLY_BY_NAME]):
        parser.error(f"no such measure: {', '.join(unknown)}")
    tmp = pathlib.Path(tempfile.mkdtemp(prefix="outbox-bench-"))
    tmp.chmod(0o755)
    os.environ["OUTBOX_TMP"] = str(tmp)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # a terminated run still stops its servers
    try:
        install(tmp)
        text = measure(arguments.measures, arguments.against)
        default = "bench-against.md" if arguments.against else "bench.md"
        output = arguments.output or ROOT / "build" / default
        output.write_text(text)
    finally:
        shutil.rmtree(tmp, ignore_errors=True)
    if arguments.check:
        judge(text.splitlines())


if __name__ == "__main__":
    main()
