-- The arguments that offer the sources in outbox-relay's console. People sign in there with their own role, so the
-- relay's role is left out. So are secrets, although outbox.add_source() stores them in the user mapping.

SELECT format('--source=%s=target_session_attrs=read-write %s %s', name, :'defaults',
              string_agg(format('%s=''%s''', option_name, regexp_replace(option_value, '[\\'']', '\\\&', 'g')), ' '))
FROM outbox.sources
JOIN pg_foreign_server ON srvname = name
CROSS JOIN pg_options_to_table(srvoptions)
WHERE option_name !~ '^user$|^application_name$|pass|secret|^scram_|^outbox[.]'
  AND host IS NOT NULL AND dbname IS NOT NULL  -- The console's own defaults lead to the relay.
GROUP BY name
ORDER BY name
LIMIT 31;  -- It serves 32 databases.
