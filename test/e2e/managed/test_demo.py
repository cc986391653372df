"""make demo MANAGED=1."""

import os
import subprocess

import pytest
from harness import snippets
from harness.waiting import limit


@pytest.mark.release
def test_the_demo_makes_the_round_trip_on_a_plain_database():
    command = [snippets.ROOT / "demo" / "run", "installed"]
    done = subprocess.run(command, env=os.environ | {"MANAGED": "1", "KEEP": "0"}, capture_output=True, text=True, timeout=limit(240))
    assert done.returncode == 0 and "an espresso machine | paid" in done.stdout, done.stdout + done.stderr
