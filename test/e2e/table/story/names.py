"""A name passes from one table to another. The copy may reuse a table only under the same name, and only if outbox has created it."""

from . import application, person
from .application import can_add_table, can_drop, creation, new_table, next_letter, next_name, removal, rename
from .model import LASTING_KEY, marks_in
from .steps import step


def keep_ended_table(story, table):
    """The caller has waited, so the copy has all that it will get."""
    story.model.keep(table, f"ended as {table.name}", marks_in(story.copy.tables().get(table.name)))


def can_return_to_name(model, table):
    return model.former_names(table) and not model.unfollowed and not person.copy_excludes(model)


@step(15, lambda model, table: can_return_to_name(model, table) and can_drop(model, table))
def drop_renamed_table(story, table):
    story.original.run(removal(story, table))


@step(40, lambda model, table: can_return_to_name(model, table) and not table.exists)
def create_table_under_former_name(story, table):
    """It has no secrets, since nobody has withheld them under this name."""
    story.wait()
    keep_ended_table(story, table)
    table.secrets = {}
    story.model.name(table, story.chance.choice(story.model.former_names(table)))
    story.original.run(creation(story.model, table))


# ---- the name of another table


def can_give_name(model, table):
    """Once something was withheld, outbox is free to leave the newcomer out, and a list may apply to the name."""
    return can_add_table(model, table) and can_drop(model, table) and table.is_equal and not any(its.was_limited for its in model.tables)


def free_name(story, table, drops):
    """What takes the name comes in the same deploy, or in the next."""
    if drops:
        keep_ended_table(story, table)
        story.original.run(removal(story, table))
        story.model.name(table, story.new_name(table.letter))
    else:
        rename(story, table, story.new_name(table.letter))
    if story.chance.random() < 0.5:
        story.wait()


@step(5, can_give_name)
def give_name_to_new_table(story, table):
    name = table.name
    free_name(story, table, drops=False)
    story.original.run(creation(story.model, new_table(story, name)))


@step(5, can_give_name)
def give_name_to_renamed_table(story, table):
    name, taker = table.name, new_table(story)
    story.original.run(creation(story.model, taker))
    story.wait()
    free_name(story, table, drops=story.chance.random() < 0.5)
    rename(story, taker, name)


# ---- tables of the copy's own


def is_unused(model, name):
    return name not in model.names and name not in model.own_names


def create_own_table(story, table, name, label):
    """It has the keys and columns that the original's table will have, so a mirror could fill it."""
    rows = [f"({key}, 'mine {story.model.mark(table)}', {story.model.mark(table)})" for key in (LASTING_KEY, 1, story.new_key())]
    story.copy.run(f"CREATE TABLE {name} (id int PRIMARY KEY, {label} text, a int); INSERT INTO {name} VALUES {', '.join(rows)}")
    story.model.keep(table, "own table", marks_in(rows))
    story.model.own_names.add(name)


@step(3, lambda model, table: can_add_table(model, table) and is_unused(model, next_letter(model)))
def create_own_table_before_original(story, table):
    letter = next_letter(story.model)
    create_own_table(story, table, letter, f"label_{letter}")


@step(1, lambda model, table: table.is_equal and is_unused(model, next_name(table)))
def create_own_table_before_rename(story, table):
    create_own_table(story, table, next_name(table), table.label)


@step(25, lambda model, table: model.own_names - model.names.keys() and not model.unfollowed)
def repeat_mirror_schema(story, _):
    """A deploy does that each time. It hands over no table that the original has yet to create."""
    person.mirror_schema(story, f"follow => true, topic_prefix => '{story.pair.prefix}'")


@step(8, lambda model, table: can_add_table(model, table) and next_letter(model) in model.own_names, undoes=True)
def create_table_with_name_of_own_table(story, table):
    application.create_table.take(story, table)
