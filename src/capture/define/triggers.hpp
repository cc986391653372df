// Makes and drops the triggers of a capture, with the rights of the current role. Server code.
#pragma once

#include "capture/define/definition.hpp"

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

inline constexpr const char* row_trigger_name = "outbox_capture";

}  // namespace outbox::capture
