-- Messages wait without a limit for a standby whose position the owner cannot see (standbys.sql). Relays before 1.2
-- published all the same. So an update would stop such a database, and is refused until somebody has decided.

IF NOT coalesce(nullif(current_setting('outbox_source.wait_for_standbys', true), ''), 'on')::boolean THEN
  INSERT INTO outbox.settings (wait_for_standbys) VALUES (false)
  ON CONFLICT (one_row) DO UPDATE SET wait_for_standbys = false;
ELSIF coalesce(installed, '{}') < '{1,2}' AND outbox._waits_for_standbys() AND NOT outbox._has_synchronous_standbys()
      AND (SELECT bool_or(flushed IS NULL) AND bool_or(is_caught_up) IS NOT TRUE FROM outbox._streaming_standbys()) THEN
  DECLARE
    problem constant text := format('this server has a standby whose position role "%s" cannot see', current_user);
    advice constant text := format(
      'Have your administrator run: GRANT pg_monitor TO %I; If you would never promote that standby, run this '
      'script again after: SET outbox_source.wait_for_standbys = off;', current_user);
  BEGIN
    IF installed IS NOT NULL THEN
      RAISE object_not_in_prerequisite_state USING
        MESSAGE = problem, HINT = advice,
        DETAIL = 'From version 1.2 on, no message would be published, since a failover could lose its rows. '
                 'Nothing was changed.';
    END IF;
    RAISE WARNING USING
      MESSAGE = problem, HINT = advice, DETAIL = 'No message is published, since a failover could lose its rows.';
  END;
END IF;
