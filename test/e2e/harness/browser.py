"""Chromium without a window, driven through Selenium. A test is skipped where one of them is missing."""

import os
import pathlib
import shutil

import pytest

from . import processes
from .resources import Resource
from .waiting import limit, wait_until

TAB, ENTER, ESCAPE, SELECT_ALL, DOWN = "\ue004", "\ue007", "\ue00c", "\ue009a\ue000", "\ue015"  # WebDriver's codes of keys
FLAGS = [
    *("--headless", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run", "--hide-scrollbars", "--disable-lcd-text"),
    # The browser talks to nothing but the servers of the test.
    *("--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync", "--no-proxy-server"),
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]
# The words that a line break divides. Keys and payloads are left out, and so are words that no line is wide enough for.
BROKEN_WORDS = """(() => {
    const [broken, range, walker] = [[], new Range(), document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT)];
    for (let node; (node = walker.nextNode()); ) {
        for (const word of node.parentElement.closest("code, textarea") ? [] : node.data.matchAll(/[a-z0-9]+/gi)) {
            range.setStart(node, word.index);
            range.setEnd(node, word.index + word[0].length);
            if (word[0].length < 30 && new Set([...range.getClientRects()].map((box) => box.top)).size > 1) broken.push(word[0]);
        }
    }
    return broken;
})()"""
OVERFLOWING = """[...document.querySelectorAll("html, section, figure, td, dd, .problem, .counts a")]
    .filter((node) => node.scrollWidth > node.clientWidth + 1).map((node) => node.innerText.slice(0, 80))"""


class Browser(Resource):
    """Elements are named by CSS selectors."""

    def __init__(self):
        webdriver = pytest.importorskip("selenium.webdriver", reason="there is no Selenium (Debian: python3-selenium)")
        chromium, driver = shutil.which("chromium"), shutil.which("chromedriver")
        if not chromium or not driver:
            pytest.skip("there is no chromium with chromedriver (Debian: chromium, chromium-driver)")
        self._folder = processes.make_folder("chromium-")
        options = webdriver.ChromeOptions()
        options.binary_location = chromium
        options.ignore_local_proxy_environment_variables()
        as_root = ["--no-sandbox"] if os.geteuid() == 0 else []  # Chromium does not start as root otherwise
        for flag in (*FLAGS, *as_root, f"--user-data-dir={self._folder}"):
            options.add_argument(flag)
        self.driver = webdriver.Chrome(service=webdriver.chrome.service.Service(driver), options=options)
        self.driver.set_script_timeout(limit(30))
        self.register()

    def open(self, url):
        self.resize(1200, 860)
        if url.partition("#")[0] == self.driver.current_url.partition("#")[0]:
            self.driver.get("about:blank")  # or the page would not be loaded anew
        self.driver.get(url)

    def go(self, entry):
        """Clicks an entry of the console's menu."""
        self.click("nav", entry)
        self.wait_text("#heading", entry)

    def confirm(self):
        self.find("#confirm[open]")
        self.find("#confirm-yes").click()

    def set_colour_scheme(self, scheme):
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [{"name": "prefers-color-scheme", "value": scheme}]})

    def resize(self, width, height):
        screen = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", screen)

    def evaluate(self, expression, *arguments):
        return self.driver.execute_script(f"return {expression}", *arguments)

    def find(self, selector):
        return wait_until(lambda: self.evaluate("document.querySelector(arguments[0])", selector), message=selector)

    def text(self, selector):
        return self.evaluate("document.querySelector(arguments[0])?.innerText ?? ''", selector)

    def wait_text(self, selector, *parts):
        wait_until(lambda: all(part in self.text(selector) for part in parts), message=lambda: f"{parts} in {self.text(selector)!r}")

    def click(self, selector, text):
        """Clicks the first visible button or link with this text inside `selector`."""
        script = """[...document.querySelectorAll(`${arguments[0]} :is(a, button)`)]
            .find((node) => node.getClientRects().length && node.innerText.includes(arguments[1]))"""
        node = wait_until(lambda: self.evaluate(script, selector, text), message=lambda: f"{text!r} in {self.text(selector)!r}")
        self.evaluate("arguments[0].scrollIntoView({block: 'center'})", node)
        node.click()

    def choose(self, menu, value):
        self.find(f'{menu} [value="{value}"]').click()

    def chosen(self, menu):
        """The text that a menu shows."""
        return self.evaluate("arguments[0].selectedOptions[0]?.text", self.find(menu))

    def click_at(self, point, count):
        """With the `count` 2 it is the second click of a double click, however long ago the first one was."""
        for kind in ("mousePressed", "mouseReleased"):
            self.driver.execute_cdp_cmd("Input.dispatchMouseEvent", {"type": kind, "button": "left", "clickCount": count, **point})

    def centre_of(self, selector):
        box = self.evaluate("arguments[0].getBoundingClientRect().toJSON()", self.find(selector))
        return {"x": box["x"] + box["width"] / 2, "y": box["y"] + box["height"] / 2}

    def is_in_view(self, selector):
        """Whether the beginning of the element is on the screen, and nothing covers it."""
        script = """((node, box = node.getBoundingClientRect()) =>
            node.contains(document.elementFromPoint(box.x + 5, box.y + 5)))(arguments[0])"""
        return self.evaluate(script, self.find(selector))

    def wait_refreshed(self):
        """The page is drawn between two requests for the overview."""
        self.evaluate("performance.clearResourceTimings()")
        requests = "performance.getEntriesByType('resource').filter(({name}) => name.includes('overview')).length"
        wait_until(lambda: self.evaluate(requests) >= 2, message="the page refreshes")

    def press(self, *keys):
        self.driver.switch_to.active_element.send_keys(*keys)

    def has_focus(self, selector):
        return self.evaluate("document.activeElement.matches(arguments[0])", selector)

    def tab_to(self, selector):
        self.find(selector)
        for _ in range(80):
            if self.has_focus(selector):
                return
            self.press(TAB)
        raise AssertionError(f"the Tab key does not reach {selector}")

    def picture(self, name):
        """Saves a screenshot if OUTBOX_PICTURES names a folder."""
        if folder := os.environ.get("OUTBOX_PICTURES"):
            (pathlib.Path(folder) / f"{name}.png").write_bytes(self.driver.get_screenshot_as_png())

    def check_widths(self, name):
        """Nothing may overflow or break inside a word, on a phone or a desktop. Each leaves a picture."""
        for device, width, height in (("phone", 360, 1500), ("desktop", 1200, 900)):
            self.resize(width, height)
            self.picture(f"{name}-{device}")
            assert self.evaluate("document.documentElement.scrollWidth") == width, (name, device)
            assert self.evaluate(OVERFLOWING) == [], (name, device)
            assert self.evaluate(BROKEN_WORDS) == [], (name, device)

    def log_sections(self):
        return [("log of the browser", "\n".join(entry["message"] for entry in self.driver.get_log("browser")))]

    def close(self):
        self.unregister()
        self.driver.quit()
        processes.remove_folder(self._folder)
