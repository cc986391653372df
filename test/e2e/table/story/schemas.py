"""Schemas are renamed. A followed one must get its name back, so a second one, the *annex*, is captured without `follow`."""

import dataclasses

from .application import write
from .model import Table
from .steps import step

# Each of them withholds the table `hidden`.
LISTS = ["include => '{shown}'", "include => '{sh*}'", "exclude => '{hidden}'", "exclude_future => '{hid*}'"]


@dataclasses.dataclass
class Annex:
    name: str
    is_renamed: bool = False  # since the last call of capture_schema


@step(2, lambda model, table: table.exists and not model.unfollowed)
def rename_followed_schema_and_back(story, table):
    database = story.chance.choice([story.original, story.copy])
    database.run("ALTER SCHEMA public RENAME TO moved", "postgres")
    story.original.run("SET search_path = public, moved")
    write(story, table)
    story.original.run("RESET search_path")
    if story.chance.random() < 0.7:
        story.stage.wait_seen(database, "the schema was dropped or renamed")
    database.run("ALTER SCHEMA moved RENAME TO public", "postgres")


def capture_annex(story, arguments=""):
    annex, model = story.model.annex, story.model
    story.original.run(f"SELECT outbox.capture_schema('{annex.name}', topic_prefix => '{story.pair.prefix}'{arguments})")
    if model.is_source:  # for the advice after a restore
        story.original.run(f"SELECT outbox.allow_repair('{annex.name}.shown')")
    annex.is_renamed = False
    write_in_annex(story)


def write_in_annex(story):
    annex, model, key = story.model.annex, story.model, story.new_key()
    shown, hidden = model.mark(Table(f"{annex.name}.shown")), model.mark(Table(f"{annex.name}.hidden"), ["list of the schema"])
    story.original.run(f"INSERT INTO {annex.name}.shown VALUES ({key}, {shown}); INSERT INTO {annex.name}.hidden VALUES ({key}, {hidden})")
    model.owed.add(shown)


@step(3, lambda model, table: not model.annex)
def create_annex(story, _):
    name = story.new_name("annex")
    story.model.annex = Annex(name)
    story.original.run(f"CREATE SCHEMA {name} AUTHORIZATION {story.original.user}; GRANT USAGE ON SCHEMA {name} TO PUBLIC", "postgres")
    story.original.run("; ".join(f"CREATE TABLE {name}.{table} (id int PRIMARY KEY, {table}_note text)" for table in ("shown", "hidden")))
    capture_annex(story, f", {story.chance.choice(LISTS)}")


@step(8, lambda model, table: model.annex and not model.annex.is_renamed)
def rename_annex(story, _):
    annex, name = story.model.annex, story.new_name("annex")
    story.original.run(f"ALTER SCHEMA {annex.name} RENAME TO {name}", "postgres")
    annex.name, annex.is_renamed = name, True
    write_in_annex(story)


@step(8, lambda model, table: model.annex and model.annex.is_renamed, undoes=True)
def capture_annex_again(story, _):
    """A call without a list keeps the earlier one."""
    capture_annex(story)
