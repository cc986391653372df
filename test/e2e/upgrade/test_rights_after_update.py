"""What a GRANT on all functions has opened under 0.3 is closed by the update, and by the restore of a dump."""

import pytest
from harness import released, wait_until

from operate.test_rights import CALLABLE
from upgrade.test_upgrade import VERSION, with_present_library

pytestmark = [pytest.mark.timeout(1800), pytest.mark.soak]


@pytest.fixture
def pg_config_of_0_3():
    with released.installed("0.3") as pg_config:
        yield pg_config


def test_a_role_with_all_functions_of_0_3_keeps_no_private_one_that_no_kind_of_role_needs(pg_config_of_0_3, make_cluster, cluster):
    old = make_cluster(pg_config=pg_config_of_0_3)
    for server in (old, cluster):
        server.psql("CREATE ROLE app; CREATE ROLE every_kind")
    old.psql("""
        CREATE EXTENSION outbox; GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA outbox TO app;
        SELECT outbox.grant_producer('every_kind'), outbox.grant_subscriber('every_kind'), outbox.grant_operator('every_kind')""")

    def too_many(server):
        return set(server.sql(CALLABLE, ["^_", "app"])) - set(server.sql(CALLABLE, ["^_", "every_kind"]))

    assert len(too_many(old)) > 50
    cluster.restore(old.dump(), "postgres")
    assert too_many(cluster) == set()
    with_present_library(old)
    wait_until(lambda: old.value(VERSION) != "0.3", 120, "the extension is updated")
    assert too_many(old) == set()
