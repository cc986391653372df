// After an unclean end Kafka has messages that the progress log does not know of. The next worker of the lane finds them in the tails
// of their topics (tails.hpp), and takes partition and offset from there in place of sending them again. Owner: Lane. C++ code.
//
// Kafka transactions would do this with a third of the rate, and only for consumers with read_committed. This check costs nothing in
// normal running. It can miss a message, which is then sent twice; it never takes another record for ours.
#pragma once

#include <cstdint>
#include <unordered_map>

#include "base/shared/shared.hpp"
#include "send/claim/batch.hpp"
#include "send/deliver/gates/tails.hpp"

namespace outbox::deliver {

class CrashCheck {
 public:
  // From now on the lane counts as ended uncleanly, until release_cleanly().
  explicit CrashCheck(shared::Lane* counters);
  // Kafka has nothing from this worker that the progress log lacks.
  void release_cleanly() const;

  // Whether an earlier worker may have sent the message.
  [[nodiscard]] bool concerns(const claim::Origin& origin) const { return origin.xid < before_xid_; }
  [[nodiscard]] kafka::Clock::time_point claimed_at() const { return claimed_at_; }
  // For each message that it concerns, in order. Null: the message is to be sent. `tail`: null if the check is turned off.
  const Tail::Record* find(const publish::Record& message, const claim::Origin& origin, const Tail* tail);
  void end();
  // The lane's publisher was replaced, and may have sent messages that have no outcome.
  void begin_anew();

 private:
  const Tail::Record* keep_order(const publish::Record& message, const Tail::Record* found);

  shared::Lane* counters_;
  std::uint64_t before_xid_;
  kafka::Clock::time_point claimed_at_ = kafka::Clock::now();
  std::uint64_t acknowledged_before_;  // by Kafka to the last worker, and not written
  std::size_t not_found_in_a_row_ = 0;
  std::unordered_map<std::uint64_t, std::int64_t> last_offsets_;  // by the hash of topic, key and partitioner
};

}  // namespace outbox::deliver
