"""A client.properties in each provider's shape gives the right options. No worker publishes to the server "pasted"."""

import psycopg
import pytest

JAAS = "sasl.jaas.config=org.apache.kafka.common.security"
TLS = {"bootstrap.servers": "b.invalid:9092", "security.protocol": "SASL_SSL"}
BEGINNING = "# Required connection configs\nbootstrap.servers=b.invalid:9092\nsecurity.protocol=SASL_SSL\n"
PLAIN = TLS | {"sasl.mechanism": "PLAIN"}
LOGIN = {"sasl.username": "KEY", "sasl.password": "hunter2+/="}
OIDC = TLS | {
    "sasl.mechanism": "OAUTHBEARER",
    "sasl.oauthbearer.method": "oidc",
    "sasl.oauthbearer.token.endpoint.url": "https://idp.invalid/token",
}
CLIENT = {"sasl.oauthbearer.client.id": "app", "sasl.oauthbearer.client.secret": "hunter2"}
CONNECTION_STRING = "Endpoint=sb://b.invalid/;SharedAccessKeyName=Root;SharedAccessKey=hunter2="

# The text, the options of the server, and those of the user mapping.
FILES = {
    "confluent_java": (
        f"""{BEGINNING}{JAAS}.plain.PlainLoginModule required username='KEY' password='hunter2+/=';
sasl.mechanism=PLAIN
session.timeout.ms=45000
acks=all

# Required connection configs for Confluent Cloud Schema Registry
schema.registry.url=https://{{{{ SR_ENDPOINT }}}}
basic.auth.credentials.source=USER_INFO
basic.auth.user.info=SR:hunter2
""",
        PLAIN
        | {"session.timeout.ms": "45000", "acks": "all", "schema.registry.url": "https://{{ SR_ENDPOINT }}"}
        | {"basic.auth.credentials.source": "USER_INFO"},
        LOGIN | {"basic.auth.user.info": "SR:hunter2"},
    ),
    "confluent_librdkafka": (f"{BEGINNING}sasl.mechanisms=PLAIN\nsasl.username=KEY\nsasl.password=hunter2+/=\n", PLAIN, LOGIN),
    "confluent_oauth": (
        f"""{BEGINNING}sasl.oauthbearer.token.endpoint.url=https://idp.invalid/token
sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler
sasl.mechanism=OAUTHBEARER
sasl.jaas.config= \\
  org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \\
    clientId='app' \\
    scope='kafka' \\
    clientSecret='hunter2' \\
    extension_logicalCluster='lkc-1' \\
    extension_identityPoolId='pool-2';
""",
        OIDC,
        CLIENT | {"sasl.oauthbearer.scope": "kafka", "sasl.oauthbearer.extensions": "logicalCluster=lkc-1,identityPoolId=pool-2"},
    ),
    "strimzi": (
        f"""{BEGINNING}sasl.mechanism=OAUTHBEARER
{JAAS}.oauthbearer.OAuthBearerLoginModule required oauth.client.id="app" oauth.client.secret="hunter2" \\
  oauth.token.endpoint.uri="https://idp.invalid/token" ;
""",
        OIDC,
        CLIENT,
    ),
    "msk_iam": (
        f"""{BEGINNING}sasl.mechanism = AWS_MSK_IAM
sasl.jaas.config = software.amazon.msk.auth.iam.IAMLoginModule required;
sasl.client.callback.handler.class = software.amazon.msk.auth.iam.IAMClientCallbackHandler
""",
        TLS | {"sasl.mechanism": "AWS_MSK_IAM"},
        {},
    ),
    "msk_iam_as_oauthbearer": (
        f"""{BEGINNING}sasl.mechanism=OAUTHBEARER
{JAAS}.oauthbearer.OAuthBearerLoginModule required;
sasl.login.callback.handler.class=software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler
aws.access.key.id=AKIA
aws.secret.access.key=hunter2
""",
        TLS | {"sasl.mechanism": "AWS_MSK_IAM"},
        {"aws.access.key.id": "AKIA", "aws.secret.access.key": "hunter2"},
    ),
    "msk_scram": (
        f"""{BEGINNING}sasl.mechanism=SCRAM-SHA-512
{JAAS}.scram.ScramLoginModule required username="KEY" password="hunter2+/=";
ssl.truststore.location=/tmp/kafka.client.truststore.jks
""",
        TLS | {"sasl.mechanism": "SCRAM-SHA-512"},
        LOGIN,
    ),
    "event_hubs": (
        f"""{BEGINNING}sasl.mechanism=PLAIN
{JAAS}.plain.PlainLoginModule required username="$ConnectionString" password="{CONNECTION_STRING}";
max.request.size=1000000
""",
        PLAIN,
        {"sasl.username": "$ConnectionString", "sasl.password": CONNECTION_STRING},
    ),
    "aiven_java": (
        """bootstrap.servers=b.invalid:9092
security.protocol=SSL
ssl.protocol=TLS
ssl.keystore.type=PKCS12
ssl.keystore.location=/etc/kafka/client.keystore.p12
ssl.keystore.password=hunter2
ssl.key.password=hunter2
ssl.truststore.location=/etc/kafka/client.truststore.jks
ssl.truststore.password=hunter2
ssl.truststore.type=JKS
ssl.ca.location=/etc/kafka/ca.pem
""",
        TLS | {"security.protocol": "SSL", "ssl.ca.location": "/etc/kafka/ca.pem"},
        {"ssl.keystore.location": "/etc/kafka/client.keystore.p12", "ssl.keystore.password": "hunter2", "ssl.key.password": "hunter2"},
    ),
    "aiven_kcat": (
        "bootstrap.servers=b.invalid:9092\nsecurity.protocol=ssl\nssl.key.location=/k\nssl.certificate.location=/c\nssl.ca.location=/a\n",
        TLS | {"security.protocol": "ssl", "ssl.ca.location": "/a"},
        {"ssl.key.location": "/k", "ssl.certificate.location": "/c"},
    ),
    "two_identity_pools": (
        f"""{BEGINNING}sasl.mechanism=OAUTHBEARER
{JAAS}.oauthbearer.OAuthBearerLoginModule required oauth.client.id="app" oauth.client.secret="hunter2" oauth.audience="kafka" \\
  oauth.token.endpoint.uri="https://idp.invalid/token" extension_identityPoolId='a,b';
""",
        OIDC,
        CLIENT | {"sasl.oauthbearer.audience": "kafka", "sasl.oauthbearer.extensions": r"identityPoolId=a\,b"},
    ),
    "two_identity_pools_for_librdkafka": (
        f"{BEGINNING}sasl.oauthbearer.extensions=identityPoolId=a\\,b\n",
        TLS,
        {"sasl.oauthbearer.extensions": r"identityPoolId=a\,b"},
    ),
    "connect_worker": (
        f"""{BEGINNING}producer.sasl.mechanism=PLAIN
producer.{JAAS}.plain.PlainLoginModule required username="KEY" password="hunter2+/=";
{JAAS}.scram.ScramLoginModule required username="worker" password="hunter2";
consumer.{JAAS}.plain.PlainLoginModule required username="reader" password="hunter2";
consumer.client.id=reader
confluent.monitoring.interceptor.{JAAS}.plain.PlainLoginModule required username="monitor" password="hunter2";
value.converter.schema.registry.url=https://registry.invalid
value.converter.schema.registry.basic.auth.user.info=SR:hunter2
""",
        PLAIN | {"schema.registry.url": "https://registry.invalid"},
        LOGIN | {"basic.auth.user.info": "SR:hunter2"},
    ),
    "spring": (
        f"""spring.datasource.url=jdbc:postgresql://db.invalid/shop?password=hunter2
spring.datasource.driverClassName=org.postgresql.Driver
spring.security.oauth2.client.id=shop
spring.kafka.bootstrap-servers=b.invalid:9092
spring.kafka.security.protocol=SASL_SSL
spring.kafka.properties.sasl.mechanism=PLAIN
spring.kafka.producer.properties.{JAAS}.plain.PlainLoginModule required username="KEY" password="hunter2+/=";
spring.kafka.producer.value-serializer=org.apache.kafka.common.serialization.StringSerializer
spring.kafka.consumer.group-id=shop
""",
        PLAIN,
        LOGIN,
    ),
    "quarkus": (
        f"""%prod.kafka.bootstrap.servers=b.invalid:9092
kafka.bootstrap.servers=local.invalid:9092
%dev.kafka.bootstrap.servers=dev.invalid:9092
kafka.security.protocol=SASL_SSL
mp.messaging.connector.smallrye-kafka.sasl.mechanism=PLAIN
mp.messaging.outgoing.orders.connector=smallrye-kafka
mp.messaging.outgoing.orders.{JAAS}.plain.PlainLoginModule required username="KEY" password="hunter2+/=";
mp.messaging.incoming.payments.sasl.mechanism=SCRAM-SHA-512
""",
        PLAIN,
        LOGIN,
    ),
    "only_a_consumer": ("spring.kafka.consumer.bootstrap-servers=b.invalid:9092\napp.kafka.security.protocol=SASL_SSL\n", TLS, {}),
    "a_secret_of_another_program": (f"{BEGINNING}database.url=postgresql://shop:hunter2@db.invalid/shop\n", TLS, {}),
    "pem_in_the_file": (
        f"{BEGINNING}ssl.truststore.certificates=-----BEGIN CERTIFICATE----- \\\n  MIIB \\\n  AAAA \\\n  -----END CERTIFICATE-----\n",
        TLS | {"ssl.ca.pem": "-----BEGIN CERTIFICATE-----\nMIIBAAAA\n-----END CERTIFICATE-----\n"},
        {},
    ),
}
SAVED = {
    "as it is": lambda text: text,
    "by Notepad": lambda text: "\ufeff" + text.replace("\n", "\r\n"),
    "with CR": lambda text: text.replace("\n", "\r"),
    "without the last line end": str.rstrip,
    "from a web page": lambda text: text.replace(" required", "\u00a0required"),
    "indented, with spaces at the ends": lambda text: "\n\n\t" + text.replace("\n", " \u00a0\n\t"),
}
OPTIONS = """
SELECT (SELECT coalesce(jsonb_object_agg(option_name, option_value), '{}') FROM pg_foreign_server, pg_options_to_table(srvoptions)),
       (SELECT coalesce(jsonb_object_agg(option_name, option_value), '{}') FROM pg_user_mappings, pg_options_to_table(umoptions))"""


@pytest.mark.basic
def test_the_file_of_each_provider_gives_the_right_options_however_it_is_saved(warm, request):
    said = []

    def note(notice):
        said.append((notice.message_primary, notice.message_hint, notice.context))

    warm.add_notice_handler(note)
    request.addfinalizer(lambda: warm.remove_notice_handler(note))
    for provider, (text, server, mapping) in FILES.items():
        for way, save in SAVED.items():
            with warm.transaction(force_rollback=True):
                said.extend(warm.execute("SELECT * FROM outbox.configure_kafka(%s, 'pasted')", [save(text)]).fetchall())
                assert warm.execute(OPTIONS).fetchone() == (server, mapping), (provider, way)
    assert "hunter2" not in repr(said)


def test_a_call_that_fails_or_warns_leaves_no_secret_in_the_log(shared_cluster, database, unique):
    call = f"SELECT outbox.configure_kafka('bootstrap.servers=b.invalid\nsasl.password=secret-{unique}\n{{}}', 'pasted')"
    with shared_cluster.connect(database, autocommit=True) as session:
        session.execute("SET log_min_error_statement = warning")
        session.execute(call.format("securty.protocol=SSL"))
        with pytest.raises(psycopg.errors.FdwInvalidAttributeValue):
            session.execute(call.format("linger.ms=5 weeks"))
        session.execute("SET default_transaction_read_only = on")
        with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
            session.execute(call.format(""))
    assert 'Perhaps you meant "security.protocol"' in shared_cluster.log
    assert f"secret-{unique}" not in shared_cluster.log
