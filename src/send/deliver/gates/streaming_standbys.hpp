// The standbys that no setting names: finds the WAL senders, and applies standby_rule.hpp to them. C++ code.
//
// A restart must not shorten the grace period of a standby, so a file says that the server had one.
#pragma once

#include "send/deliver/gates/standby_rule.hpp"

namespace outbox::deliver {

struct StreamingStandbys {
  standby::State state = standby::State::none;
  std::uint64_t flushed = 0;  // by the most advanced one that is connected
};

// All workers of the server share what they have seen, and each looks at least every 30 seconds. `overdue`: see standby::Look.
StreamingStandbys look_for_standbys(std::uint64_t overdue = 0);

}  // namespace outbox::deliver
