-- Whether the standbys of this server have the rows that a relay has fetched (relay/standbys.hpp). The rules are
-- those of the extension (src/send/deliver/gates/standby_rule.hpp), as far as the owner can see the standbys.

IF installed IS NULL THEN
  CREATE TABLE outbox._last_standby (
    one_row boolean   PRIMARY KEY DEFAULT true CHECK (one_row),
    history text      NOT NULL,
    pids    integer[] NOT NULL,
    gone_at timestamptz
  );
  COMMENT ON TABLE outbox._last_standby IS
    'one row while this server has standbys, and for an hour after; pids: of their WAL senders; history: the cluster, '
    'database and timeline for which that holds';
END IF;

CREATE FUNCTION outbox._waits_for_standbys() RETURNS boolean
LANGUAGE plpgsql STABLE
AS $$
BEGIN
  RETURN (SELECT wait_for_standbys FROM outbox.settings WHERE one_row) IS NOT FALSE;
END
$$;

CREATE FUNCTION outbox._has_synchronous_standbys() RETURNS boolean
LANGUAGE sql STABLE
AS $$
  SELECT current_setting('synchronous_standby_names') <> ''
         AND current_setting('synchronous_commit') NOT IN ('off', 'local')
$$;

-- All NULL where the provider refuses these functions, as Aurora does. A database can move there with its last standby.
CREATE FUNCTION outbox._wal_end(OUT inserted pg_lsn, OUT flushed pg_lsn, OUT timeline text)
LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
  timeline := left(pg_walfile_name(pg_current_wal_flush_lsn()), 8);
  inserted := pg_current_wal_insert_lsn();
  flushed := pg_current_wal_flush_lsn();
EXCEPTION WHEN OTHERS THEN
  timeline := NULL;
END
$$;

-- Without pg_monitor a WAL sender shows only its pid, and its slot shows what it has flushed. It then counts as caught
-- up once that is near the end of the WAL. An archiver confirms only whole segments, which end at a full MB.
--
-- Without a slot, too, only the name tells a standby from a backup or an archiver. WAL-G has none, and a standby has
-- one. A base backup has two senders of one name, of which one shows its progress.
CREATE FUNCTION outbox._streaming_standbys() RETURNS TABLE (pid integer, flushed pg_lsn, is_caught_up boolean)
LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
  RETURN QUERY
  SELECT sender.pid, reported.lsn,
         coalesce(sender.state = 'streaming', (outbox._wal_end()).flushed - slot.restart_lsn < 1048576)
           AND (reported.lsn - '0/0') % 1048576 <> 0
  FROM pg_stat_get_wal_senders() AS sender
  LEFT JOIN pg_get_replication_slots() AS slot ON slot.active_pid = sender.pid
  CROSS JOIN coalesce(sender.flush_lsn, slot.restart_lsn) AS reported (lsn)
  WHERE CASE WHEN slot.slot_type = 'logical' THEN false
             WHEN sender.state IS NOT NULL THEN sender.replay_lsn IS NOT NULL
             WHEN slot.temporary THEN false
             ELSE EXISTS (SELECT FROM pg_stat_get_activity(sender.pid) AS activity
                          WHERE activity.datid IS NULL
                            AND activity.application_name !~ '^($|pg_basebackup|pg_receivewal|barman_|wal-g)'
                            AND activity.application_name NOT IN (
                              SELECT backup.application_name
                              FROM pg_stat_get_progress_info('BASEBACKUP') AS progress,
                                   pg_stat_get_activity(progress.pid) AS backup
                              WHERE reported.lsn IS NULL)) END;
END
$$;

-- A server without standbys pays only for this look.
CREATE FUNCTION outbox._tell_of_standbys() RETURNS boolean
LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
  IF (current_setting('synchronous_standby_names') <> '' OR EXISTS (SELECT FROM outbox._last_standby WHERE one_row)
      OR EXISTS (SELECT FROM pg_stat_get_wal_senders()) AND EXISTS (SELECT FROM outbox._streaming_standbys()))
     AND outbox._waits_for_standbys() THEN
    RAISE INFO 'outbox has standbys';
    RETURN true;
  END IF;
  RETURN false;
END
$$;

-- With synchronous_commit = off a commit is visible before it is on disk. The caller's commit flushes all that came
-- before it, and so the standbys will get past the position that was noted here.
CREATE FUNCTION outbox._flush_fetched() RETURNS void
LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
  IF outbox._tell_of_standbys() THEN
    PERFORM set_config('outbox_source.awaited_lsn', concat((outbox._wal_end()).inserted), false),
            set_config('outbox_source.awaited_since', '', false);
  END IF;
  PERFORM setval('outbox._flushes', 1);
END
$$;

-- Under load a standby never has the very end of the WAL. So it is enough to reach, in good time, what was the end
-- before. The session's settings keep that position, and its time in seconds.
CREATE FUNCTION outbox._has_caught_up(flushed pg_lsn, wal_end pg_lsn) RETURNS boolean
LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
  target constant pg_lsn := nullif(current_setting('outbox_source.target_lsn', true), '');
  set_at constant numeric := nullif(current_setting('outbox_source.target_set_at', true), '');
BEGIN
  IF flushed >= wal_end OR flushed < target THEN
    RETURN flushed >= wal_end;
  END IF;
  PERFORM set_config('outbox_source.target_lsn', concat(wal_end), false),
          set_config('outbox_source.target_set_at', extract(epoch FROM now())::text, false);
  RETURN (extract(epoch FROM now()) - set_at <= 15) IS TRUE;
END
$$;

-- Most looks change nothing, and must not write.
CREATE FUNCTION outbox._note_standbys(known outbox._last_standby, history text, pids integer[], gone_at timestamptz)
RETURNS void
LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
  IF (known.pids, known.gone_at) IS DISTINCT FROM (pids, gone_at) THEN
    INSERT INTO outbox._last_standby VALUES (true, history, pids, gone_at)
    ON CONFLICT (one_row) DO UPDATE SET history = excluded.history, pids = excluded.pids, gone_at = excluded.gone_at;
  END IF;
END
$$;

-- The word for rows that have waited so long for that position. gone_at is when the grace period began.
CREATE FUNCTION outbox._judge_standbys(is_synchronous boolean, awaited pg_lsn, waited interval) RETURNS text
LANGUAGE plpgsql VOLATILE
AS $$
DECLARE
  grace constant interval := '30 s';
  wal constant record := outbox._wal_end();
  -- A promoted standby and a clone have the row too, but never had those standbys.
  present_history constant text := concat(outbox._location(), '/', wal.timeline);
  known outbox._last_standby;
  seen record;
  is_gone boolean;
  verdict text;
BEGIN
  SELECT * INTO known FROM outbox._last_standby WHERE one_row AND history = present_history;
  is_gone := (now() < known.gone_at OR now() >= known.gone_at + grace) IS TRUE;
  SELECT coalesce(array_agg(pid ORDER BY pid) FILTER (WHERE counts), '{}') AS pids,
         max(flushed) FILTER (WHERE counts) AS flushed, bool_or(flushed IS NULL) IS TRUE AS has_unseen
  INTO seen
  FROM outbox._streaming_standbys(),
       LATERAL (SELECT flushed IS NOT NULL AND (is_caught_up OR pid = ANY (known.pids))) AS standby (counts);
  verdict := CASE
    WHEN is_synchronous THEN 'synchronous'
    WHEN seen.pids <> '{}' AND (NOT is_gone OR outbox._has_caught_up(seen.flushed, wal.flushed))
      THEN CASE WHEN seen.flushed < awaited THEN 'behind' ELSE 'safe' END
    WHEN known.one_row AND NOT is_gone AND (known.pids <> '{}' OR known.gone_at IS NOT NULL OR NOT seen.has_unseen)
      THEN 'awaited'
    WHEN seen.has_unseen THEN 'unseen'
    WHEN seen.pids <> '{}' OR now() < known.gone_at + interval '1 hour' THEN 'gone'
    ELSE 'none' END;
  IF verdict = 'behind' AND waited >= grace THEN
    PERFORM outbox._note_standbys(known, present_history, seen.pids, now() - grace);
    RETURN 'gone';
  ELSIF verdict IN ('awaited', 'gone') THEN
    -- The time for which it was behind counts, but not that for which it was unseen.
    PERFORM outbox._note_standbys(known, present_history, seen.pids,
                                  coalesce(known.gone_at, now() - CASE known.pids WHEN '{}' THEN '0' ELSE waited END));
  ELSIF verdict = 'none' THEN
    DELETE FROM outbox._last_standby WHERE one_row;
    RETURN 'safe';
  -- A synchronous standby is noted too, since a cluster manager clears the setting when it loses that. So is an unseen
  -- one, unless its sender may be a short visit of some tool.
  ELSIF verdict <> 'unseen' OR waited > '1 s' AND seen.pids = '{}' THEN
    PERFORM outbox._note_standbys(known, present_history, seen.pids, NULL);
  END IF;
  RETURN verdict;
END
$$;

-- For the rows that this session has fetched last:
--   safe         they may be published
--   synchronous  they may be once outbox._commit_on_standbys() has returned
--   behind       no standby has them
--   awaited      the last standby has just gone
--   gone         either has lasted for 30 seconds, so they may be published
--   unseen       nothing shows how far the standby is, so they wait for a person; the name of the owner follows
CREATE FUNCTION outbox._look_at_standbys(relay text) RETURNS text
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' SET jit = off
AS $$
DECLARE
  is_synchronous constant boolean := outbox._has_synchronous_standbys();  -- outbox._begin_call() changes the setting.
  awaited constant pg_lsn := nullif(current_setting('outbox_source.awaited_lsn', true), '');
  moment constant numeric := extract(epoch FROM now());
  since constant numeric := coalesce(nullif(current_setting('outbox_source.awaited_since', true), '')::numeric, moment);
  verdict text;
BEGIN
  PERFORM outbox._begin_call(relay);
  verdict := CASE WHEN outbox._waits_for_standbys()
                  THEN outbox._judge_standbys(is_synchronous, awaited, make_interval(secs => moment - since))
                  ELSE 'safe' END;
  PERFORM set_config('outbox_source.awaited_since',
                     CASE WHEN verdict IN ('behind', 'awaited', 'unseen') THEN since::text ELSE '' END, false);
  RETURN CASE verdict WHEN 'unseen' THEN 'unseen ' || quote_ident(current_user) ELSE verdict END;
END
$$;

-- The commit waits by the rule of synchronous_standby_names, for which no right is needed.
CREATE FUNCTION outbox._commit_on_standbys() RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s'
AS $$
BEGIN
  -- Only a warning tells the relay that the wait was cancelled.
  PERFORM outbox._require_role('relay'), set_config('synchronous_commit', 'on', true),
          set_config('client_min_messages', 'warning', false), setval('outbox._flushes', 1);
END
$$;
