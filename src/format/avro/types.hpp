// A parsed schema, as the encoder and the decoder walk it, and the limits that both keep.
#pragma once

#include <algorithm>
#include <cstdint>
#include <deque>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "format/avro/schema.hpp"
#include "format/json/json.hpp"

namespace outbox::avro {

using namespace json;

constexpr int max_depth = 100;  // of records, arrays and maps
constexpr std::int64_t max_digits = 1000;

enum class Base : unsigned char {
  null,
  boolean,
  int32,
  int64,
  float32,
  float64,
  bytes,
  string,
  fixed,
  enumeration,
  record,
  array,
  map,
  choice  // a union
};

enum class Logical : unsigned char {
  none,
  decimal,
  big_decimal,
  uuid,
  date,
  time,
  timestamp,
  local_timestamp,
  duration
};

// The content of a string field in a derived schema.
enum class Text : unsigned char { plain, json, number };

struct Type;

struct Field {
  std::string_view name;  // In JSON. A derived schema has the column's name here, which Avro may forbid.
  std::string key;        // The name as JSON, with its colon.
  const Type* type;
  const Value* fallback;  // The default, or null.
};

struct Type {
  using Name = std::pair<std::string_view, std::size_t>;

  // Most names differ in length, which is cheaper to compare than their letters.
  static bool before(const Name& a, const Name& b) {
    return a.first.size() != b.first.size() ? a.first.size() < b.first.size() : a.first < b.first;
  }

  // The position of a field or a symbol.
  [[nodiscard]] std::optional<std::size_t> position(std::string_view wanted) const {
    const auto found = std::lower_bound(names.begin(), names.end(), Name{wanted, 0}, before);
    if (found == names.end() || found->first != wanted) return std::nullopt;
    return found->second;
  }

  [[nodiscard]] bool is_named() const {
    return base == Base::record || base == Base::enumeration || base == Base::fixed;
  }
  [[nodiscard]] std::string_view short_name() const { return std::string_view(name).substr(name.rfind('.') + 1); }

  Base base = Base::null;
  Logical logical = Logical::none;
  Text text = Text::plain;
  bool has_overflow = false;  // The record ends in the field __overflow, which is not among `fields`.
  bool empty = false;         // Its values take no bytes.
  std::string name;           // The full name, or Avro's word for a type that has none.
  std::string_view logical_name;
  std::string_view connect_name;  // Kafka Connect's own name of a logical type.
  std::size_t size = 0;           // of a fixed
  std::int64_t precision = 0;
  std::int64_t scale = 0;  // The digits behind the point, of a decimal or of a second.
  const Type* items = nullptr;
  std::vector<Field> fields;
  std::vector<std::string_view> symbols;
  std::vector<Name> names;  // Fields or symbols, sorted by `before`.
  std::vector<const Type*> branches;
  std::optional<std::size_t> not_null;  // The position of the other branch, in a union of null and one type.
  std::vector<std::size_t> best_first;  // Positions in `branches`.
};

// Owns all that types point to. A deque does not move its elements when it grows.
struct Types {
  std::deque<std::string> texts;
  std::deque<Document> documents;
  std::deque<Type> all;
  const Type* root = nullptr;
  bool is_derived = false;  // outbox.avro_schema() has written it.
};

inline void check_depth(int depth) {
  if (depth >= max_depth) exceed("the value is nested more than 100 levels deep");
}

}  // namespace outbox::avro
