"""The scripts among a team's other tools: migrations, Debezium, backups. test_source_real_tools.py runs the tools themselves."""

import itertools
import json
import re
import subprocess
import textwrap

import pytest
from harness.snippets import ROOT, snippet
from harness.source import Source, TableSource, events_script, source_script, taking
from psycopg import errors

from managed.test_source_rights import calls_that_go_through
from upgrade.test_source_versions import END_OF_STEPS

# ---- placeholders


def assert_captures_work(source):
    """These are the results that were wrong after Alembic had written NULL for each :word."""
    source.sql("""CREATE TABLE users (id integer PRIMARY KEY, note text, pin text, twin text GENERATED ALWAYS AS (pin) STORED);
                  SELECT outbox.capture('users', format => 'debezium', exclude => '{pin}'); INSERT INTO users VALUES (1, 'a', 'secret')""")
    payload = json.loads(source.value("SELECT payload FROM outbox.messages WHERE topic = 'public.users'"))
    assert (payload["after"], payload["transaction"]) == ({"id": 1, "note": "a"}, None)
    assert json.loads(source.value("SELECT outbox.avro_schema('users')"))["fields"][-1]["default"] is None


@pytest.mark.basic
def test_sqlalchemy_finds_no_parameter_in_the_scripts():
    assert re.findall(r"(?<![:\w\\]):\w+", events_script() + source_script()) == []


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
            source.sql(re.sub(pattern, replacement, events_script()))


@pytest.mark.release
def test_the_script_works_with_crlf_with_indentation_and_without_its_comments(managed, unique):
    script = re.sub(r"(?m)^ *--.*\n|  -- .*", "", source_script())
    assert_captures_work(Source(managed, unique, script=textwrap.indent(script, "\t").replace("\n", "\r\n")))


# ---- Debezium


def assert_debezium_can_start(source):
    """Debezium 3.6 fails on an enum without values. Its publication of all tables makes an UPDATE need a replica identity."""
    assert source.sql("SELECT typname FROM pg_type WHERE typtype = 'e' AND oid NOT IN (SELECT enumtypid FROM pg_enum)") == []
    assert not source.sql("""
        SELECT relname FROM pg_class WHERE relnamespace = 'outbox'::regnamespace AND relkind = 'r' AND relpersistence = 'p'
        AND relreplident <> 'f' AND pg_get_replica_identity_index(oid) IS NULL""")


def test_the_script_has_nothing_that_stops_debezium(managed, unique):
    assert_debezium_can_start(Source(managed, f"{unique}_small"))
    assert_debezium_can_start(TableSource(managed, f"{unique}_whole"))


# ---- backups and readers


def load(source, script):
    """Returns the warnings, each as (message, hint)."""
    warnings = []
    with source.connect("owner") as session:
        session.add_notice_handler(lambda notice: warnings.append((notice.message_primary, notice.message_hint)))
        session.execute(script)
    return warnings


def with_a_later_table():
    """The whole script of a later version, with a table and a sequence that no list of ours knows."""
    assert source_script().count(END_OF_STEPS) == 1
    return source_script().replace(END_OF_STEPS, f"CREATE TABLE outbox._later (id serial PRIMARY KEY);\n{END_OF_STEPS}")


@pytest.mark.release
def test_the_first_load_warns_a_backup_role_and_its_remedy_outlasts_an_update(managed, unique):
    source = Source(managed, unique)
    backup, writer, partial = (f"{unique}_{name}" for name in ("backup", "writer", "partial"))
    managed.sql(f"CREATE ROLE {backup} LOGIN; CREATE ROLE {writer}; CREATE ROLE {partial}")
    source.sql(f"""DROP SCHEMA outbox CASCADE; ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO {backup};
                   ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO {writer}; CREATE TABLE orders ()""")
    ((message, hint),) = load(source, events_script())
    assert message.startswith(f"role {backup} cannot read the schema outbox")
    source.sql(hint.partition(": ")[2] + f"; GRANT SELECT ON outbox._outgoing TO {partial}")
    assert "COPY outbox._outgoing" in managed.run("pg_dump", "-U", backup, "--data-only", unique).stdout
    assert load(source, with_a_later_table()) == []
    assert "COPY outbox._later" in managed.run("pg_dump", "-U", backup, "--data-only", unique).stdout
    assert not source.value("SELECT has_table_privilege(%s, 'outbox._later', 'SELECT')", [partial])


WITH_ROWS_IN_VIEWS = """
CREATE TABLE t (id integer PRIMARY KEY); CREATE TABLE keyless (); SELECT outbox.capture_schema('public', follow => true);
INSERT INTO t VALUES (1); ALTER TABLE t DISABLE TRIGGER USER"""


def test_a_role_with_pg_read_all_data_reads_the_public_views_and_cannot_write(managed, unique):
    source = TableSource(managed, unique)
    source.sql(WITH_ROWS_IN_VIEWS)
    managed.sql(f"CREATE ROLE {unique} LOGIN IN ROLE pg_read_all_data")
    for (view,) in source.sql("SELECT viewname FROM pg_views WHERE schemaname = 'outbox' AND viewname !~ '^_'"):
        source.sql(f"TABLE outbox.{view}", user=unique)
    assert "disabled" in source.value("SELECT problem FROM outbox.captures", user=unique)
    assert calls_that_go_through(source, unique) == {"_has_dead_letters"}


# ---- a dump without data


def restore_without_data(source):
    dump = source.cluster.dump("--schema-only", dbname=source.dbname)
    source.sql("DROP SCHEMA outbox CASCADE")
    source.cluster.restore(dump, source.dbname)
    return source


@pytest.fixture
def without_data(managed, unique):
    return restore_without_data(Source(managed, unique))


def test_after_a_dump_without_data_the_default_settings_hold_and_can_be_changed(without_data):
    source = without_data
    both = "SELECT outbox.enqueue('t', 'x', dedup_key => 'k'), outbox.consume_once('c', 'm')"
    ((first, _),) = source.sql(both, user="app")
    source.sql("UPDATE outbox._seen SET seen_at = now() - interval '30 days'")
    ((second, is_new),) = source.sql(both, user="app")
    assert (second == first, is_new) == (False, True)
    source.sql("UPDATE outbox._seen SET seen_at = now() - interval '2 days'; SELECT outbox._forget_old_keys(10)")
    assert source.sql("SELECT key FROM outbox._seen") == [("m",)]

    retentions = "SELECT outbox._retention_of('d'), outbox._retention_of('c')"
    defaults = source.sql(retentions)
    with pytest.raises(errors.ObjectNotInPrerequisiteState) as refusal:
        source.sql("UPDATE outbox.settings SET inbox_retention = '1 day'")
    source.sql(refusal.value.diag.message_hint.partition(": ")[2])
    assert source.sql(retentions) == defaults
    source.sql("UPDATE outbox.settings SET inbox_retention = '1 day'")
    assert source.value("SELECT outbox.consume_once('c', 'm')", user="app")


@pytest.mark.parametrize(
    "dumped", [pytest.param(Source, marks=pytest.mark.release), TableSource], ids=["small, and then the whole one", "whole"]
)
def test_the_other_tables_that_the_script_fills_get_their_rows_again_after_a_dump_without_data(dumped, managed, unique):
    def filled(source):
        tables = source.sql("SELECT tablename FROM pg_tables WHERE schemaname = 'outbox'")
        return {table for (table,) in tables if source.value(f"SELECT count(*) FROM outbox.{table}")}

    without_data = restore_without_data(dumped(managed, unique))
    if dumped is Source:
        without_data.sql(source_script())
    assert_captures_work(without_data)
    without_data.sql(f"{taking('me')}; SELECT outbox._captured_tables('me', '', 0, '{{}}')", user="relay")
    assert filled(TableSource(managed, f"{unique}_new")) - filled(without_data) == {"settings"}


# ---- Supabase


def test_a_function_of_an_exposed_schema_enqueues_for_a_role_without_rights(managed, unique):
    source = Source(managed, unique)
    managed.sql("CREATE ROLE anon LOGIN; CREATE ROLE authenticated LOGIN")
    source.sql("ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON FUNCTIONS TO anon, authenticated")
    source.sql(snippet("providers.md#supabase"))
    source.sql("SELECT send_feedback('good')", user="authenticated")
    for user, call in [("anon", "send_feedback('bad')"), ("authenticated", "outbox.enqueue('other', 'bad')")]:
        with pytest.raises(errors.InsufficientPrivilege):
            source.sql(f"SELECT {call}", user=user)
    assert source.sql("SELECT topic, payload FROM outbox.messages") == [("feedback", '{"text": "good"}')]
