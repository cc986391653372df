#include "table/mirror/debezium.hpp"

#include "base/pg/postgres.hpp"
#include "format/avro/decimal.hpp"
#include "format/avro/logical.hpp"
#include "table/mirror/misfit.hpp"

namespace outbox::mirror {

namespace {

struct TimeEncoding {
  std::string_view name;
  enum class Of : std::uint8_t { date, time, timestamp, interval } of;
  std::int64_t per_day;
};

constexpr std::int64_t millis = 86'400'000;
constexpr std::int64_t micros = millis * 1000;
constexpr std::int64_t nanos = micros * 1000;
constexpr TimeEncoding time_encodings[] = {
    {"io.debezium.time.Date", TimeEncoding::Of::date, 1},
    {"io.debezium.time.Time", TimeEncoding::Of::time, millis},
    {"io.debezium.time.MicroTime", TimeEncoding::Of::time, micros},
    {"io.debezium.time.NanoTime", TimeEncoding::Of::time, nanos},
    {"io.debezium.time.Timestamp", TimeEncoding::Of::timestamp, millis},
    {"io.debezium.time.MicroTimestamp", TimeEncoding::Of::timestamp, micros},
    {"io.debezium.time.NanoTimestamp", TimeEncoding::Of::timestamp, nanos},
    {"io.debezium.time.MicroDuration", TimeEncoding::Of::interval, micros},
    {"org.apache.kafka.connect.data.Date", TimeEncoding::Of::date, 1},
    {"org.apache.kafka.connect.data.Time", TimeEncoding::Of::time, millis},
    {"org.apache.kafka.connect.data.Timestamp", TimeEncoding::Of::timestamp, millis}};

// Debezium passes on the milliseconds that PostgreSQL's JDBC driver has for the infinities. In finer units they are the limits of 64 bits,
// and as days they have overflowed 32 bits. No finite value of PostgreSQL has these numbers.
const char* infinity_of(std::int64_t count, TimeEncoding::Of of) {
  if (of == TimeEncoding::Of::date)
    return count == 2146033979 ? "infinity" : count == -2147472691 ? "-infinity" : nullptr;
  if (of != TimeEncoding::Of::timestamp) return nullptr;
  return count >= 9223372036825200000 ? "infinity" : count <= -9223372036832400000 ? "-infinity" : nullptr;
}

std::string time_of_day(std::int64_t count, std::int64_t per_day) {
  const std::int64_t per_second = per_day / SECS_PER_DAY;
  const long long seconds = count / per_second;
  const long long nanoseconds = count % per_second * (nanos / per_day);
  char text[64];
  pg_snprintf(text, sizeof text, "%02lld:%02lld:%02lld.%09lld", seconds / 3600, seconds / 60 % 60, seconds % 60,
              nanoseconds);
  return text;
}

void append_moment(std::int64_t count, std::int64_t per_day, std::string& to) {
  const std::int64_t rest = (count % per_day + per_day) % per_day;
  const std::int64_t days = count / per_day - (count % per_day < 0 ? 1 : 0);
  if (days < -UNIX_EPOCH_JDATE || days >= DATE_END_JULIAN - UNIX_EPOCH_JDATE)
    throw Misfit{ERRCODE_DATETIME_VALUE_OUT_OF_RANGE, "the date is out of range"};
  int year = 0;
  int month = 0;
  int day = 0;
  j2date(static_cast<int>(days + UNIX_EPOCH_JDATE), &year, &month, &day);
  char date[32];
  pg_snprintf(date, sizeof date, "%04d-%02d-%02d", year > 0 ? year : 1 - year, month, day);
  to += date;
  if (per_day > 1) to += ' ' + time_of_day(rest, per_day);
  if (year <= 0) to += " BC";
}

std::string bytes_in(std::string_view text) {
  if (!text.starts_with("\\x")) return from_base64(text);
  std::string bytes;
  if (!avro::read_hex(text.substr(2), bytes))
    throw Misfit{ERRCODE_INVALID_TEXT_REPRESENTATION, "the value is not in hexadecimal digits"};
  return bytes;
}

}  // namespace

void append_time(const Node& number, std::string& to) {
  const auto* encoding = std::ranges::find(time_encodings, number.logical_name(), &TimeEncoding::name);
  if (encoding == std::end(time_encodings))
    throw Misfit{ERRCODE_INVALID_DATETIME_FORMAT,
                 "the value is a number, and nothing states its unit: send times as text, or with their schema "
                 "(schemas.enable=true)"};
  const std::optional<std::int64_t> count = avro::exact_integer(number.value->text);
  if (!count || (*count < 0 && encoding->of == TimeEncoding::Of::time))
    throw Misfit{ERRCODE_DATETIME_VALUE_OUT_OF_RANGE, "the number is not one of " + std::string(encoding->name)};
  if (const char* infinity = infinity_of(*count, encoding->of))
    to += infinity;
  else if (encoding->of == TimeEncoding::Of::interval)
    to += std::to_string(*count / micros) + " days " + std::to_string(*count % micros) + " microseconds";
  else if (encoding->of == TimeEncoding::Of::time)
    to += time_of_day(*count, encoding->per_day);
  else
    append_moment(*count, encoding->per_day, to);
}

void append_time_text(std::string_view text, std::string& to) {
  std::string_view rest = text;
  const bool is_negative = avro::take_sign(rest);
  const bool has_sign = rest.size() < text.size();
  const std::string_view digits = avro::take_digits(rest);
  if (!has_sign || digits.size() < 4 || digits.size() > 7 || rest.size() < 7 || rest[0] != '-' || rest[6] != 'T') {
    to += text;
    return;
  }
  char year[16];
  pg_snprintf(year, sizeof year, "%04d", std::stoi(std::string(digits)) + (is_negative ? 1 : 0));
  to.append(year).append(rest).append(is_negative ? " BC" : "");
}

// A decimal has its scale in its schema. One of a column without a declared scale is an object, and brings its own. So does
// confluent.type.Decimal, which also has a precision.
bool append_encoded_decimal(const Node& node, std::string& to) {
  Node unscaled = node;
  Node scale;
  if (node.is(json::Json::object) && node.value->count == (node.member("precision").value ? 3 : 2)) {
    unscaled = node.member("value");
    scale = node.member("scale");
  } else if (node.logical_name() == "org.apache.kafka.connect.data.Decimal") {
    scale = Node{node.schema}.member("parameters").member("scale");
  }
  const auto digits = scale.value ? avro::exact_integer(scale.value->text) : std::nullopt;
  if (!digits || !unscaled.is(json::Json::string)) return false;
  try {
    avro::append_decimal(bytes_in(unscaled.value->text), std::clamp<std::int64_t>(*digits, INT_MIN, INT_MAX), to);
  } catch (const json::Error& error) {
    throw Misfit{ERRCODE_PROGRAM_LIMIT_EXCEEDED, error.what()};
  }
  return true;
}

std::string from_base64(std::string_view text) {
  const int size = static_cast<int>(text.size());
  std::string bytes(pg_b64_dec_len(size), '\0');
  const int length = pg::decode_base64(text.data(), size, bytes.data(), static_cast<int>(bytes.size()));
  if (length < 0) throw Misfit{ERRCODE_INVALID_TEXT_REPRESENTATION, "the value is not in Base64"};
  bytes.resize(length);
  return bytes;
}

// The text takes the form of the column: bytes, an hstore, an array of its bytes as numbers, or an array of a UUID made from it.
bool is_placeholder(const json::Value& value) {
  constexpr std::string_view text = "__debezium_unavailable_value";
  constexpr std::string_view forms[] = {
      text, "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==", "\\x5f5f646562657a69756d5f756e617661696c61626c655f76616c7565",
      R"({"__debezium_unavailable_value":"__debezium_unavailable_value"})"};
  if (value.kind == json::Json::string) return std::ranges::count(forms, value.text) > 0;
  if (value.kind == json::Json::object)
    return value.count == 1 && value.first()->text == text && is_placeholder(*value.first()->next());
  if (value.kind != json::Json::array || value.extent != value.count + 1) return false;
  if (value.count == 1)
    return is_placeholder(*value.first()) || value.first()->text == "b68a35a7-17ad-35b3-af2a-ae46edb4545a";
  return std::equal(text.begin(), text.end(), value.first(), value.next(),
                    [](char byte, const json::Value& number) { return number.text == std::to_string(byte); });
}

}  // namespace outbox::mirror
