-- What the calls that follow a schema accept and refuse. Nothing is committed, so the follower never runs.
CREATE EXTENSION outbox;
\set SHOW_CONTEXT never
\set ON_ERROR_ROLLBACK on
\set followed 'SELECT schema, side, topic, role, origin FROM outbox.followed_schemas ORDER BY topic'
BEGIN;
CREATE ROLE regress_app;
CREATE ROLE regress_other;
CREATE SCHEMA shop AUTHORIZATION regress_app;
CREATE SCHEMA "Copy" AUTHORIZATION regress_app;
GRANT USAGE ON SCHEMA outbox, shop, "Copy" TO regress_other;
SELECT outbox.grant_producer('regress_app'), outbox.grant_subscriber('regress_app');
SET ROLE regress_app;
CREATE TABLE shop.users (id integer PRIMARY KEY, password text);
CREATE TABLE "Copy".orders (id integer PRIMARY KEY);
CREATE TABLE "Copy".notes (id integer PRIMARY KEY);
SAVEPOINT unfollowed;

-- A schema is given by its name or by its OID.
SELECT * FROM outbox.capture_schema('shop', '{users.password}');
SELECT outcome FROM outbox.capture_schema('shop', '{users.password}', '', 'row', false);
SELECT outcome FROM outbox.capture_schema(schema => 'shop');
SELECT outcome FROM outbox.capture_schema('shop'::regnamespace, '{users.password}');
SELECT outcome FROM outbox.capture_schema('shop'::regnamespace::oid);
SELECT outbox.mirror_schema('"Copy"', '{notes}');
SELECT outbox.mirror_schema('"Copy"'::regnamespace, '{}', '');
:followed;
ROLLBACK TO unfollowed;

-- Arguments
SELECT outbox.capture_schema(NULL, follow => true);
SELECT outbox.mirror_schema(NULL, follow => true);
SELECT outbox.capture_schema('nowhere', follow => true);
SELECT outbox.mirror_schema('nowhere', follow => true);
SELECT outbox.capture_schema('shop', follow => true, take_over => 'yes');
SELECT outbox.capture_schema('shop', take_over => '3f2a9c0b71de');
SELECT outbox.mirror_schema('"Copy"', follow => true, accept_origin => '3f2a9c0b71d');
SELECT outbox.mirror_schema('"Copy"', accept_origin => '3f2a9c0b71de');
SELECT outbox.capture_schema('shop', exclude_future => ARRAY['cards, users.ssn']);
\set VERBOSITY terse
SELECT outbox.capture_schema('shop', exclude_future => '{NULL}');
SELECT outbox.capture_schema('shop', exclude_future => '{""}');
SELECT outbox.capture_schema('shop', exclude_future => '{users.}');
SELECT outbox.capture_schema('shop', exclude_future => '{" cards"}');
\set VERBOSITY default

-- Citus is known by the name of its extension.
RESET ROLE;
UPDATE pg_extension SET extname = 'citus' WHERE extname = 'plpgsql';
SELECT outbox.mirror_schema('"Copy"', follow => true);
ROLLBACK TO unfollowed;

-- A followed schema keeps its prefix, and is followed until a call says otherwise.
SELECT * FROM outbox.capture_schema('shop', topic_prefix => 'a.', exclude_future => '{cards, *.password}', follow => true);
SELECT outbox.mirror_schema('"Copy"', topic_prefix => 'a.', follow => true, accept_origin => ' 3F2A9C0B71DE ');
SELECT outbox.capture_schema('shop', topic_prefix => 'b.');
SELECT outbox.mirror_schema('"Copy"', topic_prefix => 'b.');
SELECT outcome FROM outbox.capture_schema('shop'::regnamespace);
SELECT outbox.mirror_schema('"Copy"'::regnamespace);
:followed;

-- Only the follower writes descriptions, and only outbox names the origin.
SELECT outbox.enqueue('a.shop._tables', '{}');
\echo :SQLSTATE
SELECT outbox.enqueue('a.Copy._tables', '{}');
INSERT INTO outbox.messages (topic, payload) VALUES ('a.shop._tables', '{}');
SELECT outbox.capture('shop.users', topic => 'a.shop._tables');
SELECT outbox.mirror_schema('shop', topic_prefix => 'a.', follow => true);
SELECT outbox.enqueue('a.shop.users', '{}', headers => '{"outbox-origin": "3f2a9c0b71de"}');
SET LOCAL outbox.headers = '{"outbox-origin": "3f2a9c0b71de"}';

-- Everybody may execute the signatures with follow, but they ask for the rights.
SET ROLE regress_other;
SELECT outbox.capture_schema('shop', follow => true);
SELECT outbox.mirror_schema('"Copy"', follow => true);
RESET ROLE;
SELECT outbox.grant_producer('regress_other'), outbox.grant_subscriber('regress_other');
GRANT CREATE ON SCHEMA "Copy" TO regress_other;
SET ROLE regress_other;
SELECT outbox.capture_schema('shop', follow => false);
SELECT outbox._follow_schema('shop', false, NULL);
SELECT outbox.mirror_schema('shop', follow => true);
SELECT outbox.mirror_schema('"Copy"', follow => false);
SELECT outbox.unmirror_schema('"Copy"');

-- Another database holds the schema.
RESET ROLE;
UPDATE outbox._followed_schema SET holder = '8c41d07e55a2', holder_epoch = 1 WHERE NOT is_copy;
SET ROLE regress_app;
SELECT problem FROM outbox.followed_schemas WHERE side = 'original';
SELECT outcome FROM outbox.capture_schema('shop', take_over => '3f2a9c0b71de');
SELECT outcome FROM outbox.capture_schema('shop', follow => false);
SELECT outbox.mirror_schema('"Copy"', follow => false);
:followed;
ROLLBACK;
DROP EXTENSION outbox;
