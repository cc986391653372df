"""The Python workers, alone and with Django, SQLAlchemy and Flask."""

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
    shutil.copy(snippets.ROOT / "examples/workers/python/requirements.txt", folder)
    *with_packages, _python, _program = snippets.python(folder, "")
    return [*with_packages, *build(folder, *arguments)]


SERVICES = {
    "python": lambda folder: build(folder, "effects.py", "psycopg"),
    "django": lambda folder: build_with_frameworks(folder, "effects.py", "django"),
    "sqlalchemy": lambda folder: build_with_frameworks(folder, "effects.py", "sqlalchemy"),
    "python-async": lambda folder: build(folder, "async_effects.py", "psycopg"),
    "sqlalchemy-async": lambda folder: build_with_frameworks(folder, "async_effects.py", "postgresql+psycopg"),
    "sqlalchemy-asyncpg": lambda folder: build_with_frameworks(folder, "async_effects.py", "postgresql+asyncpg"),
    "django-pool": lambda folder: build_with_frameworks(folder, "effects.py", "django-pool"),
    "django-role": lambda folder: build_with_frameworks(folder, "effects.py", "django-role"),
    "flask": lambda folder: build_with_frameworks(folder, "effects.py", "flask"),
    "python-in-a-thread": lambda folder: build(folder, "effects.py", "psycopg", "in a thread"),
    "python-forked": lambda folder: build(folder, "forked.py"),
    "fastapi": lambda folder: build_with_frameworks(folder, "-m", "uvicorn", "fastapi_service:app"),
}
EXAMPLES = {
    "python": lambda folder: build(folder, "service.py"),
    "django": lambda folder: build_with_frameworks(folder, "django_service.py"),
    "sqlalchemy": lambda folder: build_with_frameworks(folder, "sqlalchemy_service.py"),
}
UNIT_TESTS = {
    "python": lambda folder: build(folder, "-m", "pytest", "-q", "test_service.py", "drained_batches.py"),
    "django": lambda folder: build_with_frameworks(folder, "drained.py", "django"),
    "sqlalchemy": lambda folder: build_with_frameworks(folder, "drained.py", "sqlalchemy"),
    "sqlalchemy-asyncpg": lambda folder: build_with_frameworks(folder, "drained.py", "async"),
}
