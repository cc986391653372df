"""A throwaway PostgreSQL cluster: its own folder, socket and port, started and stopped in every way there is."""

import contextlib
import fcntl
import functools
import os
import pathlib
import re
import signal
import subprocess

import psycopg
from psycopg import sql as pgsql

from . import cpu_time, processes
from .resources import Resource
from .sessions import Sessions
from .sizes import size
from .waiting import limit, poll, wait_until

DEFAULTS = {
    # No test ends the operating system, so what a killed server has written stays.
    "fsync": size("off", "on"),
    "jit_above_cost": size(-1, None),  # For small tables, compiling a query takes longer than it saves.
    "listen_addresses": "127.0.0.1",
    "log_line_prefix": "%m [%p] %b %d ",
    "max_prepared_transactions": 20,
    "max_worker_processes": 32,
    "shared_buffers": "64MB",
    "shared_preload_libraries": "outbox",
    "wal_init_zero": size("off", "on"),
    "wal_level": "replica",
}

SHUTDOWN_SIGNALS = {"smart": signal.SIGTERM, "fast": signal.SIGINT, "immediate": signal.SIGQUIT}

# PostgreSQL 19 has only standard strings.
NONSTANDARD_STRINGS = """SELECT set_config('standard_conforming_strings', 'off', false), set_config('escape_string_warning', 'off', false)
                         WHERE current_setting('server_version_num')::integer < 190000"""


def pg_config():
    return os.environ.get("PG_CONFIG", "pg_config")


def bindir(of=None):
    return _bindir(of or pg_config())


@functools.cache
def _bindir(of):
    return pathlib.Path(subprocess.check_output([of, "--bindir"], text=True).strip())


@functools.cache
def _major(programs):
    return int(re.search(r"\d+", subprocess.check_output([programs / "postgres", "--version"], text=True))[0])


def _execute(connection, query, params):
    """A query that a wait repeats is prepared, since the views of tables take much longer to plan than to run.

    One with parameters is not, because it could get a generic plan that users do not get.
    """
    try:
        return connection.execute(query, params, prepare=False if params else None)
    except psycopg.errors.FeatureNotSupported as error:
        if "cached plan must not change result type" not in str(error):
            raise
        return connection.execute(query, params, prepare=False)

# A process that meets one of these starts again, and so its test might pass: pg::raise_bug(), UBSan, ASan, and two kinds of assertions.
BUGS = ("bug in outbox: ", ": runtime error: ", "AddressSanitizer: ", "TRAP: ", ": Assertion '")


class Cluster(Resource):
    """Made and started by the constructor; close() ends every process and removes the folder.

    options: settings over DEFAULTS above; None leaves one out ({"shared_preload_libraries": ""} starts without outbox).
    data: where the data directory comes from: None makes one, else a function that fills the given path.
    new_identity: with a system identifier of its own; otherwise one run of initdb serves all tests.
    pg_config: of which PostgreSQL, by default that of the environment.
    environment: what the server has in its environment beside ours.
    """

    def __init__(self, options=None, *, start=True, data=None, new_identity=False, pg_config=None, environment=None):
        self.pg_config = pg_config
        self.server_environment = environment
        self.folder = processes.make_folder("pg-", for_server=True)
        self.data = self.folder / "data"
        self.log_path = self.folder / "log"
        self.port = processes.free_port()
        self.options = DEFAULTS | (options or {})
        self._postmaster = None
        self._connections = []
        self._sessions = Sessions()
        self.register()
        try:
            (data or (self._initdb if new_identity else self._initdb_or_copy))(self.data)
            self.configure(**self.options)
            if start:
                self.start()
        except BaseException:
            self.close()
            raise

    # ---- programs of PostgreSQL

    @property
    def major(self):
        """Version of the programs: 15, 18, …"""
        return _major(bindir(self.pg_config))

    @property
    def host(self):
        """The folder of the Unix socket."""
        return str(self.folder)

    def environment(self):
        """Environment that makes psql, pg_dump, prove … reach this cluster as its superuser."""
        inherited = {k: v for k, v in os.environ.items() if not k.startswith("PG") and not k.startswith("LC_")}
        return inherited | {
            "LC_ALL": "C.UTF-8",
            "PGHOST": self.host,
            "PGPORT": str(self.port),
            "PGUSER": "postgres",
            "PGDATABASE": "postgres",
        }

    def run(self, program, *args, input=None, check=True, env=None):
        """Run a program of PostgreSQL as the server's user; the CompletedProcess has stdout and stderr as text."""
        self._sessions.end()
        done = subprocess.run(
            [bindir(self.pg_config) / program, *map(str, args)],
            input=input,
            stdin=None if input is not None else subprocess.DEVNULL,
            capture_output=True,
            encoding="utf-8",
            errors="surrogateescape",  # a dump is in its database's encoding
            cwd=self.folder,
            env=self.environment() | (env or {}),
            **processes.server_user(),
        )
        if check and done.returncode:
            raise AssertionError(f"{program} {args} failed ({done.returncode}):\n{done.stdout}{done.stderr}")
        return done

    def psql(self, script, dbname="postgres", check=True):
        """Run a script through psql, stop at its first error; returns the unaligned output."""
        args = ["-X", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-d", dbname, "-f", "-"]
        return self.run("psql", *args, input=script, check=check).stdout

    def dump(self, *args, dbname="postgres"):
        """pg_dump as plain SQL."""
        return self.run("pg_dump", *args, "-d", dbname).stdout

    def restore(self, script, dbname):
        """Load what dump() gave into an existing database."""
        self.psql(script, dbname=dbname)

    # ---- start and stop

    def _initdb(self, path):
        # the same in all versions, so that pg_upgrade takes it
        checksums = ["--no-data-checksums"] if self.major >= 18 else []
        self.run("initdb", "-D", path, "-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C.UTF-8", "--no-sync", *checksums)

    def _initdb_or_copy(self, path):
        if "OUTBOX_TMP" not in os.environ:
            return self._initdb(path)
        return self._copy_shared("initdb", self._initdb, path)

    def _copy_shared(self, name, fill, path):
        """Only the first test of a run calls fill(path). The others get a copy of what that has made."""
        made = pathlib.Path(os.environ["OUTBOX_TMP"]) / f"{name}{str(bindir(self.pg_config)).replace('/', '-')}"
        with open(f"{made}.lock", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not made.exists():
                with cpu_time.shared_work():
                    fill(path)
                return self._copy(path, made)
        return self._copy(made, path)

    @staticmethod
    def _copy(source, target):
        subprocess.run(["cp", "-a", "--", source, target], check=True)

    def configure(self, **settings):
        """Append to postgresql.conf; restart() or reload() makes it count. Names with a dot: configure(**{"outbox.enabled": "off"})."""
        with open(self.data / "postgresql.conf", "a") as conf:
            for name, value in settings.items():
                if value is not None:
                    escaped = str(value).replace("'", "''")
                    conf.write(f"{name} = '{escaped}'\n")

    def start(self, timeout=60):
        """Start and wait until it accepts connections (a standby: read-only ones).

        Not by pg_ctl: as our child, the server counts for the CPU time of its test.
        """
        self._sessions.end()
        command = [bindir(self.pg_config) / "postgres", "-D", self.data, "-p", str(self.port), "-k", self.host]
        with open(self.log_path, "ab") as log:
            self._postmaster = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.folder,
                env=self.environment() | (self.server_environment or {}),
                start_new_session=True,
                **processes.server_user(),
            )
        wait_until(self._has_started, timeout, "the server starts", interval=0.01)
        return self

    def _has_started(self):
        """As pg_ctl finds it: the first line of postmaster.pid has the pid, and the eighth the status."""
        assert self._postmaster.poll() is None, f"the server has ended:\n{processes.tail(self.log_path, 30)}"
        with contextlib.suppress(FileNotFoundError, IndexError):
            lines = (self.data / "postmaster.pid").read_text().splitlines()
            return lines[0] == str(self._postmaster.pid) and lines[7].strip() in ("ready", "standby")

    def stop(self, mode="fast", timeout=60):
        """`mode` is smart, fast or immediate; AssertionError if it takes longer than limit(timeout)."""
        self._sessions.end()
        assert self._postmaster.poll() is None, "the server does not run"
        self._postmaster.send_signal(SHUTDOWN_SIGNALS[mode])
        wait_until(lambda: self._postmaster.poll() is not None and not self.running, timeout, "the server stops", interval=0.01)

    def restart(self, mode="fast"):
        self.stop(mode)
        return self.start()

    def crash(self):
        """An immediate stop: no checkpoint, recovery at the next start."""
        self.stop("immediate")

    def kill9(self, pid=None):
        """SIGKILL to one process, or without pid to the postmaster.

        One process: the server restarts all sessions; wait_ready() before anything else (a fast stop during that
        recovery hangs in PostgreSQL 15). The postmaster: it is over when the last of its processes has gone.
        """
        self._sessions.end()
        if pid is not None:
            processes.send(pid, signal.SIGKILL)
            return
        self._postmaster.kill()
        self._postmaster.wait()
        # the orphans notice by themselves; what does not is ended, as an operator would
        if not poll(lambda: not processes.processes_in(self.data), 10):
            processes.end_processes(processes.processes_in(self.data))

    def wait_ready(self, timeout=60):
        """Wait until a session can be opened, as after kill9(pid)."""

        def try_it():
            try:
                self._sessions.end()
                return self.value("SELECT true")
            except psycopg.OperationalError:
                return None

        wait_until(try_it, timeout, "the server accepts sessions")

    def reload(self):
        self._sessions.end()
        self._postmaster.send_signal(signal.SIGHUP)

    def promote(self):
        self.run("pg_ctl", "-D", self.data, "promote", "-w")

    @property
    def postmaster_pid(self):
        return self._postmaster.pid

    @property
    def running(self):
        return bool(processes.processes_in(self.data))

    def close(self):
        for connection in self._connections:
            connection.close()
        self._connections.clear()
        self._sessions.end()
        if self._postmaster:
            self._postmaster.send_signal(SHUTDOWN_SIGNALS["immediate"])
            poll(lambda: self._postmaster.poll() is not None, 15, interval=0.01)
        processes.end_processes(processes.processes_in(self.data))
        bugs = [line for line in self.log.splitlines() if any(words in line for words in BUGS)]
        processes.remove_folder(self.folder)
        self.unregister()
        assert not bugs, "\n".join(bugs[:10])

    # ---- connections and SQL

    def connect(self, dbname="postgres", user="postgres", autocommit=False, **kwargs):
        """A psycopg connection (a transaction begins by itself unless autocommit); closed with the cluster at the latest."""
        connection = self._sessions.connect(host=self.host, port=self.port, dbname=dbname, user=user, autocommit=autocommit, **kwargs)
        self._connections.append(connection)
        return connection

    def sql(self, query, params=None, dbname="postgres", **kwargs):
        """Run one statement, committed; returns the rows (a list of tuples) or None. Use connect() for a session that is new."""
        with self._session(query, **{"dbname": dbname, "user": "postgres", **kwargs}) as c:
            cursor = _execute(c, query, params)
            return cursor.fetchall() if cursor.description else None

    def _session(self, query, **settings):
        return self._sessions.session_for(query, **settings | {"host": self.host, "port": self.port})

    def value(self, query, params=None, dbname="postgres", **kwargs):
        """The first column of the first row, or None."""
        rows = self.sql(query, params, dbname, **kwargs)
        return rows[0][0] if rows else None

    def createdb(self, name, encoding="UTF8", template="template0"):
        """A new database; encodings other than UTF8 get locale C. Returns its name."""
        statement = "CREATE DATABASE {} TEMPLATE {} ENCODING {}" + ("" if encoding == "UTF8" else " LOCALE 'C'")
        # This does not write the whole database into the WAL. A test that clones its own database does so as a user would.
        statement += " STRATEGY FILE_COPY" if self.major >= 15 and template.startswith("template") else ""
        self.sql(pgsql.SQL(statement).format(pgsql.Identifier(name), pgsql.Identifier(template), pgsql.Literal(encoding)))
        return name

    def create_extension(self, dbname="postgres"):
        """Unless the database has it."""
        # With the setting of make memcheck, the script alone takes many minutes.
        self.sql("SET debug_discard_caches = 0; CREATE EXTENSION IF NOT EXISTS outbox", dbname=dbname)

    def begin_with(self, name, prepare, preloaded="outbox"):
        """Says what a test is about to do first, which a LateCluster can have done already."""

    def createdb_from(self, name, template, fill):
        """A new database as fill(dbname) leaves it. That runs once in a cluster, since a copy is quicker than a script."""
        if not self.value("SELECT true FROM pg_database WHERE datname = %s", [template]):
            # outbox starts no processes in a template, so the copies share nothing that one would have stored.
            self.sql(f"CREATE DATABASE {template} TEMPLATE template0 IS_TEMPLATE true")
            fill(template)
        return self.createdb(name, template=template)

    def createdb_with_extension(self, name):
        return self.createdb_from(name, "template_with_extension", self.create_extension)

    def dropdb(self, name, force=True):
        statement = "DROP DATABASE {}" + (" WITH (FORCE)" if force else "")
        self.sql(pgsql.SQL(statement).format(pgsql.Identifier(name)))

    def backends(self, backend_type=None, dbname=None):
        """Rows of pg_stat_activity as dicts, of one backend_type ('outbox worker') and one database if given."""
        query = (
            "SELECT * FROM pg_stat_activity WHERE (%(type)s::text IS NULL OR backend_type = %(type)s)"
            " AND (%(db)s::text IS NULL OR datname = %(db)s) ORDER BY pid"
        )
        with self._session(query, dbname="postgres", user="postgres") as c:
            cursor = c.cursor(row_factory=psycopg.rows.dict_row)
            return cursor.execute(query, {"type": backend_type, "db": dbname}).fetchall()

    def worker_pids(self, dbname="postgres"):
        """Pids of the processes that publish for this database."""
        return [b["pid"] for b in self.backends("outbox worker", dbname)]

    def wait_worker(self, dbname="postgres", timeout=30, other_than=()):
        """Wait for a worker of this database (not one of `other_than`) and return its pid."""
        pids = wait_until(
            lambda: [p for p in self.worker_pids(dbname) if p not in other_than], timeout, f"a worker of {dbname}"
        )
        return pids[0]

    # ---- copies

    def copy(self, options=None, start=True):
        """A new cluster with a copy of the data directory of this one, which must be stopped."""
        assert not self.running, "stop the cluster before its data directory is copied"
        data = functools.partial(self._copy, self.data)
        return Cluster(self.options | (options or {}), start=start, data=data, pg_config=self.pg_config)

    def base_backup(self, options=None, signal_file=None, start=True):
        """A new cluster from pg_basebackup of this running one.

        signal_file: "standby" follows this cluster; "recovery" is point-in-time recovery (give restore_command in
        options); None starts the backup as a copy.
        """

        def fill(path):
            follow = ["-R"] if signal_file == "standby" else []
            self.run("pg_basebackup", "-D", path, "-X", "stream", "-c", "fast", *follow)
            if signal_file == "recovery":
                (path / "recovery.signal").touch()

        return Cluster(self.options | (options or {}), start=start, data=fill, pg_config=self.pg_config)

    def standby(self, options=None, start=True):
        """A streaming standby of this cluster; promote() makes it a primary."""
        return self.base_backup(options, signal_file="standby", start=start)

    # ---- logs

    @property
    def log(self):
        """The server log, all of it."""
        return self.log_path.read_text(errors="replace") if self.log_path.exists() else ""

    def log_sections(self):
        return [(f"server log, port {self.port}", processes.tail(self.log_path))]
