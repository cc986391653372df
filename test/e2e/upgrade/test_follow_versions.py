"""An original and its copy are updated at different times, so each works with what the other version writes to Kafka."""

import contextlib

import pytest
from harness import SEED, released, size
from harness.followed import QUICK, Followed, T
from harness.registry import Registry

from table.story import application, troubles
from table.story.stage import Stage
from table.story.story import Story

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]  # the release may have to be compiled
MIGRATIONS = [application.add_column, application.rename_column, application.drop_column, application.retype_column]
MIGRATIONS += [application.set_default, application.rename_table, application.create_table, application.rename_key]
MIGRATIONS += [troubles.crash_copy, troubles.pause_copy]
LIGHT = "ALTER TABLE t RENAME v TO name; ALTER TABLE t ADD w int DEFAULT 7; INSERT INTO t VALUES (21, '21', 8)"
HEAVY = "ALTER TABLE t ALTER name TYPE int USING length(name); DELETE FROM t WHERE id = 1"


def with_releases(*versions):
    return pytest.mark.parametrize("version", released.to_compile(versions))


@pytest.fixture
def mix(version, install, make_cluster, kafka, unique):
    server = install(version)

    def make(older, *arguments):
        cluster = make_cluster(QUICK, pg_config=server if older == "original" else None)
        copy_cluster = make_cluster(QUICK, pg_config=server if older == "copy" else None)
        return Followed(cluster, kafka, unique, *arguments, copy_cluster=copy_cluster)

    return make


@with_releases(*released.since("0.6"))
@pytest.mark.parametrize("older", ["original", "copy"])  # test_source_versions.py has a source and its relay.
@pytest.mark.release
def test_migrations_and_marks_reach_the_copy_with_a_release_on_one_side(mix, older):
    pair = mix(older, T, ", rewrite_topics => false")
    for migration in ("", LIGHT, HEAVY):
        pair.original.run(migration)
        assert pair.copy.has_copied(pair.original)
        assert pair.copy.content("t") == pair.original.content("t")
    assert pair.copy.rows("TABLE outbox.dead_records") == pair.copy.alerts() == []


@pytest.mark.release
@with_releases(*released.since("0.5"))
@pytest.mark.parametrize("older", ["original", "copy"])
@pytest.mark.parametrize("number", range(size(1, 3)))
def test_a_story_of_migrations_with_a_release_on_one_side(mix, closing, version, older, number):
    print(f"-- OUTBOX_SEED={SEED + number}")
    story = Story(SEED + number)
    story.steps, story.rewrites_topics, story.can_wait = MIGRATIONS, True, version != "0.5"
    options = {"schema.registry.url": closing(Registry()).url} if story.format == "avro" else None
    story.tell(closing(contextlib.closing(Stage(mix(older, *story.opening(), options)))), length=12)
