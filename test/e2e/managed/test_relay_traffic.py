"""What an idle outbox-relay costs where traffic is paid for."""

import time

import pytest
from harness import wait_until
from harness.relay_command import Machine
from harness.source import WITHOUT_LIBRARY, Source, TableSource
from harness.wire import Wire

from .numbered import pass_a_record

pytestmark = [pytest.mark.release, pytest.mark.long, pytest.mark.xdist_group("console")]

SECONDS = 60  # All that a relay does by itself recurs within that time. A slow machine makes only fewer requests.
MOST_BYTES_A_SECOND = 1e9 / (30 * 86_400)


def test_an_idle_relay_exchanges_less_than_a_gigabyte_a_month_and_finds_the_first_subscription(make_cluster, closing, kafka, orders):
    cluster = make_cluster(WITHOUT_LIBRARY)
    plain, with_tables = Source(cluster), TableSource(cluster, "tables")
    with_tables.sql("CREATE SCHEMA shop; GRANT USAGE ON SCHEMA shop TO relay")
    with_tables.sql(";".join(f"CREATE TABLE shop.t{n} (id int PRIMARY KEY, v text)" for n in range(50)))
    with_tables.sql("SELECT outbox.capture_schema('shop', topic_prefix => %s)", [f"{orders}."])
    machine = closing(Machine(kafka))
    wires = [closing(Wire(cluster)) for _ in range(2)]
    for source, wire in zip((plain, with_tables), wires, strict=True):
        machine.start(f"{source.conninfo} port={wire.port}", OUTBOX_READ_TOPICS=orders).wait_ready()
    wait_until(lambda: f"{orders}.shop.t49" in kafka.admin.list_topics(timeout=30).topics, 60)

    def are_cheap():
        before, began = [wire.payload for wire in wires], time.monotonic()
        time.sleep(SECONDS)
        rates.append([(wire.payload - start) / (time.monotonic() - began) for wire, start in zip(wires, before, strict=True)])
        return max(rates[-1]) < MOST_BYTES_A_SECOND

    rates = []
    time.sleep(12)  # A relay that has just started asks more often.
    assert are_cheap() or are_cheap(), rates
    print(rates)
    plain.sql("SELECT outbox.subscribe_inbox('s', %s)", [orders])
    pass_a_record(plain, orders)
