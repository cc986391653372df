"""Debian's PgBouncer in front of a cluster. Its package is unpacked into the user's cache, because installing it would start a service."""

import shutil
import subprocess

import pytest

from . import cache, processes
from .resources import Resource
from .waiting import wait_until


def _unpack(folder):
    with cache.scratch() as downloads:
        cache.run("apt-get", "download", "pgbouncer", "libc-ares2", "libevent-2.1-7", cwd=downloads)
        for package in downloads.glob("*.deb"):
            cache.run("dpkg-deb", "--extract", package, folder)


class PgBouncer(Resource):
    """Without `passwords`, every client becomes the role `relay`. The test is skipped where PgBouncer cannot be had."""

    def __init__(self, cluster, mode, pool_size=5, passwords=None):
        try:
            unpacked = cache.cached("pgbouncer", _unpack)
        except cache.Unavailable as reason:
            pytest.skip(f"there is no pgbouncer: {reason}")
        self.port = processes.free_port()
        self._folder = processes.make_folder("pgbouncer-", for_server=True)
        # PgBouncer refuses to run as root, and another user may not be able to read the cache.
        for file in [unpacked / "usr/sbin/pgbouncer", *unpacked.glob("usr/lib/*/*.so.*")]:
            shutil.copy(file, self._folder)
        (self._folder / "users").write_text("".join(f'"{role}" "{word}"\n' for role, word in (passwords or {}).items()))
        user, method = ("", "scram-sha-256") if passwords else ("user=relay", "any")
        (self._folder / "pgbouncer.ini").write_text(
            f"[databases]\n* = host=127.0.0.1 port={cluster.port} {user}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {self.port}\nunix_socket_dir =\nauth_type = {method}\nauth_file = users\n"
            f"pool_mode = {mode}\ndefault_pool_size = {pool_size}\n"
        )
        with open(self._folder / "log", "w") as log:
            options = {"cwd": self._folder, "env": {"LD_LIBRARY_PATH": "."}, "stdout": log, "stderr": log} | processes.server_user()
            self._process = subprocess.Popen(["./pgbouncer", "pgbouncer.ini"], **options)
        self.register()
        wait_until(lambda: "process up" in (self._folder / "log").read_text() or self._process.poll() is not None)
        assert self._process.poll() is None, "PgBouncer has ended"

    def log_sections(self):
        return [("PgBouncer", processes.tail(self._folder / "log"))]

    def close(self):
        self._process.kill()
        self._process.wait()
        processes.remove_folder(self._folder)
        self.unregister()
