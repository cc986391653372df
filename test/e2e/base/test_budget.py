"""test/budget: which cases count as forgotten, and what a run is charged."""

import pathlib
import subprocess
import sys
from subprocess import PIPE

import pytest
from harness import cpu_time

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2]))
from budget import cases, durations, limits  # noqa: E402
from budget.cases import Case  # noqa: E402
from budget.forgotten import forgotten  # noqa: E402

TESTS = """
import pytest
soak = pytest.mark.soak

def test_in_ci(): pass

@pytest.mark.release
def test_before_a_release(): pass

@soak("size", of="test_before_a_release")
def test_larger(): pass

@soak
def test_without_a_reason(): pass

@soak("language", of="test_in_ci")
def test_in_another_language(): pass

@soak("seed", of="test_that_was_renamed")
def test_of_nothing(): pass

@pytest.mark.parametrize("version", ["1.1", pytest.param("1.0", marks=soak("version", of="1.1"))])
@pytest.mark.parametrize("driver", ["go", pytest.param("database-sql", marks=soak("orm", of="go"))])
def test_in_two_ways(driver, version): pass

@pytest.mark.parametrize("case", ["go-extension", pytest.param("gorm-source", marks=soak("orm", of="go"))])
def test_on_another_kind(case): pass
"""
BURN = "import time\nwhile time.process_time() < 0.3: pass"


def test_only_a_true_repeat_may_run_nowhere(tmp_path, monkeypatch):
    (tmp_path / "test_some.py").write_text(TESTS)
    monkeypatch.setitem(cases.KEEP_COMPILED, "PYTHONDONTWRITEBYTECODE", "1")
    every = cases.collect(tmp_path)
    names = [line.partition("::")[2].partition(": ")[0] for line in forgotten(every, limits.running(every))]
    assert names == ["test_without_a_reason", "test_in_another_language", "test_of_nothing", "test_on_another_kind[gorm-source]"]


def test_a_case_that_no_run_selects_is_forgotten():
    assert [*forgotten([Case("f.py", "test_a", [])], running=[])] == ["f.py::test_a: no run selects its markers"]


def test_a_case_is_charged_for_each_run_that_has_it_and_a_new_one_is_not_free():
    every = [Case("f.py", "test_twice", ["basic", "versions"]), Case("f.py", "test_new", ["basic"]), Case("f.py", "test_other", [])]
    budget = limits.Budget("a run", 10, [("basic", 1), ("versions and not soak", 3)])
    costs = budget.costs(every, {"f.py::test_twice": 2, "f.py::test_other": 100})
    assert costs == {"f.py::test_twice": 8, "f.py::test_new": limits.UNMEASURED_SECONDS}
    assert [*limits.report(budget, costs, named=1)][1:] == ["    8.0 f.py::test_twice"]


def test_a_slower_machine_records_the_same_durations():
    committed = {f"test_{n}": float(n) for n in range(1, 12)}
    measured = {case: 2 * seconds for case, seconds in committed.items()} | {"test_1": 2.4, "test_11": 60, "test_new": 8}
    assert durations.updated(committed, measured) == committed | {"test_11": 30, "test_new": 4}
    with pytest.raises(SystemExit, match="too few known tests"):
        durations.updated(committed, {"test_new": 8})


def test_the_cpu_time_of_a_test_has_that_of_its_processes_but_no_shared_work():
    before = cpu_time.of_tests()
    with subprocess.Popen([sys.executable, "-c", f"{BURN}\nprint(flush=True); input()"], stdin=PIPE, stdout=PIPE) as running:
        running.stdout.readline()
        assert cpu_time.of_tests() - before > 0.25
        running.communicate(b"\n")
    before = cpu_time.of_tests()
    with cpu_time.shared_work():
        subprocess.run([sys.executable, "-c", BURN], check=True)
    assert cpu_time.of_tests() - before < 0.25
