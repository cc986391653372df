"""Logins with tokens on a real Kafka: from an OAuth server, from a file, and for Amazon MSK. Every endpoint is a mock on loopback."""

import base64
import datetime
import time

import pytest
from harness import Cluster, RealKafka, install_outbox, size, wait_until
from harness.load import Load, assert_nothing_is_left, check, drain
from harness.subscriber import ARGUMENTS
from harness.tokens import Endpoint, jwt, oauth_broker

pytestmark = pytest.mark.long

SECRET = "very-secret~1"
LIFE = 10
WORKER = "SELECT state, code, reason FROM outbox.workers WHERE worker = 1 AND process = 'outbox worker'"


@pytest.fixture(scope="module")
def broker():
    with RealKafka(oauth_broker(LIFE * 1000), secure=True) as kafka:
        yield kafka


def good(_request):
    return 200, {"access_token": jwt(LIFE), "expires_in": LIFE, "token_type": "Bearer"}


def basic(credentials):
    return "Basic " + base64.b64encode(credentials.encode()).decode()


def install(cluster, broker, options, mapping=None):
    secure = {"security.protocol": "SASL_SSL", "sasl.mechanism": "OAUTHBEARER", "ssl.ca.location": broker.ca}
    install_outbox(cluster, broker.secure_bootstrap, options=secure | options, user_mapping=mapping)


def install_oauth(cluster, broker, endpoint):
    options = {
        "sasl.oauthbearer.method": "oidc",
        "sasl.oauthbearer.token.endpoint.url": f"{endpoint.url}/token",
        "sasl.oauthbearer.scope": "api://a b/.default",
        "sasl.oauthbearer.extensions": "logicalCluster=lkc-1,identityPoolId=pool-1",
    }
    install(cluster, broker, options, {"sasl.oauthbearer.client.id": "shop", "sasl.oauthbearer.client.secret": SECRET})


def wait_shown(cluster, code, words):
    def is_shown():
        return [(its_code, words in (reason or "")) for _, its_code, reason in cluster.sql(WORKER)] == [(code, True)]

    wait_until(is_shown, 30, lambda: cluster.sql(WORKER))


@pytest.mark.long
@pytest.mark.release
def test_publishing_and_subscribing_go_on_through_short_lived_tokens(cluster, broker, closing, unique):
    endpoint, topic = closing(Endpoint(good)), broker.create_topic(unique)
    install_oauth(cluster, broker, endpoint)
    cluster.sql("CREATE TABLE got (id text)")
    cluster.sql(f"CREATE FUNCTION take({ARGUMENTS}) RETURNS void LANGUAGE sql AS $$ INSERT INTO got VALUES (headers ->> 'id') $$")
    cluster.sql("SELECT outbox.subscribe('s', %s, 'take', start => 'earliest', deduplicate => false)", [topic])
    began = time.monotonic()
    with Load(cluster, topic, writers=2, pause_s=size(0.3, 0.05)) as load:
        load.run_for(size(1.5 * LIFE, 300))
    drain(cluster)
    check(load, broker.read_all(topic))
    assert_nothing_is_left(cluster)
    wait_until(lambda: cluster.value("SELECT count(*) FROM got") >= len(load.events()))
    assert sorted(message_id for (message_id,) in cluster.sql("TABLE got")) == sorted(load.events())
    assert cluster.value("SELECT found FROM outbox.verify(%s)", [topic]) == len(load.events())

    request = endpoint.requests[0]
    assert (request.method, request.path) == ("POST", "/token")
    assert request.form == {"grant_type": "client_credentials", "scope": "api://a b/.default"}
    assert request.headers["Authorization"] == basic(f"shop:{SECRET}")
    # The worker and the consumer process have one source each, however many clients they have.
    assert len(endpoint.requests) <= 2 * (time.monotonic() - began) / (LIFE / 2 - 2) + 10


@pytest.mark.long
@pytest.mark.release
def test_an_endpoint_that_hangs_fails_or_answers_nonsense_is_shown_and_costs_nothing(cluster, broker, closing, unique):
    endpoint, topic = closing(Endpoint(lambda _: None)), broker.create_topic(unique)
    install_oauth(cluster, broker, endpoint)
    cluster.sql("SELECT outbox.enqueue(%s, 'x')", [topic])
    wait_shown(cluster, "no_token", "answer")
    cluster.restart()  # which the request does not hold up
    for answer, words in (
        ((401, {"error": "invalid_client", "error_description": f"{SECRET} is wrong"}), "status 401: invalid_client: *** is wrong"),
        ((200, "<html>a-token-perhaps</html>"), "something else than a JSON object"),
        ((200, {"token": "a-token-perhaps"}), "without an access_token"),
    ):
        endpoint.answer = lambda _, answer=answer: answer
        wait_shown(cluster, "no_token", words)
    assert cluster.sql(WORKER)[0][0] == "backing_off"
    endpoint.answer = good
    drain(cluster)
    assert len(broker.read_all(topic)) == 1
    assert cluster.sql("SELECT failures FROM outbox.lanes") == [(0,)]
    assert not any(text in cluster.log for text in (SECRET, "a-token-perhaps", jwt(0)[:20]))


def test_a_token_that_kafka_refuses_is_replaced_long_before_it_ends(cluster, broker, closing, unique):
    endpoint = closing(Endpoint(lambda _: (200, {"access_token": jwt(3600, subject=""), "expires_in": 3600})))
    install_oauth(cluster, broker, endpoint)
    cluster.sql("""ALTER SERVER kafka OPTIONS (ADD "sasl.oauthbearer.header.urlencode" 'true')""")
    cluster.sql("""ALTER USER MAPPING FOR PUBLIC SERVER kafka OPTIONS (SET "sasl.oauthbearer.client.secret" 'secret+1')""")
    cluster.sql("SELECT outbox.enqueue(%s, 'x')", [broker.create_topic(unique)])
    wait_until(lambda: endpoint.requests and endpoint.requests[-1].headers["Authorization"] == basic("shop:secret%2B1"))
    wait_shown(cluster, "login_refused", "it refuses the token")
    endpoint.answer = good
    drain(cluster)


@pytest.mark.release
def test_a_token_that_librdkafka_rejects_is_fetched_with_growing_pauses_and_the_reason_is_shown(cluster, closing, embedded):
    asked_at = []

    def answer(_request):
        asked_at.append(time.monotonic())
        return 200, {"access_token": jwt(3600), "expires_in": 3600}

    options = {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "OAUTHBEARER",
        "sasl.oauthbearer.token.endpoint.url": closing(Endpoint(answer)).url,
        "sasl.oauthbearer.extensions": "logical_cluster=lkc-1",
    }
    mapping = {"sasl.oauthbearer.client.id": "shop", "sasl.oauthbearer.client.secret": SECRET}
    install_outbox(cluster, embedded, options=options, user_mapping=mapping)
    cluster.sql("SELECT outbox.enqueue('orders', 'x')")
    wait_until(lambda: len(asked_at) >= 3)
    assert asked_at[1] - asked_at[0] >= 2 and asked_at[2] - asked_at[1] >= 4
    wait_shown(cluster, "no_token", "logical_cluster")
    wait_shown(cluster, "no_token", "see sasl.oauthbearer.extensions")


def test_a_token_file_is_read_again_when_it_changes(cluster, broker, unique):
    topic, file = broker.create_topic(unique), cluster.folder / "token"
    install(cluster, broker, {"sasl.oauthbearer.token.file": file})
    cluster.sql("SELECT outbox.enqueue(%s, 'x')", [topic])
    wait_shown(cluster, "no_token", "No such file")
    file.write_text(jwt(-10))
    wait_shown(cluster, "no_token", "has ended already")
    file.write_text(jwt(3600) + "\n")
    drain(cluster)
    assert len(broker.read_all(topic)) == 1


def keys(name):
    """They end long before a token would, so they must be fetched again and again."""
    end = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=5)
    return {"AccessKeyId": name, "SecretAccessKey": SECRET, "Token": "session", "Expiration": end.strftime("%Y-%m-%dT%H:%M:%SZ")}


def aws(request):
    if request.form.get("Action") == "AssumeRoleWithWebIdentity":
        if (request.form["RoleArn"], request.form["RoleSessionName"], request.form["WebIdentityToken"]) != (
            "arn:role/a+b",
            "outbox",
            "pod",
        ):
            return 403, "<ErrorResponse><Error><Code>AccessDenied</Code><Message>Not you</Message></Error></ErrorResponse>"
        members = "".join(f"<{name}>{value}</{name}>" for name, value in keys("web").items()).replace("Token>", "SessionToken>")
        return 200, f"<AssumeRoleWithWebIdentityResponse><Credentials>{members}</Credentials></AssumeRoleWithWebIdentityResponse>"
    if request.path == "/container":
        return (200, keys("container")) if request.headers["Authorization"] == "pod" else (401, {"message": "Not you"})
    if (request.method, request.path) == ("PUT", "/latest/api/token") and request.headers["X-aws-ec2-metadata-token-ttl-seconds"]:
        return 200, "imds-session"
    if request.method != "GET" or request.headers["X-aws-ec2-metadata-token"] != "imds-session":
        return 401, ""
    return 200, "the-role\n" if request.path.endswith("/security-credentials/") else keys("instance")


@pytest.mark.release
def test_each_source_of_aws_keys_gives_tokens_that_reach_the_broker(closing, broker, unique):
    """Apache Kafka knows nothing of IAM. That it refuses the token shows that one was made and sent."""

    endpoint = closing(Endpoint(aws))
    cluster = closing(Cluster(start=False))
    token = cluster.folder / "pod-token"
    cluster.server_environment = {
        "AWS_ACCESS_KEY_ID": "environment",
        "AWS_SECRET_ACCESS_KEY": SECRET,
        "AWS_ENDPOINT_URL_STS": endpoint.url,
        "AWS_ROLE_ARN": "arn:role/a+b",
        "AWS_WEB_IDENTITY_TOKEN_FILE": str(token),
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI": "",
        "AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{endpoint.url}/container",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": str(token),
        "AWS_EC2_METADATA_SERVICE_ENDPOINT": f"{endpoint.url}/",
        "AWS_EC2_METADATA_DISABLED": "false",
    }
    cluster.start()
    # No source that has a default address is chosen unless the server really has the mock's.
    assert f"AWS_EC2_METADATA_SERVICE_ENDPOINT={endpoint.url}/" in cluster.value(
        "SELECT encode(pg_read_binary_file('/proc/' || %s || '/environ'), 'escape')", [cluster.postmaster_pid]
    )
    options = {"sasl.mechanism": "AWS_MSK_IAM", "aws.region": "eu-central-1", "aws.credentials": "mapping"}
    install(cluster, broker, options, {"aws.access.key.id": "mapping", "aws.secret.access.key": SECRET})
    cluster.sql("SELECT outbox.enqueue(%s, 'x')", [unique])
    wait_shown(cluster, "login_refused", "it refuses the token")
    assert endpoint.requests == []

    def use(source):
        cluster.sql(f"""ALTER SERVER kafka OPTIONS (SET "aws.credentials" '{source}')""")

    for source, last_path in (("web_identity", "/"), ("environment", None), ("container", "/container"), ("instance", "/the-role")):
        if source in ("web_identity", "container"):
            token.write_text("another")
            use(source)
            wait_shown(cluster, "no_token", "Not you")
            token.write_text("pod\n")
        use(source)
        endpoint.requests.clear()
        wait_shown(cluster, "login_refused", "it refuses the token")
        wait_until(lambda: not last_path or sum(request.path.endswith(last_path) for request in endpoint.requests) >= 2)
    assert SECRET not in cluster.log
