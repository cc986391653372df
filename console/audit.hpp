// Logs who has changed what, as one line of JSON on the standard output.
#pragma once

#include <string_view>

#include "database.hpp"

namespace outbox::console {

std::string json_string(std::string_view text);

struct Deed {
  const std::string& role;
  const Database& database;
  std::string_view action;
  std::string subject = "{}";  // JSON

  void log(std::string_view outcome) const;
};

// What the body of a change concerns, without keys, payloads and headers.
std::string subject_of(const std::string& body, Session& session);

}  // namespace outbox::console
