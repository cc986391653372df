"""Debian's Prometheus. Its package is unpacked into the user's cache, because installing it would start a service."""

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

RULES = ROOT / "console" / "prometheus-rules.yml"
DASHBOARD = ROOT / "console" / "grafana-dashboard.json"


def _unpack(folder):
    with cache.scratch() as downloads:
        cache.run("apt-get", "download", "prometheus", cwd=downloads)
        cache.run("dpkg-deb", "--extract", *downloads.glob("*.deb"), folder)


def program(name):
    """prometheus or promtool: an installed one, or else Debian's. The test is skipped without it."""
    try:
        found = shutil.which(name) or shutil.which(name, path=cache.cached("prometheus", _unpack) / "usr" / "bin")
    except cache.Unavailable as reason:
        pytest.skip(f"there is no {name}: {reason}")
    return found or pytest.skip(f"there is no {name}")


def promtool(*arguments, input=""):
    done = subprocess.run([program("promtool"), *arguments], input=input, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


class Prometheus(Resource):
    """Scrapes one console and evaluates the shipped rules. A scrape may take no longer than its interval."""

    def __init__(self, console):
        self.port = processes.free_port()
        command = [program("prometheus"), "--config.file=config.yml", "--storage.tsdb.path=data"]
        command.append(f"--web.listen-address=127.0.0.1:{self.port}")
        self._folder = processes.make_folder("prometheus-")
        target = {"targets": [f"127.0.0.1:{console.port}"], "labels": {"database": "shop"}}
        config = {
            "global": {"scrape_interval": "3s", "evaluation_interval": "1s"},
            "rule_files": [str(RULES)],
            "scrape_configs": [{"job_name": "outbox", "static_configs": [target]}],
        }
        (self._folder / "config.yml").write_text(json.dumps(config))
        with open(self._folder / "log", "w") as log:
            self._process = subprocess.Popen(command, cwd=self._folder, stdout=log, stderr=log)
        self.register()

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

    def log_sections(self):
        return [("log of Prometheus", processes.tail(self._folder / "log"))]

    def close(self):
        self.unregister()
        self._process.kill()
        self._process.wait()
        processes.remove_folder(self._folder)
