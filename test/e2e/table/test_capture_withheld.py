"""What was withheld stays withheld, across transactions, sessions and dumps. test/pgtap/capture_withheld.sql has each cause."""

import psycopg
import pytest
from harness.source import TableSource

from table.databases import Database, databases, listening, schema, schema_on_both_kinds, warm_on_both_kinds  # noqa: F401 (fixtures)

# ruff: noqa: F811 (the imported fixtures are arguments)

T = "CREATE TABLE t (id integer PRIMARY KEY)"


def outcomes(database, arguments=""):
    return dict(database.run(f"SELECT source::text, outcome FROM outbox.capture_schema('public'{arguments})"))


def test_a_doubtful_entry_gets_a_warning_with_the_right_form(warm):
    warm.execute(f"{T}; ALTER TABLE t ADD api_key text; SELECT outbox.capture('t')")
    with listening(warm, lambda notice: notice.message_hint) as hints:
        outcomes(Database(warm), ", exclude_future => $${cards, public.users.pin, 'users.ssn', %.iban, logs.*, t.apiKey}$$")
    assert hints == ["Write 'users.ssn'.", "Write '*.iban'.", "Write 'logs'.", "If that is meant, write '{t.api_key}'."]


@warm_on_both_kinds
@pytest.mark.release
def test_a_busy_table_withholds_later_columns_and_fails_the_call_for_a_present_one(warm):
    database = Database(warm)
    database.run(f"{T}; ALTER TABLE t ADD pin text; SELECT outbox.capture_schema('public')")
    # Only a race makes a table busy. test_capture_schema.py has one.
    locking = database.run("SELECT pg_get_functiondef('outbox._lock_tables'::regproc)").fetchone()[0]
    database.run(locking.replace("busy := '{}';", "busy := tables;"))
    assert outcomes(database, ", exclude_future => '{t.ssn}'") == {"t": "busy"}
    database.run("ALTER TABLE t ADD ssn text")
    assert database.sent("t") == ',"pin":null}'
    for arguments in (", include => '{other}'", ", exclude_future => '{t.pin}'"):
        with pytest.raises(psycopg.errors.LockNotAvailable) as refusal, warm.transaction():
            outcomes(database, arguments)
    database.run(refusal.value.diag.message_hint.partition("run: ")[2])
    outcomes(database, arguments)
    assert database.sent("t") == "}"


@pytest.mark.release
def test_a_source_sends_no_row_of_a_withheld_partition_until_its_advice_is_followed(cluster_of_sources, unique, closing):
    managed = cluster_of_sources
    database = closing(Database.connect(managed, TableSource(managed, unique).dbname))
    database.run(f"""{T} PARTITION BY RANGE (id); CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (10); INSERT INTO t VALUES (1);
                     SELECT outbox.capture_schema('public', exclude_future => '{{secret}}')""")
    database.run("CREATE TABLE secret (LIKE t INCLUDING ALL); INSERT INTO secret VALUES (11), (12)")
    database.run("UPDATE t SET id = id; ALTER TABLE t ATTACH PARTITION secret FOR VALUES FROM (10) TO (20)")
    keys = "SELECT array_agg(DISTINCT key::integer) FROM outbox.messages"
    for statement in ("UPDATE t SET id = id", "CALL outbox.backfill('t')", "SELECT outbox.capture('t')", "DELETE FROM t WHERE id = 12",
                      "SELECT outbox.capture_schema('public', exclude_future => '{}')", "INSERT INTO t VALUES (2), (13)"):  # fmt: skip
        database.run(statement)
    assert database.run(keys).fetchone() == ([1, 2],)
    name = managed.createdb(f"{unique}_copy")
    managed.restore(managed.dump(dbname=database.session.info.dbname), name)
    with Database.connect(managed, name) as copy:
        copy.run("SELECT outbox.capture_schema('public'); UPDATE t SET id = id")
        assert copy.run(keys).fetchone() == ([1, 2],)
    managed.dropdb(name)

    for statement in database.problem("t").partition("one at a time: ")[2].split("; "):
        database.run(statement)
    database.run("INSERT INTO t VALUES (14)")
    assert (database.run(keys).fetchone(), database.problem("t")) == (([1, 2, 11, 13, 14],), None)
    managed.dropdb(unique)


def test_the_extension_attaches_a_withheld_table_after_the_call_of_its_hint(warm):
    database = Database(warm)
    database.run(f"{T} PARTITION BY RANGE (id); SELECT outbox.capture_schema('public', exclude_future => '{{secret}}')")
    database.run("CREATE TABLE secret (LIKE t)")
    attach = "ALTER TABLE t ATTACH PARTITION secret DEFAULT"
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState) as refusal, warm.transaction():
        database.run(attach)
    database.run(refusal.value.diag.message_hint.partition("transaction: ")[2] + attach)
    assert database.sent("t") == "}"


@schema_on_both_kinds
def test_a_truncate_deletes_no_key_on_a_topic_that_another_table_shares(schema):
    schema.run(f"{T}; SELECT outbox.capture('t'); INSERT INTO t VALUES (1)")
    schema.run(f"ALTER TABLE t RENAME TO old; CREATE TABLE t (LIKE old INCLUDING ALL); SELECT outbox.capture('t', '{schema.name}.t')")
    schema.run("INSERT INTO t VALUES (1); SELECT outbox.accept_differences('t'), outbox.accept_differences('old')")
    schema.run("TRUNCATE old")
    deletes = f"SELECT count(*) FROM outbox.messages WHERE topic = '{schema.name}.t' AND payload IS NULL"
    assert schema.run(deletes).fetchone() == (0,)
    assert "was truncated while another table" in schema.problem("old")
    schema.run("SELECT outbox.uncapture('old'); TRUNCATE t")
    assert schema.run(deletes).fetchone() == (1,)


@schema_on_both_kinds
def test_an_entry_holds_for_a_table_that_has_got_its_old_name_back(schema):
    schema.run(f"""{T}; CREATE TABLE u (id integer PRIMARY KEY);
                   SELECT outbox.capture_schema('{schema.name}', exclude_future => '{{people.ssn}}')""")
    schema.run(
        "ALTER TABLE t RENAME TO people; ALTER TABLE people ADD ssn text; ALTER TABLE people RENAME TO t; ALTER TABLE u ADD ssn text"
    )
    assert [schema.sent("t"), schema.sent("u")] == ["}", ',"ssn":null}']


@schema_on_both_kinds
def test_a_column_that_was_filled_under_an_excluded_name_stays_out_through_quick_renames(schema):
    schema.run(f"{T}; ALTER TABLE t ADD a text; SELECT outbox.capture_schema('{schema.name}', exclude_future => '{{t.ssn, PIN}}')")
    schema.run("""ALTER TABLE t RENAME a TO b; ALTER TABLE t ADD ssn text, ADD pin text; INSERT INTO t VALUES (1, 'b', 's', 'p');
                  ALTER TABLE t RENAME ssn TO number; ALTER TABLE t RENAME pin TO code""")
    assert schema.sent("t") == ',"b":null}'


@pytest.mark.parametrize("is_judged", [False, True])
@schema_on_both_kinds
@pytest.mark.release
def test_a_table_inherits_from_one_that_was_renamed_and_dropped_in_the_same_deploy(schema, is_judged):
    schema.run(f"{T}; ALTER TABLE t ADD pin text; SELECT outbox.capture_schema('{schema.name}', exclude_future => '{{t.pin}}')")
    schema.run("ALTER TABLE t RENAME TO u; DROP TABLE u; CREATE TABLE u (id integer PRIMARY KEY, pin text)")
    if is_judged:
        schema.run(f"SELECT outbox.capture_schema('{schema.name}')")
    schema.run("SELECT outbox.capture('u')")
    assert schema.sent("u") == "}"
    schema.run("SELECT outbox.capture('u', exclude => '{}')")
    assert schema.sent("u") == ',"pin":null}'
