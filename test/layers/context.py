"""What a layer of tests gets: a folder, an environment, and a place for the output of what it runs."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import pathlib
import signal
import subprocess
import threading
from typing import IO, Any

TEST = pathlib.Path(__file__).resolve().parents[1]
ROOT = TEST.parent

_running: set[subprocess.Popen[str]] = set()
_stopped = threading.Event()


class Failed(Exception):
    """A layer cannot go on: something does not build, or a program ends early."""


class Unavailable(Exception):
    """This machine cannot have what a layer needs; the text says why."""


@dataclasses.dataclass(frozen=True)
class Context:
    folder: pathlib.Path
    environment: dict[str, str]
    output: IO[str]

    def having(self, folder: pathlib.Path | None = None, **environment: str) -> Context:
        """The same with another folder and more in the environment."""
        return dataclasses.replace(self, folder=folder or self.folder, environment=self.environment | environment)

    @property
    def pg_config(self) -> str:
        return self.environment.get("PG_CONFIG", "pg_config")

    @property
    def build_pg_config(self) -> str:
        """That of the PostgreSQL with headers, of which `pg_config` may be a copy."""
        return self.environment.get("OUTBOX_BUILD_PG_CONFIG", self.pg_config)

    @property
    def group(self) -> str:
        """The folder of test/unit and test/e2e to which this run keeps; empty for all."""
        return self.environment.get("OUTBOX_GROUP", "")

    def say(self, text: str) -> None:
        print(text, file=self.output, flush=True)

    def run(self, *command: object, **kwargs: Any) -> int:
        """Run a program, show its output, and return its exit status."""
        with self._start(command, **{"stdout": self.output, "stderr": subprocess.STDOUT} | kwargs) as process:
            status = process.wait()
        _running.discard(process)
        return status

    def read(self, *command: object, **kwargs: Any) -> tuple[int, str, str]:
        """Run a program; returns its exit status, standard output and errors. The errors are shown as well."""
        with self._start(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, **kwargs) as process:
            text, errors = process.communicate()
        _running.discard(process)
        if errors:
            self.say(errors.rstrip())
        return process.returncode, text, errors

    def _start(self, command: tuple[object, ...], **kwargs: Any) -> subprocess.Popen[str]:
        if _stopped.is_set():
            raise Failed("stopped")
        self.output.flush()
        settings: dict[str, Any] = {"env": self.environment, "stdin": subprocess.DEVNULL, "errors": "replace"} | kwargs
        process: subprocess.Popen[str] = subprocess.Popen([str(word) for word in command], text=True, start_new_session=True, **settings)
        _running.add(process)
        return process


def stop() -> None:
    """Interrupt what runs, as a terminal would, and let nothing more begin."""
    _stopped.set()
    for process in list(_running):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGINT)
