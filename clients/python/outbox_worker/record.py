"""A record, and the query that receives it."""

import json
from datetime import datetime, timedelta, timezone
from typing import Any, NamedTuple
from uuid import UUID

import psycopg
from psycopg.rows import dict_row
from psycopg.types.json import set_json_loads

# The isolation level is set for this one call, since behind PgBouncer a session's setting would reach other clients.
# The timestamp comes as a number, because psycopg cannot read it in every DateStyle.
RECEIVE = """SET transaction_isolation = 'read committed';
SELECT lease, record_id, subscription, topic, partition, "offset", key, payload, key_bytes, payload_bytes, headers,
       extract(epoch FROM timestamp AT TIME ZONE 'UTC') AS timestamp, message_id, attempt
FROM outbox.receive(%s, %s, %s)"""
EPOCH = datetime.fromtimestamp(0, timezone.utc)


class DoNotRetry(Exception):
    """A handler raises this to make its record a dead record at once."""


class Record(NamedTuple):
    """The columns of outbox.receive(). `key` and `payload` are None if they are missing or are not text."""

    lease: str
    record_id: UUID
    subscription: str
    topic: str
    partition: int
    offset: int
    key: str | Any  # With Any instead of None, a handler that knows its topic needs no check.
    payload: str | Any
    key_bytes: bytes | Any
    payload_bytes: bytes | Any
    headers: dict[str, Any]
    timestamp: datetime | None
    message_id: str | Any
    attempt: int


def name_of(record: Record) -> str:
    """For the log. It has neither the key nor the payload, which may be personal data."""
    return f"record {record.record_id} of {record.subscription} ({record.topic}, partition {record.partition}, offset {record.offset})"


def receive(db: psycopg.Connection[Any], consumer: str, most: int, wait: str) -> list[Record]:
    cursor = psycopg.ClientCursor(db, row_factory=dict_row)
    set_json_loads(json.loads, cursor)  # A connection of Django, as drain() may get, would return the headers as text.
    cursor.execute(RECEIVE, [consumer, most, wait]).nextset()
    return [Record(**row)._replace(timestamp=_time_of(row["timestamp"])) for row in cursor.fetchall()]


def _time_of(seconds: Any) -> datetime | None:
    try:
        return None if seconds is None else EPOCH + timedelta(microseconds=int(seconds * 1_000_000))
    except OverflowError:  # Python has no year after 9999, which a producer that writes microseconds gives.
        return None
