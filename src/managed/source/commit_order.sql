-- Keeps the messages of a key in the order of their commits, as src/write/enqueue/commit_order.hpp does: just before
-- its commit, a transaction gives its overtaken messages new ids.
--
-- A deferred trigger is the only code that SQL can run at that moment. One on outbox._outgoing would fire for each
-- message. So a transaction's first message with a key inserts a row into outbox._commit_check, which has the trigger,
-- and the setting outbox_source.checks_order says that it has. The rollback of a savepoint takes back both.
-- The row is deleted together with that message.
--
-- Above READ COMMITTED the trigger would see no other commit, and take predicate locks. There, a transaction that
-- changes a row after a concurrent commit has changed it fails anyway. A security-restricted operation cannot queue the
-- trigger, so its messages keep the order of their calls (enqueue.sql).

-- `deferred_at` keeps the trigger from deferring itself again and again within one statement.
CREATE FUNCTION outbox._check_again_at_commit(first_id bigint) RETURNS void
LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
  SET CONSTRAINTS outbox.keep_commit_order DEFERRED;
  PERFORM set_config('outbox_source.checks_order', 'on', true);
  INSERT INTO outbox._commit_check VALUES (first_id, statement_timestamp());
END
$$;

CREATE FUNCTION outbox._renumber(old_id bigint) RETURNS void
LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
  message record;
BEGIN
  UPDATE outbox._outgoing SET id = nextval('outbox._message_id') WHERE id = old_id
  RETURNING id, message_id INTO message;
  UPDATE outbox._missing_ack SET id = message.id WHERE message_id = message.message_id;
  DELETE FROM outbox._commit_check WHERE first_id = old_id;
END
$$;

-- New ids are right for a message that was not overtaken, too. So a transaction with few messages, among many of
-- others, takes them without a look at those. False if that look is cheaper: it costs a twentieth for each message.
--
-- The topics of captured tables are left out. The locks of their rows order them, and a migration goes by their ids.
CREATE FUNCTION outbox._renumber_if_few(first_id bigint, drawn bigint) RETURNS boolean
LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
  own constant xid8 := pg_current_xact_id();
  old_id bigint;
BEGIN
  PERFORM FROM outbox._outgoing WHERE xid = own OFFSET drawn / 20 LIMIT 1;
  IF FOUND THEN
    RETURN false;
  END IF;
  FOR old_id IN
    SELECT id
    FROM (SELECT id, bool_or((headers ? 'outbox-origin') IS NOT TRUE) OVER (PARTITION BY topic) AS is_enqueued
          FROM outbox._outgoing
          WHERE xid = own) AS message
    WHERE is_enqueued AND id >= first_id
    ORDER BY id
  LOOP
    PERFORM outbox._renumber(old_id);
  END LOOP;
  RETURN true;
END
$$;

-- The sort spills to disk, so a bulk transaction takes bounded memory.
CREATE FUNCTION outbox._renumber_overtaken(first_id bigint) RETURNS void
LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
  own constant xid8 := pg_current_xact_id();
  old_id bigint;
BEGIN
  FOR old_id IN
    SELECT id
    FROM (SELECT id, xid,
                 min(id) FILTER (WHERE xid = own) OVER of_key < max(id) FILTER (WHERE xid <> own) OVER of_key AS is_late
          FROM outbox._outgoing
          WHERE id >= first_id AND key IS NOT NULL
          WINDOW of_key AS (PARTITION BY key, topic)) AS since_first
    WHERE xid = own AND is_late
    ORDER BY id
  LOOP
    PERFORM outbox._renumber(old_id);
  END LOOP;
END
$$;

-- Each transaction pays for this function. So a small query lets the usual one pass, which has a single message.
--
-- The trigger also fires before the commit: within enqueue if constraints are immediate, or at SET CONSTRAINTS.
CREATE FUNCTION outbox._keep_commit_order() RETURNS trigger
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
-- The plans are made while the table is empty, and would scan it.
SET enable_seqscan = off SET enable_bitmapscan = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  drawn constant bigint := pg_sequence_last_value('outbox._message_id') - NEW.first_id;
  checks_order text;
BEGIN
  IF current_setting('outbox_source.checks_order', true) IS DISTINCT FROM 'on'
     OR left(current_query(), 1000) COLLATE "C" ILIKE '%constraints%'
        AND NEW.deferred_at IS DISTINCT FROM statement_timestamp() THEN
    PERFORM outbox._check_again_at_commit(NEW.first_id);
    RETURN NULL;
  END IF;
  -- A message that still comes, as from another deferred trigger, gets a check of its own.
  checks_order := set_config('outbox_source.checks_order', 'off', true);
  IF drawn = 0 THEN
    RETURN NULL;
  ELSIF drawn > 1000 THEN
    IF outbox._renumber_if_few(NEW.first_id, drawn) THEN
      RETURN NULL;
    END IF;
  END IF;
  PERFORM FROM outbox._outgoing
  WHERE id BETWEEN NEW.first_id + 1 AND NEW.first_id + drawn
    AND (xid = pg_current_xact_id() OR key = (SELECT key FROM outbox._outgoing WHERE id = NEW.first_id));
  IF FOUND THEN
    PERFORM outbox._renumber_overtaken(NEW.first_id);
  END IF;
  RETURN NULL;
END
$$;

IF installed IS NULL OR installed < '{1,1}' THEN
  CREATE CONSTRAINT TRIGGER keep_commit_order AFTER INSERT ON outbox._commit_check
  DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION outbox._keep_commit_order();
  ALTER TABLE outbox._commit_check ENABLE ALWAYS TRIGGER keep_commit_order;
END IF;
