-- The alerts about the rules of a relay, and about the topics that it leaves at a source.

-- Each source has one problem of a kind, which names its first ten topics.
CREATE VIEW outbox._topics_at_sources AS
SELECT source, code, min(since) AS since,
       array_to_string((array_agg(words ORDER BY topic))[1:10], ', ')
       || CASE WHEN count(*) > 10 THEN format(' and %s more', count(*) - 10) ELSE '' END AS topics
FROM (SELECT source, topic, 'rules_missing' AS code, since,
             format('"%s" (%s)', topic, array_to_string(lacks, ', ')) COLLATE "default" AS words
      FROM outbox._source_topic
      WHERE lacks <> '{}'
      UNION ALL
      SELECT source, topic, 'relay_full', since, format('"%s"', topic) COLLATE "default"
      FROM outbox._held_at_source
      WHERE (source, topic) NOT IN (SELECT source, topic FROM outbox._source_topic WHERE lacks <> '{}')) AS held
GROUP BY source, code;
COMMENT ON VIEW outbox._topics_at_sources IS 'the topics that stay at each source, by the code of their alert';

CREATE VIEW outbox._relay_problems (code, subject, since, text, broken, needs) AS
SELECT held.code, source, held.since,
       CASE held.code
         WHEN 'rules_missing' THEN
           format('these topics stay at the source, because an earlier relay had rules for them that this one lacks: '
                  '%s. Set the rules, or call outbox.resume_topic() to publish without', topics)
         ELSE format('these topics stay at the source, because their parked messages and dead letters fill the relay: '
                     '%s. Resume, resend or discard those, or raise outbox.source_parked_limit', topics) END,
       held.code || ' ' || source, NULL::text[]
FROM outbox._topics_at_sources AS held
JOIN outbox.sources ON name = source AND (state = 'running' OR sources.code = 'too_many_failed')
UNION ALL
SELECT 'rules_unsaved', source, unsaved_since,
       'another relay would not get the latest rules and pauses: ' || coalesce(problem, reason, 'see outbox.sources'),
       NULL, ARRAY['database', 'outbox relay', 'source ' || source]
FROM outbox._rule_keeping
JOIN outbox.sources ON name = source AND NOT rules_saved
WHERE unsaved_since IS NOT NULL;
COMMENT ON VIEW outbox._relay_problems IS 'the rows of outbox._problems about rules and held topics';
