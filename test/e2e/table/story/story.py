"""Draws the steps of a seed, takes them, and checks the invariants."""

import itertools
import random

from harness.waiting import poll

from . import advice, allowances, application, invariants, keyless, names, person, restores, schemas, troubles
from .model import Model
from .stage import Database
from .steps import steps_of

# The state does not show a timer that is about to fire, such as that of the relay's next look. The longest has ten seconds.
TIMERS_S = 15
MOST_DECISIONS = 12


class Story:
    """Each story leaves out some kinds of steps, so that the others meet more often. One in eight has only ordinary ones."""

    def __init__(self, seed):
        # Which problems arise can depend on a race, so decisions must not use up the numbers of the steps.
        self.chance, self.decisions = random.Random(f"steps {seed}"), random.Random(f"decisions {seed}")
        self.format = self.chance.choice(["row", "debezium", "avro"])
        self.rewrites_topics = seed % 2 == 0
        steps = steps_of(application, person, troubles, names, allowances, schemas, keyless, restores)
        if self.chance.random() < 1 / 8:
            self.steps = [step for step in steps if step.is_ordinary]
        else:
            self.steps = [step for step in steps if step.undoes or self.chance.random() < 0.7]
        self.model, self.numbers = Model(), itertools.count(1)
        self.can_wait = True  # with outbox.wait_copied(), which 0.5 lacks
        self.is_paused = False

    def new_name(self, stem):
        return f"{stem}{next(self.numbers)}"

    def new_key(self):
        return 1000 + 2 * next(self.numbers)

    def opening(self):
        """Returns the statements for the first table, and the arguments of capture_schema."""
        table, arguments = application.new_table(self), f", format => '{self.format}'"
        if self.chance.random() < 0.5:
            table.secrets["hush"], table.was_limited = "secret", True
            arguments += ", exclude => '{t.hush}'"
        if not self.rewrites_topics:
            arguments += ", rewrite_topics => false"
        return application.creation(self.model, table), arguments

    def tell(self, stage, length):
        self.stage, self.pair, self.original, self.copy = stage, stage.pair, stage.original, stage.copy
        self.model.is_source = self.pair.is_source
        self.rest()
        is_hasty = False
        for _ in range(length):
            step = self.take_one_of([step for step in self.steps if step.is_hasty or not is_hasty])
            is_hasty = step and step.is_hasty and self.chance.random() < (0.8 if self.is_paused else 0.3)
            if is_hasty:
                self.check_marks()
            elif self.chance.random() < 0.25:
                self.rest()  # The person leaves the problems for later.
            else:
                self.solve_problems()
        self.solve_problems()
        while self.take_one_of([step for step in self.steps if step.undoes]):
            self.solve_problems()
        self.solve_problems(must_end=True)

    def take_one_of(self, steps):
        """Most steps meet on the first table."""
        possible = [(step, table) for step in steps for table in self.model.tables if step.when(self.model, table)]
        if not possible:
            return None
        weights = [step.weight * (8 if table.letter == "t" else 1) for step, table in possible]
        ((step, table),) = self.chance.choices(possible, weights)
        print(f"\n-- {step.take.__name__}")
        self.model.may_need_decision |= not step.is_ordinary
        step.take(self, table)
        application.write(self, table)
        return step

    def check_marks(self):
        invariants.check_withheld(self.model, self.stage)
        invariants.check_kept(self.model, self.stage)

    def resume(self):
        if self.is_paused:
            self.copy.run("SELECT outbox.resume_subscription(name) FROM outbox._subscription WHERE paused")
            self.is_paused = False
        print("-- at rest")

    def wait(self):
        """Within a step, where the model is not complete yet."""
        self.resume()
        self.stage.rest()

    def rest(self, needs_advice=False):
        """Returns the problems. A person reads them later, so there the story also waits until the followers have no more to do."""
        self.resume()
        self.compare_when_copied()
        problems = fault = None

        def holds():
            nonlocal problems, fault
            if self.model.may_need_decision or not self.can_wait or self.stage.problems():
                self.stage.rest()
            self.check_marks()
            self.note_suspected_tables()
            problems = self.stage.problems()
            fault = invariants.fault_at_rest(self.model, self.stage, problems)
            if needs_advice and problems and not any(advice.parse(problem)[1] for problem in problems):
                fault = f"nothing is missing, but problems without advice are left: {problems}"
            return not fault

        assert holds() or poll(holds, TIMERS_S, interval=0.5) or holds(), fault + self.stage.state()
        for table in self.model.tables:
            table.is_new = False
        return problems

    def compare_when_copied(self):
        """Once outbox.wait_copied() is true, no problem excuses a difference."""
        may_need_person = self.model.may_need_decision or any(table.was_limited for table in self.model.tables)
        if self.can_wait and not self.model.unfollowed and self.stage.wait_copied(may_need_person):
            copies = self.copy.tables()
            self.note_suspected_tables()
            fault = invariants.difference_of_tables(self.model, self.stage, copies, troubled=())
            assert not fault, f"wait_copied was true too early: {fault}{self.stage.state()}"

    def note_suspected_tables(self):
        """outbox is free to leave out a new table that resembles one with a secret, if it says so."""
        for table in self.model.tables:
            if table.is_new and table.is_captured and any(other.was_limited for other in self.model.tables):
                table.is_left_out = (table.name,) in self.original.ask("SELECT name FROM outbox.left_out_tables")
                if table.is_left_out:
                    print(f"-- {table.name} is left out")
                    self.model.may_need_decision = True

    def solve_problems(self, must_end=False):
        """The advice of a copy that does not follow is to repeat migrations by hand. The person rather follows again."""
        for _ in range(MOST_DECISIONS):
            problems = [its for its in self.rest(must_end) if its.database is self.original or not self.model.unfollowed]
            advised = [problem for problem in problems if advice.parse(problem)[1]]
            if not advised:
                return
            advice.decide(self, self.decisions.choice(advised))
        raise AssertionError(f"the advice does not end the problems: {advised}")

    def make_late_copy(self):
        print(f"\n/* late copy */ {self.pair.mirror};")
        self.pair.copy = self.pair.database("late", self.pair.mirror)
        self.copy = self.stage.copy = Database("late copy", self.pair.copy)
        self.model.kept.clear()
        self.solve_problems(must_end=True)
