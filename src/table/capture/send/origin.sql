-- Captured records name the database that they come from, so that a mirror notices a second one on its topic.
--
-- The origin is made from the first identity, which is table data. So it outlasts a full dump, pg_upgrade and a
-- failover, while a database that migrations or a dump of the schema have built gets another one. Until the first
-- message stores an identity, the present one stands in for it.
CREATE FUNCTION outbox.origin() RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN left(encode(sha256(coalesce(
    (SELECT int8send(system_identifier) || oidsend(database) FROM outbox._identity ORDER BY generation LIMIT 1),
    (SELECT int8send(system_identifier) || oidsend(database) FROM outbox._this_identity()))), 'hex'), 12);
END
$$;
COMMENT ON FUNCTION outbox.origin() IS 'the id of this database in the header outbox-origin of captured records';
