// The message log as a snapshot shows it: the segments that are not drained, and the layout that is being published. Owner: Worker.
// C++ code, in transactions.
#pragma once

#include <cstdint>
#include <vector>

#include "base/pg/postgres.hpp"
#include "base/shared/shared.hpp"
#include "send/claim/window.hpp"
#include "write/log/segment.hpp"

namespace outbox::deliver {

class LogView {
 public:
  // Whether that is the log we know. Another extension, or another generation of segments: it was dropped and created again, or
  // adopted.
  [[nodiscard]] bool is_of(Oid extension, std::int32_t generation) const {
    return extension == extension_ && generation == group_.generation;
  }
  void begin_anew(Oid extension, std::int32_t generation) {
    extension_ = extension;
    group_.generation = generation;
  }

  // `holds_lanes`: lanes are claimed, and stand in the layout that is being published. False, and nothing is changed: all segments of
  // that layout are drained, and the lanes are to begin anew on the next one.
  bool reload(Snapshot snapshot, bool holds_lanes);
  // The same, for a worker that holds lanes, where a segment is new. A roll is visible to the snapshot before its invalidation reaches
  // us. A segment that we do not know would be stepped over, and its messages with it; so the segments are those that the window's own
  // snapshot shows. False also when the log was adopted meanwhile.
  bool look_if_rolled(Snapshot snapshot);

  [[nodiscard]] const log::Group& group() const { return group_; }
  [[nodiscard]] const std::vector<claim::Leaf>& leaves() const { return leaves_; }
  // Of later layouts: until all of `leaves()` are drained.
  [[nodiscard]] const std::vector<claim::Leaf>& waiting() const { return waiting_; }

 private:
  Oid extension_ = InvalidOid;
  log::Group group_{};
  std::vector<claim::Leaf> leaves_;
  std::vector<claim::Leaf> waiting_;
  std::int32_t newest_segment_ = 0;
};

// Sessions that find no segment ask for one: opens it, unless another worker does it. True: it is there.
bool open_wanted_segment(shared::Database* database);

}  // namespace outbox::deliver
