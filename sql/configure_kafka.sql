-- outbox.configure_kafka(): what becomes of each line, and what is refused. The worker does not publish to the server "pasted".
CREATE EXTENSION outbox;
\pset format unaligned
\pset tuples_only on
CREATE TEMP VIEW options AS
SELECT 'server', unnest(srvoptions) FROM pg_foreign_server WHERE srvname = 'pasted'
UNION ALL SELECT CASE umuser WHEN 0 THEN 'public' ELSE 'mapping' END, unnest(umoptions) FROM pg_user_mappings WHERE srvname = 'pasted';

SELECT * FROM outbox.configure_kafka($$# A comment
bootstrap.servers=a:9092
security.protocol : SASL_SSL
sasl.mechanisms=plain
sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
    username="alice" password="first; \\"secret\\"";
linger.ms=5
linger.ms=1s
acks=1
key.serializer=org.apache.kafka.common.serialization.StringSerializer
basic.auth.credentials.source=USER_INFO
ssl.truststore.location=client.truststore.jks
ssl.truststore.password=do-not-show
donotshow==
$$, 'pasted');
TABLE options;

-- What is not named is kept. What is named replaces its other spellings, and a file replaces a secret.
ALTER SERVER pasted OPTIONS ("CLIENT.ID" 'old');
SELECT * FROM outbox.configure_kafka(E'client.id=new\nsasl.password.file=/run/secrets/kafka', 'pasted');
TABLE options;

-- A mapping for PUBLIC that is in use is changed, not hidden by a new one.
DROP USER MAPPING FOR CURRENT_USER SERVER pasted;
CREATE USER MAPPING FOR PUBLIC SERVER pasted OPTIONS ("sasl.username" 'bob');
SELECT * FROM outbox.configure_kafka('sasl.password=a\\b\u0041\=', 'pasted');
TABLE options;

-- Quotes are no syntax in such a file, which may surprise.
SELECT * FROM outbox.configure_kafka('sasl.password="quoted"', 'pasted');

-- Bad input changes nothing, and is not repeated.
CREATE TEMP TABLE before AS TABLE options;
SELECT outbox.configure_kafka(E'client.id=other\ndo-not-show', 'pasted');
SELECT outbox.configure_kafka(E'client.id=other\nDoNotShow+1==', 'pasted');
SELECT outbox.configure_kafka('sasl.password=do\-not\show', 'pasted');
SELECT outbox.configure_kafka('sasl.password={{ CLUSTER_API_SECRET }}', 'pasted');
SELECT outbox.configure_kafka('security.protocol=SASL_SSL sasl.password=do-not-show', 'pasted');
SELECT outbox.configure_kafka('sasl.jaas.config=PlainLoginModule required username="a" password="do-not-show;', 'pasted');
SELECT outbox.configure_kafka(E'sasl.jaas.config=PlainLoginModule required\nusername="a" password="do-not-show";', 'pasted');
SELECT outbox.configure_kafka('sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required;', 'pasted');
SELECT outbox.configure_kafka('sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required awsRoleArn="arn";', 'pasted');
SELECT outbox.configure_kafka(E'ssl.keystore.type=JKS\nssl.keystore.location=/k', 'pasted');
SELECT outbox.configure_kafka(E'bootstrap.servers=kafka://a:9092\nsasl.password=do-not-show', 'pasted');
SELECT outbox.configure_kafka('sasl.password=do-not-show', 'another');
SELECT outbox.configure_kafka('# nothing', 'pasted');
SELECT outbox.configure_kafka(NULL, 'pasted');
CREATE SERVER hook FOREIGN DATA WRAPPER outbox_webhook;
SELECT outbox.configure_kafka('bootstrap.servers=a:9092', 'hook');
BEGIN READ ONLY;
SELECT outbox.configure_kafka('sasl.password=do-not-show', 'pasted');
ROLLBACK;

-- It has the rights of its caller.
CREATE ROLE regress_outbox_paster;
GRANT USAGE ON SCHEMA outbox TO regress_outbox_paster;
GRANT EXECUTE ON FUNCTION outbox.configure_kafka TO regress_outbox_paster;
SET ROLE regress_outbox_paster;
SELECT outbox.configure_kafka('sasl.password=do-not-show', 'pasted');
SELECT outbox.configure_kafka('bootstrap.servers=a:9092', 'another');
SELECT outbox.configure_kafka('sasl.password.file=/p', 'another');
RESET ROLE;
(TABLE options EXCEPT TABLE before) UNION ALL (TABLE before EXCEPT TABLE options);
SELECT count(*) FROM pg_foreign_server WHERE srvname = 'another';

-- An endpoint takes the place of a token file, and a login that the protocol would not use is warned of.
SELECT count(*) FROM outbox.configure_kafka(E'bootstrap.servers=a:9092\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.file=/t', 'tokens');
SELECT count(*) FROM outbox.configure_kafka(E'security.protocol=SASL_SSL\nsasl.oauthbearer.token.endpoint.url=https://127.0.0.1/token', 'tokens');
SELECT count(*) AS token_files FROM pg_user_mappings m, unnest(m.umoptions) o WHERE m.srvname = 'tokens' AND o LIKE '%token.file%';

-- A partitioner is left out, with a pointer to the rule of a topic. One that places keys differently is warned of.
SELECT * FROM outbox.configure_kafka($$partitioner=fnv1a
partitioner.class=com.example.ByRegion
$$, 'pasted');
SELECT * FROM outbox.configure_kafka($$partitioner=murmur2
partitioner.class=org.apache.kafka.clients.producer.internals.DefaultPartitioner
partitioner=murmur2_random
$$, 'pasted');

SET client_min_messages = warning;
DROP EXTENSION outbox CASCADE;
DROP ROLE regress_outbox_paster;
