// Numbers as people write them. librdkafka reads the digits at the start of a value and drops the rest without a word, so
// that '30,000' and '3min' are 30 and 3 milliseconds to it.
#pragma once

#include <optional>
#include <string>
#include <string_view>

namespace outbox::config {

// The value of the numeric property `name` in librdkafka's unit, or nothing if it is no number or could mean two.
std::optional<std::string> plain_number(std::string_view name, std::string_view value);

// A sentence that says how a number for this property is written.
std::string number_hint(std::string_view name);

}  // namespace outbox::config
