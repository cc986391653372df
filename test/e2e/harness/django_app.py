"""A Django project in a folder of test/, with its packages from PyPI in a venv in the user's cache."""

import dataclasses
import hashlib
import subprocess
import sys

import pytest

from . import cache


@dataclasses.dataclass(frozen=True)
class Deploy:
    name: str
    targets: list[str]  # the arguments of each `manage.py migrate`
    content: str  # SQL: what users add afterwards, so that later migrations have rows to change


def python(project):
    """The Python of a venv that has the project's requirements. The test is skipped where that cannot be had."""
    requirements = project / "requirements.txt"

    def fill(folder):
        cache.run(sys.executable, "-m", "venv", "--without-pip", folder)  # Debian's Python may lack ensurepip
        pip = [sys.executable, "-m", "pip", "--python", folder / "bin/python", "--disable-pip-version-check"]
        cache.run(*pip, "install", "-q", "--only-binary=:all:", "-r", requirements)

    digest = hashlib.sha256(requirements.read_bytes()).hexdigest()[:12]
    try:
        return cache.cached(f"{project.name}-{sys.implementation.cache_tag}-{digest}", fill) / "bin/python"
    except cache.Unavailable as reason:
        pytest.skip(f"{project.name}: {reason}")


class DjangoApp:
    def __init__(self, project, cluster, **variables):
        """`variables` are added to the environment of manage.py."""
        self.project, self.cluster, self.variables, self.python = project, cluster, variables, python(project)

    def manage(self, *arguments):
        """Runs manage.py and returns its output."""
        command = [self.python, "-B", "-E", "manage.py", *arguments]
        environment = self.cluster.environment() | self.variables
        done = subprocess.run(command, cwd=self.project, env=environment, capture_output=True, text=True, timeout=600, check=False)
        assert done.returncode == 0, f"manage.py {arguments}:\n{done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    def migrate(self, targets):
        """In one process, since Django takes seconds to start. Returns how many migrations have run."""
        calls = [f"call_command('migrate', *{target.split()})" for target in targets]
        return self.manage("shell", "-c", "\n".join(["from django.core.management import call_command", *calls])).count("pplying ")
