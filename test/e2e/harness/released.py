"""Outbox as it was released, in a copy of the PostgreSQL under test.

Its scripts and dumps are archives in upgrade/releases. Only its library is built from the history of this checkout.
"""

import contextlib
import hashlib
import json
import os
import pathlib
import re
import shutil
import subprocess

import pytest

from . import cache, processes
from .cluster import pg_config

COMMITS = {
    "0.1": "7154b25",
    "0.2": "914248c",
    "0.3": "12a1642",
    "0.4": "97813cb",
    "0.5": "13c3620",
    "0.6": "aa74de6",
    "0.7": "24a8662",
    "0.8": "f6788edd",
    "0.9": "c3ad10c9",
    "1.0": "9f9cc1ac",
    "1.1": "e9fb6e4c",
}
# Arguments of make. PGXS names the compiler that PostgreSQL was built with, and options of it, which this machine may not have.
OUR_COMPILER = ["CC=gcc", "CXX=g++", "CFLAGS="]
*_, BEFORE_LAST, LAST = COMMITS
_ROOT = pathlib.Path(__file__).resolve().parents[3]
ARCHIVES = _ROOT / "test/e2e/upgrade/releases"


def since(first):
    """This release and the later ones."""
    versions = [*COMMITS]
    return versions[versions.index(first) :]


def _repeating(version):
    return pytest.mark.soak("version", of=version)


def to_open(versions):
    """Parameters for a test of what a release has stored. CI has the last release, and the release check each earlier one."""
    return [pytest.param(version, marks=[pytest.mark.release] * (version != LAST)) for version in versions]


def to_update(versions):
    """Parameters for a test of the update scripts. The oldest release takes every step, so only `make soak` has those between."""
    return [pytest.param(version, marks=[_repeating([*versions][0])] * (version in [*versions][1:-1])) for version in versions]


def to_compile(versions):
    """Parameters for a test that calls installed(). A build takes minutes, so only `make soak` has more than one release.

    That one is the last release. A test that is only about earlier ones runs with its first, in the release check.
    """
    one, marks = (LAST, ()) if LAST in versions else ([*versions][0], pytest.mark.release)
    return [pytest.param(version, marks=marks if version == one else _repeating(one)) for version in versions]


@contextlib.contextmanager
def installed(version):
    """The pg_config of a PostgreSQL that has this release. The test is skipped where that cannot be built."""
    try:
        server, folder = _install(version)
    except cache.Unavailable as reason:
        pytest.skip(f"no outbox {version}: {reason}")
    try:
        yield server
    finally:
        processes.remove_folder(folder)


def _install(version):
    """(pg_config, folder to remove); raises cache.Unavailable. Compiled once for each PostgreSQL, into the user's cache."""
    server = subprocess.check_output([_compile_for(), "--version"], text=True)
    key = hashlib.sha256(f"{COMMITS[version]} {server}".encode()).hexdigest()[:12]
    library = cache.cached(f"outbox-{version}-{key}", lambda folder: make(version, ["outbox.so"], folder)) / "outbox.so"
    files = [*scripts(version).iterdir()]
    copy, folder = copy_server()
    for present in folder.rglob("outbox*"):
        if not present.is_dir():  # the folder of the tests themselves has such a name, too
            present.unlink()
    shutil.copy(library, folder_of(copy, "pkglibdir"))
    for file in files:
        shutil.copy(file, folder_of(copy, "sharedir") / "extension")
    return copy, folder


def scripts(version):
    """The folder with its outbox.control and outbox--VERSION.sql, from 0.3 on outbox-source.sql, and from 1.0 on outbox-events.sql."""
    return _unpacked(f"{version}-scripts")


def dumps(version):
    """The folder with the dumps that upgrade/freeze.py has made with this release."""
    return _unpacked(f"{version}-dumps")


def _unpacked(name):
    archive = ARCHIVES / f"{name}.tar.xz"
    digest = hashlib.sha256(archive.read_bytes()).hexdigest()[:12]
    return cache.cached(f"outbox-{name}-{digest}", lambda folder: shutil.unpack_archive(archive, folder))


def add_script(folder, version):
    """Makes CREATE EXTENSION outbox VERSION '…' work under the present library, in a server that copy_server() has made.

    `folder` is its folder of extensions: folder_of(pg_config, "sharedir") / "extension".
    """
    script = (scripts(version) / f"outbox--{version}.sql").read_text()
    (folder / f"outbox--{version}.sql").write_text(script if version == LAST else _without_missing_symbols(script))
    # The control file of one version must not name a default version.
    control = re.sub(r"default_version.*", "", (scripts(version) / "outbox.control").read_text())
    (folder / f"outbox--{version}.control").write_text(control)


def _without_missing_symbols(script):
    """CREATE FUNCTION looks its C symbol up. So a function gets another one at first, and then its own, as in a database of the release."""
    exported = set(cache.run("nm", "-D", "--defined-only", folder_of(pg_config(), "pkglibdir") / "outbox.so").split())

    def replace(definition):
        symbol = definition[1]
        if symbol in exported:
            return definition[0]
        return f"""AS 'MODULE_PATHNAME', 'outbox_announce';
            UPDATE pg_catalog.pg_proc SET prosrc = '{symbol}' WHERE oid = (SELECT max(oid) FROM pg_catalog.pg_proc);"""

    return re.sub(r"AS 'MODULE_PATHNAME', '(\w+)';", replace, script)


def _compile_for():
    return os.environ.get("OUTBOX_BUILD_PG_CONFIG") or pg_config()


def make(version, files, folder):
    """Builds these files from the commit of a release, and copies them into `folder`."""
    git = ["git", "-c", "safe.directory=*", "-C", _ROOT]  # root may run the tests in the checkout of somebody else
    try:
        cache.run(*git, "cat-file", "-e", COMMITS[version] + "^{commit}")
    except cache.Unavailable:
        raise cache.Unavailable(f"the commit of version {version} is not in the history of this checkout") from None
    with cache.scratch() as work:
        cache.run(*git, "archive", "-o", work / "source.tar", COMMITS[version])
        source = work / "source"
        source.mkdir()
        cache.run("tar", "-xf", work / "source.tar", "-C", source)
        # The Makefile of 0.2 precompiles headers, which that of 0.1 cannot. Nothing is measured with these builds.
        if version == "0.1":
            (source / "Makefile").write_text(cache.run(*git, "show", f"{COMMITS['0.2']}:Makefile"))
            (source / "console").mkdir(exist_ok=True)
            (source / "console/console.mk").touch()
        settings = [*OUR_COMPILER, "OPTIMIZE=-O0 -w", "BUILD=build", f"VERSION={version}", f"PG_CONFIG={_compile_for()}"]
        settings.append("QUICK=server publish" if version == "0.4" else "QUICK=yes")
        subprocess.run(["make", "-s", f"-j{os.cpu_count()}", "-C", source, *settings, *files], check=True)
        for file in files:
            shutil.copy(source / file, folder)


def copy_server():
    """(pg_config, folder to remove) of a copy of the PostgreSQL under test with its outbox."""
    folder = processes.make_folder("pg-copy-")
    installed = pathlib.Path(shutil.which(pg_config())).parents[1]
    if (installed / "conda-meta").exists():
        return _install_again(installed, folder), folder
    # It finds its folders relative to its programs.
    for name in ("bindir", "sharedir", "pkglibdir"):
        path = folder_of(pg_config(), name)
        target = pathlib.Path(f"{folder}{path}")
        target.parent.mkdir(parents=True, exist_ok=True)
        subprocess.run(["cp", "-aL" if name == "bindir" else "-as", path, target], check=True)
    return f"{folder}{folder_of(pg_config(), 'bindir')}/pg_config", folder


def _install_again(installed, folder):
    """conda-forge's PostgreSQL finds its folders only where it was installed."""
    packages = [json.loads(file.read_text()) for file in (installed / "conda-meta").glob("*.json")]
    wanted = [f"{package['name']}={package['version']}" for package in packages if package["name"] in ("postgresql", "librdkafka")]
    cache.run("micromamba", "create", "-q", "-y", "-p", folder, "-c", "conda-forge", *wanted)
    for file in installed.rglob("outbox*"):
        if file.is_file():
            shutil.copy(file, folder / file.relative_to(installed))
    return f"{folder}/bin/pg_config"


def folder_of(server, name):
    return pathlib.Path(subprocess.check_output([server, f"--{name}"], text=True).strip())
