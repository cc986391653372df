// A .proto file with its imports, and the two directions between JSON text and Protobuf's binary encoding. No server header.
#pragma once

#include <memory>
#include <span>
#include <string>
#include <string_view>

namespace outbox::protobuf {

struct Types;

// Immutable, and cheap to copy. All methods throw json::Error. `message` is a full name, or empty for the file's first message.
// A body is what follows the schema's id in a record: the message indexes, which are the path to a message in the file, and the message.
class Schema {
 public:
  // Each of `imports` is the name under which a file is imported, a zero byte, and its text.
  explicit Schema(std::string_view text, std::span<const std::string_view> imports = {});

  [[nodiscard]] std::string full_name(std::string_view message) const;
  [[nodiscard]] std::string name_in(std::string_view body) const;

  // These append to `to`.
  void append_indexes(std::string_view message, std::string& to) const;
  void encode(std::string_view message, std::string_view json, std::string& to) const;
  // The same, but a message of one field also takes the text of that field's value.
  void encode_key(std::string_view message, std::string_view text, std::string& to) const;
  void decode(std::string_view body, std::string& to) const;

 private:
  std::shared_ptr<Types> types_;
};

// For a value of which nobody knows whether it was text or a serialized message.
bool looks_serialized(std::string_view value);

}  // namespace outbox::protobuf
