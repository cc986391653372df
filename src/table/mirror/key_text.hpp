// The key of a row as one text, which is the same however a record has written the key. It is in UTF-8, and its hash is stored with dead
// records. C++ code.
#pragma once

#include "table/mirror/target.hpp"

namespace outbox::mirror {

// The length keeps the parts of a composite key apart.
inline void append_key_part(std::string_view part, std::string& to) {
  to.append(std::to_string(part.size())).append(1, ':').append(part);
}

// `values` has an element for each column.
std::string key_text(const Target& target, const Datum* values);
std::vector<std::string_view> parts_of_key(std::string_view text);

}  // namespace outbox::mirror
