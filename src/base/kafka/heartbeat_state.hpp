// What a heartbeat (heartbeat.hpp) begins with, and what it can find.
#pragma once

#include <cstdint>

namespace outbox::kafka {

// Why a server may not be the only one of its database.
enum class Doubt : std::uint8_t {
  none,  // It was only restarted.
  promoted,
  has_seen_other,
};

enum class HeartbeatState : std::uint8_t {
  asking,
  other_beats,
  other_goes_on,  // The thread has ended.
  alone,
  beating,  // Kafka has taken a beat.
  refused,  // The thread has ended.
};

}  // namespace outbox::kafka
