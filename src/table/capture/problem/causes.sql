-- All causes by their names. README.md has the model.
--
--   rank         Of a capture's findings, the one with the lowest rank is shown. Lasting causes below
--                200 come before the differences, and those above 210 after them.
--   remedy       What removes the difference that the cause leaves:
--                  none                 A lasting cause that leaves no difference. It is enough to end it.
--                  backfill             Rows are missing or stale.
--                  repair_with_deletes  Keys without a row may be on the topic as well.
--                  decision             Only a person can tell whether the topic is meant to differ.
--                A finding can also have the remedy `repair`, without deletes (findings.sql).
--   description  A part of a sentence, with %s for each subject. It is still shown when the cause has ended, so it
--                says what has happened, not what is.
--   advice       For a lasting cause, the words before its `fix`, which has the statements that end it, or the rest of
--                a sentence that needs names. For any other cause, the words before the call of its remedy.
--                NULL stands for the usual words.

CREATE VIEW outbox._causes AS
SELECT cause, rank, remedy, description, advice, true AS is_lasting
FROM (TABLE outbox._lasting_cause_list UNION ALL TABLE outbox._local_cause_list) AS lasting
UNION ALL
SELECT cause, NULL, remedy, description, NULL, false FROM outbox._change_cause_list
UNION ALL
SELECT cause, NULL, remedy, description, advice, false FROM outbox._event_cause_list;
COMMENT ON VIEW outbox._causes IS 'all reasons why a topic may differ from its table';

CREATE VIEW outbox._present_causes AS
SELECT found.*,
       listed.rank,
       listed.remedy,
       format(listed.description, VARIADIC found.subjects) AS description,
       listed.advice
FROM (TABLE outbox._lasting_causes UNION ALL TABLE outbox._local_causes) AS found
JOIN outbox._causes AS listed USING (cause);
COMMENT ON VIEW outbox._present_causes IS 'the lasting causes that captures have now, with their texts and remedies';

-- `call` follows the statements that end a lasting cause, and `advice` stands alone. Both have %L for the table.
-- At a source they have two more places for the owner's consent (advice.sql).
CREATE VIEW outbox._remedies (remedy, call, advice) AS
VALUES
  ('backfill', 'CALL outbox.backfill(%L);', 'Run: CALL outbox.backfill(%L);'),
  ('decision', 'SELECT outbox.accept_differences(%L);',
   'Events cannot be sent again. After you have informed the consumers of the topic, '
   'run: SELECT outbox.accept_differences(%L);')
UNION ALL
TABLE outbox._repair_advice;
COMMENT ON VIEW outbox._remedies IS 'how each remedy is advised';
