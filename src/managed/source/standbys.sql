-- Whether the standbys of this server have the rows that a relay has fetched (relay/standbys.hpp). The rules are
-- those of the extension (src/send/deliver/gates/streaming_standbys.hpp), as far as the owner can see the standbys.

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

-- Without pg_read_all_stats a WAL sender shows only its pid, and its slot shows what it has flushed. It then counts as
-- caught up once that is near the end of the WAL. An archiver confirms only whole segments, which end at a full MB.
CREATE FUNCTION outbox._streaming_standbys() RETURNS TABLE (pid integer, flushed pg_lsn, is_caught_up boolean)
LANGUAGE plpgsql VOLATILE
AS $$
BEGIN
  RETURN QUERY
  SELECT sender.pid, coalesce(sender.flush_lsn, slot.restart_lsn),
         coalesce(sender.state = 'streaming',
                  pg_current_wal_flush_lsn() - slot.restart_lsn < 1048576 AND (slot.restart_lsn - '0/0') % 1048576 <> 0)
  FROM pg_stat_get_wal_senders() AS sender
  LEFT JOIN pg_get_replication_slots() AS slot ON slot.active_pid = sender.pid
  WHERE CASE WHEN slot.slot_type = 'logical' THEN false
             WHEN sender.state IS NOT NULL THEN sender.replay_lsn IS NOT NULL
             WHEN slot.temporary THEN false
             ELSE EXISTS (SELECT FROM pg_stat_get_activity(sender.pid) AS activity
                          WHERE activity.datid IS NULL
                            AND activity.application_name !~ '^(pg_basebackup|pg_receivewal|barman_|wal-g)') END;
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
    PERFORM set_config('outbox_source.awaited_lsn', pg_current_wal_insert_lsn()::text, false);
  END IF;
  PERFORM setval('outbox._flushes', 1);
END
$$;

-- For the rows that this session has fetched last:
--   safe         they may be published
--   synchronous  they may be once outbox._commit_on_standbys() has returned
--   behind       no standby has them
--   awaited      the last standby has just gone
--   gone         that is over 30 seconds ago, so they may be published
--   unseen       they may be too, since nothing shows how far the standby is; the name of the owner follows
CREATE FUNCTION outbox._look_at_standbys(relay text) RETURNS text
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' SET jit = off
AS $$
DECLARE
  is_synchronous constant boolean := current_setting('synchronous_standby_names') <> ''
                                     AND current_setting('synchronous_commit') NOT IN ('off', 'local');
  awaited constant pg_lsn := nullif(current_setting('outbox_source.awaited_lsn', true), '');
  present_history text;
  known outbox._last_standby;
  seen record;
BEGIN
  PERFORM outbox._begin_call(relay);
  IF NOT outbox._waits_for_standbys() THEN
    RETURN 'safe';
  END IF;
  -- A promoted standby and a clone have the row too, but never had those standbys.
  present_history := outbox._location() || '/' || left(pg_walfile_name(pg_current_wal_flush_lsn()), 8);
  SELECT * INTO known FROM outbox._last_standby WHERE one_row AND history = present_history;
  SELECT array_agg(pid ORDER BY pid) FILTER (WHERE counts) AS pids, max(flushed) FILTER (WHERE counts) AS flushed,
         bool_or(flushed IS NULL) AS has_unseen
  INTO seen
  FROM outbox._streaming_standbys(),
       LATERAL (SELECT flushed IS NOT NULL AND (is_caught_up OR pid = ANY (known.pids))) AS standby (counts);
  -- A synchronous standby is noted too, since a cluster manager clears the setting when it loses that.
  IF seen.pids IS NOT NULL OR is_synchronous THEN
    INSERT INTO outbox._last_standby SELECT true, present_history, coalesce(seen.pids, '{}')
    WHERE coalesce(seen.pids, '{}') IS DISTINCT FROM known.pids OR known.gone_at IS NOT NULL
    ON CONFLICT (one_row) DO UPDATE SET history = excluded.history, pids = excluded.pids, gone_at = NULL;
    RETURN CASE WHEN is_synchronous THEN 'synchronous' WHEN seen.flushed < awaited THEN 'behind' ELSE 'safe' END;
  ELSIF known.one_row AND known.gone_at IS NULL THEN
    UPDATE outbox._last_standby SET pids = '{}', gone_at = now() WHERE one_row;
    RETURN 'awaited';
  ELSIF now() BETWEEN known.gone_at AND known.gone_at + interval '30 s' THEN
    RETURN 'awaited';
  ELSIF now() < known.gone_at + interval '1 hour' AND seen.has_unseen IS NOT TRUE THEN
    RETURN 'gone';
  END IF;
  DELETE FROM outbox._last_standby WHERE one_row;
  RETURN CASE WHEN seen.has_unseen THEN 'unseen ' || quote_ident(current_user) ELSE 'safe' END;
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
