"""The SQL of docs/tutorial.md runs in psql as it is written, and prints what the page shows. The README's SQL is tried too.

Only the broker's address and the names of topics are replaced, because other tests share the cluster and the broker.
"""

import json
import re

import pytest
from harness import snippets, wait_until

pytestmark = pytest.mark.manual

BLOCKS = re.findall(r"^```(sql|text)\n(.*?)^```", (snippets.ROOT / "docs" / "tutorial.md").read_text(), re.MULTILINE | re.DOTALL)
END_OF_BLOCK = "-- end of block --"


def rows(output):
    """The cells of psql's aligned tables, headings included, without the rules and the padding."""
    return [[cell.strip() for cell in line.split("|")] for line in output.splitlines() if line.strip("-+ ")]


def run_in_one_session(cluster, database, blocks, check=True):
    """What each block prints, up to the first that fails."""
    script = "".join(f"{block}\\echo '{END_OF_BLOCK}'\n" for block in blocks)
    options = ("-X", "-q", "-v", "ON_ERROR_STOP=1", "-P", "footer=off")
    done = cluster.run("psql", *options, "-d", database, "-f", "-", input=script, check=check)
    assert "WARNING" not in done.stderr
    return done.stdout.split(END_OF_BLOCK)[:-1]


def repeat_until_shown(cluster, database, block, shown):
    def printed():
        return [rows(output) for output in run_in_one_session(cluster, database, [block], check=False)]

    wait_until(lambda: printed() == [rows(shown)], 60, printed, interval=0.5)


@pytest.mark.basic
def test_the_tutorial_does_what_it_says(shared_cluster, empty_database, kafka, unique):
    prefix = f"{unique}."
    kafka.create_topic(f"{prefix}orders", partitions=1)
    replacements = {
        "'acks'": f"'{kafka.create_topic(f'{prefix}acks')}'",
        "127.0.0.1:9092": kafka.bootstrap,
        "'orders'": f"'{prefix}orders'",
        '"orders"': f'"{prefix}orders"',
        "'odrers'": f"'{prefix}odrers'",
    }
    blocks = [block for language, block in BLOCKS if language == "sql"]
    for written, replacement in replacements.items():
        assert any(written in block for block in blocks)
        blocks = [block.replace(written, replacement) for block in blocks]
    printed = run_in_one_session(shared_cluster, empty_database, blocks)

    # A block of text shows the output of the SQL block before it.
    outputs = iter(printed)
    for language, block in BLOCKS:
        if language == "sql":
            output = rows(next(outputs).replace(prefix, ""))
            assert ["f"] not in output, f"a wait has timed out in\n{block}"
        else:
            assert output == rows(block)

    # The order that was rolled back is missing, and the dead letter has arrived under its own id.
    orders = kafka.read_all(f"{prefix}orders")
    assert [(record.key, record.header("type"), json.loads(record.value)) for record in orders] == [
        (b"41", b"OrderPlaced", {"order": 41}),
        (b"43", b"OrderPlaced", {"order": 43}),
        (b"43", b"OrderShipped", {"order": 43}),
    ]
    assert orders[-1].id == shared_cluster.value("SELECT message_id::text FROM outbox.settled_dead_letters", dbname=empty_database)


def test_the_readme_sends_receives_and_acknowledges_a_message(shared_cluster, empty_database, kafka, unique):
    topic, acks = kafka.create_topic(unique), kafka.create_topic(f"{unique}.acks")
    readme = (snippets.ROOT / "README.md").read_text().replace("127.0.0.1:9092", kafka.bootstrap)
    readme = readme.replace("'orders'", f"'{topic}'").replace("'acks'", f"'{acks}'")
    pay, send, receive, look = re.findall(r"^```sql\n(.*?)^```", readme, re.MULTILINE | re.DOTALL)
    run_in_one_session(shared_cluster, empty_database, [send, receive])
    repeat_until_shown(shared_cluster, empty_database, look, "key | state\n42 | acked")
    assert shared_cluster.value("TABLE invoices", dbname=empty_database) == {"id": 42, "status": "placed"}
    shared_cluster.psql(pay, empty_database)
    wait_until(lambda: [json.loads(record.value)["status"] for record in kafka.read_all(topic)] == ["placed", "paid"])
