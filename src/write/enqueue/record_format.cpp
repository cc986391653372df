#include "write/enqueue/record_format.hpp"

#include <charconv>

#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"
#include "write/topic/format.hpp"

namespace outbox::enqueue {

namespace {

// Null: there is no such header, or the headers are no object, which check() refuses.
const JsonbValue* find_header(Field headers, std::string_view name) {
  JsonbContainer* root = headers.null ? nullptr : &DatumGetJsonbP(headers.value)->root;
  if (!root || !JsonContainerIsObject(root)) return nullptr;
  return getKeyJsonValueFromContainer(root, name.data(), static_cast<int>(name.size()), nullptr);
}

Field without(Field headers, std::string_view name) {
  if (!find_header(headers, name)) return headers;
  const text* key = cstring_to_text_with_len(name.data(), static_cast<int>(name.size()));
  return {DirectFunctionCall2(jsonb_delete, headers.value, PointerGetDatum(key)), false};
}

// Of two headers with one name, that of `second` stays.
Field merged(Field first, Field second) {
  if (first.null || second.null) return first.null ? second : first;
  return {DirectFunctionCall2(jsonb_concat, first.value, second.value), false};
}

Field one_header(std::string_view name, std::string_view value) {
  JsonbPair pair{};
  pair.key.type = pair.value.type = jbvString;
  pair.key.val.string = {static_cast<int>(name.size()), const_cast<char*>(name.data())};
  pair.value.val.string = {static_cast<int>(value.size()), const_cast<char*>(value.data())};
  JsonbValue object{};
  object.type = jbvObject;
  object.val.object = {1, &pair};
  return {JsonbPGetDatum(JsonbValueToJsonb(&object)), false};
}

// A constant header that a prefix passes on must not take the place of the message id.
Field add_constants(Field own, const topic::Format& format) {
  if (!format.headers || (!own.null && !JB_ROOT_IS_OBJECT(DatumGetJsonbP(own.value)))) return own;
  const Field constants{JsonbPGetDatum(format.headers), false};
  const Field all = merged(format.id_header ? without(constants, format.id_header) : constants, own);
  // The cache of the formats may be read anew while the message is in use.
  return all.value == constants.value ? Field{datumCopy(all.value, false, -1), false} : all;
}

bool is_absent_or_within(const JsonbValue* value, int64 least, int64 most) {
  const std::optional<int64> number = value ? plain_number(*value) : least;
  return number && least <= *number && *number <= most;
}

}  // namespace

std::optional<int64> plain_number(const JsonbValue& value) {
  if (value.type != jbvString && value.type != jbvNumeric) return std::nullopt;
  const pg::Bytes digits = header_value(value);
  int64 number = 0;
  const auto [end, error] = std::from_chars(digits.data, digits.data + digits.size, number);
  if (error != std::errc() || end != digits.data + digits.size || digits.data[0] == '-') return std::nullopt;
  return number;
}

// placement.sql has the rules. The usual numbers need not go there.
Field with_plain_placement(Field headers) {
  const JsonbValue* partition = find_header(headers, partition_header);
  const JsonbValue* time = find_header(headers, timestamp_header);
  if (!partition && !time) return headers;
  constexpr int64 year_2001 = 1'000'000'000'000;
  if (is_absent_or_within(partition, 0, 999'999'999) && is_absent_or_within(time, year_2001, 10 * year_2001))
    return headers;
  static pg::Statement make_plain{"SELECT outbox._with_plain_placement($1)"};
  return {pg::as_owner([=] { return make_plain(pg::Value(JSONBOID, headers.value))[0].datum(1, JSONBOID); }), false};
}

Field without_placement(Field headers) { return without(without(headers, partition_header), timestamp_header); }

Field with_constant_headers(const Message& message) {
  topic::load_formats();
  return add_constants(message.headers, topic::format_of(topic_of(message)));
}

void release_headers(Field all, const Message& message) {
  if (!all.null && all.value != message.headers.value) pfree(DatumGetPointer(all.value));
}

Field with_format(const Message& message) {
  Field headers = without(without(message.headers, kafka::partitioner_header), id_header_stamp);
  topic::load_formats();
  const topic::Format format = topic::format_of(topic_of(message));
  if (format.is_default()) return headers;
  if (format.partitioner != kafka::Partitioner::murmur2_random)
    headers = merged(headers, one_header(kafka::partitioner_header, name_of(format.partitioner)));
  // A message that has a header of that name keeps it, since an application may set it already when the format is set.
  if (format.id_header) {
    const std::string_view name = find_header(headers, format.id_header) ? kafka::own_id_header : format.id_header;
    headers = merged(headers, one_header(id_header_stamp, name));
  }
  return add_constants(headers, format);
}

}  // namespace outbox::enqueue
