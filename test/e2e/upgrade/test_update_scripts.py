"""With the present library alone: from the script of each release to the present version."""

import re

import pytest
from harness import released, wait_until

from upgrade.updating import ROLES, VERSION, create, is_the_same_as_a_new_one, update_by_hand, wait_updated


@pytest.mark.versions
@pytest.mark.parametrize("version", released.to_update(released.COMMITS))
def test_the_update_makes_a_released_script_the_same_as_a_new_one(version, cluster_with_script):
    """The script of the last release is unchanged, so the library must have each of its C symbols."""
    cluster = cluster_with_script(version)
    cluster.psql(ROLES)
    create(cluster, version=version)
    assert cluster.value(VERSION) == version
    update_by_hand(cluster)
    is_the_same_as_a_new_one(cluster)


@pytest.mark.release
def test_who_uses_a_view_that_changes_delays_the_update(cluster_with_script):
    cluster = cluster_with_script("0.3")  # outbox.messages has not changed since 0.4.
    cluster.sql("CREATE EXTENSION outbox VERSION '0.3'")
    why = "outbox could not update its extension from version 0.3 to "
    with cluster.connect() as reader:
        reader.execute("LOCK TABLE outbox.messages IN ACCESS SHARE MODE")
        cluster.configure(**{"outbox.auto_update": "on"})
        cluster.reload()
        wait_until(lambda: why in cluster.log, 60, "the update is tried")
        assert cluster.value(VERSION) == "0.3"
    wait_updated("0.3", cluster)
    assert cluster.log.count(why) == 1


@pytest.mark.release
def test_each_kind_of_role_is_granted_what_a_new_version_brings(cluster_with_script):
    cluster = cluster_with_script("0.9")
    cluster.psql(f"{ROLES}; CREATE ROLE shop")
    cluster.sql("CREATE EXTENSION outbox VERSION '0.9'")
    # The library refuses calls with that SQL, but these are not in C.
    cluster.sql("SELECT outbox.grant_subscriber('shop'), outbox.grant_operator('ops')")
    update_by_hand(cluster)
    dump = cluster.dump()
    for role in ("shop", "ops"):
        assert re.search(rf"GRANT ALL ON FUNCTION outbox.resend_answers\(.*\) TO {role};", dump)
