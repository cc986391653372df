-- Captured records name the database that they come from, so that a mirror notices a second one on its topic.
--
-- The origin is made from the first identity, which is table data. So it outlasts a full dump, pg_upgrade and a
-- failover, while a database that migrations or a dump of the schema have built gets another one. Until the first
-- message stores an identity, the present one stands in for it.
CREATE FUNCTION outbox.origin() RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT left(encode(sha256(int8send(system_identifier) || oidsend(database)), 'hex'), 12)
  FROM (SELECT generation, system_identifier, database FROM outbox._identity
        UNION ALL
        SELECT NULL, system_identifier, database FROM outbox._this_identity()) AS identity
  ORDER BY generation NULLS LAST
  LIMIT 1
$$;
COMMENT ON FUNCTION outbox.origin() IS 'the id of this database in the header outbox-origin of captured records';
