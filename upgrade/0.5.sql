-- What has changed since 0.5, other than functions and views.

CREATE UNLOGGED TABLE outbox._crash_sentinel (one_row boolean PRIMARY KEY DEFAULT true CHECK (one_row));
COMMENT ON TABLE outbox._crash_sentinel IS 'has a row until PostgreSQL empties the unlogged tables';
INSERT INTO outbox._crash_sentinel DEFAULT VALUES;

ALTER TABLE outbox._followed_table ADD is_users boolean NOT NULL DEFAULT false, ADD unknown_rows bigint;
ALTER TABLE outbox._description ADD excluded jsonb;
DROP FUNCTION IF EXISTS
  outbox._remember_mirror_acceptance(oid, text),
  outbox._fit_table(regclass, jsonb, jsonb);

-- ==== after functions and views

SELECT outbox._convert_kept_keys();
DROP VIEW IF EXISTS outbox._tended_mirror_cause_list;
