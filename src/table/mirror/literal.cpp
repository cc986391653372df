#include "table/mirror/literal.hpp"

#include "base/pg/error.hpp"
#include "format/avro/decimal.hpp"
#include "table/mirror/debezium.hpp"
#include "table/mirror/misfit.hpp"

namespace outbox::mirror {

namespace {

using json::Json;
using Kind = Shape::Kind;

[[noreturn]] void refuse_value(const char* why) { throw Misfit{ERRCODE_INVALID_TEXT_REPRESENTATION, why}; }

bool is_json(std::string_view text) try {
  const json::Document document(text, deepest_value);
  return true;
} catch (const json::Error&) {
  return false;
}

// Arrays, composites and hstore all take their parts in double quotes.
void append_part(const Node& node, const Shape& shape, Dialect dialect, const char* null, std::string& to) {
  if (node.is_null()) {
    to += null;
    return;
  }
  std::string text;
  append_literal(node, shape, dialect, text);
  to += '"';
  for (const char c : text) to.append(c == '"' || c == '\\' ? "\\" : "").push_back(c);
  to += '"';
}

void append_array(const Node& array, const Shape& element, Dialect dialect, std::string& to) {
  const bool holds_arrays = element.kind == Kind::json || element.kind == Kind::array;
  to += '{';
  for (const json::Value* at = array.value->first(); at != array.value->next(); at = at->next()) {
    if (at != array.value->first()) to += element.delimiter;
    if (at->kind == Json::array && !holds_arrays)
      append_array(array.element(at), element, dialect, to);
    else
      append_part(array.element(at), element, dialect, "NULL", to);
  }
  to += '}';
}

void append_composite(const Node& object, const Shape& shape, Dialect dialect, std::string& to) {
  std::uint32_t found = 0;
  to += '(';
  for (const Shape& attribute : shape.parts) {
    if (&attribute != shape.parts.data()) to += ',';
    const Node member = object.member(attribute.name);
    found += member.value ? 1 : 0;
    append_part(member, attribute, dialect, "", to);
  }
  to += ')';
  if (found < object.value->count) refuse_value("the object has a field that the composite type lacks");
}

void append_hstore(const json::Value& object, std::string& to) {
  for (const json::Value* name = object.first(); name != object.next(); name = name->next()->next()) {
    if (name != object.first()) to += ',';
    append_part({name}, {}, {}, "", to);
    append_part({name->next()}, {}, {}, "NULL", to += "=>");
  }
}

// Debezium writes a json column as a string that holds its text, and so does a field of Avro, which has no type for it.
void append_json_string(const Node& node, Dialect dialect, std::string& to) {
  const std::string_view text = node.value->text;
  if (dialect.writer == Writer::debezium || (dialect.has_json_in_strings && is_json(text)))
    to += text;
  else
    json::append_quoted(text, to);
}

// Without a schema, Debezium's default of Base64 cannot be told from its binary.handling.mode=hex where a text could be both.
void append_bytes_string(const Node& node, Dialect dialect, std::string& to) {
  const std::string_view text = node.value->text;
  const bool could_be_hex = !text.empty() && text.find_first_not_of("0123456789abcdef") == std::string_view::npos;
  if (text.starts_with("\\x"))
    to += text;
  else if (node.has_bytes_in_base64() || (dialect.writer == Writer::debezium && !could_be_hex))
    append_bytea(from_base64(text), to);
  else
    refuse_value("nothing states how the bytes are encoded: send \\x and hex digits, or their schema");
}

// Some decimals in Base64, like "1234" or "+1e5", can be read as numbers. Debezium's text of a number with a scale has a point.
void append_decimal_string(const Node& node, const Shape& shape, Dialect dialect, std::string& to) {
  const std::string_view text = node.value->text;
  if (text == "POSITIVE_INFINITY" || text == "NEGATIVE_INFINITY") {  // as Debezium writes them
    to += text[0] == 'P' ? "Infinity" : "-Infinity";
    return;
  }
  const bool could_be_base64 = dialect.writer == Writer::debezium && !node.schema && text.size() % 4 == 0 &&
                               text.find_first_of(".-") == std::string_view::npos && text != "Infinity";
  if (could_be_base64 && (shape.scale > 0 || text.find_first_not_of("0123456789") != std::string_view::npos))
    refuse_value(
        "the value is a decimal in Base64, and nothing states its scale: send the schema (schemas.enable=true), "
        "or set decimal.handling.mode=string");
  to += text;
}

// Values are read in UTC, where a timestamp and a timestamptz hold the same number.
void append_in_utc(std::string_view text, std::string& to) {
  std::string moment;
  append_time_text(text, moment);
  to += pg::call([&moment] {
    const char* input = pg_any_to_server(moment.c_str(), static_cast<int>(moment.size()), PG_UTF8);
    const Datum value = DirectFunctionCall3(timestamptz_in, CStringGetDatum(input), 0, Int32GetDatum(-1));
    return DatumGetCString(DirectFunctionCall1(timestamp_out, value));
  });
}

void append_string(const Node& node, const Shape& shape, Dialect dialect, std::string& to) {
  const std::string_view text = node.value->text;
  if (shape.kind == Kind::bytea) return append_bytes_string(node, dialect, to);
  if (node.schema && append_encoded_decimal(node, to)) return;
  if (node.has_bytes_in_base64()) refuse_value("the value is bytes, and the column is not of type bytea");
  if (shape.kind == Kind::json) return append_json_string(node, dialect, to);
  if (shape.ignores_zone) return append_in_utc(text, to);
  if (shape.kind == Kind::time) return append_time_text(text, to);
  if (shape.kind == Kind::decimal) return append_decimal_string(node, shape, dialect, to);
  if (shape.kind == Kind::hstore && text.starts_with('{') && is_json(text))
    return append_hstore(json::Document(text, deepest_value).root(), to);
  to += text;
}

// False: the type has no form of its own for an object, so it gets the JSON text.
bool append_object(const Node& node, const Shape& shape, Dialect dialect, std::string& to) {
  if (shape.kind == Kind::composite)
    append_composite(node, shape, dialect, to);
  else if (shape.kind == Kind::hstore)
    append_hstore(*node.value, to);
  else if (shape.kind == Kind::point && node.member("x").value && node.member("y").value)
    to.append(node.member("x").value->text).append(",").append(node.member("y").value->text);
  else
    return shape.kind != Kind::json && shape.kind != Kind::text && append_encoded_decimal(node, to);
  return true;
}

void append_value(const Node& node, const Shape& shape, Dialect dialect, std::string& to) {
  const std::string_view text = node.value->text;
  if (node.is(Json::string)) return append_string(node, shape, dialect, to);
  if (node.is(Json::object) && append_object(node, shape, dialect, to)) return;
  if (node.is(Json::array) && shape.kind == Kind::array) return append_array(node, shape.parts[0], dialect, to);
  if (node.is(Json::number) && shape.kind == Kind::time) return append_time(node, to);
  if (shape.kind == Kind::bytea) refuse_value("the value is not a string");
  if (node.is(Json::boolean) && shape.kind == Kind::bit) return to.push_back(text == "true" ? '1' : '0');
  // Writers whose numbers are all floating point write an integer as 1.0 or 1e3.
  const bool has_float_form = node.is(Json::number) && shape.kind == Kind::integer &&
                              std::ranges::any_of(text, [](char c) { return c == '.' || c == 'e' || c == 'E'; });
  if (const auto integer = has_float_form ? avro::exact_integer(text) : std::nullopt)
    to += std::to_string(*integer);
  else
    to += text;
}

}  // namespace

void append_literal(const Node& node, const Shape& shape, Dialect dialect, std::string& to) {
  const std::size_t start = to.size();
  append_value(node, shape, dialect, to);
  if (check_precision(std::string_view(to).substr(start), shape) && dialect.is_rounded) *dialect.is_rounded = true;
}

void append_bytea(std::string_view bytes, std::string& to) {
  const std::size_t start = to.append("\\x").size();
  to.resize(start + 2 * bytes.size());
  hex_encode(bytes.data(), bytes.size(), to.data() + start);
}

}  // namespace outbox::mirror
