"""Fixtures of the end-to-end tests; harness/README.md explains them."""

import contextlib
import functools
import itertools
import os
import shutil

import pytest
from harness import SEED, Cluster, EmbeddedKafka, RealKafka, cache, cpu_time, current_librdkafka, figures, processes, resources
from harness.captured_at_source import CapturedAtSource
from harness.followed import QUICK, Followed, T
from harness.followed_at_source import FollowedAtSource
from harness.inbox import Service, ServiceAtSource
from harness.incident import Incident
from harness.late_cluster import LateCluster
from harness.source import WITHOUT_LIBRARY, Source, TableSource
from harness.subscriber import Subscriber
from harness.topics import Topics

pytest.register_assert_rewrite("upgrade")
cache.while_filling = cpu_time.shared_work

_numbers = itertools.count(1)


def pytest_report_header():
    return f"OUTBOX_SEED={SEED}"


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport():
    outcome = yield
    report = outcome.get_result()
    if report.failed:
        for resource in resources.in_use():
            with contextlib.suppress(Exception):
                report.sections += resource.log_sections()


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    """For several processes: who shares a server of its module stays together, and what takes long begins first."""
    for item in items:
        fixtures = [fixture for its in item._fixtureinfo.name2fixturedefs.values() for fixture in its]
        if any(fixture.scope == "module" and fixture.argname != "usual_malloc" for fixture in fixtures):
            item.add_marker(pytest.mark.xdist_group(item.module.__name__))
            item.add_marker("long")
        markers = {marker.name for marker in item.iter_markers()}
        if markers & {"basic", "release", "soak"} == {"basic"} and {"kafka", "make_real_kafka"} & set(item.fixturenames):
            item.add_marker("kafka_versions")
    items.sort(key=lambda item: not item.get_closest_marker("long"))


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item):
    """For test/budget, if test/run has named a file."""
    before = cpu_time.of_tests()
    yield
    if "OUTBOX_DURATIONS" in os.environ:
        with open(os.environ["OUTBOX_DURATIONS"], "a") as file:
            print(f"{max(cpu_time.of_tests() - before, 0):.2f}\t{item.nodeid.partition('::')[0]}::{item.name}", file=file)


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(fixturedef):
    with cpu_time.shared_work() if fixturedef.scope in ("session", "package") else contextlib.nullcontext():
        yield


@pytest.fixture(autouse=True)
def report_figures(request):
    yield
    taken = figures.take()
    request.node.user_properties += taken
    assert not taken or request.node.get_closest_marker("timed"), "the benchmark finds a test that calls measured() by the marker `timed`"


@pytest.fixture(autouse=True, scope="module")
def usual_malloc(request):
    """test/run tunes malloc for speed. A module with MEASURES_MEMORY = True starts its servers without that."""
    with pytest.MonkeyPatch.context() as patch:
        if getattr(request.module, "MEASURES_MEMORY", False):
            patch.delenv("GLIBC_TUNABLES", raising=False)
        yield


@pytest.fixture
def closing():
    """closing(primary.standby()) closes what it gets when the test ends, last first, and returns it."""
    with contextlib.ExitStack() as stack:
        yield stack.enter_context


@pytest.fixture
def make_cluster(closing):
    """make_cluster(options) starts a Cluster that ends with the test; without further arguments, when it is first used."""
    return lambda options=None, **kwargs: closing(Cluster(options, **kwargs) if kwargs else LateCluster(options))


@pytest.fixture
def make_real_kafka(closing):
    """make_real_kafka(properties, secure=…) starts a RealKafka that ends with the test."""
    return lambda *args, **kwargs: closing(RealKafka(*args, **kwargs))


@pytest.fixture
def make_embedded(closing):
    """make_embedded(brokers=3) starts an EmbeddedKafka that ends with the test."""
    return lambda *args, **kwargs: closing(EmbeddedKafka(*args, **kwargs))


@pytest.fixture
def cluster(closing):
    """A cluster of this test's own: it may stop it, kill it, configure it."""
    return closing(LateCluster())


@pytest.fixture(scope="session")
def shared_cluster():
    """One cluster for all tests that only need a database. Do not restart, kill or reconfigure it."""
    with LateCluster() as cluster:
        cluster.dropdb(cluster.createdb_with_extension("first"))
        yield cluster


@pytest.fixture
def database(shared_cluster, unique):
    """The name of a new database of the shared cluster that has the extension and nothing else, dropped after the test."""
    name = shared_cluster.createdb_with_extension(unique)
    yield name
    shared_cluster.dropdb(name)


@pytest.fixture
def empty_database(shared_cluster, unique):
    """The same without the extension."""
    name = shared_cluster.createdb(unique)
    yield name
    shared_cluster.dropdb(name)


@pytest.fixture(scope="session")
def session_with_extension():
    with LateCluster({"max_worker_processes": 0}) as cluster:
        cluster.create_extension()
        yield cluster.connect(autocommit=True)


@pytest.fixture(scope="session")
def session_with_script():
    with LateCluster(WITHOUT_LIBRARY) as cluster:
        yield TableSource(cluster).connect("postgres", autocommit=True)


@pytest.fixture
def warm(request):
    """A superuser's session that has served earlier tests, in a transaction that is rolled back. No process of outbox runs beside it.

    Its database has the extension, or the script if the test parametrizes this fixture with "source".
    """
    session = request.getfixturevalue("session_with_script" if getattr(request, "param", None) == "source" else "session_with_extension")
    with session.transaction(force_rollback=True):
        yield session


@pytest.fixture(scope="session")
def kafka():
    """One real broker for all tests that do not break it. Use topics of your own: kafka.create_topic(unique)."""
    if "OUTBOX_TEST_BOOTSTRAP" in os.environ:  # test/run has started it, for all processes
        yield Topics(os.environ["OUTBOX_TEST_BOOTSTRAP"])
        return
    with RealKafka() as kafka:
        yield kafka


@pytest.fixture
def make_followed(request, make_cluster):
    """The class Followed, or its twin for a test that `also_at_a_source` runs there."""
    if getattr(request, "param", None) == "source":
        return functools.partial(FollowedAtSource, make_cluster(WITHOUT_LIBRARY))
    return Followed


@pytest.fixture
def follow(make_followed, make_cluster, kafka, unique):
    """Makes a followed schema and its copy, in a cluster of the test's own."""
    return lambda before=T, arguments="", **more: make_followed(make_cluster(QUICK), kafka, unique, before, arguments, **more)


@pytest.fixture(scope="session")
def cluster_of_sources():
    """One cluster without the library. Do not restart, kill or reconfigure it."""
    with Cluster(WITHOUT_LIBRARY) as cluster:
        yield cluster


@pytest.fixture
def capture_at_source(cluster_of_sources, shared_cluster, database, kafka, unique, closing):
    """capture_at_source(definition, arguments) captures the table `t` of a new source, whose relay is `database`."""
    source = TableSource(cluster_of_sources, unique)
    yield lambda *table: closing(CapturedAtSource(source, shared_cluster, database, kafka, kafka.create_topic(unique), *table))
    cluster_of_sources.dropdb(unique)


@pytest.fixture(scope="module", params=["installed", "current"])
def with_librdkafka(request):
    """The environment of a server. Its user may not be able to read the cache."""
    if request.param == "installed":
        yield {}
        return
    try:
        libraries = current_librdkafka.prefix() / "lib"
    except cache.Unavailable as reason:
        pytest.skip(f"no current librdkafka: {reason}")
    folder = processes.make_folder("librdkafka-", for_server=True)
    shutil.copytree(libraries, folder / "lib", symlinks=True)
    yield {"LD_LIBRARY_PATH": str(folder / "lib")}
    processes.remove_folder(folder)


@pytest.fixture
def own_kafka(make_real_kafka):
    """A real broker of this test's own: it may stop it, kill it, pause it."""
    return make_real_kafka()


@pytest.fixture
def embedded(make_embedded):
    """An embedded Kafka of this test's own."""
    return make_embedded()


@pytest.fixture
def subscriber(cluster, kafka, unique):
    """`cluster` with a function for a topic of two partitions; it has not subscribed yet."""
    return Subscriber(cluster, kafka, kafka.create_topic(unique, partitions=2))


@pytest.fixture
def service(request, shared_cluster, database, kafka, unique):
    """`database` with a subscriber's role and a topic of one partition; it has not subscribed yet. See `on_both_kinds`."""
    if getattr(request, "param", None) != "source":
        yield Service(shared_cluster, kafka, unique, database)
        return
    source = Source(request.getfixturevalue("cluster_of_sources"), unique)
    yield ServiceAtSource(source, shared_cluster, kafka, unique, database)
    source.cluster.dropdb(unique)


@pytest.fixture
def incident(shared_cluster, database, kafka):
    return Incident(shared_cluster, kafka, database)


@pytest.fixture
def unique(request):
    """A name no other test uses, for topics, databases, roles: lower case letters, digits, underscores, 40 at most."""
    name = "".join(c if c.isalnum() else "_" for c in request.node.name.lower())[:24].strip("_")
    return f"{name}_{os.getpid()}_{next(_numbers)}"
