"""A wildcard withholds a column, and then a call publishes it. It must stay published through all later steps."""

from .application import alter, can_add_table, creation, new_table
from .person import array, capture_schema, change_capture, exclude_future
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
    """The manual says to repeat the entries that are to stay, and that such a list keeps those of the schema."""
    ((entries,),) = story.original.rows(f"SELECT exclude FROM outbox.captures WHERE source = '{table.name}'::regclass")
    tokens = tokens_of(table)
    staying = [entry for entry in entries or [] if "token" not in entry and entry not in tokens]
    if staying:
        capture_schema(story, f"exclude_future => {array(story.model.exclude_future)}")
    change_capture(story, table, f"exclude => {array(staying)}")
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
