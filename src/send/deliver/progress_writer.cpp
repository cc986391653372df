#include "send/deliver/progress_writer.hpp"

#include <algorithm>

#include "base/process/transaction.hpp"
#include "send/message/progress.hpp"

namespace outbox::deliver {

bool ProgressWriter::write(bool all) {
  const auto now = Clock::now();
  for (const auto& lane : lanes_)
    if (lane->progress().any() && (all || now - lane->written_at >= interval))
      if (!write_lane(*lane)) return false;
  return true;
}

bool ProgressWriter::write_lane(Lane& lane) {
  message::Advance advance = lane.to_write();
  if (!advance.changes->sent.empty()) pg_atomic_write_u64(&place_.database->unparked_at, GetCurrentTimestamp());
  process::Transaction transaction(true);
  retry::Written written;
  const bool appended = message::append(advance, log_.group(), written);
  transaction.commit();
  if (!appended) {
    pg::call([&lane] {
      ereport(LOG, (errmsg("outbox: lane %d was published by another process, claiming it again", lane.number)));
    });
    return false;
  }
  if (!lane.progress().changes().empty()) shared::wake_maintenance(place_.database, shared::told_of_failures);
  lane.written_at = Clock::now();
  lane.written(advance.to.seq, written);
  ConditionVariableBroadcast(&place_.database->moved);
  return true;
}

std::optional<ProgressWriter::Clock::time_point> ProgressWriter::next() const {
  std::optional<Clock::time_point> next;
  for (const auto& lane : lanes_)
    if (lane->progress().any() && (!next || lane->written_at + interval < *next)) next = lane->written_at + interval;
  return next;
}

void ProgressWriter::fulfil(std::uint32_t wish) {
  if (wish == noted_) return;
  noted_ = wish;
  for (const auto& lane : lanes_) {
    // One that waits for its layout has nothing to say, and one that is busy writes progress by itself.
    if (!lanes_.is_of_layout(*lane) || !lane->idle()) continue;
    lane->progress().note_completed();
    told_ = false;
  }
}

void ProgressWriter::tell_maintenance() {
  if (told_ || std::ranges::any_of(lanes_, [](const auto& lane) { return lane->progress().any(); })) return;
  told_ = true;
  shared::wake_maintenance(place_.database, shared::told_of_progress);
}

}  // namespace outbox::deliver
