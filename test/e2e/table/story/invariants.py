"""What must hold after every step. That no statement fails needs no function, since its error ends the story."""

import re

from .model import marks_in

PROMISE = "The schema is followed, so outbox"  # will see to it, or compares the table, or captures it


def check_withheld(model, stage):
    published = stage.marks_in_kafka() & model.withheld_from_kafka()
    assert not published, f"withheld values are in Kafka: {_explained(published, model.withheld)}"
    copied = marks_in(stage.copy.tables()) & model.withheld_from_copy()
    assert not copied, f"withheld values are in the copy: {_explained(copied, model.withheld)}"


def check_kept(model, stage):
    lost = model.kept.keys() - marks_in(stage.copy.tables())
    assert not lost, f"kept values are gone: {_explained(lost, model.kept)}"


def _explained(marks, origins):
    return [(mark, origins[mark][0].name, origins[mark][1]) for mark in sorted(marks)[:5]]


def fault_at_rest(model, stage, problems):
    """A problem excuses only its own table. A promise may wait for a problem of that table which needs the person."""
    if problems and not model.may_need_decision:
        return f"ordinary migrations have left a problem: {problems}"
    troubled = {model.table_named(problem.table) for problem in problems if PROMISE not in problem.text}
    for problem in problems:
        if PROMISE in problem.text and model.table_named(problem.table) not in troubled and not model.unfollowed:
            return f"a promise has not come true: {problem}"
    if missing := model.owed - stage.marks_read:
        return f"published values are not in Kafka: {_explained(missing, model.withheld)}"
    return difference_of_tables(model, stage, stage.copy.tables(), troubled)


def difference_of_tables(model, stage, copies, troubled):
    for table in model.tables:
        table.is_in_copy = bool(name_in_copy(table, copies))
        table.is_equal = table.is_copied and not (table in troubled or table.may_be_stale or model.unfollowed)
        if table.is_equal and (found := difference(table, stage.original.content(table.name), copies)):
            return f"{table.name} has no problem, but the copy {found}"
    return None


def name_in_copy(table, copies):
    """A mirror goes on when the person renames its table."""
    return next((name for name in (table.name, f"{table.letter}_local") if name in copies), None)


def difference(table, originals, copies):
    def published(rows):
        return [{column: row.get(column, "no such column") for column in table.published_columns} for row in rows]

    name = name_in_copy(table, copies)
    if not name:
        return "lacks the table"
    wanted = published(row for row in originals if "condition" not in table.limits or "private" not in row[table.label])
    present = published(copies[name])
    if missing := [row for row in wanted if row not in present]:
        return f"lacks {missing[:3]}, and has {[row for row in present if row not in wanted][:3]}"
    if extra := [row for row in present if row not in wanted and not marks_in(row[table.label]) & table.accepted]:
        return f"has rows too many: {extra[:3]}"
    if former := {column for row in copies[name] for column in row if re.fullmatch(r"[a-e]", column)} - set(table.columns):
        return f"still has the columns {former}"
    return None
