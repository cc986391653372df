// Removes values from an error that arose with another role's rights. Server code.
//
// PostgreSQL decides by the current role whether an error may quote a row. While outbox acts as the owner of a table or as the role of a
// function, that role is not the one who gets the error. So the rule is: a caller who has the privileges of that role gets the whole
// error. Other callers, stored reasons and the server log get its SQLSTATE and the names of objects, but no values.
#pragma once

#include <span>
#include <string_view>

#include "base/pg/postgres.hpp"

namespace outbox::pg {

// The parts of an error that stay when its values are hidden.
struct Shown {
  // A value stays if it occurs in one of these, which the readers of the error have anyway.
  std::span<const std::string_view> known{};
  // The words of a RAISE stay. That suits a function that was registered with outbox, whose author knows who reads them.
  bool raised_text = false;
};

// Ask before the role changes. It reads catalogs, which the handler of an error must not do.
bool caller_has_privileges_of(Oid role);

// Whether outbox's library has raised the error. Such an error has values only in the parts that the server log does not get.
bool is_own_error(const ErrorData& error);

// Returns whether the message itself has changed. It has no hint then.
bool hide_values(ErrorData& error, const Shown& shown = {});

// Only the client gets the error. The server log is told, once in a statement, that `what` has failed with this SQLSTATE.
void keep_out_of_log(ErrorData& error, const char* what);

}  // namespace outbox::pg
