// An Avro schema, and the two directions between JSON text and Avro's binary encoding. No server header.
#pragma once

#include <memory>
#include <span>
#include <string>
#include <string_view>

#include "format/json/error.hpp"

namespace outbox::avro {

using json::Error;

struct Types;

// Immutable, and cheap to copy. All methods throw Error.
class Schema {
 public:
  // `referenced`: schemas that define named types which this one uses, each behind those that it needs itself.
  explicit Schema(std::string_view json, std::span<const std::string> referenced = {});

  // The full name of the record, enum or fixed that the schema is. Empty for other types. Of a union, `bytes` tell the branch.
  [[nodiscard]] std::string name(std::string_view bytes = {}) const;
  [[nodiscard]] bool is_union() const;

  // Throws for an enum that other readers refuse. Only new schemas are checked, since those that are stored must go on working.
  void check_symbols() const;
  // Whether it is the derived schema of a key that is one bytea, so encode_key() takes any bytes.
  [[nodiscard]] bool takes_bytes_as_key() const;

  // These append to `to`, without the registry's framing. A derived schema keeps members that it has no field for in __overflow, and
  // decode() gives them back. So a row loses nothing under the schema from before a column was added.
  // If the schema is a union, the branch with the name or full name `branch` is tried first.
  void encode(std::string_view json, std::string& to, std::string_view branch = {}) const;
  // The same, but where the schema wants a string the text is that string. A record of one field takes that field's value.
  void encode_key(std::string_view text, std::string& to) const;
  void decode(std::string_view bytes, std::string& to) const;

 private:
  std::shared_ptr<const Types> types_;
};

}  // namespace outbox::avro
