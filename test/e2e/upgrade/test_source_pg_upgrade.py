"""pg_upgrade of a source, which is how providers upgrade. It keeps OIDs and the positions of columns, but not the system identifier."""

import os

import pytest
from harness import Cluster
from harness.followed import QUICK, T
from harness.followed_at_source import FollowedAtSource
from harness.install import pg_upgrade
from harness.source import WITHOUT_LIBRARY

from upgrade.test_pg_upgrade import WITHOUT_UNKNOWN_OPTION

TABLES = f"""{T}; CREATE TABLE people (id int PRIMARY KEY, old text, name text, ssn text);
             INSERT INTO people VALUES (1, 'o', 'a', 'SECRET'); CREATE TABLE vault (id int PRIMARY KEY, v text DEFAULT 'SECRET');
             INSERT INTO vault VALUES (1)"""
# No look sees these, so only OIDs and positions tell afterwards what is withheld.
UNSEEN = """ALTER TABLE people DROP old; ALTER TABLE people RENAME ssn TO number; ALTER TABLE vault RENAME TO safe;
            INSERT INTO people VALUES (2, 'b', 'SECRET'); UPDATE t SET v = 'waiting' WHERE id = 1"""


@pytest.mark.release
@pytest.mark.parametrize("forbids_identifier", [False, True])
def test_a_followed_source_goes_on_after_pg_upgrade(make_cluster, kafka, unique, forbids_identifier):
    other = os.environ.get("OUTBOX_OTHER_PG_CONFIG")
    with Cluster(WITHOUT_LIBRARY, start=False) as one, Cluster(WITHOUT_LIBRARY, start=False, pg_config=other) as another:
        old, new = sorted((one, another), key=lambda cluster: cluster.major)
        pair = FollowedAtSource(old.start(), make_cluster(QUICK), kafka, unique, TABLES, ", exclude => '{people.ssn, vault}'")
        source = pair.original.source
        if forbids_identifier:
            source.sql("REVOKE ALL ON FUNCTION pg_control_system() FROM PUBLIC", user="postgres")
        pair.wait_equal("t", "people", without=["ssn"])
        origin = pair.original.origin
        pair.relay.run("SELECT outbox.drop_source('original')")
        source.wait_backlog("relay IS NULL")
        pair.original.run(UNSEEN)
        for (dbname,) in old.sql("SELECT datname FROM pg_database WHERE datallowconn"):
            old.sql(WITHOUT_UNKNOWN_OPTION, dbname=dbname)
        old.stop()
        pg_upgrade(old, new)
        new.port = old.port  # A provider keeps the address. With another one, the source would take itself for a copy.
        new.start().psql("SET ROLE app; INSERT INTO people VALUES (3, 'c', 'SECRET')", "original")
        pair.original.move_to(new)
        pair.wait_equal("t", "people", without=["number"])
        pair.deploy("ALTER TABLE t RENAME v TO w; DELETE FROM t WHERE id = 2", "t")
        pair.pass_a_turn()
        assert (pair.original.origin, list(pair.original.left_out())) == (origin, ["safe"])
        assert "SECRET" not in pair.all_bytes()
