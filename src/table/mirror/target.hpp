// The table of a mirror as it is now: its columns, its key, and how it may be written. It is read anew for each batch, under the table's
// lock, so a mirror follows every ALTER TABLE. C++ code.
#pragma once

#include <deque>
#include <span>
#include <unordered_map>

#include "base/pg/sql.hpp"
#include "table/mirror/description.hpp"
#include "table/mirror/literal.hpp"

namespace outbox::mirror {

struct Column {
  const FormData_pg_attribute* attribute = nullptr;
  std::string field{};  // its name in UTF-8; empty if it was dropped, or takes no field
  Shape shape{};
  FmgrInfo input{};
  Oid input_parameter = InvalidOid;
  Oid output = InvalidOid;
  bool is_citext = false;
  bool is_deterministic = true;  // false for a text whose collation takes different bytes for equal
  bool is_key = false;
  bool is_described = false;
  const json::Value* absent = nullptr;  // see Description::Column

  [[nodiscard]] const char* name() const { return NameStr(attribute->attname); }
  [[nodiscard]] bool is_writable() const { return !attribute->attisdropped && attribute->attgenerated == '\0'; }
  // An UPDATE cannot set it.
  [[nodiscard]] bool is_fixed() const { return attribute->attidentity == ATTRIBUTE_IDENTITY_ALWAYS; }
  // Server code. Runs the constraints of a domain. `utf8`: nullptr for NULL.
  Datum read(const char* utf8, std::size_t size);
  // Server code. In UTF-8, and the same text for equal values of numeric and citext.
  [[nodiscard]] const char* write(Datum value) const;
};

// A column whose values are compared.
struct Ordered {
  int column = 0;
  Oid collation = InvalidOid;
  Oid sql_operator = InvalidOid;  // = for a column of the key, < for the version
  FmgrInfo function{};

  // Server code.
  int compare(Datum one, Datum other) { return DatumGetInt32(FunctionCall2Coll(&function, collation, one, other)); }
};

// Lifetime: within one transaction, or one errand. The constructor runs as the extension's owner, and raises what is wrong for all records.
struct Target {
  explicit Target(const char* subscription, LOCKMODE mode = RowExclusiveLock);

  // The index in `columns` for a field, also under a former name of the column; -1 if there is none.
  [[nodiscard]] int column_of(std::string_view field) const;
  [[nodiscard]] bool has(std::string_view field) const { return column_of(field) >= 0; }
  [[nodiscard]] bool is_described() const { return !description.columns.empty(); }
  [[nodiscard]] bool appends() const { return key.empty(); }

  const char* subscription;
  const char* name = nullptr;  // for SQL
  Oid oid = InvalidOid;
  Oid row_type = InvalidOid;
  Oid owner = InvalidOid;
  TupleDesc desc = nullptr;
  BlockNumber pages = 0;  // none if it is partitioned
  bool is_partitioned = false;
  bool has_triggers = false;
  bool as_replica = false;
  bool has_dead = false;
  bool has_conflicts = false;              // dead records that a unique index has refused
  bool has_due = false;                    // dead records that were not tried since the table was altered
  bool skips_equal = false;                // an UPDATE leaves out the rows that would stay as they are
  bool keeps_plans = false;                // see plans.hpp
  int partitions = 0;                      // of the topic
  std::int64_t rows_since_ms = INT64_MIN;  // older records are skipped, see table/follow/README.md
  const char* date_style = "ISO, MDY";
  std::vector<Column> columns;  // one for each attribute of `desc`
  std::vector<Ordered> key;
  Oid key_index = InvalidOid;
  std::optional<Ordered> version;
  // Only a table that a follower has created has these.
  Description description;
  std::vector<std::string_view> excluded_fields;
  std::int64_t rows_until_ms = INT64_MAX;  // later records belong to a description that the table has yet to get

 private:
  void read_columns(Relation table);
  void leave_alone(int column);
  void read_description(const pg::Row& opened);
  void find_key(Relation table, std::span<const int> wanted);
  void find_version(int column);

  std::unordered_map<std::string_view, int> by_field_;
  std::deque<json::Document> absent_values_;
};

}  // namespace outbox::mirror
