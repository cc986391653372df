-- The words of outbox.captures.problem, what only the hook knows, and what becomes of changes that cannot be published.
BEGIN;
SELECT no_plan();
CREATE EXTENSION outbox;
SET client_min_messages = error;

CREATE TYPE mood AS ENUM ('on', 'off');
CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE ROLE tap_all;

-- Returns the query's value after the statements, on a new captured table with a row in each partition, and rolls all of it back.
CREATE FUNCTION pg_temp.after(statements text, query text DEFAULT 'SELECT min(problem) FROM outbox.captures') RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  result text;
BEGIN
  CREATE TABLE t (id integer PRIMARY KEY, v varchar(10), n numeric(5, 1), m mood) PARTITION BY RANGE (id);
  CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (10);
  CREATE TABLE high PARTITION OF t FOR VALUES FROM (10) TO (20);
  CREATE TABLE empty PARTITION OF t FOR VALUES FROM (20) TO (30);
  CREATE TABLE plain (id integer NOT NULL, v varchar(10), other text);
  CREATE UNIQUE INDEX plain_key ON plain (id);
  GRANT ALL ON plain TO tap_all;
  PERFORM outbox.capture('t'), outbox.capture('plain', key => '{id}', columns => '{id,v}', condition => $c$v <> 'out'$c$);
  INSERT INTO t VALUES (1, 'on', 1.5, 'on'), (11, 'on', 2, 'on');
  INSERT INTO plain VALUES (1, 'a', 'b');
  EXECUTE statements;
  EXECUTE query INTO result;
  RAISE SQLSTATE 'ZZ000';
EXCEPTION WHEN SQLSTATE 'ZZ000' THEN
  RETURN result;
END
$$;
\set sent '$$SELECT string_agg(concat_ws('' '', headers ->> ''op'', outbox._text(key), outbox._text(payload)), ''; '' ORDER BY id) FROM (SELECT * FROM outbox._message ORDER BY id OFFSET 3) m$$'

-- ---- problems; test/e2e/table/migrations.py has the causes that a source has, too

SELECT alike(pg_temp.after(statements), problem, statements) FROM (VALUES
  ('TRUNCATE low', $$topic "public.t" may differ from table public.t: partition public.low was truncated. Run: CALL outbox.repair('public.t', deletes => true);$$),
  ('CREATE TABLE next (LIKE t); INSERT INTO next VALUES (31); ALTER TABLE t ATTACH PARTITION next FOR VALUES FROM (30) TO (40)',
   $$%was attached with its rows. Run: CALL outbox.backfill('public.next');$$),
  ('ALTER TABLE t ADD w integer DEFAULT 7', $$%column w was added with a value. Run: CALL outbox.backfill('public.t');$$),
  ('DELETE FROM t; SELECT outbox.uncapture(''t''), outbox.capture(''low''); INSERT INTO t VALUES (1); ALTER TABLE t ADD w integer DEFAULT 7',
   '%table public.low: column w was added with a value%'),
  ('CREATE TABLE mid PARTITION OF t FOR VALUES FROM (30) TO (40) PARTITION BY RANGE (id);
    CREATE TABLE leaf PARTITION OF mid DEFAULT; INSERT INTO t VALUES (31); GRANT ALL ON mid TO tap_all; SET ROLE tap_all; TRUNCATE mid; RESET ROLE',
   '%partition public.leaf was truncated%'),
  ('DROP TABLE low; SELECT outbox.accept_differences(''t''); TRUNCATE high', $$%Run: CALL outbox.repair('public.t');$$),
  ('ALTER TABLE low DISABLE TRIGGER ALL',
   $$%trigger of public.low was disabled. Run these one at a time: SELECT outbox.capture('public.t'); CALL outbox.repair('public.t', deletes => true);$$),
  ('SET ROLE tap_all; CREATE OR REPLACE TRIGGER outbox_capture AFTER INSERT ON plain FOR EACH ROW EXECUTE FUNCTION nothing(); RESET ROLE',
   '%dropped or replaced. No change is sent.%'),
  ('CREATE TYPE kind AS (id integer, v text); CREATE TABLE typed OF kind (PRIMARY KEY (id)); SELECT outbox.capture(''typed'');
    INSERT INTO typed VALUES (1); ALTER TYPE kind RENAME ATTRIBUTE v TO w CASCADE', '%public.typed: the type of which it is a table was altered%'),
  ('DROP TRIGGER outbox_capture ON t; TRUNCATE t', '%dropped or replaced%'),
  ('DROP TRIGGER outbox_capture_condition ON plain', '%condition was dropped%'),
  ('DROP TRIGGER outbox_capture_condition ON plain; SELECT outbox.capture(''plain'')', '%. Run: CALL outbox.repair%'),
  ('ALTER TABLE t RENAME TO old; CREATE TABLE t (LIKE old INCLUDING ALL)',
   $$%has taken the name public.t%uncapture('public.old');%CALL outbox.repair('public.t', deletes => true);$$),
  ('SELECT outbox.capture(''plain'', ''public.t'')',
   $$%public.t and public.plain have both been captured%CALL outbox.repair('public.plain', deletes => true);$$)) v (statements, problem);

SELECT is(pg_temp.after($$DROP TRIGGER outbox_capture ON plain; SELECT outbox.capture('plain'); INSERT INTO plain VALUES (2, 'x', 'secret'), (3, 'out', '')$$, :sent),
  'insert 2 {"id":2,"v":"x"}', 'a capture whose trigger was lost comes back with its columns and condition');
SELECT is(pg_temp.after($$ALTER TABLE plain ALTER v TYPE text; INSERT INTO plain VALUES (2, 'x'), (3, 'out')$$, :sent),
  'insert 2 {"id":2,"v":"x"}', 'a column of the condition can be widened, and the condition stays');
SELECT is(pg_temp.after($$DELETE FROM t; SELECT outbox.capture('t', condition => 'm = ''on'''); CREATE TYPE next AS ENUM ('on', 'new');
  ALTER TABLE t ALTER m TYPE next USING m::text::next$$, $$SELECT concat(condition, problem) FROM outbox.captures WHERE topic = 'public.t'$$),
  '(m = ''on''::next)', 'so it does when its enum is replaced');
SELECT throws_ok($q$SELECT pg_temp.after($$ALTER TABLE plain OWNER TO tap_all; SET ROLE tap_all; ALTER TABLE plain ALTER v TYPE text$$)$q$,
  '0A000', 'only a producer can change a column that the condition of captured table public.plain uses', 'nobody loses it for lack of a right');
SELECT lives_ok($q$SELECT pg_temp.after($$CREATE SCHEMA s; GRANT CREATE ON SCHEMA s TO tap_all; SET ROLE tap_all; CREATE TABLE s.x (); RESET ROLE$$)$q$,
  'another table needs no further right');
SELECT alike(pg_temp.after($$ALTER TABLE plain DROP v; INSERT INTO plain VALUES (2)$$), '%condition was dropped%', 'it can be dropped, and writes go on');
SELECT is(pg_temp.after($$ALTER TABLE plain DROP v; INSERT INTO plain VALUES (2)$$, :sent), NULL, 'but nothing is sent');
SELECT is(pg_temp.after($$SELECT outbox.capture('t', columns => '{id,v}'); ALTER TABLE t DROP v$$, $$SELECT columns FROM outbox.captures WHERE topic = 'public.t'$$),
  '{id}', 'the view lists no column that is gone');
SELECT is(pg_temp.after($$DELETE FROM outbox._captured; DROP TRIGGER outbox_capture ON t$$, $$SELECT count(problem) FROM outbox.captures$$),
  '1', 'a capture that has come by a dump is followed as well');
SELECT is(pg_temp.after('TRUNCATE low', $$SELECT string_agg(labels ->> 'table' || ' ' || value, ', ') FROM outbox.metrics WHERE name = 'outbox_capture_broken'$$),
  'public.plain 0, public.t 1', 'a metric tells which table has a problem');

-- ---- accept_differences

SELECT throws_ok($q$SELECT pg_temp.after($$SELECT outbox.grant_producer('tap_all'); SET ROLE tap_all; SELECT outbox.accept_differences('t')$$)$q$,
  '42501', NULL, 'only the owner accepts');

-- ---- changes that cannot be published

\set small 'SELECT outbox.set_topic(''public.*'', max_message_bytes => 1024); ALTER TABLE t ADD big text; '
\set too_large :small 'UPDATE t SET big = repeat(''x'', 2000); '
\set letters '$$SELECT string_agg(concat_ws('' '', key, length(payload_bytes), reason), ''; '') FROM outbox.dead_letters$$'
SELECT is(pg_temp.after($$ALTER TABLE plain ALTER id DROP NOT NULL; INSERT INTO plain VALUES (NULL, 'x')$$, :letters),
  '19 Column id of the key is NULL.', 'a row without a key is a dead letter');
SELECT alike(pg_temp.after(:'too_large'), $$%changes have become dead letters%SELECT outbox.resend_all('public.t');$$, 'dead letters are a problem');
SELECT alike(pg_temp.after(:'small' || $$UPDATE t SET big = repeat('x', 5000000) WHERE id = 1$$, :letters),
  '1 0 The message would have at least 5000002 bytes%', 'a row that is far too large is not converted');
SELECT alike(pg_temp.after($$ALTER TABLE t ADD j jsonb; UPDATE t SET j = to_jsonb(repeat('x', 20000000)) WHERE id = 1$$, :letters), '1 0 %', 'nor is a jsonb');
SELECT throws_ok(format('SELECT pg_temp.after(%L)', :'small' || $$UPDATE t SET big = repeat('x', 5000000) WHERE id = 1; DROP TABLE t;
  SELECT outbox.resend(message_id) FROM outbox.dead_letters$$), '55000', NULL, 'and its dead letter is never sent as an empty record');
\set many 'SELECT outbox.set_topic(''public.*'', max_message_bytes => 1024); SELECT outbox.capture(''plain'', columns => ''{}''); SELECT outbox.accept_differences(''plain''); INSERT INTO plain SELECT i, ''v'', repeat(''x'', 2000) FROM generate_series(2, 1200) i; '
SELECT is(pg_temp.after(:'many' || $$UPDATE plain SET v = 'w'$$, 'SELECT (SELECT count(*) FROM outbox.dead_letters) || '' '' || count(*) FROM outbox._difference'),
  '1000 1', 'a topic keeps a thousand dead letters, and one difference for the rest');

CREATE TYPE shape AS ENUM ('straight', 'curved');
CREATE FUNCTION shape_json(shape) RETURNS json LANGUAGE plpgsql AS $$
BEGIN
  ASSERT $1 = 'straight', 'cannot write a curve';
  RETURN to_json($1::text);
END
$$;
CREATE CAST (shape AS json) WITH FUNCTION shape_json;
SELECT alike(pg_temp.after($$UPDATE t SET v = 'straight'; ALTER TABLE t ALTER v TYPE shape USING v::shape$$), '%the values of column v were changed%',
  'an enum with a cast of its own need not have the JSON of its text');
CREATE FUNCTION pg_temp.hint_of(statements text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  hint text;
BEGIN
  RETURN pg_temp.after(statements);
EXCEPTION WHEN assert_failure THEN
  GET STACKED DIAGNOSTICS hint = PG_EXCEPTION_HINT;
  RETURN hint;
END
$$;
SELECT alike(pg_temp.hint_of($$ALTER TABLE t ADD geom shape; UPDATE t SET geom = 'curved'$$),
  'Column geom of captured table public.t has a value without JSON. Change the value, or leave the column out%', 'a failing cast is explained');

-- ---- resending

\set fixed :too_large 'UPDATE t SET big = big || ''y''; UPDATE t SET big = NULL WHERE id = 1; DELETE FROM t WHERE id = 11; '
SELECT is(pg_temp.after(:'fixed' || resend, :sent),
  'update 1 {"id":1,"v":"on","n":1.5,"m":"on","big":null}; delete 11; read 1 {"id":1,"v":"on","n":1.5,"m":"on","big":null}',
  resend || ' sends each row once, as it is now, and brings no deleted row back')
FROM (VALUES ('SELECT outbox.resend_all()'), ('SELECT outbox.resend(message_id) FROM outbox.dead_letters')) v (resend);
SELECT is(pg_temp.after(:'fixed' || 'SELECT outbox.resend_all()'), NULL, 'that settles all dead letters, and the problem');
SELECT alike(pg_temp.after($$SELECT outbox.capture('t', format => 'debezium'); SELECT outbox.accept_differences('t'); $$ || :'too_large' ||
  'DELETE FROM t; SELECT outbox.resend_all()'), '%the delete of a row was not sent%outbox.repair%', 'a delete is left to a repair');
SELECT alike(pg_temp.after(:'too_large' || $$SELECT outbox.resend(message_id, '{"payload": "{}"}') FROM outbox.dead_letters$$),
  '%sent again may overwrite a newer row%', 'a corrected resend is a problem');
SELECT alike(pg_temp.after(:'too_large' || $$SELECT outbox.discard(message_id, 'no use') FROM outbox.dead_letters$$),
  '%a dead letter was discarded%', 'and so is a discarded one');

CREATE TABLE keys (a bytea, b timestamptz, c text, d numeric, big text, PRIMARY KEY (d, b, a, c));
SELECT outbox.capture('keys'), outbox.set_topic('public.keys', max_message_bytes => 1024) \g /dev/null
INSERT INTO keys VALUES ('\x00ff', '2030-01-02 03:04:05.678+02', E'"é\\\n', 1.50, repeat('x', 2000));
UPDATE keys SET big = NULL;
SELECT is(outbox.resend_all('public.keys'), 1::bigint, 'a key of several columns and types leads to its row');

SELECT * FROM finish();
ROLLBACK;
