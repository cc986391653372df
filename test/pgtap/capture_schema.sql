-- Excluded columns, tables without a key, and whole schemas. In one transaction, so that no worker sees them.
BEGIN;
SELECT no_plan();
\ir capture.psql

-- ---- exclude

CREATE TABLE t (id integer PRIMARY KEY, name text, hash text DEFAULT 'SECRET', token_a text DEFAULT 'SECRET');
SELECT outbox.capture('t', exclude => '{HASH, token_*}') \g /dev/null
SELECT pg_temp.sends($$INSERT INTO t VALUES (1, 'a'); UPDATE t SET hash = hash || '2'$$, ARRAY['insert 1 {"id":1,"name":"a"}'],
  'excluded columns are left out, and an UPDATE of them alone sends nothing');
SELECT pg_temp.sends($$ALTER TABLE t ADD n integer, ADD token_b text DEFAULT 'SECRET'; UPDATE t SET n = 1$$,
  ARRAY['update 1 {"id":1,"name":"a","n":1}'], 'a later column is published, unless it matches');
SELECT pg_temp.sends($$ALTER TABLE t RENAME hash TO old; ALTER TABLE t RENAME old TO older; ALTER TABLE t RENAME token_a TO a;
                       ALTER TABLE t ADD hash text DEFAULT 'SECRET'; UPDATE t SET n = 2$$,
  ARRAY['update 1 {"id":1,"name":"a","n":2}'], 'a renamed column stays out, and so does one that takes its name');
SELECT outbox.capture('t') \g /dev/null
SELECT is(pg_temp.problem('t'), NULL, 'none of that makes the topic differ');
SELECT pg_temp.sends($$SELECT outbox.capture('t', exclude => '{hash, token_*}'); SELECT outbox.capture('t', 'moved'); UPDATE t SET n = 3$$,
  ARRAY['update 1 {"id":1,"name":"a","n":3}'], 'to repeat the first call, or to omit exclude, publishes nothing more');
SELECT pg_temp.sends($$ALTER TABLE t RENAME name TO tmp; ALTER TABLE t RENAME hash TO name; ALTER TABLE t RENAME tmp TO hash; UPDATE t SET n = 4$$,
  ARRAY['update 1 {"id":1,"n":4}'], 'after a swap both columns are out');
SELECT throws_ok(format('SELECT outbox.capture(%s)', arguments), code::char(5), NULL, arguments) FROM (VALUES
  ($$'t', exclude => '{hsah}'$$, '42703'), ($$'t', exclude => '{x*}'$$, '42703'), ($$'t', exclude => '{NULL}'$$, '22004'),
  ($$'t', exclude => '{id}'$$, '22023'), ($$'t', exclude => '{*}'$$, '22023'), ($$'t', columns => '{id,hash}'$$, '22023')) v (arguments, code);
SELECT lives_ok($$SELECT outbox.capture('t', NULL, '{id}'), outbox.capture('t', 'moved', '{id}', '{}', 'true', 'row'),
                        outbox.capture('t', 'moved'::varchar, exclude => '{hash, token_*}'), outbox.capture('t', 'moved', keyless => true)$$,
  'calls by position fit one signature');
SELECT outbox.capture('t', exclude => '{}') \g /dev/null
SELECT is((SELECT exclude FROM outbox.captures), '{}', 'an empty list ends all exclusions');
SELECT outbox.capture('t', exclude => '{hash, name, older, a, token_b}', topic => 'again') \g /dev/null
DROP TABLE t;
CREATE TABLE t (id integer PRIMARY KEY, hash text DEFAULT 'SECRET');
SELECT pg_temp.sends($$SELECT outbox.capture('t', 'third'); INSERT INTO t VALUES (1)$$, ARRAY['insert 1 {"id":1}'],
  'a table that takes the name of a captured one has its exclusions');
ALTER TABLE t RENAME TO t_old;
CREATE TABLE t (id integer PRIMARY KEY);
SELECT pg_temp.sends((SELECT string_agg(s[1], ' ') FROM regexp_matches(pg_temp.problem('t_old'), 'SELECT [^;]+;', 'g') s) ||
                     $$ALTER TABLE t ADD hash text DEFAULT 'SECRET'; INSERT INTO t VALUES (2)$$, ARRAY['insert 2 {"id":2}'], 'also if the advice after a swap is followed');
SELECT pg_temp.sends($$SELECT outbox.uncapture('t'); TRUNCATE t; SELECT outbox.capture('t'); INSERT INTO t VALUES (3)$$, ARRAY['insert 3 {"id":3}'],
  'and exclusions outlast uncapture');
SELECT pg_temp.sends($$ALTER TABLE t DROP id; ALTER TABLE t RENAME hash TO id; INSERT INTO t DEFAULT VALUES$$, '{}', 'an excluded column does not become the key');
DROP TABLE t, t_old;

CREATE TABLE parts (id integer PRIMARY KEY, hash text DEFAULT 'SECRET', n integer) PARTITION BY RANGE (id);
CREATE TABLE part PARTITION OF parts DEFAULT;
SELECT outbox.capture('parts', exclude => '{hash}', format => 'debezium') \g /dev/null
SELECT is(cardinality(pg_temp.sent($$ALTER TABLE parts RENAME hash TO h; INSERT INTO part VALUES (1); UPDATE parts SET n = 1; TRUNCATE parts$$)), 4,
  'partitions and Debezium''s envelopes have exclusions, too');
CREATE TYPE account AS (id integer, hash text);
CREATE TABLE typed OF account (PRIMARY KEY (id));
SELECT outbox.capture('typed', exclude => '{hash}') \g /dev/null
SELECT pg_temp.sends($$ALTER TYPE account RENAME ATTRIBUTE hash TO h CASCADE; INSERT INTO typed VALUES (1, 'SECRET')$$, ARRAY['insert 1 {"id":1}'],
  'a rename through the table''s type is followed');
DROP TABLE parts, typed;

CREATE TABLE late (id integer PRIMARY KEY, mail text);
SELECT outbox.capture('late') \g /dev/null
INSERT INTO late VALUES (1, 'a');
SELECT outbox.capture('late', exclude => '{mail}') \g /dev/null
SELECT alike(pg_temp.problem('late'), '%column mail is excluded now, and older records have it until%backfill%', 'a late exclusion asks for a backfill');
DROP TABLE late;

-- ---- without a key

CREATE TABLE log (line text, hash text DEFAULT 'SECRET');
SELECT outbox.capture('log', keyless => true, exclude => '{hash}') \g /dev/null
SELECT pg_temp.sends($$INSERT INTO log VALUES ('a'), ('a'); DELETE FROM log WHERE ctid = '(0,1)'; UPDATE log SET line = 'b'; TRUNCATE log$$,
  ARRAY['insert {"line":"a"}', 'insert {"line":"a"}', 'delete {"line":"a"}', 'update {"line":"b"}', 'delete {"line":"b"}'],
  'events have no key, and a delete has the old row');
INSERT INTO log VALUES ('c');
ALTER TABLE log ADD n serial PRIMARY KEY;
SELECT outbox.capture('log', format => 'debezium') \g /dev/null
SELECT results_eq($$SELECT key, problem FROM outbox.captures$$, $$VALUES ('{}'::text[], NULL)$$, 'they stay events, and no migration is a problem');
SELECT matches(array_to_string(pg_temp.sent($$DELETE FROM log$$), '|'), '^delete \{"before":\{"line":"c","n":1\},"after":null,[^|]*$',
  'Debezium''s delete has no tombstone');
SELECT pg_temp.sends($$SELECT outbox.capture('log', keyless => false, format => 'row'); INSERT INTO log VALUES ('d')$$,
  ARRAY['insert 2 {"line":"d","n":2}'], 'the table can get its key later');
SELECT outbox.capture('log', keyless => true) \g /dev/null
SELECT is((SELECT key FROM outbox.captures), '{n}', 'a table with a key keeps it');
DROP TABLE log;

CREATE TABLE events (line text);
SELECT outbox.capture('events', keyless => true) \g /dev/null
\if :in_extension
SELECT throws_ok($$SELECT outbox.verify_table('events')$$, '55000', 'table public.events is captured without a key', 'events are not compared');
SELECT outbox.set_topic('public.events', max_message_bytes => 1000) \g /dev/null
INSERT INTO events VALUES (repeat('x', 2000));
SELECT outbox.reset_topic('public.events') \g /dev/null
SELECT is(pg_temp.sent($$SELECT outbox.resend_all('public.events')$$), ARRAY[format('insert {"line":"%s"}', repeat('x', 2000))],
  'their dead letters are resent unchanged');
SELECT is(pg_temp.problem('events'), NULL, 'which leaves no problem');
\endif
ALTER TABLE events DISABLE TRIGGER USER;
SELECT outbox.capture('events') \g /dev/null
SELECT alike(pg_temp.problem('events'), '%was disabled. Events cannot be sent again.%accept_differences%', 'missed events are a problem without a repair');
DROP TABLE events;

-- ---- a schema

CREATE SCHEMA s;
CREATE TABLE s.users (id integer PRIMARY KEY, mail text, hash text DEFAULT 'SECRET');
CREATE TABLE s.admins (PRIMARY KEY (id)) INHERITS (s.users);
CREATE TABLE s."Orders" (id integer PRIMARY KEY) PARTITION BY RANGE (id);
CREATE TABLE s.orders_rest PARTITION OF s."Orders" DEFAULT;
CREATE TABLE s.own (id integer PRIMARY KEY, v text, card_number text DEFAULT 'SECRET');
CREATE TABLE s.log (line text);
CREATE TABLE s.migrations (version text PRIMARY KEY);
\if :in_extension
CREATE TABLE s.of_extension (id integer PRIMARY KEY);
ALTER EXTENSION pgtap ADD TABLE s.of_extension;
\endif
CREATE VIEW s.a_view AS TABLE s.users;
SELECT outbox.capture('s.own', 'mine', condition => 'id > 0') \g /dev/null
SELECT throws_ok(format('SELECT outbox.capture_schema(%s)', arguments), code::char(5), NULL, arguments) FROM (VALUES
  ('NULL', '22004'), ($$'s', '{user}'$$, '22023'), ($$'s', '{users.hsah}'$$, '22023'), ($$'s', '{hash}'$$, '22023'), ($$'s', '{*.x*}'$$, '22023'),
  ($$'s', '{NULL}'$$, '22023'), ($$'s', '{orders_rest}'$$, '22023'), ($$'s', '{users.id}'$$, '22023'), ($$'s', '{own}'$$, '55000'),
  ($$'s', topic_prefix => 'a b'$$, '22023'), ($$'s', format => 'xml'$$, '22023')) v (arguments, code);
SELECT results_eq($$SELECT source::text, topic, outcome, left(detail, 21) FROM outbox.capture_schema('s', '{s.migr*, users.hash, *.card_*}', 'p.')$$,
  $$VALUES ('s."Orders"', 'p.s.Orders', 'captured', NULL), ('s.admins', 'p.s.admins', 'captured', 'Excluded: hash.'),
           ('s.log', NULL, 'left out', 'It has no primary key'), ('s.migrations', NULL, 'excluded', NULL),
           ('s.own', 'mine', 'changed', 'Excluded: card_number'), ('s.users', 'p.s.users', 'captured', 'Excluded: hash.')$$, 'each table has an outcome');
SELECT is(current_setting('lock_timeout'), '0', 'the caller''s lock_timeout is as it was');
SELECT pg_temp.sends($$ALTER TABLE s.users ADD card_pin text DEFAULT 'SECRET'; ALTER TABLE s.users RENAME hash TO h;
                       INSERT INTO s.users VALUES (1); INSERT INTO s.admins VALUES (2); INSERT INTO s.own VALUES (0), (3)$$,
  ARRAY['insert 1 {"id":1,"mail":null}', 'insert 2 {"id":2,"mail":null}', 'insert 3 {"id":3,"v":null}'],
  'exclusions hold for children, for later columns, and for a table with its own settings');
CREATE TABLE s.later (id integer PRIMARY KEY, card_number text DEFAULT 'SECRET');
SELECT pg_temp.sends($$INSERT INTO s.later VALUES (1)$$, '{}', 'a new table is not published by itself');
\if :in_extension
ALTER SCHEMA s RENAME TO z;
SELECT is((SELECT exclude[1] FROM outbox.captured_schemas WHERE schema = 'z'), 'z.migr*', 'an entry gets the new name of its schema');
ALTER SCHEMA z RENAME TO s;
\endif
SELECT results_eq($$SELECT topic, outcome FROM outbox.capture_schema('s', keyless => true) WHERE outcome !~ 'changed'$$,
  $$VALUES ('p.s.later', 'captured'), ('p.s.log', 'captured'), (NULL, 'excluded')$$, 'a second call adds tables, and keeps what is omitted');
SELECT pg_temp.sends($$INSERT INTO s.later VALUES (2)$$, ARRAY['insert 2 {"id":2}'], 'also the exclusions');
DROP TABLE s.later;
CREATE TABLE s.later (id integer PRIMARY KEY);
SELECT is((SELECT outcome FROM outbox.capture_schema('s') WHERE source = 's.later'::regclass), 'captured', 'a table that was made anew is added');
CREATE TABLE s.users_copy (LIKE s.users INCLUDING ALL);
ALTER TABLE s.users_copy ADD hash text;
CREATE TABLE s.like_migrations (LIKE s.migrations INCLUDING ALL);
ALTER TABLE s.migrations RENAME TO moved;
CREATE TABLE s.migrations (LIKE s.like_migrations INCLUDING ALL);
ALTER TABLE s.moved ADD n integer;
SELECT outbox.capture_schema('s') \g /dev/null
SELECT results_eq($$SELECT source::text, substring(detail FROM ': (.*?)[.]') FROM outbox.capture_schema('s') WHERE outcome = 'left out'$$,
  $$VALUES ('s.like_migrations', 'it has the columns of the excluded table migrations'), ('s.moved', 'it was excluded under another name'),
           ('s.users_copy', 'another table excludes its column hash')$$, 'a new table that may hold a secret is left out, by each call');
DROP TABLE s.users_copy, s.like_migrations, s.moved;
CREATE TABLE s."a b" (id integer PRIMARY KEY);
CREATE TABLE s.a_b (id integer PRIMARY KEY);
SELECT throws_ok($$SELECT outbox.capture_schema('s')$$, '42710', NULL, 'two tables never get one topic');
SELECT throws_ok($$CALL outbox.backfill_schema('s')$$, '25001', NULL, 'a backfill needs transactions of its own');

CALL pg_temp.make_role('tap_other');
GRANT USAGE, CREATE ON SCHEMA s TO tap_other;
SELECT outbox.grant_producer('tap_other') \g /dev/null
SET ROLE tap_other;
CREATE TABLE s.others (id integer PRIMARY KEY);
SELECT throws_ok($$SELECT outbox.capture_schema('s')$$, '42501', NULL, 'only the owner of the tables captures them');
SELECT throws_ok($$SELECT outbox.uncapture_schema('s')$$, '42501', NULL, 'or ends that');
SELECT is_empty($$UPDATE outbox._own_schemas SET exclude = '{}' RETURNING 1$$, 'or changes what the next call excludes');
RESET ROLE;
SELECT outbox.uncapture_schema('s') \g /dev/null
SELECT is_empty($$SELECT source::text FROM outbox.captures UNION ALL SELECT schema FROM outbox._captured_schema WHERE schema = 's'$$, 'uncapture_schema ends all of it');
SELECT throws_ok($$SELECT outbox.uncapture_schema('s')$$, '42704', NULL, 'once');
SET ROLE tap_other;
SELECT results_eq($$SELECT topic FROM outbox.capture_schema('s', '{a*, users, Orders, own, l*, migrations}') WHERE outcome <> 'excluded'$$,
  $$VALUES ('s.others')$$, 'a producer captures its own tables');
RESET ROLE;

SELECT is_empty($$SELECT outbox._text(payload) FROM stored WHERE position('SECRET' IN payload) > 0$$, 'no excluded value has reached the log');
SELECT * FROM finish();
ROLLBACK;
