"""How steps are declared. application.py, person.py and troubles.py have the steps themselves."""

import collections.abc
import dataclasses


@dataclasses.dataclass(frozen=True)
class Step:
    take: collections.abc.Callable  # gets the story and a table, runs statements, and tells the model
    weight: float
    when: collections.abc.Callable  # gets the model and a table, and tells whether the step makes sense now
    is_hasty: bool  # It may come while the followers are still busy with the step before.
    is_ordinary: bool  # It must need no decision.
    undoes: bool  # It ends a state that another step has begun, so each story has it, and takes it at its end.


def step(weight, when=lambda model, table: True, is_hasty=False, is_ordinary=False, undoes=False):
    return lambda take: Step(take, weight, when, is_hasty, is_ordinary, undoes)


def steps_of(*modules):
    return [its for module in modules for its in vars(module).values() if isinstance(its, Step)]


def exists(model, table):
    return table.exists


def is_equal(model, table):
    return table.is_equal


def is_followed(model, table):
    """The follower of the original knows the table, and looks after it."""
    return table.is_captured and table.key and not table.is_new and "original" not in model.unfollowed
