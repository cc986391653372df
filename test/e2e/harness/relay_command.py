"""outbox-relay, as `make install` has installed it, on a machine of its own: a TMPDIR, a user, and the console in PATH."""

import contextlib
import http.client
import itertools
import os
import pathlib
import pwd
import re
import shutil
import signal
import subprocess

from . import console, processes
from .cluster import BUGS, bindir
from .resources import Resource
from .waiting import limit, wait_until


class Machine(Resource):
    """Where relays run. If we are root they run as `user`, else as we do. close() kills those that are left."""

    def __init__(self, kafka, user="nobody"):
        self.folder = processes.make_folder("machine-")
        self.tmp = self.folder / "t m'p"
        self.tmp.mkdir()
        self.tmp.chmod(0o1777)
        shutil.copy(console.program(), self.folder)  # That user may not be able to read this checkout.
        self.as_user = {}
        if os.geteuid() == 0:
            self.as_user = {"user": user if isinstance(user, int) else pwd.getpwnam(user).pw_uid, "group": 65534, "extra_groups": []}
        self.environment = {name: os.environ[name] for name in ["LD_LIBRARY_PATH"] if name in os.environ}
        self.environment |= {"PATH": f"{self.folder}:/usr/bin:/bin", "TMPDIR": str(self.tmp), "OUTBOX_LISTEN": "0"}
        self.environment["OUTBOX_KAFKA"] = kafka.bootstrap
        self.relays = []
        self._numbers = itertools.count(1)
        self.register()

    def file(self, content, name=None):
        """`content` is text or bytes."""
        path = self.folder / (name or f"{next(self._numbers)}.sql")
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        return path

    def start(self, source, *arguments, wrapper=(), **variables):
        """Returns at once. `source`: a Source, a connection string or None. `wrapper` is a command that runs the relay."""
        given = self.environment | {"OUTBOX_SOURCE": getattr(source, "conninfo", source)} | variables
        environment = {name: str(value) for name, value in given.items() if value is not None}
        log_path = self.folder / f"{len(self.relays)}.log"
        self.relays.append(Relay(self, [*wrapper, bindir() / "outbox-relay", *arguments], environment, log_path))
        return self.relays[-1]

    def psql(self, *arguments):
        command = [bindir() / "outbox-relay", "psql", "-XqAt", *arguments]
        return subprocess.run(command, env=self.environment, cwd="/", capture_output=True, text=True, timeout=limit(60), **self.as_user)

    def sql(self, statement):
        """The output of `outbox-relay psql`."""
        done = self.psql("-c", statement)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def wait(self, query, timeout=30):
        wait_until(lambda: self.sql(query) == "t", timeout, lambda: f"{query}: {self.sql('TABLE outbox.sources')}")

    def log_sections(self):
        return [(f"outbox-relay {relay.process.pid}", processes.tail(relay.log_path)) for relay in self.relays]

    def close(self):
        for relay in self.relays:
            relay.kill()
        bugs = [line for relay in self.relays for line in relay.log.splitlines() if any(bug in line for bug in BUGS)]
        self.unregister()
        processes.remove_folder(self.folder)
        assert not bugs, bugs


class Relay:
    """One run of the command. `log` is its standard error."""

    def __init__(self, machine, command, environment, log_path):
        self.log_path = log_path
        with open(log_path, "w") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": log}
            # A test run in the background ignores SIGINT, and a shell cannot trap what it has inherited as ignored.
            command = ["env", "--default-signal=INT", *map(str, command)]
            self.process = subprocess.Popen(command, env=environment, cwd="/", **streams, **machine.as_user)

    @property
    def log(self):
        return self.log_path.read_text(errors="replace")

    def wait_log(self, pattern):
        def look():
            has_ended = self.process.poll() is not None
            found = re.search(pattern, self.log)
            assert found or not has_ended, self.log
            return found

        return wait_until(look, 30, pattern)

    def wait_link(self):
        """The secret link of a console that asks for no login."""
        return self.wait_log(r"secret link: (\S+)\n")[1]

    def request(self, path, method="GET", body=None, headers=None):
        """Sends no secret, unless `headers` has it."""
        address, port = self.wait_log(r"listening on http://(.*):(\d+)/").groups()
        with contextlib.closing(http.client.HTTPConnection(address, int(port), timeout=limit(30))) as connection:
            connection.request(method, path, body, {"Outbox-Console": "1", "Origin": f"http://{address}:{port}"} | (headers or {}))
            response = connection.getresponse()
            response.text = response.read().decode()
            return response

    def wait_ready(self):
        wait_until(lambda: self.request("/readyz").status == 200, 30, "/readyz")
        return self

    def pids(self):
        """The command and all its descendants."""
        parents = {}
        for entry in pathlib.Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                parents[int(entry.name)] = int((entry / "stat").read_text().rsplit(")", 1)[1].split()[1])
        found = [self.process.pid] if self.process.poll() is None else []
        for parent in found:
            found += [pid for pid in parents if parents[pid] == parent]
        return found

    def command_lines(self):
        lines = []
        for pid in self.pids():
            with contextlib.suppress(OSError):
                lines.append(pathlib.Path(f"/proc/{pid}/cmdline").read_bytes())
        return lines

    def wait_exit(self):
        return self.process.wait(limit(30))

    def stop(self, number=signal.SIGTERM):
        """Returns the exit status."""
        self.process.send_signal(number)
        return self.wait_exit()

    def kill(self):
        """As a container is killed: no process gets to hand anything over."""
        for pid in self.pids():
            processes.send(pid, signal.SIGSTOP)
        processes.end_processes(self.pids()[::-1])
        self.process.wait()
