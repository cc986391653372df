"""The site of make docs, opened from its folder by a browser that reaches no other host."""

import re
import shutil
import subprocess
import sys

import pytest
from harness import wait_until
from harness.browser import SELECT_ALL, Browser
from harness.snippets import ROOT

pytestmark = pytest.mark.release

NO_GENERATOR = 77
SEARCH = "[...document.querySelectorAll('body > *')].find((node) => node.shadowRoot)?.shadowRoot"


def build(root, site):
    done = subprocess.run([sys.executable, "-B", root / "site/build.py", site], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    if done.returncode == NO_GENERATOR:
        pytest.skip(done.stdout)
    return done


def test_a_search_for_an_alert_or_a_sqlstate_finds_its_entry_and_the_pages_fit_a_phone(tmp_path, closing, warm):
    site, browser = tmp_path / "site", closing(Browser())
    build(ROOT, site).check_returncode()
    entries = {}
    for page in ("codes", "tables/codes"):
        for code in re.findall(r"^### `(\w+)`", (ROOT / f"docs/{page}.md").read_text(), re.MULTILINE):
            entries.setdefault(code, []).append(f"{site.as_uri()}/{page}.html#{code.lower()}")
    alerts = [code for (code,) in warm.execute("SELECT code FROM outbox.alert_rules")]
    sqlstates = [code for code in entries if re.fullmatch("[0-9A-Z]{5}", code)]
    assert alerts and sqlstates
    browser.open((site / "index.html").as_uri())
    field = wait_until(lambda: browser.evaluate(f"{SEARCH}?.querySelector('input')"))
    browser.find(".md-search__button").click()
    wait_until(field.is_displayed)
    for code in (*alerts, *sqlstates):
        field.send_keys(SELECT_ALL + code)
        wait_until(lambda: browser.evaluate(f"{SEARCH}.querySelector('a')?.href ?? ''").startswith((*entries[code],)), message=code)
    browser.resize(360, 800)
    for page in [*site.glob("[a-z]*.html"), *site.glob("tables/*.html")]:
        browser.driver.get(page.as_uri())
        assert browser.evaluate("document.documentElement.scrollWidth") == 360, page.name
    assert browser.driver.get_log("browser") == []


@pytest.mark.parametrize("link", ["nowhere.md", "../README.md#nowhere", "#nowhere"])
def test_a_broken_link_fails_the_build(tmp_path, link):
    root = shutil.copytree(ROOT, tmp_path / "root", ignore=shutil.ignore_patterns("build", ".git", "*.so"))
    with (root / "docs/glossary.md").open("a") as page:
        page.write(f"\nSee [this]({link}).\n")
    done = build(root, tmp_path / "site")
    assert done.returncode == 1 and "nowhere" in done.stdout
