"""A followed schema at a source, for the same tests as one in the extension."""

import re

import pytest

from .followed import Followed, Side
from .source import TableSource, wait_source

ON_RELAY = re.compile(
    r"_source_table\(|current_setting|outbox\.(alerts|subscriptions|workers|replay|pause|resume|drain|set_alert|set_topic)\b"
)


def also_at_a_source():
    return pytest.mark.parametrize("make_followed", ["extension", pytest.param("source", marks=pytest.mark.release)], indirect=True)


class SourceSide(Side):
    """Statements run at the source as `app`, who owns the tables but not the script. Those that only a relay has run there."""

    VIEWS_OF_PROBLEMS = ("captures", "followed_schemas")

    def __init__(self, source, relay):
        super().__init__(source.cluster, source.dbname)
        self.source, self.relay = source, relay

    def run(self, statements):
        statements = statements.replace("outbox.repair(", f"outbox.repair_source_table('{self.dbname}', ")
        statements = statements.rpartition("as an operator of the relay: ")[2]
        if "outbox.drain" in statements:
            self.source.wait_backlog("waiting = 0")
        if "_source_table" in statements:
            wait_source(self.relay.cluster, "state = 'running'", self.relay.dbname)
        if ON_RELAY.search(statements):
            self.relay.run(statements)
            return
        with self.source.connect(autocommit=True) as session:
            session.execute(statements)

    def connect(self, **options):
        return self.source.connect(**options)

    def rows(self, query):
        if ON_RELAY.search(query):
            return self.relay.rows(query)
        return self.source.sql(query, user="owner" if "outbox._" in query else "app")

    def value(self, query):
        return self.rows(query)[0][0]

    def alerts(self):
        """Those about this source, without its name, so that they read as the extension's."""
        named = f"{self.dbname}: ", f'at source "{self.dbname}": '
        own = [alert for alert in super().alerts() if named[1] in alert[2] or not alert[2].startswith("at source")]
        return [(code, subject.removeprefix(named[0]), text.removeprefix(named[1])) for code, subject, text in own]

    def withheld(self, words=""):
        return self.value(f"SELECT count(*) FROM outbox._outgoing JOIN outbox._withheld_topic USING (topic) WHERE reason ~ '{words}'")

    def move_to(self, cluster):
        self.cluster = self.source.cluster = cluster
        self.source.add_to(self.relay.cluster, self.relay.dbname)

    def state(self):
        return super().state() | {view: self.relay.rows(f"TABLE outbox.{view}") for view in ("sources", "_followed_source")}


class FollowedAtSource(Followed):
    """The originals are in the cluster `of_sources`. Their relay is a database beside the copy."""

    is_source = True

    def __init__(self, of_sources, *arguments, script=None, **options):
        self.of_sources, self.script, self.relay = of_sources, script, None
        super().__init__(*arguments, **options)

    def make_original(self, name, statements):
        self.relay = self.relay or self.database("relay", "")
        source = TableSource(self.of_sources, name, script=self.script)
        source.sql("GRANT CREATE ON SCHEMA public TO PUBLIC", user="postgres")
        side = SourceSide(source, self.relay)
        side.run(statements)
        source.add_to(self.cluster, "relay")
        return side
