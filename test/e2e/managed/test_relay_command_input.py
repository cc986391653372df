"""outbox-relay understands its variables and files as people save them, or names the cause.

A start of the relay costs seconds. So the forms of a variable are given to variables.sh alone, which the image's entrypoint shares.
"""

import os
import subprocess
import threading

import psycopg
import pytest
from harness import released
from harness.cluster import pg_config

from .test_relay_command import basic, machine, refusal, source, topic  # noqa: F401 (fixtures)

# ruff: noqa: F811 (the imported fixtures are arguments)
pytestmark = pytest.mark.xdist_group("console")

NAMES = ["OUTBOX_SOURCE", "OUTBOX_SOURCE_NAME", "OUTBOX_READ_TOPICS", "OUTBOX_KAFKA_PROPERTIES", "OUTBOX_MONITOR_PASSWORD"]
READ = """set -euo pipefail; say() { echo "$*" >&2; }; fail() { say "$@" && exit 1; }
          source "$0"; read_variables "${@:2}"; printenv -0 "$1" || true"""
CONNINFO = "host=127.0.0.1 password='s3cret é€ \"$(x)\" \\\\'"
BOM = "\ufeff"


@pytest.fixture(scope="module", params=["C", "C.UTF-8"])
def read(request):
    """read(NAME, VARIABLE=…) returns the value that NAME gets, or None after a refusal, and the messages."""
    script = released.folder_of(pg_config(), "sharedir") / "outbox-relay" / "variables.sh"

    def read(name, **variables):
        environment = {"PATH": os.environ["PATH"], "LC_ALL": request.param} | variables
        done = subprocess.run(["bash", "-c", READ, script, name, *NAMES], env=environment, capture_output=True, text=False)
        assert b"s3cret" not in done.stderr
        return None if done.returncode else done.stdout.decode().removesuffix("\0"), done.stderr.decode()

    return read


@pytest.fixture
def saved(tmp_path):
    def saved(content):
        (tmp_path / "secret").write_bytes(content)
        return str(tmp_path / "secret")

    return saved


def test_a_variable_loses_the_quotes_blanks_and_line_ends_around_it(read):
    for form in "{}", '"{}"', "'{}'", " {}\t", "{}\r", "{}\n", '"{}"\r', ' " {} " ', BOM + "{}\r\n":
        assert read("OUTBOX_SOURCE", OUTBOX_SOURCE=form.format(CONNINFO)) == (CONNINFO, ""), form
    for nothing in '""', "\r", " ":
        assert read("OUTBOX_SOURCE", OUTBOX_SOURCE=nothing, OUTBOX_SOURCE_FILE=nothing) == ("", "")


def test_a_file_may_be_saved_as_notepad_does(read, saved):
    for mark in "", BOM:
        file = saved(f"{mark}{CONNINFO}\r\n".encode())
        assert read("OUTBOX_SOURCE", OUTBOX_SOURCE_FILE=f'"{file}"\r') == (CONNINFO, ""), mark


def test_a_value_or_file_that_is_not_utf_8_is_refused_by_name(read, saved):
    refused = "is not text in UTF-8: save it as UTF-8, and not as UTF-16 or Latin-1\n"
    latin_1 = "s3cret é".encode("latin-1")
    assert read("OUTBOX_SOURCE", OUTBOX_SOURCE=latin_1) == (None, f"the value of OUTBOX_SOURCE {refused}")
    # Without a byte order mark, these are valid UTF-8.
    utf_16 = [f"{mark}s3cret\r\n".encode(encoding) for mark in ("", BOM) for encoding in ("utf-16-le", "utf-16-be")]
    appended_by_powershell = b"host=a " + "password=s3cret".encode("utf-16-le")
    for content in latin_1, *utf_16, appended_by_powershell:
        got = read("OUTBOX_SOURCE", OUTBOX_SOURCE_FILE=saved(content))
        assert got == (None, f"the file that OUTBOX_SOURCE_FILE names {refused}"), content


def test_a_file_that_is_blank_or_huge_is_named(read, saved):
    for content, value, words in (b"s3cret\n" * 20_000, None, "larger than 128 kB"), (b"\r\n", "", "is blank"):
        got, said = read("OUTBOX_SOURCE", OUTBOX_SOURCE_FILE=saved(content))
        assert got == value and words in said and "OUTBOX_SOURCE" in said


def test_a_password_keeps_its_quotes_and_blanks_and_loses_its_line_end_but_neither_in_silence(read, saved):
    name = "OUTBOX_MONITOR_PASSWORD"
    assert read(name, **{name: "s3cret ' é"}) == read(name, **{f"{name}_FILE": saved("s3cret ' é\n".encode())}) == ("s3cret ' é", "")
    for given, password, words in [
        ("s3cret\n", "s3cret", "does not count"),
        ("s3cret\r\n", "s3cret", "does not count"),
        (BOM + "s3cret", "s3cret", "does not count"),
        ('"s3cret"', '"s3cret"', "count as part"),
        (" s3cret ", " s3cret ", "count as part"),
        ("s3cret\nmore", "s3cret\nmore", "several lines"),
    ]:
        got, said = read(name, **{name: given})
        assert got == password and words in said and name in said


def test_a_variable_that_is_not_used_gets_a_warning_unless_kubernetes_has_set_it(read):
    unused = ["OUTBOX_SORCE", "outbox_source", "OUTBOX-SOURCE", "OUTBOX_SOURCE_PATH", "OUTBOX_PORT", "OUTBOX_READ_TOPICS"]
    value, said = read("OUTBOX_SOURCE", **dict.fromkeys(unused, "s3cret\nOUTBOX_s3cret=x"))
    assert value == "" and len(said.splitlines()) == len(unused)
    assert all(f"{name} is not used" in said for name in unused)

    links = {"SERVICE_HOST": "127.0.0.1", "SERVICE_PORT": "8432", "SERVICE_PORT_CONSOLE": "8432", "PORT": "tcp://127.0.0.1:8432"}
    links |= {f"PORT_8432_TCP{part}": "x" for part in ("", "_ADDR", "_PORT", "_PROTO")}
    services = {f"{service}_{name}": value for service in ("OUTBOX", "OUTBOX_RELAY", "OUTBOX_SOURCE") for name, value in links.items()}
    assert read("OUTBOX_SOURCE", **services) == ("", "")


def test_add_source_refuses_a_password_that_would_become_a_public_option(warm):
    for conninfo, advice in [
        ("postgresql://relay:s3cret@x@127.0.0.1:1/shop", "%40"),
        ("postgresql://relay:s3cret/x@127.0.0.1:1/shop", "%40"),
        ("postgresql://relay:1/s3cret@127.0.0.1/shop", "percent-encoded"),
        ("postgres://relay:/s3cret@127.0.0.1", "percent-encoded"),
        ("postgres://relay:x@127.0.0.1/s3cret@127.0.0.1", "percent-encoded"),
        ("jdbc:postgresql://relay:x@127.0.0.1/s3cret@127.0.0.1:1/shop", "percent-encoded"),
        ("postgres://relay:1/x?s3cret=x@127.0.0.1/shop", "percent-encoded"),
        ("host=127.0.0.1;user=relay;Password=s3cret", "percent-encoded"),
        ("postgres://127.0.0.1:1/shop?user=relay;password%3Ds3cret", "percent-encoded"),
        ("postgres://127.0.0.1:1/shop&password=s3cret", "percent-encoded"),
    ]:
        with pytest.raises(psycopg.errors.SyntaxError) as refused, warm.transaction():
            warm.execute("SELECT outbox.add_source('shop', %s)", [conninfo])
        assert "s3cret" not in str(refused.value) and advice in str(refused.value), conninfo


def test_add_source_still_takes_an_at_sign_in_other_places(warm):
    dbname = "SELECT option_value FROM pg_foreign_server, pg_options_to_table(srvoptions) WHERE option_name = 'dbname'"
    for conninfo in [
        "postgres://relay:password=1%2Fx@127.0.0.1:1/a%40b",
        "postgres://127.0.0.1:1/a%40b?user=relay@server&password=x@y/z",
        "postgres://127.0.0.1:1/a%40b",
        "postgres://127.0.0.1/a@b",
        f"{BOM}host=127.0.0.1 port=1 dbname=a@b\r\n",
    ]:
        warm.execute("SELECT outbox.add_source('shop', %s)", [conninfo])
        assert warm.execute(dbname).fetchall() == [("a@b",)], conninfo


def config_map(machine, files):
    """A folder as Kubernetes mounts it."""
    folder = machine.folder / "rules"
    (folder / "..2027_01_04").mkdir(parents=True)
    (folder / "..data").symlink_to("..2027_01_04")
    for name, content in files.items():
        machine.file(content, f"rules/..data/{name}")
        (folder / name).symlink_to(f"..data/{name}")
    return folder


@pytest.mark.release
@pytest.mark.long
def test_a_relay_that_was_set_up_on_windows_has_all_its_rules_and_names_the_files_that_it_skips(machine, source, kafka, topic):
    rule = f"""-- für Zürich\r\nSELECT outbox.set_record_format('{topic}', headers => '{{"team": "é"}}');\r\n"""
    note = "INSERT INTO ran VALUES ('é{}');\r\n".format
    skipped = ["rules.sql.txt", ".hidden.sql"]
    files = {
        "1.sql": f"{BOM}CREATE TABLE ran (what text);\r\n",
        "2.Sql": BOM + note(2),
        "3.sql": note(3),
        "RULES.SQL": rule,
    }
    source.sql("SELECT outbox.enqueue(%s, 'x')", [topic])
    relay = machine.start(
        f'"{source.conninfo}"\r',
        f"{config_map(machine, files | dict.fromkeys(skipped, note(0)))}\r",
        OUTBOX_SOURCE_NAME="'shop'\r",
        OUTBOX_KAFKA=f"{kafka.bootstrap}\r\n{kafka.bootstrap}\r\n",
        OUTBOX_KAFKA_PROPERTIES_FILE=machine.file("# für Zürich\r\nclient.id=zürich\r\n"),
        OUTBOX_READ_TOPICS_FILE=machine.file(f"{BOM}['orders', 'shop.*']\r\n"),
        OUTBOX_LISTEN='"0"\r',
        OUTBOX_OPERATOR_PASSWORD_FILE=machine.file(f"{BOM}s3cret é\r\n"),
        OUTBOX_MONITOR_PASSWORD="s3cret\n",
        OUTBOX_MONITOR_PASWORD="s3cret",
        TMPDIR=f"{machine.tmp}\r",
    )
    assert relay.request("/metrics", headers=basic("monitor", "s3cret")).status == 200
    assert relay.request("/api/login", "POST", "operator\ns3cret é".encode()).status == 200
    assert kafka.consume(topic, until=1)[0].header("team") == "é".encode()
    assert machine.sql("TABLE ran").split() == ["é2", "é3"]
    assert machine.sql("SELECT name, may_read FROM outbox.sources") == "shop|{orders,shop.*}"
    options = machine.sql("SELECT srvoptions FROM pg_foreign_server WHERE srvname = 'kafka'")
    assert "client.id=zürich" in options and f"={kafka.bootstrap},{kafka.bootstrap}" in options
    assert [line.split("/rules/")[1].partition(":")[0] for line in relay.log.splitlines() if "skipping" in line] == skipped
    assert "OUTBOX_MONITOR_PASWORD is not used" in relay.log and "s3cret" not in relay.log


def test_a_file_of_sql_that_is_not_utf_8_is_refused_by_name(machine):
    utf_16 = ["SELECT 's3cret';".encode(encoding) for encoding in ("utf-16", "utf-16-le", "utf-16-be")]
    for content in "SELECT 's3cret é';".encode("latin-1"), *utf_16:
        file = machine.file(content)
        assert f"the file {file} is not text in UTF-8: save it as UTF-8" in refusal(machine, None, file), content


@pytest.mark.release
@pytest.mark.long
def test_a_pipe_is_run_and_checked_like_a_file(machine):
    contents = {"first": b"DO 'BEGIN RAISE WARNING ''it has run''; END';", "second": "SELECT 1;".encode("utf-16-be")}
    for name, content in contents.items():
        os.mkfifo(machine.folder / name)
        threading.Thread(target=(machine.folder / name).write_bytes, args=[content], daemon=True).start()
    log = refusal(machine, None, *(machine.folder / name for name in contents))
    assert "it has run" in log and "second is not text in UTF-8" in log


def test_a_long_tmpdir_is_refused_with_its_cause(machine):
    long = folder_of_length(machine, 67)
    assert "set TMPDIR to a path of at most 66 bytes" in refusal(machine, None, TMPDIR=long)


def folder_of_length(machine, length):
    if len(str(machine.folder)) > 64:
        pytest.skip("the folder of the tests has too long a path")
    folder = machine.folder / ("t" * (length - len(str(machine.folder)) - 1))
    folder.mkdir()
    folder.chmod(0o1777)
    return folder


# A statement that fails, and what the log must keep of its error.
MISTAKES = [
    ("SELECT 'password='s3cret'';", "syntax error\n"),
    ("SELECT 1,);", 'syntax error at or near ")"'),
    ('SELECT "host=a password=s3cret";', 'column "..." does not exist'),
    ("SELECT ' password=\"a\" s3cret\"s3cret'::integer;", 'type integer: "..."\n'),
    ("SELECT E'password=a\"s3cret\\ns3cret'::bigint;", 'type bigint: "..."\n'),
    ("""SELECT '{"url":"https://127.0.0.1/s3cret"}'::date;""", 'type date: "{"url":"..."\n'),
    ("""SELECT '"password"="s3cret"'::smallint;""", "type smallint: "),
    ("SELECT 'postgres://relay:s3cret@127.0.0.1'::boolean;", 'type boolean: "..."\n'),
    ("""DO $$BEGIN RAISE 'topic "orders" needs set_topic("orders", attempts => 3)'; END$$;""", '"orders", attempts => 3)'),
    ("SELECT outbox.configure_kafka('bootstrap.servers=127.0.0.1:1\nlinger.ms');", "the form name=value"),
    ("\\set billing `cat /missing/billing`", "cat: /missing/billing: No such file or directory"),
]


@pytest.mark.long
def test_errors_hide_what_may_be_a_password_and_keep_the_rest(machine):
    statements = "\n".join(["\\set ON_ERROR_STOP off", *(statement for statement, _ in MISTAKES), "\\set ON_ERROR_STOP on"])
    file = machine.file(f"{statements}\nSELECT 1 / 0;")
    # This start also shows that the longest TMPDIR works.
    log = refusal(machine, None, file, TMPDIR=folder_of_length(machine, 66))
    assert [words for _, words in MISTAKES if words not in log] == [], log
