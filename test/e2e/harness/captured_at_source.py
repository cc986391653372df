"""A captured table `t` at a source, for the same tests as one in the extension."""

import re

from .captured import Captured
from .install import install_outbox
from .source import wait_source

ON_RELAY = re.compile(r"_source_table\(|outbox\.(set_schema|reset_schema|set_topic|source_captures|dead_letters)|ALTER SERVER")


class CapturedAtSource(Captured):
    """Statements run at the source as the table's owner, except those that only a relay has."""

    def __init__(self, source, relay, relay_dbname, kafka, topic, definition, arguments=""):
        self.source, self.cluster, self.dbname, self.kafka = source, source.cluster, source.dbname, kafka
        self.warnings, self.notices = [], []
        self.session = self.relay_session = None
        self.reconnect()
        self.begin(topic, definition, arguments)
        install_outbox(relay, kafka, relay_dbname)
        source.add_to(relay, relay_dbname)
        self.use_relay(relay, relay_dbname)

    def begin(self, topic, definition, arguments=""):
        super().begin(topic, definition, arguments)
        self.run("SELECT outbox.allow_repair('t')")

    def clear(self):
        self.relay_session.execute("RESET ROLE")
        self.source.wait_empty()
        self._drop_tables()

    def _replace(self, old, new):
        if old:
            old.close()
        new.add_notice_handler(self._note)
        return new

    def reconnect(self):
        self.session = self._replace(self.session, self.source.connect("owner", autocommit=True))

    def use_relay(self, relay, dbname="postgres"):
        wait_source(relay, "state = 'running' AND code IS NULL", dbname)
        self.relay_session = self._replace(self.relay_session, relay.connect(dbname, autocommit=True))

    def __exit__(self, *_):
        self.session.close()
        self.relay_session.close()

    def execute(self, statement):
        statement = statement.replace("outbox.verify_table(", f"outbox.verify_source_table('{self.dbname}', ")
        statement = statement.replace("outbox.repair(", f"outbox.repair_source_table('{self.dbname}', ")
        return (self.relay_session if ON_RELAY.search(statement) else self.session).execute(statement)

    def cancel_repair(self):
        self.relay_session.cancel()

    def records(self):
        self.source.wait_empty()
        return self.kafka.read_all(self.topic)
