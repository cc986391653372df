// The state of messages as SQL shows it: derived from the cursors, stored nowhere. C++ code.
#pragma once

#include <string>
#include <vector>

#include "send/message/progress.hpp"

namespace outbox::message {

// Everything that is needed to tell the state of any message, as one snapshot shows it.
class Progress {
 public:
  explicit Progress(Snapshot snapshot);

  enum class State : std::uint8_t {
    pending,
    published,  // or a dead letter: Kafka's part is done
    copied      // outbox.adopt() has copied it to a newer segment
  };
  [[nodiscard]] State state(std::int32_t segment, std::int32_t lane, std::uint64_t xid, std::int64_t id) const;

  // A segment leaves the log only when it is drained.
  [[nodiscard]] bool is_gone(std::int32_t segment) const { return group_of(segment).layout < 0; }

  struct LaneCursor {
    log::Group group;
    std::int32_t lane;
    Cursor cursor;
  };
  [[nodiscard]] const std::vector<LaneCursor>& cursors() const { return cursors_; }
  // nullptr if the lane has published nothing in the segment's group.
  [[nodiscard]] const Cursor* cursor(std::int32_t segment, std::int32_t lane) const;
  // Segments whose progress log may hold the receipt of a message of `segment`: itself and later ones of its group.
  [[nodiscard]] std::vector<std::int32_t> progress_segments(std::int32_t segment) const;
  // The same for one that was parked: by the time it was published its lane may have been another's.
  [[nodiscard]] std::vector<std::int32_t> later_segments(std::int32_t segment) const;

 private:
  [[nodiscard]] log::Group group_of(std::int32_t segment) const;

  std::vector<log::Segment> segments_;
  std::vector<LaneCursor> cursors_;
  std::int32_t newest_generation_ = 0;
};

// Lanes with the same route share a producer.
struct Route {
  std::string server;          // empty: the default one
  std::int32_t own_lane = -1;  // -1: for the lanes that topics share
  bool operator==(const Route&) const = default;
};
struct ServerLane : Route {
  std::int32_t lane = 0;
};
// The lanes of a layout.
std::vector<ServerLane> read_server_lanes(std::int32_t layout, Snapshot snapshot);
std::vector<std::int32_t> read_lanes(std::int32_t layout, Snapshot snapshot);
// The lanes of all layouts that some segment which is not drained has, ascending.
std::vector<ServerLane> read_lanes_in_use(Snapshot snapshot);

}  // namespace outbox::message
