"""outbox-console over HTTP: what it answers, what it changes, and whom it refuses."""

import base64
import concurrent.futures
import json
import socket
import subprocess
import urllib.parse

import pytest
from harness import install_outbox, limit, wait_until
from harness.console import Console, program
from harness.console_stage import TOO_LARGE, Stage

# These tests stay in one process, so that only one waits for the compiler.
pytestmark = [pytest.mark.xdist_group("console"), pytest.mark.long]


@pytest.fixture
def stage(shared_cluster, database, kafka, closing, unique):
    return Stage(shared_cluster, database, kafka, closing, topic=unique, role=unique)


def encoded(data):
    return base64.b64encode(data).decode()


def run(*arguments):
    done = subprocess.run([program(), *arguments], capture_output=True, text=True, timeout=limit(10))
    return done.returncode, done.stdout + done.stderr


@pytest.mark.basic
def test_the_command_line_says_what_is_wrong(shared_cluster, closing):
    taken = closing(Console(shared_cluster)).port
    for arguments, expected, words in [
        (["--help"], 0, "Usage:"),
        (["--port", "65536"], 2, '"65536" is not a number'),
        (["--port"], 2, "is not a number"),
        (["--bind"], 2, 'unknown option "--bind"'),
        (["user=a"], 2, "in quotes"),
        (["shop"], 2, "in quotes"),
        (["dbname=a", f"host={shared_cluster.host}", "dbname=b"], 2, "in quotes"),
        ([f"host={shared_cluster.host}"] * 32, 2, "at most 32"),
        ([f"--port={taken}"], 1, "Address already in use"),
    ]:
        status, text = run(f"host={shared_cluster.host}", *arguments)
        assert status == expected and words in text, text


@pytest.mark.basic
def test_a_dead_letter_is_found_by_its_key_and_corrected_byte_for_byte(stage):
    key, payload = b"\xfb\xff\x00'", bytes(range(256)) * 12
    message_id = stage.dead_letter(payload, key)
    stage.dead_letter(key=b"other")
    assert stage.console.get("search", key=encoded(key)) == [message_id]
    assert stage.console.get("explain", id=message_id)["unsettled"]
    assert base64.b64decode(stage.console.get("dead-letter", id=message_id)["payload"]) == payload

    assert stage.console.post("correct", id=message_id, corrections={"payload_base64": encoded(payload[:256])}).status == 200
    (record,) = stage.kafka.consume(stage.topic, until=1)
    assert (record.id, record.key, record.value) == (message_id, key, payload[:256])
    assert stage.console.get("dead-letter", id=message_id) is None


def test_the_oldest_dead_letters_are_listed_and_a_selection_changes_as_a_whole(stage):
    ids = stage.enqueue_many(101, TOO_LARGE)
    wait_until(lambda: stage.dead_ids() == set(ids))
    page = stage.console.get("dead-letter-page", page=json.dumps({"limit": 1000}))
    assert (page["total"], [letter["message_id"] for letter in page["rows"]]) == (101, ids[:100])
    assert stage.console.get("dead-letter-page", page=json.dumps({"topic": "' OR true --"})) == {"total": 0, "rows": []}

    assert stage.console.post("discard", ids=ids[:2], reason="it's 旧").text == "2"
    assert stage.sql("SELECT settled_by, discard_reason FROM outbox.settled_dead_letters") == [(stage.role, "it's 旧")] * 2
    assert stage.console.post("discard", ids=[ids[2], ids[0]], reason="again").status == 409
    assert stage.dead_ids() == set(ids[2:])
    assert stage.console.post("resend", ids=ids[2:5]).text == "3"
    wait_until(lambda: stage.sql("SELECT sum(resends) FROM outbox.dead_letters") == [(3,)])


def test_the_warnings_of_a_statement_come_in_a_header_of_its_answer_alone(stage):
    stage.sql("""CREATE OR REPLACE FUNCTION outbox.pause() RETURNS void LANGUAGE plpgsql AS
                 $$ BEGIN RAISE NOTICE 'unsaid'; RAISE WARNING '旧 %', repeat('x', 9000); END $$""")
    answer = stage.console.post("pause", paused=True)
    (warnings,) = urllib.parse.parse_qs(answer.headers["Outbox-Warnings"].removeprefix("?"))["text"]
    assert answer.text == "1" and warnings.startswith("旧 xxx") and warnings.endswith("(the server log has the rest)")
    assert "Outbox-Warnings" not in stage.console.post("pause", paused=False).headers


def test_a_wrong_request_changes_nothing_and_gets_detail_and_hint(stage):
    message_id, console = stage.dead_letter(), stage.console
    refused = console.post("correct", id=message_id, corrections={"colour": "red"})
    assert refused.status == 400 and all(part in refused.text for part in ('"colour"', "\nDETAIL: ", "\nHINT: "))
    assert console.post("discard", ids=[message_id], reason="").status == 400
    assert console.request("GET", "/api/explain?id=42").status == 400
    for body in ("", "{", "{}", '{"ids": [null]}', '{"ids": []}\0', b"\xff"):
        assert console.request("POST", "/api/resend", body).status == 400, body
    assert console.post("discard", ids=[message_id], reason="x" * (8 << 20)).status == 413
    for header in ({"Transfer-Encoding": "chunked"}, {"Content-Encoding": "gzip"}):
        assert console.request("POST", "/api/resend", headers=header).status == 411
    assert stage.dead_ids() == {message_id}


# Debian 13's cpp-httplib has a lower limit of its own for one line, at which it closes the connection without an answer.
@pytest.mark.parametrize(
    ("start", "piece", "answers"), [(b"GET /", b"x", ([b"414"], [])), (b"GET / HTTP/1.1\r\n", b"a: b\r\n", ([b"400"],))]
)
def test_a_head_that_does_not_end_is_refused_at_the_limit(shared_cluster, closing, start, piece, answers):
    console = closing(Console(shared_cluster))
    with socket.create_connection(("127.0.0.1", console.port), timeout=limit(10)) as client:
        client.sendall(start + piece * (200_000 // len(piece)))
        assert client.makefile("rb").readline().split()[1:2] in answers
    assert console.request("GET", "/").status == 200


@pytest.mark.basic
def test_only_the_own_page_is_served_also_through_a_tunnel(stage):
    message_id, console = stage.dead_letter(), stage.console
    for host in ("shop.example", "localhost.example:80", "127.0.0.1.example", "127.0.0.11", ""):
        assert console.request("GET", "/metrics", headers={"Host": host}).status == 403
    for headers in ({"Origin": None}, {"Origin": "null"}, {"Origin": "http://127.0.0.1:1"}, {"Outbox-Console": None}):
        refused = console.post("discard", headers, ids=[message_id], reason="foreign")
        assert (refused.status, refused.headers["Connection"]) == (403, "close")
    assert console.request("GET", "/api/search", headers={"Outbox-Console": None}).status == 403
    assert console.request("GET", "/api/discard").status == 404
    assert "frame-ancestors 'none'" in console.request("GET", "/").headers["Content-Security-Policy"]

    tunnel = {"Host": "localhost:9000", "Origin": "http://localhost:9000"}
    assert console.post("discard", tunnel, ids=[message_id], reason="own").text == "1"


def test_a_monitor_gets_counts_and_no_messages(stage):
    message_id, console = stage.dead_letter(), stage.console_of_monitor()
    overview = console.get("overview")
    assert not overview["operator"] and [(row["topic"], row["dead"]) for row in overview["failures"]] == [(stage.topic, 1)]
    assert f'\noutbox_dead_letters{{topic="{stage.topic}"}} 1\n' in console.metrics().text
    for path in ("reasons", f"dead-letter?id={message_id}", f"explain?id={message_id}", "search?key="):
        assert console.request("GET", f"/api/{path}").status == 403
    assert console.post("resend", ids=[message_id]).status == 403
    assert [metric["value"] for metric in overview["metrics"] if metric["name"] == "outbox_alerts"] == [len(overview["alerts"])]
    stage.sql(f"GRANT pg_read_all_data TO {stage.role}_monitor")
    assert not console.get("overview")["operator"], "the views of operators call functions that this role may not execute"


def test_metrics_describe_each_family_once_and_escape_labels(stage):
    install_outbox(stage.cluster, stage.kafka, stage.database, server='a"b\\c\nd')
    stage.sql("SELECT outbox.set_topic(%s, server => %s)", stage.topic, 'a"b\\c\nd')
    stage.enqueue(b"hello")
    wait_until(lambda: r'server="a\"b\\c\nd"} 1' in stage.console.metrics().text)
    types = [line for line in stage.console.metrics().text.splitlines() if line.startswith("# TYPE")]
    assert "# TYPE outbox_publish_latency_seconds histogram" in types and len(types) == len(set(types))


def test_searches_that_wait_hold_up_neither_metrics_nor_the_page(stage):
    with concurrent.futures.ThreadPoolExecutor(12) as threads, stage.cluster.connect(stage.database) as locker:
        locker.execute("ALTER VIEW outbox.messages RENAME TO locked")  # LOCK would take the tables of the view as well
        searches = [threads.submit(stage.console.request, "GET", "/api/search?key=") for _ in range(12)]
        wait_until(lambda: any(search.done() and search.result().status == 429 for search in searches))
        assert stage.console.metrics().status == 200
        assert stage.console.get("overview")["operator"]
        assert not all(search.done() for search in searches)
        locker.rollback()


@pytest.mark.release
def test_the_console_outlives_its_database(cluster, closing):
    cluster.create_extension()
    cluster.stop()
    console = closing(Console(cluster))
    away = console.metrics()
    assert away.status == 503 and "Is the server running" in away.text
    cluster.start()
    assert console.metrics().status == 200
    cluster.restart()
    assert console.metrics().status == 200


def test_each_request_goes_to_the_database_that_it_names(stage, closing):
    message_id, cluster = stage.dead_letter(), stage.cluster
    console = closing(Console(cluster, more=[f"host={cluster.host} port={cluster.port} dbname={stage.database} user={stage.role}"]))
    assert console.get("databases") == [f"{name} on {cluster.host}:{cluster.port}" for name in ("postgres", stage.database)]
    assert console.get("overview", db=1)["database"] == stage.database
    assert stage.topic in console.request("GET", "/metrics?db=1").text and stage.topic not in console.metrics().text
    for db in ("2", "-1", "", "1x", "9" * 30):
        for path in ("/metrics", "/api/overview", "/api/history", "/api/databases"):
            refused = console.request("GET", f"{path}?db={db}")
            assert refused.status == 404 and "from 0 to 1" in refused.text, (path, db)
    assert console.post("discard?db=2", ids=[message_id], reason="nowhere").status == 404
    assert console.post("discard", ids=[message_id], reason="elsewhere").status != 200
    assert console.post("discard?db=1", ids=[message_id], reason="here").text == "1"


def test_a_label_has_no_password(shared_cluster, closing):
    address = f"127.0.0.1:{shared_cluster.port}"
    more = [
        f"host=127.0.0.1 port={shared_cluster.port} dbname='a\"b' password=secret",
        f"postgresql://ops:secret@{address}/shop",
        f"postgresql://ops:secret%zz@{address}/shop",
        f"host=127.0.0.1 port={shared_cluster.port} password='secret",
    ]
    labels = closing(Console(shared_cluster, more=more)).get("databases")
    assert labels[1:3] == [f'a"b on {address}', f"shop on {address}"]
    assert len(labels) == 5 and "secret" not in str(labels)


def test_scripts_may_be_cached_and_answers_may_not(shared_cluster, database, closing):
    console = closing(Console(shared_cluster, database))
    tag = console.request("GET", "/main.js").headers["ETag"]
    again = console.request("GET", "/main.js", headers={"If-None-Match": f"W/{tag}"})
    assert (again.status, again.text, again.headers.get_all("Cache-Control")) == (304, "", ["no-cache"])
    assert console.request("GET", "/list.js", headers={"If-None-Match": tag}).status == 200
    assert {console.request("GET", path).headers["Cache-Control"] for path in ("/", "/api/setup")} == {"no-store"}


@pytest.mark.release
def test_the_history_grows_while_another_database_hangs(stage, closing):
    stage.dead_letter()
    silent, cluster = closing(socket.create_server(("127.0.0.1", 0))), stage.cluster
    more = [
        f"host=127.0.0.1 port={silent.getsockname()[1]} connect_timeout=0",
        f"host={cluster.host} port={cluster.port} dbname={stage.database} user={stage.role}",
    ]
    console = closing(Console(cluster, "missing", more=more))
    wait_until(lambda: len(console.get("history", db=2)) >= 2, 20)
    first, second = console.get("history", db=2)[:2]
    overview = console.get("overview", db=2)
    assert first["time"] < second["time"] <= overview["time"]
    dead = {"name": "outbox_dead_letters", "le": None, "value": 1}
    assert dead in first["metrics"] and dead in overview["metrics"]
    assert console.get("history") == console.get("history", db=1) == []


@pytest.mark.parametrize("encoding", ["LATIN1", "SQL_ASCII"])
@pytest.mark.release
def test_the_link_of_an_alert_has_its_subject_percent_encoded_as_utf_8(cluster, encoding):
    cluster.sql(f"CREATE DATABASE \"a&b\" ENCODING '{encoding}' LOCALE 'C' TEMPLATE template0")
    cluster.configure(**{"outbox.console_url": "http://127.0.0.1/"})
    cluster.reload()
    with cluster.connect("a&b", client_encoding="UTF8") as session:
        session.execute("CREATE EXTENSION outbox")
        link = wait_until(lambda: session.execute("SELECT outbox._console_link('capture_broken', 'a.\"é /?\"')").fetchone()[0])
    assert link == "http://127.0.0.1/?database=a%26b#table/a.%22%C3%A9%20%2F%3F%22"
