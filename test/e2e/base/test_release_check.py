"""make release-check and make soak, in a checkout whose steps are stubs and whose end-to-end tests are four lines."""

import json
import os
import pathlib
import shutil
import subprocess
import sys

import pytest

ROOT = pathlib.Path(__file__).resolve().parents[3]
# A file in build/ makes the command of that name do something else than pass.
STUB = f"""#!/bin/bash
name=$(basename "$(dirname "$0")")-$(basename "$0")${{1:+-$1}}
echo "$name" >> build/ran
[[ ! -e build/$name ]] || source "build/$name"
[[ $* == *release.plugin* ]] || exit 0
{sys.executable} -B -m pytest test/e2e "${{@:2}}" || exit
[[ ! -e build/afterwards ]] || source build/afterwards
"""
TESTS = """
import os, pytest
def test_good(): pass
@pytest.mark.xdist_group("a.group")
def test_bad(): assert not os.path.exists("build/bug"), "the bug, with seed " + os.environ["OUTBOX_SEED"]
def test_elsewhere(): pytest.skip("there is no Citus")
@pytest.mark.alone
@pytest.mark.xfail(strict=True)
def test_alone(): assert "PYTEST_XDIST_WORKER" in os.environ
"""
WITHOUT_MICROMAMBA = "echo 'skipped: no micromamba'; echo '0 passed, 0 failed, 1 skipped'; exit 77"
END_OF_PART = "kill -TERM $PPID; exit 1"
ENVIRONMENT = {"PATH": os.environ["PATH"], "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": "-p xdist.plugin -p no:cacheprovider"}


class Checkout:
    def __init__(self, root):
        self.root = root
        for file in ("Makefile", "console/console.mk", "src/managed/source/parts.list", "test/selection.py", ".gitignore"):
            self.write(file, (ROOT / file).read_text())
        shutil.copytree(ROOT / "test/release", root / "test/release")
        for command in ("test/run", "test/setup", "test/packages", "test/fuzz/run"):
            self.write(command, STUB).chmod(0o755)
        self.write("test/e2e/test_four.py", TESTS)
        self.write("test/e2e/pytest.ini", "[pytest]\nmarkers = alone\n")
        self.git("init")
        self.git("add", ".")

    def write(self, file, text=""):
        (self.root / file).parent.mkdir(parents=True, exist_ok=True)
        (self.root / file).write_text(text)
        return self.root / file

    def git(self, *command):
        return subprocess.check_output(["git", "-C", self.root, *command], env=ENVIRONMENT, text=True).strip()

    def commit(self):
        self.git("-c", "user.name=test", "-c", "user.email=test@example.org", "commit", "--allow-empty", "-m", "a commit")
        return self.git("rev-parse", "--short=8", "HEAD")

    def make(self, *arguments):
        """Whether it has succeeded. Afterwards `summary` has its last lines, and `ran` the stubs that it has called."""
        ran = self.write("build/ran")
        done = subprocess.run(["make", "-s", *arguments], cwd=self.root, env=ENVIRONMENT, capture_output=True, text=True, check=False)
        print(done.stdout, done.stderr)
        self.summary = done.stdout.rpartition("\n---- at ")[2].splitlines()
        self.ran = [name for name in ran.read_text().split() if not name.startswith("test-setup-")]
        return done.returncode == 0

    def lines(self, beginning):
        return [line.removeprefix(beginning) for line in self.summary if line.startswith(beginning)]


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


def test_a_failure_in_an_early_part_fails_the_whole_check_until_it_has_passed(checkout):
    checkout.commit()
    failure = checkout.write("build/test-run-14", "echo 'failed: says a test'; echo; echo 'failed: a test on 14'; exit 1")
    end = checkout.write("build/test-run-16", END_OF_PART)
    assert not checkout.make("release-check")
    assert checkout.lines("passed: ") == ["beyond-ci", "alone", "postgresql-18"]
    first, *_, last = checkout.lines("not run: ")
    assert (first, last) == ("postgresql-16", "package")

    end.unlink()
    assert not checkout.make("release-check", "MINUTES=60")
    assert (checkout.ran[0], checkout.ran[-1]) == ("test-run-16", "test-run-14")
    assert (checkout.lines("not run: "), checkout.lines("failed: ")) == ([], ["postgresql-14: a test on 14"])

    failure.unlink()
    assert checkout.make("release-check")
    assert checkout.ran == ["test-run-14"]


@pytest.mark.release
def test_results_outside_the_checkout_outlast_its_ignored_files(checkout, tmp_path_factory):
    checkout.commit()
    results = f"RESULTS={tmp_path_factory.mktemp('results')}"
    assert not checkout.make("release-check", "ONLY=^tsan$", results)
    checkout.git("clean", "-fdX")
    assert checkout.make("release-check", results)
    assert "test-run-tsan" not in checkout.ran and "tsan" in checkout.lines("passed: ")


@pytest.mark.release
def test_only_results_of_one_clean_commit_count(checkout):
    checkout.commit()
    assert checkout.make("release-check")
    steps = len(checkout.ran)
    checkout.commit()
    checkout.write("build/test-packages-deb", "touch changed")
    assert not checkout.make("release-check", "ONLY=^tsan$|package")
    assert (checkout.lines("failed: ")[0].split(": ")[-1], len(checkout.lines("not run: "))) == (
        "the checkout has changed during the check", steps - 2
    )  # fmt: skip
    assert not checkout.make("release-check")
    assert checkout.ran == []


def test_the_browser_is_installed_before_a_step_would_skip_its_tests(checkout):
    checkout.commit()
    checkout.write("build/test-setup-release", "touch build/browser")
    checkout.write("build/test-run-18", "[[ -e build/browser ]] || echo 'skipped: a test: there is no Selenium'")
    assert checkout.make("release-check")


def test_a_skip_that_is_not_listed_fails_the_check(checkout):
    checkout.commit()
    checkout.write("build/test-run-18", "echo 'skipped: a test: there is no Citus'")
    checkout.write("build/test-run-16", WITHOUT_MICROMAMBA)
    checkout.write("build/test-run-tsan", "echo 'skipped: a test: no Java'")
    assert not checkout.make("release-check")
    assert checkout.lines("failed: ") == ["postgresql-16: skipped no micromamba", "tsan: skipped a test: no Java"]


@pytest.mark.release
def test_a_soak_test_that_has_failed_is_repeated_with_its_seed_and_no_other_is(checkout):
    checkout.commit()
    bug = checkout.write("build/bug")
    assert not checkout.make("soak", "MINUTES=60")
    (failure,) = checkout.lines("failed: ")
    assert failure.startswith("soak: test_four.py::test_bad: AssertionError: the bug, with seed ")
    assert "def test_bad(): assert" in (checkout.root / "build/soak/failures.log").read_text()
    tests = ["soak: test_four.py::test_good", "soak-alone: test_four.py::test_alone"]
    assert checkout.lines("passed: ") == ["soak-unit", *tests, "soak-postgresql-18"]
    assert checkout.lines("cannot run here: ") == ["soak: test_four.py::test_elsewhere: there is no Citus"]

    assert not checkout.make("soak", "MINUTES=0")
    assert (checkout.ran, checkout.lines("failed: ")) == ([], [failure])

    bug.unlink()
    assert checkout.make("soak", "MINUTES=60")
    assert checkout.summary[0].endswith(f"OUTBOX_SEED={failure.split()[-1]}")
    assert "soak: test_four.py::test_bad (it has also failed at that commit)" in checkout.lines("passed: ")
    assert (checkout.root / "build/soak/results.jsonl").read_text().count("test_good") == 1


@pytest.mark.release
def test_tests_do_not_count_as_passed_if_their_run_has_failed(checkout):
    checkout.commit()
    checkout.write("build/afterwards", "echo 'failed: left behind: postgres'; exit 1")
    assert not checkout.make("soak")
    assert checkout.lines("passed: ") == ["soak-unit", "soak-postgresql-18"]
    assert checkout.lines("failed: ") == ["soak: left behind: postgres", "soak-alone: left behind: postgres"]
    assert len(checkout.lines("not run: ")) == 4


@pytest.mark.parametrize(("end", "recorded"), [(0, []), (2**40, ["test_four.py::test_good"])])
def test_a_part_begins_no_test_after_its_time(checkout, end, recorded):
    results = checkout.write("results")
    checkout.write("part", json.dumps({"step": "s", "tests": ["test_four.py::test_good"], "end": end, "commit": "c", "results": "results"}))
    environment = ENVIRONMENT | {"OUTBOX_PART": "part", "PYTHONPATH": "test"}
    subprocess.run([sys.executable, "-m", "pytest", "-p", "release.plugin", "test/e2e"], cwd=checkout.root, env=environment, check=True)
    assert [json.loads(line)["test"] for line in results.read_text().splitlines()] == recorded
