-- Without a trigger both views could be updated, and a dead letter that is deleted looks published. The other views show no single
-- table: PostgreSQL itself refuses to change them, with the same SQLSTATE. DELETE from outbox.settled_dead_letters has a
-- trigger of its own.
CREATE FUNCTION outbox._refuse_change() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RAISE EXCEPTION USING
    ERRCODE = 'object_not_in_prerequisite_state',
    MESSAGE = CASE TG_OP
      WHEN 'INSERT' THEN format('a row cannot be inserted into outbox.%I', TG_TABLE_NAME)
      ELSE format('message "%s" of topic "%s" cannot be %s outbox.%I', OLD.message_id, OLD.topic,
                  CASE TG_OP WHEN 'UPDATE' THEN 'changed in' ELSE 'deleted from' END, TG_TABLE_NAME) END,
    DETAIL = TG_ARGV[0],
    -- TG_ARGV[1] is of an INSERT, [2] of an UPDATE, [3] of a DELETE.
    HINT = format(TG_ARGV[CASE TG_OP WHEN 'INSERT' THEN 1 WHEN 'UPDATE' THEN 2 ELSE 3 END], OLD.message_id);
END
$$;
COMMENT ON FUNCTION outbox._refuse_change() IS 'refuses INSERT, UPDATE and DELETE on a view, and says what to do instead: by the arguments of its trigger';

CREATE TRIGGER refuse_change INSTEAD OF INSERT OR UPDATE OR DELETE ON outbox.dead_letters
FOR EACH ROW EXECUTE FUNCTION outbox._refuse_change(
  'A dead letter stays until it is sent again or given up.',
  'outbox.enqueue(topic, payload) makes a message.',
  'outbox.resend(%1$L, ''{"payload": ...}'') sends it again with corrections of topic, key or payload.',
  'outbox.discard(%1$L, reason) gives it up, outbox.resend(%1$L) sends it again.');
COMMENT ON TRIGGER refuse_change ON outbox.dead_letters IS 'says what to do instead of INSERT OR UPDATE OR DELETE';

CREATE TRIGGER refuse_change INSTEAD OF INSERT OR UPDATE ON outbox.settled_dead_letters
FOR EACH ROW EXECUTE FUNCTION outbox._refuse_change(
  'Who has resent or discarded what, when and why stays as it was.',
  'outbox.enqueue(topic, payload) makes a message.',
  'Nothing is to be done about it. It is kept until it is deleted.', '');
COMMENT ON TRIGGER refuse_change ON outbox.settled_dead_letters IS 'says what to do instead of INSERT OR UPDATE';
