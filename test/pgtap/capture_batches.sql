-- The messages of many rows are written together. In one transaction, so that no worker sees them.
BEGIN;
SELECT no_plan();
\ir capture.psql

CREATE TABLE parent (id integer PRIMARY KEY);
INSERT INTO parent VALUES (1);
CREATE TABLE t (id integer PRIMARY KEY, parent integer DEFAULT 1 REFERENCES parent, v text);
SELECT outbox.capture('t') \g /dev/null

CREATE FUNCTION pg_temp.each(message text, last integer) RETURNS text[] LANGUAGE sql
AS 'SELECT array_agg(format(message, id)) FROM generate_series(1, last) AS id';
SELECT pg_temp.sends('INSERT INTO t SELECT generate_series(1, 1200)', pg_temp.each('insert %1$s {"id":%1$s,"parent":1,"v":null}', 1200),
  'a statement''s messages are there when it ends, in the order of its rows');
SELECT cmp_ok(count(DISTINCT cmin::text), '<', 20::bigint, 'they were written together, although a foreign key was checked for each')
FROM outbox._message;
SELECT pg_temp.sends('TRUNCATE t', pg_temp.each('delete %s', 1200), 'so are those of TRUNCATE');
SELECT pg_temp.sends($$COPY t (id) FROM PROGRAM 'seq 20'$$, pg_temp.each('insert %1$s {"id":%1$s,"parent":1,"v":null}', 20), 'and of COPY');

-- The last page has a summary now, and the pages of the next rows will partly have none.
SELECT brin_summarize_new_values('outbox._message_1_id') \g /dev/null
INSERT INTO t SELECT generate_series(21, 3000);
DELETE FROM t WHERE id > 20;
SET LOCAL enable_seqscan = off;
SET LOCAL enable_indexscan = off;
SELECT is_empty($$SELECT id FROM stored WHERE id % 50 = 0 AND (SELECT topic FROM outbox._message WHERE id = stored.id) IS NULL$$,
  'each message is found by its id');
RESET enable_seqscan;
RESET enable_indexscan;

SELECT pg_temp.sends($$DO $b$ BEGIN INSERT INTO t SELECT id, 1 + id / 900 FROM generate_series(21, 900) AS id;
                              EXCEPTION WHEN foreign_key_violation THEN DELETE FROM t WHERE id > 19; END $b$ $$, '{delete 20}',
  'a statement that fails at its last row leaves no message, and takes none of the next one');

-- ---- the user's triggers

CREATE TABLE seen (messages bigint);
CREATE FUNCTION count_messages() RETURNS trigger LANGUAGE plpgsql
AS 'BEGIN INSERT INTO seen SELECT count(*) FROM stored; RETURN NULL; END';
CREATE FUNCTION pg_temp.trigger_sees_all(statement text, what text) RETURNS text LANGUAGE sql AS $$
  SELECT pg_temp.sent(statement);
  SELECT is(max(messages), (SELECT count(*) FROM stored), what) FROM seen;
$$;
CREATE TRIGGER z_count AFTER UPDATE ON t FOR EACH ROW EXECUTE FUNCTION count_messages();
SELECT pg_temp.trigger_sees_all($$UPDATE t SET v = 'a'$$, 'a later trigger sees the messages of its statement');
SELECT pg_temp.trigger_sees_all($$INSERT INTO t TABLE t ON CONFLICT (id) DO UPDATE SET v = 'b'$$, 'also in an upsert');
CREATE TABLE child (t integer REFERENCES t ON DELETE CASCADE);
CREATE TRIGGER z_count AFTER DELETE ON child EXECUTE FUNCTION count_messages();
SELECT pg_temp.trigger_sees_all('DELETE FROM t', 'and behind a cascade');

CREATE TABLE audit (id integer PRIMARY KEY);
SELECT outbox.capture('audit') \g /dev/null
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO audit VALUES (NEW.id);
  PERFORM 1 / (NEW.id - 1);
  RETURN NEW;
EXCEPTION WHEN division_by_zero THEN
  RETURN NULL;
END
$$;
CREATE TRIGGER audit BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION audit();
SELECT pg_temp.sends($$COPY t (id) FROM PROGRAM 'seq 2'$$, ARRAY['insert 2 {"id":2}', 'insert 2 {"id":2,"parent":1,"v":null}'],
  'a statement within a COPY rolls its messages back by itself');

SELECT * FROM finish();
ROLLBACK;
