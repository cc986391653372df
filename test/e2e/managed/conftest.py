"""A source, relays and two topics, for the tests in which relays are replaced."""

import pytest
from harness.late_cluster import LateCluster
from harness.relay import SHORT_LEASE, Relay
from harness.source import WITHOUT_LIBRARY, Source


@pytest.fixture
def source(make_cluster):
    return Source(make_cluster(WITHOUT_LIBRARY))


@pytest.fixture
def shared_source(cluster_of_sources, unique):
    """For a test that needs only a database, and leaves its server and roles alone."""
    yield Source(cluster_of_sources, unique)
    cluster_of_sources.dropdb(unique)


@pytest.fixture(scope="module")
def managed():
    """A server without the library for the tests of one module, which may add roles to it."""
    with LateCluster(WITHOUT_LIBRARY) as cluster:
        yield cluster


@pytest.fixture
def new_relay(make_cluster, kafka):
    return lambda settings=None, broker=kafka, **options: Relay(make_cluster(SHORT_LEASE | (settings or {})), broker, options)


@pytest.fixture
def orders(kafka, unique):
    return kafka.create_topic(f"{unique}.orders", 1)


@pytest.fixture
def healthy(kafka, unique):
    return kafka.create_topic(f"{unique}.healthy", 1)
