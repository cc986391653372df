"""A real API server of Kubernetes accepts the manifest of outbox-relay under the policy `restricted`. It runs no pod."""

import subprocess

import pytest
from harness import cache, free_ports, processes, wait_until
from harness.snippets import ROOT

MANIFEST = (ROOT / "relay/kubernetes.yaml").read_text()
PACKAGES = ["kubernetes-server", "kubernetes-client", "etcd"]


@pytest.fixture
def programs():
    def install(folder):
        cache.run("micromamba", "create", "-q", "-y", "-p", folder, "-c", "conda-forge", *PACKAGES)

    try:
        return cache.cached("kubernetes", install) / "bin"
    except cache.Unavailable as reason:
        pytest.skip(f"no API server of Kubernetes: {reason}")


@pytest.fixture
def kubectl(programs, tmp_path):
    """Runs kubectl for an API server on loopback, and for no cluster of the user's."""
    port = free_ports(3)
    clients, peers = f"http://127.0.0.1:{port + 1}", f"http://127.0.0.1:{port + 2}"
    subprocess.run(["openssl", "genrsa", "-out", tmp_path / "key", "2048"], check=True, capture_output=True)
    (tmp_path / "tokens").write_text("token,admin,admin,system:masters\n")
    etcd = ["etcd", "--data-dir=etcd", "--unsafe-no-fsync", f"--initial-cluster=default={peers}"]
    etcd += [f"--{kind}-client-urls={clients}" for kind in ("listen", "advertise")]
    etcd += [f"--{kind}-peer-urls={peers}" for kind in ("listen", "initial-advertise")]
    server = ["kube-apiserver", f"--etcd-servers={clients}", "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1"]
    server += [f"--secure-port={port}", "--cert-dir=.", "--token-auth-file=tokens", "--endpoint-reconciler-type=none"]
    server += ["--service-account-key-file=key", "--service-account-signing-key-file=key", "--service-account-issuer=test"]
    server += ["--service-cluster-ip-range=10.0.0.0/24"]
    settings = {"cwd": tmp_path, "env": {"PATH": str(programs), "HOME": str(tmp_path)}}

    def run(*arguments, text=None):
        connection = [f"--server=https://127.0.0.1:{port}", "--token=token", "--certificate-authority=apiserver.crt"]
        return subprocess.run(["kubectl", *connection, *arguments], input=text, capture_output=True, text=True, **settings)

    with open(tmp_path / "log", "w") as log:
        started = [subprocess.Popen(command, stdout=log, stderr=log, **settings) for command in (etcd, server)]
    try:
        wait_until(lambda: run("get", "--raw=/readyz").returncode == 0, 120, lambda: processes.tail(tmp_path / "log", 20), interval=1)
        yield run
    finally:
        for process in started:
            process.kill()
            process.wait()


@pytest.mark.release
def test_an_api_server_accepts_the_manifest_under_the_policy_restricted(kubectl):
    def apply(manifest):
        return kubectl("apply", "--namespace=shop", "--dry-run=server", "--warnings-as-errors", "--filename=-", text=manifest)

    assert kubectl("create", "namespace", "shop").returncode == 0
    assert kubectl("label", "namespace", "shop", "pod-security.kubernetes.io/warn=restricted").returncode == 0
    # The policy reads namespaces from a cache, and would accept anything until the label is there.
    wait_until(lambda: "restricted" in apply(MANIFEST.replace("runAsNonRoot: true", "runAsNonRoot: false")).stderr)
    assert "unknown field" in apply(MANIFEST.replace("readinessProbe", "readynessProbe")).stderr
    accepted = apply(MANIFEST)
    assert accepted.returncode == 0 and accepted.stdout.count("created") == 2, accepted.stderr
