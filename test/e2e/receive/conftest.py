"""The fixtures that only the tests of this group need."""

import pytest
from harness.late_cluster import LateCluster
from harness.source import Source

from receive.bare import BareService
from receive.billing import built, make_billing, program, shared_topics, variant, without_kafka  # noqa: F401


@pytest.fixture(scope="session")
def quiet_cluster():
    """Like `shared_cluster`, but no process of outbox runs in it."""
    with LateCluster({"max_worker_processes": 0}) as cluster:
        cluster.dropdb(cluster.createdb_with_extension("first"))
        yield cluster


@pytest.fixture
def quiet_database(quiet_cluster, unique):
    """The name of a new database in it, which has the extension."""
    yield quiet_cluster.createdb_with_extension(unique)
    quiet_cluster.dropdb(unique)


@pytest.fixture
def bare_service(request, unique):
    """Like `service`, without Kafka, a relay or a process of outbox. See `bare_on_both_kinds`."""
    if getattr(request, "param", None) != "source":
        yield BareService(request.getfixturevalue("quiet_cluster"), request.getfixturevalue("quiet_database"))
        return
    source = Source(request.getfixturevalue("cluster_of_sources"), unique)
    yield BareService(source.cluster, unique, is_at_source=True)
    source.cluster.dropdb(unique)
