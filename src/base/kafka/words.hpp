// Small things to do with the text of options. They know ASCII only, so that the server's locale changes nothing.
#pragma once

#include <algorithm>
#include <string>
#include <string_view>

namespace outbox::kafka::words {

inline bool is_digit(char c) { return c >= '0' && c <= '9'; }
inline bool is_small(char c) { return c >= 'a' && c <= 'z'; }
inline bool is_capital(char c) { return c >= 'A' && c <= 'Z'; }

inline std::string lower(std::string_view text) {
  std::string result(text);
  for (char& c : result)
    if (is_capital(c)) c = static_cast<char>(c - 'A' + 'a');
  return result;
}

inline std::string upper(std::string_view text) {
  std::string result(text);
  for (char& c : result)
    if (is_small(c)) c = static_cast<char>(c - 'a' + 'A');
  return result;
}

// Text that was copied from a web page also has no-break spaces, zero-width spaces and byte order marks around it.
inline std::string_view trim(std::string_view text) {
  for (std::size_t before = 0; before != text.size();) {
    before = text.size();
    for (const std::string_view space : {" ", "\t", "\r", "\n", "\f", "\xC2\xA0", "\xE2\x80\x8B", "\xEF\xBB\xBF"}) {
      while (text.starts_with(space)) text.remove_prefix(space.size());
      while (text.ends_with(space)) text.remove_suffix(space.size());
    }
  }
  return text;
}

inline bool has(std::string_view text, std::string_view part) { return text.find(part) != std::string_view::npos; }

inline bool is_one_of(std::string_view word, std::initializer_list<std::string_view> others) {
  return std::ranges::find(others, word) != others.end();
}

inline std::string in_quotes(std::string_view name) { return '"' + std::string(name) + '"'; }

}  // namespace outbox::kafka::words
