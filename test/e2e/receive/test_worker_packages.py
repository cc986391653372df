"""The packages of clients/ as files, and from a git URL. test_workers.py runs what they contain."""

import json
import re
import shutil
import subprocess
import sys
import tarfile
import zipfile

import pytest
from harness import cache, clients, snippets

from receive.workers import LANGUAGES, node

VERSION = json.loads((snippets.ROOT / "META.json").read_text())["version"]
URL = "https://git.invalid/team/outbox.git"  # git is told to read a folder instead.


def package(language):
    try:
        return clients.package(language)
    except cache.Unavailable as reason:
        pytest.skip(str(reason))


def test_each_package_and_each_example_names_the_version_of_outbox():
    manifests = ["clients/python/pyproject.toml", "clients/node/package.json", "clients/go/inbox/worker.go", "clients/java/pom.xml"]
    for manifest in [*manifests, "examples/workers/go/go.mod", "examples/workers/java/pom.xml"]:
        pattern = r'(?:[Vv]ersion"? ?[=:] "|outbox-worker(?: v|</artifactId>\s*<version>))([\d.]+)'
        assert re.search(pattern, (snippets.ROOT / manifest).read_text())[1] == VERSION, manifest


@pytest.mark.parametrize("language", [pytest.param(name, marks=[pytest.mark.release] * (name != "python")) for name in LANGUAGES])
def test_a_package_is_one_file_with_its_licence_and_its_types(language):
    file = package(language)
    assert file.name in snippets.snippet("workers.md#install") and VERSION in file.name
    names = " ".join(zipfile.ZipFile(file).namelist() if zipfile.is_zipfile(file) else tarfile.open(file).getnames())
    assert "LICENSE" in names and {"python": "py.typed", "node": "dist/index.d.ts", "go": "go.mod", "java": "pom.xml"}[language] in names
    assert (clients.CLIENTS / language / "LICENSE").read_text() == (snippets.ROOT / "LICENSE").read_text()


def test_no_page_installs_a_package_by_its_bare_name_which_anybody_could_register():
    pages = cache.run("git", "-c", "safe.directory=*", "ls-files", "*.md", cwd=snippets.ROOT).split()
    bare = re.compile(r"(?:install|add|get) +(?:\S+ +)*?[\"']?outbox[-_]worker(?![-\w]| @ )")
    assert [page for page in pages if bare.search((snippets.ROOT / page).read_text())] == []


@pytest.fixture
def git_url(tmp_path, monkeypatch):
    repository = tmp_path / "outbox.git"
    shutil.copytree(clients.CLIENTS, repository / "clients", ignore=shutil.ignore_patterns("node_modules"))
    for command in ["init", "-q"], ["add", "."], ["commit", "-qm", "clients"], ["tag", f"v{VERSION}"]:
        subprocess.run(["git", "-c", "user.name=test", "-c", "user.email=test@git.invalid", *command], cwd=repository, check=True)
    (tmp_path / "gitconfig").write_text(f'[url "file://{repository}"]\ninsteadOf = {URL}\ninsteadOf = {URL.removesuffix(".git")}\n')
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", str(tmp_path / "gitconfig"))
    return URL


def commands_for(tool):
    lines = snippets.snippet("../clients/README.md#from-git").replace("HOST/OWNER/outbox.git", URL.removeprefix("https://")).splitlines()
    return "\n".join(line for line in lines if line.startswith(tool))


@pytest.mark.release
def test_pip_installs_the_package_from_git(git_url, tmp_path):
    package("python")
    script = f"pip() {{ {sys.executable} -m pip \"$@\" -q --no-deps --target .; }}\n{commands_for('pip')}"
    subprocess.run(["bash", "-ec", script], cwd=tmp_path, check=True)
    subprocess.run([sys.executable, "-c", "from outbox_worker import Worker"], cwd=tmp_path, check=True)


@pytest.mark.release
def test_go_takes_the_module_from_git(git_url, tmp_path, monkeypatch):
    service = tmp_path / "service"
    service.mkdir()
    shutil.copy(snippets.ROOT / "examples/workers/go/main.go", service)
    try:
        cache.run("go", "mod", "download", cwd=clients.CLIENTS / "go")
    except cache.Unavailable as reason:
        pytest.skip(str(reason))
    monkeypatch.setenv("GOPRIVATE", "git.invalid")
    monkeypatch.setenv("GOMODCACHE", str(tmp_path / "modules"))  # It would keep the repository of an earlier run.
    monkeypatch.setenv("GOFLAGS", "-modcacherw")
    commit = cache.run("git", "rev-parse", "HEAD", cwd=tmp_path / "outbox.git").strip()
    subprocess.run(["bash", "-ec", f"go mod init service\n{commands_for('go').replace('COMMIT', commit)}\ngo vet"], cwd=service, check=True)


@pytest.mark.release
def test_the_node_package_loads_where_require_cannot_load_a_module_as_in_jest(tmp_path):
    package("node")
    clients.node(tmp_path, node.EXAMPLE / "package.json")
    subprocess.run(["node", "--no-experimental-require-module", "-e", "new (require('outbox-worker').Worker)()"], cwd=tmp_path, check=True)
