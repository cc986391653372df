"""The extension safeupdate refuses UPDATE and DELETE without WHERE, also inside functions. Write WHERE true to change all rows.

Debian does not package safeupdate, and no test runs all of our statements, so this one reads the sources.
"""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
SUFFIXES = (".sql", ".cpp", ".hpp")
CHANGE = re.compile(r"\bDELETE\s+FROM\b|(?<!DO )\bUPDATE\s+(?:[^\s;]+\s+){1,4}?SET\b")
CPP_TOKEN = re.compile(r'''//[^\n]*|'(?:\\.|[^'\\])'|R"(\w*)\((?P<raw>.*?)\)\1"|"(?P<plain>(?:\\.|[^"\\])*)"|(?P<end>;)''', re.DOTALL)
SQL_TOKEN = re.compile(r"'[^']*'|\$\w*\$|[();]|\bWHERE\b")


def strings_of(cpp):
    """The string literals of each C++ statement, joined by a placeholder where code stands between them."""
    for macro, literal in re.findall(r'^#define (\w+) (".*")$', cpp, re.MULTILINE):
        cpp = cpp.replace(macro, literal)
    text, end = [], 0
    for token in CPP_TOKEN.finditer(cpp):
        text += [" _ " if cpp[end : token.start()].strip() else "", token["raw"] or token["plain"] or token["end"] or ""]
        end = token.end()
    return "".join(text)


def has_where(sql, start):
    depth = 0
    for token in SQL_TOKEN.finditer(sql, start):
        depth += {"(": 1, ")": -1}.get(token[0], 0)
        if depth < 0 or token[0][0] in ";$" or ";\n" in token[0]:  # the last: a quote has ended the string of an EXECUTE
            return False
        if depth == 0 and token[0] == "WHERE":
            return True
    return False


def without_where(text, suffix):
    sql = re.sub(r"-- .*|HINT = '[^']*'", "", text if suffix == ".sql" else strings_of(text))
    return [sql[change.start() :][:100] for change in CHANGE.finditer(sql) if not has_where(sql, change.end())]


def test_every_update_and_delete_has_a_where_clause():
    files = [path for folder in ("src", "upgrade", "console") for path in (ROOT / folder).rglob("*") if path.suffix in SUFFIXES]
    assert files
    assert [(str(path.relative_to(ROOT)), found) for path in files for found in without_where(path.read_text(), path.suffix)] == []


@pytest.mark.parametrize(("suffix", "text"), [
    (".sql", "DELETE FROM t@; SELECT WHERE a"),
    (".sql", "UPDATE t AS u\nSET a = (SELECT 1 WHERE b)@ -- WHERE\n;"),
    (".sql", "WITH gone AS (DELETE FROM t@ RETURNING a) SELECT FROM gone WHERE a"),
    (".sql", "EXECUTE format('DELETE FROM %s@', t);\nEXECUTE 'SELECT WHERE a';"),
    (".cpp", 'sql("UPDATE " + table + " SET "\n"a = 1@"); sql("SELECT WHERE a");'),
    (".cpp", 'sql(R"(DELETE FROM t@)");'),
])
def test_a_where_clause_of_something_else_does_not_count(suffix, text):
    assert without_where(text.replace("@", ""), suffix)
    assert not without_where(text.replace("@", " WHERE true"), suffix)
