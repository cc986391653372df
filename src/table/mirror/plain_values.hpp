// Reads times and UUIDs in the one form that a capture writes. PostgreSQL's input functions know many forms, and take ten times
// as long. Server code, with the time zone UTC.
#pragma once

#include <optional>
#include <string_view>

#include "base/pg/postgres.hpp"

namespace outbox::mirror {

// What the function `input` would return. Nothing for any other type or text, which is left to that function.
std::optional<Datum> read_plain_value(Oid input, int32 typmod, std::string_view text);

}  // namespace outbox::mirror
