"""The Python worker, alone and with Django and SQLAlchemy."""

import pathlib
import shutil
import sys

from harness import clients, snippets


def build(folder, *arguments):
    shutil.copytree(snippets.ROOT / "examples/workers/python", folder, dirs_exist_ok=True)
    clients.python(folder)
    for service in (pathlib.Path(__file__).parent / "services").glob("*.py"):
        shutil.copy(service, folder)
    return [sys.executable, *arguments]


def build_with_frameworks(folder, *arguments):
    """With the versions of the packages on which the snippets of the manual run."""
    shutil.copy(snippets.ROOT / "test/clients/python/requirements.txt", folder)
    *with_packages, _python, _program = snippets.python(folder, "")
    return [*with_packages, *build(folder, *arguments)]


VARIANTS = {
    "python": lambda folder: build(folder, "effects.py", "psycopg"),
    "django": lambda folder: build_with_frameworks(folder, "effects.py", "django"),
    "sqlalchemy": lambda folder: build_with_frameworks(folder, "effects.py", "sqlalchemy"),
}
EXAMPLES = {
    "python": lambda folder: build(folder, "service.py"),
    "django": lambda folder: build_with_frameworks(folder, "django_service.py"),
    "sqlalchemy": lambda folder: build_with_frameworks(folder, "sqlalchemy_service.py"),
}
UNIT_TESTS = {
    "python": lambda folder: build(folder, "-m", "pytest", "-q", "test_service.py"),
    "django": lambda folder: build_with_frameworks(folder, "drained.py", "django"),
    "sqlalchemy": lambda folder: build_with_frameworks(folder, "drained.py", "sqlalchemy"),
}
