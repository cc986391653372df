-- What has changed since 0.7, other than functions and views.

ALTER TABLE outbox._topic_schema ADD ignores_ce_type boolean;
