// Debezium's encodings of times, decimals and bytes, as text for PostgreSQL. C++ code; all functions throw Misfit.
#pragma once

#include "table/mirror/content.hpp"

namespace outbox::mirror {

// For a number, by the unit that its schema names.
void append_time(const Node& number, std::string& to);
// For a string. ISO 8601 gives a sign to years beyond 9999 and before the year 0, which is 1 BC. PostgreSQL does not read that.
void append_time_text(std::string_view text, std::string& to);
// False: the value is no decimal in the form of bytes.
bool append_encoded_decimal(const Node& node, std::string& to);
std::string from_base64(std::string_view text);

// Whether this is what Debezium writes for a large value that an UPDATE has not changed.
bool is_placeholder(const json::Value& value);

}  // namespace outbox::mirror
