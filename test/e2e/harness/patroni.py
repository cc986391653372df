"""Two PostgreSQL servers with outbox under Debian's Patroni, in synchronous_mode, and their etcd."""

import json
import os
import re
import shutil
import subprocess
import urllib.request

import psycopg
import pytest

from . import processes
from .cluster import DEFAULTS, bindir
from .resources import Resource
from .waiting import limit, wait_until

# The least that current versions of Patroni accept. ttl is waited for only when a leader's Patroni has died, too.
TIMES = {"loop_wait": 1, "retry_timeout": 3, "ttl": 20}

_http = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def _spawn(folder, *command):
    """As the server's user, and without the PG…, PATRONI… and ETCD… variables of this machine."""
    environment = {"PATH": "/usr/bin:/bin", "HOME": str(folder), "LC_ALL": "C.UTF-8"}
    environment |= {name: os.environ[name] for name in ["LD_LIBRARY_PATH"] if name in os.environ}
    with open(folder / "log", "a") as log:
        streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
        return subprocess.Popen(list(map(str, command)), cwd=folder, env=environment, **streams, **processes.server_user())


class Node:
    """One Patroni and its server. Both write to one log."""

    def __init__(self, name, folder, port, etcd, settings):
        self.name, self.folder, self.data, self.port = name, folder, folder / "data", port
        self.api = f"127.0.0.1:{port + 1}"
        self._patroni = None
        (folder / "patroni.yml").write_text(json.dumps(self._configuration(etcd, settings)))

    def _configuration(self, etcd, settings):
        address = f"127.0.0.1:{self.port}"
        return {
            "scope": "outbox",
            "name": self.name,
            "etcd3": {"host": etcd},
            "restapi": {"listen": self.api, "connect_address": self.api},
            "watchdog": {"mode": "off"},
            "bootstrap": {"dcs": settings, "initdb": [{"encoding": "UTF8"}, {"locale": "C.UTF-8"}, {"auth": "trust"}, "no-sync"]},
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "data_dir": str(self.data),
                "bin_dir": str(bindir()),
                "pgpass": str(self.folder / "pgpass"),
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                "basebackup": [{"checkpoint": "fast"}],
                "parameters": {"unix_socket_directories": str(self.folder)},
            },
        }

    def start(self):
        self._patroni = _spawn(self.folder, shutil.which("patroni"), self.folder / "patroni.yml")

    def kill_server(self):
        """SIGKILL to all processes of PostgreSQL; Patroni lives on."""
        processes.end_processes(processes.processes_in(self.data))

    def kill(self):
        """As if the machine had gone."""
        if self._patroni:
            self._patroni.kill()
            self._patroni.wait()
        processes.end_processes(processes.processes_in(self.folder))  # what Patroni has started, such as pg_rewind
        self.kill_server()

    def ask(self, path, body=None):
        """The answer of Patroni's REST API."""
        with _http.open(f"http://{self.api}{path}", body and json.dumps(body).encode(), limit(60)) as answer:
            return answer.read().decode()

    @property
    def is_primary(self):
        try:
            with psycopg.connect(host=str(self.folder), port=self.port, user="postgres", target_session_attrs="primary"):
                return True
        except psycopg.OperationalError:
            return False

    @property
    def log(self):
        return (self.folder / "log").read_text(errors="replace")

    @property
    def promoted_at(self):
        """When the server has last begun to accept writes, in seconds since the epoch."""
        ready = r"(\d+\.\d+) \[\d+\] LOG:  database system is ready to accept connections"
        # A promoted server takes writes a moment before it logs that.
        return float(wait_until(lambda: re.findall(ready, self.log))[-1])

    @property
    def rewinds(self):
        return self.log.count("pg_rewind exit code=0")


class Patroni(Resource):
    """Started by the constructor; the test is skipped where Patroni or etcd is missing.

    `host` and `port` name both servers, as libpq takes them. connect(), sql() and value() reach the primary.
    settings: over Patroni's dynamic configuration below, such as synchronous_mode=True.
    """

    def __init__(self, **settings):
        if missing := [program for program in ("patroni", "etcd") if not shutil.which(program)]:
            pytest.skip(f"{' and '.join(missing)} not found: make release-check and make soak install patroni and etcd-server")
        self.folder = processes.make_folder("etcd-", for_server=True)
        self.nodes, self._etcd = [], None
        self._is_synchronous = settings.get("synchronous_mode", False)
        self.register()
        try:
            self._start(settings)
        except BaseException as error:
            error.add_note("\n".join(f"{title}:\n{text}" for title, text in self.log_sections()))
            self.close()
            raise

    def _start(self, settings):
        port = processes.free_ports(6)
        clients, peers = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{port + 1}"
        self._etcd = _spawn(
            self.folder, shutil.which("etcd"), "--data-dir", self.folder / "data", "--initial-cluster", f"default={peers}",
            "--listen-client-urls", clients, "--advertise-client-urls", clients,
            "--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers,
        )  # fmt: skip
        postgresql = {"use_pg_rewind": True, "parameters": DEFAULTS | {"log_line_prefix": "%n [%p] ", "wal_retrieve_retry_interval": 200}}
        # primary_start_timeout: a crashed primary is replaced, not started again
        defaults = {"primary_start_timeout": 0, "maximum_lag_on_failover": 1 << 30, "postgresql": postgresql}
        for name, its_port in (("a", port + 2), ("b", port + 4)):
            folder = processes.make_folder("patroni-", for_server=True)
            self.nodes.append(Node(name, folder, its_port, f"127.0.0.1:{port}", TIMES | defaults | settings))
        self.host = ",".join(str(node.folder) for node in self.nodes)
        self.port = ",".join(str(node.port) for node in self.nodes)
        self.primary, self.standby = self.nodes
        self.primary.start()
        wait_until(lambda: self.primary.is_primary, 60, "the first node is the primary")
        self.standby.start()
        self.wait_standby()

    def wait_standby(self):
        """Until Patroni would promote the standby."""

        def roles():
            return {member["name"]: member["role"] for member in json.loads(self.primary.ask("/cluster"))["members"]}

        wanted = {self.primary.name: "leader", self.standby.name: "sync_standby" if self._is_synchronous else "replica"}
        wait_until(lambda: roles() == wanted, 90, lambda: f"a standby: {roles()}", interval=0.25)
        wait_until(lambda: self.value("SELECT count(replay_lsn) FROM pg_stat_replication WHERE state = 'streaming'"), 90, interval=0.25)

    # ---- each of these returns when the other node is the primary; the old one comes back as its standby by itself

    def switch_over(self):
        self.primary.ask("/switchover", {"leader": self.primary.name, "candidate": self.standby.name})
        self._wait_promoted()

    def kill_server(self):
        self.primary.kill_server()
        self._wait_promoted()

    def kill_node(self):
        self.primary.kill()
        self._wait_promoted()
        self.standby.start()

    def _wait_promoted(self):
        wait_until(lambda: self.standby.is_primary, 60, f"{self.standby.name} is promoted", interval=0.25)
        self.primary, self.standby = self.standby, self.primary

    # ---- as in Cluster

    def connect(self, dbname="postgres", **kwargs):
        return psycopg.connect(host=self.host, port=self.port, dbname=dbname, user="postgres", target_session_attrs="primary", **kwargs)

    def sql(self, query, params=None, dbname="postgres"):
        with self.connect(dbname, autocommit=True) as connection:
            cursor = connection.execute(query, params)
            return cursor.fetchall() if cursor.description else None

    def value(self, query, params=None, dbname="postgres"):
        rows = self.sql(query, params, dbname)
        return rows[0][0] if rows else None

    def create_extension(self, dbname="postgres"):
        self.sql("CREATE EXTENSION IF NOT EXISTS outbox", dbname=dbname)

    def close(self):
        for node in self.nodes:
            node.kill()
            processes.remove_folder(node.folder)
        if self._etcd:
            self._etcd.kill()
            self._etcd.wait()
        processes.remove_folder(self.folder)
        self.unregister()

    def log_sections(self):
        nodes = [(f"Patroni and server of node {node.name}", processes.tail(node.folder / "log")) for node in self.nodes]
        return [("etcd", processes.tail(self.folder / "log", 10)), *nodes]
