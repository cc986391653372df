"""docs/tables/report.md with real applications: Wagtail, and Django OAuth Toolkit at a source, go into one reporting database."""

import pytest
from harness import install_outbox, oauth, wagtail
from harness.followed import Side
from harness.source import WITHOUT_LIBRARY

pytestmark = pytest.mark.release

SECRETS = ("password", "client_secret", "hash_client_secret", "code", "device_code", "token", "token_checksum")
# The log and the comments come with the second deploy. The third renames wagtailcore_pagerevision to a name that is not listed.
INCLUDE = "{auth_user, wagtailcore_page, wagtailcore_pagerevision, wagtailcore_pagelogentry, wagtailcore_comment*, wagtailforms_*}"
INCLUDED = "^(auth_user|wagtailcore_(page|pagerevision|revision|pagelogentry|comment.*)|wagtailforms_.*)$"

# Wagtail turns form_data and content_json from text into jsonb, and page_id from an integer into a varchar. It renames the last two,
# and drops submitted_for_moderation. The login service widens each column of the view grants.
REPORTS = """
CREATE INDEX report_by_page ON site.wagtailcore_pagerevision (page_id, created_at);
CREATE INDEX report_by_title ON site.wagtailcore_pagerevision ((content_json::jsonb ->> 'title'));
CREATE INDEX report_by_submitted ON site.wagtailcore_pagerevision (submitted_for_moderation);
CREATE INDEX report_by_uri ON login.oauth2_provider_grant (redirect_uri);
CREATE UNIQUE INDEX report_by_name ON login.auth_user (lower(username));

CREATE VIEW drafts AS
SELECT page.slug, revision.page_id, revision.content_json
FROM site.wagtailcore_pagerevision AS revision
JOIN site.wagtailcore_page AS page ON page.id::text = revision.page_id::text;  -- The casts make the join work with both types.

CREATE VIEW answers AS SELECT form_data::jsonb ->> 'name' AS name FROM site.wagtailforms_formsubmission;
CREATE VIEW moderation AS SELECT id FROM site.wagtailcore_pagerevision WHERE submitted_for_moderation;

CREATE VIEW grants AS
SELECT account.username, client.client_id, client.authorization_grant_type, given.redirect_uri
FROM login.oauth2_provider_grant AS given
JOIN login.oauth2_provider_application AS client ON client.id = given.application_id
JOIN login.auth_user AS account ON account.id = given.user_id;

CREATE VIEW overview AS
SELECT (SELECT count(*) FROM drafts WHERE content_json::jsonb ->> 'title' LIKE 'Page %') AS drafts,
       (SELECT count(name) FROM answers) AS answers,
       (SELECT count(*) FROM grants JOIN site.auth_user AS editor USING (username) WHERE editor.id = 1) AS grants_of_first_editor;
GRANT SELECT ON overview TO reader;
"""
INDEXES = {"report_by_page", "report_by_title", "report_by_submitted", "report_by_uri", "report_by_name"}


def reporting_database(cluster, kafka):
    install_outbox(cluster, kafka, cluster.createdb("report"))
    report = Side(cluster, "report")
    report.run("""CREATE ROLE analyst LOGIN; CREATE ROLE reader LOGIN; SELECT outbox.grant_subscriber('analyst');
                  GRANT CREATE ON DATABASE report TO analyst; GRANT CREATE ON SCHEMA public TO analyst""")
    return report


def as_analyst(report, statements):
    report.cluster.sql(statements, dbname=report.dbname, user="analyst")


def tables(side, schema, pattern=""):
    return {name for (name,) in side.rows(f"SELECT tablename FROM pg_tables WHERE schemaname = '{schema}' AND tablename ~ '{pattern}'")}


def columns(side, table, without):
    return {column: type_name for column, type_name in side.columns(table).items() if column not in without}


def assert_copied(report, schema, original, pattern="", stayed=()):
    """Nothing is polled, so a wait that ends too early shows as a difference."""
    assert report.has_copied(original, "5 min"), (report.state(), original.state())
    wanted = tables(original, "public", pattern)
    assert tables(report, schema) == wanted
    for table in wanted:
        assert columns(report, f"{schema}.{table}", without=stayed) == columns(original, table, without=SECRETS), table
        assert report.content(f"{schema}.{table}", without=stayed) == original.content(table, without=SECRETS), table


def assert_reports_work(report, indexes):
    assert report.cluster.sql("TABLE overview", dbname=report.dbname, user="reader") == [(300, 50, 5)]
    assert {name for (name,) in report.rows("SELECT indexname FROM pg_indexes WHERE indexname ~ '^report_'")} == indexes


def test_deploys_of_two_applications_need_no_step_in_one_report_unless_they_drop_what_a_view_uses(make_cluster, kafka, unique):
    report = reporting_database(make_cluster({"max_worker_processes": 16}), kafka)  # It is also the relay.
    site = wagtail.Wagtail(make_cluster(), kafka, topic_prefix=f"{unique}.site.")
    site_database = Side(site.cluster, wagtail.DATABASE)
    login = oauth.OAuth(make_cluster(WITHOUT_LIBRARY), relay=report)
    secrets = ", ".join(f"*.{column}" for column in SECRETS)
    follow = {schema: f"topic_prefix => '{unique}.{schema}.', follow => true" for schema in ("site", "login")}
    site.deploy(wagtail.DEPLOYS[0])  # One of its migrations calls capture_schema.
    login.deploy(oauth.DEPLOYS[0])
    login.database.run(f"SELECT outbox.capture_schema('public', exclude_future => '{{{secrets}}}', {follow['login']})")
    as_analyst(report, f"SELECT outbox.mirror_schema('site', from_schema => 'public', include => '{INCLUDE}', {follow['site']})")
    as_analyst(report, f"SELECT outbox.mirror_schema('login', from_schema => 'public', {follow['login']})")
    assert_copied(report, "login", login.database)
    assert_copied(report, "site", site_database, INCLUDED)
    as_analyst(report, REPORTS)

    with site.writer:
        for number in (1, 2):
            print(f"deploy {number + 1}")
            login.deploy(oauth.DEPLOYS[number])
            assert_copied(report, "login", login.database)
            site.deploy(wagtail.DEPLOYS[number])
            with site.writer.held:
                assert_copied(report, "site", site_database, INCLUDED)
            assert_reports_work(report, INDEXES)
        assert report.columns("drafts").items() >= {("page_id", "character varying(255)"), ("content_json", "jsonb")}
        alerts_before_the_drop = report.alerts()
        site.deploy(wagtail.DEPLOYS[3])

    # That deploy has dropped the column of the view moderation. The column stays, and all else follows.
    login.deploy(oauth.DEPLOYS[3])
    assert_copied(report, "login", login.database)
    assert_copied(report, "site", site_database, INCLUDED, stayed=["submitted_for_moderation"])
    (problem,) = report.problems()
    assert "has stayed for view public.moderation" in problem
    assert_reports_work(report, INDEXES)

    as_analyst(report, "DROP VIEW moderation")
    report.wait(lambda: not report.problems())  # A mark does not cover this step, which is the copy's own.
    assert_copied(report, "site", site_database, INCLUDED)
    assert_reports_work(report, INDEXES - {"report_by_submitted"})
    assert alerts_before_the_drop == []
