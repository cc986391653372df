"""With the present library alone: from the script of each release to the present version, and from that to the next."""

import psycopg
import pytest
from harness import released, wait_until

from upgrade.updating import ROLES, VERSION, create, is_the_same_as_a_new_one, update_by_hand, wait_updated

NEXT = """
CREATE FUNCTION outbox.news() RETURNS text LANGUAGE sql AS $$SELECT 'none'::text$$;
SELECT outbox._revoke_function('outbox.news()');
DO $$
BEGIN
  EXECUTE string_agg(replace(pg_get_functiondef(f), 'ARRAY[', 'ARRAY[''EXECUTE ON FUNCTION outbox.news()'','), ';')
  FROM unnest(ARRAY['outbox._producer_rights()', 'outbox._subscriber_rights()', 'outbox._operator_rights()']::regprocedure[]) f;
END
$$;
"""


@pytest.mark.basic
@pytest.mark.versions
@pytest.mark.parametrize("version", released.to_update(released.COMMITS))
def test_the_update_makes_a_released_script_the_same_as_a_new_one(version, cluster_with_script):
    """The script of the last release is unchanged, so the library must have each of its C symbols."""
    cluster = cluster_with_script(version)
    cluster.psql(ROLES)
    create(cluster, version=version)
    assert cluster.value(VERSION) == version
    update_by_hand(cluster)
    is_the_same_as_a_new_one(cluster)


def test_who_uses_a_view_that_changes_delays_the_update(cluster_with_script):
    cluster = cluster_with_script("0.3")  # outbox.messages has not changed since 0.4.
    cluster.sql("CREATE EXTENSION outbox VERSION '0.3'")
    why = "outbox could not update its extension from version 0.3 to "
    with cluster.connect() as reader:
        reader.execute("LOCK TABLE outbox.messages IN ACCESS SHARE MODE")
        cluster.configure(**{"outbox.auto_update": "on"})
        cluster.reload()
        wait_until(lambda: why in cluster.log, 60, "the update is tried")
        assert cluster.value(VERSION) == "0.3"
    wait_updated("0.3", cluster)
    assert cluster.log.count(why) == 1


@pytest.mark.versions
def test_producers_subscribers_and_operators_are_granted_what_a_new_version_brings(extensions, make_cluster):
    pg_config, folder = extensions
    present = (folder / "outbox.control").read_text().partition("default_version = '")[2].partition("'")[0]
    (folder / f"outbox--{present}--next.sql").write_text(NEXT)
    old = make_cluster(pg_config=pg_config)
    old.psql(ROLES)
    create(old)
    old.psql("CREATE ROLE shop LOGIN; SELECT outbox.grant_subscriber('shop')")
    old.sql("REVOKE EXECUTE ON FUNCTION outbox.adopt() FROM ops")
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match="must be owner"):
        old.sql("ALTER EXTENSION outbox UPDATE TO 'next'", user="ops")
    old.sql("ALTER ROLE owner NOSUPERUSER")
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match='belongs to "owner"'):
        old.sql("ALTER EXTENSION outbox UPDATE TO 'next'")
    old.sql("ALTER ROLE owner SUPERUSER")
    old.sql("ALTER EXTENSION outbox UPDATE TO 'next'")
    for role in ("app", "shop", "ops"):
        assert old.value("SELECT outbox.news()", user=role) == "none"
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        old.sql("SELECT outbox.news()", user="anybody")
    assert not old.value("SELECT has_function_privilege('ops', 'outbox.adopt()', 'EXECUTE')"), "what was taken away does not come back"
    assert old.value("SELECT proowner::regrole::text FROM pg_proc WHERE oid = 'outbox.news()'::regprocedure") == "owner"
    assert "GRANT ALL ON FUNCTION outbox.news() TO ops;" in old.dump()
