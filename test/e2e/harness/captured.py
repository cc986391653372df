"""A captured table `t` with its topic, and what it takes to tell whether the two are equal without asking outbox."""

import json
import re

from .install import install_outbox
from .load import drain


def follow_advice(read_problem, run):
    """Runs the statements that the problem ends with, until there is none."""
    for _ in range(5):
        if not (problem := read_problem()):
            return
        for statement in re.findall(r"(?<=[:;] )(?:SELECT|CALL|ALTER) [^;]+;", problem):
            run(statement)
    raise AssertionError(f"the advice does not help: {read_problem()}")


class Captured:
    def __init__(self, cluster, dbname, kafka, topic, definition, arguments=""):
        self.cluster, self.dbname, self.kafka = cluster, dbname, kafka
        install_outbox(cluster, kafka, dbname)
        self.session = cluster.connect(dbname, autocommit=True)
        self.warnings, self.notices = [], []
        self.session.add_notice_handler(self._note)
        self.begin(topic, definition, arguments)

    def begin(self, topic, definition, arguments=""):
        self.topic = topic
        self.run(definition)
        self.run(f"SELECT outbox.capture('t', '{topic}'{arguments and ', ' + arguments})")

    def clear(self):
        """Ends all mirrors and captures and drops all tables, so that begin() can be called again with a new topic."""
        self.run("RESET ROLE; DELETE FROM outbox._dead_record; SELECT outbox.unmirror(target) FROM outbox._mirror")
        self._drop_tables()

    def _drop_tables(self):
        self.run("SELECT outbox.uncapture(source) FROM outbox._captures")
        tables = self.value("""SELECT string_agg(oid::regclass::text, ', ') FROM pg_class
                               WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition""")
        self.run(f"DROP TABLE {tables}")
        self.notices.clear()

    def _note(self, notice):
        text = notice.message_primary + (f". {notice.message_hint}" if notice.message_hint else "")
        (self.warnings if notice.severity_nonlocalized == "WARNING" else self.notices).append(text)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.session.close()

    def execute(self, statement):
        return self.session.execute(statement)

    def cancel_repair(self):
        self.session.cancel()

    def run(self, statement):
        """Returns the warnings of the statement."""
        self.warnings.clear()
        self.execute(statement)
        return [*self.warnings]

    def value(self, query):
        return self.execute(query).fetchone()[0]

    @property
    def problem(self):
        return self.value("SELECT min(problem) FROM outbox.captures")

    def follow_advice(self):
        follow_advice(lambda: self.problem, self.run)

    def verify(self):
        """rows, missing, stale, extra"""
        return self.execute("SELECT rows, missing, stale, extra FROM outbox.verify_table('t')").fetchone()

    def records(self):
        drain(self.cluster, self.dbname)
        return self.kafka.read_all(self.topic)

    def equals_topic(self, columns=None, records=None):
        """For the format `row` and the key `id`. An absent field equals NULL, and fields of dropped columns do not count."""
        last = {record.key: record.value for record in (self.records() if records is None else records)}
        rows = {str(row["id"]).encode(): row for (row,) in self.session.execute("SELECT to_jsonb(t) FROM t")}
        live = {key: json.loads(value) for key, value in last.items() if value}
        return live.keys() == rows.keys() and all(live[key].get(name) == row[name] for key, row in rows.items() for name in columns or row)
