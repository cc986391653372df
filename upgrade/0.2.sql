-- What has changed since 0.2, other than functions and views.

ALTER TABLE outbox._subscription ADD role_id text;
ALTER TABLE outbox._ack_handler ADD role_id text;
ALTER TABLE outbox._archive_function ADD role_id text, ADD search_path text NOT NULL DEFAULT '"$user", public';

DROP FUNCTION IF EXISTS outbox._subscribe(text, text, text, text, regproc, anycompatible, integer, interval, interval, integer, interval, boolean);

-- ==== after functions and views

SELECT outbox._bind_registrations();
