"""The public names of the last release still exist. Those of earlier ones follow, since each release has passed this."""

import collections
import re
import types

import pytest
from harness import cache, released
from harness.snippets import ROOT
from harness.source import Source, TableSource

Function = collections.namedtuple("Function", "name result arguments")
Argument = collections.namedtuple("Argument", "name type default")
FUNCTIONS = """
SELECT proname, pg_get_function_result(oid),
       ARRAY(SELECT ARRAY[proargnames[position], type::regtype::text, pg_get_function_arg_default(oid, position::integer)]
             FROM unnest(proargtypes) WITH ORDINALITY AS argument (type, position) ORDER BY position)
FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace AND NOT proname ^@ '_'
"""
FORMER_DEFAULTS = set()  # The rows of settings whose default has changed. The changelog has a step for each.
COLUMNS_AND_SETTINGS = """
SELECT format('%s.%s %s', c.relname, a.attname, format_type(a.atttypid, a.atttypmod))
FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
WHERE c.relnamespace = 'outbox'::regnamespace AND c.relkind IN ('v', 'r', 'c') AND NOT c.relname ^@ '_'
UNION ALL
SELECT concat_ws(' ', name, boot_val, unit, min_val, max_val) FROM pg_settings WHERE name ^@ 'outbox.'
"""


def metrics_with_labels(text):
    """Each name alone, and with each of its labels."""
    text = text.replace(", LANE,", f", {re.search('^LANE = (.*)', text, re.MULTILINE)[1]},")
    rows = re.findall(r'^ +\("(\w+)", "([\w ]*)"', text, re.MULTILINE)
    return [f"{name} {label}" for name, labels in rows for label in ["", *labels.split()]]


NAMES = {
    "codes": ("src/code.hpp", re.compile(r"\bX\((\w+)\)").findall),
    "alerts": ("src/operate/alert/rule.sql", re.compile(r"\('(\w+)', (?:interval |'|NULL)").findall),
    "metrics": ("console/exporter_queries.py", metrics_with_labels),
    "flags": ("console/options.cpp", re.compile(r'"(--[a-z-]+)"').findall),
    "variables": ("relay/outbox-relay.1", re.compile(r"\bOUTBOX_\w+").findall),
}


@pytest.mark.parametrize("kind", NAMES)
def test_no_name_of_the_last_release_is_gone(kind):
    file, find = NAMES[kind]
    try:
        old = cache.run("git", "-c", "safe.directory=*", "show", f"{released.COMMITS[released.LAST]}:{file}", cwd=ROOT)
    except cache.Unavailable:
        pytest.skip("the last release is not in the history of this checkout")
    assert len(set(find(old))) > 5
    assert set(find(old)) - set(find((ROOT / file).read_text())) == set()


def functions_of(database):
    def argument(name, type_, default):
        type_ = "text" if type_ == "outbox._topic_name" else type_
        return Argument(name, type_, default and re.sub(r"^NULL::.*", "NULL", default))

    rows = database.sql(FUNCTIONS)
    return [Function(name, result, [argument(*one) for one in arguments]) for name, result, arguments in rows]


def is_same(old, new):
    """A required argument may become optional. A default may become NULL, with which the function itself chooses the value."""
    return old[:2] == new[:2] and (old.default is None or new.default in (old.default, "NULL"))


def is_extended(old, new):
    further = new.arguments[len(old.arguments) :]
    kept = len(new.arguments) >= len(old.arguments) and all(map(is_same, old.arguments, new.arguments))
    return kept and all(argument.default for argument in further)


def lost_functions(before, now):
    """Those of `before` whose calls no function of `now` takes."""
    return [old for old in before if not any((new.name, new.result) == (old.name, old.result) and is_extended(old, new) for new in now)]


def assert_all_is_kept(old, new):
    functions, others = functions_of(old), set(old.sql(COLUMNS_AND_SETTINGS))
    assert len(functions) > 30 and len(others) > 100
    assert lost_functions(functions, functions_of(new)) == []
    assert others - set(new.sql(COLUMNS_AND_SETTINGS)) - FORMER_DEFAULTS == set()


@pytest.mark.parametrize(
    ("arguments", "is_kept"),
    [
        ("a text, b integer DEFAULT 1, c text DEFAULT NULL", True),
        ("a text DEFAULT NULL, b integer DEFAULT NULL", True),
        ("a text, b integer DEFAULT 2", False),
        ("a text, b integer", False),
        ("a text, b bigint DEFAULT 1", False),
        ("a text, c integer DEFAULT 1", False),
        ("a text, c text DEFAULT NULL, b integer DEFAULT 1", False),
        ("a text", False),
    ],
)
def test_the_comparison_allows_only_what_keeps_a_call_working(cluster_of_sources, arguments, is_kept):
    def functions_with(arguments):
        with cluster_of_sources.connect() as session, session.transaction(force_rollback=True):
            session.execute(f"CREATE SCHEMA outbox; CREATE FUNCTION outbox.f({arguments}) RETURNS integer RETURN 1")
            return functions_of(types.SimpleNamespace(sql=session.execute))

    assert (lost_functions(functions_with("a text, b integer DEFAULT 1"), functions_with(arguments)) == []) == is_kept


@pytest.mark.long
@pytest.mark.timeout(1800)  # Only the compiled release has its settings.
def test_the_extension_keeps_each_function_column_and_setting(install, make_cluster, cluster):
    old = make_cluster(pg_config=install(released.LAST))
    for server in (old, cluster):
        server.create_extension()
    assert_all_is_kept(old, cluster)


@pytest.mark.parametrize("kind", [Source, TableSource])
def test_the_script_keeps_each_function_and_column(cluster_of_sources, unique, kind):
    old = Source(cluster_of_sources, f"{unique}_old", script=(released.scripts(released.LAST) / kind.SCRIPT).read_text())
    assert_all_is_kept(old, kind(cluster_of_sources, unique))
