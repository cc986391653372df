"""A wildcard withholds a column, and then a call publishes it. It must stay published through all later steps."""

from .application import alter, can_add_table, creation, new_table
from .person import array, exclude_future
from .steps import is_followed, step


def takes_wildcard(model):
    """A wildcard changes each capture, and capture_schema refuses that while one has lost its key."""
    return not model.unfollowed and all(table.key for table in model.tables if table.exists)


def exclude_token(story):
    """Returns a name that the wildcard matches. The person's next list lacks the entry, which could be read as a new order."""
    story.solve_problems()  # A large table gets its new key only from the person.
    name = story.new_name("token") + "x"
    exclude_future(story, f"*.{name}*")
    story.model.exclude_future.pop()
    return name


def tokens_of(table):
    return [name for name, reason in table.secrets.items() if reason == "token"]


def has_no_limits(table):
    return not (table.limits or table.allowed or tokens_of(table))


@step(3, lambda model, table: takes_wildcard(model) and is_followed(model, table) and has_no_limits(table))
def exclude_column_by_wildcard(story, table):
    name = exclude_token(story)
    table.secrets[name], table.was_limited = "token", True
    alter(story, table, f"ADD {name} text")


@step(15, lambda model, table: is_followed(model, table) and not table.limits and tokens_of(table))
def allow_column(story, table):
    """The manual says to pass the empty list, and in the same transaction the columns that are to stay out."""
    tokens = tokens_of(table)
    excluded = f"SELECT outbox._excluded_columns(source, exclude) FROM outbox.captures WHERE source = '{table.name}'::regclass"
    staying = [name for name in story.original.rows(excluded)[0][0] if name not in tokens]
    call = f"SELECT outbox.capture('{table.name}', key => '{{}}', exclude => "
    story.original.run(f"{call}'{{}}'); {call}{array(staying)})")
    table.secrets = {name: reason for name, reason in table.secrets.items() if name not in tokens}
    table.allowed += tokens
    story.model.publish(table, "token")


@step(2, lambda model, table: takes_wildcard(model) and can_add_table(model, table))
def allow_table_with_excluded_key(story, _):
    key = exclude_token(story)
    table = new_table(story)
    table.key = key
    story.model.limit(table, "token")
    story.original.run(creation(story.model, table))
    story.wait()
    story.check_marks()
    story.original.run(f"SELECT outbox.capture('{table.name}', exclude => '{{}}')")
    story.model.publish(table, "token")
