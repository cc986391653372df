// The formats of outbox._record_format, kept in the process. Gets a topic's name, hands on the values that it has or inherits.
#include "write/topic/format.hpp"

#include "base/pg/invalidation.hpp"
#include "write/topic/by_pattern.hpp"

namespace outbox::topic {

namespace {

// What is null is inherited.
struct StoredFormat {
  std::optional<kafka::Partitioner> partitioner;
  const char* id_header = nullptr;
  Jsonb* headers = nullptr;
};

void check_formats(Relation table) { pg::require_columns(table, {TEXTOID, TEXTOID, TEXTOID, JSONBOID}, 1); }

StoredFormat read_format(const Fields& fields) {
  enum : AttrNumber { partitioner_column = 2, id_header_column, headers_column };
  StoredFormat format;
  Datum value;
  if (fields.get(partitioner_column, &value)) format.partitioner = kafka::partitioner_named(TextDatumGetCString(value));
  if (fields.get(id_header_column, &value)) format.id_header = TextDatumGetCString(value);
  if (fields.get(headers_column, &value)) format.headers = DatumGetJsonbPCopy(value);
  return format;
}

constinit ByPattern<StoredFormat> formats{"_record_format", check_formats, read_format};

}  // namespace

void load_formats() { formats.load(); }

Format format_of(std::string_view topic) {
  if (formats.empty()) return {};
  StoredFormat found;
  for (const auto* entry = formats.find(topic); entry; entry = entry->shorter) {
    if (!found.partitioner) found.partitioner = entry->value.partitioner;
    if (!found.id_header) found.id_header = entry->value.id_header;
    if (!found.headers) found.headers = entry->value.headers;
  }
  Format format;
  if (found.partitioner) format.partitioner = *found.partitioner;
  if (found.id_header && strcmp(found.id_header, "id") != 0) format.id_header = found.id_header;
  if (found.headers && JB_ROOT_COUNT(found.headers) > 0) format.headers = found.headers;
  return format;
}

void define_formats_callback() {
  pg::on_relation_change([](Oid relation) { formats.invalidate(relation); });
}

}  // namespace outbox::topic
