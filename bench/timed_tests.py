"""Runs the end-to-end tests that are marked `timed`, one after the other, and reports their figures.

These tests prove a result and take a time on the way. A measure of its own would have to repeat all that they set up.
"""

import json
import os
import pathlib
import subprocess
import sys
from collections.abc import Iterator
from xml.etree import ElementTree

from report import Line
from stage import ROOT, Stage


def lines_of(case: ElementTree.Element) -> Iterator[Line]:
    name = f"`{case.get('name')}`"
    for figure in case.iter("property"):
        yield Line(f"{name}: {figure.get('name')}", *json.loads(figure.attrib["value"]))
    endings = [child for child in case if child.tag in ("failure", "error", "skipped")]
    for ending in endings:
        why = ending.get("message", "").partition("\n")[0][:120].replace("|", "/")
        yield Line(name, f"{ending.tag}: {why}", "its timeouts", None if ending.tag == "skipped" else False)
    if not endings and case.find("properties") is None:
        yield Line(name, "passed", "its timeouts", True)


def measure(stage: Stage) -> list[Line]:
    report = pathlib.Path(os.environ["OUTBOX_TMP"]) / "timed.xml"
    environment = {"OUTBOX_FULL": "1", **os.environ, "OUTBOX_TIMED": "1", "OUTBOX_TEST_BOOTSTRAP": stage.kafka.bootstrap}
    options = ["-m", "timed", "-rP", "--timeout=3600", f"--junitxml={report}"]
    done = subprocess.run([sys.executable, "-B", "-m", "pytest", str(ROOT / "test" / "e2e"), *options], env=environment)
    if done.returncode != 1:  # With 1 some tests have failed, and the table shows them.
        done.check_returncode()
    return [line for case in ElementTree.parse(report).iter("testcase") for line in lines_of(case)]
