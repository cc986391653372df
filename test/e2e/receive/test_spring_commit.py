"""With plain JDBC, the Spring worker sends COMMIT together with the completion of a record."""

import json

import pytest

from receive.billing import DEATH, with_workers

pytestmark = [pytest.mark.release, pytest.mark.long]
TRACED = {"logging.level.org.postgresql.core.v3": "trace", "spring.datasource.hikari.data-source-properties.prepareThreshold": 5}


@with_workers("spring-jdbc")
def test_the_commit_takes_no_round_trip_unless_a_synchronization_must_run_before_it(program, make_billing, tmp_path):
    billing = make_billing(attempts=1)
    billing.cluster.sql("ALTER TABLE effects ADD UNIQUE (n) DEFERRABLE INITIALLY DEFERRED")
    in_listener = billing.send("a", before_commit=["SELECT 1 / 0"])
    in_commit = billing.send("b", after=["INSERT INTO effects (n) VALUES (2)"])
    sent = [billing.send("c") for _ in range(10)]
    with (tmp_path / "log").open("w") as log:
        billing.start(program, concurrency=1, log=log, SPRING_APPLICATION_JSON=json.dumps(TRACED))
    assert "division by zero" in billing.wait_record(in_listener, DEATH)[2]
    assert "duplicate key" in billing.wait_record(in_commit, DEATH)[2]
    billing.wait_effects(len(sent))
    billing.process.terminate()
    billing.wait_exit()
    assert billing.attempts() == [(n, 1) for n in sent]

    of_handlers = "".join(line for line in (tmp_path / "log").read_text().splitlines(keepends=True) if "outbox-handler]" in line)
    of_last_record = of_handlers[of_handlers.rindex('query="BEGIN"') :]
    assert of_last_record.count("FE=> Sync") == 4, "the opening, the handler's two statements, and the closing"
    assert "FE=> Parse" not in of_last_record
