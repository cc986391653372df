"""The person reads a problem, and runs its statements as they are printed, or takes the alternative that it offers."""

import re

from harness import wait_until

from . import person
from .model import marks_in

ON_RELAY = "Then, as an operator of the relay: "
ANOTHER_NAME = "<another name>"


def parse(problem):
    """Returns the prose and the statements."""
    if "needs a primary key first" in problem.text:
        return problem.text, []  # A later migration adds one.
    found = re.fullmatch(r"(.*?)\b[Rr]un(?: these one at a time| as an operator of the relay)?: (.*;)[^;]*", problem.text, re.DOTALL)
    if not found and (call := re.search(r"(outbox\.mirror\('.*?'\)) moves", problem.text)):
        return problem.text, [f"SELECT {call[1]};"]
    if mine := re.search(r"Your table public\.(\w+) has that name\. Rename or drop it", problem.text):
        return "", [f"ALTER TABLE {mine[1]} RENAME TO {ANOTHER_NAME};"]
    return (found[1], re.findall(r"\s*(?:Pass the result .*? on the relay\. )?(.*?;)", found[2])) if found else (problem.text, [])


def decide(story, problem):
    print(f"-- {problem}")
    table = story.model.table_named(problem.table)
    prose, statements = parse(problem)
    is_offered = "accept_differences(" in prose or re.search("partition .* (dropped|detached)", prose)
    can_accept = table and "may differ" in prose and "and was not captured" not in prose  # The call needs a capture.
    if can_accept and story.decisions.random() < (0.6 if is_offered else 0.03):
        problem.database.run(f"SELECT outbox.accept_differences('{problem.table}')")
        note_acceptance(story, table, problem)
        table.may_be_stale |= not is_offered
        return
    if table and table.is_captured:
        prepare(story, table, prose)
    if table and "columns that were added there" in prose:
        story.model.let_go(table, "own column")
    for statement in statements:
        if re.search(r"\b(delete|drop)s?\b|overwritten or deleted", prose.rpartition(". ")[2], re.IGNORECASE):
            note_loss(story, table, problem, statement)
        run(story, table, problem, statement)


def prepare(story, table, prose):
    """A copy cannot print the statements for another database, so it asks for them in words."""
    if "backfill the original" in prose.lower() or "a backfill of the original" in prose:
        story.original.run(f"CALL outbox.backfill('{table.name}')")
        if "deletes => true there" in prose:
            story.model.let_go(table, "archived")
            call = "repair_source_table('original', " if story.pair.is_source else "repair("
            story.stage.publisher.run(f"CALL outbox.{call}'public.{table.name}', deletes => true)")
        story.wait()


def run(story, table, problem, statement):
    if table and "may hold a secret" in problem.text and (listed := re.search(r"exclude => '\{(.*?)\}'", statement)):
        # The advice excludes each column that may be the renamed secret. The person knows which are harmless.
        secrets = ",".join(name for name in listed[1].split(",") if name not in table.columns)
        statement = statement.replace(listed[0], f"exclude => '{{{secrets}}}'")
    before = marks_in(story.copy.tables())
    database = story.stage.publisher if "_source_table(" in statement else problem.database
    database.run(statement.removeprefix(ON_RELAY).replace(ANOTHER_NAME, f"mine{story.decisions.randrange(10**6)}"))
    if call := re.search(re.escape(statement) + r" Pass the result to (outbox\.set_schema\(.*?\)) on the relay", problem.text):
        ((schema,),) = database.ask(statement)
        story.stage.publisher.run("SELECT " + call[1].replace(", schema,", f", $${schema}$$,"))
        wait_until(lambda: problem not in story.stage.problems())  # The source hears of it at the relay's next look.
    if not table:
        return
    if database is story.copy and "deletes => true" in statement:
        table.keeps_own_rows = False
    if "accept_differences" in statement:
        note_acceptance(story, table, problem)
    if "outbox.capture(" in statement:
        table.is_left_out = False
        if "has taken the place" in problem.text:
            story.model.publish(table, "uncaptured")  # The call names the table.
    if "has taken the name of a published column" in problem.text:
        person.capture.take(story, table)  # The model knows only one list of columns.
    if "repair_mirror" in statement and table.exists:
        labels = marks_in([row[table.label] for row in story.original.content(table.name)])
        lost = before & labels - marks_in(story.copy.tables())
        assert not lost, f"the advice has deleted rows that the original has: {sorted(lost)}"


def note_loss(story, table, problem, statement):
    """The advice has said that something will go, and its statement tells what."""
    if dropped := re.findall(r"DROP (?:COLUMN )?(\w+)", statement):
        for mark in marks_in([row.get(column) for row in story.copy.content(problem.table) for column in dropped]):
            story.model.kept.pop(mark, None)
    elif "TRUNCATE" in statement:
        story.model.let_go(table, "archived", "own row", "own column")
    elif problem.database is story.copy:
        story.model.let_go(table, "archived", "own row")
    elif table and "deletes => true" in statement:
        story.model.let_go(table, "archived")
        table.is_archive = False


def note_acceptance(story, table, problem):
    present = marks_in(story.original.content(table.name)) if table.exists else set()
    story.model.accept_former_rows(table, present)
    if problem.database is story.copy and "knows nothing" in problem.text:
        rows = [row for row in story.copy.content(problem.table) if "own" in row[table.label]]
        story.model.keep(table, "own row", marks_in(rows))
    elif problem.database is story.original and re.search("partition .* (dropped|detached)", problem.text):
        rows = [row for row in story.copy.tables().get(table.name, []) if "old" in row[table.label]]
        story.model.keep(table, "archived", marks_in(rows) - present)
        table.is_archive = True
