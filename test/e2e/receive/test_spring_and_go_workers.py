"""What test_workers.py leaves out for Spring and Go: their own ways to fail, their pools, and the example's JUnit test."""

import shutil
import subprocess

import pytest
from harness import cache, clients, limit, snippets

from receive.billing import url_of, with_workers
from receive.workers import java

pytestmark = [pytest.mark.release, pytest.mark.long]

SPRING_AND_GO = with_workers("spring-without-autocommit", "go")
DEAD = "SELECT ARRAY[attempts::text, last_error] FROM outbox.inbox WHERE state = 'dead' AND key ~ %s"


@SPRING_AND_GO
def test_a_handler_fails_in_the_way_of_its_language_or_gives_up_with_any_message(program, make_billing, variant):
    billing, way = make_billing(attempts=2), "panic" if variant == "go" else "rollback_only"
    billing.send("fails", **{way: True})
    billing.send("gives up", give_up="nul\0byte")
    billing.start(program)
    attempts, reason = billing.wait(DEAD, ["/fails$"])
    assert attempts == "2" and way.replace("_", "-") in reason
    attempts, reason = billing.wait(DEAD, ["/gives up$"])
    assert attempts == "1" and "nul byte" in reason
    assert billing.attempts() == []


@SPRING_AND_GO
def test_only_the_handlers_have_the_isolation_level_of_the_role_also_behind_pgbouncer(program, make_billing):
    billing = make_billing()
    cluster = billing.cluster
    cluster.sql("ALTER ROLE billing SET default_transaction_isolation = 'repeatable read'")
    cluster.sql("ALTER TABLE effects ADD isolation text DEFAULT current_setting('transaction_isolation')")
    for number in range(40):
        billing.send(number % 4, fail_until=int(number == 7))
    billing.start(program, through=billing.pgbouncer())
    billing.wait_effects(40)
    assert cluster.sql("SELECT DISTINCT isolation FROM effects") == [("repeatable read",)]


@with_workers("spring-with-one-connection")
def test_spring_extends_a_lease_and_takes_no_more_records_while_its_pool_is_exhausted(program, make_billing):
    billing = make_billing(timeout="3 s")
    billing.start(program, concurrency=4)
    busy, holder = billing.send_and_hold("a")
    surplus = billing.send("b")
    billing.wait_record(surplus, "true")
    end = billing.wait_record(busy, "next_attempt_at")
    billing.wait_record(busy, "next_attempt_at > %s", end)
    assert billing.wait_record(surplus, "ARRAY[attempts]") == [0]
    holder.close()
    billing.wait_effects(2)


def test_the_junit_test_of_the_spring_service_needs_neither_kafka_nor_the_preloaded_library(without_kafka, tmp_path):
    folder = shutil.copytree(java.EXAMPLE, tmp_path / "java", ignore=shutil.ignore_patterns("target"))
    try:
        jar = clients.package("java")
    except cache.Unavailable as reason:
        pytest.skip(str(reason))
    options = ["-q", "-B", f"-Dmaven.repo.local={cache.cached('maven-repository', lambda _: None)}"]  # Not the user's.
    install = snippets.snippet("workers.md#install").splitlines()[-1].split()
    subprocess.run([*install, *options], cwd=jar.parent, check=True, timeout=limit(300))
    cluster = without_kafka
    environment = cluster.environment() | {"SPRING_DATASOURCE_URL": f"jdbc:{url_of(cluster)}"}
    subprocess.run(["mvn", *options, "test"], cwd=folder, env=environment, check=True, timeout=limit(300))
    assert "Tests run: 1, Failures: 0, Errors: 0, Skipped: 0" in (folder / "target/surefire-reports/billing.BillingTest.txt").read_text()
    assert cluster.sql("TABLE balances") == cluster.sql("TABLE outbox.inbox") == []
