// Dates, times, timestamps, durations and uuids, in the text that PostgreSQL prints in JSON and reads in a cast.
#pragma once

#include "format/avro/types.hpp"

namespace outbox::avro {

// For a date, a time or a timestamp: the number in the type's unit.
std::optional<std::int64_t> read_moment(const Type& type, std::string_view text);
// False, and nothing is appended, if the number is no time of day or lies outside PostgreSQL's years.
bool append_moment(const Type& type, std::int64_t number, std::string& to);

// For an interval. A month has 365.25 / 12 days, as for Debezium.
std::optional<std::int64_t> read_microseconds(std::string_view text);

// These append the bytes. If they give false, the caller must drop what they appended.
bool read_duration(std::string_view text, std::string& to);
bool read_uuid(std::string_view text, std::string& to);
bool read_hex(std::string_view digits, std::string& to);

void append_duration(std::string_view bytes, std::string& to);
void append_uuid(std::string_view bytes, std::string& to);
void append_hex(std::string_view bytes, std::string& to);

}  // namespace outbox::avro
