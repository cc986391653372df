-- The rules that the files of outbox-relay set at each start, and how they meet the saved ones.
--
-- If the files simply won, each restart would undo what an operator has set since, and could move keys to other
-- partitions. So a revision notes what the files of the last start have set, and a relay applies only what its own
-- files say differently. The note is the member "from_files", and has an entry for each rule, by "<kind> <name>":
--
--   options     the rule as the files have set it
--   displaced   what an operator had set before the files named that option; it returns when they no longer do
--   is_left     the files no longer have the rule, which stays until somebody resets it
--
-- A revision may lack the note. A relay that still has it then saves it again.
-- Without a note, an option that the files do not name may be an operator's, so it stays.

-- A pause in a file holds at each start, and nothing in a file ends one.
CREATE FUNCTION outbox._take_rules_for_files() RETURNS void
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  UPDATE outbox._rule_keeping
  SET own_files = (SELECT coalesce(jsonb_object_agg(kind || ' ' || name, value), '{}')
                   FROM outbox._applied_rules() WHERE kind <> 'pause'),
      holds_files = true
  WHERE one_row
$$;
COMMENT ON FUNCTION outbox._take_rules_for_files() IS 'for outbox-relay: the present rules are those of its files';

-- A deploy with a wrong setting must change nothing for the relay that works. A new rule could move its keys, or stop
-- its topic, or make the wrong relay the fitter one. But a pause is always saved, and takes the rest with it.
CREATE FUNCTION outbox._holds_files(keeping outbox._rule_keeping, rules jsonb) RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT keeping.holds_files AND rules <> keeping.base -> 'rules'
     AND rules -> 'pause' IS NOT DISTINCT FROM keeping.base #> '{rules, pause}'
     AND NOT EXISTS (
       SELECT FROM outbox._source_states() AS source
       WHERE source.name = keeping.source
         AND (source.state = 'running' OR source.code = 'too_many_failed'
              OR source.code = 'other_relay' AND NOT EXISTS (
                   SELECT FROM outbox._workers()
                   WHERE worker IS NOT NULL AND state IN ('backing_off', 'unconfigured'))))
$$;
COMMENT ON FUNCTION outbox._holds_files IS 'whether these rules wait until this relay is ready or has the source';

-- `own` differs from `file` only if an operator has changed the rule on this relay before its first look.
CREATE FUNCTION outbox._merge_options(own jsonb, file jsonb, saved jsonb, entry jsonb,
                                      OUT merged jsonb, OUT displaced jsonb)
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
  WITH option AS (
    SELECT key, nullif(own -> key, 'null') AS on_relay, nullif(file -> key, 'null') AS in_file,
           nullif(entry -> 'options' -> key, 'null') AS in_last_file, nullif(saved -> key, 'null') AS in_saved,
           entry -> 'displaced' -> key AS before_file
    FROM jsonb_object_keys(own || coalesce(saved, '{}')) AS key),
  chosen AS (
    SELECT key,
           CASE WHEN on_relay IS DISTINCT FROM in_file THEN on_relay
                WHEN in_file IS NOT DISTINCT FROM in_last_file THEN in_saved
                WHEN in_file IS NOT NULL THEN in_file
                WHEN in_saved = in_last_file THEN before_file
                ELSE in_saved END AS value,
           CASE WHEN in_file IS NULL THEN NULL WHEN in_last_file IS NULL THEN in_saved ELSE before_file END AS displaced
    FROM option)
  SELECT CASE WHEN saved IS NULL AND entry IS NOT NULL AND count(value) = 0 THEN NULL  -- An operator has reset it.
              ELSE coalesce(jsonb_object_agg(key, value) FILTER (WHERE value IS NOT NULL OR saved -> key = 'null'),
                            '{}') END,
         jsonb_object_agg(key, displaced) FILTER (WHERE displaced IS NOT NULL)
  FROM chosen
$$;
COMMENT ON FUNCTION outbox._merge_options IS 'the rule that a relay has after its first look; entry: from the note';

-- The parts of a schema's rule belong together. A new address of the registry is no change of the file.
CREATE FUNCTION outbox._merge_schema(own jsonb, file jsonb, saved jsonb, entry jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
  SELECT CASE WHEN own = file AND file - 'registry' = (entry -> 'options') - 'registry'
                   AND saved - 'registry' IS DISTINCT FROM own - 'registry' THEN saved
              ELSE own END
$$;
COMMENT ON FUNCTION outbox._merge_schema IS 'the same for a schema';

-- A rule that has left the files and was then reset is new when it returns.
CREATE FUNCTION outbox._rules_after_files(theirs jsonb, files jsonb)
RETURNS TABLE (kind text, name text, own jsonb, merged jsonb, new_entry jsonb)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
  WITH rule AS MATERIALIZED (
    SELECT kind, name, value AS own, file, saved,
           CASE WHEN file IS NOT NULL AND (saved IS NOT NULL OR NOT entry ? 'is_left') THEN entry END AS entry
    FROM outbox._present_rules(),
         jsonb_extract_path(files, kind || ' ' || name) AS file,
         jsonb_extract_path(theirs, 'rules', kind, name) AS saved,
         jsonb_extract_path(theirs, 'from_files', kind || ' ' || name) AS entry
    WHERE kind <> 'pause')
  SELECT kind, name, own, CASE kind WHEN 'schema' THEN outbox._merge_schema(own, file, saved, entry) ELSE merged END,
         CASE WHEN file IS NULL THEN NULL
              WHEN displaced IS NULL OR kind = 'schema' OR NOT theirs ? 'from_files'
                THEN jsonb_build_object('options', file)
              ELSE jsonb_build_object('options', file, 'displaced', displaced) END
  FROM rule, outbox._merge_options(own, file, saved, entry)
$$;
COMMENT ON FUNCTION outbox._rules_after_files IS 'each rule of this relay, what it is to become, and its entry';

CREATE FUNCTION outbox._merge_files(theirs jsonb, files jsonb) RETURNS jsonb
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  addresses constant text[] := outbox._registry_of(theirs);
  left_behind constant jsonb := (
    SELECT jsonb_object_agg(kind || ' ' || name, entry || '{"is_left": true}')
    FROM outbox._rules_of(theirs), jsonb_extract_path(theirs, 'from_files', kind || ' ' || name) AS entry
    WHERE entry IS NOT NULL);
  note constant jsonb := (SELECT jsonb_object_agg(kind || ' ' || name, new_entry)
                          FROM outbox._rules_after_files(theirs, files) WHERE new_entry IS NOT NULL);
  rule record;
BEGIN
  FOR rule IN
    SELECT * FROM outbox._rules_after_files(theirs, files)
    WHERE jsonb_strip_nulls(merged) IS DISTINCT FROM jsonb_strip_nulls(own)
       OR merged -> 'create_with' <> own -> 'create_with'
    ORDER BY kind = 'schema', kind, name
  LOOP
    PERFORM outbox._load_or_set_aside(rule.kind, rule.name, rule.merged,
                                      theirs #> ARRAY['schemas', rule.merged ->> 'id'], addresses);
  END LOOP;
  RETURN coalesce(left_behind, '{}') || coalesce(note, '{}');
END
$$;
COMMENT ON FUNCTION outbox._merge_files IS
  'before the first look: gives the rules of the files what operators have changed in them, and returns the new note';

CREATE FUNCTION outbox._merge_notes(own jsonb, theirs jsonb, common jsonb) RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF jsonb_typeof(theirs) IS DISTINCT FROM 'object' OR theirs = common THEN
    RETURN own;
  END IF;
  RETURN (SELECT coalesce(jsonb_object_agg(key, entry), '{}')
          FROM jsonb_object_keys(coalesce(own, '{}') || theirs) AS key,
               jsonb_extract_path(CASE WHEN theirs -> key IS DISTINCT FROM common -> key THEN theirs ELSE own END, key)
                 AS entry
          WHERE entry IS NOT NULL);
END
$$;
COMMENT ON FUNCTION outbox._merge_notes IS 'the note of this relay, with the entries that another one has changed';
