"""A cluster that is made when a test first uses it, with the extension if that is what the test asks for first.

CREATE EXTENSION takes a third of the CPU time of a usual test, and a copy of a data directory that has it takes no longer than another.
"""

import os

from .cluster import Cluster


class LateCluster(Cluster):
    def __init__(self, options=None):
        self._is_made = False
        self._wanted = options

    def __getattr__(self, name):
        """Only what Cluster's constructor sets can be missing."""
        if self._is_made or name.startswith("__"):
            raise AttributeError(name)
        self._make()
        return getattr(self, name)

    def _make(self, data=None):
        self._is_made = True
        super().__init__(self._wanted, data=data)

    def create_extension(self, dbname="postgres"):
        if dbname == "postgres":
            self.begin_with("extension", Cluster.create_extension)
        super().create_extension(dbname)

    def createdb_with_extension(self, name):
        self.begin_with("template", lambda first: first.dropdb(first.createdb_with_extension("first")))
        return super().createdb_with_extension(name)

    def begin_with(self, name, prepare, preloaded="outbox"):
        """Unless it is made already, it becomes a copy of a cluster for which prepare() was called once in this run."""

        def fill(path):
            # No process of outbox runs, so the copies share nothing that one would have stored.
            with Cluster({"max_worker_processes": 0, "shared_preload_libraries": preloaded}) as first:
                prepare(first)
                first.stop()
                self._copy(first.data, path)

        if not self._is_made and "OUTBOX_TMP" in os.environ:
            self._make(lambda path: self._copy_shared(name, fill, path))

    def close(self):
        if self._is_made:
            super().close()
