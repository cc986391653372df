-- Tells the follower which schemas it has to plan anew. A *signature* is a number that changes whenever what it stands
-- for does. The functions here return JSON objects with a member for each followed schema, which the process keeps and
-- passes back, so that watching writes nothing.

-- A schema has two signatures: of the migrations, and of all that the catalogs say. The follower's own triggers are no
-- migration, and neither is a change in a copy. The xmin of a table is left out, since a TRUNCATE changes it.
CREATE FUNCTION outbox._schema_signatures(schema_name name, is_copy boolean) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  RETURN (
    SELECT jsonb_build_array(sum(shape) FILTER (WHERE NOT is_copy), sum(shape # triggers))
    FROM unnest(outbox._tables_in(schema_name)) AS member,
    LATERAL (SELECT hashtext(concat(
                      member, relname, relowner, relrowsecurity,
                      ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = member AND attnum > 0 ORDER BY attnum),
                      ARRAY(SELECT xmin FROM pg_index WHERE indrelid = member ORDER BY indexrelid))) AS shape,
                    hashtext(ARRAY(SELECT xmin FROM pg_trigger WHERE tgrelid = member ORDER BY oid)::text) AS triggers
             FROM pg_class
             WHERE oid = member
             OFFSET 0) AS its);
END
$$;
COMMENT ON FUNCTION outbox._schema_signatures IS 'what changes with the tables of a schema';

-- Only the schemas of the `changed` relations are read again, and the others keep what is `known`.
CREATE FUNCTION outbox._catalog_signatures(known jsonb DEFAULT '{}', changed oid[] DEFAULT '{}') RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
  known := known - ARRAY(
    SELECT topic FROM outbox._followed_schema JOIN outbox._table_names USING (schema) WHERE oid = ANY (changed)
    UNION SELECT followed FROM outbox._followed_table WHERE relation = ANY (changed)
    UNION SELECT followed FROM outbox._left_out_table WHERE relation = ANY (changed)
    UNION SELECT followed FROM outbox._follow_task WHERE relation IN (SELECT unnest(changed)));
  RETURN (
    SELECT coalesce(jsonb_object_agg(topic, coalesce(known -> topic, outbox._schema_signatures(schema, is_copy))), '{}')
    FROM outbox._followed_schema);
END
$$;
COMMENT ON FUNCTION outbox._catalog_signatures IS 'for each followed schema, what changes with its tables';

CREATE VIEW outbox._news (followed, state) AS
SELECT topic, concat(following.xmin, ' ', given.xmin)
FROM outbox._followed_schema AS following
LEFT JOIN outbox._captured_schema AS given USING (schema)
UNION ALL SELECT topic, fault FROM outbox._followed
UNION ALL SELECT followed, xmin::text FROM outbox._followed_table
UNION ALL SELECT followed, xmin::text FROM outbox._follow_task WHERE is_done
UNION ALL SELECT followed, extract(epoch FROM outdated_plan)::text FROM outbox._last_mark
          WHERE outdated_plan IS NOT NULL
UNION ALL SELECT topic, 'unplanned' FROM outbox._followed_schema
          WHERE NOT is_copy AND topic NOT IN (SELECT followed FROM outbox._last_plan)
UNION ALL SELECT followed, 'due' FROM outbox._due_tables
UNION ALL SELECT followed, stored.xmin::text FROM outbox._difference AS stored
          LEFT JOIN outbox._followed_table USING (topic)
UNION ALL SELECT NULL, settings::text FROM outbox._follow_settings AS settings
UNION ALL TABLE outbox._local_news;
COMMENT ON VIEW outbox._news IS
  'all but the catalogs that may bring a task or an alert; followed is NULL where that may be in any schema';

CREATE FUNCTION outbox._signatures(catalogs jsonb, OUT migrations text, OUT news text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
  sums constant jsonb := (SELECT jsonb_object_agg(coalesce(followed, ''), sum)
                          FROM (SELECT followed, sum(hashtext(state COLLATE "C")) FROM outbox._news GROUP BY 1) AS its);
BEGIN
  SELECT concat(sum((catalogs -> topic ->> 0)::bigint)),
         coalesce(jsonb_object_agg(topic, hashtext(concat(sums -> '', sums -> topic, catalogs -> topic))), '{}')
  INTO migrations, news
  FROM outbox._followed_schema;
END
$$;
COMMENT ON FUNCTION outbox._signatures IS 'one signature of all migrations, and one of the news of each schema';

CREATE FUNCTION outbox._schemas_with_news(earlier text, news text) RETURNS text[]
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  before constant jsonb := CASE WHEN starts_with(earlier, '{') THEN earlier END;  -- That of 0.5 is no object.
BEGIN
  RETURN CASE WHEN before IS NOT NULL
              THEN ARRAY(SELECT key FROM jsonb_each(news::jsonb) WHERE value IS DISTINCT FROM before -> key) END;
END
$$;
COMMENT ON FUNCTION outbox._schemas_with_news IS
  'the schemas whose signatures differ; NULL, for all, without earlier ones';
