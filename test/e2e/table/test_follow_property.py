"""Migrations, an operator's steps and failures are drawn from a seed (story/), and each advice is run as it is printed.

After every step:

1. A value that was withheld is neither in Kafka nor in the copy, unless a call has named its column or table.
2. A value that a person has kept is still in the copy, unless a statement was run whose advice said that it would go.
   That includes the copy's own tables, ended tables, the rows of a table without a key, and rows that a restore has lost.
3. No migration, write, restore or advised statement has failed.
4. At rest the copy is equal, or a side has a problem. "outbox will see to it" has come true.
5. outbox.wait_copied() becomes true unless a problem needs a person, and at that moment the copy is equal.

A failure prints its seed and its story as SQL. The first command tells 20 new stories, each in the extension and at a source, and
the second repeats one:

    OUTBOX_SEED=$RANDOM OUTBOX_STORIES=20 test/run e2e -m release -k long_story
    OUTBOX_SEED=4711 test/run e2e -m release -k 'long_story and extension'

With OUTBOX_RELEASE=0.6 the stories run on that release, which shows whether they find its faults.
"""

import contextlib
import os

import pytest
from harness import SEED, RealKafka, released, size
from harness.copied import CLEANER
from harness.followed import QUICK
from harness.followed_at_source import also_at_a_source
from harness.registry import Registry

from table.story.stage import Stage
from table.story.story import Story

STORIES = int(os.environ.get("OUTBOX_STORIES") or size(1, 12))


@pytest.fixture(scope="module")
def compacting_kafka():
    with RealKafka(CLEANER) as kafka:
        yield kafka


@pytest.fixture(scope="module", autouse=True)
def chosen_release():
    with contextlib.ExitStack() as stack, pytest.MonkeyPatch.context() as patch:
        if version := os.environ.get("OUTBOX_RELEASE"):
            patch.setenv("PG_CONFIG", str(stack.enter_context(released.installed(version))))
        yield


@pytest.fixture
def set_stage(make_followed, make_cluster, closing, unique):
    def set_for(story, kafka):
        options = {"schema.registry.url": closing(Registry()).url} if story.format == "avro" else None
        tables, arguments = story.opening()
        pair = make_followed(make_cluster(QUICK), kafka, unique, tables, arguments, options, copy_cluster=make_cluster(QUICK))
        print(f"/* original */ {tables};\n/* original */ {pair.follow};\n/* copy */ {pair.mirror};")
        return closing(contextlib.closing(Stage(pair)))

    return set_for


@pytest.mark.long
@pytest.mark.parametrize("seed", [6636, *(pytest.param(seed, marks=pytest.mark.release) for seed in (6279, 6181))])
def test_what_is_kept_stays_and_what_is_withheld_stays_out_in_a_short_story(set_stage, kafka, seed):
    """These seeds draw a renamed table and a restore, an archive, and an exclusion with follow off and on. None may draw `compact`."""
    print(f"-- OUTBOX_SEED={seed}")
    story = Story(seed)
    story.tell(set_stage(story, kafka), length=4)


@pytest.mark.release
@also_at_a_source()
@pytest.mark.parametrize("number", range(STORIES))
def test_what_is_kept_stays_and_what_is_withheld_stays_out_in_a_long_story(set_stage, compacting_kafka, number):
    print(f"-- OUTBOX_SEED={SEED + number}")
    story = Story(SEED + number)
    story.tell(set_stage(story, compacting_kafka), length=20)
    story.make_late_copy()
