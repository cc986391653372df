"""The sessions in which Cluster.sql() runs its statements.

A new session reads the catalogs and compiles our functions again, which costs many times what most statements do. So
plain statements share their sessions, and these end before anything happens for which that would make a difference.
"""

import contextlib
import os
import re
import select
import threading

import psycopg

from .sizes import FULL
from .waiting import TIMED, kept_connections

SHARES = "OUTBOX_TMP" in os.environ and not FULL and not TIMED
PLAIN = re.compile(r"\s*(SELECT|TABLE|WITH|INSERT|UPDATE|DELETE)\b", re.IGNORECASE)
CHANGES_ITS_SESSION = re.compile(r";\s*\S|set_config|advisory|pg_backend_pid|pg_temp|setseed|dblink", re.IGNORECASE)
# These wait for other sessions, count them, need their statistics, or apply only to new ones.
NEEDS_NO_OTHERS = re.compile(
    r"\b(ALTER|CREATE|DROP|ON) (DATABASE|ROLE|USER(?! MAPPING)|SYSTEM|EXTENSION)\b|pg_stat|pg_reload_conf|pg_terminate_backend",
    re.IGNORECASE,
)


def _is_usable(connection):
    """An idle session has something to read only when the server has ended it."""
    return not connection.closed and not select.select([connection], [], [], 0)[0]


class Sessions:
    def __init__(self):
        self._idle = {}
        self._ends = 0
        self._lock = threading.Lock()

    def end(self):
        """Those that another thread is using end with their statements."""
        with self._lock:
            idle, self._idle = self._idle, {}
            self._ends += 1
        for connection in idle.values():
            connection.close()

    def make_way_for(self, query):
        if NEEDS_NO_OTHERS.search(str(query)):
            self.end()

    def connect(self, **settings):
        """A session of the caller's own, whose statements also end the shared ones where necessary."""
        connection = psycopg.connect(**settings)
        execute = connection.execute

        def execute_alone(query, *args, **kwargs):
            self.make_way_for(query)
            return execute(query, *args, **kwargs)

        connection.execute = execute_alone
        return connection

    def session_for(self, query, **settings):
        settings |= {"autocommit": True, "prepare_threshold": 1}
        self.make_way_for(query)
        is_plain = isinstance(query, str) and PLAIN.match(query) and not CHANGES_ITS_SESSION.search(query)
        if SHARES and is_plain and not NEEDS_NO_OTHERS.search(query):
            return self._shared(settings)
        kept, key = kept_connections.get(), repr(settings)
        if kept is None:
            return psycopg.connect(**settings)
        if key in kept and not _is_usable(kept[key]):
            kept.pop(key).close()
        if key not in kept:
            kept[key] = psycopg.connect(**settings)
        return contextlib.nullcontext(kept[key])

    @contextlib.contextmanager
    def _shared(self, settings):
        key = repr(settings)
        with self._lock:
            connection, ends = self._idle.pop(key, None), self._ends
        if connection and not _is_usable(connection):
            connection.close()
        if not connection or connection.closed:
            connection = psycopg.connect(**settings)
        try:
            yield connection
        except BaseException:
            connection.close()
            raise
        with self._lock:
            is_kept = ends == self._ends and self._idle.setdefault(key, connection) is connection
        if not is_kept:
            connection.close()
