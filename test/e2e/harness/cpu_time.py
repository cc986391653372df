"""The CPU time that tests take, with all that they start. The budget in test/budget adds it up.

The tests run side by side and keep all cores busy, so the clock says little about a single one.
"""

import collections
import contextlib
import os

_shared_seconds = 0.0


def _of_own_processes():
    """That of this process and its descendants. Linux adds the time of an ended process to the parent that has waited for it."""
    children, ticks = collections.defaultdict(list), {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError), open(f"/proc/{pid}/stat", "rb") as stat:
            fields = stat.read().rpartition(b")")[2].split()
            children[int(fields[1])].append(int(pid))
            ticks[int(pid)] = sum(map(int, fields[11:15]))  # utime, stime, cutime and cstime of proc(5)
    family = [os.getpid()]
    for pid in family:
        family += children[pid]
    return sum(ticks[pid] for pid in family) / os.sysconf("SC_CLK_TCK")


def of_tests():
    """Seconds so far, without shared work."""
    return _of_own_processes() - _shared_seconds


@contextlib.contextmanager
def shared_work():
    """What is done once for all tests, such as a build, does not count for the one that happens to need it first."""
    global _shared_seconds
    before = of_tests()
    try:
        yield
    finally:
        _shared_seconds += of_tests() - before
