"""A source is dumped, and restored into a fresh cluster. There its tables have other OIDs, or by chance the same."""

from harness import wait_until
from harness.source import wait_source

from .application import can_drop, removal, upsert
from .model import LASTING_KEY, marks_in
from .steps import step


def can_restore(model, table):
    return model.is_source and not model.unfollowed


def dump(story, *options):
    story.wait()
    print(f"\\! pg_dump {' '.join(options)} original")
    return story.original.side.cluster.dump(*options, dbname="original")


def write_what_will_be_lost(story):
    """Returns the tables that have got a newer row than the dump has."""
    tables = [table for table in story.model.tables if table.exists and table.is_equal and story.chance.random() < 0.7]
    written = {table: upsert(story.model, table, [LASTING_KEY]) for table in tables}
    for statement in written.values():
        story.original.run(statement)
    story.wait()
    for table, statement in written.items():
        story.model.keep(table, "lost in a restore", marks_in(statement) & marks_in(story.copy.tables()))
    return tables


def restore(story, script):
    """Kafka and the copy keep the newer rows until the person has read the problem."""
    story.model.was_restored = True
    stage, behind = story.stage, write_what_will_be_lost(story)
    story.original.disconnect()
    story.original.side.cluster.stop()
    cluster = stage.make_fresh_cluster()
    print("\\! initdb; psql -1 -f dump.sql original\nSELECT outbox.adopt();\n/* relay */ SELECT outbox.add_source('original', …);")
    cluster.restore(f"BEGIN;\n{script}\nCOMMIT;", "original")
    cluster.sql("SELECT outbox.adopt()", dbname="original")
    story.original.side.move_to(cluster)
    wait_source(story.pair.cluster, "state = 'running'", "relay")

    def has_noticed():
        story.check_marks()
        return {story.model.table_named(its.table) for its in stage.problems() if its.database is story.original} >= set(behind)

    wait_until(has_noticed, 60, lambda: f"a table that has lost a row has no problem{stage.state()}", interval=0.5)
    story.rest()
    for table in behind:
        story.model.let_go(table, "lost in a restore")


@step(3, can_restore)
def restore_source(story, _):
    restore(story, dump(story))


@step(2, can_restore)
def restore_source_from_two_files(story, _):
    """As Supabase documents it. The triggers are there before the rows."""
    restore(story, f"{dump(story, '--schema-only')}\nSET session_replication_role = replica;\n{dump(story, '--data-only')}")


@step(2, lambda model, table: can_restore(model, table) and can_drop(model, table) and table.storage != "partitioned")
def restore_source_without_table(story, table):
    script = dump(story, f"--exclude-table={table.name}")
    removal(story, table)
    restore(story, script)
