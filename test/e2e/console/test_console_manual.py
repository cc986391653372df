"""The first command of docs/console.md serves the page."""

import shlex

import pytest
from harness import snippets
from harness.console import Console

pytestmark = [pytest.mark.xdist_group("console"), pytest.mark.manual]


def test_the_first_command_serves_an_operator(cluster, closing):
    program, connection = shlex.split(snippets.snippet("console.md#the-console"))
    given = dict(option.split("=") for option in connection.split())
    cluster.psql(f"CREATE ROLE {given['user']} LOGIN; CREATE DATABASE {given['dbname']}")
    cluster.psql(f"CREATE EXTENSION outbox; SELECT outbox.grant_operator('{given['user']}')", given["dbname"])
    console = closing(Console(cluster, given["dbname"], given["user"]))
    assert program == "outbox-console"
    assert (console.request("GET", "/").status, console.metrics().status) == (200, 200)
