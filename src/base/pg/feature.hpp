// Which SQL this database has. The library also serves the SQL of each released version, until the extension is updated.
//
//   if (pg::has(Feature::withdrawals)) …
//
// pg_extension.extversion cannot tell, because it names the new version from the first statement of an update script on, and our hooks
// run for those statements. So each feature is recognised by a table, view or column that came with it.
#pragma once

#include <cstdint>

namespace outbox {

enum class Feature : std::uint8_t {
  // 0.2
  scheduled_messages,
  deduplication,
  alerts,
  database_option,
  // 0.3
  sources,
  schemas,
  key_expiry,
  dead_letter_functions,
  subscribers,
  checked_positions,
  bound_roles,
  // 0.4
  capture_state,
  source_captures,
  given_ids,
  topic_plans,
  payload_removal,
  schema_types,
  wait_consumed,
  given_up_places,
  // 0.5
  shapes,
  exclusions,
  mirror_problems,
  followed_schemas,
  // 0.6
  copy_gate,
  marks,
  resting_readers,
  withheld_tables,
  crash_sentinel,
  // 0.7
  withdrawals,
  own_lanes,
  search_indexes,
  allowed_columns,
  overdue_descriptions,
  ce_type,
  // 0.8
  ignored_ce_type,
  inbox,
  missing_acks,
  // 0.9
  saved_rules,
  consumers,
  source_inboxes,
  outcomes,
  // 1.0
  unusable_rules,
  saved_alerts,
  own_topics,
  plain_acks,
  count
};

namespace pg {

// In a transaction this is server code, which asks the catalog caches and takes no lock on our tables.
// Between transactions it answers what remember_features() has seen, and raises no error.
bool has(Feature feature);

// Server code. Each process of ours calls it whenever it reads the catalogs anew, which it does after an update.
void remember_features();

}  // namespace pg
}  // namespace outbox
