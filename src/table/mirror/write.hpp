// Gets the changes of a batch in the order of their records, and writes them with few statements. C++ code, as the table's owner.
//
// A statement may touch a row only once, and has one list of columns. So a change first replaces the earlier one of its key if nothing of
// that would be left. What remains is written in rounds: the first change of each key, then the second. A round has a DELETE, and an UPDATE
// and an INSERT for each set of columns. INSERT ... ON CONFLICT would not do: it checks NOT NULL for the columns that a record leaves out,
// and fires BEFORE INSERT triggers for updates.
#pragma once

#include "table/mirror/change.hpp"

namespace outbox::mirror {

// `reinsert` deletes the rows first and inserts them again, so that they can swap the values of a unique column.
enum class Method : bool { update, reinsert };

// Returns the changes that no later one has replaced; those of a key are in their order.
std::vector<const Change*> write_changes(Target& target, std::span<const Change> changes, Method method);

}  // namespace outbox::mirror
