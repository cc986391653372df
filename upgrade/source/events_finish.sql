-- The steps since 1.0 for what both scripts have, if they need the new functions and views.

IF installed BETWEEN '{0,9}' AND '{1,0}' THEN
  DROP VIEW outbox._relay_sessions;
END IF;
