"""A database as on a managed service: no library, no superuser, and a script."""

import pathlib
import subprocess

from . import released
from .cluster import pg_config
from .waiting import wait_until

WITHOUT_LIBRARY = {"shared_preload_libraries": ""}


def installed_script(name):
    share = subprocess.check_output([pg_config(), "--sharedir"], text=True).strip()
    return (pathlib.Path(share) / "extension" / name).read_text()


def events_script():
    return installed_script("outbox-events.sql")


def source_script():
    return installed_script("outbox-source.sql")


def released_script(version, name="outbox-source.sql"):
    return (released.scripts(version) / name).read_text()


def taking(relay):
    """The statement by which a relay of this name takes a source. It returns the name of another one that has it."""
    return f"SELECT holder FROM outbox._take('{relay}', 600000), set_config('outbox_source.relay_version', '{released.LAST}', false)"


class Source:
    """The database belongs to the role `owner`; `app` is a producer, and the relay connects as `relay`."""

    SCRIPT = "outbox-events.sql"

    def __init__(self, cluster, dbname="shop", encoding="UTF8", script=None):
        self.cluster, self.dbname = cluster, dbname
        if not script and encoding == "UTF8":
            cluster.begin_with(self.SCRIPT, self._make_template, preloaded="")
        for role in {"owner", "app", "relay"} - {name for (name,) in cluster.sql("SELECT rolname FROM pg_roles")}:
            cluster.sql(f"CREATE ROLE {role} LOGIN")
        if script or encoding != "UTF8":
            self._install(cluster.createdb(dbname, encoding), script)
        else:
            cluster.createdb_from(dbname, f"template_of_{self.SCRIPT.removeprefix('outbox-').removesuffix('.sql')}", self._install)
            cluster.sql(f"ALTER DATABASE {dbname} OWNER TO owner")

    def _make_template(self, cluster):
        cluster.dropdb(type(self)(cluster).dbname)

    def _install(self, dbname, script=None):
        self.cluster.sql(f"ALTER DATABASE {dbname} OWNER TO owner")
        for statements in (script or installed_script(self.SCRIPT), "SELECT outbox.grant_producer('app'), outbox.grant_relay('relay')"):
            self.cluster.sql(statements, dbname=dbname, user="owner")

    @property
    def conninfo(self):
        return f"host=127.0.0.1 port={self.cluster.port} dbname={self.dbname} user=relay"

    def add_to(self, relay, dbname="postgres", conninfo=None):
        relay.sql("SELECT outbox.add_source(%s, %s)", [self.dbname, conninfo or self.conninfo], dbname)
        return self

    def connect(self, user="app", **options):
        return self.cluster.connect(self.dbname, user, **options)

    def sql(self, query, params=None, user="owner"):
        return self.cluster.sql(query, params, self.dbname, user=user)

    def value(self, query, params=None, user="owner"):
        return self.cluster.value(query, params, self.dbname, user=user)

    def wait_backlog(self, condition, timeout=60):
        wait_until(
            lambda: self.value(f"SELECT {condition} FROM outbox.backlog"),
            timeout,
            lambda: f"{condition} at the source: {self.sql('TABLE outbox.backlog')}",
        )

    def wait_empty(self, timeout=60):
        """Until Kafka has every message that is not scheduled, or an operator has discarded it."""
        self.wait_backlog("waiting + dead = 0", timeout)


class TableSource(Source):
    SCRIPT = "outbox-source.sql"


def wait_source(relay, condition, dbname="postgres"):
    """Until the condition holds for all rows of outbox.sources."""
    wait_until(
        lambda: relay.value(f"SELECT every(({condition}) IS TRUE) FROM outbox.sources", dbname=dbname),
        30,
        lambda: f"{condition}: {relay.sql('TABLE outbox.sources', dbname=dbname)}",
    )
