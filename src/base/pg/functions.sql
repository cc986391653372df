-- Small functions that know nothing of messages, and that several groups use.

CREATE FUNCTION outbox._text(value bytea) RETURNS text
LANGUAGE c STABLE STRICT PARALLEL SAFE COST 20 AS 'MODULE_PATHNAME', 'outbox_text';
COMMENT ON FUNCTION outbox._text(bytea) IS
  'bytes as text where they are UTF-8 that the database encoding can show, else NULL';

CREATE FUNCTION outbox._acting_role() RETURNS text
LANGUAGE c STABLE AS 'MODULE_PATHNAME', 'outbox_acting_role';
COMMENT ON FUNCTION outbox._acting_role() IS
  'who is recorded as having done something: inside a registered function its role, else session_user';

-- Each change of a catalog row gives it a new xmin. The partitions are found without a lock, so nothing waits for a
-- migration. With old statistics the planner would scan whole catalogs.
CREATE FUNCTION outbox._table_version(target regclass) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
AS $$
DECLARE
  first_user_oid constant oid := 16384;
  members oid[];
  types oid[];
BEGIN
  WITH RECURSIVE member (oid) AS (
    SELECT target::oid
    UNION ALL
    SELECT inhrelid FROM member JOIN pg_inherits ON inhparent = member.oid)
  SELECT array_agg(oid) INTO members FROM member;
  WITH RECURSIVE used (type) AS (
    SELECT reltype FROM pg_class WHERE oid = target
    UNION
    SELECT inner_type
    FROM used
    JOIN pg_type ON pg_type.oid = used.type,
         unnest(ARRAY[typbasetype, typelem] || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid))
           AS inner_type
    WHERE inner_type >= first_user_oid)
  SELECT array_agg(type) INTO types FROM used;
  RETURN (SELECT count(*) || ' ' || sum(xmin::text::bigint)
          FROM (SELECT xmin FROM pg_attribute
                WHERE attrelid = ANY (members || ARRAY(SELECT typrelid FROM pg_type WHERE oid = ANY (types)))
                UNION ALL SELECT xmin FROM pg_index WHERE indrelid = ANY (members)
                UNION ALL SELECT xmin FROM pg_trigger WHERE tgrelid = ANY (members)
                UNION ALL SELECT xmin FROM pg_constraint WHERE conrelid = ANY (members)
                UNION ALL SELECT xmin FROM pg_constraint WHERE contypid = ANY (types)
                UNION ALL SELECT xmin FROM pg_enum WHERE enumtypid = ANY (types)) AS catalog_rows);
END
$$;
COMMENT ON FUNCTION outbox._table_version IS 'changes when a table, its partitions or the types of its columns do';
