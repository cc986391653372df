// Makes and drops the triggers of a capture, with the rights of the current role. Server code.
#pragma once

#include "table/capture/define/definition.hpp"

namespace outbox::capture {

// The names of a table's triggers, quoted; null where there is no such trigger. DDL rebuilds the relcache entry that Triggers points into.
struct TriggerNames {
  explicit TriggerNames(const Triggers& triggers);

  const char* rows;
  const char* condition;
  const char* truncate;
};

// `present` is the trigger to replace, or null.
void put_row_trigger(const Definition& definition, const char* present);
// Gives the row trigger that this table or partition has another definition.
void store_arguments(Relation table, const Definition& definition);
void put_truncate_trigger(Oid table, const char* present);
// For store_condition(), which chooses the role.
void put_condition_trigger(Oid table, const char* present, const char* condition);
// Does nothing for null.
void drop_trigger(Oid table, const char* name);

// The OIDs of those among a table and its partitions that are captured by themselves. All are locked in this mode.
List* captured_members(Oid table, LOCKMODE mode);
// Ends the capture of a partition, within a watch, because the triggers of its parent are about to take the place of its own. An error if
// the parent would publish a column or a row that the partition withholds. `condition` is that of the parent, as text, or null.
void absorb_capture(Oid partition, const Definition& parent, const char* condition);

inline constexpr const char* row_trigger_name = "outbox_capture";

}  // namespace outbox::capture
