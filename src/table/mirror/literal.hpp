// Gets a JSON value and the type of its column, and hands on the text that the type's input function reads. C++ code.
//
// The type says what a value means, and the record's schema how Debezium has encoded it. Where neither tells, the value is refused: a guess
// would write wrong data without a word.
#pragma once

#include <vector>

#include "base/pg/postgres.hpp"
#include "table/mirror/content.hpp"

namespace outbox::mirror {

constexpr int deepest_value = 1000;

// The kind of a type, as far as its literals depend on it. A domain has the shape of its base type.
struct Shape {
  enum class Kind : std::uint8_t {
    other,
    text,
    integer,
    decimal,
    time,
    bytea,
    bit,
    json,
    hstore,
    point,
    array,
    composite
  };

  enum class Rounds : std::uint8_t { never, to_scale, to_cents, to_float, to_double, to_places_of_seconds, to_days };

  static Shape of(Oid type, int32 typmod);

  Kind kind = Kind::other;
  Rounds rounds = Rounds::never;
  int scale = 0;               // of a numeric or a time that declares it
  int length = 0;              // of a varchar that declares it
  bool ignores_zone = false;   // its text is read by timestamp_in()
  char delimiter = ',';        // between the elements of an array of this type
  std::string name{};          // of a composite's attribute, in UTF-8
  std::vector<Shape> parts{};  // the element of an array, or the attributes of a composite
};

// Who has written a record, as far as it tells.
enum class Writer : std::uint8_t { unknown, outbox, debezium };

struct Dialect {
  Writer writer = Writer::unknown;
  bool has_json_in_strings = false;
  bool* is_rounded = nullptr;  // is set for a value that its type does not hold exactly
};

// Appends UTF-8 for a value that is not null. Throws Misfit.
void append_literal(const Node& node, const Shape& shape, Dialect dialect, std::string& to);
// True if the type rounds the value. Throws Misfit for a number that it would misread, or round to its declared scale.
bool check_precision(std::string_view literal, const Shape& shape);
// Whether a capture would have written the value otherwise for this type, which pads or trims it without an error.
bool is_of_wider_type(const json::Value& value, const Shape& shape);
void append_bytea(std::string_view bytes, std::string& to);

}  // namespace outbox::mirror
