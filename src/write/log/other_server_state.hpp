// What the first worker has found out about another server (other_server.hpp). No server header.
#pragma once

#include <cstdint>

#include "base/kafka/heartbeat_state.hpp"

namespace outbox::log {

enum class OtherServer : std::uint8_t {
  unknown,
  cannot_ask,  // Without a doubt, only the messages for the default Kafka server wait, which could not leave anyway.
  seen,
  none,  // This is final, since a server that publishes never stops for another one.
};

// Whether the database publishes nothing, to any Kafka server, and hands out no records.
constexpr bool stops_all(OtherServer found, kafka::Doubt doubt) {
  return found == OtherServer::seen || (found != OtherServer::none && doubt != kafka::Doubt::none);
}

}  // namespace outbox::log
