"""The options of a record's format, for tests that must hold with each of them."""

import dataclasses
import json
import time

import pytest

DAY_MS = 86_400_000


@dataclasses.dataclass(frozen=True)
class Format:
    rule: str = ""  # arguments of outbox.set_record_format()
    partition: int | None = None
    age_ms: int | None = None

    def set(self, cluster, dbname="postgres"):
        """For all topics of the database."""
        if self.rule:
            cluster.sql(f"SELECT outbox.set_record_format('*', {self.rule})", dbname=dbname)

    @property
    def headers(self):
        """What each message has, as JSON."""
        given = {"outbox-partition": self.partition, "outbox-timestamp": self.age_ms and int(time.time() * 1000) - self.age_ms}
        return json.dumps({name: value for name, value in given.items() if value is not None})


ALL_AT_ONCE = Format("""'fnv1a_random', 'ce_id', headers => '{"__TypeId__": "order"}'""", age_ms=DAY_MS)
_FORMATS = {
    "default": Format(),
    "all": ALL_AT_ONCE,
    "consistent_and_ahead": Format("'consistent_random'", age_ms=-600_000),
    "partition": Format(partition=1),
}


def formats(*in_ci):
    """Parameters for a test. CI has those that are named. `all` has the options at once, and the last two have what it cannot have."""
    return [pytest.param(one, id=name, marks=() if name in in_ci else pytest.mark.release) for name, one in _FORMATS.items()]
