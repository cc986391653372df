// Messages that a relay has fetched are sent only under the lease of their source (base/shared/sources.hpp). Without it
// another relay may have sent them, and newer ones of their keys. So they lapse: the cursor passes them without
// a receipt, and they are fetched again if the source still has them. Owner: Worker. C++ code.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>

#include "base/shared/sources.hpp"
#include "send/deliver/in_flight.hpp"

namespace outbox::deliver {

class Leases {
 public:
  // Before a batch is handed over. True if some of its messages have lapsed.
  bool leave_out_lapsed(Lane& lane, claim::Batch& batch);
  // The lanes that have handed over a message which has lost its lease since. librdkafka gives it up only together with its producer.
  [[nodiscard]] std::set<std::int32_t> lost_in_flight(const InFlight& in_flight);
  // When the first lease runs out, unless it is renewed.
  [[nodiscard]] std::optional<shared::Lease::Clock::time_point> next() const;

 private:
  std::map<std::string, shared::Lease, std::less<>> used_;  // by source: under which messages were handed over
};

}  // namespace outbox::deliver
