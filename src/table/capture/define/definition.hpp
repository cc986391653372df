// The definition of a captured table. It stands in the table's triggers, so that every kind of dump carries
// it, new partitions get it, and DROP TABLE takes it along. Server code.
#pragma once

#include <optional>

#include "base/pg/postgres.hpp"

namespace outbox::capture {

// All three call outbox._capture(). Each may be null.
struct Triggers {
  const Trigger* rows = nullptr;       // its arguments are the definition
  const Trigger* condition = nullptr;  // never fires: its WHEN clause keeps the parsed condition (condition.hpp)
  const Trigger* truncate = nullptr;
};

// The messages of avro are those of row, encoded with schemas that follow the table (derived.hpp).
enum class Format : uint8 { row, debezium, avro };
inline constexpr const char* format_names[] = {"row", "debezium", "avro"};
std::optional<Format> format_of(const char* name);

struct Definition {
  Oid table = InvalidOid;  // the one that was captured: for a partition an ancestor, for a shard the distributed table
  const char* topic = nullptr;
  Format format = Format::row;
  List* key = NIL;      // names; NIL: the changes are events without a key
  List* columns = NIL;  // names; NIL: all
  bool has_condition = false;
  List* exclude = NIL;  // names that are never published, with * as a wildcard
  List* renamed = NIL;  // names that outbox has added (exclusions.sql), which a new list of `exclude` does not replace

  [[nodiscard]] bool excludes(const char* column) const;
  [[nodiscard]] bool publishes(const char* column) const;
  [[nodiscard]] bool publishes(const FormData_pg_attribute& column) const {
    return !column.attisdropped && !pg::is_virtual(&column) && publishes(NameStr(column.attname));
  }
  [[nodiscard]] bool has_json_key() const { return list_length(key) != 1 || format == Format::debezium; }
};

// outbox._capture(); InvalidOid where the extension does not have it.
Oid trigger_function();
Triggers triggers_of(Relation table, Oid function);
std::optional<Definition> definition_of(Relation table, Oid function);
// Whether it is a shard of a captured table that Citus distributes.
bool is_shard(Relation table, Oid function);
// An error if the table is not captured.
Definition require_definition(Relation table, Oid function);
// The same, and an error for a partition.
Definition require_own_definition(Relation table, Oid function);
// An error for a capture of events, whose topic has no state to send or to compare.
void require_key(const Definition& definition);
// An error for what cannot be published from the shards of Citus.
void refuse_for_shards(Oid table, const Definition& definition);

// False for anything that is no table. It takes no lock.
bool has_triggers(Oid table);
// The table itself, or the partitions that can have rows.
List* leaves_of(Relation table, LOCKMODE mode);
// The same without locks, but for a distributed table the shards on this node.
List* leaves_here(Relation table);
// False if one of them is locked by somebody else.
bool try_lock_leaves(Relation table, LOCKMODE mode);
bool is_listed(List* names, const char* name);
bool matches(const char* pattern, const char* name);
// Until the GUC nest level ends.
void set_for_now(const char* setting, const char* value);

Oid owner_of(Oid table);
void require_ownership(Oid table);
// With its schema, and quoted for SQL.
const char* name_of(Oid table);
// An error if the table has lost that column.
AttrNumber key_column(Oid table, const char* name);

}  // namespace outbox::capture
