"""Each alert, code and SQLSTATE has an entry in docs/codes.md or docs/tables/codes.md."""

import re

from harness.snippets import ROOT

PAGES = ("codes.md", "tables/codes.md")
CAUGHT_AT_ONCE = "OX000"  # It only rolls a subtransaction back, and no user sees it.

# Where SQL makes up a value of a column `code`. The other values come from src/code.hpp.
CODES_IN_SQL = (
    ("operate/maintain/archive.sql", r"SELECT \d+, '(\w+)', '"),
    ("managed/source/backlog.sql", r"SELECT \d+, '(\w+)'"),
    ("managed/source/inbox/side.sql", r"^  \('\w+', '(\w+)',"),
    ("receive/consume/view.sql", r"THEN '(\w+)'(?=[^\n]* AS code)"),
    ("receive/fetch/position.sql", r"lost\.code := '(\w+)'"),
    ("receive/fetch/position.sql", r"ends_before THEN '\w+' ELSE '(\w+)'"),
    ("**/*.sql", r"_stop_subscription\([^,()]+, '(\w+)'"),
)

IN_WORDS = {10: "10 seconds", 30: "30 seconds", 60: "a minute", 300: "five minutes", 3600: "an hour"}


def found(pattern, folder, *globs):
    files = [file for glob in globs for file in (ROOT / folder).glob(glob)]
    matches = {match for file in files for match in re.findall(pattern, file.read_text(), re.MULTILINE)}
    assert matches, f"nothing in {folder}/{globs} matches {pattern}"
    return matches


def without_entry(codes):
    headings = found(r"^### (`\w+`(?:, `\w+`)*)", "docs", *PAGES)
    return codes - set(re.findall(r"\w+", " ".join(headings)))


def test_each_alert_has_an_entry_and_those_of_events_give_their_default_time(warm):
    rules = dict(warm.execute("SELECT code, extract(epoch FROM after)::integer FROM outbox.alert_rules").fetchall())
    assert rules and without_entry(set(rules)) == set()
    for code, entry in found(r"^### `(\w+)`\n\n([^\n]+(?:\n[^\n]+)*)", "docs", "codes.md"):
        if rules.get(code):
            assert IN_WORDS[rules[code]] in " ".join(entry.split()), code


def test_each_code_of_the_library_has_an_entry():
    assert without_entry(found(r"\bX\((\w+)\)", "src", "code.hpp")) == set()


def test_each_code_of_the_views_has_an_entry():
    assert without_entry({code for glob, pattern in CODES_IN_SQL for code in found(pattern, "src", glob)}) == set()


def test_each_sqlstate_of_class_ox_has_an_entry():
    in_sql = found(r"'(OX\d{3})'", "src", "**/*.sql")
    in_library = {"OX" + "".join(digits) for digits in found(r"MAKE_SQLSTATE\('O', 'X', '(.)', '(.)', '(.)'\)", "src", "**/*pp")}
    assert without_entry(in_sql | in_library) <= {CAUGHT_AT_ONCE}


def test_each_sqlstate_that_the_manual_names_has_an_entry():
    assert without_entry(found(r"SQLSTATE\s`?([0-9A-Z]{5})\b", "docs", "**/*.md")) == set()
