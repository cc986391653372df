// Names that librdkafka does not know and that people still write: those of Java's client, and slips of the pen.
#pragma once

#include <cstdint>
#include <string_view>

namespace outbox::config {

struct JavaName {
  enum class Kind : std::uint8_t {
    meaningless,  // nothing here corresponds to it
    tuning,       // it has another name here, and publishing works without it
    login         // it has another form here, and leaving it out would change who we are or whom we trust
  };
  std::string_view name;  // one that ends with a dot is a prefix
  Kind kind;
  std::string_view advice;  // whole sentences
};

// Ask only for a name that librdkafka does not know: its later versions have taken over some of Java's.
const JavaName* find_java_name(std::string_view name);

// A common property that is at most two letters away, or an empty text.
std::string_view similar_name(std::string_view name);

}  // namespace outbox::config
