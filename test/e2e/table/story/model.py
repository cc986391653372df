"""What a story expects. The model knows only the steps that were taken, and asks outbox nothing.

Each value that a story writes is a *mark*: a number that is written only once, and can be found in any record or table.
"""

import dataclasses
import re

FIRST_MARK = 731_000_000
# The application never deletes this row, so the person can attach values to it.
LASTING_KEY = 0
# Its other writes have keys up to this one. Archived rows and the person's own have higher keys, which never come back.
LAST_BUSY_KEY = 12


def marks_in(anything):
    return {int(mark) for mark in re.findall(r"(?<!\d)73100\d{4}", str(anything))}


@dataclasses.dataclass(eq=False)
class Table:
    """The names that a table gets, on either side, begin with its letter, unless it takes one that another table has had."""

    name: str
    storage: str = "plain"  # or partitioned, or unlogged
    key: str | None = "id"
    columns: dict = dataclasses.field(default_factory=lambda: {"a": "int"})  # those that migrations play with, and their types
    secrets: dict = dataclasses.field(default_factory=dict)  # further columns, each with the reason for which it is withheld
    allowed: list = dataclasses.field(default_factory=list)  # former secrets that a call has named
    # Why values are withheld: uncaptured, row security, excluded, list of columns, condition, or excluded in copy.
    limits: set = dataclasses.field(default_factory=set)
    exists: bool = True
    is_new: bool = True  # The follower may not have seen it yet.
    was_limited: bool = False  # outbox may suspect a secret in a later table of this name.
    is_left_out: bool = False  # It has done so.
    is_mirrored: bool = True
    is_in_copy: bool = False  # At the last rest the copy had a table for it.
    is_equal: bool = False  # At the last rest its copy was equal, and it had no problem.
    is_archive: bool = False  # The person has answered that the rows of dropped partitions stay.
    keeps_own_rows: bool = False  # The person has answered in the copy that rows which the original lacks stay.
    may_be_stale: bool = False  # The person has accepted missing or stale rows.
    accepted: set = dataclasses.field(default_factory=set)  # the marks of rows that the copy may have beyond the original's

    def __post_init__(self):
        self.letter = self.name[0]

    @property
    def label(self):
        """No migration touches this column, so its mark identifies a version of a row."""
        return f"label_{self.letter}"

    @property
    def is_captured(self):
        return self.exists and not self.is_left_out and not self.limits & {"uncaptured", "row security", "excluded"}

    @property
    def is_copied(self):
        return self.is_captured and self.is_mirrored and "excluded in copy" not in self.limits

    @property
    def published_columns(self):
        return [self.key, self.label, *([] if "list of columns" in self.limits else [*self.columns, *self.allowed])]

    def reasons_to_withhold(self, column, is_private):
        reasons = set(self.limits)
        if not is_private:
            reasons.discard("condition")
        if column == self.label:
            reasons.discard("list of columns")
        if column in self.secrets:
            reasons.add(self.secrets[column])
        return reasons


class Model:
    def __init__(self):
        self.tables = []
        self.names = {}  # each name that the original has used: the table that had it last, or None if it never becomes free
        self.own_names = set()  # those that the person has given to tables of the copy's own
        self.annex = self.journal = None  # see schemas.py and keyless.py
        self.is_source = False
        self.was_restored = False
        self.unfollowed = set()  # the sides that have passed follow => false
        self.large = set()  # the sides on which all tables count as large
        self.exclude_future = []
        self.may_need_decision = False  # Something has happened that the manual leaves to a person.
        self.next_mark = FIRST_MARK
        self.withheld = {}  # mark: its table, and the reasons that are left
        self.kept = {}  # mark: its table, and how it was kept: archived, own row, own column, renamed table, and so on
        self.owed = set()  # the marks outside the followed schema that must reach Kafka

    def table_named(self, name):
        return self.names.get(name) or next((table for table in self.tables if name and table.letter == name[0]), None)

    def name(self, table, name):
        table.name, self.names[name] = name, table

    def former_names(self, table):
        return [name for name, holder in self.names.items() if holder is table and name != table.name]

    def mark(self, table, reasons=()):
        self.next_mark += 1
        self.withheld[self.next_mark] = (table, set(reasons))
        return self.next_mark

    def limit(self, table, reason):
        table.limits.add(reason)
        table.was_limited = True

    def publish(self, table, *reasons):
        """A call has named what was withheld for these reasons."""
        table.limits -= set(reasons)
        for its_table, its_reasons in self.withheld.values():
            if its_table is table:
                its_reasons -= set(reasons)

    def withheld_from_kafka(self):
        return {mark for mark, (_, reasons) in self.withheld.items() if reasons - {"excluded in copy"}}

    def withheld_from_copy(self):
        return {mark for mark, (_, reasons) in self.withheld.items() if reasons}

    def keep(self, table, how, marks):
        self.kept |= dict.fromkeys(marks, (table, how))
        table.accepted |= marks

    def let_go(self, table, *hows):
        if table and "own row" in hows:
            table.keeps_own_rows = False
        self.kept = {mark: (its, how) for mark, (its, how) in self.kept.items() if its is not table or how not in hows}

    def accept_former_rows(self, table, present_marks):
        """Rows that the original has lost until now may stay in the copy. Those that it deletes later may not."""
        table.accepted |= set(range(FIRST_MARK, self.next_mark + 1)) - present_marks
