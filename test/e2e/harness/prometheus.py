"""Debian's Prometheus and postgres_exporter. A package is unpacked into the user's cache, because installing it would start a service."""

import contextlib
import functools
import json
import math
import shutil
import subprocess
import urllib.parse

import pytest

from . import cache, processes
from .console import request
from .embedded_kafka import ROOT
from .resources import Resource
from .waiting import wait_until

RULES = ROOT / "console" / "prometheus-rules.yml"
DASHBOARD = ROOT / "console" / "grafana-dashboard.json"
EXPORTER_QUERIES = ROOT / "console" / "postgres-exporter-queries.yml"


def _unpack(package, folder):
    with cache.scratch() as downloads:
        cache.run("apt-get", "download", package, cwd=downloads)
        cache.run("dpkg-deb", "--extract", *downloads.glob("*.deb"), folder)


def program(name, package="prometheus"):
    """An installed program, or else that of Debian's package. The test is skipped without it."""
    try:
        found = shutil.which(name) or shutil.which(name, path=cache.cached(package, functools.partial(_unpack, package)) / "usr" / "bin")
    except cache.Unavailable as reason:
        pytest.skip(f"there is no {name}: {reason}")
    return found or pytest.skip(f"there is no {name}")


def promtool(*arguments, input=""):
    done = subprocess.run([program("promtool"), *arguments], input=input, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


class _Server(Resource):
    """A program of the Prometheus project, which listens on `port`."""

    def __init__(self, command, files=None, environment=None):
        self.port = processes.free_port()
        self._folder = processes.make_folder("prometheus-")
        for name, text in (files or {}).items():
            (self._folder / name).write_text(text)
        command = [*command, f"--web.listen-address=127.0.0.1:{self.port}"]
        with open(self._folder / "log", "w") as log:
            self._process = subprocess.Popen(command, cwd=self._folder, env=environment, stdout=log, stderr=log)
        self.register()

    def log_sections(self):
        return [(f"log of {type(self).__name__}", processes.tail(self._folder / "log"))]

    def close(self):
        self.unregister()
        self._process.kill()
        self._process.wait()
        processes.remove_folder(self._folder)


class PostgresExporter(_Server):
    """Runs the shipped queries."""

    def __init__(self, cluster, dbname, user, *flags):
        exporter = program("prometheus-postgres-exporter", "prometheus-postgres-exporter")
        conninfo = f"host={cluster.host} port={cluster.port} dbname={dbname} user={user} sslmode=disable"
        super().__init__([exporter, f"--extend.query-path={EXPORTER_QUERIES}", *flags], environment={"DATA_SOURCE_NAME": conninfo})

    def metrics(self):
        def answer():
            with contextlib.suppress(ConnectionRefusedError):
                return request(self.port, "GET", "/metrics")

        return wait_until(answer, message="the exporter listens")


class Prometheus(_Server):
    """Scrapes one console or exporter and evaluates the shipped rules. A scrape may take no longer than its interval."""

    def __init__(self, scraped, labels=None, relabeling=()):
        target = {"targets": [f"127.0.0.1:{scraped.port}"], "labels": {"database": "shop"} if labels is None else labels}
        config = {
            "global": {"scrape_interval": "3s", "evaluation_interval": "1s"},
            "rule_files": [str(RULES)],
            "scrape_configs": [{"job_name": "outbox", "static_configs": [target], "metric_relabel_configs": relabeling}],
        }
        command = [program("prometheus"), "--config.file=config.yml", "--storage.tsdb.path=data"]
        super().__init__(command, {"config.yml": json.dumps(config)})

    def series(self, query):
        """The labels and the value of each series that has a number; none while Prometheus is still starting."""
        try:
            response = request(self.port, "GET", "/api/v1/query?" + urllib.parse.urlencode({"query": query}))
        except ConnectionError:
            return []
        assert response.status in (200, 503), f"{query}: {response.text}"
        found = json.loads(response.text)["data"]["result"] if response.status == 200 else []
        return [(one["metric"], value) for one in found if not math.isnan(value := float(one["value"][1]))]

    def sum(self, query):
        """The sum over the series of a query; None if there is no series."""
        series = self.series(f"sum({query})")
        return series[0][1] if series else None
