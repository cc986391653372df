import contextlib
import uuid

import pytest
from harness.browser import Browser
from harness.console_stage import Stage
from harness.late_cluster import LateCluster


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    """Starting Chromium costs as much as several tests, so those of CI run in one process. The release check has too many for that."""
    for item in items:
        if "chromium" in item.fixturenames:
            group = item.module.__name__ if item.get_closest_marker("release") else "browser"
            item.add_marker(pytest.mark.xdist_group(group), append=False)
            item.add_marker("long")


@pytest.fixture(scope="package")
def chromium():
    with Browser() as browser:
        yield browser


@pytest.fixture(scope="package")
def shared_stage(kafka):
    """A test that uses it ends with clear()."""
    with LateCluster() as cluster, contextlib.ExitStack() as stack:
        topic = f"console.{uuid.uuid4().hex[:8]}"
        yield Stage(cluster, cluster.createdb_with_extension("shop"), kafka, stack.enter_context, topic=topic, role="ops")
