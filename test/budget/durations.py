"""The committed CPU seconds of each case, in durations.tsv. They are those of one machine, whichever has measured a case."""

from __future__ import annotations

import pathlib
import statistics

COMMITTED = pathlib.Path(__file__).with_name("durations.tsv")
MEASURED = pathlib.Path(__file__).resolve().parents[2] / "build" / "durations.tsv"
FEWEST_TO_COMPARE = 10
SHORTEST_TO_COMPARE = 0.3

Durations = dict[str, float]  # by "file::name"


def read(file: pathlib.Path) -> Durations:
    """The last line of a case counts."""
    lines = (line.partition("\t") for line in file.read_text().splitlines()) if file.exists() else ()
    return {case: float(seconds) for seconds, _, case in lines}


def write(file: pathlib.Path, durations: Durations) -> None:
    file.write_text("".join(f"{seconds:.1f}\t{case}\n" for case, seconds in sorted(durations.items())))


def updated(committed: Durations, measured: Durations) -> Durations:
    """A case keeps its figure unless it has clearly changed, so that noise makes no diff."""
    factor = _speed(committed, measured) if committed else 1
    scaled = {case: seconds * factor for case, seconds in measured.items()}
    return committed | {case: seconds for case, seconds in scaled.items() if case not in committed or _differ(committed[case], seconds)}


def _differ(old: float, new: float) -> bool:
    return abs(new - old) > max(0.5, old / 3)


def _speed(committed: Durations, measured: Durations) -> float:
    """How many times faster the machine that has measured is, judged by the cases that are known."""
    known = [case for case in measured if min(measured[case], committed.get(case, 0)) >= SHORTEST_TO_COMPARE]
    if len(known) < FEWEST_TO_COMPARE:
        raise SystemExit("too few known tests have run to tell the speed of this machine; run a whole group: make test GROUP=…")
    return statistics.median(committed[case] / measured[case] for case in known)
