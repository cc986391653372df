// Says how a login or a certificate of Java's client is written for outbox.
#pragma once

#include <string>
#include <vector>

#include "write/config/options/properties_file.hpp"

namespace outbox::config {

// No text in here quotes a value, since that may be a secret.
struct Translation {
  std::vector<kafka::Property> options;  // none: the line is ignored
  std::string note;
  bool warns = false;  // the note is also worth a warning
  std::string problem;
  std::string hint;
};

// A line that needs no translation becomes itself. `file` has all lines, with canonical names: some mean nothing alone.
Translation from_java(const PropertyLine& line, const std::vector<PropertyLine>& file);

}  // namespace outbox::config
