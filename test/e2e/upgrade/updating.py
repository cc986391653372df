"""The steps of an update, for the tests that take them."""

import psycopg
from harness import wait_until
from harness.catalog import describe
from harness.source import source_script

VERSION = "SELECT extversion FROM pg_extension WHERE extname = 'outbox'"
BY_HAND = {"outbox.auto_update": "off"}
ROLES = "CREATE ROLE owner SUPERUSER LOGIN; CREATE ROLE anybody LOGIN; CREATE ROLE app LOGIN; CREATE ROLE ops LOGIN"


def create(cluster, dbname="postgres", version=None):
    """The extension belongs to a superuser of its own, who gives rights by default; there are a producer and an operator."""
    cluster.sql("ALTER DEFAULT PRIVILEGES FOR ROLE owner, postgres GRANT EXECUTE ON FUNCTIONS TO anybody", dbname=dbname)
    cluster.sql("CREATE EXTENSION outbox" + (f" VERSION '{version}'" if version else ""), dbname=dbname, user="owner")
    cluster.sql("SELECT outbox.grant_producer('app'), outbox.grant_operator('ops')", dbname=dbname)


def is_the_same_as_a_new_one(cluster):
    """Of a database that create() has made."""
    create(cluster, cluster.createdb("fresh"))
    updated, fresh = describe(cluster), describe(cluster, "fresh")
    assert len(fresh) > 500
    assert sorted(updated - fresh) == sorted(fresh - updated) == []


def with_present_library(cluster, **settings):
    if cluster.running:
        cluster.stop()
    cluster.pg_config = None
    cluster.configure(**settings)
    cluster.start()


def wait_updated(version, *sides):
    wait_until(lambda: all(side.value(VERSION) != version for side in sides), 120, "the extension is updated")


def update_by_hand(cluster, dbname="postgres"):
    _repeat_while_locked(lambda: cluster.sql("ALTER EXTENSION outbox UPDATE", dbname=dbname))


def update_source(source):
    _repeat_while_locked(lambda: source.sql(source_script()))


def _repeat_while_locked(update):
    """An update gives way to whoever uses what it changes, and the manual says to run it again."""

    def has_run():
        try:
            update()
        except psycopg.errors.LockNotAvailable:
            return False
        return True

    wait_until(has_run, 120, "the update gets its locks")
