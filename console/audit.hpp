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

  // `answer` is logged only if it is a number, which then counts what was changed.
  void log(std::string_view outcome, const std::string& answer = "") const;
};

// What the body of a change concerns, without keys, payloads and headers.
std::string subject_of(const std::string& body, Session& session);

}  // namespace outbox::console
