// Gets the key of a message, and finds and locks its row as it is now. Server code.
//
// Whatever has gone wrong with a key, this is the remedy. The row is locked FOR SHARE until the transaction ends, so its message stands
// behind those of earlier changes and before those of later ones. A key without a row has no lock.
#pragma once

#include "table/capture/send/key_index.hpp"
#include "table/capture/send/table.hpp"

namespace outbox::capture {

// Lifetime: the memory context in which it is made, within one transaction.
class CurrentRows {
 public:
  enum class Found : uint8 {
    row,
    none,
    locked,
    unreadable,  // no row of this table could have such a key
    equal_row,   // a row has an equal key that is written differently, as 1.00 is for 1.0
  };
  // A dead letter or a row has its key as the table makes it, or as the topic's schema has encoded that. A record has only the latter.
  enum class Key : bool { of_either_form, as_published };

  // The caller has locked the table and its partitions, at least in ROW SHARE mode.
  CurrentRows(Relation table, Oid function);
  void close();

  // The captured table, for as_owner(). The methods below are called in it.
  [[nodiscard]] Table& table() { return table_; }
  // False if a key of JSON has an array or another nested value, which is not read back. Then `unreadable` says nothing of the row.
  [[nodiscard]] bool reads_all_keys() const;
  // `hint` is the partition to try first, or InvalidOid. A row outside the condition is none.
  Found lock(Datum key, Key form, Oid hint, bool may_wait);
  // The same for a key that an earlier format, schema, type or name of a column has made. It is read as well as it can be.
  Found lock_by_former_key(Datum key, bool may_wait);
  // After `row` and `equal_row`: the row and its partition. After `none`: the captured table, and a row that has only the key.
  [[nodiscard]] Table& found_in() const { return *found_in_; }
  [[nodiscard]] TupleTableSlot* row() const { return row_; }

 private:
  struct Leaf {
    Relation relation;
    Table table;
    KeyIndex index;
    TupleTableSlot* row;
  };
  Leaf& leaf(int i);
  Found lock_in(Leaf& leaf, Datum key, bool may_wait);
  Found lock_parsed(Oid hint, bool may_wait);
  bool parse(Datum key, Key form);
  bool parse_former(Datum key);
  void parse_json(Jsonb* json);
  void set_key_column(const char* name, const char* text);

  MemoryContext memory_ = CurrentMemoryContext;
  Oid function_;
  Table table_;
  TupleTableSlot* with_key_;
  List* oids_;
  Leaf** leaves_;
  Table* found_in_ = nullptr;
  TupleTableSlot* row_ = nullptr;
};

}  // namespace outbox::capture
