-- The roles of each kind have their rights by now. These are the ones that were granted by hand.
DECLARE
  statement text;
BEGIN
  FOR statement IN SELECT outbox._inherited_grants(retired_rights) LOOP
    EXECUTE statement;
  END LOOP;
END;
DROP FUNCTION outbox._is_retired, outbox._retired_functions, outbox._drop_retired, outbox._heirs,
              outbox._inherited_grants;
