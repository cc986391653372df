"""Servers that have a release."""

import collections
import contextlib
import functools

import pytest
from harness import processes, released

Release = collections.namedtuple("Release", "version pg_config")


@pytest.fixture(scope="session")
def install():
    """install(version) gives the pg_config of a PostgreSQL that has this release. The tests share it."""
    with contextlib.ExitStack() as stack:
        yield functools.cache(lambda version: stack.enter_context(released.installed(version)))


@pytest.fixture(params=released.to_compile(released.COMMITS))
def release(request, install):
    return Release(request.param, install(request.param))


@pytest.fixture(scope="session")
def extensions():
    """The pg_config of a copy of PostgreSQL, and its folder of extensions, to which tests add versions."""
    pg_config, folder = released.copy_server()
    yield pg_config, released.folder_of(pg_config, "sharedir") / "extension"
    processes.remove_folder(folder)


@pytest.fixture
def cluster_with_script(extensions, make_cluster):
    """cluster_with_script(version, options) has the present library, can create that version, and does not update it by itself."""
    pg_config, folder = extensions

    def make(version, options=None):
        released.add_script(folder, version)
        return make_cluster({"outbox.auto_update": "off"} | (options or {}), pg_config=pg_config)

    return make
