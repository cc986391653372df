-- outbox.add_source() and outbox.drop_source(). Nothing listens on port 1.
\set SHOW_CONTEXT never
CREATE EXTENSION outbox;
CREATE TEMP VIEW stored AS
SELECT s.srvname, s.srvoptions, m.umoptions FROM pg_foreign_server s LEFT JOIN pg_user_mappings m ON m.srvid = s.oid ORDER BY 1;

-- The password is kept apart from the other options.
SELECT outbox.add_source('shop', 'host=127.0.0.1 port=1 dbname=shop user=relay password=secret');
SELECT outbox.add_source('uri', 'postgresql://relay:secret@127.0.0.1:1/billing');
SELECT outbox.add_source('java', 'jdbc:postgresql://127.0.0.1:1/stock?user=relay&password=secret');
TABLE stored;
SELECT name, host, dbname FROM outbox.sources ORDER BY name;

-- A new conninfo replaces all options, and NULL keeps them.
SELECT outbox.add_source('shop', 'host=127.0.0.1 port=1 dbname=other');
SELECT outbox.add_source('uri');
TABLE stored;

-- An identity outlasts a new conninfo, and an empty one removes it.
SELECT outbox.add_source('shop', identity => ' shop-production ');
SELECT outbox.add_source('shop', 'host=127.0.0.1 port=1 dbname=shop');
SELECT srvoptions FROM pg_foreign_server WHERE srvname = 'shop';
SELECT outbox.add_source('shop', identity => 'password=secret');
\echo :SQLSTATE
SELECT outbox.add_source('shop', 'host=127.0.0.1 port=1 dbname=other', '');
SELECT srvoptions FROM pg_foreign_server WHERE srvname = 'shop';

SELECT outbox.add_source(NULL, 'host=127.0.0.1 port=1');
\echo :SQLSTATE
SELECT outbox.add_source('', 'host=127.0.0.1 port=1');
\echo :SQLSTATE
SELECT outbox.add_source(repeat('x', 64), 'host=127.0.0.1 port=1');
\echo :SQLSTATE
SELECT outbox.add_source('new', NULL);
\echo :SQLSTATE

-- libpq would quote the part that it cannot parse.
SELECT outbox.add_source('new', 'host=127.0.0.1 port=1 password=top secret');
\echo :SQLSTATE
SELECT outbox.add_source('new', 'postgresql://relay:secret%zz@127.0.0.1:1/shop');
\echo :SQLSTATE

CREATE SERVER brokers FOREIGN DATA WRAPPER outbox_kafka OPTIONS ("bootstrap.servers" '127.0.0.1:1');
SELECT outbox.add_source('brokers', 'host=127.0.0.1 port=1');
\echo :SQLSTATE
SELECT outbox.drop_source('brokers');
\echo :SQLSTATE
DROP SERVER brokers;

-- An operator may call neither, and the right to call add_source is not enough.
CREATE ROLE regress_outbox_operator;
SELECT outbox.grant_operator('regress_outbox_operator');
SET ROLE regress_outbox_operator;
SELECT outbox.add_source('new', 'host=127.0.0.1 port=1');
SELECT outbox.drop_source('shop');
RESET ROLE;
GRANT EXECUTE ON FUNCTION outbox.add_source TO regress_outbox_operator;
SET ROLE regress_outbox_operator;
SELECT outbox.add_source('new', 'host=127.0.0.1 port=1');
\echo :SQLSTATE
RESET ROLE;

BEGIN READ ONLY;
SELECT outbox.add_source('new', 'host=127.0.0.1 port=1');
ROLLBACK;

SELECT outbox.drop_source(NULL);
\echo :SQLSTATE
SELECT outbox.drop_source(name) FROM outbox.sources;
TABLE stored;
SELECT count(*) FROM outbox.sources;

SET outbox.allow_data_loss = on;
DROP EXTENSION outbox;
DROP ROLE regress_outbox_operator;
