#include "write/schema/registry/kind.hpp"

#include <algorithm>
#include <nlohmann/json.hpp>

namespace outbox::schema {

// Avro allows attributes of any name, also "properties", so the values of "type" that only one of the two languages has decide first.
std::string kind_of(std::string_view text) {
  const auto json = nlohmann::json::parse(text, nullptr, false, true);
  if (json.is_discarded()) {
    const bool begins_as_json = text.find_first_of("{[\"") == text.find_first_not_of(" \t\r\n");
    return !begins_as_json && text.find("message") != std::string_view::npos ? "PROTOBUF" : "AVRO";
  }
  using Words = std::initializer_list<const char*>;
  const auto has_type = [&](Words types) {
    return json.contains("type") && std::ranges::any_of(types, [&](const char* type) { return json["type"] == type; });
  };
  if (has_type({"record", "error", "enum", "fixed", "map", "bytes", "int", "long", "float", "double"})) return "AVRO";
  if (has_type({"object", "integer", "number"}) || json.contains("$schema")) return "JSON";
  // A string, a boolean or an array is written alike in both, and counts as Avro.
  const auto has = [&](const char* keyword) { return json.contains(keyword); };
  return !has_type({"string", "boolean", "array", "null"}) &&
                 std::ranges::any_of(Words{"properties", "$ref", "oneOf", "anyOf", "allOf"}, has)
             ? "JSON"
             : "AVRO";
}

}  // namespace outbox::schema
