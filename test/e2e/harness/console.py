"""outbox-console on a free port, and requests as its page sends them."""

import contextlib
import fcntl
import functools
import http.client
import json
import os
import subprocess
import urllib.parse

from . import cpu_time
from .embedded_kafka import ROOT
from .resources import Resource
from .sizes import size
from .waiting import limit


@functools.cache
def program():
    """Builds the console of this checkout; tests that run at once take turns."""
    (ROOT / "build").mkdir(exist_ok=True)
    with open(ROOT / "build" / "console.lock", "w") as lock, cpu_time.shared_work():
        fcntl.flock(lock, fcntl.LOCK_EX)
        subprocess.run(["make", "-s", "-C", ROOT, "console", *size(["CONSOLE_OPTIMIZE=-O0"], [])], check=True)
    return ROOT / "build" / "outbox-console"


def request(port, method, path, body=None, headers=None):
    """One request to 127.0.0.1. The response has its body in `text`."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=limit(30))) as connection:
        connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        response.text = response.read().decode()
        return response


class Console(Resource):
    """One process; close() ends it. `more`: the connection strings of further databases.

    A browser opens `link`, which is `url` with the secret. With --login there is no secret, and the two are the same.
    """

    def __init__(self, cluster, dbname="postgres", user="postgres", more=(), flags=(), environment=None):
        conninfo = f"host={cluster.host} port={cluster.port} dbname={dbname} user={user}"
        command = [program(), "--port", "0", *flags, conninfo, *more]
        self._process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=os.environ | (environment or {}))
        self.url = self._process.stdout.readline().split()[-1]
        self.link = self.url if "--login" in flags else self._process.stdout.readline().split()[-1]
        self.secret = self.link.partition("?secret=")[2]
        self.port = urllib.parse.urlsplit(self.url).port

    def request(self, method, path, body=None, headers=None):
        """Sends the headers of the page; `headers` replaces some, and None leaves one out."""
        given = {"Outbox-Console": self.secret or "1", "Origin": self.url.rstrip("/")} | (headers or {})
        return request(self.port, method, path, body, {name: value for name, value in given.items() if value is not None})

    def get(self, name, **parameters):
        """The JSON of an answer that must succeed."""
        response = self.request("GET", f"/api/{name}?{urllib.parse.urlencode(parameters)}")
        assert response.status == 200, response.text
        return json.loads(response.text)

    def post(self, name, headers=None, **body):
        return self.request("POST", f"/api/{name}", json.dumps(body), headers)

    def metrics(self):
        return request(self.port, "GET", "/metrics")

    def end_and_read_log(self):
        self._process.terminate()
        return [json.loads(line) for line in self._process.stdout]

    def close(self):
        with self._process:
            self._process.terminate()
