"""test/budget as a layer."""

from __future__ import annotations

import sys

from context import Context
from counts import Counts


def run(context: Context) -> Counts:
    status, text, _ = context.read(sys.executable, "-B", "-m", "budget")
    context.say(text)
    failed = [line.removeprefix("failed: ") for line in text.splitlines() if line.startswith("failed: ")]
    return Counts(passed=int(not status), failed=failed).with_status(status, "budget")
