"""The *journal* is a table without a key. The original can never send its rows again, so the copy keeps all that it has got."""

from harness import wait_until

from .model import Table, marks_in
from .steps import step


def has_journal(model, table):
    return model.journal and not model.unfollowed


def insertion(story, reasons=()):
    journal = story.model.journal
    values = {column: f"'{story.model.mark(journal, reasons)}'" for column in [journal.label, *journal.columns]}
    return f"INSERT INTO {journal.name} ({', '.join(values)}) VALUES ({', '.join(values.values())})"


def append(story):
    """The row arrives once, unless a problem says why it may not."""
    journal, statement = story.model.journal, insertion(story)
    marks = marks_in(statement)
    story.original.run(statement)
    story.wait()

    def is_decided():
        return marks <= marks_in(story.copy.tables()) or any("journal" in f"{its.table} {its.text}" for its in story.stage.problems())

    wait_until(is_decided, 30, lambda: f"the copy lacks a row of {journal.name}{story.stage.state()}", interval=0.2)
    copies = story.copy.tables()
    labels = [row.get(journal.label) for row in copies.get(journal.name, [])]
    assert len(labels) == len(set(labels)), f"the copy has a row of {journal.name} twice: {labels}"
    story.model.keep(journal, "row without a key", marks & marks_in(copies))


def migrate(story, change):
    story.original.run(f"ALTER TABLE {story.model.journal.name} {change}")


@step(3, lambda model, table: not model.journal and not model.unfollowed)
def create_journal(story, _):
    journal = story.model.journal = Table("journal", key=None, columns={"first": "int", "second": "int"})
    story.original.run(f"CREATE TABLE journal ({journal.label} text, first int, second int); {insertion(story, ['no key'])}")
    story.original.run("SELECT outbox.capture('journal', keyless => true)")
    append(story)


@step(2, has_journal)
def add_column_to_journal(story, _):
    name = story.new_name("entry")
    story.model.journal.columns[name] = "int"
    migrate(story, f"ADD {name} int")
    append(story)


@step(4, lambda model, table: has_journal(model, table) and model.journal.columns)
def drop_column_of_journal(story, _):
    name = story.chance.choice(list(story.model.journal.columns))
    del story.model.journal.columns[name]
    migrate(story, f"DROP {name}")
    append(story)


@step(3, lambda model, table: has_journal(model, table) and model.journal.columns)
def retype_column_of_journal(story, _):
    name, kind = story.chance.choice(list(story.model.journal.columns)), story.chance.choice(["int", "bigint", "text", "jsonb"])
    migrate(story, f"ALTER {name} TYPE {kind} USING {name}::text::{kind}")
    append(story)


@step(2, has_journal)
def rename_journal(story, _):
    name = story.new_name("journal")
    migrate(story, f"RENAME TO {name}")
    story.model.journal.name = name
    append(story)
