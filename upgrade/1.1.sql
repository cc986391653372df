-- What has changed since 1.1, other than functions and views.

DROP FUNCTION IF EXISTS outbox._require_filtering;
