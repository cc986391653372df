// The standbys that no setting names: whoever streams physical WAL from this server, and replays it. C++ code.
//
// A primary that is cut off from the network loses its standbys just as one of them is promoted. So the end of the last one is no
// permission to publish: that comes only after a grace period, in which a cluster manager has stopped such a primary. A restart must
// not shorten it, so a file says that the server had a standby.
#pragma once

#include <cstdint>

namespace outbox::deliver {

struct StreamingStandbys {
  enum class State : std::uint8_t {
    none,
    present,
    awaited,  // the last one has gone, and the grace period is running
    gone,     // that is over; after an hour it counts as none
  };
  State state = State::none;
  std::uint64_t flushed = 0;  // by the most advanced one that is present
};

// All workers of the server share what they have seen, and each looks at least every 30 seconds.
StreamingStandbys look_for_standbys();

}  // namespace outbox::deliver
