"""A keystore that an old keytool has written."""

import subprocess

import pytest
from harness import install_outbox, wait_until


@pytest.mark.release
def test_a_keystore_with_rc2_names_the_option_with_which_it_is_read(cluster, embedded):
    store = cluster.data / "client.p12"
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop -keyout -"
    pem = subprocess.run(new.split(), capture_output=True, check=True).stdout
    (cluster.data / "client.pem").write_bytes(pem)
    export = ["openssl", "pkcs12", "-export", "-legacy", "-in", cluster.data / "client.pem", "-passout", "pass:hunter2", "-out", store]
    if subprocess.run(export, capture_output=True).returncode != 0:
        pytest.skip("this OpenSSL has no legacy provider")
    store.chmod(0o644)
    login = {"ssl.keystore.location": store, "ssl.keystore.password": "hunter2"}
    install_outbox(cluster, embedded, options={"security.protocol": "SSL"}, user_mapping=login)

    def reason():
        return cluster.value("SELECT coalesce(max(reason), '') FROM outbox.workers")

    wait_until(lambda: "ssl.providers=default,legacy" in reason(), 30, reason)
    cluster.sql("""ALTER SERVER kafka OPTIONS (ADD "ssl.providers" 'default,legacy')""")
    # The broker speaks no TLS, so a handshake that fails shows that the keystore was read.
    wait_until(lambda: embedded.bootstrap.split(",")[0] in reason(), 30, reason)
