"""outbox-source.sql among a team's other tools: migrations, Debezium, backups. test_source_real_tools.py runs the tools themselves."""

import itertools
import json
import re
import subprocess
import textwrap

import pytest
from harness import Cluster
from harness.snippets import ROOT
from harness.source import WITHOUT_LIBRARY, Source, source_script
from psycopg import errors


@pytest.fixture(scope="module")
def managed():
    with Cluster(WITHOUT_LIBRARY) as cluster:
        yield cluster


# ---- placeholders


def assert_captures_work(source):
    """These are the results that were wrong after Alembic had written NULL for each :word."""
    source.sql("""CREATE TABLE users (id integer PRIMARY KEY, note text, pin text, twin text GENERATED ALWAYS AS (pin) STORED);
                  SELECT outbox.capture('users', format => 'debezium', exclude => '{pin}'); INSERT INTO users VALUES (1, 'a', 'secret')""")
    payload = json.loads(source.value("SELECT payload FROM outbox.messages WHERE topic = 'public.users'"))
    assert (payload["after"], payload["transaction"]) == ({"id": 1, "note": "a"}, None)
    assert json.loads(source.value("SELECT outbox.avro_schema('users')"))["fields"][-1]["default"] is None


@pytest.mark.basic
def test_sqlalchemy_finds_no_parameter_in_the_script():
    assert re.findall(r"(?<![:\w\\]):\w+", source_script()) == []


@pytest.mark.parametrize("text", ["'\"default\":null'", "names[:n]", "names[:$1]", "-- a :word", r"'\:'", "'%(name)s'", "'${name}'"])
def test_the_build_refuses_a_new_placeholder(text, tmp_path):
    part = tmp_path / "part.sql"
    part.write_text(f"SELECT names[1:n]::text;\nSELECT {text};\n")
    make = ["make", "-s", "-C", ROOT, "source-sql", f"BUILD={tmp_path}", f"SOURCE_PARTS={part}"]
    done = subprocess.run(make, capture_output=True, text=True, check=False)
    assert re.findall(r"part.sql:(\d+): \w+ finds a placeholder", done.stderr) == ["2"]
    assert (done.returncode, [*tmp_path.iterdir()]) == (2, [part])


def test_the_script_refuses_to_run_after_a_tool_has_replaced_placeholders(managed, unique):
    source, numbers = Source(managed, unique), itertools.count(1)
    for pattern, replacement in [(r"\?", lambda _: f"${next(numbers)}"), (r"\?", "NULL"), (r"(?<!:):[a-z]\w*", "NULL"), ("%(?=s)", "%%")]:
        with pytest.raises(errors.SyntaxError, match="was changed on its way"):
            source.sql(re.sub(pattern, replacement, source_script()))


def test_the_script_works_with_crlf_with_indentation_and_without_its_comments(managed, unique):
    script = re.sub(r"(?m)^ *--.*\n|  -- .*", "", source_script())
    assert_captures_work(Source(managed, unique, script=textwrap.indent(script, "\t").replace("\n", "\r\n")))
