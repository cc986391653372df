// What differs between the kinds of schemas: how a value becomes the body of a record, and how that becomes JSON. It raises no server error.
#pragma once

#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <string_view>

#include "format/avro/schema.hpp"

namespace outbox::schema {

enum class Part : std::uint8_t { key, value };

// How a value was given. unknown: a dead letter or a source has only its bytes, so text is told by its content.
enum class Form : std::uint8_t { text, bytes, unknown };

// Owner: the process's cache of schemas. All kinds report a failure as json::Error.
class Codec {
 public:
  virtual ~Codec() = default;

  // True: the caller has encoded and framed the value, so it is sent as it is.
  [[nodiscard]] virtual bool is_encoded(std::string_view value, Form form) const;
  // True: a key is the bytes of a column, so only the id of this schema tells that it has its frame.
  [[nodiscard]] virtual bool takes_bytes_as_key() const { return false; }
  [[nodiscard]] virtual bool is_union() const { return false; }
  // The error that each use of the schema throws, or nullptr if the schema can be used.
  [[nodiscard]] virtual const json::Error* why_unusable() const { return nullptr; }
  // These two append to `to`. The body of a record is what follows the schema's id.
  // `message` is the full name of a Protobuf message, or empty for the first of its file. For a union of Avro it may name a branch.
  virtual void encode(Part part, std::string_view value, Form form, std::string_view message,
                      std::string& to) const = 0;
  virtual void decode(std::string_view body, std::string& to) const = 0;
  // The full name of the Avro record or Protobuf message that `body` has, or the title of a JSON schema. Empty: it has no name.
  [[nodiscard]] virtual std::string name(std::string_view body) const = 0;
  // Throws if the schema cannot be used or lacks `message`. Gives the name that encoded values will have.
  // NOLINTNEXTLINE(modernize-use-nodiscard): it is also called only for its error.
  virtual std::string check(std::string_view message) const;
};

// `kind` is AVRO, JSON or PROTOBUF. `texts` has the schema, and then those that it refers to. A schema that cannot be used gives a
// codec that says so at each use. For Protobuf, a text that is referred to follows its import name and a zero byte.
std::unique_ptr<const Codec> make_codec(std::string_view kind, std::span<const std::string_view> texts);

}  // namespace outbox::schema
