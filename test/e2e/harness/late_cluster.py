"""A cluster that is made when a test first uses it, with the extension if that is what the test asks for first.

CREATE EXTENSION takes a third of the CPU time of a usual test, and a copy of a data directory that has it takes no longer than another.
"""

import os

from .cluster import Cluster


class LateCluster(Cluster):
    def __init__(self):
        self._is_made = False

    def __getattr__(self, name):
        """Only what Cluster's constructor sets can be missing."""
        if self._is_made or name.startswith("__"):
            raise AttributeError(name)
        self._make()
        return getattr(self, name)

    def _make(self, data=None):
        self._is_made = True
        super().__init__(data=data)

    def prefer_extension(self):
        """If it is not made yet, its database postgres will have the extension."""
        if not self._is_made and "OUTBOX_TMP" in os.environ:
            self._make(lambda path: self._copy_shared("extension", self._with_extension, path))

    def _with_extension(self, path):
        # No process of outbox runs, so the copies share nothing that one would have stored.
        with Cluster({"max_worker_processes": 0}) as first:
            first.sql("CREATE EXTENSION outbox")
            first.stop()
            self._copy(first.data, path)

    def close(self):
        if self._is_made:
            super().close()
