-- The messages of captured tables. In one transaction, so that no worker sees them.
BEGIN;
SELECT no_plan();
\ir capture.psql

-- ---- rows

CREATE TABLE t (id integer PRIMARY KEY, v text);
SELECT outbox.capture('t') \g /dev/null
SELECT results_eq($$SELECT source::text, topic, key, columns, condition, format, problem, backfill_rows FROM outbox.captures$$,
  $$VALUES ('t', 'public.t', '{id}'::text[], NULL::text[], NULL, 'row', NULL, NULL::bigint)$$, 'the defaults');
SELECT pg_temp.sends($$INSERT INTO t VALUES (1, 'a'); UPDATE t SET v = NULL; DELETE FROM t$$,
  ARRAY['insert 1 {"id":1,"v":"a"}', 'update 1 {"id":1,"v":null}', 'delete 1'], 'a row as JSON, and a tombstone');
SELECT pg_temp.sends($$INSERT INTO t VALUES (1, 'a'); UPDATE t SET id = 2$$,
  ARRAY['insert 1 {"id":1,"v":"a"}', 'delete 1', 'insert 2 {"id":2,"v":"a"}'], 'a changed key ends the old one');
SELECT pg_temp.sends($$INSERT INTO t VALUES (2, 'b'), (3, 'c') ON CONFLICT (id) DO UPDATE SET v = excluded.v$$,
  ARRAY['update 2 {"id":2,"v":"b"}', 'insert 3 {"id":3,"v":"c"}'], 'an upsert');
SELECT pg_temp.sends($$ALTER TABLE t ADD w integer DEFAULT 7; ALTER TABLE t DROP v; ALTER TABLE t RENAME id TO "Id";
                       ALTER TABLE t ALTER "Id" TYPE bigint; UPDATE t SET w = w WHERE "Id" = 2$$,
  ARRAY['update 2 {"Id":2,"w":7}'], 'columns are added, dropped, renamed and widened');
SELECT pg_temp.sends($$TRUNCATE t$$, ARRAY['delete 3', 'delete 2'], 'TRUNCATE deletes each row');
\if :in_extension
SELECT pg_temp.sends($$SET session_replication_role = replica; INSERT INTO t VALUES (1); RESET session_replication_role$$,
  ARRAY['insert 1 {"Id":1,"w":7}'], 'a replica''s changes are sent');
\else
INSERT INTO t VALUES (1);
\endif
CREATE TABLE child (a integer, b text, parent bigint REFERENCES t ON DELETE CASCADE, PRIMARY KEY (b, a));
SELECT outbox.capture('child', columns => '{A, "parent"}') \g /dev/null
SELECT bag_eq($$SELECT unnest(pg_temp.sent($s$INSERT INTO child VALUES (1, 'x', 1); DELETE FROM t$s$))$$,
  ARRAY['insert {"b":"x","a":1} {"a":1,"parent":1}', 'delete {"b":"x","a":1}', 'delete 1'], 'a cascade, and a key of two columns');
SELECT pg_temp.sends($$SELECT outbox.uncapture('t'); INSERT INTO t VALUES (1)$$, '{}', 'uncapture ends it');
SELECT is_empty($$SELECT tgname FROM pg_trigger WHERE tgrelid = 't'::regclass AND NOT tgisinternal$$, 'and leaves no trigger');
SELECT throws_ok($$SELECT outbox.uncapture('t')$$, '42704', NULL, 'what is not captured cannot be uncaptured');
DROP TABLE t, child;
SELECT is_empty($$TABLE outbox.captures$$, 'DROP TABLE takes the capture along');

-- ---- columns and condition

CREATE TABLE t (id integer PRIMARY KEY, status text, name text, secret text);
SELECT outbox.capture('t', 'people', columns => '{id,name}', condition => $$WHERE status = 'on'$$) \g /dev/null
SELECT pg_temp.sends($$INSERT INTO t VALUES (1, 'on', 'a', 's'), (2, 'off', 'b', 's'), (3, NULL, 'c', 's')$$,
  ARRAY['insert 1 {"id":1,"name":"a"}'], 'only the listed columns of rows that meet the condition');
SELECT pg_temp.sends($$UPDATE t SET secret = 'other', name = name || ''$$, '{}', 'an UPDATE of no listed column sends nothing');
SELECT pg_temp.sends($$UPDATE t SET status = CASE id WHEN 2 THEN 'on' END$$, ARRAY['delete 1', 'insert 2 {"id":2,"name":"b"}'],
  'rows leave and enter the condition');
SELECT pg_temp.sends($$ALTER TABLE t RENAME status TO state; ALTER TABLE t RENAME name TO title; UPDATE t SET title = 'z'$$,
  ARRAY['update 2 {"id":2,"title":"z"}'], 'the condition and the list follow renames');
\if :in_extension
SELECT outbox.capture('t', topic => 'persons') \g /dev/null
\else
SELECT throws_ok($$SELECT outbox.capture('t', topic => 'persons')$$, '55000', NULL, 'a source asks for the condition with its new names');
SELECT outbox.capture('t', topic => 'persons', condition => $$state = 'on'$$) \g /dev/null
\endif
SELECT results_eq($$SELECT topic, columns, condition FROM outbox.captures$$,
  $$VALUES ('persons', '{id,title}'::text[], '(state = ''on''::text)')$$, 'what a second call omits is kept');
SELECT pg_temp.sends($$ALTER TABLE t DROP title; UPDATE t SET id = 4 WHERE id = 2$$, ARRAY['delete 2', 'insert 4 {"id":4}'],
  'a listed column can be dropped');
SELECT pg_temp.sends($$ALTER TABLE t DROP state; UPDATE t SET id = 5 WHERE id = 4$$, '{}',
  'without its condition the table publishes nothing');
SELECT outbox.capture('t', columns => '{}', condition => 'true') \g /dev/null
SELECT results_eq($$SELECT columns, condition FROM outbox.captures$$, $$VALUES (NULL::text[], NULL)$$, 'both can be taken back');

-- ---- the arguments of the trigger

\if :in_extension
CREATE TABLE by_hand (id integer PRIMARY KEY, v text, secret text);
\set by_hand 'CREATE OR REPLACE TRIGGER outbox_capture AFTER INSERT OR UPDATE OR DELETE ON by_hand FOR EACH ROW EXECUTE FUNCTION outbox._capture'
:by_hand('old', 'row', '{id}', '{id,v}', 'all rows');
SELECT pg_temp.sends($$INSERT INTO by_hand VALUES (1, 'a', 's'); ALTER TABLE by_hand RENAME v TO w; UPDATE by_hand SET w = 'b'$$,
  ARRAY['insert 1 {"id":1,"v":"a"}', 'update 1 {"id":1,"w":"b"}'], 'the positional arguments of 0.3 are read');
SELECT alike(pg_get_triggerdef(oid), $$%('topic=old', 'format=row', 'key={id}', 'columns={id,w}', 'rows=all rows')$$, 'and are written with names')
FROM pg_trigger WHERE tgrelid = 'by_hand'::regclass;
:by_hand('key={id}', 'topic=new');
SELECT results_eq($$SELECT topic, key, columns, format FROM outbox.captures WHERE source = 'by_hand'::regclass$$,
  $$VALUES ('new', '{id}'::text[], NULL::text[], 'row')$$, 'named arguments have any order, and defaults');
SELECT throws_ok(:'by_hand' || $$('topic=t', 'key={id}', 'hide={secret}')$$, '0A000', NULL, 'an argument of a later version is not ignored');
DROP TABLE by_hand;
\endif

-- ---- bad arguments

CREATE TABLE loose (a integer, b integer NOT NULL UNIQUE DEFERRABLE, c integer UNIQUE, d integer NOT NULL UNIQUE);
CREATE VIEW a_view AS TABLE t;
SELECT throws_ok(format('SELECT outbox.capture(%s)', arguments), code::char(5), NULL, arguments) FROM (VALUES
  ('NULL', '22004'), ($$'a_view'$$, '42809'), ($$'outbox._seen'$$, '42809'), ($$'loose'$$, '55000'), ($$'loose', key => '{a}'$$, '55000'),
  ($$'loose', key => '{b}'$$, '55000'), ($$'loose', key => '{c}'$$, '55000'), ($$'t', 'a b'$$, '22023'), ($$'t', columns => '{no}'$$, '42703'),
  ($$'t', columns => '{NULL}'$$, '22004'), ($$'t', format => 'xml'$$, '22023'), ($$'t', condition => 'id'$$, '42804'),
  ($$'t', condition => 'random() < 1'$$, '42P17'), ($$'t', condition => 'id IN (SELECT 1)'$$, '0A000'),
  ($$'t', condition => 'true; SELECT 1'$$, '42601'), ($$'t', condition => 'true) OR (true'$$, '42601'),
  ($$'t', condition => 'ctid IS NULL'$$, '0A000')) v (arguments, code);
SELECT lives_ok($$SELECT outbox.capture('loose', key => '{d}', format => 'ROW')$$, 'any unique index gives a key');
SELECT throws_ok($$CALL outbox.backfill('t')$$, '25001', NULL, 'a backfill needs transactions of its own');
DROP TABLE t, loose CASCADE;

-- ---- other triggers

CREATE TABLE t (id integer PRIMARY KEY, v text);
CREATE FUNCTION meddle() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  CASE coalesce(NEW.v, OLD.v)
    WHEN 'change' THEN UPDATE t SET v = 'changed' WHERE id = NEW.id;
    WHEN 'remove' THEN IF TG_OP = 'INSERT' THEN DELETE FROM t WHERE id = NEW.id; END IF;
    WHEN 'stay' THEN IF TG_OP = 'DELETE' THEN INSERT INTO t VALUES (OLD.id, 'back'); END IF;
    ELSE NULL;
  END CASE;
  RETURN NULL;
END
$$;
CREATE TRIGGER a_first AFTER INSERT OR DELETE ON t FOR EACH ROW EXECUTE FUNCTION meddle();
SELECT outbox.capture('t') \g /dev/null
SELECT pg_temp.sends($$INSERT INTO t VALUES (1, 'change')$$, ARRAY['update 1 {"id":1,"v":"changed"}', 'insert 1 {"id":1,"v":"changed"}'],
  'a row that another trigger changes is not sent as it was');
SELECT pg_temp.sends($$INSERT INTO t VALUES (2, 'remove')$$, ARRAY['delete 2', 'delete 2'], 'nor one that it deletes');
INSERT INTO t VALUES (3, 'stay');
SELECT pg_temp.sends($$DELETE FROM t WHERE id = 3$$, ARRAY['insert 3 {"id":3,"v":"back"}', 'update 3 {"id":3,"v":"back"}'],
  'a row that it puts back gets no tombstone');
DROP TABLE t;

-- ---- partitions

CREATE TABLE t (id integer PRIMARY KEY, v text) PARTITION BY RANGE (id);
CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (10);
SELECT outbox.capture('t', condition => $$v <> 'out'$$) \g /dev/null
CREATE TABLE high (v text, id integer NOT NULL);
ALTER TABLE t ATTACH PARTITION high FOR VALUES FROM (10) TO (20);
SELECT pg_temp.sends($$INSERT INTO low VALUES (1, 'a'); UPDATE t SET id = 11; INSERT INTO t VALUES (12, 'out'), (2, 'b')$$,
  ARRAY['insert 1 {"id":1,"v":"a"}', 'delete 1', 'insert 11 {"v":"a","id":11}', 'insert 2 {"id":2,"v":"b"}'],
  'a row moves to a partition that came later');
SELECT pg_temp.sends($$ALTER TABLE t RENAME id TO n; TRUNCATE t$$, ARRAY['delete 2', 'delete 11'], 'TRUNCATE deletes the rows of all partitions');
SELECT throws_ok($$SELECT outbox.capture('low')$$, '42809', NULL, 'a partition is not captured apart from its table');
SELECT results_eq($$SELECT source::text, key FROM outbox.captures$$, $$VALUES ('t', '{n}'::text[])$$, 'the view shows the table alone');
DROP TABLE t;

-- ---- triggers that are there already

CREATE TABLE t (id integer PRIMARY KEY, n integer) PARTITION BY RANGE (id);
CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (10);
SELECT throws_ok($$SELECT outbox.capture('low'), outbox.capture('t')$$, '55000', NULL, 'a partition''s own capture is not replaced');
SELECT throws_ok($$CREATE TRIGGER outbox_capture AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION meddle(); SELECT outbox.capture('t')$$,
  '42710', NULL, 'nor is somebody else''s trigger');
DROP TABLE t;

-- ---- values

CREATE TABLE t (at timestamptz PRIMARY KEY, f float8, b bytea, i interval, r daterange, c regclass);
SELECT outbox.capture('t') \g /dev/null
SET TimeZone = 'Asia/Tokyo';
SET DateStyle = 'German';
SET IntervalStyle = iso_8601;
SET extra_float_digits = -10;
SET bytea_output = escape;
SELECT pg_temp.sends($$INSERT INTO t VALUES ('2030-01-02 03:04Z', 0.123456789, 'a', '1 day', '[2030-01-02,2030-01-03)', 't')$$,
  ARRAY['insert 2030-01-02 03:04:00+00 {"at":"2030-01-02T03:04:00+00:00","f":0.123456789,"b":"\\x61","i":"1 day",'
        '"r":"[2030-01-02,2030-01-03)","c":"public.t"}'], 'the settings of a session do not change a message');
SELECT is(current_setting('TimeZone'), 'Asia/Tokyo', 'and stay as they were');
RESET DateStyle;
DROP TABLE t;

CREATE TABLE t (id integer PRIMARY KEY, big text, n integer);
ALTER TABLE t ALTER big SET STORAGE external;
SELECT outbox.capture('t') \g /dev/null
INSERT INTO t VALUES (1, repeat('x', 100000));
SELECT is(pg_temp.sent($$UPDATE t SET n = 1$$), ARRAY[format('update 1 {"id":1,"big":"%s","n":1}', repeat('x', 100000))],
  'a large value is sent also when it has not changed');
SELECT is(cardinality(pg_temp.sent($$UPDATE t SET big = repeat('x', 2000000)$$)), CASE WHEN :'in_extension' THEN 0 ELSE 1 END,
  'a row that is too large does not fail the write; that of a source is left to the relay');
\if :in_extension
SELECT results_eq($$SELECT topic, key, error_code, length(payload) > 2000000 FROM outbox.dead_letters$$,
  $$VALUES ('public.t' COLLATE "C", '1', 10, true)$$, 'it is a dead letter');
SELECT is((SELECT x.state FROM outbox.dead_letters d, outbox.explain(d.message_id) x), 'dead', 'which explain knows');
\endif
DROP TABLE t;

-- ---- Debezium's format

CREATE TABLE t (id integer PRIMARY KEY, v text);
SELECT outbox.capture('t', 'dbz', format => 'debezium') \g /dev/null
INSERT INTO t VALUES (1, 'a');
UPDATE t SET v = 'b';
DELETE FROM t;
SELECT results_eq(
  $$SELECT outbox._text(key), p ->> 'op', p ->> 'before', p ->> 'after', p #>> '{source,table}'
    FROM stored, CAST(outbox._text(payload) AS json) p WHERE topic = 'dbz' ORDER BY id$$,
  $$VALUES ('{"id":1}', 'c', NULL, '{"id":1,"v":"a"}', 't'), ('{"id":1}', 'u', '{"id":1,"v":"a"}', '{"id":1,"v":"b"}', 't'),
           ('{"id":1}', 'd', '{"id":1,"v":"b"}', NULL, 't'), ('{"id":1}', NULL, NULL, NULL, NULL)$$, 'envelopes, and a tombstone after a delete');

CREATE TABLE words (id text PRIMARY KEY);
SELECT outbox.capture('words', 'words', format => 'debezium') \g /dev/null
INSERT INTO words VALUES (E'\U0001F600\u001bé\\uabcd');
SELECT is((SELECT outbox._text(key) FROM stored WHERE topic = 'words'), '{"id":"\uD83D\uDE00\u001Bé\\uabcd"}', 'a key has Debezium''s escapes');
DROP TABLE words;

-- ---- outbox.headers

SET LOCAL outbox.headers = '{"user": "ann", "op": "mine"}';
SELECT outbox.capture('t', 'with-headers') \g /dev/null
INSERT INTO t VALUES (1);
SELECT outbox.enqueue('with-headers', 'p', headers => '{"user": "bob"}') \g /dev/null
INSERT INTO outbox.messages (topic) VALUES ('with-headers');
\if :in_extension
SELECT outbox.resend(message_id) FROM outbox.dead_letters \g /dev/null
SELECT results_eq($$SELECT headers - 'outbox-origin' FROM stored WHERE topic = 'with-headers' OR headers ? 'outbox-resent' ORDER BY id$$,
  ARRAY['{"user": "ann", "op": "insert"}', '{"user": "bob", "op": "mine"}', '{"user": "ann", "op": "mine"}',
        '{"op": "update", "outbox-resent": "1"}']::jsonb[], 'every new message gets the headers that it lacks');
SELECT throws_ok(format('SET outbox.headers = %L', value), code::char(5), NULL, value)
FROM (VALUES ('{"id": "x"}', '22023'), ('[1]', '22023'), ('{"a": {}}', '22023'), ('a=b', '22P02')) v (value, code);
SELECT throws_ok(format($$SET outbox.headers = '{"a": "%s"}'$$, repeat('x', 40000)), '54000', NULL, 'the setting has a limit');
\else
SELECT results_eq($$SELECT headers - 'outbox-origin' FROM stored WHERE topic = 'with-headers' ORDER BY id$$,
  ARRAY['{"user": "ann", "op": "insert"}', '{"user": "bob", "op": "mine"}', '{"user": "ann", "op": "mine"}']::jsonb[], 'every message gets the headers that it lacks');
\endif
SELECT throws_ok($$SELECT outbox.enqueue('t', 'p', headers => '[1]')$$, '22023', NULL, 'a call''s own headers are still checked');
RESET outbox.headers;
DROP TABLE t;

-- ---- rights

CALL pg_temp.make_role('tap_owner');
CALL pg_temp.make_role('tap_writer');
CALL pg_temp.make_role('tap_other');
SELECT outbox.grant_producer('tap_other') \g /dev/null
CREATE TYPE mood AS ENUM ('fine');
CREATE FUNCTION who(mood) RETURNS json LANGUAGE sql AS $$SELECT to_json(current_user || ' ' || current_setting('search_path'))$$;
CREATE CAST (mood AS json) WITH FUNCTION who;
CREATE FUNCTION only_owner(integer) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
  ASSERT current_user = 'tap_owner', 'the condition runs as ' || current_user;
  IF $1 = 2 THEN
    PERFORM set_config('role', 'none', false);
  END IF;
  RETURN true;
END
$$;
CREATE TABLE t (id integer PRIMARY KEY, m mood);
ALTER TABLE t OWNER TO tap_owner;
GRANT INSERT, TRIGGER ON t TO tap_writer, tap_other;
SELECT throws_ok($$SELECT outbox.capture('t')$$, '42501', NULL, 'the owner must be a producer');
SELECT outbox.grant_producer('tap_owner') \g /dev/null
SET ROLE tap_owner;
SELECT lives_ok($$SELECT outbox.capture('t', condition => 'only_owner(0) AND only_owner(id)'); TABLE outbox.captures$$, 'then it captures');
RESET ROLE;
SELECT pg_temp.sends($$SET ROLE tap_writer; INSERT INTO t VALUES (1, 'fine'); RESET ROLE$$,
  ARRAY['insert 1 {"id":1,"m":"tap_owner pg_catalog, pg_temp"}'], 'a writer needs no right, and condition and casts run as the owner');
\if :in_extension
SELECT throws_ok($$INSERT INTO t VALUES (2)$$, '42501', NULL, 'they cannot become the writer');
\else
SELECT pg_temp.sends($$INSERT INTO t VALUES (2)$$, '{}', 'they cannot become the writer, and the change is reported as not sent');
\endif
SELECT 'CREATE TRIGGER mine AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION ' || tgfoid::regprocedure AS attach
FROM pg_trigger WHERE tgrelid = 't'::regclass AND tgname = 'outbox_capture' \gset
SET ROLE tap_writer;
SELECT throws_ok(:'attach', '42501', NULL, 'who is no producer cannot attach the trigger');
SET ROLE tap_other;
SELECT throws_ok(:'attach', '42501', NULL, 'nor can a producer that does not own the table');
SELECT throws_ok($$SELECT outbox.capture('t', 'mine')$$, '42501', NULL, 'it does not capture');
SELECT throws_ok($$SELECT outbox.uncapture('t')$$, '42501', NULL, 'or uncapture');
RESET ROLE;

SELECT * FROM finish();
ROLLBACK;
