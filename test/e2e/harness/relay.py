"""A relay on a server of its own, as an operator meets it."""

from . import processes
from .install import install_outbox
from .waiting import wait_until

# A relay that is killed keeps the next one waiting for this long, and two seconds more.
SHORT_LEASE = {"outbox.source_timeout": "2s"}


def wrong_address():
    """A value of bootstrap.servers at which nobody listens."""
    return f"127.0.0.1:{processes.free_port()}"


def confirm_withdrawal(relay, topic, key=None):
    """Repeats a withdrawal that has taken all, until the relay knows that. It suspects a rest while it reads its first window."""

    def is_confirmed():
        assert relay.value("SELECT outbox.withdraw_all(%s, 'again', key => %s)", [topic, key]) == 0
        return relay.value("SELECT NOT EXISTS (TABLE outbox._partial_withdrawal)")

    wait_until(is_confirmed)


class Relay:
    def __init__(self, cluster, kafka, options=None):
        self.cluster = cluster
        install_outbox(cluster, kafka, options=options)
        self.sql, self.value = cluster.sql, cluster.value

    def add(self, source, keeps_rules=False, rules="", conninfo=None, may_read=()):
        """As a start-up file would: the source, its topics, the `rules`, and the choice where to keep them, in one transaction."""
        with self.cluster.connect() as session:
            session.execute("SELECT outbox.add_source(%s, %s)", [source.dbname, conninfo or source.conninfo])
            if may_read:
                session.execute("SELECT outbox.allow_reading(%s, %s)", [source.dbname, list(may_read)])
            if rules:
                session.execute(rules)
            if keeps_rules:
                session.execute("SELECT outbox.keep_rules_in(%s)", [source.dbname])
        return self

    def call(self, call, *params):
        """Calls a function of outbox. Returns its result, and keeps its warnings in `warnings`."""
        self.warnings = []
        with self.cluster.connect(autocommit=True) as session:
            session.add_notice_handler(lambda said: said.severity_nonlocalized == "WARNING" and self.warnings.append(said.message_primary))
            return session.execute(f"SELECT outbox.{call}", params or None).fetchone()[0]

    def wait(self, query, params=None):
        wait_until(lambda: self.value(query, params), 30, lambda: f"{query}: {self.sql('TABLE outbox.sources')}")
        return self

    def wait_source(self, condition, source=None):
        """Until the condition holds for the row of that source in outbox.sources, or for all."""
        of_source = f"WHERE name = '{source.dbname}'" if source else ""
        return self.wait(f"SELECT every(({condition}) IS TRUE) FROM outbox.sources {of_source}")

    def wait_beyond_patience(self, condition):
        """Until the condition has held for longer than a relay with SHORT_LEASE would take to get the source."""
        return self.wait_source(f"({condition}) AND since < clock_timestamp() - interval '13 s'")

    def times_fetching(self):
        """How often it has begun to fetch."""
        return sum(line.endswith('"') and "outbox fetches from source" in line for line in self.cluster.log.splitlines())

    def wait_saved(self):
        return self.wait("SELECT bool_and(rules_saved) FROM outbox.sources")

    def wait_parked(self, count):
        return self.wait("SELECT count(*) = %s FROM outbox.parked_messages", [count])

    def alert(self, code):
        """The text of this alert, once it has been told."""
        told = "SELECT max(text) FROM outbox.alerts WHERE code = %s AND told_at IS NOT NULL AND ended_at IS NULL"
        return self.wait(told, [code]).value(told, [code])

    def wait_no_alert(self, code):
        return self.wait("SELECT count(*) = 0 FROM outbox.alerts WHERE code = %s AND ended_at IS NULL", [code])

    def throw_away(self):
        """It says no goodbye, and its disk is gone."""
        self.cluster.crash()
        self.cluster.close()
