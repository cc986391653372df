"""The Python worker, alone and with Django and SQLAlchemy."""

import functools
import pathlib
import shutil
import sys

from harness import snippets


def build(program, folder, *arguments):
    shutil.copytree(snippets.ROOT / "examples/workers/python", folder, dirs_exist_ok=True)
    shutil.copy(pathlib.Path(__file__).parent / "services/effects.py", folder)
    return [sys.executable, program, *arguments]


def build_with_frameworks(program, folder, *arguments):
    """With the versions of the packages on which the snippets of the manual run."""
    shutil.copy(snippets.ROOT / "test/clients/python/requirements.txt", folder)
    *with_packages, _python, _program = snippets.python(folder, "")
    return [*with_packages, *build(program, folder, *arguments)]


VARIANTS = {
    "python": lambda folder: build("effects.py", folder, "psycopg"),
    "django": lambda folder: build_with_frameworks("effects.py", folder, "django"),
    "sqlalchemy": lambda folder: build_with_frameworks("effects.py", folder, "sqlalchemy"),
}
EXAMPLES = {
    "python": functools.partial(build, "service.py"),
    "django": functools.partial(build_with_frameworks, "django_service.py"),
    "sqlalchemy": functools.partial(build_with_frameworks, "sqlalchemy_service.py"),
}
