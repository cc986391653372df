// Gets a key or payload for a topic, and hands on the bytes that its schema asks for. Server code.
#pragma once

#include "write/schema/catalog.hpp"

#include <optional>

namespace outbox::schema {

struct Encoded {
  Datum bytes = 0;  // bytea
  int sqlstate = 0;
  const char* misfit = nullptr;              // why there are no bytes; it quotes nothing of the value
  const char* misfit_with_values = nullptr;  // only for the client that has passed the value
};

// `value` is a bytea, with UTF-8 if it was text. A topic without a schema gets it back. `headers` is jsonb, or 0 for none.
Encoded encode(std::string_view topic, Part part, Datum value, Form form, Datum headers = 0);
// The JSON, in UTF-8, of a key or payload in the registry's framing; nullopt if it has none or cannot be decoded here. It is an
// error if only another build could decode it, since the caller would take a good record for a broken one.
std::optional<std::string_view> try_decode(std::string_view bytes);
[[noreturn]] void refuse_misfit(std::string_view topic, Part part, const Encoded& failed);

}  // namespace outbox::schema
