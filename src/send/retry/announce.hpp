// What the server log says of messages that fail: in a minute a line for each topic, and for so many topics. C++ code.
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

namespace outbox::retry {

// A message_id as SQL shows it.
std::string id_text(const std::array<std::uint8_t, 16>& message_id);

// `message_id`: of the first of so many.
void announce_dead(std::string_view topic, const char* message_id, std::uint64_t count, const char* reason);
// Its messages are parked from now on. `first`: looks for the message_id of the first one, which takes a while; or empty.
void announce_refusing(std::string_view topic, const std::function<std::string()>& first, const char* reason);
// What was parked of it is sent.
void announce_works(std::string_view topic);

}  // namespace outbox::retry
