// Writes the new rows of a batch as COPY would: page by page, and without a statement. C++ code, as the table's owner.
//
// An INSERT would do no more than that in a plain table, if each row has all of its columns. Any other table or row is left to
// statement.hpp.
#pragma once

#include "table/mirror/change.hpp"

namespace outbox::mirror {

// Takes those of the changes that can be loaded out of `alike`, and returns them. All have the same columns and different keys.
std::vector<const Change*> take_new_rows(const Target& target, std::vector<const Change*>& alike);
// Checks constraints and fills indexes as an INSERT does.
void load_rows(const Target& target, std::span<const Change* const> rows);

}  // namespace outbox::mirror
