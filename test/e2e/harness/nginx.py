"""Debian's nginx as a reverse proxy with TLS. It is only unpacked, since installing it would start a server."""

import socket
import subprocess

import pytest

from . import cache, processes
from .resources import Resource
from .waiting import wait_until


def program():
    def fill(folder):
        cache.run("env", "-C", folder, "apt-get", "download", "nginx")
        cache.run("dpkg", "-x", *folder.glob("*.deb"), folder)

    try:
        return cache.cached("nginx", fill) / "usr/sbin/nginx"
    except cache.Unavailable as reason:
        pytest.skip(f"nginx: {reason}")


class Nginx(Resource):
    """Its certificate is signed by nobody."""

    def __init__(self, port, location):
        nginx = program()
        folder = self._folder = processes.make_folder("nginx-")
        files = ["-keyout", folder / "key.pem", "-out", folder / "certificate.pem"]
        cache.run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=127.0.0.1", *files)
        paths = "".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        (folder / "nginx.conf").write_text(f"""
            daemon off; master_process off; pid nginx.pid; events {{}}
            http {{
              access_log off; {paths}
              server {{ listen 127.0.0.1:{port} ssl; ssl_certificate certificate.pem; ssl_certificate_key key.pem; {location} }}
            }}""")
        self._process = subprocess.Popen([nginx, "-p", folder, "-c", "nginx.conf", "-e", "stderr"])

        def listens():
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        wait_until(listens)

    def close(self):
        with self._process:
            self._process.terminate()
        processes.remove_folder(self._folder)
