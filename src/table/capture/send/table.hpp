// Gets rows of a captured table, or of one of its partitions, and tells what their messages need: key, JSON, and whether they meet the
// condition. Server code.
#pragma once

#include "base/pg/amend_error.hpp"
#include "base/pg/role.hpp"
#include "table/capture/define/definition.hpp"
#include "table/capture/send/columns.hpp"
#include "write/enqueue/batch.hpp"

namespace outbox::capture {

// Lifetime: the memory context in which it is made, within one statement.
class Table {
 public:
  // An error unless is_complete().
  Table(Relation relation, const Definition& definition, Oid function);
  Table(Relation relation, Oid function) : Table(relation, require_definition(relation, function), function) {}

  [[nodiscard]] const Definition& definition() const { return definition_; }
  [[nodiscard]] Datum topic() const { return topic_; }

  // The condition and casts may be anybody's code. So all methods below are called in `body`, which runs as the owner of the table,
  // restricted, and with settings that do not depend on the session. After an error the abort puts everything back.
  template <class F>
  void as_owner(F body) {
    pg::as_role(owner_, pg::Restricted::yes, [&] {
      const int guc_level = NewGUCNestLevel();
      fix_settings();
      pg::amend_error([&body] { body(); }, [this](ErrorData& error) { protect_values(error); });
      AtEOXact_GUC(false, guc_level);
    });
  }

  // The same for a `body` that sends many rows. Their messages are in the log when it has returned.
  template <class F>
  void send_many(F body) {
    enqueue::Batch many;
    batch = &many;
    as_owner(body);
    batch = nullptr;
    many.finish();
  }

  bool includes(TupleTableSlot* row);
  [[nodiscard]] enqueue::Field key_of(TupleTableSlot* row) const;
  // The name of a column of the key that is NULL; nullptr if there is none.
  [[nodiscard]] const char* null_in_key(TupleTableSlot* row) const;
  // Text of this database.
  [[nodiscard]] Datum json_of(TupleTableSlot* row) const;
  // The value of the header outbox-json-nulls, as text of this database; nullptr if the row needs none.
  [[nodiscard]] const char* json_nulls_of(TupleTableSlot* row) const;
  struct Size {
    int64 stored = 0;  // of its values, uncompressed
    int64 least = 0;   // of its message
  };
  // Large values are not fetched for this.
  void add_size_of(TupleTableSlot* row, Size& size) const;
  // The names of the published columns whose conversion to JSON can fail, with commas; nullptr if there are none.
  [[nodiscard]] const char* fallible_columns() const { return fallible_; }
  [[nodiscard]] TupleDesc published_columns() const { return columns_.desc; }
  [[nodiscard]] bool have_same_key(TupleTableSlot* one, TupleTableSlot* other) const {
    return key_.are_same(one, other);
  }
  [[nodiscard]] bool have_same_columns(TupleTableSlot* one, TupleTableSlot* other) const {
    return columns_.are_same(one, other);
  }

  // How many more changes may become dead letters; failed.hpp counts it down.
  std::optional<int> room_for_dead_letters;
  // Takes the messages. Without one, each is written at once.
  enqueue::Batch* batch = nullptr;

 private:
  // Each includes those before it.
  enum class Needs : std::uint8_t { nothing, output_settings, search_path };
  static Needs needs_of(const Columns& columns, bool only_as_json);
  static const char* fallible_of(const Columns& columns);
  static List* json_columns_of(const Columns& columns);
  static void name_columns(void* table);
  void protect_values(ErrorData& error) const;
  void fix_settings() const;
  [[nodiscard]] Datum json_key(TupleTableSlot* row) const;

  MemoryContext memory_ = CurrentMemoryContext;
  Definition definition_;
  Oid owner_;
  bool shows_values_;  // in errors: the caller has the owner's privileges
  Datum topic_;
  Columns key_;
  Columns columns_;
  FmgrInfo* key_output_;
  Node* condition_;
  Needs needs_;
  const char* fallible_;
  List* json_columns_;  // places in columns_
  const char* name_;    // for errors, whose context must not read catalogs
  ExprState* compiled_ = nullptr;
  ExprContext* evaluation_ = nullptr;
};

// For a loop over rows to reset after each.
inline MemoryContext make_row_context() {
  return AllocSetContextCreate(CurrentMemoryContext, "outbox captured row", ALLOCSET_DEFAULT_SIZES);
}

}  // namespace outbox::capture
