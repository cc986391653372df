// What a client of Kafka is made with and what it says of itself. Plain values: no librdkafka header.
#pragma once

#include <chrono>
#include <cstdint>
#include <string>
#include <utility>

#include "code.hpp"

namespace outbox::kafka {

using Clock = std::chrono::steady_clock;

// A librdkafka property: name and value as in CREATE SERVER and CREATE USER MAPPING.
using Property = std::pair<std::string, std::string>;

// What the worker shows in outbox.workers and outbox.lanes.
struct Health {
  enum class State : std::uint8_t { ok, backing_off, unconfigured };
  State state = State::ok;
  Code code = Code::none;
  std::string reason;  // never contains a secret
};

struct LogLine {
  int severity;  // syslog level as librdkafka gives it
  std::string text;
};

}  // namespace outbox::kafka
