"""A service whose records do not come from Kafka. It is for the calls of programs, where a test needs commits or several sessions."""

import pytest
from harness.inbox import Service

# As in outbox.add_record_for_tests(), but for all records in one call, as a batch stores them.
STORE = """
SELECT outbox._store_in_inbox('s', array_agg(-1), array_agg(nextval('outbox._inbox_id')),
                              array_agg(convert_to(nullif(left(word, 1), '-'), 'UTF8')), array_agg(convert_to(word, 'UTF8')),
                              array_agg(jsonb_build_object('id', word)), array_agg(clock_timestamp()), NULL, NULL, NULL)
FROM string_to_table(%s, ' ') AS word
"""

bare_on_both_kinds = pytest.mark.parametrize("bare_service", ["extension", "source"], indirect=True)


class BareService(Service):
    """Its role and its topic have the name of its database."""

    def __init__(self, cluster, dbname, is_at_source=False):
        self.cluster, self.is_at_source = cluster, is_at_source
        self.dbname = self.role = self.topic = dbname
        self._create_role()

    def allow_data_loss(self):
        if self.is_at_source:
            self.as_dba("SELECT outbox.allow_data_loss(true)")
        else:
            super().allow_data_loss()

    def send(self, words):
        self.as_dba(STORE, [words])
        self.as_dba("INSERT INTO outbox._unconsumed VALUES ('s', %s)", [-len(words.split())])
