#include "receive/consume/arguments.hpp"

#include <algorithm>

#include "base/pg/text.hpp"

namespace outbox::consume {

namespace {

using Header = kafka::Record::Header;

// Bytes that are no text of this database are written as a bytea is: \x and hex digits.
JsonbValue json_of(std::optional<std::string_view> bytes) {
  JsonbValue value{};
  value.type = bytes ? jbvString : jbvNull;
  if (!bytes) return value;
  if (text* readable = pg::from_utf8(bytes->data(), static_cast<int>(bytes->size()))) {
    value.val.string = {static_cast<int>(VARSIZE_ANY_EXHDR(readable)), VARDATA_ANY(readable)};
    return value;
  }
  auto* hex = static_cast<char*>(palloc(2 + 2 * bytes->size()));
  hex[0] = '\\';
  hex[1] = 'x';
  value.val.string = {static_cast<int>(2 + hex_encode(bytes->data(), bytes->size(), hex + 2)), hex};
  return value;
}

// As outbox.enqueue() takes them: a repeated header is an array.
pg::Value jsonb_of(const std::vector<Header>& headers) {
  JsonbParseState* state = nullptr;
  const auto push = [&state](JsonbIteratorToken token, std::optional<std::string_view> bytes) {
    JsonbValue value = json_of(bytes);
    pushJsonbValue(&state, token, &value);
  };
  pushJsonbValue(&state, WJB_BEGIN_OBJECT, nullptr);
  for (auto at = headers.begin(); at != headers.end();) {
    const auto end = std::find_if(at, headers.end(), [at](const Header& other) { return other.name != at->name; });
    const bool repeated = end - at > 1;
    push(WJB_KEY, at->name);
    if (repeated) pushJsonbValue(&state, WJB_BEGIN_ARRAY, nullptr);
    for (; at != end; ++at) push(repeated ? WJB_ELEM : WJB_VALUE, at->value);
    if (repeated) pushJsonbValue(&state, WJB_END_ARRAY, nullptr);
  }
  return {JSONBOID, JsonbPGetDatum(JsonbValueToJsonb(pushJsonbValue(&state, WJB_END_OBJECT, nullptr)))};
}

pg::Value time_of(std::int64_t unix_ms) {
  constexpr int64 epoch_ms = int64{POSTGRES_EPOCH_JDATE - UNIX_EPOCH_JDATE} * SECS_PER_DAY * 1000;
  if (unix_ms < 0 || unix_ms - epoch_ms >= END_TIMESTAMP / 1000) return {TIMESTAMPTZOID, 0, true};
  return {TIMESTAMPTZOID, TimestampTzGetDatum((unix_ms - epoch_ms) * 1000)};
}

}  // namespace

pg::Value bytea_of(std::optional<std::string_view> bytes) {
  if (!bytes) return {BYTEAOID, 0, true};
  return {BYTEAOID, PointerGetDatum(cstring_to_text_with_len(bytes->data(), static_cast<int>(bytes->size())))};
}

std::array<pg::Value, 7> arguments_of(const std::string& topic, const kafka::Record& record) {
  return {topic.c_str(),
          record.partition,
          record.offset,
          bytea_of(record.key),
          bytea_of(record.payload),
          jsonb_of(record.headers),
          time_of(record.timestamp_ms)};
}

Datum trace_of(const kafka::Record& record) {
  constexpr std::size_t longest = 512;
  for (const Header& header : record.headers)
    if (header.name == "traceparent" && header.value && header.value->size() <= longest)
      return jsonb_of({header}).datum;
  return 0;
}

std::string_view id_of(const kafka::Record& record) {
  constexpr std::size_t longest = 2000;
  std::string_view id;
  for (const Header& header : record.headers)
    if (header.name == "id") id = header.value.value_or("");
  return id.size() <= longest ? id : "";
}

}  // namespace outbox::consume
