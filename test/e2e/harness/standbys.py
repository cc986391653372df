"""Streaming standbys that fall behind, and take over."""

import signal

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
