// Lets a capture see whether a subscription would feed its own topic (table/capture/send/copies.hpp).
#pragma once

#include <optional>
#include <string_view>

namespace outbox::consume {

// The record that a subscription's function is handling. The consumer process sets it around the call.
struct Consumed {
  std::string_view topic;
  std::string_view id;
  std::optional<std::string_view> key;
  std::optional<std::string_view> payload;
  std::optional<bool> is_own{};
};
inline std::optional<Consumed> consumed;
// Set with the error of capture::refuse_loop(), which is no fault of the record. The consumer process clears it.
inline bool has_refused_loop = false;

}  // namespace outbox::consume
