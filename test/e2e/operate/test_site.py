"""The site of make docs, opened from its folder by a browser that reaches no other host."""

import re
import shutil
import subprocess
import sys

import pytest
from harness import wait_until
from harness.browser import SELECT_ALL, Browser
from harness.snippets import ROOT

pytestmark = pytest.mark.soak

NO_GENERATOR = 77
SEARCH = "[...document.querySelectorAll('body > *')].find((node) => node.shadowRoot)?.shadowRoot"


def build(root, site):
    done = subprocess.run([sys.executable, "-B", root / "site/build.py", site], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    if done.returncode == NO_GENERATOR:
        pytest.skip(done.stdout)
    return done


def test_a_search_for_an_alert_or_a_sqlstate_finds_its_entry_and_the_pages_fit_a_phone(tmp_path, closing):
    site, browser = tmp_path / "site", closing(Browser())
    build(ROOT, site).check_returncode()
    alerts = re.findall(r"^\| \[`(\w+)`\]\(troubleshooting", (ROOT / "docs/alerts.md").read_text(), re.MULTILINE)
    page_of = {
        code: page.stem
        for page in ROOT.glob("docs/troubleshooting*.md")
        for code in re.findall(r"^### `(\w+)`", page.read_text(), re.MULTILINE)
    }
    sqlstates = [code for code in page_of if re.fullmatch("[0-9A-Z]{5}", code)]
    assert alerts and sqlstates
    browser.open((site / "index.html").as_uri())
    field = wait_until(lambda: browser.evaluate(f"{SEARCH}?.querySelector('input')"))
    browser.find(".md-search__button").click()
    wait_until(field.is_displayed)
    for code in (*alerts, *sqlstates):
        field.send_keys(SELECT_ALL + code)
        entry = f"{site.as_uri()}/{page_of[code]}.html#{code.lower()}"
        wait_until(lambda: browser.evaluate(f"{SEARCH}.querySelector('a')?.href.startsWith('{entry}')"), message=code)
    browser.resize(360, 800)
    for page in site.glob("[a-z]*.html"):
        browser.driver.get(page.as_uri())
        assert browser.evaluate("document.documentElement.scrollWidth") == 360, page.name
    assert browser.driver.get_log("browser") == []


def test_an_old_anchor_leads_to_its_heading_on_the_page_for_tables(tmp_path, closing):
    site, browser = tmp_path / "site", closing(Browser())
    build(ROOT, site).check_returncode()
    for name in ("reference", "troubleshooting"):
        old, new = site / f"{name}.html", site / f"{name}-tables.html"
        moved = re.findall(r'<a id="([^"]+)"></a>', (ROOT / f"docs/{name}.md").read_text())
        kept, headings = (re.findall(r'<h\d id="([^"]+)"', page.read_text()) for page in (old, new))
        assert moved and set(moved) <= set(headings) - set(kept)
        # The last visit changes only the anchor, so the browser does not load the page again.
        for anchor, page in ((moved[0], new), (kept[-1], old), (moved[-1], new)):
            browser.driver.get(f"{old.as_uri()}#{anchor}")
            wait_until(lambda: browser.driver.current_url == f"{page.as_uri()}#{anchor}", message=anchor)


@pytest.mark.parametrize("link", ["nowhere.md", "../README.md#nowhere", "#nowhere"])
def test_a_broken_link_fails_the_build(tmp_path, link):
    root = shutil.copytree(ROOT, tmp_path / "root", ignore=shutil.ignore_patterns("build", ".git", "*.so"))
    with (root / "docs/glossary.md").open("a") as page:
        page.write(f"\nSee [this]({link}).\n")
    done = build(root, tmp_path / "site")
    assert done.returncode == 1 and "nowhere" in done.stdout
