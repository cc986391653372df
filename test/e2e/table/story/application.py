"""The application's writes and migrations. There are few names, so that they come back."""

from .model import FIRST_MARK, LAST_BUSY_KEY, LASTING_KEY, Table, marks_in
from .steps import exists, is_followed, step

TYPES = ["int", "bigint", "text", "numeric(9, 0)"]


def definition(model, table):
    columns = {table.key: "int PRIMARY KEY", table.label: "text", **table.columns, **dict.fromkeys(table.secrets, "text")}
    head = f"TABLE {table.name} ({', '.join(f'{name} {kind}' for name, kind in columns.items())})"
    if table.storage == "partitioned":
        rest = f"rest{model.next_mark - FIRST_MARK}"  # An earlier table of this name may still have its partition.
        return f"CREATE {head} PARTITION BY RANGE ({table.key}); CREATE TABLE {rest} PARTITION OF {table.name} DEFAULT"
    return f"CREATE UNLOGGED {head}" if table.storage == "unlogged" else f"CREATE {head}"


def upsert(model, table, keys, word="row"):
    def value(column, is_private):
        mark = model.mark(table, table.reasons_to_withhold(column, is_private))
        if column == table.label:
            return f"'{'private' if is_private else word} {mark}'"
        return f"to_timestamp({mark})" if table.columns.get(column) == "timestamptz" else f"'{mark}'"

    columns = [table.label, *table.columns, *table.secrets, *table.allowed]
    rows = [[str(key), *(value(column, "condition" in table.limits and key % 2) for column in columns)] for key in keys]
    return (f"INSERT INTO {table.name} ({table.key}, {', '.join(columns)}) VALUES {', '.join('(' + ', '.join(row) + ')' for row in rows)} "
            f"ON CONFLICT ({table.key}) DO UPDATE SET {', '.join(f'{column} = excluded.{column}' for column in columns)}")  # fmt: skip


def write(story, table):
    if table.exists and table.key:
        deleted, *keys = story.chance.sample(range(1, LAST_BUSY_KEY + 1), 3)
        story.original.run(f"{upsert(story.model, table, keys)}; DELETE FROM {table.name} WHERE {table.key} = {deleted}")


def creation(model, table):
    table.exists, table.is_new, table.is_left_out = True, True, False
    model.let_go(table, f"ended as {table.name}")  # A table that outbox has created is reused under the same name.
    return f"{definition(model, table)}; {upsert(model, table, range(LASTING_KEY, 6))}"


def alter(story, table, change):
    story.original.run(f"ALTER TABLE {table.name} {change}")


def migration(weight, when=exists):
    return step(weight, when, is_hasty=True, is_ordinary=True)


# ---- columns


def has_free_name(model, table):
    return table.exists and len(table.columns) < 5


def free_name(story, table):
    return story.chance.choice([name for name in "abcde" if name not in table.columns])


def any_column(story, table):
    return story.chance.choice(list(table.columns))


@migration(3, has_free_name)
def add_column(story, table):
    name, kind = free_name(story, table), story.chance.choice(TYPES)
    table.columns[name] = kind
    alter(story, table, f"ADD {name} {kind}" + story.chance.choice(["", " DEFAULT '7'"]))


@migration(2, has_free_name)
def rename_column(story, table):
    old, new = any_column(story, table), free_name(story, table)
    table.columns[new] = table.columns.pop(old)
    alter(story, table, f"RENAME {old} TO {new}")


@migration(4, lambda model, table: table.exists and len(table.columns) > 1)
def drop_column(story, table):
    name = any_column(story, table)
    del table.columns[name]
    alter(story, table, f"DROP {name}")


@migration(4)
def retype_column(story, table):
    """The copy has no cast between a number and a time."""
    name, kind = any_column(story, table), story.chance.choice(TYPES + ["timestamptz"] * 2)
    number = f"extract(epoch FROM {name})::int" if table.columns[name] == "timestamptz" else name
    using = f"to_timestamp({number}::int)" if kind == "timestamptz" else f"{number}::{kind}"
    table.columns[name] = kind
    alter(story, table, f"ALTER {name} DROP DEFAULT, ALTER {name} TYPE {kind} USING {using}")


@migration(1)
def set_default(story, table):
    name = any_column(story, table)
    alter(story, table, f"ALTER {name} SET DEFAULT '{'epoch' if table.columns[name] == 'timestamptz' else 9}'")


@migration(2, lambda model, table: table.secrets and not table.is_new and table.exists)
def rename_secret(story, table):
    old, new = story.chance.choice(list(table.secrets)), story.new_name("hush")
    table.secrets[new] = table.secrets.pop(old)
    alter(story, table, f"RENAME {old} TO {new}")


# ---- keys and triggers


def can_lose_key(model, table):
    return table.exists and table.key and table.storage != "partitioned"


@migration(1, lambda model, table: table.exists and table.key)
def rename_key(story, table):
    old, table.key = table.key, story.new_name("k")
    alter(story, table, f"RENAME {old} TO {table.key}")


@migration(2, can_lose_key)
def replace_key(story, table):
    old, table.key = table.key, story.new_name("k")
    alter(story, table, f"DROP {old}, ADD {table.key} serial PRIMARY KEY")


@step(1, lambda model, table: can_lose_key(model, table) and is_followed(model, table))
def drop_key(story, table):
    alter(story, table, f"DROP {table.key}")
    table.key = None


@step(20, lambda model, table: table.exists and not table.key, undoes=True)
def add_key(story, table):
    table.key = story.new_name("k")
    alter(story, table, f"ADD {table.key} serial PRIMARY KEY")


@migration(2)
def write_without_triggers(story, table):
    alter(story, table, "DISABLE TRIGGER USER")
    write(story, table)
    alter(story, table, "ENABLE TRIGGER USER")


# ---- tables


def can_add_table(model, table):
    return len(model.tables) < 4 and not model.unfollowed


def next_letter(model):
    return "tuvw"[len(model.tables)]


def new_table(story, name=None):
    table = Table(next_letter(story.model), story.chance.choice(["plain"] * 4 + ["partitioned"] * 4 + ["unlogged"]))
    story.model.tables.append(table)
    story.model.name(table, name or table.name)
    return table


@migration(1, can_add_table)
def create_table(story, _):
    story.original.run(creation(story.model, new_table(story)))


@step(2, can_add_table)
def create_table_with_row_security(story, _):
    table = new_table(story)
    story.model.limit(table, "row security")
    story.original.run(f"{creation(story.model, table)}; ALTER TABLE {table.name} ENABLE ROW LEVEL SECURITY")


def next_name(table):
    return table.name.removesuffix("_new") if table.name.endswith("_new") else f"{table.name}_new"


def rename(story, table, name):
    if table.is_left_out:  # The copy will first hear of it under this name, and reuse an earlier table of that name.
        story.model.let_go(table, f"ended as {name}")
    alter(story, table, f"RENAME TO {name}")
    story.model.name(table, name)


@migration(4, lambda model, table: table.exists and not table.is_new)
def rename_table(story, table):
    is_free = story.model.names.get(next_name(table), table) is table
    rename(story, table, next_name(table) if is_free else story.new_name(table.letter))


def can_drop(model, table):
    """Nobody has withheld the rows of a later table, so the model would not know what to expect of them."""
    return is_followed(model, table) and not table.limits


def removal(story, table):
    story.model.let_go(table, "own column")
    table.allowed, table.keeps_own_rows = [], False
    if table.key.startswith("token"):  # What was allowed for this table need not be for the next.
        table.key = "id"
    table.exists = False  # The answer for dropped partitions belongs to the topic, and stays.
    return f"DROP TABLE {table.name}"


@migration(2, can_drop)
def drop_table(story, table):
    story.original.run(removal(story, table))


@step(12, lambda model, table: not table.exists and not model.unfollowed, is_hasty=True, is_ordinary=True, undoes=True)
def create_table_again(story, table):
    story.original.run(creation(story.model, table))


@migration(1, can_drop)
def replace_table(story, table):
    table.key, table.columns = "id", {"a": "int"}
    story.original.run(f"{removal(story, table)}; {creation(story.model, table)}")


def can_clone(model, table):
    """outbox recognizes a clone by what a call has said about columns, rows or the table."""
    reasons = table.limits | set(table.secrets.values())
    is_recognized = reasons <= {"secret", "excluded", "list of columns", "condition"}
    return table.exists and reasons and is_recognized and not table.is_left_out and not model.unfollowed


@step(3, can_clone)
def clone_table(story, table):
    name = story.new_name("clone")
    story.original.run(f"CREATE TABLE {name} (LIKE {table.name} INCLUDING INDEXES); INSERT INTO {name} TABLE {table.name}")


@migration(4)
def migrate_nothing(story, table):
    """Deploys repeat such statements each time."""
    name, column = table.name, story.chance.choice([*table.columns, *table.secrets, *table.allowed])
    statements = [
        f"CREATE TABLE IF NOT EXISTS {name} ({table.key or 'id'} int PRIMARY KEY, {column} text)",
        f"CREATE TABLE IF NOT EXISTS {name} AS SELECT 1 AS id",
        f"ALTER TABLE {name} ADD IF NOT EXISTS {column} text DEFAULT '8'",
        f"ALTER TABLE {name} DROP IF EXISTS missing",
        f"ALTER TABLE IF EXISTS missing RENAME TO {name}",
        "DROP TABLE IF EXISTS missing",
        "CREATE EXTENSION IF NOT EXISTS plpgsql",
    ]
    for statement in story.chance.sample(statements, 4):
        story.original.run(statement)


# ---- partitions


@step(2, lambda model, table: table.is_equal and table.storage == "plain" and not table.was_limited)
def make_partition_of_new_table(story, table):
    whole = f"{table.letter}_whole"
    story.original.run(f"CREATE TABLE {whole} (LIKE {table.name} INCLUDING INDEXES) PARTITION BY RANGE ({table.key})")
    story.wait()
    if story.pair.is_source:  # The manual asks for this step there.
        story.original.run(f"SELECT outbox.uncapture('{table.name}')")
    story.original.run(f"ALTER TABLE {whole} ATTACH PARTITION {table.name} DEFAULT")
    story.model.names[table.name] = None
    story.model.name(table, whole)
    table.storage, table.keeps_own_rows = "partitioned", False


@step(10, lambda model, table: table.is_equal and table.storage == "partitioned")
def drop_old_partition(story, table):
    """The person accepts that at once, or gets a problem, or has answered for an earlier partition."""
    name, key = story.new_name("part"), story.new_key()
    story.original.run(f"CREATE TABLE {name} PARTITION OF {table.name} FOR VALUES FROM ({key}) TO ({key + 1})")
    story.original.run(upsert(story.model, table, [key], "old"))
    story.wait()
    marks = marks_in(story.original.content(name)) - story.model.withheld_from_copy()
    accepts = story.chance.random() < 0.6
    story.original.run(f"DROP TABLE {name}" + (f"; SELECT outbox.accept_differences('{table.name}')" if accepts else ""))
    table.is_archive |= accepts
    if table.is_archive:
        story.model.keep(table, "archived", marks)


@step(1, lambda model, table: table.exists and table.storage == "partitioned")
def truncate_or_rewrite_partition(story, table):
    ((name,),) = story.original.rows(f"SELECT inhrelid::regclass::text FROM pg_inherits WHERE inhparent = '{table.name}'::regclass")
    story.original.run(f"{story.chance.choice(['TRUNCATE', 'VACUUM FULL'])} {name}")
    story.model.let_go(table, "own column")
