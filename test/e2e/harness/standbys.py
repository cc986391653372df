"""Streaming standbys that fall behind, and take over."""

import signal
import struct

from psycopg import pq

from . import processes
from .waiting import wait_until


def wait_streaming(primary, count=1):
    streaming = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND flush_lsn IS NOT NULL"
    wait_until(lambda: primary.value(streaming) == count)


def standby_on_slot(primary, slot, options=None):
    primary.sql("SELECT pg_create_physical_replication_slot(%s, true)", [slot])
    return primary.standby({"primary_slot_name": slot} | (options or {}))


def catch_up(primary, standby):
    position = primary.value("SELECT pg_current_wal_flush_lsn()")
    wait_until(lambda: standby.value("SELECT pg_last_wal_replay_lsn() >= %s::pg_lsn", [position]))


class Stall:
    """From now on the standby confirms nothing, although its connection stays."""

    def __init__(self, standby):
        self.standby = standby
        self.receiver = standby.value("SELECT pid FROM pg_stat_wal_receiver")
        processes.send(self.receiver, signal.SIGSTOP)

    def end(self):
        processes.send(self.receiver, signal.SIGCONT)

    def fail_over(self, primary):
        """The standby is promoted without the WAL that its socket still holds."""
        primary.crash()
        self.standby.kill9(self.receiver)
        self.standby.kill9()
        self.standby.start().promote()


class Archiver:
    """Streams as WAL-G's wal-receive does: without an application name, and with the start of its segment as all three positions."""

    def __init__(self, primary, slot=None):
        position, start = primary.sql("SELECT lsn, lsn - '0/0' - (lsn - '0/0') % (16 << 20) FROM pg_current_wal_flush_lsn() AS lsn")[0]
        if slot:
            primary.sql("SELECT pg_create_physical_replication_slot(%s)", [slot])
        self._connection = pq.PGconn.connect(f"host={primary.host} port={primary.port} user=postgres replication=true".encode())
        started = self._connection.exec_(f"START_REPLICATION {f'SLOT {slot}' if slot else ''} {position}".encode())
        assert started.status == pq.ExecStatus.COPY_BOTH, started.error_message
        self._connection.put_copy_data(struct.pack(">c4qb", b"r", *[int(start)] * 3, 0, 0))
        self._connection.flush()
        is_streaming = "SELECT state = 'streaming' AND replay_lsn IS NOT NULL FROM pg_stat_replication WHERE pid = %s"
        wait_until(lambda: primary.value(is_streaming, [self._connection.backend_pid]))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._connection.finish()
