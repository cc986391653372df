-- The roles of outbox-relay's console. It runs after variables.sql, and before the user's files, which may grant them more.

\set operator_password `printenv OUTBOX_OPERATOR_PASSWORD`
\set monitor_password `printenv OUTBOX_MONITOR_PASSWORD`

SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS outbox;

-- An empty password is no password, and with that nobody can sign in.
CREATE ROLE operator LOGIN PASSWORD :'operator_password';
CREATE ROLE monitor LOGIN PASSWORD :'monitor_password' IN ROLE pg_monitor;
-- The console connects as this role for its curves and probes, and for whoever has its secret link.
CREATE ROLE console LOGIN;
SELECT outbox.grant_operator('operator'), outbox.grant_operator('console');
