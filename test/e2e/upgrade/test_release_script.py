"""upgrade/release, in a repository with copies of the files that it edits."""

import json
import re
import shutil
import subprocess
import sys
import tomllib

import pytest
from harness.snippets import ROOT

ONLY_PRESENT = ["CMakeLists.txt", "debian/changelog", "docs/packages.md", "outbox.control", "rpm/outbox.spec"]
ONLY_PRESENT += ["relay/kubernetes.yaml", "docs/cloudnativepg.md", "docs/workers.md", "clients/README.md"]
ONLY_PRESENT += ["clients/python/pyproject.toml", "clients/node/package.json", "clients/go/inbox/worker.go"]
AMONG_OTHERS = ["examples/workers/go/go.mod", "bench/services/go/go.mod", "examples/workers/java/pom.xml", "clients/java/pom.xml"]
LISTS = ["Makefile", "bench/main.py", "src/version.hpp", "test/e2e/harness/released.py"]


class Copy:
    def __init__(self, root):
        self.root = root
        for file in [*ONLY_PRESENT, *AMONG_OTHERS, *LISTS, "META.json", "CHANGELOG.md", "test/release/exceptions.toml", "upgrade/release"]:
            (root / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / file, root / file)
        self.git("init")
        self.git("add", ".")

    def git(self, *arguments):
        settings = ["-c", "user.name=test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
        return subprocess.check_output(["git", *settings, *arguments], cwd=self.root, text=True).strip()

    def release(self, *arguments):
        """Returns the error, if any."""
        return subprocess.run([sys.executable, self.root / "upgrade/release", *arguments], capture_output=True, text=True).stderr

    def read(self, file):
        return (self.root / file).read_text()

    def headings(self):
        return re.findall(r"^## (\S+) \((.*)\)", self.read("CHANGELOG.md"), re.MULTILINE)


@pytest.fixture
def dated(tmp_path):
    copy = Copy(tmp_path)
    assert copy.release("date") == ""
    return copy


def test_a_release_is_dated_and_the_next_version_begins_on_its_commit(dated):
    assert "uncommitted" in dated.release("next")
    dated.git("commit", "-am", "release")
    assert dated.release("next") == ""
    (new, state), (old, day), *_ = dated.headings()
    assert state == "unreleased" and re.fullmatch(r"\d{4}-\d\d-\d\d", day)
    is_old = re.compile(rf"(?<![\d.]){re.escape(old)}(?!\d)")
    assert [file for file in ONLY_PRESENT if is_old.search(dated.read(file)) or new not in dated.read(file)] == []
    for file in AMONG_OTHERS:
        ours = rf"(outbox-worker(?: v|</artifactId>\s*<version>)){old}"
        assert dated.read(file) == re.sub(ours, rf"\g<1>{new}", (ROOT / file).read_text())
    meta = json.loads(dated.read("META.json"))
    assert (meta["version"], meta["provides"]["outbox"]["version"], meta["meta-spec"]["version"]) == (f"{new}.0", f"{new}.0", "1.0.0")
    assert [file for file in [*LISTS, f"upgrade/{old}.sql"] if old not in dated.read(file)] == []
    assert f"VERSION = {new}\n" in dated.read("Makefile") and dated.read("src/version.hpp").count(new) == 2
    assert f'"{old}": "{dated.git("rev-parse", "--short", "HEAD")}"' in dated.read("test/e2e/harness/released.py")
    assert tomllib.loads(dated.read("test/release/exceptions.toml"))["last_release"] == {}
    assert "not released" in dated.release("next")


def test_the_next_version_can_be_a_major_one_but_not_any(dated):
    dated.git("commit", "-am", "release")
    (old, _), *_ = dated.headings()
    major = int(old.split(".")[0])
    assert "is followed by" in dated.release("next", f"{major + 2}.0")
    assert dated.release("next", f"{major + 1}.0") == ""
    assert dated.headings()[0] == (f"{major + 1}.0", "unreleased")
    assert f'"version": "{major + 1}.0.0"' in dated.read("META.json")


def test_a_file_without_the_version_stops_the_script_before_it_writes(dated):
    (dated.root / "META.json").write_text("{}")
    dated.git("commit", "-am", "release")
    assert "META.json" in dated.release("next")
    assert dated.git("status", "--porcelain") == ""
