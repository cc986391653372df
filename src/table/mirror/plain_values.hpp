// Reads times and UUIDs in the one form that a capture writes. PostgreSQL's input functions know many forms, and are slow
// for that reason. Server code, with the time zone UTC.
#pragma once

#include <optional>
#include <string_view>

#include "base/pg/postgres.hpp"

namespace outbox::mirror {

// Returns the value that the function `input` would make of the text, or nothing if the caller has to call it.
std::optional<Datum> read_plain_value(Oid input, int32 typmod, std::string_view text);

}  // namespace outbox::mirror
