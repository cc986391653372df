"""The packages of clients/, built and installed outside the checkout, with the commands that the manual gives to a user.

With `release`, the worker is instead the file that users have copied from that release, under the name of today's package.
What cannot be fetched raises cache.Unavailable. A package that does not build is an error.
"""

import hashlib
import re
import shutil
import subprocess
import sys

from . import cache, released, snippets

CLIENTS = snippets.ROOT / "clients"
BUILD_TOOLS = {"python": (sys.executable, "-m", "pip", "download", "-q", "flit_core"), "node": ("npm", "view", "typescript", "version")}


def package(language):
    """The file that `make clients` builds. It is built again only when its sources have changed."""
    listed = ["git", "-c", "safe.directory=*", "ls-files", "-co", "--exclude-standard", "build", language]
    files = [CLIENTS / name for name in cache.run(*listed, cwd=CLIENTS).split()]
    digest = hashlib.sha256(b"".join(file.read_bytes() for file in files if file.exists())).hexdigest()[:12]

    def build(folder):
        with cache.scratch() as work:
            if language in BUILD_TOOLS:
                cache.run(*BUILD_TOOLS[language], cwd=work)
            elif language == "java":
                snippets.jars_of(CLIENTS / "java/pom.xml")
        subprocess.run(["env", f"PYTHON={sys.executable}", CLIENTS / "build", folder, language], check=True)

    (file,) = cache.cached(f"worker-{language}-{digest}", build).iterdir()
    return file


def _as_copied(release, path):
    return cache.run("git", "-c", "safe.directory=*", "show", f"{released.COMMITS[release]}:examples/workers/{path}", cwd=snippets.ROOT)


def python_path():
    """A folder for PYTHONPATH. The driver is the system's, or that of another folder."""
    wheel = package("python")
    pip = [sys.executable, "-m", "pip", "install", "-q", "--disable-pip-version-check", "--no-deps", wheel]
    return cache.cached(f"{wheel.parent.name}-installed", lambda folder: cache.run(*pip, "--target", folder))


def python(folder, release=None):
    """For a program in `folder`."""
    if release:
        (folder / "outbox_worker.py").write_text(_as_copied(release, "python/worker.py"))
    else:
        shutil.copytree(python_path(), folder, dirs_exist_ok=True)


def node(folder, manifest, release=None):
    """Gives `folder` the package, and what the package.json `manifest` depends on."""
    archive = package("node")

    def install(cached):
        shutil.copy(manifest, cached)
        cache.run("npm", "install", "--ignore-scripts", "--no-audit", "--prefer-offline", archive, cwd=cached)

    installed = cache.cached(f"{archive.parent.name}-{hashlib.sha256(manifest.read_bytes()).hexdigest()[:12]}", install)
    shutil.copy(manifest, folder)
    (folder / "node_modules").mkdir()
    for module in (installed / "node_modules").iterdir():
        if not (release and module.name == "outbox-worker"):
            (folder / "node_modules" / module.name).symlink_to(module)
    if release:
        copied = folder / "node_modules/outbox-worker"
        copied.mkdir()
        (copied / "package.json").write_text('{"type": "module", "main": "worker.js"}')
        (copied / "worker.js").write_text(_as_copied(release, "node/worker.js"))


def go(folder, release=None):
    """For the module in `folder`."""
    subprocess.run(["tar", "-xzf", package("go")], cwd=folder, check=True)
    if release:
        for file in (folder / "outbox-worker/inbox").iterdir():
            file.unlink()
        (folder / "outbox-worker/inbox/worker.go").write_text(_as_copied(release, "go/inbox/worker.go"))
    cache.run("go", "mod", "edit", "-replace=outbox-worker=./outbox-worker", cwd=folder)
    cache.run("go", "mod", "download", cwd=folder)


def java(folder, pom, release=None):
    """(the class path of a Maven project that depends on the package, further sources to compile)

    The user's Maven repository is not changed, so the other jars are fetched by a pom without that dependency.
    """
    others = folder / "pom.xml"
    others.write_text(re.sub(r"<dependency>\s*<groupId>outbox</groupId>.*?</dependency>", "", pom.read_text(), flags=re.DOTALL))
    jars = snippets.jars_of(others)
    if not release:
        return f"{jars}:{package('java')}", []
    (folder / "Worker.java").write_text(_as_copied(release, "java/src/main/java/outbox/Worker.java"))
    return str(jars), [folder / "Worker.java"]
