// The SQL behind the pages of tables and topics. The page asks `setup` first, and then only for what this role may use.
#pragma once

#include <string>

namespace outbox::console::queries {

// A worker reports a standby only while a message waits for it, so the console looks for absent standbys itself. A role outside of
// pg_monitor sees the rows of pg_stat_replication without their sync_state.
constexpr const char* setup = R"(
SELECT json_build_object(
  'is_managed', to_regclass('outbox.backlog') IS NOT NULL,
  'may', ARRAY(SELECT proname FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace AND has_function_privilege(oid, 'EXECUTE')
               AND proname IN ('read_topic', 'check_kafka', 'repair', 'repair_mirror', 'repair_source_table', 'pause_topic',
                               'withdraw', 'recover_subscription', 'waive_ack', 'extend_lease')),
  'time', extract(epoch FROM now()),
  'absent_standbys', ARRAY(
    SELECT absent FROM (
      SELECT format('The slot "%s" of outbox.standby_slots has no standby connected.', slot)
      FROM pg_settings s, regexp_split_to_table(s.setting, '[[:space:],"]+') slot
      WHERE s.name = 'outbox.standby_slots' AND slot <> '' AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = lower(slot) AND active)
      UNION ALL
      SELECT 'No standby of synchronous_standby_names is connected.'
      WHERE current_setting('synchronous_standby_names') <> ''
        AND (current_setting('synchronous_commit') NOT IN ('local', 'off') OR current_setting('outbox.wait_for_standbys', true) = 'on')
        AND NOT EXISTS (SELECT FROM pg_stat_replication WHERE sync_state IS DISTINCT FROM 'async')) a (absent)
    WHERE NOT pg_is_in_recovery() AND current_setting('outbox.wait_for_standbys', true) <> 'off')))";

// $1: a JSON array of table names, or empty for all. The view can wait for the lock of a table that is being migrated, and the other
// requests of the page would wait behind it.
constexpr const char* captures = R"(
SELECT CASE WHEN set_config('lock_timeout', '300ms', true) IS NOT NULL THEN to_json(ARRAY(SELECT t FROM (
  SELECT c.*, pg_has_role(r.relowner, 'USAGE') AS is_owner, r.reltuples AS estimated_rows,
         ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = r.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum) AS all_columns
  FROM outbox.captures c LEFT JOIN pg_class r ON r.oid = c.source
  WHERE $1 = '' OR nullif($1, '')::jsonb ? c.source::text) t)) END)";

// These columns of the view need no lock of a table.
constexpr const char* topic_warnings = R"(
SELECT to_json(ARRAY(SELECT c FROM (SELECT DISTINCT ON (topic) topic, topic_warning FROM outbox.captures WHERE topic_warning IS NOT NULL) c)))";

constexpr const char* mirrors = R"(
SELECT to_json(ARRAY(SELECT t FROM (
  SELECT m.*, (SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = m.target) AS is_owner,
         ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = m.target AND attnum > 0 AND NOT attisdropped ORDER BY attnum) AS columns
  FROM outbox.mirrors m ORDER BY m.target::text) t)))";

constexpr const char* source_captures = R"(
SELECT to_json(ARRAY(SELECT c FROM outbox.source_captures c ORDER BY c.problem IS NULL, c.source, c.table_name LIMIT 5000)))";

constexpr const char* followed = R"(
SELECT json_build_object('schemas', ARRAY(SELECT s FROM outbox.followed_schemas s ORDER BY s.schema),
                         'left_out', ARRAY(SELECT t FROM outbox.left_out_tables t ORDER BY t.schema, t.name LIMIT 5000)))";

// $1: {"table": ..., "source": ..., "deletes": ...}. These run outside a transaction block, and so with the role's own search_path.
inline std::string member(const std::string& name) {
  return "pg_catalog.jsonb_extract_path_text($1::pg_catalog.jsonb, '" + name + "')";
}
inline const std::string local_table = member("table") + "::pg_catalog.regclass";
inline const std::string source_table = member("source") + ", " + member("table");
inline const std::string deletes = ", coalesce(" + member("deletes") + "::boolean, false)";

inline const std::string verify_table = "SELECT pg_catalog.to_json(outbox.verify_table(" + local_table + "))";
inline const std::string verify_mirror = "SELECT pg_catalog.to_json(outbox.verify_mirror(" + local_table + "))";
inline const std::string verify_source_table =
    "SELECT pg_catalog.to_json(outbox.verify_source_table(" + source_table + "))";
inline const std::string repair = "CALL outbox.repair(" + local_table + deletes + ")";
inline const std::string repair_mirror = "CALL outbox.repair_mirror(" + local_table + deletes + ")";
inline const std::string repair_source_table = "CALL outbox.repair_source_table(" + source_table + deletes + ")";

// $1: a topic.
constexpr const char* topic = R"(
SELECT json_build_object(
  'rule', (SELECT to_json(r) FROM outbox._rule($1) r),
  'schemas', ARRAY(SELECT s FROM outbox.schemas s WHERE s.topic = $1 ORDER BY s.part DESC, s.subject LIMIT 20)))";

// $1: a topic. The answer is what Kafka says of it, such as the number of its partitions.
constexpr const char* partitions = R"(
SELECT to_json(ARRAY(SELECT c FROM outbox._rule($1) r, outbox.check_kafka(r.server, $1) c WHERE c.step = 'topic' AND c.subject = $1)))";

// $1: a topic.
constexpr const char* records = R"(
SELECT to_json(ARRAY(SELECT r FROM (
  SELECT partition, "offset"::text, "timestamp", left(headers::text, 2000) AS headers,
         length(key) AS key_size, encode(substr(key, 1, 300), 'base64') AS key,
         length(payload) AS payload_size, encode(substr(payload, 1, 30000), 'base64') AS payload,
         left(outbox._try_decode(key)::text, 300) AS key_json, left(outbox._try_decode(payload)::text, 30000) AS payload_json
  FROM outbox.read_topic($1, max_records => 10) WITH ORDINALITY ORDER BY ordinality DESC) r)))";

}  // namespace outbox::console::queries
