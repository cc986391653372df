// Reads JSON text into a flat list of values. Numbers stay text, so they stay exact.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace outbox::json {

enum class Json : unsigned char { null, boolean, number, string, array, object };

// The elements of an array follow it in the list; so do the members of an object, each as a key and a value.
struct Value {
  std::string_view text;  // A string without its quotes and escapes; anything else as it was written.
  Json kind = Json::null;
  std::uint32_t count = 0;   // Elements or members.
  std::uint32_t extent = 1;  // The places in the list that it takes, with all that is inside it.

  [[nodiscard]] const Value* first() const { return this + 1; }
  [[nodiscard]] const Value* next() const { return this + extent; }
  [[nodiscard]] const Value* member(std::string_view key) const;
};

// Points into `json`, which must outlive it. Throws Error.
class Document {
 public:
  Document(std::string_view json, int deepest);
  Document(const Document&) = delete;
  Document& operator=(const Document&) = delete;

  [[nodiscard]] const Value& root() const { return values_.front(); }

 private:
  std::vector<Value> values_;
  std::string unescaped_;
};

inline bool is_digit(char c) { return c >= '0' && c <= '9'; }
bool is_utf8(std::string_view text);
std::size_t quoted_size(std::string_view text);
void append_quoted(std::string_view text, std::string& to);
// Only the escapes of a string may differ from how the value was written.
void append_json(const Value& value, std::string& to);
// Appends a member to an object that lacks its closing brace, or begins one. `name` is followed by its value.
void append_member(const Value& name, std::string& to);
// Java's parser of schemas skips comments and a byte order mark. Here they become spaces, so positions stay right.
std::string without_comments(std::string_view json);
// These two are for messages: they cut long text, between two characters.
std::string clipped(std::string_view text);
std::string in_quotes(std::string_view text);

}  // namespace outbox::json
