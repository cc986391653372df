"""What a GRANT on all functions has opened under 0.3 is closed by the update, and by the restore of a dump."""

import pytest

from operate.test_rights import CALLABLE
from upgrade.updating import wait_updated, with_present_library

pytestmark = [pytest.mark.timeout(1800), pytest.mark.release]


def test_a_role_with_all_functions_of_0_3_keeps_no_private_one_that_no_kind_of_role_needs(install, make_cluster, cluster):
    old = make_cluster(pg_config=install("0.3"))
    for server in (old, cluster):
        server.psql("CREATE ROLE app; CREATE ROLE every_kind")
    old.psql("CREATE EXTENSION outbox; GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA outbox TO app")

    def too_many(server):
        server.sql("SELECT outbox.grant_producer(r), outbox.grant_subscriber(r), outbox.grant_operator(r) FROM to_regrole('every_kind') r")
        return set(server.sql(CALLABLE, ["^_", "app"])) - set(server.sql(CALLABLE, ["^_", "every_kind"]))

    assert len(too_many(old)) > 50
    cluster.restore(old.dump(), "postgres")
    assert too_many(cluster) == set()
    with_present_library(old)
    wait_updated("0.3", old)
    assert too_many(old) == set()
