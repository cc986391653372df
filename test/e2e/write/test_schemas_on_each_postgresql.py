"""Schemas on each version of PostgreSQL, with a registry that needs no build."""

import pytest
from harness import install_outbox
from harness.fixed_registry import fixed_registry

pytestmark = pytest.mark.libraries


@pytest.mark.versions
@pytest.mark.basic
def test_a_session_reads_the_schemas_of_topics_also_where_a_value_is_compressed(shared_cluster, database, embedded):
    with fixed_registry(7, '"long"') as url:
        install_outbox(shared_cluster, embedded, database, options={"schema.registry.url": url})
        shared_cluster.sql("""SELECT outbox.set_schema('t', '"long"', 's', type => repeat('a', 3000))""", dbname=database)
    shared_cluster.sql("SELECT outbox.enqueue('t', '1', headers => jsonb_build_object('type', repeat('a', 3000)))", dbname=database)
    assert bytes(shared_cluster.value("SELECT payload_bytes FROM outbox.messages", dbname=database)) == b"\0\0\0\0\7\2"


def test_a_subject_in_a_context_gets_a_warning(shared_cluster, database, embedded):
    warnings = []
    with fixed_registry(7, '"long"') as url, shared_cluster.connect(database, autocommit=True) as session:
        install_outbox(shared_cluster, embedded, database, options={"schema.registry.url": url})
        session.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
        for subject in ("plain", ":.:default", ":.stage:pay"):
            session.execute("SELECT outbox.set_schema('t', subject => %s)", [subject])
    assert warnings == ['subject ":.stage:pay" is in a context with ids of its own']
