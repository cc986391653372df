// The statements for changes that have the same columns and different keys. C++ code, as the table's owner.
//
// The changes are passed as one array of the table's row type, called n, and the table is called t. Every name is qualified, since the
// search_path is the role's.
#pragma once

#include "table/mirror/change.hpp"

namespace outbox::mirror {

class Statements {
 public:
  Statements(const Target& target, std::span<const Change* const> changes);

  [[nodiscard]] bool have_rows() const;
  void remove() const;
  // Returns the number of rows that it has changed. `skips_equal` leaves out the rows that would stay as they are.
  [[nodiscard]] uint64 update(bool skips_equal);
  // Leaves out the keys that have a row.
  void insert() const;
  // These delete rows and insert them with their new values. No UPDATE can set a column that is GENERATED ALWAYS AS IDENTITY.
  void reinsert_all() const { reinsert("true"); }
  void reinsert_for_identity() const;

 private:
  void reinsert(const std::string& condition) const;
  [[nodiscard]] std::string same_key() const;
  [[nodiscard]] std::string not_older() const;
  uint64 run(const std::string& sql) const;  // NOLINT(modernize-use-nodiscard): few need the count

  const Target& target_;
  std::span<const bool> given_;
  std::string table_;
  Datum rows_;
  bool are_new_ = false;  // update() has shown that no key has a row
};

}  // namespace outbox::mirror
