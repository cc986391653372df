"""Called by make budget and make durations."""

from __future__ import annotations

import argparse
import sys

from . import cases, check, durations, limits


def record() -> None:
    known = durations.updated(durations.read(durations.COMMITTED), durations.read(durations.MEASURED))
    running = map(str, limits.running(cases.collect()))
    durations.write(durations.COMMITTED, {case: known[case] for case in running if case in known})
    durations.MEASURED.unlink(missing_ok=True)


def main() -> int:
    parser = argparse.ArgumentParser(prog="make budget", description=check.__doc__)
    parser.add_argument("--record", action="store_true", help=f"first take over what the tests have measured in {durations.MEASURED}")
    if parser.parse_args().record:
        record()
    failures = check.failures(print, named=20)
    for failure in failures:
        print(f"failed: {failure}")
    return 1 if failures else 0


sys.exit(main())
