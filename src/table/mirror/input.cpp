// Reads the headers of a record for a mirror. C++ code.
#include <charconv>

#include "table/mirror/change.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::mirror {

namespace {

// A UUIDv7 begins with twelve hex digits of milliseconds.
std::optional<std::int64_t> time_in(std::string_view id) {
  constexpr std::size_t uuid_length = 36;
  if (id.size() != uuid_length || id[14] != '7') return std::nullopt;
  std::int64_t high = 0;
  std::int64_t low = 0;
  if (std::from_chars(&id[0], &id[8], high, 16).ptr != &id[8] ||
      std::from_chars(&id[9], &id[13], low, 16).ptr != &id[13])
    return std::nullopt;
  return high * 0x10000 + low;
}

}  // namespace

Input input_of(const kafka::Record& record) {
  Input input{record.partition, record.offset, record.key, record.payload};
  const std::optional<std::int64_t> time_of_id = time_in(record.id());
  for (const kafka::Record::Header& header : record.headers) {
    const std::string_view value = header.value.value_or("");
    input.has_key_schema_header |= header.name == key_schema_header;
    input.has_value_schema_header |= header.name == value_schema_header;
    if (header.name == kafka::partitioner_header)
      input.partitioner = kafka::partitioner_named(value).value_or(input.partitioner);
    if (header.name == "op") input.op = value;
    if (header.name == enqueue::origin_header) input.origin = value;
    if (header.name == enqueue::json_nulls_header) input.json_nulls = value;
    if (header.name == "outbox-former-key") input.has_former_key = !record.payload;
    if (header.name == "outbox-present-key") input.present_key = header.value;
  }
  input.has_id = time_of_id.has_value();
  input.time_ms = is_of_capture(input.op) ? time_of_id.value_or(record.timestamp_ms) : record.timestamp_ms;
  return input;
}

}  // namespace outbox::mirror
