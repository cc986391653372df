-- The ways in which other files read and restore the tables of tables.sql.

CREATE VIEW outbox._originals AS
SELECT * FROM outbox._followed_table
WHERE NOT is_copy AND followed IN (SELECT topic FROM outbox._followed_schema WHERE NOT is_copy);
COMMENT ON VIEW outbox._originals IS 'outbox._followed_table for the schemas that are captured with follow now';

CREATE VIEW outbox._copies AS
SELECT * FROM outbox._followed_table
WHERE is_copy AND followed IN (SELECT topic FROM outbox._followed_schema WHERE is_copy);
COMMENT ON VIEW outbox._copies IS 'outbox._followed_table for the schemas that are mirrored with follow now';

CREATE VIEW outbox._shown_work AS
SELECT task.relation, schema.is_copy, min(concat_ws(': ', task.work, task.error)) AS work
FROM outbox._follow_task AS task
JOIN outbox._followed_schema AS schema ON schema.topic = task.followed
WHERE NOT task.is_done
GROUP BY task.relation, schema.is_copy;
COMMENT ON VIEW outbox._shown_work IS 'the column work of outbox.captures and outbox.mirrors';

-- A regclass would fail the restore of a dump that leaves its table out. So the OIDs are plain, and are found anew.
CREATE FUNCTION outbox._rebind_followed_tables() RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  WITH capture AS MATERIALIZED (SELECT topic, source FROM outbox._captures)
  UPDATE outbox._followed_table AS its
  SET relation = CASE WHEN is_copy THEN to_regclass(local_name)::oid
                      ELSE (SELECT min(source) FROM capture WHERE topic = its.topic) END
  WHERE relation IS NOT NULL;
  UPDATE outbox._left_out_table AS its
  SET relation = (SELECT oid FROM outbox._table_names JOIN outbox._followed_schema USING (schema)
                  WHERE topic = its.followed AND relname = its.name)
  WHERE relation IS NOT NULL;
  DELETE FROM outbox._follow_task;
$$;
COMMENT ON FUNCTION outbox._rebind_followed_tables() IS 'what outbox.adopt() means for followed schemas';
