"""The pages of the reference have the functions, views, settings and metrics of the catalog, and no others."""

import functools
import os
import re
import runpy

import pytest
from harness import snippets
from harness.source import TableSource

DOCS = snippets.ROOT / "docs"
PAGES = "\n".join((DOCS / page).read_text() for page in ("reference.md", "settings.md", "tables/reference.md"))
# Leaves out the examples, and the sections on functions that only the scripts for managed databases create.
REFERENCE = re.sub(r"```sql\n.*?```|^#+ Only in a managed database\n.*?(?=^#)", "", PAGES, flags=re.DOTALL | re.MULTILINE)

FUNCTIONS = """
    SELECT proname, pg_get_function_arguments(oid), pg_get_function_result(oid)
    FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace AND proname !~ '^_'"""
METRICS = """
    SELECT prosrc FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace AND proname ~ 'metric' AND probin IS NULL
    UNION ALL SELECT definition FROM pg_views WHERE schemaname = 'outbox' AND viewname ~ 'metric'"""
SETTINGS = "SELECT name, boot_val, unit, min_val, max_val, enumvals FROM pg_settings WHERE name LIKE 'outbox.%'"

# How the reference writes what the catalog prints. The private types only steer the choice among overloads.
SPELLINGS = {
    r"\bIN |::[^,]+": "",
    "timestamp with time zone": "timestamptz",
    r"outbox\._topic_name": "text",
    r"outbox\._headers": "jsonb",
    "'00:00:00'": "'0'",
    "'00:00:10'": "'10 s'",
    "'00:01:00'": "'1 min'",
}
UNITS = {None: 1, "B": 1, "kB": 2**10, "MB": 2**20, "GB": 2**30, "TB": 2**40, "ms": 1, "s": 1000, "d": 86_400_000}


def rows(text, header):
    """The cells of each row, from all tables whose header begins like this."""
    tables = re.findall(rf"^{re.escape(header)}.*\n.*\n((?:\|.*\n)+)", text, re.MULTILINE)
    return [row.strip("| ").split(" | ") for table in tables for row in table.splitlines()]


def inputs(function, arguments):
    """{"name type": its default, or ""}, in the order of the arguments."""
    for pattern, spelling in SPELLINGS.items():
        arguments = re.sub(pattern, spelling, arguments)
    if function == "enqueue":  # it takes any type for these two
        arguments = re.sub(r"\b(payload|key) [^ ,]+", r"\1", arguments)
        arguments = re.sub(r"\bkey,", "key DEFAULT NULL,", arguments)
    elif function in ("capture_schema", "mirror_schema"):
        arguments = re.sub("^schema text", "schema regnamespace", arguments)
    parts = [argument.partition(" DEFAULT ") for argument in arguments.split(", ") if argument and not argument.startswith("OUT ")]
    return {argument: default for argument, _, default in parts}


def template(function, arguments, result):
    """The signature as the reference writes it, with {} in place of the arguments."""
    call = f"outbox.{function}({{}})"
    if result is None:
        return f"CALL {call}"
    if result == "record":
        result = "({})".format(", ".join(re.findall(r"OUT (\w+)", arguments)))
    elif result.startswith("TABLE"):
        result = "setof ({})".format(", ".join(re.findall(r'(?:\(|, )"?(\w+)', result)))
    return call if result == "void" else f"{call} → {result.lower()}"


def argument_list(arguments):
    required = [argument for argument, default in arguments.items() if not default]
    optional = [f"{argument} = {default}" for argument, default in arguments.items() if default]
    brackets = [f"[{', '.join(optional)}]".replace(" = NULL", "")] if optional else []
    return ", ".join(required + brackets)


def amount(text, unit):
    """A number in bytes or milliseconds, where `unit` applies if it has none. Any other text is returned as it is."""
    number = re.fullmatch(r"(-?\d+) ?([a-zA-Z]+)?", text)
    return int(number[1]) * UNITS[number[2] or unit] if number else text


@pytest.mark.basic
def test_the_reference_has_the_signatures_of_the_catalog(warm):
    """Each "outbox.name(…)" counts as a signature, so a sentence that only mentions a call omits the schema."""
    functions = warm.execute(FUNCTIONS).fetchall()
    actual = {template(name, arguments, result).format(argument_list(inputs(name, arguments))) for name, arguments, result in functions}
    documented = re.findall(r"(?:CALL )?outbox\.\w+\(.*?\)(?: → (?:setof )?(?:\(.*?\)|[\w.]+))?", " ".join(REFERENCE.split()))
    assert set(documented) == actual


def test_the_pages_of_views_are_made_from_the_catalog(shared_cluster, database, cluster_of_sources, unique):
    """OUTBOX_WRITE_DOCS=1 writes the pages. The generator refuses a view that it does not list, and a column without a comment."""
    generator = runpy.run_path(str(snippets.ROOT / "site/views.py"))

    def views_of(query, *kinds):
        for kind in kinds:
            query(f"CREATE ROLE {unique}_{kind}; SELECT outbox.grant_{kind}('{unique}_{kind}')")
        return generator["read_views"](query, {f"{unique}_{kind}": f"{kind}s" for kind in kinds} | {"pg_monitor": "`pg_monitor`"})

    TableSource(cluster_of_sources, unique)
    extension = views_of(functools.partial(shared_cluster.sql, dbname=database), "producer", "subscriber", "operator")
    script = views_of(functools.partial(cluster_of_sources.sql, dbname=unique), "producer", "subscriber", "operator", "relay")
    cluster_of_sources.dropdb(unique)
    for page, text in generator["pages"](extension, script).items():
        if os.environ.get("OUTBOX_WRITE_DOCS") == "1":
            (DOCS / page).write_text(text)
        assert (DOCS / page).read_text() == text, "run OUTBOX_WRITE_DOCS=1 test/run e2e -k pages_of_views"


@pytest.mark.basic
def test_the_page_of_metrics_has_those_of_the_catalog(warm):
    """It reads their names from the code, since outbox.metrics lacks a metric that has no sample."""
    code = " ".join(text for (text,) in warm.execute(METRICS))
    documented = " ".join(row[0] for row in rows((DOCS / "metrics.md").read_text(), "| `outbox_…` |"))
    assert set(re.findall(r"`(\w+)`", documented)) == set(re.findall(r"'outbox_(\w+?)_?'", code))


@pytest.mark.basic
def test_the_reference_has_the_settings_of_the_catalog(shared_cluster):
    documented = {name.strip("`"): values for name, values, _ in rows(REFERENCE, "| setting | default (range) |")}
    settings = shared_cluster.sql(SETTINGS)
    assert set(documented) == {name for name, *_ in settings}
    for name, default, unit, lowest, highest, choices in settings:
        values = documented[name]
        assert amount(values.split()[0].strip("`"), unit) == amount(default or "empty", unit), name
        if choices:
            assert set(re.findall(r"`(\w+)`", values)) == set(choices), name
        if lowest:
            low, high = re.search(r"\((.+)–([^;)]+)", values).groups()
            low = "-1" if "; -1:" in values else low
            assert (amount(low, unit), amount(high, unit)) == (amount(lowest, unit), amount(highest, unit)), name
