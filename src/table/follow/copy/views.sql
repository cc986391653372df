-- PostgreSQL does not change the type of a column that a view uses. So retype.sql drops such views, and creates them
-- anew with the statements of this file.
--
-- A definition is read and run with the search_path of these functions, so all of its names are qualified.

CREATE FUNCTION outbox._dependent_views(relation regclass, columns text[]) RETURNS regclass[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  WITH RECURSIVE found (used, depth) AS (
    SELECT relation::oid, 0
    UNION
    SELECT ev_class, depth + 1
    FROM found
    JOIN pg_depend ON (refclassid, refobjid) = ('pg_class'::regclass, used)
    JOIN pg_rewrite AS rule ON (rule.tableoid, rule.oid) = (classid, objid)
    WHERE rulename = '_RETURN' AND ev_class <> used
      AND (depth > 0 OR refobjsubid = ANY (outbox._column_numbers(relation, columns)))
      AND depth < 100)  -- CREATE OR REPLACE VIEW can make a cycle.
  SELECT ARRAY(SELECT used::regclass FROM found WHERE depth > 0 GROUP BY used ORDER BY max(depth), used)
$$;
COMMENT ON FUNCTION outbox._dependent_views IS 'the views on these columns, each after the views that it uses';

CREATE VIEW outbox._granted_rights AS
SELECT relation, column_name, granted.*
FROM (SELECT oid, NULL, coalesce(relacl, acldefault('r', relowner)) FROM pg_catalog.pg_class
      UNION ALL
      SELECT attrelid, attname, attacl FROM pg_catalog.pg_attribute WHERE cardinality(attacl) > 0
     ) AS its (relation, column_name, acl),
LATERAL (SELECT ordinality AS place, grantor, privilege_type, is_grantable,
                CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END AS grantee
         FROM aclexplode(nullif(acl, '{}')) WITH ORDINALITY) AS granted;
COMMENT ON VIEW outbox._granted_rights IS 'the privileges on each relation and on its columns';

-- DROP VIEW refuses by itself if any other object depends on the view.
CREATE FUNCTION outbox._obstacle_in_view(view regclass, following_role oid) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT 'it is not a plain view' FROM pg_class WHERE oid = view AND (relkind <> 'v' OR relpersistence = 't')
  UNION ALL
  SELECT format('role %s, who follows the schema, does not have the privileges of role %s'
                  || CASE WHEN rolsuper THEN '' ELSE ' (GRANT %2$s TO %1$s)' END,
                following_role::regrole, role::regrole)
  FROM (SELECT relowner FROM pg_class WHERE oid = view
        UNION
        SELECT grantor FROM outbox._granted_rights WHERE relation = view) AS needed (role)
  JOIN pg_roles ON oid = role
  WHERE pg_has_role(following_role, role, 'USAGE') IS NOT TRUE
  UNION ALL
  SELECT format('%s would be lost', pg_describe_object(classid, objid, objsubid))
  FROM pg_depend
  WHERE (refclassid, refobjid, deptype) = ('pg_class'::regclass, view, 'a')
  UNION ALL
  SELECT 'its security label would be lost' FROM pg_seclabel WHERE (classoid, objoid) = ('pg_class'::regclass, view)
  LIMIT 1
$$;
COMMENT ON FUNCTION outbox._obstacle_in_view IS 'why a view cannot be created anew as it is, or NULL';

-- A query locks a view before what that uses, and so does this function. LOCK TABLE would also lock all other tables
-- of the view, while giving it the owner that it has locks only the view.
CREATE FUNCTION outbox._lock_views(copy regclass, columns text[]) RETURNS regclass[]
LANGUAGE plpgsql VOLATILE STRICT SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  views constant regclass[] := outbox._dependent_views(copy, columns);
  following_role constant oid := (SELECT min(role_oid) FROM outbox._following_roles JOIN outbox._copies USING (followed)
                                  WHERE relation = copy);
BEGIN
  PERFORM outbox._stop_altering(
            format('column %s has another type at the original', array_to_string(columns, ', ')),
            format('In its way: %s, which cannot be created anew, since ',
                   pg_describe_object('pg_class'::regclass, view, 0))
              || outbox._obstacle_in_view(view, following_role) || '.',
            'Drop it, and create it again when the column has its type.')
  FROM unnest(views) AS view;
  FOR place IN REVERSE cardinality(views)..1 LOOP
    PERFORM outbox._as_owner_of(views[place], 'ALTER VIEW %s OWNER TO CURRENT_USER');
  END LOOP;
  RETURN views;
END
$$;
COMMENT ON FUNCTION outbox._lock_views IS 'locks and returns the views on columns; an error if one cannot be restored';

-- pg_depend has no rows for built-in functions, so they are read from the stored query.
CREATE FUNCTION outbox._casts_to_integers(view regclass, OUT widening bigint, OUT rounding bigint)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT count(*) FILTER (WHERE castcontext = 'i'),
         count(*) FILTER (WHERE castsource = ANY ('{numeric, real, double precision}'::regtype[]))
  FROM pg_rewrite
  CROSS JOIN regexp_matches(ev_action::text, ':funcid ([0-9]+)', 'g') AS called
  JOIN pg_cast ON castfunc = called[1]::oid
  WHERE ev_class = view AND casttarget = ANY ('{integer, bigint}'::regtype[])
$$;
COMMENT ON FUNCTION outbox._casts_to_integers IS 'counts the casts of a view that keep a number, and those that round';

CREATE FUNCTION outbox._save_view(view regclass) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  SELECT jsonb_build_object(
    'name', view::text,
    'owner', relowner,
    'casts', outbox._casts_to_integers(view),
    'creation', format(
      'CREATE VIEW %s %s %s AS %s', view,
      (SELECT '(' || string_agg(quote_ident(attname), ', ' ORDER BY attnum) || ')' FROM pg_attribute
       WHERE attrelid = view),
      (SELECT 'WITH (' || string_agg(format('%I = %L', option_name, option_value), ', ') || ')'
       FROM pg_options_to_table(reloptions)),
      pg_get_viewdef(view)),
    'comments', ARRAY(
      SELECT format('COMMENT ON %s IS %L', coalesce('COLUMN ' || view || '.' || quote_ident(attname), 'VIEW ' || view),
                    description)
      FROM pg_description
      LEFT JOIN pg_attribute ON (attrelid, attnum) = (objoid, objsubid)
      WHERE (classoid, objoid) = ('pg_class'::regclass, view)),
    'rights', ARRAY(SELECT to_jsonb(granted) FROM outbox._granted_rights AS granted
                    WHERE relation = view
                    ORDER BY column_name NULLS FIRST, grantor <> relowner, place))
  FROM pg_class
  WHERE oid = view
$$;
COMMENT ON FUNCTION outbox._save_view IS 'all that outbox._restore_view() needs';

-- The owner's default privileges would show the new view to roles that could not read the old one.
CREATE FUNCTION outbox._restore_view(saved jsonb) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  owner constant oid := saved ->> 'owner';
  view regclass;
BEGIN
  PERFORM outbox._run_as(owner, saved ->> 'creation');
  view := saved ->> 'name';
  -- pg_get_viewdef() spells out casts that PostgreSQL has added for the old type, as in coalesce(n::bigint, total).
  PERFORM FROM outbox._casts_to_integers(view)
  WHERE widening < (saved #> '{casts, widening}')::bigint AND rounding > (saved #> '{casts, rounding}')::bigint;
  IF FOUND THEN
    RAISE datatype_mismatch USING MESSAGE = 'a cast in its definition would round the new values';
  END IF;
  PERFORM outbox._run_as(owner, jsonb_array_elements_text(saved -> 'comments'));
  PERFORM outbox._run_as(owner, 'REVOKE ALL ON ' || view || ' FROM ' || string_agg(DISTINCT grantee, ', '))
  FROM outbox._granted_rights
  WHERE relation = view;
  PERFORM outbox._run_as(grantor, format('GRANT %s %s ON %s TO %s %s', privilege_type,
                                         '(' || quote_ident(column_name) || ')', view, grantee,
                                         CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END))
  FROM jsonb_populate_recordset(NULL::outbox._granted_rights, saved -> 'rights');
  IF jsonb_array_length(saved -> 'rights') <> (SELECT count(*) FROM outbox._granted_rights WHERE relation = view) THEN
    RAISE insufficient_privilege USING MESSAGE = 'its privileges cannot be granted as they were';
  END IF;
END
$$;
COMMENT ON FUNCTION outbox._restore_view IS 'creates a view as its owner, with its options, comments and privileges';
