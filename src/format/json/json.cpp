// Scans JSON text (RFC 8259) into a Document, and writes JSON strings.
#include "format/json/json.hpp"

#include <charconv>

#include "format/json/error.hpp"

namespace outbox::json {

namespace {

constexpr std::string_view escape_letters = "\"\\bfnrt/";
constexpr std::string_view escape_meanings = "\"\\\b\f\n\r\t/";

bool needs_escape(char c) { return static_cast<unsigned char>(c) < 0x20 || c == '"' || c == '\\'; }

void append_code_point(unsigned code, std::string& to) {
  constexpr unsigned leads[] = {0, 0xc0, 0xe0, 0xf0};
  const int more = (code >= 0x80) + (code >= 0x800) + (code >= 0x10000);
  to += static_cast<char>(leads[more] | (code >> (6 * more)));
  for (int i = more - 1; i >= 0; --i) to += static_cast<char>(0x80 | ((code >> (6 * i)) & 0x3f));
}

class Scanner {
 public:
  Scanner(std::string_view json, int deepest, std::vector<Value>& values, std::string& unescaped)
      : json_(json), deepest_(deepest), values_(values), unescaped_(unescaped) {}

  void all() {
    value(0);
    skip_space();
    if (at_ != json_.size()) refuse("the end of the text");
  }

 private:
  [[noreturn]] void refuse(const std::string& expected) const {
    throw Error(Error::Kind::not_json, "invalid JSON at byte " + std::to_string(at_ + 1) + ": expected " + expected);
  }

  [[nodiscard]] char peek() const { return at_ < json_.size() ? json_[at_] : '\0'; }
  [[nodiscard]] std::string_view since(std::size_t start) const { return {json_.data() + start, at_ - start}; }

  bool eat(char c) {
    if (peek() != c) return false;
    ++at_;
    return true;
  }

  void skip_space() {
    for (char c = peek(); c == ' ' || c == '\n' || c == '\t' || c == '\r'; c = peek()) ++at_;
  }

  void value(int depth) {
    if (++seen_ > max_values) exceed("the JSON has more than 2 million values");
    skip_space();
    switch (peek()) {
      case '{':
        return container(Json::object, '}', depth);
      case '[':
        return container(Json::array, ']', depth);
      case '"':
        return string();
      case 't':
        return word("true", Json::boolean);
      case 'f':
        return word("false", Json::boolean);
      case 'n':
        return word("null", Json::null);
      default:
        return number();
    }
  }

  void container(Json kind, char close, int depth) {
    if (depth >= deepest_) exceed("the JSON is nested more than " + std::to_string(deepest_) + " levels deep");
    const auto place = values_.size();
    const auto start = at_++;
    values_.emplace_back();
    std::uint32_t count = 0;
    for (skip_space(); !eat(close); skip_space()) {
      if (count++ > 0 && !eat(',')) refuse(std::string("a comma or ") + close);
      if (kind == Json::object) {
        skip_space();
        string();
        skip_space();
        if (!eat(':')) refuse("a colon");
      }
      value(depth + 1);
    }
    values_[place] = {since(start), kind, count, static_cast<std::uint32_t>(values_.size() - place)};
  }

  void word(std::string_view text, Json kind) {
    if (!json_.substr(at_).starts_with(text)) refuse("a value");
    at_ += text.size();
    values_.push_back({text, kind});
  }

  void digits(const char* expected) {
    if (!is_digit(peek())) refuse(expected);
    while (is_digit(peek())) ++at_;
  }

  void number() {
    const auto start = at_;
    eat('-');
    if (!eat('0')) digits("a value");
    if (eat('.')) digits("a digit");
    if (eat('e') || eat('E')) {
      if (!eat('+')) eat('-');
      digits("a digit");
    }
    values_.push_back({since(start), Json::number});
  }

  std::string_view plain_run() {
    const auto start = at_;
    auto end = start;
    unsigned bits = 0;
    for (; end < json_.size() && !needs_escape(json_[end]); ++end) bits |= static_cast<unsigned char>(json_[end]);
    const auto run = json_.substr(start, end - start);
    if (bits >= 0x80 && !is_utf8(run)) refuse("a string in UTF-8");
    at_ = end;
    return run;
  }

  void string() {
    if (!eat('"')) refuse("a string");
    auto text = plain_run();
    if (peek() == '\\') {
      // No escape is shorter than its meaning, so the buffer never moves under the values that point into it.
      if (unescaped_.empty()) unescaped_.reserve(json_.size());
      const auto start = unescaped_.size();
      unescaped_ += text;
      while (eat('\\')) {
        escape();
        unescaped_ += plain_run();
      }
      text = std::string_view(unescaped_).substr(start);
    }
    if (!eat('"')) refuse("the end of the string");
    values_.push_back({text, Json::string});
  }

  unsigned code_unit() {
    const auto next = json_.substr(at_, 4);
    unsigned unit = 0;
    const auto taken = std::from_chars(next.data(), next.data() + next.size(), unit, 16).ptr - next.data();
    at_ += taken;
    if (taken < 4) refuse("a hexadecimal digit");
    return unit;
  }

  void escape() {
    if (!eat('u')) {
      const auto found = escape_letters.find(peek());
      if (found == std::string_view::npos) refuse("an escape");
      unescaped_ += escape_meanings[found];
      ++at_;
      return;
    }
    unsigned code = code_unit();
    if (code >= 0xd800 && code < 0xe000) {
      const unsigned low = code < 0xdc00 && eat('\\') && eat('u') ? code_unit() : 0;
      if (low < 0xdc00 || low >= 0xe000) refuse("a pair of surrogates");
      code = 0x10000 + ((code - 0xd800) << 10) + (low - 0xdc00);
    }
    append_code_point(code, unescaped_);
  }

  std::string_view json_;
  int deepest_;
  std::vector<Value>& values_;
  std::string& unescaped_;
  std::size_t at_ = 0;
  std::size_t seen_ = 0;
};

}  // namespace

Document::Document(std::string_view json, int deepest) {
  if (json.size() > max_bytes) exceed("the JSON is larger than 256 MB");
  values_.reserve(32);
  Scanner(json, deepest, values_, unescaped_).all();
}

const Value* Value::member(std::string_view key) const {
  if (kind != Json::object) return nullptr;
  for (const Value* name = first(); name != next(); name = name->next()->next()) {
    if (name->text == key) return name->next();
  }
  return nullptr;
}

bool is_utf8(std::string_view text) {
  constexpr unsigned least[] = {0, 0x80, 0x800, 0x10000};
  for (std::size_t i = 0; i < text.size();) {
    const unsigned lead = static_cast<unsigned char>(text[i++]);
    if (lead < 0x80) continue;
    const std::size_t more = 1 + (lead >= 0xe0) + (lead >= 0xf0);
    if (lead < 0xc0 || lead > 0xf4 || more > text.size() - i) return false;
    unsigned code = lead & (0x3fU >> more);
    for (const auto end = i + more; i < end; ++i) {
      if ((text[i] & 0xc0) != 0x80) return false;
      code = (code << 6) | (text[i] & 0x3f);
    }
    if (code < least[more] || code > 0x10ffff || (code >= 0xd800 && code < 0xe000)) return false;
  }
  return true;
}

std::size_t quoted_size(std::string_view text) {
  std::size_t size = text.size() + 2;
  for (const char c : text) {
    if (needs_escape(c)) size += escape_meanings.find(c) == std::string_view::npos ? 5 : 1;
  }
  return size;
}

void append_quoted(std::string_view text, std::string& to) {
  to += '"';
  std::size_t start = 0;
  for (std::size_t i = 0; i < text.size(); ++i) {
    const char c = text[i];
    if (!needs_escape(c)) continue;
    to += text.substr(start, i - start);
    start = i + 1;
    if (const auto found = escape_meanings.find(c); found != std::string_view::npos) {
      to += {'\\', escape_letters[found]};
    } else {
      to += {'\\', 'u', '0', '0', "01"[c >> 4], "0123456789abcdef"[c & 15]};
    }
  }
  to += text.substr(start);
  to += '"';
}

void append_json(const Value& value, std::string& to) {
  if (value.kind == Json::string) return append_quoted(value.text, to);
  to += value.text;
}

void append_member(const Value& name, std::string& to) {
  append_quoted(name.text, to += to.empty() ? '{' : ',');
  append_json(*name.next(), to += ':');
}

std::string without_comments(std::string_view json) {
  std::string text(json);
  if (json.starts_with("\xef\xbb\xbf")) text.replace(0, 3, "   ");
  bool is_in_string = false;
  for (std::size_t at = 0; at < text.size(); ++at) {
    is_in_string ^= text[at] == '"';
    at += is_in_string && text[at] == '\\' ? 1 : 0;
    if (is_in_string || text[at] != '/') continue;
    const bool is_block = text[at + 1] == '*';
    const auto end = is_block ? text.find("*/", at + 2) : std::min(text.find_first_of("\r\n", at), text.size());
    if (end == std::string::npos || (!is_block && text[at + 1] != '/')) break;
    std::fill_n(&text[at], end - at + (is_block ? 2 : 0), ' ');
  }
  return text;
}

std::string clipped(std::string_view text) {
  std::size_t size = 60;
  if (text.size() <= size) return std::string(text);
  while (size > 0 && (text[size] & 0xc0) == 0x80) --size;
  return std::string(text.substr(0, size)) + "...";
}

std::string in_quotes(std::string_view text) {
  std::string result;
  append_quoted(clipped(text), result);
  return result;
}

}  // namespace outbox::json
