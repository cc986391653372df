-- This file gives src/table/capture/problem/difference.sql its views and functions at a source. The functions of
-- difference.sql run with the rights of the caller there.

-- Producers change the state of captures only through these views, which show them their own tables. `present` is the
-- table, or the one that has taken its name. A restored database shows none until it is bound (binding.sql).
CREATE OR REPLACE VIEW outbox._own_captured WITH (security_barrier, check_option = local) AS
SELECT source, is_ended, seen, accepted_name, former_columns, shares_topic, keeps_keys, last_key, backfill_rows,
       backfill_started_at, backfill_advanced_at, backfill_finished_at, repair_allowed_by,
       coalesce((SELECT oid FROM pg_class WHERE oid = remembered.source),
                (SELECT oid FROM outbox._table_names WHERE name = remembered.definition ->> 'name')) AS present
FROM outbox._stored_capture AS remembered
WHERE (SELECT outbox._is_bound())
  AND ((SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = remembered.source) IS NOT FALSE
       OR has_table_privilege('outbox._stored_capture'::regclass, 'UPDATE'));

CREATE OR REPLACE VIEW outbox._own_differences WITH (security_barrier) AS
SELECT difference.*
FROM outbox._difference AS difference
WHERE EXISTS (SELECT FROM outbox._topic_tables AS fed
              WHERE fed.topic = difference.topic
                AND (SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = fed.source)
              OFFSET 0);

CREATE OR REPLACE FUNCTION outbox._note_difference(topic text, table_name text, cause text,
                                                   subjects text[] DEFAULT NULL, partition oid DEFAULT NULL)
RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF has_function_privilege('public', 'outbox._note_difference'::regproc, 'EXECUTE') THEN
    PERFORM outbox._require_role('producer');
  END IF;
  -- In the middle of a restore, a trigger may lack what it needs to read a row. The follower would repair that unasked.
  IF outbox._is_restoring() THEN
    cause := 'restored';
  END IF;
  PERFORM outbox._store_difference(topic, table_name, cause, subjects, partition);
END
$$;

-- A look comes some time after the change. Rows that were deleted meanwhile may have left their old keys on the topic,
-- and the table's pages or statistics still tell of them. The rows are read only as the table's owner, since planning a
-- query can run that role's functions. An old snapshot would show a rewritten table as empty.
CREATE OR REPLACE FUNCTION outbox._had_rows(relation oid, counts_deleted boolean) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms'
AS $$
BEGIN
  IF NOT EXISTS (SELECT FROM outbox._partition_trees, unnest(members) AS member
                 WHERE source = relation
                   AND (pg_relation_size(member) > 0 OR counts_deleted AND pg_stat_get_tuples_deleted(member) > 0)) THEN
    RETURN false;
  END IF;
  IF counts_deleted
     OR (SELECT pg_get_userbyid(relowner) FROM pg_class WHERE oid = relation) <> current_user
     OR current_setting('transaction_isolation') <> 'read committed' THEN
    RETURN true;
  END IF;
  RETURN outbox._has_rows(relation);
EXCEPTION WHEN lock_not_available OR insufficient_privilege THEN
  RETURN true;
END
$$;

-- The name in a trigger function changes only with outbox.capture(), so the row keeps the accepted one.
CREATE OR REPLACE FUNCTION outbox._settle_names(captured oid, of_columns boolean) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  UPDATE outbox._own_captured
  SET accepted_name = captured::regclass::text,
      former_columns = ARRAY(
        SELECT former FROM unnest(former_columns) AS former
        WHERE NOT (of_columns AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = captured AND attname = former)))
  WHERE source = captured;
END
$$;
