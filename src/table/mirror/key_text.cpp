#include "table/mirror/key_text.hpp"

#include "base/pg/error.hpp"

namespace outbox::mirror {

std::string key_text(const Target& target, const Datum* values) {
  std::string text;
  for (const Ordered& part : target.key)
    append_key_part(pg::call([&] { return target.columns[part.column].write(values[part.column]); }), text);
  return text;
}

std::vector<std::string_view> parts_of_key(std::string_view text) {
  std::vector<std::string_view> parts;
  while (!text.empty()) {
    const std::size_t colon = text.find(':');
    parts.push_back(text.substr(colon + 1, std::stoul(std::string(text.substr(0, colon)))));
    text.remove_prefix(colon + 1 + parts.back().size());
  }
  return parts;
}

}  // namespace outbox::mirror
