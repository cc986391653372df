-- All that the script's SQL for events needs of tables. It is the only file of src/table/ in outbox-events.sql.
--
-- Both scripts have the same hooks. Each asks whether the database has the parts for tables, and PL/pgSQL looks for
-- their objects only if it has. A hook without a search_path relies on that of its caller.

CREATE FUNCTION outbox._has_tables() RETURNS boolean
LANGUAGE sql STABLE AS $$ SELECT pg_catalog.to_regclass('outbox._captured_schema') IS NOT NULL $$;

-- ---- enqueue

-- No producer may write to the topic of a followed schema's descriptions.
CREATE FUNCTION outbox._check_not_reserved(topic text) RETURNS void
LANGUAGE plpgsql STABLE
AS $$
BEGIN
  IF outbox._has_tables() THEN
    PERFORM outbox._refuse_reserved(topic);
  END IF;
END
$$;

-- ---- the relay's session

-- A restored database is bound anew. If it has tables, the relay's first look at them does that.
CREATE FUNCTION outbox._after_take() RETURNS void
LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
  IF outbox._has_tables() THEN
    PERFORM outbox._store_origin();
  ELSIF NOT outbox._is_bound() THEN
    PERFORM outbox._store_binding(outbox._role_id_prefix());
  END IF;
END
$$;

-- Returns the id above which each topic is held, or NULL.
CREATE FUNCTION outbox._held_for_tables() RETURNS jsonb
LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
  IF outbox._has_tables() THEN
    RETURN outbox._held_by_captures();
  END IF;
  RETURN NULL;
END
$$;

-- A change that becomes a dead letter is missing from the topic of its table.
CREATE FUNCTION outbox._before_dead_letters(ids bigint[]) RETURNS void
LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
  IF outbox._has_tables() THEN
    PERFORM outbox._topic_differs(topic, cause)
    FROM (SELECT DISTINCT topic,
                 CASE headers ->> 'op' WHEN 'delete' THEN 'deletes_dead_at_relay' ELSE 'changes_dead_at_relay' END
          FROM outbox._outgoing
          WHERE id = ANY (ids) AND dead_reason IS NULL AND headers ? 'op') AS dead (topic, cause);
  END IF;
END
$$;

-- It is called several times a second, and thoroughly every few seconds.
CREATE FUNCTION outbox._tidy_tables(is_thorough boolean) RETURNS void
LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
  IF outbox._has_tables() THEN
    PERFORM outbox._tend_marks() WHERE EXISTS (TABLE outbox._last_plan);
    PERFORM outbox._ask_for_look() WHERE is_thorough;
  END IF;
END
$$;

-- A relay calls this function. `tables` is NULL if its digest is `known`, which spares an idle source the traffic. A
-- database without tables may have had some before a restore. Its empty report makes the relay forget the schemas that
-- it followed then.
CREATE FUNCTION outbox._captured_tables(relay text, known text, after bigint, news jsonb, OUT digest text,
                                        OUT tables text, OUT reached bigint, OUT problems text)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' SET jit = off
AS $$
BEGIN
  PERFORM outbox._begin_call(relay);
  IF outbox._has_tables() THEN
    SELECT * INTO tables, reached, problems FROM outbox._look_for_relay(after, news);
  ELSE
    SELECT '[]', 0, '{"follow": {}}' INTO tables, reached, problems;
  END IF;
  digest := md5(tables);
  tables := CASE WHEN digest IS DISTINCT FROM known THEN tables END;
END
$$;

-- ---- rights

-- `kind` is that of outbox._change_rights(), or monitor. It is called before the role's other rights change.
CREATE FUNCTION outbox._change_rights_for_tables(kind text, role regrole, give boolean) RETURNS void
LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
  IF outbox._has_tables() THEN
    PERFORM outbox._change_table_rights(kind, role, give);
  END IF;
END
$$;
