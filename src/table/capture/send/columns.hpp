// Some columns of a row, and their JSON. Server code.
//
// The bytes are those of row_to_json() under the settings of Table::fix_settings(). That function looks up each value's type again, and
// changing the settings costs as much once more. So the common types are written here, in a way that no setting affects.
#pragma once

#include <string_view>

#include "base/pg/postgres.hpp"

namespace outbox::capture {

// Whether a cast of the user's may write the JSON of this type, or of a part of it.
bool may_have_cast(Oid type);

// Lifetime: the memory context in which it is made.
class Columns {
 public:
  Columns(TupleDesc whole, List* chosen);

  // Text of this database.
  [[nodiscard]] Datum json_of(TupleTableSlot* row) const;
  [[nodiscard]] bool are_same(TupleTableSlot* one, TupleTableSlot* other) const;
  // Without its domains.
  [[nodiscard]] Oid type_at(int place) const { return writers_[place].type; }
  [[nodiscard]] bool json_needs_settings(int place) const { return writers_[place].to_json != nullptr; }

  List* numbers;
  TupleDesc desc;

 private:
  struct Writer {
    std::string_view name;
    bool escapes_name;
    Oid type;
    void (*append)(StringInfo json, Datum value);
    FmgrInfo* to_json;  // for a type without `append`
  };
  Writer* writers_;
};

}  // namespace outbox::capture
