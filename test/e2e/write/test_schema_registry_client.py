"""How outbox talks to a Schema Registry: contexts, references, several addresses, and logins."""

import base64
import concurrent.futures
import json
import time

import psycopg
import pytest
from harness import install_outbox, limit, measured, wait_until
from harness.registry import Registry, framed
from harness.tokens import Endpoint

URL = "schema.registry.url"
FOUND = 200, {"id": 7, "schema": '"int"'}
NOT_FOUND = 404, {"error_code": 40403, "message": "Schema 7 not found"}
OAUTH = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER"}


def record(name, **fields):
    return {"type": "record", "name": name, "fields": [{"name": field, "type": kind} for field, kind in fields.items()]}


def in_turn(*answers):
    """The last answer is repeated."""
    left = list(answers)
    return lambda _: left.pop(0) if len(left) > 1 else left[0]


def token_of_client(request):
    client = base64.b64decode(request.headers["Authorization"].removeprefix("Basic ")).decode()
    return 200, {"access_token": "-".join([client, *request.form.values()]), "expires_in": 3600}


@pytest.fixture(scope="module")
def shared_database(shared_cluster):
    yield shared_cluster.createdb_with_extension("registry_client")
    shared_cluster.dropdb("registry_client")


@pytest.fixture
def connect(shared_cluster, shared_database, embedded):
    """A new session of a database whose Kafka server has these options. All that it does is rolled back."""
    with shared_cluster.connect(shared_database) as session:

        def connect(options, mapping=None):
            install_outbox(shared_cluster, embedded, shared_database, options=options, user_mapping=mapping)
            session.execute("SELECT")  # begins its transaction
            return session

        yield connect
        session.rollback()
        session.execute("DROP SERVER IF EXISTS kafka CASCADE")


def set_schema(session, schema='"int"', subject="t-value"):
    with session.transaction():
        return session.execute("SELECT outbox.set_schema('t', %s, subject => %s)", [schema, subject]).fetchone()[0]


def decode(session, payload):
    return session.execute("SELECT outbox.decode(%s)", [payload]).fetchone()[0]


@pytest.mark.long
def test_a_schema_and_its_references_come_from_the_context_of_the_subject(connect, closing):
    registry = closing(Registry())
    references = [{"name": "Pay", "subject": "pay", "version": 1}]
    for context, pay in ("", record("Pay", fee="int", amount="int")), (":.stage:", record("Pay", amount="int", fee="int")):
        registry.add(f"{context}pay", pay)
        schema_id = registry.add(f"{context}t-value", record("Order", **{context[2:-1] or "live": "Pay"}), references=references)
        assert schema_id == 2, "each context has its own ids"
    session = connect({URL: registry.url})
    assert set_schema(session, None, ":.stage:t-value") == 2
    assert decode(session, framed(2, b"\x14\x02")) == {"stage": {"amount": 10, "fee": 1}}


def test_a_reference_that_was_soft_deleted_is_found(connect, closing):
    def answer(request):
        if request.path.startswith("/subjects/pay/"):
            return (200, {"schema": json.dumps(record("Pay", n="int"))}) if request.path.endswith("/1?deleted=true") else NOT_FOUND
        return 200, {"id": 7, "schema": '["null", "Pay"]', "references": [{"name": "Pay", "subject": "pay", "version": 1}]}

    session = connect({URL: closing(Endpoint(answer)).url})
    assert decode(session, framed(set_schema(session, None), b"\2\4")) == {"n": 2}


def test_the_next_address_is_asked_after_a_passing_failure_and_not_after_a_refusal(connect, closing):
    first, second = closing(Endpoint(None)), closing(Endpoint(in_turn(FOUND)))
    session = connect({URL: f"{first.url},{second.url}"})
    for status in 408, 429, 500, 503:
        first.answer = in_turn((status, "busy"))
        assert set_schema(session) == 7
    first.answer = in_turn((409, {"error_code": 409, "message": "incompatible"}))
    second.requests.clear()
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="incompatible"):
        set_schema(session)
    assert second.requests == []


def test_a_registry_that_is_busy_or_lags_behind_is_asked_again_and_one_that_lacks_a_subject_is_not(connect, closing):
    registry = closing(Endpoint(in_turn((429, "slow down"), FOUND, NOT_FOUND, FOUND)))
    session = connect({URL: registry.url})
    assert set_schema(session) == 7
    assert [request.method for request in registry.requests] == ["POST", "POST", "GET", "GET"]
    registry.answer = in_turn(NOT_FOUND, FOUND)
    with pytest.raises(psycopg.errors.UndefinedObject):
        set_schema(session, None)


def test_an_id_is_asked_for_alone_where_its_subject_is_forbidden_unless_that_names_a_context(connect, closing):
    session = connect({URL: closing(Endpoint(lambda request: (403, "no") if "?subject=" in request.path else FOUND)).url})
    assert set_schema(session) == 7
    with pytest.raises(psycopg.OperationalError, match="status 403"):
        set_schema(session, subject=":.stage:t-value")


@pytest.mark.release
@pytest.mark.timed
def test_tries_end_with_the_registrys_words_and_at_once_when_they_are_cancelled(connect, closing):
    registry = closing(Endpoint(in_turn((503, "no leader"))))
    session = connect({URL: registry.url})
    with pytest.raises(psycopg.OperationalError, match="status 503: no leader"):
        set_schema(session)
    assert len(registry.requests) == 4
    registry.answer = in_turn(*[(503, "no leader")] * 3, None)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        call = pool.submit(set_schema, session)
        wait_until(lambda: len(registry.requests) >= 7, interval=0.01)
        session.cancel()
        began = time.monotonic()
        concurrent.futures.wait([call], timeout=limit(10))
        measured("seconds until the cancel ends it", time.monotonic() - began, below=0.5)
        assert isinstance(call.exception(), psycopg.errors.QueryCanceled)


def test_the_registry_inherits_the_password_for_kafka_and_no_error_shows_it(connect, closing):
    registry = closing(Endpoint(in_turn(FOUND)))
    session = connect(
        {URL: registry.url, "basic.auth.credentials.source": "sasl_inherit"}, {"sasl.username": "ann", "sasl.password": "hunter2"}
    )
    set_schema(session)
    sent = base64.b64encode(b"ann:hunter2").decode()
    assert {request.headers["Authorization"] for request in registry.requests} == {f"Basic {sent}"}
    registry.answer = in_turn((401, f"hunter2 {sent}"))
    with pytest.raises(psycopg.OperationalError, match=r"status 401: \*\*\* \*\*\*"):
        set_schema(session)
    session.execute("""ALTER USER MAPPING FOR PUBLIC SERVER kafka OPTIONS (ADD "basic.auth.user.info" 'bob:pw')""")
    registry.answer = in_turn(FOUND)
    set_schema(session)
    assert registry.requests[-1].headers["Authorization"] == f"Basic {base64.b64encode(b'bob:pw').decode()}"


def logins(registry):
    names = "Authorization", "target-sr-cluster", "Confluent-Identity-Pool-Id"
    return {tuple(request.headers[name] for name in names) for request in registry.requests}


def test_the_registry_gets_tokens_of_its_own_client_and_a_session_fetches_one(connect, closing):
    registry, issuer = closing(Endpoint(in_turn(FOUND))), closing(Endpoint(in_turn((401, {"error": "invalid_client hunter2"}))))
    options = {"credentials.source": "OAUTHBEARER", "issuer.endpoint.url": issuer.url, "logical.cluster": "lsrc-1", "identity.pool.id": "p"}
    session = connect(
        {URL: registry.url} | {f"bearer.auth.{name}": value for name, value in options.items()}, {"bearer.auth.client.id": "sr"}
    )
    with pytest.raises(psycopg.OperationalError, match='needs .* "bearer.auth.client.secret"'):
        set_schema(session)
    session.execute(
        """ALTER USER MAPPING FOR PUBLIC SERVER kafka OPTIONS ("bearer.auth.client.secret" 'hunter2', "bearer.auth.scope" 's')"""
    )
    with pytest.raises(psycopg.OperationalError, match=r"token endpoint has answered with status 401: invalid_client \*\*\*"):
        set_schema(session)
    issuer.answer = token_of_client
    assert [set_schema(session), set_schema(session)] == [7, 7]
    assert logins(registry) == {("Bearer sr:hunter2-client_credentials-s", "lsrc-1", "p")}
    assert len(issuer.requests) == 2
    registry.answer = lambda request: (401, request.headers["Authorization"])
    with pytest.raises(psycopg.OperationalError, match=r"status 401: Bearer \*\*\*\n"):
        set_schema(session)


def test_the_registry_inherits_kafkas_token_endpoint_audience_and_identity_pools_or_its_token_file(connect, closing, shared_cluster):
    registry, issuer = closing(Endpoint(in_turn(FOUND))), closing(Endpoint(token_of_client))
    options = {"token.endpoint.url": issuer.url, "audience": "kafka", "extensions": r"logicalCluster=lkc-1,identityPoolId=a\,b"}
    session = connect(
        OAUTH
        | {f"sasl.oauthbearer.{name}": value for name, value in options.items()}
        | {URL: registry.url, "bearer.auth.credentials.source": "SASL_OAUTHBEARER_INHERIT", "bearer.auth.logical.cluster": "lsrc-1"},
        {"sasl.oauthbearer.client.id": "shop", "sasl.oauthbearer.client.secret": "pw"},
    )
    set_schema(session)
    assert logins(registry) == {("Bearer shop:pw-client_credentials-kafka", "lsrc-1", "a,b")}
    file = shared_cluster.data / f"token-{session.info.dbname}"
    session.execute(f"""ALTER SERVER kafka OPTIONS (ADD "sasl.oauthbearer.token.file" '{file}')""")
    for token in "first", "second":
        session.execute(f"COPY (SELECT '{token}') TO '{file}'")
        set_schema(session)
        assert registry.requests[-1].headers["Authorization"] == f"Bearer {token}"
