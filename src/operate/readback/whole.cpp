#include "operate/readback/whole.hpp"

#include <cstring>
#include <utility>

namespace outbox::readback {

namespace {

struct RecordHead {
  std::int64_t offset;
  std::int64_t timestamp_ms;
  std::int32_t partition;
  std::uint32_t headers;
};

}  // namespace

void append_whole(const kafka::Record& record, std::string& to) {
  const auto append = [&to](const auto& value) { to.append(reinterpret_cast<const char*>(&value), sizeof value); };
  const auto append_field = [&](std::optional<std::string_view> field) {
    append(field ? static_cast<std::int32_t>(field->size()) : -1);
    to.append(field.value_or(""));
  };
  append(RecordHead{record.offset, record.timestamp_ms, record.partition,
                    static_cast<std::uint32_t>(record.headers.size())});
  append_field(record.key);
  append_field(record.payload);
  for (const kafka::Record::Header& header : record.headers) {
    append_field(header.name);
    append_field(header.value);
  }
}

std::vector<kafka::Record> records_in(std::string_view bytes) {
  const auto take = [&rest = bytes](std::size_t size) {
    return std::exchange(rest, rest.substr(size)).substr(0, size);
  };
  const auto take_field = [&take]() -> std::optional<std::string_view> {
    std::int32_t size = 0;
    std::memcpy(&size, take(sizeof size).data(), sizeof size);
    return size < 0 ? std::nullopt : std::optional(take(static_cast<std::size_t>(size)));
  };
  std::vector<kafka::Record> records;
  while (!bytes.empty()) {
    RecordHead head{};
    std::memcpy(&head, take(sizeof head).data(), sizeof head);
    kafka::Record& record = records.emplace_back();
    record.partition = head.partition;
    record.offset = head.offset;
    record.timestamp_ms = head.timestamp_ms;
    record.key = take_field();
    record.payload = take_field();
    record.headers.reserve(head.headers);
    while (record.headers.size() < head.headers) record.headers.push_back({take_field().value_or(""), take_field()});
  }
  return records;
}

}  // namespace outbox::readback
