// Reads what was committed since the last time: one snapshot for all lanes, of each lane as much as there is room for. Owner: Worker.
// C++ code.
#pragma once

#include <chrono>
#include <cstdint>
#include <vector>

#include "base/process/job.hpp"
#include "send/deliver/gates/pauses.hpp"
#include "send/deliver/gates/withheld_topics.hpp"
#include "send/deliver/in_flight.hpp"
#include "send/deliver/kafka_servers.hpp"
#include "send/deliver/lane_share.hpp"
#include "send/deliver/log_view.hpp"
#include "send/deliver/pace.hpp"

namespace outbox::deliver {

class LogReader {
 public:
  using Clock = std::chrono::steady_clock;
  LogReader(const process::Place& place, LogView& log, LaneShare& lanes, InFlight& in_flight, KafkaServers& servers,
            WithheldTopics& withheld, Pauses& pauses);

  // Something may have been committed.
  void want() { wanted_ = true; }
  // Also a commit that came since the last read. Its latch may be gone: a wait for a lock or a page inside a turn resets it too.
  [[nodiscard]] bool is_wanted() const { return wanted_ || pg_atomic_read_u32(&place_.slot->told) != 0; }
  // What is left of a window needs no new snapshot.
  [[nodiscard]] Clock::time_point next(bool count_only) const;
  // Then a read that only counts would learn nothing: the counters of the commits tell the rest.
  [[nodiscard]] bool all_have_unread() const;
  // `count_only`: while paused the log is read for the count of what is pending, not for messages.
  void read(bool count_only);
  // Outcomes have come or time has passed: what had to wait for room can be read.
  void go_on();

 private:
  [[nodiscard]] std::vector<std::uint64_t> note_finished() const;
  void read_lanes(bool count_only);
  void read_lane(Lane& lane, const Moment& moment, bool count_only);

  process::Place place_;
  LogView& log_;
  LaneShare& lanes_;
  InFlight& in_flight_;
  KafkaServers& servers_;
  WithheldTopics& withheld_;
  Pauses& pauses_;
  Pace pace_;
  bool wanted_ = true;
  bool starved_ = false;  // a lane had to let a snapshot pass by, as too much of it is on its way
};

}  // namespace outbox::deliver
